/* Rules that refuse by an identity or a server name, where connections have no such thing. */
#include "mesh/analysis/ports.h"

#include "mesh/expr/attribute.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/destination_rule.h"

struct visit {
    struct world *world;
    struct str ns;
    bool has_identity, has_name;
    const struct node *identity, *name; /* the first such values; NULL in a stored document */
};

/* Agents send outbound_.PORT_.SUBSET_.HOST, and a ServiceEntry may give a workload any host. */
static bool may_be_mesh_name(const struct visit *v, struct str value)
{
    struct world *w = v->world;

    if (!str_starts(value, STR("*")))
        return str_starts(value, STR("outbound"));
    value = str_sub(value, 1, value.n);
    return str_ends(value, w->index->domain) || str_ends(w->index->domain, value) ||
           str_eq(v->ns, w->root_namespace) ||
           index_in_namespace(w->index, KIND_SERVICE_ENTRY, v->ns, &w->scratch).count > 0;
}

static void note_value(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct visit *v = arg;

    if (authorization_value_flaw(a, value)) /* it has a finding already */
        return;
    if (!v->has_identity && (a == ATTRIBUTE_PEER_PRINCIPAL || a == ATTRIBUTE_PEER_NAMESPACE ||
                             a == ATTRIBUTE_PEER_ACCOUNT || a == ATTRIBUTE_PEER_TRUST_DOMAIN)) {
        v->has_identity = true;
        v->identity = at;
    }
    if (!v->has_name && a == ATTRIBUTE_REQUESTED_SERVER_NAME && !may_be_mesh_name(v, value)) {
        v->has_name = true;
        v->name = at;
    }
}

static bool is_named_mesh_tls(const struct client_tls *t)
{
    return t && t->mode == CLIENT_TLS_ISTIO_MUTUAL && t->sni.n > 0;
}

static bool has_named_mesh_tls(const struct traffic_policy *p)
{
    bool has = p && is_named_mesh_tls(p->tls);

    for (size_t i = 0; p && i < p->port_level_count && !has; i++)
        has = is_named_mesh_tls(p->port_level[i].tls);
    return has;
}

/* Does a DestinationRule choose the server name of some calls within the mesh? */
static bool has_chosen_names(struct world *w)
{
    struct multimap_list list = world_of_kind(w, KIND_DESTINATION_RULE);
    bool has = false;

    for (const struct object *o; !has && (o = pop_last(&list));) {
        const struct destination_rule *r = o->spec;

        has = !world_may_search(w, r->subsets_count + 1) || has_named_mesh_tls(r->traffic_policy);
        for (size_t i = 0; i < r->subsets_count && !has; i++)
            has = has_named_mesh_tls(r->subsets[i].traffic_policy);
    }
    return has;
}

void connections_check(struct world *w, const struct check *c, const struct object *o)
{
    struct visit v = {.world = w, .ns = o->meta.ns};

    if (world_is_partial(w) || !ports_is_aimed(o))
        return;
    authorization_each_value_that(c->m, o->spec, true, note_value, &v);
    if (v.has_identity && ports_are_anonymous(w, o))
        UNSAFE(c, FIND_NEVER_MATCHES, v.identity,
               "no server of the selected gateways asks for a certificate, so no caller has an "
               "identity there")
            ->hint = STR("match remoteIpBlocks, or apply this together with a server of mode "
                         "MUTUAL or ISTIO_MUTUAL");
    if (v.has_name && ports_are_of_http_services(w, o) && !has_chosen_names(w))
        UNSAFE(c, FIND_NEVER_MATCHES, v.name,
               "the server name that a client sends does not reach a service with HTTP ports")
            ->hint = STR("match hosts, or select the gateway");
}
