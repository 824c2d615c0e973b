/* Which listeners take a route, and which backends it may use. */
#include "cmd/modules/gateway_api/derive/parts.h"
#include "cmd/modules/gateway_api/derive/references.h"

/* ---- listeners ---- */

struct str listener_host(const struct gwapi_listener *l)
{
    return l->hostname.n ? l->hostname : STR("*");
}

static bool suits(enum gwapi_protocol protocol, enum kind_id kind)
{
    if (protocol == GWAPI_TLS)
        return kind == KIND_TLS_ROUTE;
    if (protocol == GWAPI_TCP)
        return kind == KIND_TCP_ROUTE;
    return kind == KIND_HTTP_ROUTE || kind == KIND_GRPC_ROUTE;
}

bool verdict_takes_kind(const struct gwapi_listener *l, enum kind_id kind)
{
    bool is_listed = l->allowed.kinds_count == 0;

    for (size_t i = 0; i < l->allowed.kinds_count && !is_listed; i++)
        is_listed = str_eq(l->allowed.kinds[i].kind, str_from(kind_get(kind)->name));
    return is_listed && suits(l->protocol, kind);
}

const struct gwapi_ref *verdict_unsuitable_kind(const struct gwapi_listener *l)
{
    for (size_t i = 0; i < l->allowed.kinds_count; i++) {
        const struct kind *k = kind_find(l->allowed.kinds[i].kind);

        if (!k || !suits(l->protocol, k->id))
            return &l->allowed.kinds[i];
    }
    return NULL;
}

size_t verdict_certificate_count(const struct gwapi_listener *l)
{
    return l->tls && l->tls->mode == GWAPI_TERMINATE ? l->tls->certificates_count : 0;
}

const struct gwapi_ref *verdict_authorities(const struct gwapi_gateway *g,
                                            const struct gwapi_listener *l)
{
    const struct gwapi_validation *v = gwapi_client_validation(g, l->port);

    return v && l->protocol == GWAPI_HTTPS ? v->authorities : NULL;
}

bool listener_admits(const struct derivation *d, const struct object *gateway,
                     const struct gwapi_listener *l, struct str ns)
{
    const struct gwapi_namespaces *allowed = &l->allowed.namespaces;
    const struct source *document;

    if (allowed->from != GWAPI_FROM_SELECTOR)
        return allowed->from == GWAPI_FROM_ALL || str_eq(ns, gateway->meta.ns);
    document = derivation_source(d, KIND_NAMESPACE, STR_NONE, ns);
    return gwapi_selector_matches(allowed->selector, ns,
                                  document ? &document->object->meta.labels : NULL);
}

bool listener_next_host(const struct gwapi_listener *l, const struct object *route, size_t *i,
                        struct str *host)
{
    const struct gwapi_route *r = route->spec;
    const struct str own = listener_host(l);

    while (*i < MAX(r->hostnames_count, 1)) {
        const struct str named = r->hostnames_count ? r->hostnames[*i] : STR("*");

        ++*i;
        *host = match_host_covers(own, named) ? named : own;
        if (match_host_covers(named, *host))
            return true;
    }
    return false;
}

enum parent_verdict listener_verdict(const struct derivation *d, const struct object *gateway,
                                     const struct gwapi_listener *l, const struct object *route,
                                     const struct gwapi_parent *p)
{
    struct str host;
    size_t i = 0;

    if ((p->section_name.n && !str_eq(p->section_name, l->name)) || (p->port && p->port != l->port))
        return PARENT_NO_LISTENER;
    if (!verdict_takes_kind(l, route->meta.kind->id))
        return PARENT_WRONG_KIND;
    if (!listener_admits(d, gateway, l, route->meta.ns))
        return PARENT_WRONG_NAMESPACE;
    return listener_next_host(l, route, &i, &host) ? PARENT_ACCEPTED : PARENT_NO_COMMON_HOST;
}

/* ---- parents ---- */

const struct source *parent_gateway(const struct derivation *d, const struct object *route,
                                    const struct gwapi_parent *p)
{
    if (gwapi_parent_is_service(p))
        return NULL;
    return derivation_source(d, KIND_KUBERNETES_GATEWAY, verdict_namespace(route, p->ns), p->name);
}

enum parent_verdict verdict_of_parent(const struct derivation *d, const struct object *route,
                                      const struct gwapi_parent *p)
{
    const struct source *gateway = parent_gateway(d, route, p);
    enum parent_verdict best = PARENT_NO_GATEWAY;
    const struct gwapi_listener *l;

    if (gwapi_parent_is_service(p))
        return PARENT_ACCEPTED;
    for (size_t i = 0; (l = listener_at(gateway, i)); i++) {
        const enum parent_verdict v = listener_verdict(d, gateway->object, l, route, p);

        best = MAX(best, v);
    }
    return best;
}

bool verdict_has_parent(const struct object *route, bool is_service)
{
    const struct gwapi_route *r = route->spec;

    for (size_t i = 0; i < r->parents_count; i++) {
        if (gwapi_parent_is_service(&r->parents[i]) == is_service)
            return true;
    }
    return false;
}

struct str verdict_text(enum parent_verdict v, const struct object *route,
                        const struct gwapi_parent *p, struct arena *a)
{
    static const char *const texts[] = {
        [PARENT_NO_GATEWAY] = "does not exist",
        [PARENT_NO_LISTENER] = "has no listener with this sectionName and port",
        [PARENT_WRONG_KIND] = "has no listener for this kind of route",
        [PARENT_WRONG_NAMESPACE] = "does not admit routes of this namespace",
        [PARENT_NO_COMMON_HOST] = "has no listener for any of these host names",
        [PARENT_ACCEPTED] = "accepts the route",
    };

    return arena_printf(a, "the %.*s %.*s/%.*s %s", STR_ARG(p->kind),
                        STR_ARG(verdict_namespace(route, p->ns)), STR_ARG(p->name), texts[v]);
}

static struct str service_host(const struct derivation *d, struct str ns, struct str name,
                               struct arena *a)
{
    return arena_printf(a, "%.*s.%.*s.svc.%.*s", STR_ARG(name), STR_ARG(ns), STR_ARG(d->domain));
}

struct str verdict_parent_host(const struct derivation *d, const struct object *route,
                               const struct gwapi_parent *service, struct arena *a)
{
    const struct str *hosts = NULL;

    return references_hosts(d, route, service, a, &hosts) ? hosts[0] : STR("");
}

/* ---- backends ---- */

void verdict_each_backend(const struct object *route, backend_fn *visit, void *arg)
{
    const struct gwapi_route *spec = route->spec;

    for (size_t i = 0; i < spec->rules_count; i++) {
        const struct gwapi_rule *r = &spec->rules[i];

        for (size_t k = 0; k < r->backends_count; k++)
            visit(arg, &r->backends[k]);
        for (size_t k = 0; k < r->filters_count; k++) {
            if (r->filters[k].mirror)
                visit(arg, &r->filters[k].mirror->backend);
        }
    }
}

/* `to` is of the core group. */
static bool grants(const struct gwapi_grant *g, const struct object *from, struct gwapi_ref to)
{
    const struct kind *k = from->meta.kind;
    const struct str kind = k->id == KIND_KUBERNETES_GATEWAY ? STR("Gateway") : str_from(k->name);
    bool is_from = false, is_to = false;

    for (size_t i = 0; i < g->from_count && !is_from; i++)
        is_from = str_eq(g->from[i].group, STR(GWAPI_GROUP)) && str_eq(g->from[i].kind, kind) &&
                  str_eq(g->from[i].ns, from->meta.ns);
    for (size_t i = 0; i < g->to_count && is_from && !is_to; i++)
        is_to = g->to[i].group.n == 0 && str_eq(g->to[i].kind, to.kind) &&
                (g->to[i].name.n == 0 || str_eq(g->to[i].name, to.name));
    return is_to;
}

static bool is_granted(const struct derivation *d, const struct object *from, struct gwapi_ref to)
{
    struct multimap_list list;

    if (str_eq(verdict_namespace(from, to.ns), from->meta.ns))
        return true;
    list = multimap_get(&d->state->grants, to.ns);
    for (size_t i = 0; i < list.count; i++) {
        const struct source *grant = list.items[i];

        if (grants(grant->object->spec, from, to))
            return true;
    }
    return false;
}

bool verdict_permits(const struct derivation *d, const struct object *route,
                     const struct gwapi_backend *b)
{
    return is_granted(d, route,
                      (struct gwapi_ref){.kind = STR("Service"), .ns = b->ns, .name = b->name});
}

bool verdict_permits_certificate(const struct derivation *d, const struct object *gateway,
                                 const struct gwapi_ref *certificate)
{
    return is_granted(d, gateway, *certificate);
}

struct str verdict_backend_host(const struct derivation *d, const struct object *route,
                                const struct gwapi_backend *b, struct arena *a)
{
    if (gwapi_backend_is_hostname(b))
        return b->name;
    return service_host(d, verdict_namespace(route, b->ns), b->name, a);
}
