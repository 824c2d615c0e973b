/* What Istio reads into documents of the Kubernetes Gateway API: ServiceEntries as parents, and the
 * labels of a Gateway. The decoder does not refuse these, so a stored document always loads. */
#include "cmd/modules/gateway_api/derive/references.h"
#include "cmd/modules/gateway_api/documents/parts.h"

#define NETWORK_PORT_LABEL "networking.istio.io/gatewayPort"
#define NETWORK_PORT       "15443"
#define WAYPOINT_LABEL     "istio.io/waypoint-for"

/* Source: Istio's IsAutoPassthrough(). */
void istio_conventions_check_labels(struct world *w, const struct check *c, const struct object *o)
{
    const struct labels *labels = &o->meta.labels;
    const struct gwapi_gateway *g = o->spec;
    const struct str port = labels_have_key(labels, STR(NETWORK_PORT_LABEL))
                                ? labels_get(labels, STR(NETWORK_PORT_LABEL))
                                : STR(NETWORK_PORT);

    if (labels_have_key(labels, STR(WAYPOINT_LABEL)))
        FAIL(c, node_path(o->node, "metadata.labels"), FIND_UNSUPPORTED,
             "the label " WAYPOINT_LABEL " is not supported: agents already do the work of a "
             "waypoint; leave this Gateway out");
    for (size_t i = 0; labels_have_key(labels, STR(NETWORK_LABEL)) && i < g->listeners_count; i++) {
        const struct gwapi_listener *l = &g->listeners[i];

        if (l->tls && str_eq(arena_printf(&w->scratch, "%u", l->port), port))
            FAIL(c, l->node, FIND_UNSUPPORTED,
                 "with the label " NETWORK_LABEL ", Istio lets other networks call all services "
                 "through this listener, which is not supported")
                ->hint = STR("write a Gateway of networking.istio.io with tls.mode "
                             "AUTO_PASSTHROUGH, or remove the label");
    }
}

/* The connections of all hosts of the entry take the route. */
static void check_server_names(struct world *w, const struct check *c, const struct gwapi_route *r,
                               const struct str *hosts, size_t count)
{
    for (size_t i = 0; i < count && world_may_search(w, r->hostnames_count); i++) {
        bool is_named = r->hostnames_count == 0;

        for (size_t k = 0; k < r->hostnames_count && !is_named; k++)
            is_named = match_host_covers(r->hostnames[k], hosts[i]);
        if (is_named)
            continue;
        FAIL(c, check_member(r->node, "hostnames"), FIND_UNSUPPORTED,
             "a route cannot take only some hosts of a ServiceEntry, and these lack %.*s",
             STR_ARG(hosts[i]))
            ->hint = STR("give the route's hosts a ServiceEntry of their own");
        return;
    }
}

bool istio_conventions_check_entry(struct world *w, const struct check *c,
                                   const struct object *route, const struct gwapi_parent *p)
{
    const struct str *hosts = NULL;
    const size_t count = references_hosts(w->index->derivation, route, p, &w->scratch, &hosts);

    if (count == 0 && !world_is_partial(w))
        WARN_AS(c, FIND_NOT_ACCEPTED, p->node,
                "no ServiceEntry %.*s/%.*s is visible here, so the route has no effect there",
                STR_ARG(verdict_namespace(route, p->ns)), STR_ARG(p->name));
    if (route->meta.kind->id == KIND_TLS_ROUTE && gwapi_parent_is_entry(p))
        check_server_names(w, c, route->spec, hosts, count);
    return count > 0;
}

/* Istio gives these labels to the pods of a Gateway. */
static bool is_label_of_pods(const struct object *gateway, const struct label *l)
{
    const struct gwapi_gateway *g = gateway->spec;
    const struct labels one = {&(struct label){l->key, l->value}, 1};

    return labels_match(&gateway->meta.labels, &one) ||
           labels_match(&g->infrastructure.labels, &one) ||
           (str_has_word(STR("istio.io/gateway-name " GATEWAY_NAME_LABEL), l->key) &&
            str_eq(l->value, gateway->meta.name));
}

/* Return a Gateway whose pods the query would select in a cluster, if hosts serve it; or NULL. */
static const struct object *find_labelled_gateway(struct world *w, struct workload_query q)
{
    struct multimap_list all = world_of_kind(w, KIND_KUBERNETES_GATEWAY);

    for (const struct object *o; world_may_search(w, 1) && (o = pop_last(&all));) {
        const struct labels name = {&(struct label){STR(GATEWAY_NAME_LABEL), o->meta.name}, 1};
        size_t i = 0;

        while (i < q.labels->count && is_label_of_pods(o, &q.labels->items[i]))
            i++;
        if (i == q.labels->count && (q.ns.n == 0 || str_eq(q.ns, o->meta.ns)) &&
            workloads_first(w, (struct workload_query){
                                   .roles = ROLE_OF_GATEWAY, .ns = o->meta.ns, .labels = &name}))
            return o;
    }
    return NULL;
}

bool istio_conventions_check_selector(struct world *w, const struct check *c,
                                      const struct workload_query *q, const struct node *at)
{
    const struct object *gateway = find_labelled_gateway(w, *q);

    if (gateway)
        UNSAFE(c, FIND_NO_WORKLOAD, at,
               "the hosts of %.*s do not get its labels, so nothing is selected",
               STR_ARG(object_label(&w->scratch, &gateway->meta)))
            ->hint = arena_printf(c->f->arena, "select the label " GATEWAY_NAME_LABEL ": %.*s",
                                  STR_ARG(gateway->meta.name));
    return gateway != NULL;
}
