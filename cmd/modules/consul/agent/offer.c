#include "cmd/modules/consul/agent/offer.h"

#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "cmd/agent/containers/containers.h"
#include "cmd/agent/containers/published_ports.h"
#include "cmd/agent/containers/runtimes.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/ports/container_guard.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/modules/docker/agent/container_list.h"
#include "cmd/modules/docker/agent/container_services.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/listing.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/schema/container_port.h"
#include "proxy/worker/owner.h"

#define SECTION_BYTES    (2 * CONSUL_DEFINITION_BYTES)
#define CALLER_ADDRESSES 64u   /* of an allocation; further containers call as the host */
#define STARTING_MS      60000 /* after which a check that has never passed is a problem */

/* What an instance is to become. It is made anew for each update. */
struct plan {
    struct consul_instance *instance;
    struct str ns, protocol;
    uint16_t service_port;
    struct str listed; /* why it has no port in the mesh; empty: it has one */
    struct caller_key calls;
};

/* What an instance has become. */
struct row {
    struct str instance, listed;
    struct local_service *service; /* in `local` or `listed`; NULL: there was no room */
    char *member;                  /* the memory of service->consul, in the arena */
    size_t member_capacity;
    char withdrawn[160];
    bool has_rules; /* the service is in `local` */
};

struct consul_offer {
    struct agent_state *agent;
    size_t first; /* the number of services in `local` before those of instances */
    struct row rows[LIMIT_SERVICES_PER_HOST]; /* in the order of the registry */
    size_t count;
    size_t check_bytes;         /* that each row has for its checks, within the server's limit */
    struct buf applied;         /* the description of the plans that the rows come from */
    struct arena arena, former; /* of what is in `local`, and of what was before */
};

/* ---- ports ---- */

static bool is_own_name(const struct agent_state *a, struct str name)
{
    char text[HOST_NAME_MAX + 1] = "";
    struct str own, first;

    (void)gethostname(text, sizeof(text) - 1); /* an empty name matches nothing */
    own = str_from(text);
    if (str_cut(&own, '.', &first))
        own = first;
    if (str_cut(&name, '.', &first))
        name = first;
    return str_eq_nocase(name, own) || str_eq_nocase(name, str_from(a->member.name));
}

/* Return where the service listens, or no address if that is not on this host. A loopback address
 * has the port 0, because a registration must not open it to other hosts. */
static struct addr find_on_host(const struct agent_state *a, const struct service_definition *s)
{
    const struct addr *host = model_local_address(&a->self);
    struct addr at = *host;

    if (str_eq_nocase(s->address, STR("localhost"))) {
        at = (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
    } else if (!addr_parse_ip(s->address, &at)) {
        if (s->address.n && !is_own_name(a, s->address))
            return (struct addr){0};
        at = *host;
    } else if (addr_is_any(&at) || addr_same_ip(&at, &a->self.address)) {
        at = *host;
    } else if (!addr_same_ip(&at, host) && !local_address_exists(&at)) {
        return (struct addr){0};
    }
    at.port = addr_is_loopback(&at) && !addr_same_ip(&at, host) ? 0 : s->port;
    return at;
}

/* Is `x` before `y` as the name of an allocation or of a port? */
static bool precedes(const struct consul_instance *x, const struct consul_instance *y)
{
    if (!x->leaving_ms != !y->leaving_ms)
        return !x->leaving_ms;
    return strcmp(str_cstr(x->service.mesh_name), str_cstr(y->service.mesh_name)) < 0;
}

static bool wants_port(const struct consul_instance *x)
{
    return x->app.port && !x->service.is_nomad_agent;
}

static const struct consul_instance *find_owner(const struct plan *plans, size_t count,
                                                const struct consul_instance *of)
{
    const struct consul_instance *owner = NULL;

    for (size_t i = count; i-- > 0;) {
        const struct consul_instance *x = plans[i].instance;

        if (!wants_port(x) || x->service.port != of->service.port)
            continue;
        if (!owner || (owner->leaving_ms && !x->leaving_ms) ||
            (str_eq(x->service.allocation, owner->service.allocation) && precedes(x, owner)))
            owner = x;
    }
    return owner ? owner : of;
}

static struct str why_listed(const struct plan *plans, size_t count,
                             const struct consul_instance *x, struct arena *a)
{
    const struct consul_instance *owner;

    if (x->service.is_nomad_agent)
        return STR("it is an agent of Nomad");
    if (!x->service.port)
        return STR("it has no port");
    if (!x->app.family)
        return STR("its address is not this host's");
    if (!x->app.port)
        return STR("its address is a loopback address");
    owner = find_owner(plans, count, x);
    if (owner == x)
        return STR_NONE;
    return arena_printf(a, "service %.*s has its port", STR_ARG(owner->service.mesh_name));
}

/* Rank a port of a task as the one that its name means. Nomad ends an ID with the port's label. */
static int compare_ports(const struct service_definition *x, const struct service_definition *y)
{
    const bool is_http[] = {str_ends(x->id, STR("-http")), str_ends(y->id, STR("-http"))};
    const bool is_metrics[] = {str_ends(x->id, STR("metrics")), str_ends(y->id, STR("metrics"))};

    if (is_http[0] != is_http[1])
        return is_http[0] ? -1 : 1;
    if (is_metrics[0] != is_metrics[1])
        return is_metrics[0] ? 1 : -1;
    return strcmp(str_cstr(x->id), str_cstr(y->id));
}

/* The further dynamic ports that an allocation registers under one name follow the first. */
static uint16_t choose_service_port(const struct plan *plans, size_t count, const struct plan *p)
{
    const struct service_definition *own = &p->instance->service;
    uint16_t port = own->service_port;

    for (const struct plan *other = plans; own->has_task_port && other < plans + count; other++) {
        const struct service_definition *s = &other->instance->service;

        if (s->has_task_port && !other->listed.n && str_eq(s->allocation, own->allocation) &&
            str_eq(s->mesh_name, own->mesh_name) && compare_ports(s, own) < 0 &&
            (!other->instance->leaving_ms || p->instance->leaving_ms))
            port++;
    }
    return port;
}

/* The instances on a host must agree about the protocol of a port, so the newest decides. */
static struct str choose_protocol(const struct plan *plans, size_t count, const struct plan *p)
{
    const struct service_definition *own = &p->instance->service;
    struct str protocol = own->protocol;

    for (const struct plan *other = p; other < plans + count; other++) {
        const struct service_definition *s = &other->instance->service;

        if (!other->listed.n && str_eq(other->ns, p->ns) && str_eq(s->mesh_name, own->mesh_name) &&
            other->service_port == p->service_port)
            protocol = s->protocol;
    }
    return protocol;
}

/* ---- callers ---- */

static void add_address(struct caller_key *k, const struct addr *at)
{
    struct cidr block = {*at, at->family == 4 ? 32 : 128};

    block.base.port = 0;
    if (k->container_count < CALLER_ADDRESSES)
        k->containers[k->container_count++] = block;
}

/* Has Docker or Podman a container with this address? Then its name decides. */
static bool is_of_runtime(const struct agent_parts *parts, const struct addr *at)
{
    const struct container_list *list = runtimes_list(parts->state->runtimes);

    for (size_t i = 0; i < list->count; i++) {
        for (size_t k = 0; k < list->items[i].address_count; k++) {
            if (addr_same_ip(&list->items[i].addresses[k], at))
                return true;
        }
    }
    return false;
}

/* Add the address that the instance has in Nomad's bridge mode. The port of a leaving instance may
 * lead to its successor, so that one keeps only the address that it had. */
static void add_bridge_address(const struct agent_parts *parts, struct consul_instance *x,
                               struct caller_key *k)
{
    const struct published_ports *ports = container_guard_published(parts->container_guard);
    struct addr at;

    if (addr_parse_ip(x->service.address, &at) && !x->app.family &&
        containers_has_address(parts->containers, &at) && !is_of_runtime(parts, &at))
        add_address(k, &at);
    for (size_t i = 0; ports && x->app.port && i < ports->count; i++) {
        const struct published_port *p = &ports->items[i];

        if (p->port != x->service.port || is_of_runtime(parts, &p->to))
            continue;
        if (!x->leaving_ms && (p->to.family == 4 || x->forwarded.family != 4))
            x->forwarded = p->to;
        if (addr_same_ip(&x->forwarded, &p->to) || !x->leaving_ms)
            add_address(k, &p->to);
    }
}

/* Add the containers of an allocation. One in the host's network is known by its control group. */
static void add_containers(const struct agent_parts *parts, struct str allocation,
                           struct caller_key *k, struct buf *units)
{
    const struct container_list *list = runtimes_list(parts->state->runtimes);

    for (size_t i = 0; i < list->count; i++) {
        const struct container *x = &list->items[i];

        if (!str_eq(container_allocation(x), allocation))
            continue;
        if (x->address_count == 0 && units->n + x->id.n + 32 < OWNER_UNIT_BYTES)
            buf_printf(units, " docker-%.*s*.scope", STR_ARG(x->id));
        /* Without the watcher, an address may be another container's by now. */
        for (size_t n = 0; n < x->address_count && runtimes_are_known(parts->state->runtimes); n++)
            add_address(k, &x->addresses[n]);
    }
}

static bool owns_port(const struct plan *plans, size_t count, const struct consul_instance *x)
{
    return !wants_port(x) ||
           str_eq(find_owner(plans, count, x)->service.allocation, x->service.allocation);
}

/* Give the callers of an allocation to its plan `p`, if that has the first name. */
static void choose_callers(struct plan *plans, size_t count, struct plan *p,
                           const struct agent_parts *parts, bool has_units, struct arena *a)
{
    const struct str allocation = p->instance->service.allocation;
    struct buf units;

    for (const struct plan *other = plans; other < plans + count; other++) {
        if (str_eq(other->instance->service.allocation, allocation) &&
            (precedes(other->instance, p->instance) ||
             (other < p && !precedes(p->instance, other->instance))))
            return;
    }
    p->calls.is_set = true;
    p->calls.containers = ARENA_ARRAY(a, CALLER_ADDRESSES, struct cidr);
    buf_init(&units, OWNER_UNIT_BYTES);
    buf_printf(&units, "%.*s.*.scope", STR_ARG(allocation));
    add_containers(parts, allocation, &p->calls, &units);
    if (has_units)
        p->calls.unit = arena_str(a, buf_str(&units));
    buf_done(&units);
    for (const struct plan *other = plans; other < plans + count; other++) {
        if (str_eq(other->instance->service.allocation, allocation) &&
            owns_port(plans, count, other->instance))
            add_bridge_address(parts, other->instance, &p->calls);
    }
}

/* Addresses are reused, so of two allocations that have one the newer keeps it. */
static void drop_taken_addresses(struct plan *plans, size_t count, struct plan *p)
{
    struct caller_key *k = &p->calls;

    for (const struct plan *newer = p + 1; newer < plans + count; newer++) {
        for (size_t n = 0; n < newer->calls.container_count; n++) {
            size_t kept = 0;

            for (size_t i = 0; i < k->container_count; i++) {
                if (!addr_eq(&k->containers[i].base, &newer->calls.containers[n].base))
                    k->containers[kept++] = k->containers[i];
            }
            k->container_count = kept;
        }
    }
}

/* ---- plans ---- */

static struct plan *make_plans(const struct consul_offer *o, const struct consul_registry *r,
                               const struct agent_parts *parts, struct arena *a)
{
    struct plan *plans = ARENA_ARRAY(a, r->count + 1, struct plan), *end = plans;
    bool has_allocations = false, has_units;
    struct consul_instance *x;

    EACH_INSTANCE (x, r) {
        x->app = find_on_host(o->agent, &x->service);
        has_allocations |= x->service.allocation.n > 0;
        *end++ = (struct plan){
            .instance = x, .ns = x->service.ns.n ? x->service.ns : str_from(o->agent->member.ns)};
    }
    container_services_follow_allocations(agent_module_state(o->agent, &docker_agent),
                                          has_allocations);
    has_units = has_allocations && !owner_why_no_units();
    for (struct plan *p = plans; p < end; p++)
        p->listed = why_listed(plans, r->count, p->instance, a);
    for (struct plan *p = plans; p < end; p++)
        p->service_port = choose_service_port(plans, r->count, p);
    for (struct plan *p = plans; p < end; p++) {
        p->protocol = choose_protocol(plans, r->count, p);
        if (p->instance->service.allocation.n)
            choose_callers(plans, r->count, p, parts, has_units, a);
    }
    for (struct plan *p = plans; p < end; p++)
        drop_taken_addresses(plans, r->count, p);
    return plans;
}

/* Write the section of services.d. The values have been checked, and need no quotes. */
static void write_section(const struct plan *p, bool has_port, struct buf *out)
{
    const struct consul_instance *x = p->instance;
    const struct service_definition *s = &x->service;
    char text[ADDR_TEXT_MAX];

    buf_printf(out, "[%s %.*s]\nnamespace = %.*s\nlabel." DEFAULT_CALLER_LABEL " = false\n",
               has_port ? "service" : "gateway", STR_ARG(s->mesh_name), STR_ARG(p->ns));
    if (s->allocation.n)
        buf_adds(out, "label." CALLERS_LABEL " = true\n");
    for (size_t i = 0; i < s->labels.count; i++)
        buf_printf(out, "label.%.*s = %.*s\n", STR_ARG(s->labels.items[i].key),
                   STR_ARG(s->labels.items[i].value));
    if (!has_port)
        return;
    buf_printf(out, "instance = %s\naddress = %s\nport = %u\nservice_port = %u\n", x->name,
               addr_format_ip(&x->app, text), s->port, p->service_port);
    if (s->port >= DYNAMIC_PORT_FIRST && s->port != p->service_port)
        buf_printf(out, "label." NAMED_PORT_LABEL " = %u\n", p->service_port);
    if (p->protocol.n)
        buf_printf(out, "protocol = %.*s\n", STR_ARG(p->protocol));
}

static void begin_member(const struct service_definition *s, bool is_at_host, bool is_warning,
                         struct json_writer *w)
{
    json_object(w, NULL);
    service_definition_write(s, w);
    json_flag(w, "AtHost", is_at_host); /* a host name in Address is this host's */
    if (is_warning)
        json_cstr(w, "Status", "warning");
}

static void write_member(const struct service_definition *s, bool is_at_host, bool is_warning,
                         struct buf *out)
{
    struct json_writer w = json_writer(out);

    begin_member(s, is_at_host, is_warning, &w);
    json_end(&w);
}

/* The output of a check is left out, because it can change with each run. */
static void write_checks(const struct consul_instance *x, struct json_writer *w)
{
    struct listed_check *checks;
    struct arena a;
    size_t count;

    arena_init(&a);
    count = consul_list_checks(x, &a, &checks);
    json_str_if(w, "NodeMaintenance", consul_node_maintenance(x->registry));
    json_array(w, "Checks");
    for (const struct listed_check *c = checks; c < checks + count; c++) {
        json_object(w, NULL);
        json_str(w, "CheckID", c->id);
        json_str(w, "Name", c->name);
        json_str(w, "Type", c->type);
        json_str_if(w, "Notes", c->notes);
        json_cstr(w, "Status", listed_status_name(c->status));
        json_end(w);
    }
    json_end(w);
    arena_done(&a);
}

/* Write the member with the checks, or without them if they need more than `check_bytes`. */
static void write_member_with_checks(const struct consul_instance *x, size_t check_bytes,
                                     struct buf *out)
{
    const struct consul_check *worst = consul_worst_check(x);
    const bool is_warning = worst && worst->status == CONSUL_WARNING;
    struct json_writer w = json_writer(out);
    size_t before;

    begin_member(&x->service, x->app.port, is_warning, &w);
    before = out->n;
    write_checks(x, &w);
    if (out->n - before <= check_bytes) {
        json_end(&w);
        return;
    }
    buf_clear(out);
    write_member(&x->service, x->app.port, is_warning, out);
}

/* Share what the registrations leave of the server's limit. */
static size_t bytes_for_checks(const struct consul_registry *r)
{
    const struct consul_instance *x;
    struct buf text;
    size_t left;

    buf_init(&text, LIMIT_CONSUL_HOST_BYTES);
    EACH_INSTANCE (x, r)
        write_member(&x->service, true, true, &text);
    left = text.failed ? 0 : LIMIT_CONSUL_HOST_BYTES - text.n;
    buf_done(&text);
    return left / MAX(r->count, (size_t)1);
}

/* Write all that the services depend on, except for health. */
static void describe(const struct plan *plans, size_t count, struct buf *out)
{
    char text[ADDR_TEXT_MAX];

    for (const struct plan *p = plans; p < plans + count; p++) {
        write_section(p, !p->listed.n, out);
        write_member(&p->instance->service, p->instance->app.port, false, out);
        buf_printf(out, "%.*s %d %.*s", STR_ARG(p->listed), p->calls.is_set,
                   STR_ARG(p->calls.unit));
        for (size_t i = 0; i < p->calls.container_count; i++)
            buf_printf(out, " %s", addr_format_ip(&p->calls.containers[i].base, text));
    }
}

/* ---- services ---- */

static struct local_service *add_section(struct consul_offer *o, const struct plan *p,
                                         bool has_port, struct err *err)
{
    struct agent_state *a = o->agent;
    struct buf text;
    int rc;

    buf_init(&text, SECTION_BYTES);
    write_section(p, has_port, &text);
    rc = services_add(&a->settings, model_local_address(&a->self),
                      arena_str(&o->arena, buf_str(&text)), &o->arena, &a->local, err);
    buf_done(&text);
    return rc ? NULL : &a->local.services[a->local.service_count - 1];
}

static struct local_service *add_listed(struct consul_offer *o, const struct plan *p)
{
    struct agent_state *a = o->agent;
    const struct str name = arena_str(&o->arena, p->instance->service.mesh_name);

    if (a->local.service_count + a->listed_count >= LIMIT_SERVICES_PER_HOST)
        return NULL;
    a->listed[a->listed_count] = (struct local_service){
        .ns = arena_str(&o->arena, p->ns), .name = name, .account = name, .is_gateway = true};
    return &a->listed[a->listed_count++];
}

/* Add the service of a plan, whose texts are in o->arena. */
static void add_row(struct consul_offer *o, const struct plan *p)
{
    const struct uplink *u = o->agent->uplink;
    struct consul_instance *x = p->instance;
    struct row *row = &o->rows[o->count++];
    struct err err;

    *row = (struct row){.instance = arena_str(&o->arena, str_from(x->name)), .listed = p->listed};
    if (!p->listed.n) {
        row->service = add_section(o, p, true, &err);
        if (!row->service)
            row->listed = arena_str(&o->arena, str_from(err.text));
    }
    if (!row->service && p->calls.is_set)
        row->service = add_section(o, p, false, &err);
    row->has_rules = row->service != NULL;
    if (!row->service)
        row->service = add_listed(o, p);
    if (!row->service)
        return;
    row->service->instance = row->instance;
    row->service->calls = p->calls;
    /* The request has succeeded, and at Consul it would not change who reaches the port. That of
     * a task is new, so nobody depends on it. */
    row->service->is_tentative = !x->is_accepted && x->service.allocation.n == 0;
    if (!x->awaited_offer)
        x->awaited_offer = u ? u->offers_sent + 1 : 1;
}

/* Update the text that listings are made from. Returns true if it has changed. */
static bool follow_member(struct consul_offer *o, struct row *row, const struct consul_instance *x)
{
    struct buf text;
    bool has_changed;

    buf_init(&text, SIZE_MAX / 2);
    write_member_with_checks(x, o->check_bytes, &text);
    has_changed = !str_eq(buf_str(&text), row->service->consul);
    if (text.n > row->member_capacity) {
        row->member_capacity = 2 * text.n;
        row->member = arena_alloc(&o->arena, row->member_capacity + 1);
    }
    *str_put(row->member, buf_str(&text)) = '\0';
    row->service->consul = (struct str){row->member, text.n};
    buf_done(&text);
    return has_changed;
}

/* Copy the health of an instance to its service. Returns true if that has changed. */
static bool follow_health(struct consul_offer *o, struct row *row, const struct consul_instance *x)
{
    const struct consul_check *c = consul_worst_check(x);
    char text[sizeof(row->withdrawn)] = "";
    bool has_changed;

    if (!row->service)
        return false;
    if (x->leaving_ms)
        str_fit(text, sizeof(text), STR(WITHDRAWN_DEREGISTERED));
    else if (consul_is_in_maintenance(x))
        str_fit(text, sizeof(text), STR(WITHDRAWN_DRAINED));
    else if (c && c->status == CONSUL_CRITICAL && !c->has_passed)
        str_fit(text, sizeof(text), STR(WITHDRAWN_UNCHECKED));
    else if (c && c->status == CONSUL_CRITICAL)
        (void)snprintf(text, sizeof(text), "check %.*s is critical",
                       STR_ARG(str_sub(c->definition.name, 0, 100)));
    has_changed = follow_member(o, row, x) || strcmp(text, row->withdrawn) != 0;
    memcpy(row->withdrawn, text, sizeof(text));
    row->service->withdrawn = str_from(row->withdrawn);
    return has_changed;
}

static void fill(struct consul_offer *o, const struct consul_registry *r,
                 const struct agent_parts *parts)
{
    struct agent_state *a = o->agent;
    const struct plan *plans;

    arena_done(&o->former); /* nothing points to these any more */
    o->former = o->arena;
    arena_init(&o->arena);
    plans = make_plans(o, r, parts, &o->arena);
    buf_clear(&o->applied);
    describe(plans, r->count, &o->applied);
    a->local.service_count = o->first;
    a->listed = ARENA_ARRAY(&o->arena, r->count + 1, struct local_service);
    a->listed_count = o->count = 0;
    o->check_bytes = bytes_for_checks(r);
    for (size_t i = 0; i < r->count; i++) {
        add_row(o, &plans[i]);
        (void)follow_health(o, &o->rows[i], plans[i].instance); /* it is new anyway */
    }
    a->local.file_service_count = a->local.service_count;
}

void consul_offer_add(struct consul_offer *o, struct consul_registry *r,
                      const struct agent_parts *parts)
{
    o->first = o->agent->local.service_count;
    fill(o, r, parts);
}

bool consul_offer_update(struct consul_offer *o, struct consul_registry *r,
                         const struct agent_parts *parts)
{
    bool is_same, is_health_new = false;
    const struct plan *plans;
    struct arena arena;
    struct buf now;

    if (consul_registry_is_busy(r))
        return false;
    arena_init(&arena);
    buf_init(&now, o->applied.max);
    plans = make_plans(o, r, parts, &arena);
    describe(plans, r->count, &now);
    is_same = r->count == o->count && str_eq(buf_str(&now), buf_str(&o->applied));
    for (size_t i = 0; is_same && i < r->count; i++) {
        is_same = plans[i].instance->awaited_offer || !o->rows[i].service;
        is_health_new |= follow_health(o, &o->rows[i], plans[i].instance);
    }
    buf_done(&now);
    arena_done(&arena);
    if (!is_same)
        fill(o, r, parts);
    else if (is_health_new)
        agent_notify(o->agent, AGENT_OFFER_CHANGED);
    consul_offer_note_accepted(o, r);
    return !is_same;
}

/* ---- questions ---- */

static const struct row *find_row(const struct consul_offer *o, const struct consul_instance *x)
{
    for (size_t i = 0; i < o->count; i++) {
        if (str_eq(o->rows[i].instance, str_from(x->name)))
            return &o->rows[i];
    }
    return NULL;
}

const struct local_service *consul_offer_service(const struct consul_offer *o,
                                                 const struct consul_instance *x)
{
    const struct row *row = find_row(o, x);

    return row ? row->service : NULL;
}

/* Beyond its limit a server refuses a whole service, also the instances that work. */
static bool fits_server(const struct consul_registry *r, const struct service_definition *s)
{
    const struct consul_instance *x;
    struct buf text;
    bool fits;

    buf_init(&text, LIMIT_CONSUL_HOST_BYTES);
    write_member(s, true, true, &text);
    EACH_INSTANCE (x, r) {
        if (!str_eq(x->service.id, s->id))
            write_member(&x->service, true, true, &text);
    }
    fits = !text.failed;
    buf_done(&text);
    return fits;
}

int consul_offer_check(const struct consul_offer *o, const struct consul_registry *r,
                       const struct service_definition *s, struct err *err)
{
    const struct local_set *local = &o->agent->local;

    if (!fits_server(r, s))
        return err_set(err, ERR_LIMIT,
                       "service %.*s: the registrations of this host would have more than %u KiB; "
                       "shorten their tags and metadata",
                       STR_ARG(s->name), LIMIT_CONSUL_HOST_BYTES >> 10);
    if (s->is_nomad_agent || !find_on_host(o->agent, s).port)
        return 0;
    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *other = &local->services[i];

        if (other->port == s->port && !other->consul.n)
            return err_set(err, ERR_CONFLICT,
                           "service %.*s: port %u belongs to service %.*s/%.*s of services.d; "
                           "remove it there, or use another port",
                           STR_ARG(s->name), s->port, STR_ARG(other->ns), STR_ARG(other->name));
    }
    return 0;
}

size_t consul_offer_room(const struct consul_offer *o)
{
    const struct local_set *local = &o->agent->local;

    return LIMIT_SERVICES_PER_HOST - o->first - (local->service_count - local->file_service_count);
}

void consul_offer_note_accepted(const struct consul_offer *o, struct consul_registry *r)
{
    const struct agent_state *a = o->agent;
    struct consul_instance *x;

    if (!a->uplink)
        return;
    EACH_INSTANCE (x, r) {
        const struct row *row = x->is_accepted || !x->awaited_offer ? NULL : find_row(o, x);
        const struct local_service *s = row ? row->service : NULL;

        if (s && a->uplink->offers_answered >= x->awaited_offer && !agent_is_refused(a, s) &&
            (!row->has_rules || coverage_status(a->coverage, s) == COVERAGE_KNOWN)) {
            consul_set_accepted(x);
            row->service->is_tentative = false;
        }
    }
}

static const char *health_of(const struct consul_instance *x)
{
    const struct consul_check *c = consul_worst_check(x);

    if (x->leaving_ms)
        return WITHDRAWN_DEREGISTERED;
    if (consul_is_in_maintenance(x))
        return "maintenance";
    if (!c || c->status != CONSUL_CRITICAL)
        return "healthy";
    return c->has_passed ? "unhealthy" : "starting";
}

static void write_failed_check(const struct consul_instance *x, struct json_writer *w)
{
    const struct consul_check *c = consul_worst_check(x);

    if (!c || c->status == CONSUL_PASSING || !*c->output)
        return;
    json_object(w, "lastFailure");
    json_time(w, "at", x->changed_ms);
    json_strf(w, "reason", "its check %.*s does not pass", STR_ARG(c->definition.id));
    json_cstr(w, "output", c->output);
    json_end(w);
}

void consul_offer_json(const struct consul_offer *o, const struct consul_registry *r,
                       const struct local_service *s, bool with_output, struct json_writer *w)
{
    const struct consul_instance *x;

    EACH_INSTANCE (x, r) {
        const struct row *row = str_eq(s->instance, str_from(x->name)) ? find_row(o, x) : NULL;

        if (!row || row->service != s)
            continue;
        json_str(w, "consulId", x->service.id);
        json_str_if(w, "onlyListed", row->listed);
        json_object(w, "health");
        json_cstr(w, "state", health_of(x));
        json_time(w, "since", x->changed_ms);
        json_str(w, "reason", s->withdrawn);
        if (with_output)
            write_failed_check(x, w);
        json_end(w);
    }
}

/* Nomad makes control groups of version 2 only if that version has the controllers. */
static const char *why_tasks_are_unknown(void)
{
    struct err ignored; /* version 1 has no such file */
    struct buf text;
    bool has_controllers;

    buf_init(&text, 4096);
    has_controllers = file_read("/sys/fs/cgroup/cgroup.controllers", &text, &ignored) == 0 &&
                      str_has_word(str_trim(buf_str(&text)), STR("memory"));
    buf_done(&text);
    if (!has_controllers)
        return "this host has control groups of version 1: boot with "
               "systemd.unified_cgroup_hierarchy=1";
    return owner_why_no_units() ? "this kernel is too old: use Linux 5.8 or later" : NULL;
}

void consul_offer_problems(const struct consul_offer *o, const struct consul_registry *r,
                           const struct drains *drains, struct problems *p)
{
    const int64_t now_ms = loop_now_ms(o->agent->loop);
    const struct consul_instance *x;
    bool has_tasks = false;
    const char *why;

    EACH_INSTANCE (x, r) {
        const struct consul_check *c = consul_worst_check(x);
        const struct row *row = find_row(o, x);

        has_tasks |= x->service.allocation.n > 0;
        if (row && !row->service)
            problems_add(p, PROBLEM_CONSUL_API,
                         "service %.*s is not offered, because this host has %u services: "
                         "remove some",
                         STR_ARG(x->service.name), (unsigned)LIMIT_SERVICES_PER_HOST);
        if (c && c->status == CONSUL_CRITICAL && !consul_is_in_maintenance(x) &&
            !(row && row->service && drains_has(drains, row->service)) &&
            (c->has_passed || now_ms - c->since_ms >= STARTING_MS))
            problems_add(p, PROBLEM_SERVICE_UNHEALTHY,
                         "service %.*s@%s is unhealthy, and gets no calls by name: its check %.*s "
                         "is critical; GET /v1/agent/checks at consul_api has its output",
                         STR_ARG(x->service.mesh_name), x->name, STR_ARG(c->definition.name));
    }
    why = has_tasks ? why_tasks_are_unknown() : NULL;
    if (why)
        problems_note(p, "Nomad's tasks in the host's network call as the host, because %s", why);
}

struct consul_offer *consul_offer_new(struct agent_state *a)
{
    struct consul_offer *o = MEM_NEW(struct consul_offer);

    o->agent = a;
    buf_init(&o->applied, LIMIT_SYNC_FRAME_BYTES);
    return o;
}

void consul_offer_free(struct consul_offer *o)
{
    if (!o)
        return;
    o->agent->listed_count = 0;
    buf_done(&o->applied);
    arena_done(&o->arena);
    arena_done(&o->former);
    mem_free(o);
}
