#include "mesh/compile/unknown.h"

#include "mesh/catalog/scope.h"
#include "mesh/compile/parts.h"
#include "mesh/document/decode.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"

/* ---- the policy ---- */

static struct outbound_rule rule_of(const struct object *sidecar, const struct object *mesh)
{
    const struct outbound_policy *own =
        sidecar ? ((const struct sidecar *)sidecar->spec)->outbound_policy : NULL;
    const struct mesh_outbound_policy *common =
        mesh ? ((const struct mesh_config *)mesh->spec)->outbound_policy : NULL;

    if (own)
        return (struct outbound_rule){sidecar, own->mode == OUTBOUND_REGISTRY_ONLY,
                                      own->egress_proxy};
    if (common)
        return (struct outbound_rule){.from = mesh,
                                      .refuses = common->mode == OUTBOUND_REGISTRY_ONLY};
    return (struct outbound_rule){0};
}

static const struct object *mesh_object(const struct catalog *c)
{
    return catalog_object(c, KIND_MESH_CONFIG, c->root_namespace, STR(MESH_CONFIG_NAME));
}

struct outbound_rule compile_outbound_rule(const struct catalog *c, const struct self *self)
{
    struct caller who = model_caller(self->services, self->service_count, self->ns);
    const struct object *sidecar = NULL;

    if (!who.is_gateway)
        sidecar = scope_sidecar(c->objects, c->object_count, c->root_namespace, who.ns, who.labels);
    return rule_of(sidecar, mesh_object(c));
}

struct outbound_rule compile_capture_rule(const struct catalog *c, const struct self *self)
{
    struct outbound_rule r = compile_outbound_rule(c, self);

    for (size_t i = 0; i < self->service_count && !r.refuses && !r.proxy; i++) {
        const struct local_service *s = &self->services[i];

        if (s->calls.is_set)
            r = rule_of(
                scope_sidecar(c->objects, c->object_count, c->root_namespace, s->ns, &s->labels),
                mesh_object(c));
    }
    return r;
}

static struct outbound_rule own_rule(const struct compiler *b)
{
    return rule_of(b->scope.object, mesh_object(b->c));
}

static bool refuses(const struct compiler *b)
{
    return own_rule(b).refuses;
}

/* ---- routes ---- */

static struct str route_name(const struct compiler *b)
{
    return refuses(b) ? STR("block_all") : STR("allow_any");
}

/* `pending` gets the key of the egress proxy's service if that must be subscribed to first. */
static struct str cluster_name(struct compiler *b, struct str *pending)
{
    struct outbound_rule r = own_rule(b);

    *pending = STR_NONE;
    if (r.refuses)
        return STR("BlackHoleCluster");
    return r.proxy ? compile_destination(b, &b->tmp, r.proxy, &r.from->meta, 0, pending)
                   : STR("PassthroughCluster");
}

/* An empty `method` matches all but CONNECT, which a route has to name. */
static void add_route(struct vhost_builder *v, struct str method)
{
    struct arena *a = &v->vhost->part.arena;
    struct route *r = compile_new_route(v);
    struct str pending;

    r->name = route_name(v->b);
    if (method.n > 0)
        r->match.method = (struct match_string){.kind = MATCH_EXACT, .text = method};
    r->clusters = ARENA_NEW(a, struct weighted_cluster);
    r->clusters[0].cluster = arena_str(a, cluster_name(v->b, &pending));
    r->clusters[0].weight = 1;
    r->cluster_count = 1;
    r->weight_total = 1;
    if (pending.n == 0)
        return;
    r->action = ROUTE_PENDING;
    v->vhost->service = arena_str(a, pending);
}

/* The first call for a table makes the virtual host. */
void compile_unknown_hosts(struct compiler *b, struct table *t)
{
    struct vhost_builder v;
    struct arena *a;

    reuse_forbid(b->reuse); /* the listener adds to its table */
    if (!reuse_claim(b->reuse, t->scope, STR("*")))
        return;
    v = compile_vhost_begin(b, route_name(b));
    a = &v.vhost->part.arena;
    v.vhost->domains = ARENA_ARRAY(a, 1, struct str);
    v.vhost->domains[0] = STR("*");
    v.vhost->domain_count = 1;
    add_route(&v, STR_NONE);
    if (refuses(b))
        add_route(&v, STR("CONNECT"));
    compile_vhost_end(&v, t);
}

void compile_unknown_tcp(struct tcp_filling *t)
{
    struct str pending, cluster = cluster_name(t->b, &pending);

    compile_add_plain_tcp_route(t, route_name(t->b), cluster);
}

/* ---- listeners ---- */

bool compile_takes_unknown(const struct compiler *b)
{
    struct outbound_rule r = own_rule(b);

    return !b->self->is_uncaptured && (b->self->takes_all || r.refuses || r.proxy);
}

bool compile_passes_unknown(const struct compiler *b)
{
    struct outbound_rule r = own_rule(b);

    return !r.refuses && !r.proxy;
}

static struct listener *new_listener(struct compiler *b, struct str name, struct str table,
                                     const struct addr *at)
{
    enum app_protocol protocol = app_protocol_of(common_protocol_at(STR_NONE, at->port));
    struct listener *l = compile_new_listener(name, LISTENER_OUTBOUND, protocol, at);
    struct table *t = compile_table_for(b, table);
    struct tcp_filling tcp = {.b = b, .listener = l};
    struct str pending;

    (void)cluster_name(b, &pending); /* only `pending` is needed here */
    /* TCP connections also wait for the egress proxy. */
    l->is_pending = pending.n > 0;
    l->service = arena_str(&l->part.arena, pending);
    l->identity = arena_str(&l->part.arena, b->identity);
    compile_listener_who(l, &b->who);
    compile_unknown_hosts(b, t);
    l->http = part_ref(t->made);
    compile_unknown_tcp(&tcp);
    compile_tcp_end(&tcp);
    return l;
}

struct listener *compile_listener_of_port(struct compiler *b, uint16_t number)
{
    const struct addr any = {.family = 4, .port = number};
    struct listener *l = compile_outbound_at(b, &any, 0);

    if (l)
        return l;
    l = new_listener(b, arena_printf(&b->tmp, "0.0.0.0_%u", number),
                     arena_printf(&b->tmp, "%u", number), &any);
    l->http->port = number; /* hosts of the directory are found there */
    compile_add_outbound(b, l);
    return l;
}

static bool routes_by_name(const struct listener *l)
{
    return !l->is_pending && (l->protocol != APP_TCP || l->reads_sni);
}

void compile_known_by_name(struct compiler *b, const struct service *s,
                           const struct service_port *port, uint16_t number)
{
    bool is_http = app_protocol_of(port->protocol) != APP_TCP;
    struct listener *l;

    if (!compile_takes_unknown(b) || s->is_original_dst ||
        (!is_http && !app_is_tls(port->protocol)))
        return;
    /* The listener shares this port's route table, in which requests find their services. */
    l = compile_listener_of_port(b, number);
    if (!is_http && routes_by_name(l) && compile_is_subscribed(b, s))
        compile_service_tcp(b, l, s, port);
}

void compile_unused_by_name(struct compiler *b, const struct service *s)
{
    for (size_t i = 0; i < s->port_count && compile_takes_unknown(b); i++) {
        struct service_port port = s->ports[i];

        port.protocol = common_protocol_at(port.protocol, port.number);
        compile_known_by_name(b, s, &port, port.number);
    }
}

void compile_add_pending_name(struct tcp_filling *t, const struct service *s)
{
    struct arena *a = &t->listener->part.arena;
    struct tcp_route *r;

    compile_add_plain_tcp_route(t, STR("pending"), STR("PassthroughCluster"));
    r = &t->routes[t->count - 1];
    r->server_names = ARENA_NEW(a, struct str);
    r->server_names[r->server_name_count++] = arena_lower(a, s->fqdn);
    r->pending = arena_str(a, s->key);
}

/* Returns NULL if this port does not route by SNI. */
static struct tcp_filling *filling_of_port(struct compiler *b, struct map *fillings,
                                           uint16_t number)
{
    struct listener *l = compile_listener_of_port(b, number);
    struct tcp_filling *t = map_get(fillings, l->name);

    if (t || !routes_by_name(l))
        return t;
    t = ARENA_NEW(&b->tmp, struct tcp_filling);
    *t = (struct tcp_filling){.b = b, .listener = l};
    compile_keep_tcp_routes(t);
    map_put(fillings, l->name, t);
    return t;
}

/* Add the names of services that are neither subscribed to nor in the directory. All names of a
 * port are added at once, because there may be thousands. */
static void add_pending_names(struct compiler *b)
{
    const struct map_entry *e;
    struct map fillings;

    map_init(&fillings);
    for (size_t i = 0; i < b->seen_count; i++) {
        const struct service *s = b->services[i];
        bool is_wanted = !s->is_original_dst && !service_has_no_address(s) &&
                         !compile_is_subscribed(b, s) && !compile_is_unused(b, s);

        for (size_t k = 0; k < s->port_count && is_wanted; k++) {
            struct tcp_filling *t = NULL;

            if (app_is_tls(s->ports[k].protocol) &&
                scope_sees_port(&b->scope, s, s->ports[k].number))
                t = filling_of_port(b, &fillings, s->ports[k].number);
            if (t)
                compile_add_pending_name(t, s);
        }
    }
    for (size_t i = 0; (e = map_each(&fillings, &i));) {
        struct tcp_filling *t = e->value;

        compile_unknown_tcp(t);
        compile_tcp_end(t);
        t->listener->reads_sni = true;
    }
    map_done(&fillings);
}

static void check_proxy(struct compiler *b)
{
    struct outbound_rule r = own_rule(b);
    struct str fqdn =
        r.proxy ? model_fqdn(&b->tmp, r.proxy->host, r.from->meta.ns, b->c->domain) : STR_NONE;
    struct finding *f;

    if (!r.proxy || compile_service_at(b, fqdn))
        return;
    f = findings_add(b->f, FIND_REFERENCE, SEVERITY_WARNING,
                     "the egress proxy %.*s is no service that this host sees: calls to "
                     "destinations without an entry fail",
                     STR_ARG(fqdn));
    f->object = compile_object_name(b, r.from);
    f->pointer = STR("/spec/outboundTrafficPolicy/egressProxy");
}

void compile_unknown(struct compiler *b)
{
    /* HTTP services with another port also respond at 80. At the other ports the server speaks
     * first, so the protocol is not sniffed. */
    static const uint16_t ports[] = {80, 25, 3306, 27017};
    const struct addr nowhere = {0};
    struct listener *l;
    struct cluster *c;

    if (refuses(b)) { /* a request to a known address may name an unknown host */
        c = compile_new_cluster(b, STR("BlackHoleCluster"), CLUSTER_NOWHERE);
        c->tls = CLUSTER_TLS_OFF;
        compile_name_service(c, STR("unknown"), STR("BlackHoleCluster"), STR("unknown"));
        snapshot_add_cluster(b->out, c);
    }
    if (!compile_takes_unknown(b))
        return;
    check_proxy(b);
    add_pending_names(b);
    for (size_t i = 0; i < COUNT(ports); i++)
        (void)compile_listener_of_port(b, ports[i]); /* made if absent */
    l = new_listener(b, STR("unknown"), STR("unknown"), &nowhere);
    l->takes_unknown = true;
    snapshot_add_listener(b->out, l);
}
