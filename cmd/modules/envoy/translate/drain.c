/* Drains the filter chains from which a change takes access away.
 *
 * Envoy judges a connection or request once, and can end only all connections of a chain together.
 * It does so when the chain changes. So each chain has a mark, which changes when the chain grants
 * less than before (grants.c) or a peer of it is revoked, and at no other time. The marks and what
 * was granted make up the record, which one configuration passes on to the next:
 *
 *     {"chains": {NAME: {"mark": TIME, "due": true, "callers": DIGEST, "routes": DIGEST,
 *                        "calls": [DIGEST OF AN IDENTITY...]}},
 *      "revoked": [ID...],
 *      "places": of authorizers.c, "limits": of limiter.c, "extensions": of former_chains.c,
 *      "grants": {DIGEST: TREE}}
 *
 * Policies and revocations reach Envoy apart from its listeners, and may do so later. A chain
 * is therefore only due at first, and gets its new mark once Envoy refuses the new connections. */
#include "cmd/modules/envoy/translate/piece.h"
#include "mesh/format/json.h"

#define ANY_IDENTITY "*"

static const char *const section_names[RECORD_SECTIONS] = {[RECORD_CHAINS] = "chains",
                                                           [RECORD_GRANTS] = "grants",
                                                           [RECORD_LIMITS] = "limits",
                                                           [RECORD_EXTENSIONS] = "extensions"};

static void index_members(const struct node *record, const char *name, struct map *out)
{
    for (struct node *n = node_first(record, name); n; n = n->next)
        map_put(out, n->key.n ? n->key : n->text, n);
}

void envoy_drains_begin(struct translator *t)
{
    struct drains *d = &t->drains;
    struct node *former = NULL;
    struct err ignored; /* as if there were no record */
    struct map known = {0};

    if (t->in->record.n > 0 && json_read(t->in->record, &t->arena, &former, &ignored))
        former = NULL;
    *d = (struct drains){.record = msg_new(&t->arena)};
    if (node_path(former, "places"))
        msg_put(d->record, "places", node_copy(&t->arena, node_path(former, "places")));
    for (enum record_section section = 0; section < RECORD_SECTIONS; section++)
        index_members(former, section_names[section], &d->former[section]);
    index_members(former, "revoked", &known);
    for (size_t i = 0; i < t->in->revocation_count; i++) {
        const struct envoy_revocation *r = &t->in->revocations[i];
        struct str identities = r->identities.n ? r->identities : STR(ANY_IDENTITY), one;

        msg_text(d->record, "revoked[]", r->id);
        while (!map_get(&known, r->id) && str_next(&identities, ' ', &one))
            map_put(&d->revoked, r->identities.n ? envoy_digest(&t->arena, one) : one, d);
    }
    map_done(&known);
}

struct node *envoy_record(struct translator *t, enum record_section section, struct str name,
                          struct node *member)
{
    struct node *first = map_get(&t->drains.present[section], name);

    if (t->piece)
        map_put(&t->piece->recorded[section], name, t->piece);
    if (first)
        return first;
    map_put(&t->drains.present[section], name, member);
    return member;
}

/* ---- the peers that a chain calls ---- */

static void add_callees(struct translator *t, const struct weighted_cluster *list, size_t count,
                        struct map *calls)
{
    for (size_t i = 0; i < count; i++) {
        const struct cluster *c = envoy_cluster(t, list[i].cluster);
        const struct endpoint_set *set = c ? c->endpoints : NULL;

        for (size_t k = 0; set && k < set->count; k++) {
            const struct endpoint *e = &set->endpoints[k];
            const bool is_known = e->identity.n > 0 && !e->is_gateway;

            if (cluster_uses_mesh_tls(c, e))
                map_put(calls, is_known ? envoy_digest(&t->arena, e->identity) : STR(ANY_IDENTITY),
                        t);
        }
    }
}

static void find_callees(struct translator *t, const struct listener *l,
                         const struct tcp_route *tcp, struct map *calls)
{
    if (tcp)
        add_callees(t, tcp->clusters, tcp->cluster_count, calls);
    for (size_t i = 0; !tcp && l->http && i < l->http->vhost_count; i++) {
        const struct vhost *v = l->http->vhosts[i];

        for (size_t k = 0; k < v->route_count; k++)
            add_callees(t, v->routes[k].clusters, v->routes[k].cluster_count, calls);
    }
}

static bool calls_revoked(const struct drains *d, const struct node *chain)
{
    for (const struct node *n = node_first(chain, "calls"); n && d->revoked.count; n = n->next) {
        if (map_get(&d->revoked, n->text) || map_get(&d->revoked, STR(ANY_IDENTITY)) ||
            str_eq(n->text, STR(ANY_IDENTITY)))
            return true;
    }
    return false;
}

/* A stream outlasts its route and its endpoint, so those of `former`, which may be NULL, stay. */
static void record_callees(struct translator *t, struct msg entry, const struct node *former,
                           const struct listener *l, const struct tcp_route *tcp)
{
    const struct map_entry *e;
    struct map calls = {0};

    index_members(former, "calls", &calls);
    if (l->kind != LISTENER_INBOUND)
        find_callees(t, l, tcp, &calls);
    for (size_t i = 0; (e = map_each(&calls, &i));)
        msg_text(entry, "calls[]", arena_str(&t->arena, e->key));
    map_done(&calls);
}

/* ---- chains ---- */

/* The servers of a gateway have the same policies, which are recorded once. */
static void record_grant(struct translator *t, struct msg entry, const char *name,
                         struct node *tree)
{
    const struct str digest = envoy_digest_of_tree(&t->arena, tree);

    msg_text(entry, name, digest);
    (void)envoy_record(t, RECORD_GRANTS, digest, tree);
}

static bool has_changed(const struct node *former, const struct node *entry, const char *name)
{
    return !str_eq(node_text(former, name), node_text(entry, name));
}

/* A record that was too large to be stored whole lacks its grants. Any change then counts. */
static bool grants_less(const struct translator *t, const struct node *former,
                        const struct node *entry)
{
    const struct drains *d = &t->drains;
    const struct node *callers = map_get(&d->former[RECORD_GRANTS], node_text(former, "callers")),
                      *routes = map_get(&d->former[RECORD_GRANTS], node_text(former, "routes"));

    if (has_changed(former, entry, "callers") &&
        (!callers ||
         envoy_loses_callers(
             callers, map_get(&d->present[RECORD_GRANTS], node_text(entry, "callers")), routes)))
        return true;
    return has_changed(former, entry, "routes") &&
           (!routes ||
            envoy_loses_routes(t->in->catalog, routes,
                               map_get(&d->present[RECORD_GRANTS], node_text(entry, "routes"))));
}

struct chain_kind {
    const struct tcp_route *tcp; /* NULL: HTTP */
    bool ends_tls;
};

static struct node *record_chain(struct translator *t, const struct node *former,
                                 const struct listener *l, struct chain_kind kind)
{
    const bool has_mesh_callers = kind.ends_tls && (!l->tls || l->tls->client == TLS_CLIENT_MESH);
    const bool is_ordered = t->in->source.api == ENVOY_FILES; /* listeners are written last */
    const struct msg entry = msg_new(&t->arena);
    uint64_t mark = node_uint(former, "mark");
    bool is_due = node_is_true(former, "due"), has_lost, drains;

    record_grant(t, entry, "callers", envoy_granted_callers(t, l, kind.tcp != NULL, kind.ends_tls));
    record_grant(t, entry, "routes", envoy_granted_routes(t, l, kind.tcp));
    has_lost = former && (grants_less(t, former, entry.node) ||
                          (has_mesh_callers && t->drains.revoked.count > 0) ||
                          calls_revoked(&t->drains, former));
    drains = (is_due && t->in->drains_due) || ((is_due || has_lost) && is_ordered);
    if (drains)
        mark = MAX(mark + 1, (uint64_t)t->in->now_ms);
    is_due = !is_ordered && (has_lost || (is_due && !drains));
    record_callees(t, entry, drains && !is_due ? NULL : former, l, kind.tcp);
    msg_opt_uint(entry, "mark", mark);
    if (is_due)
        msg_bool(entry, "due", true);
    t->out->has_due_drain |= is_due;
    t->out->takes_access |= has_lost;
    return entry.node;
}

void envoy_mark_chain(struct translator *t, struct msg chain, const struct listener *l,
                      const struct tcp_route *tcp)
{
    const struct chain_kind kind = {tcp, node_get(chain.node, STR("transport_socket")) != NULL};
    const struct str own = tcp ? envoy_tcp_route_name(&t->arena, l, tcp) : l->name;
    const struct str name = arena_printf(&t->arena, "%.*s %s%s", STR_ARG(own), tcp ? "tcp" : "http",
                                         kind.ends_tls ? " tls" : "");
    struct drains *d = &t->drains;
    struct node *entry = map_get(&d->present[RECORD_CHAINS], name);

    if (!entry)
        entry = record_chain(t, map_get(&d->former[RECORD_CHAINS], name), l, kind);
    (void)envoy_record(t, RECORD_CHAINS, name, entry);
    msg_opt_text(chain, "metadata.filter_metadata." ENVOY_METADATA ".drained",
                 node_text(entry, "mark"));
}

void envoy_drains_end(struct translator *t)
{
    struct drains *d = &t->drains;
    const struct map_entry *e;
    struct buf text;

    for (size_t i = 0; (e = map_each(&d->former[RECORD_CHAINS], &i));) /* Envoy drains those */
        t->out->takes_access |= !map_get(&d->present[RECORD_CHAINS], e->key);
    for (enum record_section section = 0; section < RECORD_SECTIONS; section++) {
        for (size_t i = 0; (e = map_each(&d->present[section], &i));)
            node_set(msg_at(d->record, section_names[section]).node, e->key, e->value);
    }
    buf_init(&text, SIZE_MAX / 2);
    json_write(d->record.node, 0, &text);
    t->out->record = str_copy(buf_str(&text));
    buf_done(&text);
    for (enum record_section section = 0; section < RECORD_SECTIONS; section++) {
        map_done(&d->former[section]);
        map_done(&d->present[section]);
    }
    map_done(&d->extended);
    map_done(&d->revoked);
}
