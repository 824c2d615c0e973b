/* TrafficExtensions and WasmPlugins that would never see a call to the workloads they select, or
 * whose own calls would fail. */
#include "mesh/analysis/ports.h"

#include "cmd/modules/extensions/common/script_calls.h"
#include "cmd/modules/extensions/documents/parts.h"
#include "mesh/kinds/protection.h"

static bool names_port(const struct traffic_selector *match, uint32_t port)
{
    for (size_t i = 0; i < match->ports_count; i++) {
        if (match->ports[i].number == port)
            return true;
    }
    return false;
}

/* Do all matches that can apply name ports, and none that the workloads have? Outside of mode
 * SERVER, a port may be that of a service which they call. */
static bool lacks_all_ports(struct world *w, const struct object *o, const struct port_survey *all,
                            const struct traffic_selector *match, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!all->has_service && match[i].mode == PLUGIN_SERVER)
            continue;
        if (match[i].ports_count == 0 || (all->has_service && match[i].mode != PLUGIN_SERVER))
            return false;
        for (size_t k = 0; k < match[i].ports_count; k++) {
            if (!ports_lack(w, o, match[i].ports[k].number))
                return false;
        }
    }
    return true;
}

/* Outside of mode SERVER only a likely mix-up counts. Documents from Istio often have the port of
 * the gateway's pod. */
static void check_port(struct world *w, const struct check *c, const struct object *o,
                       const struct traffic_selector *match, const struct port_selector *port,
                       bool is_idle_guard)
{
    const struct port_survey s = ports_survey(w, o, port->number);
    const bool is_for_server = match->mode == PLUGIN_SERVER;

    if (s.is_listened_on || s.is_incomplete)
        return;
    if (s.has_service && (is_for_server || (s.leads_to && match->mode != PLUGIN_CLIENT)))
        ports_report(w, c, o, port->node, port->number,
                     is_idle_guard || (is_for_server && s.leads_to && protection_is_in(o) &&
                                       !names_port(match, s.leads_to)));
    else if (!s.has_service && s.has_gateway && !is_for_server)
        ports_report(w, c, o, port->node, port->number, is_idle_guard);
}

static void check_matches(struct world *w, const struct check *c, const struct object *o,
                          const struct traffic_selector *match, size_t count,
                          const struct wasm_module *module)
{
    const struct port_survey all = ports_survey(w, o, 0);
    const bool guards = protection_is_in(o) && ports_is_aimed(o),
               is_idle_guard = guards && lacks_all_ports(w, o, &all, match, count);
    bool is_for_server = count == 0, is_for_client = count == 0, reads_every_port = count == 0;

    for (size_t i = 0; i < count; i++) {
        is_for_client = is_for_client || match[i].mode != PLUGIN_SERVER;
        is_for_server = is_for_server || match[i].mode != PLUGIN_CLIENT;
        reads_every_port |= match[i].mode != PLUGIN_CLIENT && match[i].ports_count == 0;
        for (size_t k = 0; k < match[i].ports_count; k++)
            check_port(w, c, o, &match[i], &match[i].ports[k], is_idle_guard);
    }
    if (!is_for_client && all.has_gateway && !all.has_service)
        UNSAFE_IF(guards, c, FIND_WORKLOAD_PORT, match[0].node,
                  "only gateways are selected, and mode SERVER matches no request to them")
            ->hint = STR("write mode CLIENT");
    if (!is_for_server || (module && module->type == PLUGIN_NETWORK))
        return;
    if (reads_every_port && !extension_annotation_is_true(&o->meta, BACKGROUND_ANNOTATION))
        ports_check_declared(w, c, o);
    if (ports_lack_http(&all))
        UNSAFE_IF(guards, c, FIND_WORKLOAD_PORT, NULL,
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
    struct traffic_extension t;

    if (!is_extension(o))
        return;
    t = extension_of(o);
    selectors_check(w, c, o);
    check_clusters(w, c, o, t.lua);
    check_matches(w, c, o, t.match, t.match_count, t.wasm);
}
