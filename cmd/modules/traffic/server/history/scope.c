#include "cmd/modules/traffic/server/history/scope.h"

#include "mesh/schema/namespace_list.h"

bool scope_owns(const struct traffic_scope *s, const struct party *p)
{
    if (p->kind == PARTY_HOST)
        return map_get(&s->own_hosts, p->name) != NULL;
    return p->ns.n > 0 && namespace_list_has(s->namespaces, p->ns);
}

/* Addresses and unknown names belong to nobody. */
static bool is_foreign(const struct traffic_scope *s, const struct party *p)
{
    if (p->kind == PARTY_HOST)
        return !map_get(&s->hosts, p->name);
    return p->ns.n > 0 && !scope_owns(s, p);
}

struct party scope_party(const struct traffic_scope *s, const struct party *p)
{
    return is_foreign(s, p) ? (struct party){PARTY_UNKNOWN, STR(""), STR(SCOPE_OTHERS)} : *p;
}

bool scope_edge(const struct traffic_scope *s, struct edge_name *edge)
{
    if (!s)
        return true;
    if (!scope_owns(s, &edge->from) && !scope_owns(s, &edge->to))
        return false;
    if (is_foreign(s, &edge->to))
        edge->version = STR("");
    edge->from = scope_party(s, &edge->from);
    edge->to = scope_party(s, &edge->to);
    return true;
}

const struct history_key *scope_key(const struct traffic_scope *s, const struct history_key *k,
                                    struct arena *a)
{
    struct edge_name edge = k->name.edge;
    struct str detail = k->name.cause;
    struct history_key *seen;

    if (!s)
        return k;
    if (!scope_edge(s, &edge))
        return NULL;
    seen = ARENA_NEW(a, struct history_key);
    *seen = *k;
    seen->name.edge = edge;
    seen->texts[BY_VERSION] = edge.version;
    /* The detail of a cause may name a policy or an identity of any namespace. */
    (void)str_cut(&detail, ':', &seen->name.cause);
    seen->texts[BY_CAUSE] = seen->name.cause;
    if (!map_get(&s->hosts, k->name.host) || is_foreign(s, &k->name.edge.from))
        seen->texts[BY_HOST] = STR("");
    if (is_foreign(s, &k->name.edge.from)) {
        seen->texts[BY_CALLER] = STR(SCOPE_OTHERS);
        seen->texts[BY_ROUTE] = STR("");
    }
    if (is_foreign(s, &k->name.edge.to)) {
        seen->texts[BY_SERVICE] = STR(SCOPE_OTHERS);
        seen->texts[BY_ROUTE] = STR("");
    }
    if (!scope_owns(s, &k->name.edge.to))
        seen->texts[BY_INSTANCE] = STR("");
    return seen;
}
