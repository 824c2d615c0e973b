/* The limit of what documents repeat (mesh/document/weight.h).
 *
 * The sum of the mesh takes time for all its documents. So it is made only for a change whose own
 * documents, with those that they multiply, repeat more than a little. */
#include "mesh/analysis/parts.h"

#include "mesh/analysis/relations.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/derivation.h"
#include "mesh/document/weight.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/host_tally.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/namespace_list.h"

#define WEIGHT_OF_PORT       3072.0 /* of a host or subset, without its endpoints */
#define WEIGHT_OF_ENDPOINT   1024.0
#define WEIGHT_OF_PRINCIPAL  512.0
#define WEIGHT_OF_COMPARISON 8.0 /* of two hosts; it stands for time, too */
#define LITTLE               (256.0 * 1024)
#define FEW_PORTS            16.0 /* for these, the workloads of a selector are not counted */
#define MIB                  (1024.0 * 1024)

/* The servers of a Gateway. */
struct servers {
    struct host_tally by_host;
    double hosts, counts[SERVER_FAMILIES];
};

/* Those of all services that a host stands for. */
struct ports {
    double count, endpoints; /* the latter for each port */
};

/* The HTTP rules of a VirtualService. */
struct rules {
    double routes, weight; /* at one host and port */
    double once;
};

/* Each map keeps what was computed, by the label of a document or by a host. */
struct scale {
    struct world *w;
    struct map servers, ports, delegates;
    bool has_services;
    struct host_tally service_ports, service_endpoints;
};

static double at_least_one(double count)
{
    return MAX(count, 1);
}

static void *keep(struct scale *s, struct map *m, struct str key, const void *value, size_t bytes)
{
    void *copy = arena_copy(&s->w->scratch, value, bytes);

    map_put(m, key, copy);
    return copy;
}

static void scale_done(struct scale *s)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&s->servers, &i));)
        host_tally_done(&((struct servers *)e->value)->by_host);
    map_done(&s->servers);
    map_done(&s->ports);
    map_done(&s->delegates);
    host_tally_done(&s->service_ports);
    host_tally_done(&s->service_endpoints);
}

/* ---- services ---- */

/* A Service or ServiceEntry. */
struct extent {
    const struct str *hosts;
    size_t host_count;
    double ports, endpoints, addresses;
};

static struct extent extent_of(struct scale *s, const struct object *o)
{
    const struct service_entry *e = o->spec;
    const struct labels *selector = catalog_service_selector(o);
    struct extent x = {.hosts = &o->meta.name, .host_count = 1};

    if (o->meta.kind->id == KIND_SERVICE)
        x.ports = (double)((const struct service_document *)o->spec)->ports_count;
    else
        x = (struct extent){e->hosts, e->hosts_count, (double)e->ports_count,
                            (double)e->endpoints_count, (double)e->addresses_count};
    if (selector && (double)x.host_count * x.ports > FEW_PORTS) {
        struct selection selected = workloads_select(
            s->w,
            (struct workload_query){.roles = ROLES_ALL, .ns = o->meta.ns, .labels = selector});

        while (selection_next(&selected))
            x.endpoints++;
    }
    return x;
}

static double excess_of_service(struct scale *s, const struct object *o)
{
    const struct extent x = extent_of(s, o);
    const double hosts = (double)x.host_count,
                 at_port = x.endpoints * WEIGHT_OF_ENDPOINT + x.addresses * WEIGHT_OF_ENTRY;

    return weight_excess(hosts * at_least_one(x.ports) * (WEIGHT_OF_PORT + at_port),
                         (hosts + x.ports) * WEIGHT_OF_PORT + at_port);
}

static void tally_services(struct scale *s, enum kind_id kind)
{
    struct multimap_list list = world_of_kind(s->w, kind);

    for (const struct object *o; (o = pop_last(&list));) {
        const struct extent x = extent_of(s, o);

        for (size_t i = 0; i < x.host_count; i++) {
            const struct str fqdn = world_fqdn(s->w, x.hosts[i], o->meta.ns);

            host_tally_add(&s->service_ports, fqdn, x.ports);
            host_tally_add(&s->service_endpoints, fqdn, x.ports * x.endpoints);
        }
    }
}

static struct ports ports_of_wildcard(struct scale *s, struct str wildcard)
{
    if (!s->has_services) {
        tally_services(s, KIND_SERVICE);
        tally_services(s, KIND_SERVICE_ENTRY);
        s->has_services = true;
    }
    return (struct ports){host_tally_overlapping(&s->service_ports, wildcard),
                          host_tally_overlapping(&s->service_endpoints, wildcard)};
}

static struct ports ports_of(struct scale *s, struct str host, struct str ns)
{
    const struct str fqdn = world_fqdn(s->w, host, ns);
    const struct validate_scope *scope = s->w->scope;
    const struct ports *known = map_get(&s->ports, fqdn);
    struct multimap_list list = multimap_get(&s->w->index->documented, fqdn);
    struct service_port *registered;
    struct ports sum = {0};

    if (str_has(fqdn, '*'))
        return ports_of_wildcard(s, fqdn);
    if (known)
        return *known;
    if (list.count == 0 && services_is_registered(s->w, fqdn, ns) && scope->service_ports)
        sum.count = (double)scope->service_ports(scope->arg, fqdn, &s->w->scratch, &registered);
    for (const struct object *o; (o = pop_last(&list));) {
        const struct extent x = extent_of(s, o);

        sum.count += x.ports;
        sum.endpoints += x.ports * x.endpoints;
    }
    (void)keep(s, &s->ports, fqdn, &sum, sizeof(sum));
    return sum;
}

/* ---- DestinationRules ---- */

/* Of the settings for single ports, only one applies to a port. */
static double weight_of_policy(const struct traffic_policy *p)
{
    struct traffic_policy general = p ? *p : (struct traffic_policy){0};

    general.port_level_count = 0;
    return weight_of_message(&traffic_policy_schema, &general);
}

/* Every endpoint may be in every subset. */
static double excess_of_rule(struct scale *s, const struct object *o)
{
    const struct destination_rule *r = o->spec;
    const struct ports ports = ports_of(s, r->host, o->meta.ns);
    const double subsets = (double)r->subsets_count, shared = weight_of_policy(r->traffic_policy);
    double own = subsets * WEIGHT_OF_PORT;

    for (size_t i = 0; i < r->subsets_count; i++)
        own += weight_of_policy(r->subsets[i].traffic_policy);
    return weight_excess(ports.count * (own + (subsets + 1) * shared) +
                             subsets * ports.endpoints * WEIGHT_OF_ENDPOINT / 2,
                         own + shared + ports.count * WEIGHT_OF_PORT);
}

/* ---- VirtualServices ---- */

static struct servers *servers_of(struct scale *s, struct str ref)
{
    struct servers *x = map_get(&s->servers, ref);
    const struct object *o;
    const struct gateway *g;
    struct str ns;

    if (x)
        return x;
    x = keep(s, &s->servers, ref, &(struct servers){0}, sizeof(*x));
    o = str_cut(&ref, '/', &ns) ? world_find(s->w, KIND_GATEWAY, ns, ref) : NULL;
    g = o ? o->spec : NULL;
    for (size_t i = 0; g && i < g->servers_count; i++) {
        const struct gateway_server *server = &g->servers[i];

        x->counts[index_family_of(server)]++;
        x->hosts += (double)server->hosts_count;
        for (size_t k = 0; k < server->hosts_count; k++)
            host_tally_add(&x->by_host,
                           arena_lower(&s->w->scratch, index_server_host(server->hosts[k])), 1);
    }
    return x;
}

static struct rules weigh_rule(struct http_rule r)
{
    const struct schema *rule = schema_find(&virtual_service_schema, STR("http"))->message;
    const double routes = at_least_one((double)r.match_count),
                 own = routes * WEIGHT_OF_ROUTE +
                       weight_of_entries(rule, "match", r.match, r.match_count);
    double action;

    r.match_count = 0;
    action = weight_of_message(rule, &r);
    return (struct rules){routes, own + routes * action, own + action};
}

static const struct rules *weigh_delegate(struct scale *s, const struct http_delegate *d,
                                          struct str own_ns)
{
    const struct str ns = d->ns.n ? d->ns : own_ns,
                     key = arena_printf(&s->w->scratch, "%.*s/%.*s", STR_ARG(ns), STR_ARG(d->name));
    const struct rules *known = map_get(&s->delegates, key);
    const struct object *o = known ? NULL : world_find(s->w, KIND_VIRTUAL_SERVICE, ns, d->name);
    const struct virtual_service *vs = o ? o->spec : NULL;
    struct rules sum = {0};

    for (size_t i = 0; vs && vs->hosts_count == 0 && i < vs->http_count; i++) {
        const struct rules one = weigh_rule(vs->http[i]);

        sum.routes += one.routes;
        sum.weight += one.weight;
    }
    return known ? known : keep(s, &s->delegates, key, &sum, sizeof(sum));
}

/* Each route of a delegate is joined with each of the rule that names it. */
static struct rules weigh_http(struct scale *s, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    struct rules sum = {0};

    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_delegate *d = vs->http[i].delegate;
        const struct rules own = weigh_rule(vs->http[i]),
                           *leaf = d ? weigh_delegate(s, d, o->meta.ns) : NULL;

        sum.once += own.once;
        sum.weight += leaf ? own.routes * leaf->weight +
                                 leaf->routes * (own.weight - own.routes * WEIGHT_OF_ROUTE)
                           : own.weight;
    }
    return sum;
}

static struct rules weigh_l4(const char *name, const struct l4_rule *rules, size_t count)
{
    const struct schema *rule = schema_find(&virtual_service_schema, str_from(name))->message;
    struct rules sum = {0};

    for (const struct l4_rule *r = rules; count > 0 && r < rules + count; r++) {
        const double action = weight_of_entries(rule, "route", r->route, r->route_count),
                     matches = weight_of_entries(rule, "match", r->match, r->match_count);
        const double routes = at_least_one((double)r->match_count);

        sum.routes += routes;
        sum.weight += matches + routes * action;
        sum.once += matches + action;
    }
    return sum;
}

/* A match with a port is compiled only there. */
static bool has_only_ports(const struct l4_rule *rules, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < MAX(rules[i].match_count, 1); k++) {
            if (rules[i].match_count == 0 || rules[i].match[k].port == 0)
                return false;
        }
    }
    return true;
}

/* How often the rules of each list are compiled. */
struct places {
    double http, tls, tcp, comparisons;
};

static void add_mesh_places(struct scale *s, const struct object *o, struct places *p)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; i < vs->hosts_count; i++) {
        const double ports = ports_of(s, vs->hosts[i], o->meta.ns).count;

        p->http += at_least_one(ports);
        p->tcp += ports;
        p->comparisons += ports * (double)vs->tls_count;
    }
}

static void add_gateway_places(struct scale *s, const struct virtual_service *vs, struct str ref,
                               struct places *p)
{
    struct servers *x = servers_of(s, ref);
    double matched = 0;

    for (size_t i = 0; x->hosts > 0 && i < vs->hosts_count; i++) {
        char room[512];
        struct arena a;

        arena_init_with(&a, room, sizeof(room));
        matched += host_tally_overlapping(&x->by_host, arena_lower(&a, vs->hosts[i]));
        arena_done(&a);
    }
    p->http += matched;
    p->tls += MIN(matched, x->counts[SERVER_TLS]);
    p->tcp += has_only_ports(vs->tcp, vs->tcp_count)
                  ? 1
                  : x->counts[SERVER_TCP] + MIN(matched, x->counts[SERVER_TLS]);
    p->comparisons += x->hosts * (double)vs->hosts_count;
}

static double excess_of_routes(struct scale *s, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    const struct rules http = weigh_http(s, o), tls = weigh_l4("tls", vs->tls, vs->tls_count),
                       tcp = weigh_l4("tcp", vs->tcp, vs->tcp_count);
    const double host = vs->http_count ? WEIGHT_OF_HOST : 0;
    struct places p = {0};

    if (virtual_service_is_for_mesh(vs))
        add_mesh_places(s, o, &p);
    for (size_t i = 0; i < vs->gateways_count; i++) {
        if (!str_eq(vs->gateways[i], STR("mesh")))
            add_gateway_places(s, vs,
                               model_gateway_ref(&s->w->scratch, vs->gateways[i], o->meta.ns), &p);
    }
    return weight_excess(at_least_one(p.http) * (host + http.weight) +
                             at_least_one(p.tls) * tls.weight + at_least_one(p.tcp) * tcp.weight +
                             p.comparisons * WEIGHT_OF_COMPARISON,
                         (double)vs->hosts_count * host + http.once + tls.once + tcp.once);
}

/* ---- policies ---- */

/* Agents make room for the aliases of every value. */
static void weigh_value(void *arg, enum attribute a, struct str value, const struct node *at)
{
    (void)value;
    (void)at;
    *(double *)arg += a == ATTRIBUTE_PEER_PRINCIPAL || a == ATTRIBUTE_PEER_TRUST_DOMAIN
                          ? WEIGHT_OF_PRINCIPAL
                          : WEIGHT_OF_ENTRY;
}

static double excess_of_policy(struct scale *s, const struct object *o)
{
    struct multimap_list configs = world_of_kind(s->w, KIND_MESH_CONFIG);
    double values = 0, domains = 1;

    for (const struct object *m; (m = pop_last(&configs));)
        domains += (double)((const struct mesh_config *)m->spec)->trust_domain_aliases_count;
    if (domains > 2)
        authorization_each_value(o->spec, weigh_value, &values);
    return weight_excess(domains * values, values);
}

/* ---- sums ---- */

static const struct {
    double (*excess)(struct scale *s, const struct object *o);
    const char *factors;
} repeaters[KIND_COUNT] = {
    [KIND_VIRTUAL_SERVICE] = {excess_of_routes, "hosts, ports, matches and delegates"},
    [KIND_DESTINATION_RULE] = {excess_of_rule, "subsets, ports and endpoints"},
    [KIND_SERVICE_ENTRY] = {excess_of_service, "hosts, ports and endpoints"},
    [KIND_SERVICE] = {excess_of_service, "ports and endpoints"},
    [KIND_AUTHORIZATION_POLICY] = {excess_of_policy, "values and trustDomainAliases"},
};

static void add(const struct world *w, struct repetition *sum, const struct object *o,
                double excess)
{
    sum->bytes += excess;
    if (excess > sum->most_bytes &&
        (!w->scope || namespace_list_allows(w->scope->own_namespaces, o->meta.ns))) {
        sum->most = o;
        sum->most_bytes = excess;
    }
}

static void add_document(struct scale *s, const struct object *o, struct repetition *sum)
{
    if (repeaters[o->meta.kind->id].excess && o->spec && !world_is_derived(s->w, o))
        add(s->w, sum, o, repeaters[o->meta.kind->id].excess(s, o));
}

struct repetition repetition_of_mesh(struct world *w)
{
    const struct derivation *d = w->index->derivation;
    struct repetition sum = {0};
    struct scale s = {.w = w};

    for (enum kind_id kind = 0; kind < KIND_COUNT; kind++) {
        const struct multimap_list list = world_of_kind(w, kind);

        for (size_t i = 0; repeaters[kind].excess && i < list.count; i++)
            add_document(&s, list.items[i], &sum);
    }
    for (size_t i = 0; d && i < d->original_count; i++)
        add(w, &sum, d->originals[i].document, d->originals[i].excess);
    scale_done(&s);
    return sum;
}

/* The lists of the index that have been taken are in `seen`. */
struct multiplied {
    struct related documents;
    struct map seen;
};

static void add_all(struct multiplied *m, struct multimap_list list)
{
    if (list.count == 0 ||
        map_put(&m->seen, (struct str){(const char *)&list.items, sizeof(list.items)}, m))
        return;
    for (size_t i = 0; i < list.count; i++)
        object_list_add(&m->documents.list, m->documents.arena, list.items[i]);
}

static void add_rules_of_host(struct world *w, struct str fqdn, struct multiplied *m)
{
    add_all(m, multimap_get(&w->index->policies, fqdn));
    add_all(m, multimap_get(&w->index->policies, STR("*")));
    add_all(m, multimap_get(&w->index->mesh_hosts, fqdn));
    for (struct str label; str_cut(&fqdn, '.', &label);)
        add_all(m, multimap_get(&w->index->mesh_hosts,
                                arena_printf(&w->scratch, "*.%.*s", STR_ARG(fqdn))));
}

/* Add the documents whose excess a written one can raise. */
static void add_multiplied(struct world *w, const struct object *o, struct multiplied *m)
{
    const enum kind_id kind = o->meta.kind->id;
    const struct service_entry *e = o->spec;

    if (kind == KIND_GATEWAY)
        related_add(
            &m->documents, w->index, RELATED_GATEWAY,
            arena_printf(&w->scratch, "%.*s/%.*s", STR_ARG(o->meta.ns), STR_ARG(o->meta.name)));
    if (kind == KIND_VIRTUAL_SERVICE && ((const struct virtual_service *)o->spec)->hosts_count == 0)
        add_all(m, world_of_kind(w, KIND_VIRTUAL_SERVICE));
    if (kind == KIND_SERVICE)
        add_rules_of_host(w, world_fqdn(w, o->meta.name, o->meta.ns), m);
    for (size_t i = 0; kind == KIND_SERVICE_ENTRY && i < e->hosts_count; i++)
        add_rules_of_host(w, world_fqdn(w, e->hosts[i], o->meta.ns), m);
    if (kind == KIND_WORKLOAD_ENTRY) {
        add_all(m, index_in_namespace(w->index, KIND_SERVICE, o->meta.ns, &w->scratch));
        add_all(m, index_in_namespace(w->index, KIND_SERVICE_ENTRY, o->meta.ns, &w->scratch));
    }
    if (kind == KIND_MESH_CONFIG)
        add_all(m, world_of_kind(w, KIND_AUTHORIZATION_POLICY));
}

bool repetition_may_grow(struct world *w, const struct object_list *written,
                         const struct derivation *before)
{
    struct multiplied m = {.documents.arena = &w->scratch};
    struct repetition sum = {0};
    struct scale s = {.w = w};
    struct object_list list;

    for (size_t i = 0; i < written->count; i++) {
        object_list_add(&m.documents.list, &w->scratch, written->items[i]);
        add_multiplied(w, written->items[i], &m);
    }
    list = related_sorted(&m.documents);
    for (size_t i = 0; i < list.count && sum.bytes <= LITTLE; i++)
        add_document(&s, list.items[i], &sum);
    map_done(&m.seen);
    scale_done(&s);
    return sum.bytes + (before ? w->index->derivation->excess - before->excess : 0) > LITTLE;
}

bool repetition_is_over(const struct repetition *r)
{
    return r->bytes > LIMIT_REPEATED_BYTES;
}

void repetition_fail(struct world *w, const struct repetition *r, const struct object *cause,
                     struct findings *f)
{
    const struct object *most = r->most ? r->most : cause;
    const char *factors = repeaters[most->meta.kind->id].factors;
    const struct check c = {most->node || !cause ? &most->meta : &cause->meta, f};
    struct finding *x =
        FAIL(&c, NULL, FIND_LIMIT,
             "what the documents of the mesh repeat would take about %.0f MiB in agents, and the "
             "limit is %u MiB",
             r->bytes / MIB, LIMIT_REPEATED_BYTES >> 20);

    if (r->most)
        x->hint = arena_printf(f->arena, "%.*s has the largest share, %.0f MiB: its %s multiply",
                               STR_ARG(object_label(&w->scratch, &most->meta)), r->most_bytes / MIB,
                               factors ? factors : "listeners, hostnames and matches");
}
