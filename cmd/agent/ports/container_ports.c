#include "cmd/agent/ports/container_ports.h"

#include <string.h>

#include "cmd/agent/containers/container_services.h"
#include "cmd/agent/ports/inbound_ports.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/state_file.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"
#include "mesh/snapshot/snapshot.h"

/* A runtime listens at a published port, too, before it reports the container. */
#define LISTENER_MS 30000

struct closed_port {
    uint16_t port;
    int64_t listened_since_ms; /* by a program that is no known container; 0: by none */
};

struct container_ports {
    struct agent_state *agent;
    const struct container_services *labelled;
    struct closed_port items[LIMIT_SERVICES_PER_HOST];
    size_t count;
    struct problem *note;
};

/* What the running containers say about a port of the host. */
enum port_claim { CLAIM_NONE, CLAIM_UNDECIDED, CLAIM_OPEN, CLAIM_CLOSED };

static const struct state_file ports_file = {
    .name = CONTAINER_PORTS_FILE,
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "the published port of a guarded container is open while it starts",
    .if_unsaved = "after a restart, the published port of a guarded container is open while it "
                  "starts",
    .is_array = true,
    .is_critical = true,
};

/* ---- the list ---- */

static void forget(struct container_ports *p, size_t i)
{
    p->count--;
    memmove(&p->items[i], &p->items[i + 1], (p->count - i) * sizeof(p->items[0]));
}

/* Returns true if it is new. */
static bool remember(struct container_ports *p, uint16_t port)
{
    for (size_t i = 0; i < p->count; i++) {
        if (p->items[i].port == port)
            return false;
    }
    if (p->count == COUNT(p->items))
        forget(p, 0);
    p->items[p->count++] = (struct closed_port){.port = port};
    return true;
}

static void load(struct container_ports *p)
{
    struct state_json file;
    const struct node *root = state_file_load(p->agent->files, &ports_file, &file);
    uint64_t port;

    for (const struct node *n = root ? root->first : NULL; n; n = n->next) {
        if (str_uint(n->text, 1, UINT16_MAX, &port))
            (void)remember(p, (uint16_t)port);
    }
    state_json_done(&file);
}

static void save(const struct container_ports *p)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, ports_file.max_bytes);
    json_array(&w, NULL);
    for (size_t i = 0; i < p->count; i++)
        json_uint(&w, NULL, p->items[i].port);
    json_end(&w);
    (void)state_file_save(p->agent->files, &ports_file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

/* ---- which ports are closed ---- */

/* The containers of a pod have the same addresses and published ports. */
static bool is_in(struct container_place place, const struct container *x)
{
    const struct container *y = place.container;

    return y == x || (y && x->address_count > 0 && y->address_count > 0 &&
                      addr_same_ip(&x->addresses[0], &y->addresses[0]));
}

/* What the service that is published by `b` asks of that port. */
static enum port_claim demand_of(const struct container_ports *p, const struct container *x,
                                 const struct container_binding *b)
{
    const struct agent_state *a = p->agent;

    for (size_t i = 0; b->reach != CONTAINER_AT_LOOPBACK && i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];
        struct container_place place = container_services_place(p->labelled, s);

        if (!is_in(place, x) || place.port != b->port ||
            (b->reach == CONTAINER_AT_ONE && !place.is_published))
            continue;
        switch (inbound_access_of(a, s)) {
        case CAPTURE_OPEN:
            return CLAIM_OPEN;
        case CAPTURE_HELD:
            return CLAIM_UNDECIDED;
        case CAPTURE_GUARDED:
        case CAPTURE_CLOSED:
            return CLAIM_CLOSED;
        }
    }
    return CLAIM_OPEN;
}

struct sharing {
    const struct container *container;
    uint16_t port;
    bool is_shared;
};

static void note_other_listener(const struct sockdiag_socket *s, void *arg)
{
    struct sharing *search = arg;
    const struct container *x = search->container;
    bool is_other = s->local.port == search->port && !addr_is_loopback(&s->local);

    for (size_t i = 0; i < x->binding_count && is_other; i++)
        is_other = x->bindings[i].host_port != search->port ||
                   !addr_same_ip(&x->bindings[i].at, &s->local);
    search->is_shared |= is_other;
}

/* The guard closes a port at all addresses, and another program may have it at one of them. */
static bool is_shared(const struct container *x, const struct container_binding *b)
{
    struct sharing search = {x, b->host_port, false};
    struct sockdiag table = {0};
    struct err ignored; /* the port is then closed */

    if (b->reach == CONTAINER_AT_ONE)
        (void)!sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_other_listener, &search,
                             &ignored);
    sockdiag_close(&table);
    return search.is_shared;
}

static enum port_claim claim_of(const struct container_ports *p, const struct container *x,
                                const struct container_binding *b)
{
    enum port_claim claim = demand_of(p, x, b);

    return claim != CLAIM_OPEN && is_shared(x, b) ? CLAIM_OPEN : claim;
}

static enum port_claim find_claim(const struct container_ports *p, const struct container_list *l,
                                  uint16_t port)
{
    enum port_claim claim = CLAIM_NONE;

    for (size_t k = 0; k < l->count; k++) {
        const struct container *x = &l->items[k];

        for (size_t i = 0; i < x->binding_count; i++) {
            if (x->bindings[i].host_port == port) {
                enum port_claim one = claim_of(p, x, &x->bindings[i]);

                claim = MAX(claim, one);
            }
        }
    }
    return claim;
}

static bool has_other_use(const struct agent_state *a, uint16_t port)
{
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (a->local.services[i].port == port)
            return true;
    }
    return inbound_port_must_stay_open(a, port) || snapshot_inbound(a->snapshot, port);
}

static bool may_guard_containers(const struct agent_state *a)
{
    bool may = a->settings.container_services.n > 0;

    for (size_t i = 0; i < a->local.service_count; i++)
        may = may || inbound_access_of(a, &a->local.services[i]) != CAPTURE_OPEN;
    return may;
}

static bool stays_closed(struct container_ports *p, const struct container_list *l,
                         struct closed_port *c)
{
    const struct agent_state *a = p->agent;
    enum port_claim claim = find_claim(p, l, c->port);
    int64_t now_ms = loop_now_ms(a->loop);

    if (claim == CLAIM_OPEN || has_other_use(a, c->port) || !may_guard_containers(a))
        return false;
    if (claim != CLAIM_NONE || !inbound_port_listener(a, c->port).family) {
        c->listened_since_ms = 0;
        return true;
    }
    if (!c->listened_since_ms)
        c->listened_since_ms = now_ms;
    return !container_services_are_known(p->labelled) ||
           now_ms - c->listened_since_ms < LISTENER_MS;
}

static void report_listener(struct container_ports *p)
{
    for (size_t i = 0; i < p->count; i++) {
        if (p->items[i].listened_since_ms) {
            problem_raise_note(
                &p->note,
                "port %u is closed because a guarded container was published "
                "there; it opens when another program has listened there for %u s%s",
                p->items[i].port, LISTENER_MS / 1000,
                container_services_are_known(p->labelled)
                    ? ""
                    : ", and weft-containers.service can list the containers, which it cannot now");
            return;
        }
    }
    problem_clear(&p->note);
}

bool container_ports_refresh(struct container_ports *p)
{
    const struct container_list *l;
    bool has_changed = false;

    if (!p || !p->agent->snapshot || p->agent->is_replaced)
        return false;
    l = container_services_list(p->labelled);
    for (size_t i = p->count; i-- > 0;) {
        if (!stays_closed(p, l, &p->items[i])) {
            forget(p, i);
            has_changed = true;
        }
    }
    for (size_t i = 0; i < l->count; i++) {
        const struct container *x = &l->items[i];

        for (size_t k = 0; k < x->binding_count; k++) {
            uint16_t port = x->bindings[k].host_port;

            if (claim_of(p, x, &x->bindings[k]) == CLAIM_CLOSED && !has_other_use(p->agent, port))
                has_changed |= remember(p, port);
        }
    }
    if (has_changed)
        save(p);
    report_listener(p);
    return has_changed;
}

/* ---- interface ---- */

struct capture_inbound *container_ports_add(struct container_ports *p, struct capture_inbound *list,
                                            size_t *count)
{
    const size_t others = *count;

    (void)container_ports_refresh(p); /* the plan has the result */
    if (!p || p->count == 0)
        return list;
    list = mem_realloc(list, (others + p->count) * sizeof(*list));
    for (size_t i = 0; i < p->count; i++) {
        size_t k = 0;

        while (k < others && list[k].port != p->items[i].port)
            k++;
        if (k == others && !inbound_port_must_stay_open(p->agent, p->items[i].port))
            list[(*count)++] = (struct capture_inbound){p->items[i].port, CAPTURE_CLOSED};
    }
    return list;
}

static bool is_exposed(const struct container_ports *p, const struct container *x,
                       const struct container_binding *b)
{
    const struct agent_state *a = p->agent;
    bool is_relayed = false;

    for (size_t i = 0; i < a->local.service_count; i++) {
        struct container_place place = container_services_place(p->labelled, &a->local.services[i]);

        if (a->local.services[i].app.port == b->host_port && place.is_published)
            return false; /* inbound_ports.h reports it */
        is_relayed |= is_in(place, x) && place.is_published;
    }
    return is_relayed && demand_of(p, x, b) == CLAIM_CLOSED &&
           (is_shared(x, b) || inbound_port_must_stay_open(a, b->host_port));
}

/* The port of a service is guarded at all addresses. */
static void note_other_container(const struct container_ports *p, const struct container *x,
                                 const struct container_binding *b, struct problems *out)
{
    const struct agent_state *a = p->agent;
    char ip[ADDR_TEXT_MAX];

    for (size_t i = 0; b->reach == CONTAINER_AT_ONE && i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (s->port == b->host_port && agent_captures_port(s) &&
            inbound_access_of(a, s) == CAPTURE_CLOSED &&
            !is_in(container_services_place(p->labelled, s), x))
            problems_note(out,
                          "container %.*s is published at port %u of %s, where the rules of "
                          "service %.*s/%.*s apply, too: publish it at another port",
                          STR_ARG(x->name), b->host_port, addr_format_ip(&b->at, ip),
                          STR_ARG(s->ns), STR_ARG(s->name));
    }
}

void container_ports_problems(const struct container_ports *p, struct problems *out)
{
    const struct container_list *l = p ? container_services_list(p->labelled) : NULL;
    char ip[ADDR_TEXT_MAX];

    for (size_t i = 0; l && i < l->count; i++) {
        const struct container *x = &l->items[i];

        for (size_t k = 0; k < x->binding_count; k++) {
            note_other_container(p, x, &x->bindings[k], out);
            if (!is_exposed(p, x, &x->bindings[k]))
                continue;
            problems_add(out, PROBLEM_APPLICATION_EXPOSED,
                         "container %.*s is also published at port %u of %s, where docker-proxy "
                         "relays callers past its policies, and the agent cannot close that "
                         "port: publish the container only at the port of its service",
                         STR_ARG(x->name), x->bindings[k].host_port,
                         addr_format_ip(&x->bindings[k].at, ip));
            return;
        }
    }
}

struct container_ports *container_ports_new(struct agent_state *a,
                                            const struct container_services *labelled)
{
    struct container_ports *p;

    if (!labelled)
        return NULL;
    p = MEM_NEW(struct container_ports);
    p->agent = a;
    p->labelled = labelled;
    load(p);
    return p;
}

void container_ports_free(struct container_ports *p)
{
    if (p)
        problem_clear(&p->note);
    mem_free(p);
}
