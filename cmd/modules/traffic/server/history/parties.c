#include "cmd/modules/traffic/server/history/parties.h"

#include "cmd/server/publish/publish.h"
#include "mesh/base/metric_text.h"
#include "mesh/catalog/expectations.h"
#include "mesh/schema/by_address.h"
#include "mesh/schema/expected_traffic.h"
#include "proxy/telemetry/metrics/metric_labels.h"
#include "proxy/wire/http.h"
#include "store/records/registry.h"

struct namesake {
    struct party party;
    struct namesake *next;
};

/* A workload without a port is a gateway, unless it has callers of its own or is only listed. */
struct party parties_of_workload(const struct registry_workload *w)
{
    bool is_service = w->port_count > 0 || w->consul.n > 0;

    for (size_t i = 0; i < w->label_count; i++)
        is_service = is_service || str_eq(w->labels[i].name, STR(CALLERS_LABEL));
    return (struct party){is_service ? PARTY_SERVICE : PARTY_GATEWAY, w->ns, w->service};
}

static void add_namesake(struct parties *p, const struct registry_workload *w)
{
    struct namesake *first = map_get(&p->namesakes, w->service), *n = first;

    while (n && !str_eq(n->party.ns, w->ns))
        n = n->next;
    if (n)
        return;
    n = ARENA_NEW(&p->arena, struct namesake);
    *n = (struct namesake){parties_of_workload(w), first};
    map_put(&p->namesakes, w->service, n);
}

void parties_init(struct parties *p, const struct server_state *s, const struct history *history)
{
    const struct registry_workload *w;
    const struct registry_host *h;

    p->server = s;
    p->history = history;
    map_init(&p->hosts);
    map_init(&p->instances);
    map_init(&p->namesakes);
    map_init(&p->virtuals);
    map_init(&p->imported);
    arena_init(&p->arena);
    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && h->address.n)
            map_put(&p->hosts, h->address, (void *)(uintptr_t)h);
    }
    for (size_t i = 0; (w = registry_workload_each(s->registry, &i));) {
        add_namesake(p, w);
        h = registry_host(s->registry, w->host);
        for (size_t k = 0; h && k < w->address_count; k++)
            map_put(&p->instances, w->addresses[k], (void *)(uintptr_t)h);
    }
}

void parties_done(struct parties *p)
{
    map_done(&p->hosts);
    map_done(&p->instances);
    map_done(&p->namesakes);
    map_done(&p->virtuals);
    map_done(&p->imported);
    arena_done(&p->arena);
}

static struct party party_of_service(const struct service *s)
{
    return (struct party){s->is_external ? PARTY_EXTERNAL : PARTY_SERVICE, s->ns, s->name};
}

struct party parties_of_service(const struct service *s)
{
    const struct workload *first = s->workload_count > 0 ? s->workloads[0] : NULL;

    for (size_t i = 0; i < s->workload_count; i++) {
        if (s->workloads[i]->host_id.n == 0 ||
            !str_eq(s->workloads[i]->name, s->workloads[0]->name))
            return party_of_service(s);
    }
    return first && !s->since_s ? (struct party){PARTY_SERVICE, first->ns, first->name}
                                : party_of_service(s);
}

/* Return the caller on a host. A host with one service calls as that service. With several, the
 * caller is the service named `name`, or else the host itself. */
static struct party caller_at(const struct parties *p, const struct registry_host *h,
                              struct str name)
{
    size_t count;
    const struct registry_workload *w = registry_workloads_of(p->server->registry, h->id, &count);

    for (size_t i = 0; i < count; i++) {
        if (count == 1 || str_eq(name, w[i].service))
            return parties_of_workload(&w[i]);
    }
    return (struct party){PARTY_HOST, STR_NONE, h->name};
}

const struct registry_host *parties_find_member(const struct parties *p, struct str address,
                                                struct party *out)
{
    const struct registry_host *h = map_get(&p->hosts, address);

    if (h)
        *out = caller_at(p, h, STR_NONE);
    return h;
}

/* A call that a rule has ended names its service as the client wrote it, perhaps in short. */
static const struct service *find_service(struct parties *p, struct str authority, struct str ns)
{
    const struct catalog *all = publish_catalog(p->server->publish);
    struct str name = arena_lower(&p->arena, http_host_only(authority));
    const struct service *s = map_get(&all->services_by_fqdn, name);

    if (!s)
        s = map_get(&all->services_by_fqdn,
                    arena_printf(&p->arena, "%.*s.%.*s.svc.%.*s", STR_ARG(name),
                                 STR_ARG(ns.n ? ns : STR("default")), STR_ARG(all->domain)));
    if (!s)
        s = map_get(&all->services_by_fqdn,
                    arena_printf(&p->arena, "%.*s.svc.%.*s", STR_ARG(name), STR_ARG(all->domain)));
    return s;
}

static void index_virtuals(struct parties *p)
{
    const struct catalog *all = publish_catalog(p->server->publish);
    char ip[ADDR_TEXT_MAX];

    for (size_t i = 0; i < all->service_count; i++) {
        struct service *s = all->services[i];

        if (s->vip4.family)
            map_put(&p->virtuals, str_from(addr_format_ip(&s->vip4, ip)), s);
        if (s->vip6.family)
            map_put(&p->virtuals, str_from(addr_format_ip(&s->vip6, ip)), s);
    }
}

/* A call to a port that a service lacks has only the virtual address. */
static struct str name_destination(struct parties *p, struct str called)
{
    char ip[ADDR_TEXT_MAX];
    const struct service *s;
    struct addr to;

    if (!addr_parse(called, &to))
        return called;
    if (p->virtuals.count == 0)
        index_virtuals(p);
    s = map_get(&p->virtuals, str_from(addr_format_ip(&to, ip)));
    if (!s)
        return called;
    if (s->is_external)
        return arena_printf(&p->arena, "%.*s:%u", STR_ARG(s->name), to.port);
    return arena_printf(&p->arena, "%.*s.%.*s:%u", STR_ARG(s->name), STR_ARG(s->ns), to.port);
}

static struct str version_of(const struct registry_workload *w)
{
    for (size_t i = 0; i < w->label_count; i++) {
        if (str_eq(w->labels[i].name, STR("version")))
            return w->labels[i].value;
    }
    return STR_NONE;
}

static const struct registry_host *host_at(const struct parties *p, struct str address)
{
    const struct registry_host *h = map_get(&p->hosts, address);

    return h ? h : map_get(&p->instances, address);
}

static bool has_port(const struct registry_workload *w, uint64_t port)
{
    for (size_t i = 0; i < w->port_count; i++) {
        if (w->ports[i].port == port)
            return true;
    }
    return false;
}

/* Return the instance at a port of a host, or NULL. Of several names for the port, the first that
 * serves counts, so that both ends of a call agree. `h` may be NULL. */
static const struct registry_workload *find_by_port(const struct parties *p,
                                                    const struct registry_host *h, uint64_t port)
{
    size_t count = 0;
    const struct registry_workload *w =
        h ? registry_workloads_of(p->server->registry, h->id, &count) : NULL;
    const struct registry_workload *best = NULL;

    for (size_t i = 0; i < count; i++) {
        if (has_port(&w[i], port) && (!best || (best->withdrawn.n && !w[i].withdrawn.n)))
            best = &w[i];
    }
    return best;
}

/* Return the instance that a caller's agent has connected to, or NULL. */
static const struct registry_workload *find_dialled(const struct parties *p, const struct node *row)
{
    uint64_t port;

    if (!str_uint(node_text(row, "port"), 1, UINT16_MAX, &port))
        return NULL;
    return find_by_port(p, host_at(p, node_text(row, "endpoint")), port);
}

/* Return the name that counts for calls by address to this service's port on a host. */
static struct party name_port(const struct parties *p, const struct registry_host *h,
                              struct party service)
{
    size_t count;
    const struct registry_workload *w = registry_workloads_of(p->server->registry, h->id, &count);

    for (size_t i = 0; i < count; i++) {
        const struct party own = parties_of_workload(&w[i]);
        const struct registry_workload *first = is_same_party(&own, &service) && w[i].port_count > 0
                                                    ? find_by_port(p, h, w[i].ports[0].port)
                                                    : NULL;

        if (first)
            return parties_of_workload(first);
    }
    return service;
}

static void name_instance(const struct registry_workload *w, struct edge_name *out)
{
    out->to = parties_of_workload(w);
    out->version = version_of(w);
}

static void index_imported(struct parties *p)
{
    const struct catalog *all = publish_catalog(p->server->publish);

    for (size_t i = 0; i < all->service_count; i++) {
        const struct service *s = all->services[i];
        struct str rest = s->sans, identity;

        while (!s->is_external && rest.n > 0 && str_next(&rest, ' ', &identity)) {
            struct namesake *n = ARENA_NEW(&p->arena, struct namesake);

            n->party = party_of_service(s);
            n->next = map_put(&p->imported, identity, n);
        }
    }
}

/* Name a caller from another mesh: the service with its identity if there is exactly one, and
 * otherwise its principal. */
static struct party foreign_caller(struct parties *p, struct str identity)
{
    const struct namesake *n;

    if (p->imported.count == 0)
        index_imported(p);
    n = map_get(&p->imported, identity);
    if (n && !n->next)
        return n->party;
    return (struct party){PARTY_EXTERNAL, STR_NONE,
                          str_sub(identity, MIN(strlen("spiffe://"), identity.n), identity.n)};
}

/* A destination knows the name of a member that calls, but not its namespace. The address may be
 * that of a gateway's client, or of a NAT. */
static struct party caller_of_destination(const struct parties *p, const struct node *row,
                                          const struct party *to)
{
    struct str name = node_text(row, "caller"), address = node_text(row, "address");
    const struct registry_host *h = map_get(&p->hosts, address);
    const struct namesake *best = map_get(&p->namesakes, name);
    struct party there = {PARTY_ADDRESS, STR_NONE, address.n ? address : STR("other")};

    if (h)
        there = caller_at(p, h, name);
    if (h && (name.n == 0 || str_eq(there.name, name)))
        return there;
    for (const struct namesake *n = best; n; n = n->next) {
        if (history_seen(p->history, &n->party, to) & SEEN_SOURCE)
            return n->party;
        best = str_eq(n->party.ns, to->ns) ? n : best;
    }
    if (best)
        return best->party;
    h = name.n ? registry_host_named(p->server->registry, name) : NULL;
    if (h)
        return caller_at(p, h, name);
    /* A gateway has passed the call on, and its own report has only the connection. */
    return name.n && there.kind == PARTY_GATEWAY ? (struct party){PARTY_EXTERNAL, STR_NONE, name}
                                                 : there;
}

/* A connection that was refused at once has only the address that it was made to. */
static bool name_own_service(struct parties *p, const struct registry_host *h,
                             const struct node *row, struct edge_name *out)
{
    const struct str called = node_text(row, "service");
    const struct service *s = find_service(p, called, STR_NONE);
    const struct registry_workload *w = NULL;
    struct addr at;

    if (s)
        out->to = parties_of_service(s);
    else if (addr_parse(called, &at))
        w = find_by_port(p, h, at.port);
    if (w)
        name_instance(w, out);
    else if (s && node_is_true(row, "byAddress"))
        out->to = name_port(p, h, out->to);
    return s || w;
}

bool parties_is_by_address(struct parties *p, const struct node *row)
{
    struct addr at;

    return str_eq(node_text(row, "reporter"), STR("source")) && node_is_true(row, "tcp") &&
           (node_is_true(row, "byAddress")
                ? find_service(p, node_text(row, "service"), STR_NONE) || find_dialled(p, row)
                : addr_parse(node_text(row, "service"), &at) && find_dialled(p, row));
}

bool parties_is_monitor(struct parties *p, const struct edge_name *edge, struct str host)
{
    const struct service *s = find_service(p, edge->to.name, edge->to.ns);

    return s && by_address_is_monitor(s->monitors, edge->from.name, edge->from.ns, host);
}

bool parties_of_row(struct parties *p, const struct node *row, struct edge_name *out)
{
    struct party *from = &out->from, *to = &out->to;
    const struct registry_host *h =
        registry_host_named(p->server->registry, node_text(row, "host"));
    struct str called = node_text(row, "service"), foreign = node_text(row, "foreign");
    const struct registry_workload *dialled;
    const struct service *s;

    if (!h)
        return false;
    out->version = node_text(row, "version");
    if (!str_eq(node_text(row, "reporter"), STR("source"))) {
        if (!name_own_service(p, h, row, out))
            return false;
        *from = foreign.n ? foreign_caller(p, foreign) : caller_of_destination(p, row, to);
        /* Open connections have no address. One with an unknown name is not from outside. */
        return from->kind != PARTY_ADDRESS || node_text(row, "address").n > 0 ||
               node_text(row, "caller").n == 0;
    }
    *from = caller_at(p, h, node_text(row, "caller"));
    s = find_service(p, called, from->ns);
    dialled = parties_is_by_address(p, row) ? find_dialled(p, row) : NULL;
    if (dialled)
        name_instance(dialled, out);
    else if (s)
        *to = parties_of_service(s);
    else /* a gateway's clients can request any name, so the name is not recorded */
        *to = (struct party){PARTY_UNKNOWN, STR_NONE,
                             from->kind == PARTY_GATEWAY || called.n == 0
                                 ? STR(PARTY_NO_SERVICE)
                                 : name_destination(p, called)};
    return true;
}

static size_t count_instances(const struct parties *p, const struct registry_host *h,
                              const struct party *service)
{
    size_t count, found = 0;
    const struct registry_workload *w = registry_workloads_of(p->server->registry, h->id, &count);

    for (size_t i = 0; i < count; i++)
        found += str_eq(w[i].service, service->name) && str_eq(w[i].ns, service->ns);
    return found;
}

void parties_hosts_of_row(struct parties *p, const struct node *row, const struct party *service,
                          struct str *host, struct str *instance)
{
    const struct registry_host *own =
        registry_host_named(p->server->registry, node_text(row, "host"));
    bool is_source = str_eq(node_text(row, "reporter"), STR("source"));
    struct str endpoint = node_text(row, "endpoint"), port = node_text(row, "port");
    const struct registry_host *from = is_source ? own : host_at(p, node_text(row, "address")),
                               *to = is_source ? host_at(p, endpoint) : own;
    bool is_ipv6 = !to && str_has(endpoint, ':');

    *host = from ? from->name : STR_NONE;
    *instance = to ? to->name : endpoint;
    if (instance->n > 0 && port.n > 0 && (!to || count_instances(p, to, service) > 1))
        *instance = arena_printf(&p->arena, "%s%.*s%s:%.*s", is_ipv6 ? "[" : "", STR_ARG(*instance),
                                 is_ipv6 ? "]" : "", STR_ARG(port));
}

void parties_expected(const struct server_state *s, struct arena *a, struct map *out)
{
    const struct catalog *all = publish_catalog(s->publish);
    const struct map_entry *e;
    struct map by_name;

    map_init(&by_name);
    expectations_index(all, a, &by_name);
    for (size_t i = 0; (e = map_each(&by_name, &i));) {
        const struct service *one = map_get(&all->services_by_fqdn, e->key);
        struct str rest = e->key, name, ns;

        if (one)
            map_put(out, arena_printf(a, "%.*s/%.*s", STR_ARG(one->ns), STR_ARG(one->name)),
                    e->value);
        else if (str_cut(&rest, '.', &name) && str_cut(&rest, '.', &ns) &&
                 str_eq(rest, arena_printf(a, "svc.%.*s", STR_ARG(all->domain)))) /* a gateway */
            map_put(out, arena_printf(a, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name)), e->value);
    }
    map_done(&by_name);
}

void parties_expected_metric(const struct server_state *s, struct buf *out)
{
    const struct map_entry *e;
    struct map by_name;
    struct arena a;

    arena_init(&a);
    map_init(&by_name);
    expectations_index(publish_catalog(s->publish), &a, &by_name);
    metric_head(out, "weft_expected", "gauge",
                "1 for each word (kind) in the annotation weft/expected of a "
                "destination_service.");
    for (size_t i = 0; (e = map_each(&by_name, &i));) {
        for (unsigned kind = 0; kind < EXPECTED_KINDS; kind++) {
            if (!(*(const unsigned *)e->value & BIT(kind)))
                continue;
            buf_adds(out, "weft_expected{destination_service=\"");
            metric_label_escape(out, e->key);
            buf_printf(out, "\",kind=\"%s\"} 1\n", expected_words[kind]);
        }
    }
    map_done(&by_name);
    arena_done(&a);
}

static void write_node(const struct party *p, size_t instances, size_t serving,
                       struct json_writer *w)
{
    json_object(w, NULL);
    party_write(p, w);
    json_uint(w, "instances", instances);
    json_uint(w, "serving", serving);
    json_end(w);
}

struct gateway_count {
    struct party party;
    size_t instances, serving;
};

/* Write the gateways, and the services that only make calls. */
static void write_portless(const struct registry *r, struct json_writer *w)
{
    const struct registry_workload *one;
    const struct map_entry *e;
    struct map gateways;
    struct arena a;

    arena_init(&a);
    map_init(&gateways);
    for (size_t i = 0; (one = registry_workload_each(r, &i));) {
        struct gateway_count *g;
        struct str key;

        if (one->port_count > 0 || one->consul.n)
            continue;
        key = model_service_key(&a, one->ns, one->service);
        g = map_get(&gateways, key);
        if (!g) {
            g = ARENA_NEW(&a, struct gateway_count);
            g->party = parties_of_workload(one);
            map_put(&gateways, key, g);
        }
        g->instances++;
        g->serving += one->withdrawn.n == 0;
    }
    for (size_t i = 0; (e = map_each(&gateways, &i));) {
        const struct gateway_count *g = e->value;

        write_node(&g->party, g->instances, g->serving, w);
    }
    map_done(&gateways);
    arena_done(&a);
}

void parties_write(const struct server_state *s, struct json_writer *w)
{
    const struct catalog *all = publish_catalog(s->publish);

    write_portless(s->registry, w);
    for (size_t i = 0; i < all->service_count; i++) {
        const struct service *one = all->services[i];
        const struct party p = party_of_service(one);
        size_t serving = 0;

        for (size_t k = 0; k < one->workload_count; k++)
            serving += one->workloads[k]->withdrawn.n == 0 &&
                       (!one->workloads[k]->is_last_resort || one->workloads[k]->is_deploying);
        write_node(&p, one->workload_count, serving, w);
    }
}
