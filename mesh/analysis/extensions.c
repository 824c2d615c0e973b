/* TrafficExtensions and WasmPlugins that would never see a call to the workloads they select, or
 * whose own calls would fail. */
#include "mesh/analysis/parts.h"

#include "mesh/catalog/catalog.h"
#include "mesh/expr/script_calls.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/wasm.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/app_protocol.h"

/* What the selected workloads have, in general and at one port number. */
struct port_survey {
    bool has_ports, has_http, has_gateway, is_listened_on;
    uint16_t leads_to; /* where they listen, if callers address the number; else 0 */
};

static void add_workloads(struct world *w, struct workload_query q, uint32_t port,
                          struct port_survey *to)
{
    struct selection s = workloads_select(w, q);

    for (const struct known_workload *x; (x = selection_next(&s));) {
        to->has_gateway = to->has_gateway || x->role == ROLE_OF_GATEWAY;
        to->has_http = to->has_http || x->role == ROLE_OF_GATEWAY;
        for (size_t i = 0; i < x->port_count; i++) {
            uint16_t listens_on = container_port_named(&x->labels, x->ports[i].target_port);

            to->has_ports = true;
            to->has_http = to->has_http || app_protocol_of(x->ports[i].protocol) != APP_TCP;
            to->is_listened_on = to->is_listened_on || listens_on == port;
            if (x->ports[i].number == port)
                to->leads_to = listens_on;
        }
    }
}

static struct port_survey survey_of(struct world *w, const struct object *o, uint32_t port)
{
    const struct policy_target *target = catalog_policy_target(o);
    const struct target_ref *t;
    struct port_survey found = {0};

    if (!policy_target_at(target, 0))
        add_workloads(w, selectors_query(w, o), port, &found);
    for (size_t i = 0; (t = policy_target_at(target, i)); i++) {
        const struct workload_query named = {
            .roles = ROLE_OF_SERVICE, .ns = o->meta.ns, .name = t->name};

        if (str_eq(t->kind, STR("Service")))
            add_workloads(w, named, port, &found);
    }
    return found;
}

/* Is the extension meant to refuse, and does its match lack the port that was probably meant? */
static bool misses_port(const struct object *o, const struct traffic_selector *match,
                        uint32_t meant)
{
    for (size_t i = 0; i < match->ports_count; i++) {
        if (match->ports[i].number == meant)
            return false;
    }
    return meant != 0 && protection_is_in(o);
}

/* Outside of mode SERVER a port may be that of a called service, so only a likely mix-up counts. */
static void check_port(struct world *w, const struct check *c, const struct object *o,
                       const struct traffic_selector *match, const struct port_selector *port)
{
    const bool is_for_server = match->mode == PLUGIN_SERVER;
    const struct port_survey found = survey_of(w, o, port->number);

    if (!found.has_ports || found.is_listened_on || (!is_for_server && !found.leads_to))
        return;
    UNSAFE_IF(
        is_for_server && misses_port(o, match, found.leads_to), c, FIND_WORKLOAD_PORT, port->node,
        "no selected workload listens on port %u, so this matches no request to them", port->number)
        ->hint = found.leads_to ? arena_printf(c->f->arena,
                                               "that is the port of the service; write %u, on "
                                               "which the application listens",
                                               found.leads_to)
                                : STR_NONE;
}

static bool is_gateway_port(struct world *w, uint32_t port)
{
    for (enum server_family family = 0; family < SERVER_FAMILIES; family++) {
        if (index_servers(w->index, port, family, STR_NONE, &w->scratch).count > 0)
            return true;
    }
    return false;
}

/* Documents from Istio often have the port of the gateway's pod. */
static void check_gateway_port(struct world *w, const struct check *c, const struct object *o,
                               const struct traffic_selector *match,
                               const struct port_selector *port)
{
    const struct port_survey found = survey_of(w, o, port->number);
    const uint32_t meant = port->number == 8080 ? 80 : port->number == 8443 ? 443 : 0;

    if (found.has_gateway && !found.has_ports && world_of_kind(w, KIND_GATEWAY).count > 0 &&
        !is_gateway_port(w, port->number))
        UNSAFE_IF(misses_port(o, match, meant) && is_gateway_port(w, meant), c, FIND_WORKLOAD_PORT,
                  port->node,
                  "no Gateway has port %u, so this matches no request to the selected gateways",
                  port->number)
            ->hint = STR("write the port that clients connect to, such as 80 or 443");
}

/* A document for a whole namespace may be meant for workloads that have not joined yet. */
static bool is_aimed(const struct object *o)
{
    const struct policy_target *t = catalog_policy_target(o);

    return t->selector.labels.count > 0 || policy_target_at(t, 0);
}

static void check_matches(struct world *w, const struct check *c, const struct object *o,
                          const struct traffic_selector *match, size_t count,
                          const struct wasm_module *module)
{
    bool is_for_server = count == 0, is_for_client = count == 0;
    struct port_survey found;

    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; match[i].mode != PLUGIN_SERVER && k < match[i].ports_count; k++)
            check_gateway_port(w, c, o, &match[i], &match[i].ports[k]);
        is_for_client = is_for_client || match[i].mode != PLUGIN_SERVER;
        if (match[i].mode == PLUGIN_CLIENT)
            continue;
        is_for_server = true;
        for (size_t k = 0; k < match[i].ports_count; k++)
            check_port(w, c, o, &match[i], &match[i].ports[k]);
    }
    found = survey_of(w, o, 0);
    if (!is_for_client && found.has_gateway && !found.has_ports)
        UNSAFE_IF(protection_is_in(o) && is_aimed(o), c, FIND_WORKLOAD_PORT, match[0].node,
                  "only gateways are selected, and mode SERVER matches no request to them")
            ->hint = STR("write mode CLIENT");
    if (!is_for_server || (module && module->type == PLUGIN_NETWORK))
        return;
    if (found.has_ports && !found.has_http)
        UNSAFE_IF(!is_for_client && protection_is_in(o) && is_aimed(o), c, FIND_WORKLOAD_PORT, NULL,
                  "the selected workloads have only TCP ports, so this extension for HTTP sees no "
                  "call to them")
            ->hint = STR("declare an HTTP port, or match mode CLIENT if it is for their own calls");
}

struct cluster_review {
    struct world *world;
    const struct check *check;
    const struct object *object;
    const struct node *at; /* may be NULL */
};

static void check_called(const struct cluster_review *r, struct str cluster, struct str fqdn)
{
    if (!world_is_partial(r->world) && services_lack(r->world, fqdn, r->object->meta.ns))
        WARN_AS(r->check, FIND_UNKNOWN_HOST, r->at,
                "calls to the cluster \"%.*s\" will get 503: there is no service %.*s",
                STR_ARG(cluster), STR_ARG(fqdn))
            ->hint = services_hint(r->world, r->check->f, fqdn, r->object->meta.ns);
}

static void check_script_cluster(void *arg, enum script_call kind, struct str name)
{
    const struct cluster_review *r = arg;
    struct str aliases = labels_get(&r->object->meta.annotations, STR(CLUSTERS_ANNOTATION));
    struct str host = name, direction, port, subset;
    struct cluster_alias alias;

    (void)kind;
    while (cluster_alias_next(&aliases, &alias)) {
        if (str_eq(alias.name, name))
            return;
    }
    if (str_cut(&host, '|', &direction) && str_eq(direction, STR("outbound")) &&
        str_cut(&host, '|', &port) && str_cut(&host, '|', &subset))
        check_called(r, name, host);
}

static void check_clusters(struct world *w, const struct check *c, const struct object *o,
                           const struct lua_code *lua)
{
    struct str aliases = labels_get(&o->meta.annotations, STR(CLUSTERS_ANNOTATION));
    struct cluster_review r = {.world = w, .check = c, .object = o};
    struct cluster_alias alias;

    while (cluster_alias_next(&aliases, &alias)) {
        if (alias.port != 0)
            check_called(&r, alias.name, world_fqdn(w, alias.host, o->meta.ns));
    }
    if (!lua)
        return;
    r.at = check_member(lua->node, "inlineCode");
    script_review_clusters(lua->code, check_script_cluster, &r);
}

void extensions_check(struct world *w, const struct check *c, const struct object *o)
{
    const struct traffic_extension *t = o->spec;
    const struct wasm_plugin *p = o->spec;

    check_clusters(w, c, o, o->meta.kind->id == KIND_WASM_PLUGIN ? NULL : t->lua);
    if (o->meta.kind->id == KIND_WASM_PLUGIN)
        check_matches(w, c, o, p->match, p->match_count, &p->module);
    else
        check_matches(w, c, o, t->match, t->match_count, t->wasm);
}
