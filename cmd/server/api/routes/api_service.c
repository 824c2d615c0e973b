/* What the API says about single services: their description, those that every member may call, and
 * those that a host takes with it or loses when it leaves. */
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/explain/compiled_views.h"
#include "cmd/server/explain/explain.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/hold.h"
#include "mesh/analysis/service_access.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/unrouted.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/trust_domains.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/missing_service.h"
#include "mesh/snapshot/snapshot.h"
#include "store/records/caller_rows.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

#define OPEN_NAMES_SHOWN 3u
#define IN_USE_MS        (8 * CALLER_DAY_MS) /* since the last call; a weekly job still counts */
/* Limit (Hosts): Services that a host calls and that `weft leave` examines.
 * If exceeded: It does not say whether the others will refuse the host. */
#define CALLED_SERVICES_MAX 200u

static struct access_mesh mesh_of(const struct server_state *s, struct arena *a)
{
    struct access_mesh m = {.catalog = publish_catalog(s->publish)};
    struct registered *rows;

    m.registered_count = publish_registered(s->publish, a, &rows);
    m.registered = rows;
    return m;
}

/* ---- the description ---- */

struct description {
    struct api_call *call;
    struct access_mesh mesh;
    struct access_service of;
    struct map named; /* the labels of the documents that name the service or set its mode */
    struct map names; /* of the same documents; most others differ in that already */
};

static bool is_destination(const struct description *d, const struct object *o,
                           const struct destination *to)
{
    /* A full name begins with the short one, and most documents differ in that already. */
    return to && str_starts_nocase(d->of.service->fqdn, str_sub(to->host, 0, to->host.n - 1)) &&
           str_eq_nocase(d->of.service->fqdn, model_fqdn(&d->call->arena, to->host, o->meta.ns,
                                                         d->mesh.catalog->domain));
}

static bool leads_to(const struct description *d, const struct object *o,
                     const struct rule_destination *routes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (is_destination(d, o, &routes[i].destination))
            return true;
    }
    return false;
}

static bool routes_to(const struct description *d, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    bool routes = false;

    for (const struct http_rule *r = vs->http; r && r < vs->http + vs->http_count; r++) {
        routes =
            routes || leads_to(d, o, r->route, r->route_count) || is_destination(d, o, r->mirror);
        for (size_t i = 0; i < r->mirrors_count; i++)
            routes = routes || is_destination(d, o, &r->mirrors[i].destination);
    }
    for (size_t i = 0; i < vs->tcp_count; i++)
        routes = routes || leads_to(d, o, vs->tcp[i].route, vs->tcp[i].route_count);
    for (size_t i = 0; i < vs->tls_count; i++)
        routes = routes || leads_to(d, o, vs->tls[i].route, vs->tls[i].route_count);
    return routes;
}

/* Is it a Gateway that selects an instance? */
static bool selects(const struct description *d, const struct object *o)
{
    for (size_t i = 0; o && o->meta.kind->id == KIND_GATEWAY && i < d->of.instance_count; i++) {
        if (entitlement_selects_gateway(&d->of.instances[i]->service, o->meta.ns,
                                        &((const struct gateway *)o->spec)->selector))
            return true;
    }
    return false;
}

/* Is it a VirtualService of such a Gateway? */
static bool is_bound(const struct description *d, const struct object *o)
{
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; o->meta.kind->id == KIND_VIRTUAL_SERVICE && i < vs->gateways_count; i++) {
        struct str name = model_gateway_ref(&d->call->arena, vs->gateways[i], o->meta.ns), ns;

        if (str_cut(&name, '/', &ns) &&
            selects(d, catalog_object(d->mesh.catalog, KIND_GATEWAY, ns, name)))
            return true;
    }
    return false;
}

static bool declares(const struct description *d, const struct object *o)
{
    const struct service_entry *entry = o->spec;

    if (!str_eq(o->meta.ns, d->of.ns))
        return false;
    if (o->meta.kind->id == KIND_SERVICE)
        return str_eq(o->meta.name, d->of.name);
    for (size_t i = 0; o->meta.kind->id == KIND_SERVICE_ENTRY && i < entry->hosts_count; i++) {
        if (str_eq_nocase(d->of.service->fqdn, model_fqdn(&d->call->arena, entry->hosts[i],
                                                          o->meta.ns, d->mesh.catalog->domain)))
            return true;
    }
    return false;
}

static void add_named(struct description *d, const struct object *o)
{
    map_put(&d->named, object_label(&d->call->arena, &o->meta), d);
    map_put(&d->names, o->meta.name, d);
}

/* Is this the reference of a route to the service, or to a Gateway that it serves? */
static bool is_reference(const struct description *d, const struct object *route, struct str kind,
                         struct str ns, struct str name)
{
    if (str_eq(kind, STR("Hostname")))
        return d->of.service && is_destination(d, route, &(struct destination){.host = name});
    if (!str_eq(ns.n ? ns : route->meta.ns, d->of.ns))
        return false;
    if (str_eq(kind, STR("Service")))
        return d->of.service && str_eq(name, d->of.name);
    for (size_t i = 0; str_eq(kind, STR("Gateway")) && i < d->of.instance_count; i++) {
        const struct labels selector = {&(struct label){STR(GATEWAY_NAME_LABEL), name}, 1};

        if (entitlement_selects_gateway(&d->of.instances[i]->service, d->of.ns, &selector))
            return true;
    }
    return false;
}

static bool refers_to(const struct description *d, const struct object *o)
{
    const struct route_reference *r = o->meta.kind->route->references(o, &d->call->arena);
    bool refers = false;

    for (; r; r = r->next)
        refers |= r->role != ROUTE_MIRROR && is_reference(d, o, r->kind, r->ns, r->name);
    return refers;
}

static bool is_about(const struct description *d, const struct object *o)
{
    if (map_get(&d->names, o->meta.name) &&
        map_get(&d->named, object_label(&d->call->arena, &o->meta)))
        return true;
    if (o->meta.kind->id == KIND_KUBERNETES_GATEWAY)
        return is_reference(d, o, STR("Gateway"), STR_NONE, o->meta.name);
    if (kind_is_route(o->meta.kind->id))
        return refers_to(d, o);
    if (!d->of.service)
        return selects(d, o) || is_bound(d, o);
    return o->meta.kind->id == KIND_VIRTUAL_SERVICE ? routes_to(d, o) : declares(d, o);
}

/* List the principals, namespaces and addresses that the rules name as sources. */
static void write_sources(const struct authorization_policy *p, struct json_writer *w)
{
    json_array(w, "sources");
    for (const struct authz_rule *r = p->rules; r && r < p->rules + p->rules_count; r++) {
        for (size_t i = 0; i < r->from_count; i++) {
            const struct authz_source *s = &r->from[i].source;

            for (size_t k = 0; k < s->principals_count; k++)
                json_str(w, NULL, s->principals[k]);
            for (size_t k = 0; k < s->namespaces_count; k++)
                json_strf(w, NULL, "namespace %.*s", STR_ARG(s->namespaces[k]));
            for (size_t k = 0; k < s->ip_blocks_count; k++)
                json_str(w, NULL, s->ip_blocks[k]);
        }
    }
    json_end(w);
}

static void write_policy(const struct object *o, enum access_reach reach, struct json_writer *w)
{
    static const char *const reaches[] = {[ACCESS_REACHES_PART] = "part",
                                          [ACCESS_REACHES_SHARED] = "shared",
                                          [ACCESS_REACHES_OWN] = "own"};
    static const char *const actions[] = {[AUTHZ_ALLOW] = "ALLOW",
                                          [AUTHZ_DENY] = "DENY",
                                          [AUTHZ_AUDIT] = "AUDIT",
                                          [AUTHZ_CUSTOM] = "CUSTOM"};

    json_cstr(w, "reach", reaches[reach]);
    if (o->meta.kind->id != KIND_AUTHORIZATION_POLICY)
        return;
    json_cstr(w, "action", actions[((const struct authorization_policy *)o->spec)->action]);
    json_flag(w, "dryRun", authorization_is_dry_run(o));
    write_sources(o->spec, w);
}

static void write_route_hosts(const struct object *route, struct json_writer *w)
{
    const struct str *hosts;
    const size_t count = route->meta.kind->route->hosts(route, &hosts);

    json_strs(w, "hosts", hosts, count);
}

static void write_documents(const struct description *d, struct json_writer *w)
{
    size_t count;
    struct object *const *all = publish_objects(d->call->server->publish, &count);

    json_array(w, "documents");
    for (size_t i = 0; i < count; i++) {
        const struct object *o = all[i];
        const enum access_reach reach = access_reach(&d->mesh, &d->of, o);

        if ((reach == ACCESS_REACHES_NONE && !is_about(d, o)) ||
            !read_access_allows(&d->call->caller, o->meta.ns))
            continue;
        json_object(w, NULL);
        json_cstr(w, "kind", o->meta.kind->name);
        json_str(w, "namespace", o->meta.ns);
        json_str(w, "name", o->meta.name);
        if (reach != ACCESS_REACHES_NONE)
            write_policy(o, reach, w);
        if (o->meta.kind->id == KIND_VIRTUAL_SERVICE)
            json_strs(w, "hosts", ((const struct virtual_service *)o->spec)->hosts,
                      ((const struct virtual_service *)o->spec)->hosts_count);
        if (o->meta.kind->route)
            write_route_hosts(o, w);
        json_end(w);
    }
    json_end(w);
}

/* `r` is one of the mesh's rows, in which those of a host follow each other. */
static struct str default_caller(const struct description *d, const struct registry_host *h,
                                 const struct registered *r)
{
    const struct registered *all = d->mesh.registered, *first = r, *end = r + 1;

    while (first > all && str_eq(first[-1].host_id, h->id))
        first--;
    while (end < all + d->mesh.registered_count && str_eq(end->host_id, h->id))
        end++;
    return host_view_default_caller(d->call->server, h, first, (size_t)(end - first),
                                    &d->call->arena);
}

static void write_instance(struct description *d, const struct registered *r, struct json_writer *w)
{
    static const char *const modes[] = {
        [MTLS_PERMISSIVE] = "PERMISSIVE", [MTLS_STRICT] = "STRICT", [MTLS_DISABLE] = "DISABLE"};
    const struct catalog *c = d->mesh.catalog;
    const struct local_service s = host_view_service(d->call->server, &r->service, &d->call->arena);
    const struct registry_host *h = registry_host(d->call->server->registry, r->host_id);
    const struct mtls_choice mtls =
        catalog_service_mtls(c->objects, c->object_count, c->root_namespace, &s, s.port);

    json_object(w, NULL);
    json_str(w, "host", r->host);
    json_str(w, "identity", s.identity);
    json_flag(w, "defaultCaller", h && str_eq(default_caller(d, h, r), s.identity));
    json_uint(w, "port", s.port);
    json_flag(w, "gateway", model_is_gateway(&s));
    if (!s.is_gateway)
        json_cstr(w, "mtls", modes[mtls.mode]);
    if (!s.is_gateway && mtls.by)
        add_named(d, mtls.by);
    json_end(w);
}

static void write_description(struct description *d, struct json_writer *w)
{
    const struct service *s = d->of.service;
    const struct catalog *c = d->mesh.catalog;

    json_str(w, "namespace", d->of.ns);
    json_str(w, "name", d->of.name);
    json_int(w, "revision", revision_current(d->call->server->revisions));
    json_cstr(w, "trustDomain", d->call->server->settings.trust_domain);
    json_flag(w, "separateClusterLocal",
              !trust_domain_is_own(catalog_mesh_config(c), c->trust_domain, STR("cluster.local")));
    if (s) {
        struct concerned rules = catalog_rules_of(d->mesh.catalog, s->fqdn);

        catalog_write_service(s, json_slot(w, "service"));
        catalog_write_workloads(s->workloads, s->workload_count, json_slot(w, "endpoints"));
        for (const struct object *o; (o = catalog_next_rule(&rules));)
            add_named(d, o);
    }
    json_array(w, "instances");
    for (size_t i = 0; i < d->of.instance_count; i++)
        write_instance(d, d->of.instances[i], w);
    json_end(w);
    json_bool(w, "hasAllowPolicy", access_has_allow(&d->mesh, &d->of));
    write_documents(d, w);
    hold_write_cause(d->call->server, w);
}

void api_get_service(struct api_call *c)
{
    struct description d = {.call = c};
    struct err err;

    if (!read_access_allows(&c->caller, c->params[0])) {
        api_refuse_reading(c);
        return;
    }
    if (publish_now(c->server->publish, &err)) {
        reply_err(c->r, &err);
        return;
    }
    d.mesh.catalog = publish_catalog(c->server->publish);
    d.mesh.registered_count =
        publish_catalog_rows(c->server->publish, &c->arena, &d.mesh.registered);
    if (!access_find_service(&d.mesh, c->params[0], c->params[1], &c->arena, &d.of)) {
        const struct missing_service missing = {
            .arena = &c->arena,
            .name =
                arena_printf(&c->arena, "%.*s/%.*s", STR_ARG(c->params[0]), STR_ARG(c->params[1]))};

        reply_problem(c->r, 404, "No Such Service",
                      str_cstr(missing_service_text(&missing, STR_NONE)));
        return;
    }
    write_description(&d, api_begin(c));
    map_done(&d.named);
    map_done(&d.names);
    api_end(c, 200);
}

/* ---- services that every member may call ---- */

void api_note_open_services(const struct server_state *s, struct problems *p)
{
    struct str *names, shown = STR("");
    struct access_mesh m;
    struct arena a;
    size_t count;

    if (!access_has_any_allow(publish_catalog(s->publish)))
        return;
    arena_init(&a);
    m = mesh_of(s, &a);
    count = access_open_services(&m, &a, &names);
    for (size_t i = 0; i < MIN(count, OPEN_NAMES_SHOWN); i++)
        shown = arena_printf(&a, "%.*s%s%.*s", STR_ARG(shown), i ? ", " : "", STR_ARG(names[i]));
    if (count > OPEN_NAMES_SHOWN)
        shown = arena_printf(&a, "%.*s and %zu more", STR_ARG(shown), count - OPEN_NAMES_SHOWN);
    if (count > 0)
        problems_note(
            p,
            "every member may call %.*s, while other services have policies: weft policy "
            "suggest %.*s writes one for its callers; if it is meant to be open, run weft "
            "allow '*' %.*s --keep",
            STR_ARG(shown), STR_ARG(names[0]), STR_ARG(names[0]));
    arena_done(&a);
}

/* ---- instances that routes leave out ---- */

void api_note_unrouted(const struct server_state *s, struct problems *p)
{
    struct arena a = {0};
    const struct unrouted x = unrouted_find(publish_catalog(s->publish), &a);

    if (x.workload)
        problems_note(p,
                      "service %.*s/%.*s on host %.*s is in no subset, so %.*s sends it no calls: "
                      "if it should get some, check its version, or change that route",
                      STR_ARG(x.service->ns), STR_ARG(x.service->name), STR_ARG(x.workload->host),
                      STR_ARG(object_label(&a, &x.route->meta)));
    arena_done(&a);
}

/* ---- the last instances of a host ---- */

static bool is_same_service(const struct registered *a, const struct registered *b)
{
    return str_eq(a->service.ns, b->service.ns) && str_eq(a->service.name, b->service.name);
}

static struct str name_of_service(struct api_call *c, const struct local_service *s)
{
    return arena_printf(&c->arena, "%.*s/%.*s", STR_ARG(s->ns), STR_ARG(s->name));
}

/* Is it the first serving instance on its host of a service that no other host serves? */
static bool is_last_instance(const struct access_mesh *m, const struct registered *own)
{
    if (own->service.withdrawn.n || (own->service.is_gateway && !model_is_gateway(&own->service)))
        return false;
    for (const struct registered *r = m->registered; r < m->registered + m->registered_count; r++) {
        if (!is_same_service(r, own) || r->service.withdrawn.n || model_is_only_listed(&r->service))
            continue;
        if (str_eq(r->host_id, own->host_id) ? r < own : !r->is_last_resort)
            return false;
    }
    return true;
}

/* Name a host by its name, and a service by its account. */
static struct str name_of_caller(struct api_call *c, const struct identity *id)
{
    const struct registry_host *h =
        registry_host(c->server->registry, identity_host_of_account(id->account, &c->arena));

    if (h)
        return h->name;
    return id->account.n ? id->account : id->uri;
}

/* A store that cannot be read names no caller. */
static void write_recent_callers(struct api_call *c, const struct local_service *s,
                                 struct json_writer *w)
{
    const struct str prefix =
        arena_printf(&c->arena, "%.*s/%.*s ", STR_ARG(s->ns), STR_ARG(s->name));
    const int64_t since_ms = loop_wall_ms(c->server->loop) - IN_USE_MS;
    struct caller_row *rows;
    struct identity id;
    struct err ignored;
    size_t count;

    if (caller_rows_list(c->server->store, prefix, &c->arena, &rows, &count, &ignored))
        count = 0;
    json_array(w, "callers");
    for (size_t i = 0; i < count; i++) {
        if (rows[i].last_ms >= since_ms &&
            !identity_parse(str_sub(rows[i].pair, prefix.n, rows[i].pair.n), &id, &ignored))
            json_str(w, NULL, name_of_caller(c, &id));
    }
    json_end(w);
}

void api_write_last_instances(struct api_call *c, struct str host_id, struct json_writer *w)
{
    const struct access_mesh m = mesh_of(c->server, &c->arena);

    json_array(w, "lastInstances");
    for (size_t i = 0; i < m.registered_count; i++) {
        const struct registered *r = &m.registered[i];

        if (!str_eq(r->host_id, host_id) || !is_last_instance(&m, r))
            continue;
        json_object(w, NULL);
        json_str(w, "namespace", r->service.ns);
        json_str(w, "name", r->service.name);
        json_flag(w, "gateway", r->service.is_gateway);
        write_recent_callers(c, &r->service, w);
        json_end(w);
    }
    json_end(w);
}

const struct node *api_find_last_instances(struct api_call *c, struct str host_id)
{
    const struct access_mesh m = mesh_of(c->server, &c->arena);
    struct node *list = node_new(&c->arena, NODE_LIST);

    for (const struct registered *r = m.registered; r < m.registered + m.registered_count; r++) {
        if (str_eq(r->host_id, host_id) && is_last_instance(&m, r))
            node_append(list, node_string(&c->arena, name_of_service(c, &r->service)));
    }
    return list;
}

void api_write_unserved(struct api_call *c, struct str host_id, const struct node *last)
{
    struct registered *left;
    const size_t count = publish_offered(c->server->publish, host_id, &c->arena, &left);

    json_array(&c->writer, "unserved");
    for (const struct node *n = last->first; n; n = n->next) {
        bool is_offered = false;

        for (size_t i = 0; i < count; i++)
            is_offered |= str_eq(name_of_service(c, &left[i].service), n->text);
        if (!is_offered)
            json_str(&c->writer, NULL, n->text);
    }
    json_end(&c->writer);
}

/* ---- the services that refuse a host which has left ---- */

static bool is_identity_of(struct api_call *c, const struct registry_host *h, struct str uri)
{
    size_t count;
    const struct registry_workload *own = registry_workloads_of(c->server->registry, h->id, &count);
    struct identity id;
    struct err ignored;

    if (identity_parse(uri, &id, &ignored))
        return false;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(own[i].ns, id.ns) && str_eq(own[i].account, id.account))
            return true;
    }
    return str_starts(id.account, STR("host-")) &&
           str_eq_nocase(h->id, str_sub(id.account, strlen("host-"), id.account.n));
}

/* Put NAMESPACE/NAME of the services that the host calls into a set. The agent knows the last hour,
 * and the store the days before. */
static void find_called(struct api_call *c, const struct access_mesh *m,
                        const struct registry_host *h, struct str calls, struct map *called)
{
    const int64_t since_ms = loop_wall_ms(c->server->loop) - IN_USE_MS;
    struct caller_row *rows;
    struct err ignored;
    struct str name, ns;
    size_t count;

    for (struct str host; str_next(&calls, ',', &host);) {
        if (str_has(host, ':'))
            map_put(called, host, c);
        else if (str_cut(&host, '.', &name) && str_cut(&host, '.', &ns))
            map_put(called, arena_printf(&c->arena, "%.*s/%.*s", STR_ARG(ns), STR_ARG(name)), c);
    }
    for (const struct registered *r = m->registered; r < m->registered + m->registered_count; r++) {
        struct addr at = r->address;
        char text[ADDR_TEXT_MAX];

        at.port = r->service.port;
        if (map_get(called, str_from(addr_format(&at, text))))
            map_put(called, name_of_service(c, &r->service), c);
    }
    if (caller_rows_list(c->server->store, STR(""), &c->arena, &rows, &count, &ignored))
        count = 0;
    for (size_t i = 0; i < count; i++) {
        struct str uri = rows[i].pair;

        if (rows[i].last_ms >= since_ms && str_cut(&uri, ' ', &name) && is_identity_of(c, h, uri))
            map_put(called, name, c);
    }
}

/* Returns why an instance refuses plaintext from this address, or nothing. */
static struct str find_refusal(struct api_call *c, struct compiled_views *views,
                               const struct registered *r, const struct addr *from)
{
    const bool is_http = str_starts(r->service.protocol, STR("http")) ||
                         str_starts(r->service.protocol, STR("grpc"));
    struct recorded_call call = {.host = registry_host(c->server->registry, r->host_id),
                                 .side = LISTENER_INBOUND,
                                 .from = *from,
                                 .to = r->address,
                                 .method = is_http ? STR("GET") : STR_NONE,
                                 .path = STR("/")};
    struct prediction p;
    struct err ignored;

    call.to.port = r->service.port;
    if (addr_is_loopback(&r->service.app))
        return STR("its program listens only on loopback");
    if (explain_predict(views, &call, &c->arena, &p, &ignored) || !p.is_refused)
        return STR_NONE;
    return p.document.n
               ? arena_printf(&c->arena, "%.*s (%.*s)", STR_ARG(p.result), STR_ARG(p.document))
               : p.result;
}

/* One instance stands for its service. */
void api_write_refusing_services(struct api_call *c, const struct registry_host *h,
                                 struct str calls)
{
    const struct access_mesh m = mesh_of(c->server, &c->arena);
    struct compiled_views views = {.server = c->server, .all = m.catalog};
    struct json_writer *w = &c->writer;
    struct map called = {0};
    size_t examined = 0;
    struct addr from;

    if (addr_parse_ip(h->address, &from))
        find_called(c, &m, h, calls, &called);
    json_array(w, "refusingServices");
    for (const struct registered *r = m.registered; r < m.registered + m.registered_count; r++) {
        struct str reason;

        if (str_eq(r->host_id, h->id) || r->service.is_gateway ||
            !map_del(&called, name_of_service(c, &r->service)) || ++examined > CALLED_SERVICES_MAX)
            continue;
        reason = find_refusal(c, &views, r, &from);
        if (reason.n == 0)
            continue;
        json_object(w, NULL);
        json_str(w, "namespace", r->service.ns);
        json_str(w, "name", r->service.name);
        json_str(w, "address", h->address);
        json_str(w, "reason", reason);
        json_end(w);
    }
    json_end(w);
    compiled_views_done(&views);
    map_done(&called);
}
