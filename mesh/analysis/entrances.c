#include "mesh/analysis/entrances.h"

#include "mesh/analysis/relations.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/document/derivation.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"

#define ENTRANCE_STEPS 64u /* what storing one costs; this bounds their memory */

struct listing {
    struct world *w;
    const struct derivation *derivation; /* of the state that is being listed; may be NULL */
    bool is_before, trusts_proxies;
    struct map by_label; /* of struct moved_route */
    struct moved_route *routes;
};

/* One server of a Gateway to which a VirtualService is bound. */
struct binding {
    const struct object *rules, *gateway;
    struct str ref; /* NAMESPACE/NAME of the Gateway */
    const struct gateway_server *server;
    bool is_derived;
};

static const struct object *find(const struct listing *x, const struct object_meta *m)
{
    const struct object *o = x->derivation ? derivation_find(x->derivation, m) : NULL;

    if (o)
        return o;
    if (x->is_before && world_touched(x->w, m->kind->id, m->ns, m->name))
        return world_replaced(x->w, m);
    o = validate_index_find(x->w->index, m);
    return o && !world_is_derived(x->w, o) ? o : NULL;
}

static struct moved_route *route_for(struct listing *x, const struct object *o)
{
    _Alignas(max_align_t) char room[512];
    struct moved_route *r;
    struct arena a;

    arena_init_with(&a, room, sizeof(room));
    r = map_get(&x->by_label, object_label(&a, &o->meta));
    arena_done(&a);
    if (!r) {
        r = ARENA_NEW(&x->w->scratch, struct moved_route);
        *r = (struct moved_route){.next = x->routes};
        x->routes = r;
        map_put(&x->by_label, object_label(&x->w->scratch, &o->meta), r);
    }
    r->route = o;
    return r;
}

static void add_hosts(struct listing *x, const struct binding *b, const struct object *route)
{
    const struct virtual_service *vs = b->rules->spec;
    struct moved_route *r = route_for(x, route);
    const struct entrance **list = x->is_before ? &r->before : &r->after;

    for (size_t i = 0; i < b->server->hosts_count && world_may_search(x->w, vs->hosts_count); i++) {
        const struct host_grant grant = host_grant_read(b->gateway, b->server->hosts[i]);

        for (size_t k = 0; k < vs->hosts_count; k++) {
            const struct entrance e = {b->gateway, b->rules,
                                       host_grant_meet(&grant, b->rules->meta.ns, vs->hosts[k]),
                                       b->server->port.number, *list};

            if (e.host.n && world_may_search(x->w, ENTRANCE_STEPS + vs->http_count) &&
                !site_is_redirected(vs, e.host))
                *list = arena_copy(&x->w->scratch, &e, sizeof(e));
        }
    }
}

/* Does a match with this port and these gateways apply at the server? */
static bool applies(const struct listing *x, const struct binding *b, uint32_t port,
                    const struct str *gateways, size_t count)
{
    if (!world_may_search(x->w, 1 + ENTRANCE_STEPS * count) ||
        (port && port != b->server->port.number))
        return false;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(model_gateway_ref(&x->w->scratch, gateways[i], b->rules->meta.ns), b->ref))
            return true;
    }
    return count == 0;
}

static bool forwards_requests(const struct listing *x, const struct binding *b,
                              const struct http_rule *r)
{
    bool does = r->match_count == 0;

    if (r->route_count == 0 && !r->delegate)
        return false;
    for (const struct http_rule_match *m = r->match; !does && m < r->match + r->match_count; m++)
        does = applies(x, b, m->port, m->gateways, m->gateways_count);
    return does;
}

static bool forwards_connections(const struct listing *x, const struct binding *b,
                                 const struct l4_rule *r)
{
    bool does = r->match_count == 0;

    for (const struct l4_match *m = r->match; !does && m < r->match + r->match_count; m++)
        does = applies(x, b, m->port, m->gateways, m->gateways_count);
    return does && r->route_count > 0;
}

static void add_rules(struct listing *x, const struct binding *b, enum derived_rules list)
{
    const struct virtual_service *vs = b->rules->spec;
    const struct l4_rule *l4 = list == DERIVED_TLS ? vs->tls : vs->tcp;
    const size_t counts[] = {[DERIVED_HTTP] = vs->http_count,
                             [DERIVED_TLS] = vs->tls_count,
                             [DERIVED_TCP] = vs->tcp_count};
    const struct object *last = NULL;

    for (size_t i = 0; i < counts[list] && last != b->rules && world_may_search(x->w, 1); i++) {
        const struct object *route = b->rules;

        if (list == DERIVED_HTTP ? !forwards_requests(x, b, &vs->http[i])
                                 : !forwards_connections(x, b, &l4[i]))
            continue;
        if (b->is_derived)
            route = derivation_rule_origin(x->derivation, &b->rules->meta, list, i).document;
        if (route && route != last)
            add_hosts(x, b, route);
        last = route;
    }
}

static void add_server(struct listing *x, const struct binding *b)
{
    if (site_server_routes(b->server, x->trusts_proxies)) {
        add_rules(x, b, DERIVED_HTTP);
    } else if (index_family_of(b->server) != SERVER_HTTP) {
        add_rules(x, b, DERIVED_TLS);
        add_rules(x, b, DERIVED_TCP);
    }
}

/* `rules` may be NULL. */
static void add_entrances(struct listing *x, const struct object *rules)
{
    const struct virtual_service *vs = rules ? rules->spec : NULL;
    struct binding b = {.rules = rules};

    b.is_derived = rules && x->derivation && derivation_find(x->derivation, &rules->meta) == rules;
    for (size_t i = 0; vs && i < vs->gateways_count; i++) {
        struct object_meta m = {.kind = kind_get(KIND_GATEWAY)};
        const struct gateway *g;

        if (str_eq(vs->gateways[i], STR("mesh")))
            continue;
        m.name = b.ref = model_gateway_ref(&x->w->scratch, vs->gateways[i], rules->meta.ns);
        b.gateway = str_cut(&m.name, '/', &m.ns) ? find(x, &m) : NULL;
        g = b.gateway ? b.gateway->spec : NULL;
        for (size_t k = 0; g && k < g->servers_count && world_may_search(x->w, 4); k++) {
            b.server = &g->servers[k];
            add_server(x, &b);
        }
    }
}

/* ---- the routes that a change concerns ---- */

static bool is_edited(struct world *w, const struct object *old, const struct object *o)
{
    if (!old || !o)
        return true;
    return site_is_gateway(old) != site_is_gateway(o) ||
           gateway_is_scoped(old) != gateway_is_scoped(o) ||
           !node_eq(encode_spec(old, &w->scratch), encode_spec(o, &w->scratch));
}

/* Return the names of the VirtualServices that are edited, or bound to an edited Gateway. */
static struct object_list find_concerned(struct world *w)
{
    struct related found = {.arena = &w->scratch};

    for (size_t i = 0; i < w->touched->count; i++) {
        const struct object_meta *m = &w->touched->items[i]->meta;

        if ((m->kind->id != KIND_GATEWAY && m->kind->id != KIND_VIRTUAL_SERVICE) ||
            !is_edited(w, w->replaced[i], validate_index_find(w->index, m)))
            continue;
        if (m->kind->id == KIND_GATEWAY)
            related_add(&found, w->index, RELATED_GATEWAY,
                        model_gateway_ref(&w->scratch, m->name, m->ns));
        else
            object_list_add(&found.list, &w->scratch, w->touched->items[i]);
    }
    return related_sorted(&found);
}

static void list_state(struct listing *x, const struct object_list *concerned, bool wants_derived)
{
    const struct object_list derived = wants_derived && x->derivation
                                           ? derivation_documents(x->derivation)
                                           : (struct object_list){0};

    for (size_t i = 0; i < concerned->count; i++)
        add_entrances(x, find(x, &concerned->items[i]->meta));
    for (size_t i = 0; i < derived.count; i++) {
        if (derived.items[i]->meta.kind->id == KIND_VIRTUAL_SERVICE)
            add_entrances(x, derived.items[i]);
    }
}

/* "*" does not tell routes apart. */
static void find_successors(struct moved_route *routes)
{
    struct map left = {0};

    for (struct moved_route *r = routes; r; r = r->next) {
        for (const struct entrance *e = r->after ? NULL : r->before; e; e = e->next) {
            if (!str_eq(e->host, STR("*")))
                map_put(&left, e->host, r);
        }
    }
    for (struct moved_route *r = routes; r; r = r->next) {
        for (const struct entrance *e = r->after; e && !r->before; e = e->next) {
            const struct moved_route *former = map_get(&left, e->host);

            r->before = former ? former->before : NULL;
        }
    }
    map_done(&left);
}

static bool has_moved(const struct moved_route *r)
{
    const struct entrance *a = r->before, *b = r->after;

    while (a && b && a->gateway == b->gateway && a->port == b->port && str_eq(a->host, b->host)) {
        a = a->next;
        b = b->next;
    }
    return b != NULL;
}

static bool trusts_proxies(struct world *w)
{
    const struct object *mesh =
        world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));

    return mesh_config_trusts_proxies(mesh ? mesh->spec : NULL);
}

const struct moved_route *entrances_list(struct world *w, const struct object_list *rules)
{
    struct listing x = {
        .w = w, .derivation = w->index->derivation, .trusts_proxies = trusts_proxies(w)};

    list_state(&x, rules, false);
    map_done(&x.by_label);
    return x.routes;
}

const struct moved_route *entrances_list_former(struct world *w, const struct derivation *before,
                                                struct str host)
{
    struct multimap_list staying = multimap_get(&w->index->gateway_hosts, host);
    struct listing x = {
        .w = w, .derivation = before, .is_before = true, .trusts_proxies = trusts_proxies(w)};

    for (const struct object *o; (o = pop_last(&staying)) && world_may_search(w, 1);) {
        if (!world_touched(w, o->meta.kind->id, o->meta.ns, o->meta.name))
            add_entrances(&x, find(&x, &o->meta));
    }
    for (size_t i = 0; i < w->touched->count && world_may_search(w, 1); i++) {
        if (w->touched->items[i]->meta.kind->id == KIND_VIRTUAL_SERVICE)
            add_entrances(&x, w->replaced[i]);
    }
    list_state(&x, &(struct object_list){0}, before != w->index->derivation);
    map_done(&x.by_label);
    return x.routes;
}

const struct moved_route *entrances_list_moved(struct world *w, const struct derivation *before,
                                               bool wants_new)
{
    const struct object_list concerned = find_concerned(w);
    const bool wants_derived = before != w->index->derivation;
    struct listing x = {
        .w = w, .derivation = before, .is_before = true, .trusts_proxies = trusts_proxies(w)};
    struct moved_route *moved = NULL;

    list_state(&x, &concerned, wants_derived);
    x.derivation = w->index->derivation;
    x.is_before = false;
    if (x.routes || wants_new)
        list_state(&x, &concerned, wants_derived);
    find_successors(x.routes);
    for (struct moved_route *r = x.routes, *next; r; r = next) {
        next = r->next;
        if ((r->before || wants_new) && has_moved(r)) {
            r->next = moved;
            moved = r;
        }
    }
    map_done(&x.by_label);
    return moved;
}
