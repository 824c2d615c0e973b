/* Each document is checked as a whole by its kind, and then each field of its canonical form by the
 * rule that its row gives it.
 *
 * Many rules depend on who obeys the document. It is private if only workloads of the editor's
 * namespaces do. The editor may then do what these workloads could do themselves. Otherwise the
 * document acts with the identity and from the host of somebody else, and may only lead to the
 * editor's own services. */
#include "cmd/server/auth/confine.h"

#include "cmd/server/auth/confine_parts.h"
#include "cmd/server/state/module.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/document/encode.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/kinds/service.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/kinds/workload_group.h"
#include "mesh/snapshot/app_protocol.h"
#include "store/records/registry.h"

#define LOCKED_ANNOTATION "weft/locked"

/* Limit (Documents): In a change by an editor of some namespaces, the hosts of its VirtualServices
 * times the hosts of the Gateways that they name. A server also counts for each `tcp` and `tls`
 * match. If exceeded: WEFT1002. */
#define COMPARISONS_MAX 25000000u

/* ---- who obeys a document ---- */

/* Without exportTo the MeshConfig decides, and that can change. */
static bool is_exported_within(const struct confine_review *r)
{
    const struct node *list = node_get(r->spec, STR("exportTo"));

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (!str_eq(n->text, STR("~")) &&
            !editor_owns_callers(r->editor,
                                 str_eq(n->text, STR(".")) ? r->object->meta.ns : n->text))
            return false;
    }
    return list && list->first;
}

static bool has_members(const struct confine_review *r, const char *path)
{
    const struct node *n = node_path(r->spec, path);

    return n && n->first;
}

/* Callers that belong to no service have no labels, so a selector leaves them out. */
static void require_selector(const struct confine_review *r)
{
    if (editor_owns_callers(r->editor, r->object->meta.ns) ||
        has_members(r, "selector.matchLabels") || has_members(r, "workloadSelector.labels") ||
        has_members(r, "targetRef") || has_members(r, "targetRefs"))
        return;
    review_refuse(r, STR("the namespace " SHARED_NAMESPACE),
                  "is also that of calls from hosts with several services, so the document needs a "
                  "selector");
}

/* ---- what the root namespace trusts ---- */

/* Under a floor, agents keep the rules for a wildcard off such a host. */
void review_check_trusted_hosts(const struct confine_review *r, const struct str *hosts,
                                size_t count)
{
    struct editor *e = r->editor;
    struct str *names = ARENA_ARRAY(&e->arena, count + 1, struct str);
    const struct map_entry *entry;

    for (size_t i = 0; (entry = map_each(&e->trusted_hosts, &i));) {
        const struct trusted_host *h = entry->value;

        for (size_t k = 0; k < count && !editor_owns(e, h->ns); k++) {
            const struct str host =
                names[k].n ? names[k] : arena_lower(&e->arena, review_fqdn(r, hosts[k]));

            names[k] = host;
            if (r->floor ? str_eq(host, entry->key) : match_host_covers(host, entry->key))
                review_refuse(r, arena_printf(&e->arena, "the host %.*s", STR_ARG(hosts[k])),
                              arena_printf(&e->arena,
                                           "includes an authorizer, collector or issuer of %.*s",
                                           STR_ARG(object_label(&e->arena, &h->document->meta)))
                                  .p);
        }
    }
}

static void check_issuers(const struct confine_review *r)
{
    const struct request_authentication *p = r->object->spec;
    struct editor *e = r->editor;

    for (size_t i = 0; i < p->rules_count; i++) {
        const struct object *o = root_trust_find_issuer(&e->root, r->object, &p->rules[i]);

        if (o)
            review_refuse(r,
                          arena_printf(&e->arena, "the issuer %.*s", STR_ARG(p->rules[i].issuer)),
                          arena_printf(&e->arena, "has other keys in %.*s",
                                       STR_ARG(object_label(&e->arena, &o->meta)))
                              .p);
    }
}

/* ---- gateways ---- */

const struct object *editor_find_gateway(struct editor *e, struct str name)
{
    struct object_meta meta = {.kind = kind_get(KIND_GATEWAY), .name = name};
    const struct object *written = map_get(&e->gateways, name);

    if (written || !str_cut(&meta.name, '/', &meta.ns))
        return written;
    return validate_index_find(e->limits->stored, &meta);
}

/* Is the grant one for `ns`? In a Gateway of that namespace, a host without a namespace is, except
 * "*". */
static bool is_given(const struct object *gateway, const struct host_grant *g, struct str ns)
{
    return g->ns.n ? str_eq(g->ns, ns) : str_eq(gateway->meta.ns, ns) && !str_eq(g->host, STR("*"));
}

static bool is_among(const struct object *gateway, const struct host_grant *list, struct str ns)
{
    while (list && !is_given(gateway, list, ns))
        list = list->next;
    return list != NULL;
}

struct admission {
    bool is_given;        /* a server names the host for this namespace */
    uint32_t shared_port; /* where its tcp or tls rules would take others' connections, or 0 */
};

static bool has_rule_for_port(const struct l4_rule *rules, size_t count, uint32_t port)
{
    for (size_t i = 0; i < count; i++) {
        bool fits = rules[i].match_count == 0;

        for (size_t k = 0; k < rules[i].match_count; k++)
            fits |= rules[i].match[k].port == 0 || rules[i].match[k].port == port;
        if (fits)
            return true;
    }
    return false;
}

static bool takes_connections(const struct virtual_service *vs, const struct gateway_server *server)
{
    return has_rule_for_port(vs->tcp, vs->tcp_count, server->port.number) ||
           (server->tls && has_rule_for_port(vs->tls, vs->tls_count, server->port.number));
}

/* Only a TLS server tells the connections of its hosts apart. */
static void admit(const struct object *gateway, const struct gateway_server *server,
                  const struct object *rules, struct str host, struct admission *out)
{
    bool is_here = false, has_others = false, is_shared = false;
    struct str ns = rules->meta.ns;

    for (size_t i = 0; i < server->hosts_count; i++) {
        const struct host_grant g = host_grant_read(gateway, server->hosts[i]);
        bool meets = host_grant_meet(&g, ns, host).n > 0;

        if (is_given(gateway, &g, ns))
            out->is_given |= match_host_covers(g.host, host);
        else
            is_shared |= meets;
        is_here |= meets;
        has_others |= g.ns.n && !str_eq(g.ns, ns);
    }
    is_shared |=
        is_here && has_others && !server->tls && app_protocol_of(server->port.protocol) != APP_HTTP;
    if (is_shared && takes_connections(rules->spec, server))
        out->shared_port = server->port.number;
}

/* Return why the VirtualService may not have the host at this Gateway, or NULL. */
static const char *judge_host(const struct confine_review *r, const struct object *gateway,
                              struct str name, const struct host_grants *grants, struct str host)
{
    const struct gateway *g = gateway ? gateway->spec : NULL;
    struct str ns = r->object->meta.ns, fqdn = review_fqdn(r, host);
    const struct host_grant *rival = host_grants_rival(grants, ns, fqdn);
    const struct host_grant *best = host_grants_find(grants, fqdn);
    struct arena *arena = &r->editor->arena;
    struct admission a = {0};

    for (size_t i = 0; g && i < g->servers_count; i++)
        admit(gateway, &g->servers[i], r->object, fqdn, &a);
    if (!a.is_given)
        return arena_printf(arena,
                            "is not given to your namespace by the Gateway %.*s, which needs the "
                            "host \"%.*s/%.*s\"",
                            STR_ARG(name), STR_ARG(ns), STR_ARG(host))
            .p;
    if (rival)
        return arena_printf(arena,
                            "is given to another namespace by the Gateway %.*s, with the more "
                            "specific host %.*s",
                            STR_ARG(name), STR_ARG(rival->host))
            .p;
    if (!is_among(gateway, best, ns))
        return arena_printf(arena,
                            "is not given to your namespace by the Gateway %.*s, which has the "
                            "more specific host %.*s",
                            STR_ARG(name), STR_ARG(best->host))
            .p;
    if (a.shared_port)
        return arena_printf(arena,
                            "also fits port %u of the Gateway %.*s, which other namespaces share; "
                            "limit the tcp and tls rules to another port with match.port",
                            a.shared_port, STR_ARG(name))
            .p;
    return NULL;
}

static size_t count_matches(const struct l4_rule *rules, size_t count)
{
    size_t matches = 0;

    for (size_t i = 0; i < count; i++)
        matches += MAX(rules[i].match_count, 1);
    return matches;
}

/* A document that is too large to be judged is refused. */
static bool may_judge(const struct confine_review *r, const struct gateway *g, struct str name)
{
    const struct virtual_service *vs = r->object->spec;
    const size_t matches =
        count_matches(vs->tcp, vs->tcp_count) + count_matches(vs->tls, vs->tls_count);
    struct editor *e = r->editor;

    if (e->comparisons > COMPARISONS_MAX)
        return false;
    for (size_t i = 0; g && i < g->servers_count; i++)
        e->comparisons += vs->hosts_count * (g->servers[i].hosts_count + matches);
    if (e->comparisons > COMPARISONS_MAX)
        object_report(r->findings, &r->object->meta, NULL, FIND_LIMIT, SEVERITY_ERROR,
                      "the hosts of this change times those of the Gateway %.*s are more than %u",
                      STR_ARG(name), COMPARISONS_MAX)
            ->hint = STR("apply fewer hosts at a time");
    return e->comparisons <= COMPARISONS_MAX;
}

static void check_hosts_at(const struct confine_review *r, const struct object *gateway,
                           struct str name)
{
    const struct virtual_service *vs = r->object->spec;
    const struct gateway *g = gateway ? gateway->spec : NULL;
    struct host_grants grants = {0};

    if (!may_judge(r, g, name))
        return;
    for (size_t i = 0; g && i < g->servers_count; i++)
        host_grants_add(&grants, gateway, &g->servers[i]);
    for (size_t i = 0; i < vs->hosts_count && r->findings->errors <= LIMIT_FINDINGS; i++) {
        const char *why = judge_host(r, gateway, name, &grants, vs->hosts[i]);
        const struct str fqdn = review_fqdn(r, vs->hosts[i]);

        if (why)
            review_refuse(
                r, arena_printf(&r->editor->arena, "spec.hosts: %.*s", STR_ARG(vs->hosts[i])), why);
        else if (vs->http_count > 0)
            review_check_paths(r, gateway, host_grants_find(&grants, fqdn)->host, fqdn);
    }
    host_grants_done(&grants);
}

static void check_binding(struct confine_review *r, struct str ref)
{
    const struct virtual_service *vs = r->object->spec;
    struct editor *e = r->editor;
    struct str name = model_gateway_ref(&e->arena, ref, r->object->meta.ns);
    const struct object *gateway = editor_find_gateway(e, name);

    if (!str_eq(ref, STR("mesh"))) {
        if (gateway && editor_owns(e, gateway->meta.ns) && gateway_is_scoped(gateway))
            return;
        check_hosts_at(r, gateway, name);
    } else if (is_exported_within(r)) {
        return;
    }
    r->is_private = false;
    for (size_t i = 0; str_eq(ref, STR("mesh")) && i < vs->hosts_count; i++) {
        const char *why = review_own_service(r, vs->hosts[i]);

        if (why)
            review_refuse(r, arena_printf(&e->arena, "spec.hosts: %.*s", STR_ARG(vs->hosts[i])),
                          why);
    }
}

void review_check_gateways(struct confine_review *r)
{
    const struct virtual_service *vs = r->object->spec;

    for (size_t i = 0; i < vs->gateways_count; i++) {
        if (!str_eq(vs->gateways[i], STR("mesh")))
            check_binding(r, vs->gateways[i]);
    }
}

static void check_bindings(struct confine_review *r, const struct str *refs, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!map_put(&r->bindings, refs[i], r))
            check_binding(r, refs[i]);
    }
}

static void check_l4_bindings(struct confine_review *r, const struct l4_rule *rules, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; k < rules[i].match_count; k++)
            check_bindings(r, rules[i].match[k].gateways, rules[i].match[k].gateways_count);
    }
}

/* A delegate has no hosts, and is obeyed wherever the rule is that names it. */
static void check_virtual_service(struct confine_review *r)
{
    const struct virtual_service *vs = r->object->spec;

    r->is_private = vs->hosts_count > 0;
    if (virtual_service_is_for_mesh(vs))
        review_check_trusted_hosts(r, vs->hosts, vs->hosts_count);
    if (vs->gateways_count == 0)
        check_binding(r, STR("mesh"));
    check_bindings(r, vs->gateways, vs->gateways_count);
    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].match_count; k++)
            check_bindings(r, vs->http[i].match[k].gateways, vs->http[i].match[k].gateways_count);
    }
    check_l4_bindings(r, vs->tls, vs->tls_count);
    check_l4_bindings(r, vs->tcp, vs->tcp_count);
    map_done(&r->bindings);
}

/* ---- short names ---- */

/* The services of other namespaces that have one short name. */
struct namesakes {
    size_t public_count; /* of those that every caller sees, and that do not yield the name */
};

static struct str exports_of(const struct object *service)
{
    return service ? labels_get(&service->meta.annotations, STR(EXPORT_TO_ANNOTATION)) : STR_NONE;
}

static const struct object *find_service(const struct editor *e, struct str ns, struct str name)
{
    return validate_index_find(
        e->limits->stored,
        &(struct object_meta){.kind = kind_get(KIND_SERVICE), .ns = ns, .name = name});
}

static bool is_registered(const struct editor *e, struct str ns, struct str name)
{
    const struct registry_service *s = registry_service(e->limits->server->registry, ns, name);

    return s && s->port_count > 0;
}

static void add_namesake(struct editor *e, struct str ns, struct str name, bool yields)
{
    const struct mesh_config *m = e->mesh ? e->mesh->spec : NULL;
    struct str to = exports_of(find_service(e, ns, name));
    struct namesakes *n = map_get(&e->names, name);

    if (to.n == 0 && m && m->service_export_to_count > 0)
        to = m->service_export_to_count == 1 ? m->service_export_to[0] : ns;
    if (editor_owns(e, ns) || str_eq(to, STR(".")))
        return;
    if (!n) {
        n = ARENA_NEW(&e->arena, struct namesakes);
        map_put(&e->names, name, n);
    }
    n->public_count += !yields && (to.n == 0 || str_eq(to, STR("*")));
}

static void survey_names(struct editor *e)
{
    const struct registry_service *s;

    if (e->has_names)
        return;
    e->has_names = true;
    for (size_t i = 0; (s = registry_service_each(e->limits->server->registry, &i));) {
        if (s->port_count > 0)
            add_namesake(e, s->ns, s->name, s->yields_name);
    }
    for (size_t i = 0; i < e->limits->object_count; i++) {
        const struct object_meta *m = &e->limits->objects[i]->meta;

        if (m->kind->id == KIND_SERVICE && !is_registered(e, m->ns, m->name))
            add_namesake(e, m->ns, m->name, false);
    }
}

static bool is_service_private(const struct confine_review *r)
{
    struct str rest = exports_of(r->object), ns;
    bool is = rest.n > 0;

    while (is && str_next(&rest, ',', &ns))
        is = editor_owns_callers(r->editor, str_eq(str_trim(ns), STR(".")) ? r->object->meta.ns
                                                                           : str_trim(ns));
    return is;
}

/* A second service of one name makes NAME.mesh mean neither, for the callers that see both. */
static void check_short_name(const struct confine_review *r)
{
    const struct object_meta *m = &r->object->meta;
    struct editor *e = r->editor;
    const struct object *stored = find_service(e, m->ns, m->name);
    const struct namesakes *n;

    if (is_service_private(r) || is_registered(e, m->ns, m->name) ||
        (stored && str_eq(exports_of(stored), exports_of(r->object))))
        return;
    survey_names(e);
    n = map_get(&e->names, m->name);
    if (n && n->public_count < 2)
        object_report(
            r->findings, m, NULL, FIND_DENIED, SEVERITY_ERROR,
            "the name %.*s.mesh means a service of another namespace, and would become ambiguous",
            STR_ARG(m->name))
            ->hint = STR("choose another name, or keep the Service to your namespace with the "
                         "annotation " EXPORT_TO_ANNOTATION
                         ": \".\", or let a host of yours register the name first");
}

/* ---- ports ---- */

#define SHARED_HOST "would be opened on a host that also runs services of other namespaces"

static bool is_selected(const struct registry_workload *w, const struct labels *selector)
{
    size_t matches = 0;

    for (size_t i = 0; selector && i < selector->count; i++) {
        const struct label *want = &selector->items[i];
        bool is_other = false;

        /* The agent adds labels that the registry does not list, so only another value excludes. */
        for (size_t k = 0; k < w->label_count; k++)
            is_other = is_other || (str_eq(w->labels[k].name, want->key) &&
                                    !str_eq(w->labels[k].value, want->value));
        matches += !is_other;
    }
    return selector && matches == selector->count;
}

/* A document can add a port to a workload, and so expose whatever listens there. */
static void check_port(const struct confine_review *r, const struct labels *selector,
                       uint32_t number, uint32_t target)
{
    struct editor *e = r->editor;

    editor_survey_hosts(e);
    for (size_t i = 0; i < e->neighbour_count; i++) {
        const struct registry_workload *w = e->neighbours[i];
        bool is_known = w->port_count == 0; /* a gateway has only the ports of Gateways */

        if (!str_eq(w->ns, r->object->meta.ns) ||
            (!str_eq(w->service, r->object->meta.name) && !is_selected(w, selector)))
            continue;
        for (size_t k = 0; k < w->port_count; k++)
            is_known = is_known || w->ports[k].port == target || w->ports[k].service_port == number;
        if (!is_known) {
            review_refuse(r, arena_printf(&e->arena, "port %u", target), SHARED_HOST);
            return;
        }
    }
}

void review_check_gateway_hosts(const struct confine_review *r, const struct labels *selector)
{
    struct editor *e = r->editor;

    editor_survey_hosts(e);
    for (size_t i = 0; i < e->neighbour_count; i++) {
        const struct registry_workload *w = e->neighbours[i];

        if (w->port_count == 0 && str_eq(w->ns, r->object->meta.ns) && is_selected(w, selector)) {
            review_refuse(r, STR("its ports"), SHARED_HOST);
            return;
        }
    }
}

static void check_gateway(const struct confine_review *r)
{
    if (!gateway_is_scoped(r->object))
        review_refuse(r, STR("the selector"),
                      "applies to the gateways of all namespaces, unless the document has the "
                      "annotation " GATEWAY_SCOPE_ANNOTATION ": " GATEWAY_SCOPE_NAMESPACE);
    review_check_gateway_hosts(r, &((const struct gateway *)r->object->spec)->selector);
}

static void check_service(const struct confine_review *r)
{
    const struct service_document *s = r->object->spec;

    check_short_name(r);
    for (size_t i = 0; i < s->ports_count; i++)
        check_port(r, s->selector.count ? &s->selector : NULL, s->ports[i].port,
                   s->ports[i].target_port);
}

/* An endpoint of a service that other namespaces call. */
static void check_endpoint(const struct confine_review *r, const struct workload_entry *w)
{
    struct str what = arena_printf(&r->editor->arena, "the endpoint %.*s", STR_ARG(w->address));

    if (!workload_entry_has_proxy(w) && r->floor)
        review_refuse(
            r, what,
            arena_printf(&r->editor->arena,
                         "%s: give it the label security.istio.io/tlsMode: istio, if it has a "
                         "proxy",
                         review_below_floor(r))
                .p);
    else if (workload_entry_has_proxy(w) && w->service_account.n == 0)
        review_refuse(
            r, what,
            "needs a serviceAccount, or callers accept the identity of any namespace there");
}

static void check_service_entry(struct confine_review *r)
{
    const struct service_entry *s = r->object->spec;

    r->is_private = is_exported_within(r);
    review_check_trusted_hosts(r, s->hosts, s->hosts_count);
    if (!r->is_private && s->resolution != RESOLUTION_STATIC)
        review_refuse(r, STR("spec.resolution"), "must be STATIC " OTHERS_OBEY);
    if (!r->is_private && s->location != LOCATION_MESH_INTERNAL && r->floor)
        review_refuse(r, STR("spec.location: MESH_EXTERNAL, without a private exportTo,"),
                      review_below_floor(r));
    for (size_t i = 0; !r->is_private && i < s->endpoints_count; i++)
        check_endpoint(r, &s->endpoints[i]);
    for (size_t i = 0; s->workload_selector && i < s->ports_count; i++)
        check_port(r, &s->workload_selector->labels, s->ports[i].number, s->ports[i].target_port);
}

static bool runs_on_shared_host(const struct editor *e, const struct object_meta *m)
{
    for (size_t i = 0; i < e->neighbour_count; i++) {
        if (str_eq(e->neighbours[i]->ns, m->ns) && str_eq(e->neighbours[i]->service, m->name))
            return true;
    }
    return false;
}

static uint32_t port_of_probe(const struct readiness_probe *p)
{
    if (!p || p->exec)
        return 0;
    return p->http ? p->http->port : p->tcp ? p->tcp->port : p->grpc->port;
}

static bool group_has_port(const struct workload_group *g, uint32_t port)
{
    bool has = port_of_probe(g->probe) == port;

    for (size_t i = 0; i < g->template.ports_count && !has; i++)
        has = g->template.ports[i].value == port;
    return has;
}

/* On a shared host, a group keeps to the ports that its stored version has. */
static void check_workload_group(const struct confine_review *r)
{
    const struct object_meta *m = &r->object->meta;
    const struct workload_group *g = r->object->spec;
    struct editor *e = r->editor;
    const struct object *stored = validate_index_find(e->limits->stored, m);

    editor_survey_hosts(e);
    if (!runs_on_shared_host(e, m) &&
        !map_get(&e->shared_grants, model_service_key(&e->arena, m->ns, m->name)) &&
        !map_get(&e->shared_grants, model_service_key(&e->arena, m->ns, STR("*"))))
        return;
    for (size_t i = 0; i <= g->template.ports_count; i++) {
        uint32_t port =
            i < g->template.ports_count ? g->template.ports[i].value : port_of_probe(g->probe);

        if (port && !(stored && group_has_port(stored->spec, port)))
            review_refuse(r, arena_printf(&e->arena, "port %u", port), SHARED_HOST);
    }
}

/* ---- documents ---- */

static bool modules_allow(struct confine_review *r, bool is_deleted)
{
    bool is_allowed = false;

    for (const struct server_module *const *m = server_modules; *m; m++)
        is_allowed |= (*m)->may_edit && (*m)->may_edit(r, is_deleted);
    return is_allowed;
}

static void check_private(struct confine_review *r)
{
    r->is_private = true;
    require_selector(r);
}

/* A kind for which nobody has decided is refused. */
static void check_document(struct confine_review *r)
{
    const bool is_allowed_by_module = modules_allow(r, false);

    switch (r->object->meta.kind->id) {
    case KIND_GATEWAY:
        check_gateway(r);
        break;
    case KIND_VIRTUAL_SERVICE:
        check_virtual_service(r);
        break;
    case KIND_DESTINATION_RULE:
        r->is_private = has_members(r, "workloadSelector.matchLabels") || is_exported_within(r);
        review_check_trusted_hosts(r, &((const struct destination_rule *)r->object->spec)->host, 1);
        break;
    case KIND_SERVICE_ENTRY:
        check_service_entry(r);
        break;
    case KIND_SERVICE:
        check_service(r);
        break;
    case KIND_WORKLOAD_GROUP:
        check_workload_group(r);
        break;
    case KIND_SIDECAR:
    case KIND_TELEMETRY:
        check_private(r);
        break;
    case KIND_WORKLOAD_ENTRY:
        check_endpoint(r, r->object->spec);
        break;
    case KIND_PEER_AUTHENTICATION:
        if (r->floor && peer_authentication_find_lower(r->object->spec))
            review_refuse(r, STR("its mode"), review_below_floor(r));
        break;
    case KIND_REQUEST_AUTHENTICATION:
        check_issuers(r);
        break;
    case KIND_AUTHORIZATION_POLICY: /* these two apply only to the namespace's workloads */
    case KIND_RATE_LIMIT:
    case KIND_CREDENTIAL: /* these two concern others only by the documents of modules */
    case KIND_NAMESPACE:
    case KIND_SERVICE_ACCOUNT: /* it has no effect */
        break;
    default:
        if (r->object->meta.kind->filter) {
            check_private(r);
        } else if (!is_allowed_by_module) {
            review_refuse(r, STR("this kind"), "configures the mesh or its agents");
            return;
        }
    }
    if (r->object->spec)
        review_check_message(r, r->object->meta.kind->spec, r->spec, STR("spec"));
    review_check_annotations(r);
}

static bool is_stored(const struct validate_index *index, const struct object *o, struct arena *a)
{
    const struct object *stored = validate_index_find(index, &o->meta);
    struct object same_age = *o;

    if (!stored)
        return false;
    same_age.meta.created_ms = stored->meta.created_ms;
    return node_eq(encode_object(&same_age, a), encode_object(stored, a));
}

/* Any value but "false" locks, so that a misspelt one does not leave the document open. */
bool confine_is_locked(const struct object *stored)
{
    struct str value =
        stored ? labels_get(&stored->meta.annotations, STR(LOCKED_ANNOTATION)) : STR_NONE;

    return value.n > 0 && !str_eq(value, STR("false"));
}

static void check_object(struct editor *e, const struct object *o, bool is_deleted,
                         struct findings *f)
{
    struct confine_review r = {.editor = e, .object = o, .findings = f};
    struct str ns = object_namespace(&o->meta);

    if (ns.n == 0) {
        review_refuse(&r, STR("this kind"), "belongs to no namespace");
    } else if (!editor_owns(e, ns)) {
        review_refuse(&r, arena_printf(&e->arena, "the namespace %.*s", STR_ARG(ns)),
                      arena_printf(&e->arena, "is not among those of the credential (%.*s)",
                                   STR_ARG(e->limits->namespaces))
                          .p);
    } else if (!is_deleted && is_stored(e->limits->stored, o, &e->arena)) {
        return;
    } else if (confine_is_locked(validate_index_find(e->limits->stored, &o->meta))) {
        review_refuse(&r, STR("the document"), "has the annotation " LOCKED_ANNOTATION);
    } else if (!is_deleted) {
        r.spec = encode_spec(o, &e->arena);
        r.floor = validate_index_floor(e->limits->stored,
                                       str_from(e->limits->server->settings.root_namespace), ns);
        check_document(&r);
    } else {
        (void)modules_allow(&r, true); /* a document of any kind may be deleted */
    }
}

void editor_init(struct editor *e, const struct confinement *limits)
{
    const struct str root_namespace = str_from(limits->server->settings.root_namespace);

    *e = (struct editor){.limits = limits, .domain = str_from(limits->server->settings.domain)};
    e->sharing = (struct sharing_editor){.namespaces = limits->namespaces, .arena = &e->arena};
    e->root =
        (struct root_documents){limits->objects, limits->object_count, root_namespace, e->domain};
    root_trust_list_hosts(&e->root, &e->arena, &e->trusted_hosts);
    e->mesh = validate_index_find(limits->stored,
                                  &(struct object_meta){.kind = kind_get(KIND_MESH_CONFIG),
                                                        .ns = root_namespace,
                                                        .name = STR(MESH_CONFIG_NAME)});
}

void editor_done(struct editor *e)
{
    multimap_done(&e->bound_hosts);
    map_done(&e->trusted_hosts);
    map_done(&e->names);
    map_done(&e->shared_grants);
    map_done(&e->foreign_addresses);
    map_done(&e->gateways);
    arena_done(&e->arena);
}

void confine_change(const struct confinement *limits, const struct object_list *objects,
                    size_t deletion_count, struct findings *f)
{
    const size_t written = objects->count - deletion_count;
    struct editor e;

    editor_init(&e, limits);
    for (size_t i = 0; i < written; i++) {
        struct object *o = objects->items[i];

        if (o->meta.kind->id == KIND_GATEWAY)
            map_put(&e.gateways, model_service_key(&e.arena, o->meta.ns, o->meta.name), o);
    }
    for (size_t i = 0; i < objects->count; i++)
        check_object(&e, objects->items[i], i >= written, f);
    editor_done(&e);
}

void confine_refuse_kind(const struct validate_index *stored, const struct object *o,
                         bool is_deleted, struct findings *f)
{
    const struct confine_review r = {.object = o, .findings = f};

    if (is_deleted || !is_stored(stored, o, f->arena))
        review_refuse(&r, STR("this kind"), "is for administrators only");
}
