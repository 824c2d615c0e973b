#include "cmd/agent/ports/director.h"

#include "cmd/agent/host/host_addresses.h"
#include "cmd/agent/ports/inbound_ports.h"
#include "cmd/agent/state/state.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/member_table.h"

#define TABLE_BYTES (4u << 20)
#define TEXT_BYTES  1024u

/* ---- the kernel's table ---- */

static struct str next_word(struct str *line)
{
    struct str word = STR_NONE;

    *line = str_trim(*line);
    (void)str_next(line, ' ', &word);
    return word;
}

/* "0A4D0064:1F90" or "[fd77:0000:...:0064]:1F90" */
static bool parse_endpoint(struct str text, struct addr *out)
{
    const size_t port_digits = 4;
    struct addr a = {.family = 4};
    uint64_t port, ip;
    struct str host;

    if (text.n < port_digits + 3 ||
        !str_hex(str_sub(text, text.n - port_digits, port_digits), UINT16_MAX, &port))
        return false;
    host = str_sub(text, 0, text.n - port_digits - 1);
    if (str_hex(host, UINT32_MAX, &ip)) {
        for (size_t i = 0; i < 4; i++)
            a.ip[i] = (uint8_t)(ip >> (24 - 8 * i));
    } else if (!addr_parse_ip(str_sub(host, 1, host.n - 2), &a)) {
        return false;
    }
    a.port = (uint16_t)port;
    *out = a;
    return true;
}

bool director_next_route(struct str *table, struct director_route *row)
{
    bool is_skipped = false; /* the real servers that follow are those of another protocol */
    struct str line;

    while (str_next(table, '\n', &line)) {
        struct str kind = next_word(&line), at = next_word(&line);

        if (str_eq(kind, STR("->"))) {
            if (!is_skipped && parse_endpoint(at, &row->server))
                return true;
            continue;
        }
        *row = (struct director_route){0};
        is_skipped = !str_eq(kind, STR("FWM")) &&
                     !(str_eq(kind, STR("TCP")) && parse_endpoint(at, &row->service));
        if (!is_skipped)
            return true;
    }
    return false;
}

/* ---- what follows from it ---- */

struct director_review {
    const struct agent_state *agent;
    const struct host_addresses *own;
    struct str table;
    struct director found;
    struct buf fault; /* the first one */
};

static bool is_balanced(struct str table, const struct addr *at)
{
    struct director_route row = {0};

    while (director_next_route(&table, &row)) {
        if (addr_same_ip(&row.service, at) && (!row.service.port || row.service.port == at->port))
            return true;
    }
    return false;
}

/* An address of this host at which IPVS leaves the port alone; family 0: there is none. */
static struct addr find_detour(const struct director_review *r, const struct addr *service)
{
    for (size_t i = 0; i <= r->own->count; i++) {
        struct addr at = i == 0 ? *model_local_address(&r->agent->self) : r->own->list[i - 1].at;

        at.port = service->port;
        if (at.family == service->family && local_address_exists(&at) &&
            !is_balanced(r->table, &at))
            return at;
    }
    return (struct addr){0};
}

static bool is_member(const struct agent_state *a, const struct addr *at)
{
    struct member_address found;

    return a->catalog.members && member_table_find(a->catalog.members, at, &found);
}

static void review_service(struct director_review *r, const struct addr *service)
{
    struct addr to = find_detour(r, service);

    if (to.family && r->found.detour_count < DIRECTOR_SERVICES_MAX)
        r->found.detours[r->found.detour_count++] = (struct capture_detour){*service, to};
}

static void review_local_server(struct director_review *r, const struct addr *service)
{
    struct addr listener =
        r->agent->snapshot ? inbound_port_listener(r->agent, service->port) : (struct addr){0};
    char text[ADDR_TEXT_MAX];

    if (r->fault.n == 0 && (!find_detour(r, service).family || addr_eq(&listener, service)))
        buf_printf(&r->fault,
                   "IPVS balances %s, and so also the agent's connections to the application "
                   "there; let the application listen at an address of this host that IPVS does "
                   "not balance, too, or do not register the port",
                   addr_format(service, text));
}

static void review_remote_server(struct director_review *r, const struct addr *service,
                                 const struct addr *server)
{
    char text[ADDR_TEXT_MAX], real[ADDR_TEXT_MAX];

    if (is_member(r->agent, server))
        return;
    if (!director_withholds(&r->found, service) && r->found.mixed_count < DIRECTOR_SERVICES_MAX)
        r->found.mixed[r->found.mixed_count++] = *service;
    if (r->fault.n == 0 && is_member(r->agent, service))
        buf_printf(&r->fault,
                   "members call %s with mutual TLS, and IPVS sends some of these calls to %s, "
                   "which is not a service of the mesh; join that host and register the port there",
                   addr_format(service, text), addr_format(server, real));
}

static void review_route(struct director_review *r, struct director_route row, uint16_t port)
{
    bool is_local = row.server.family && local_address_exists(&row.server);

    if (!row.service.family && is_local && (!row.server.port || row.server.port == port) &&
        r->fault.n == 0)
        buf_printf(&r->fault,
                   "a service of IPVS that is selected by a mark has this host as a real server, "
                   "and may balance the agent's connections to port %u; select it by address and "
                   "port, or do not register the port",
                   port);
    if (!row.service.family || (row.service.port && row.service.port != port) ||
        !local_address_exists(&row.service))
        return;
    row.service.port = port;
    row.server.port = row.server.port ? row.server.port : port;
    if (!row.server.family)
        review_service(r, &row.service);
    else if (is_local)
        review_local_server(r, &row.service);
    else
        review_remote_server(r, &row.service, &row.server);
}

static void review_table(struct director_review *r)
{
    const struct self *self = &r->agent->self;
    struct director_route row = {0};
    struct str rest = r->table;

    while (director_next_route(&rest, &row)) {
        for (size_t i = 0; i < self->service_count; i++) {
            if (agent_captures_port(&self->services[i]))
                review_route(r, row, self->services[i].port);
        }
    }
}

bool director_refresh(struct director *d, const struct agent_state *a,
                      const struct host_addresses *own)
{
    struct director_review r = {.agent = a, .own = own, .found.problem = d->problem};
    struct buf table;
    struct err err;
    bool has_changed;

    buf_init(&table, TABLE_BYTES);
    buf_init(&r.fault, TEXT_BYTES);
    if (a->capture && file_read("/proc/net/ip_vs", &table, &err) && err.code != ERR_MISSING)
        buf_printf(&r.fault, "the services of IPVS are not known: %s; do not register their ports",
                   err.text);
    r.table = buf_str(&table);
    review_table(&r);
    has_changed = r.found.detour_count != d->detour_count;
    for (size_t i = 0; i < d->detour_count && !has_changed; i++)
        has_changed = !addr_eq(&d->detours[i].from, &r.found.detours[i].from) ||
                      !addr_eq(&d->detours[i].to, &r.found.detours[i].to);
    *d = r.found;
    if (r.fault.n > 0)
        problem_raise(&d->problem, PROBLEM_IPVS_CONFLICT, "%.*s", STR_ARG(buf_str(&r.fault)));
    else
        problem_clear(&d->problem);
    buf_done(&r.fault);
    buf_done(&table);
    return has_changed;
}

bool director_withholds(const struct director *d, const struct addr *address)
{
    for (size_t i = 0; i < d->mixed_count; i++) {
        if (addr_same_ip(&d->mixed[i], address))
            return true;
    }
    return false;
}

void director_done(struct director *d)
{
    problem_clear(&d->problem);
}
