#include "cmd/agent/dns/instances.h"

#include "cmd/agent/dns/dns_search.h"
#include "cmd/agent/state/subscriptions.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/compile/endpoints.h"
#include "mesh/format/dns.h"

#define WEIGHT_UNIT 256u /* HAProxy divides the weight of a record by this */

enum { NOTE_RESUME = 1 };

struct instances {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct search_wait *waits;
    struct map deadlines; /* key of an awaited service -> int64_t, when its queries fail */
};

/* ---- targets ---- */

/* The workloads of one service. */
struct selection {
    const struct service *service;
    struct workload **direct; /* those that a program can call at an address of their own */
    size_t count;
    bool has_indirect; /* others serve, behind a gateway or at a unix socket */
    struct map hosts;  /* lower-case name -> its address; family 0 if it has several */
};

static void note_host(struct selection *s, const struct workload *w, struct arena *a)
{
    struct str name = arena_lower(a, w->host);
    struct addr *known = map_get(&s->hosts, name);

    if (!known) {
        known = ARENA_NEW(a, struct addr);
        *known = w->address;
        map_put(&s->hosts, name, known);
    } else if (!addr_same_ip(known, &w->address)) {
        *known = (struct addr){0};
    }
}

static void select_workloads(struct selection *s, const struct catalog *c, struct arena *a)
{
    s->direct = ARENA_ARRAY(a, c->workload_count + 1, struct workload *);
    for (size_t i = 0; i < c->workload_count; i++) {
        struct workload *w = c->workloads[i];

        if (!str_eq(w->service, s->service->key))
            continue;
        if (w->is_gateway || w->socket.n) {
            s->has_indirect |= w->withdrawn.n == 0;
            continue;
        }
        NEXT_SLOT(s->direct, s->count, c->workload_count) = w;
        if (w->host.n)
            note_host(s, w, a);
    }
}

/* HOST.SERVICE, or 10-0-0-1.SERVICE if the host has no name that stands for this address alone. */
static struct str name_instance(const struct selection *s, const struct endpoint *e,
                                struct arena *a)
{
    struct str host = arena_lower(a, e->host), fqdn = s->service->fqdn;
    struct str name = arena_printf(a, "%.*s.%.*s", STR_ARG(host), STR_ARG(fqdn));
    const struct addr *known = map_get(&s->hosts, host);
    char text[ADDR_TEXT_MAX];

    if (known && addr_same_ip(known, &e->addr) && dns_is_name(name))
        return name;
    (void)addr_format_ip(&e->addr, text);
    for (char *p = text; *p; p++) {
        if (*p == '.' || *p == ':')
            *p = '-';
    }
    return arena_printf(a, "%s.%.*s", text, STR_ARG(fqdn));
}

static struct dns_target *grow_targets(struct dns_targets *out, size_t cap)
{
    struct dns_target *all = ARENA_ARRAY(out->arena, cap + 1, struct dns_target);

    for (size_t i = 0; i < out->count; i++)
        all[i] = out->items[i];
    out->items = all;
    return all;
}

/* Many clients ignore priorities, so endpoints of last resort are listed only if all are such. */
static void add_endpoints(const struct selection *s, const struct endpoint_set *set,
                          struct dns_targets *out)
{
    const size_t cap = out->count + set->count;
    struct dns_target *all = grow_targets(out, cap);
    uint64_t full = UINT16_MAX / WEIGHT_UNIT; /* the weight that gets the highest value */
    bool has_regular = false;

    for (size_t i = 0; i < set->count; i++) {
        has_regular |= !set->endpoints[i].is_last_resort;
        full = MAX(full, set->endpoints[i].weight);
    }
    for (size_t i = 0; i < set->count; i++) {
        const struct endpoint *e = &set->endpoints[i];
        uint64_t weight = (uint64_t)e->weight * (UINT16_MAX / WEIGHT_UNIT) * WEIGHT_UNIT / full;

        if (e->is_last_resort && has_regular)
            continue;
        NEXT_SLOT(all, out->count, cap) =
            (struct dns_target){.name = name_instance(s, e, out->arena),
                                .addr = e->addr,
                                .priority = (uint16_t)e->priority,
                                .weight = (uint16_t)MAX(weight, 1u)};
    }
}

/* Instances that only the proxy can reach are represented by the service itself. */
static void add_service(const struct service *s, uint16_t port, struct dns_targets *out)
{
    const size_t cap = out->count + 1;
    struct dns_target *all = grow_targets(out, cap);

    NEXT_SLOT(all, out->count, cap) = (struct dns_target){
        .name = arena_str(out->arena, s->fqdn), .addr.port = port, .weight = WEIGHT_UNIT};
}

/* Returns false if the host's callers do not see this port. */
static bool add_port(const struct agent_state *a, const struct selection *s, uint16_t port,
                     struct dns_targets *out)
{
    const struct cluster *c =
        snapshot_cluster(a->snapshot, arena_printf(out->arena, "outbound|%u||%.*s", port,
                                                   STR_ARG(s->service->fqdn)));
    size_t before = out->count;

    if (!c)
        return false;
    if (c->rule) {
        struct endpoint_set *set =
            compile_endpoints(c, s->direct, s->count, a->self.name_addresses);

        add_endpoints(s, set, out);
        part_unref(set);
    }
    if (out->count == before && (s->has_indirect || !c->rule))
        add_service(s->service, port, out);
    return true;
}

static bool is_port(const struct service_port *p, struct str text)
{
    uint64_t number;

    return str_eq_nocase(p->name, text) ||
           (str_uint(text, 1, UINT16_MAX, &number) && number == p->number);
}

static bool find_targets(const struct agent_state *a, struct str key, struct str port,
                         struct dns_targets *out)
{
    struct selection s = {.service = agent_find_service(a, key, out->arena)};
    bool exists = port.n == 0;

    if (!s.service)
        return false;
    map_init(&s.hosts);
    select_workloads(&s, &a->catalog, out->arena);
    for (size_t i = 0; i < s.service->port_count; i++) {
        if (port.n == 0 || is_port(&s.service->ports[i], port))
            exists |= add_port(a, &s, s.service->ports[i].number, out);
    }
    map_done(&s.hosts);
    return exists;
}

/* ---- waiting ---- */

static enum dns_finding await(struct instances *in, struct str key, struct search_wait *w)
{
    int64_t now_ms = loop_now_ms(in->agent->loop), *deadline_ms = map_get(&in->deadlines, key);

    if (!deadline_ms) {
        deadline_ms = MEM_NEW(int64_t);
        *deadline_ms = now_ms + INSTANCES_WAIT_MS;
        map_put(&in->deadlines, key, deadline_ms);
    }
    if (now_ms >= *deadline_ms)
        return DNS_UNAVAILABLE;
    if (in->timer.at_ms == 0 || *deadline_ms < in->timer.at_ms)
        timer_set(&in->timer, *deadline_ms);
    dns_search_enqueue(&in->waits, w);
    return DNS_AWAITED;
}

static void resume(struct task *t, unsigned notes)
{
    struct instances *in = CONTAINER(t, struct instances, task);
    const struct map_entry *e;

    (void)notes;
    timer_stop(&in->timer);
    for (size_t i = 0; (e = map_each(&in->deadlines, &i));) {
        if (!subscriptions_is_awaited(in->agent, e->key))
            mem_free(map_del(&in->deadlines, e->key));
    }
    dns_search_resume(&in->waits);
}

/* ---- interface ---- */

enum dns_finding instances_find(struct instances *in, struct str key, struct str port,
                                struct search_wait *w, struct dns_targets *out)
{
    if (subscriptions_is_awaited(in->agent, key))
        return await(in, key, w);
    agent_refresh_catalog(in->agent);
    return find_targets(in->agent, key, port, out) ? DNS_FOUND : DNS_MISSING;
}

void instances_follow(struct instances *in)
{
    if (in->deadlines.count > 0)
        task_wake(&in->task, NOTE_RESUME);
}

struct instances *instances_new(struct agent_state *a)
{
    struct instances *in = MEM_NEW(struct instances);

    in->agent = a;
    map_init(&in->deadlines);
    task_init(&in->task, a->loop, resume);
    timer_init(&in->timer, &in->task, NOTE_RESUME);
    return in;
}

void instances_free(struct instances *in)
{
    const struct map_entry *e;

    if (!in)
        return;
    timer_stop(&in->timer);
    task_forget(&in->task);
    for (size_t i = 0; (e = map_each(&in->deadlines, &i));)
        mem_free(e->value);
    map_done(&in->deadlines);
    mem_free(in);
}
