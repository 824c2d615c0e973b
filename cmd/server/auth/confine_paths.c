/* An editor's VirtualService for a host that gateways give to several namespaces. Their rules are
 * merged, so it keeps to the requests that the editor's stored VirtualServices take. */
#include "cmd/server/auth/confine_parts.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/catalog/host_grants.h"
#include "mesh/expr/match.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"
#include "store/records/registry.h"

#define LOOKUP_COST 16u /* of a Gateway, in comparisons */

struct shared_host {
    const struct confine_review *r;
    const struct object *gateway;
    struct str host;  /* in lower case */
    struct str entry; /* the most specific host of the Gateway that covers it */
    struct request_sets given, others;
};

void review_refuse_requests(const struct confine_review *r, enum request_verdict verdict,
                            struct str host, struct str path)
{
    struct arena *a = &r->editor->arena;

    r->editor->exceeds_given |= verdict == REQUESTS_NOT_GIVEN;
    if (verdict == REQUESTS_TOO_MANY)
        review_refuse(r, arena_printf(a, "the host %.*s", STR_ARG(host)),
                      "has too many matches to compare them with those of other namespaces");
    else if (verdict != REQUESTS_KEPT)
        review_refuse(r,
                      arena_printf(a, "the match for %.*s at the host %.*s",
                                   STR_ARG(str_sub(path, 0, 256)), STR_ARG(host)),
                      verdict == REQUESTS_TAKEN
                          ? "would take requests from a rule of another namespace"
                          : "is beyond what your namespace was given at a shared gateway");
}

static void index_bound_hosts(struct editor *e)
{
    for (size_t i = 0; !e->has_bound_hosts && i < e->limits->object_count; i++) {
        struct object *o = e->limits->objects[i];
        const struct virtual_service *vs = o->spec;

        if (o->meta.kind->id != KIND_VIRTUAL_SERVICE || vs->gateways_count == 0)
            continue;
        for (size_t k = 0; k < vs->hosts_count; k++)
            multimap_add(
                &e->bound_hosts,
                arena_lower(&e->arena, model_fqdn(&e->arena, vs->hosts[k], o->meta.ns, e->domain)),
                o);
    }
    e->has_bound_hosts = true;
}

static bool selects(const struct object *gateway, const struct registry_workload *w)
{
    return gateway_reaches(gateway, w->ns) &&
           registry_workload_has(w, &((const struct gateway *)gateway->spec)->selector);
}

/* Could a team have applied the Gateway, for a gateway of its own? That may copy any label. */
static bool is_of_team(const struct shared_host *h, const struct object *gateway)
{
    const struct str ns = gateway->meta.ns;

    return gateway_is_scoped(gateway) && !str_eq(ns, h->gateway->meta.ns) &&
           !str_eq(ns, h->r->editor->root.root_namespace) && !str_eq(ns, STR(SHARED_NAMESPACE));
}

static bool shares_gateway(const struct shared_host *h, const struct object *other)
{
    struct editor *e = h->r->editor;
    const struct registry_workload *w;

    for (size_t i = 0; (w = registry_workload_each(e->limits->server->registry, &i));) {
        e->sharing.comparisons++;
        if (w->port_count == 0 && selects(h->gateway, w) && selects(other, w))
            return true;
    }
    return false;
}

/* Does the Gateway let `ns` serve the host, with a claim as good as the editor's? */
static bool gives(const struct shared_host *h, const struct object *gateway, struct str ns)
{
    struct editor *e = h->r->editor;
    const struct gateway *g = gateway->spec;
    const bool is_root = str_eq(ns, e->root.root_namespace);

    for (const struct gateway_server *s = g->servers; s < g->servers + g->servers_count; s++) {
        e->sharing.comparisons += s->hosts_count;
        for (size_t i = 0; i < s->hosts_count; i++) {
            const struct host_grant grant = host_grant_read(gateway, s->hosts[i]);

            if ((grant.ns.n == 0 || str_eq(grant.ns, ns)) &&
                match_host_covers(grant.host, h->host) &&
                (is_root ||
                 (match_host_covers(h->entry, grant.host) &&
                  (grant.ns.n > 0 || gateway != h->gateway || str_has(grant.host, '*')))))
                return true;
        }
    }
    return false;
}

/* What the editor has at another Gateway gives it nothing at this one. */
static bool serves(const struct shared_host *h, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    struct editor *e = h->r->editor;

    for (size_t i = 0; i < vs->gateways_count && e->sharing.comparisons <= REQUEST_COMPARISONS_MAX;
         i++) {
        const struct object *gateway =
            editor_find_gateway(e, model_gateway_ref(&e->arena, vs->gateways[i], o->meta.ns));

        e->sharing.comparisons += LOOKUP_COST;
        if (editor_owns(e, o->meta.ns)
                ? gateway == h->gateway
                : gateway && gives(h, gateway, o->meta.ns) &&
                      (gateway == h->gateway ||
                       (!is_of_team(h, gateway) && shares_gateway(h, gateway))))
            return true;
    }
    return false;
}

/* Find the VirtualServices for `name` that are the editor's, or that are not. `out` may be NULL. */
static bool find_documents(const struct shared_host *h, struct str name, bool wants_own,
                           struct request_sets *out)
{
    struct editor *e = h->r->editor;
    const struct multimap_list list = multimap_get(&e->bound_hosts, name);
    bool has_any = false;

    for (size_t i = 0; i < list.count && e->sharing.comparisons <= REQUEST_COMPARISONS_MAX; i++) {
        const struct object *o = list.items[i];
        const struct virtual_service *vs = o->spec;

        e->sharing.comparisons++;
        if (editor_owns(e, o->meta.ns) != wants_own || vs->http_count == 0 || !serves(h, o))
            continue;
        has_any = true;
        if (out)
            request_sets_add(out, o, o->meta.created_ms);
    }
    return has_any;
}

/* A VirtualService for the host hides those for a wildcard. That is intended if the Gateway has
 * given the host by a more specific name. */
static bool hides_wildcard(const struct shared_host *h)
{
    for (size_t i = 1 + str_starts(h->host, STR("*")); i <= h->host.n; i++) {
        const struct str end = str_sub(h->host, i, h->host.n);
        struct str name;

        if (end.n > 0 && end.p[0] != '.')
            continue;
        name = arena_printf(&h->r->editor->arena, "*%.*s", STR_ARG(end));
        if (match_host_covers(h->entry, name) && find_documents(h, name, false, NULL))
            return true;
    }
    return false;
}

void review_check_paths(const struct confine_review *r, const struct object *gateway,
                        struct str entry, struct str host)
{
    struct editor *e = r->editor;
    struct shared_host h = {
        .r = r, .gateway = gateway, .host = arena_lower(&e->arena, host), .entry = entry};
    const struct object *stored = validate_index_find(e->limits->stored, &r->object->meta);
    struct request_sets wanted = {0};
    struct str path = STR_NONE;
    bool is_shared;

    index_bound_hosts(e);
    is_shared = find_documents(&h, h.host, false, &h.others) || hides_wildcard(&h) ||
                editor_has_only_part(e, h.host);
    if (is_shared)
        (void)find_documents(&h, h.host, true, &h.given); /* without any, nothing is given */
    if (is_shared || e->sharing.comparisons > REQUEST_COMPARISONS_MAX) {
        enum request_verdict verdict;

        request_sets_add(&wanted, r->object, stored ? stored->meta.created_ms : INT64_MAX);
        verdict = request_sets_judge(&wanted, &h.given, &h.others, &e->sharing.comparisons, &path);
        review_refuse_requests(r, verdict, host, path);
    }
    request_sets_done(&wanted);
    request_sets_done(&h.given);
    request_sets_done(&h.others);
}
