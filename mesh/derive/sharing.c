#include "mesh/derive/sharing.h"

#include <stdlib.h>

#include "mesh/base/bounded.h"
#include "mesh/derive/parts.h"
#include "mesh/schema/namespace_list.h"

/* ---- namespaces ---- */

static const struct gwapi_selector *selector_of(const struct gwapi_listener *l)
{
    const struct gwapi_namespaces *allowed = &l->allowed.namespaces;

    return allowed->from == GWAPI_FROM_SELECTOR ? allowed->selector : NULL;
}

static bool is_gateway(const struct source *s)
{
    return s->object->meta.kind->id == KIND_KUBERNETES_GATEWAY;
}

const struct object *sharing_selector_of(const struct derivation *d, struct str label_key)
{
    const struct gwapi_listener *l;
    const struct source *s;

    for (size_t i = 0; (s = derivation_source_at(d, i)); i++) {
        for (size_t k = 0; is_gateway(s) && (l = listener_at(s, k)); k++) {
            if (selector_of(l) && gwapi_selector_uses(selector_of(l), label_key))
                return s->object;
        }
    }
    return NULL;
}

bool sharing_admitted(const struct derivation *d, const struct object *gateway,
                      const struct str *others, size_t other_count, struct arena *a,
                      struct str **out, size_t *count)
{
    const struct gwapi_gateway *g = gateway->spec;
    const size_t candidates = other_count + d->source_count;
    bool has_selector = false;
    struct map seen = {0};

    *out = ARENA_ARRAY(a, candidates + 1, struct str);
    *count = 0;
    for (size_t k = 0; k < g->listeners_count; k++) {
        if (!selector_of(&g->listeners[k]))
            continue;
        has_selector = true;
        for (size_t i = 0; i < candidates; i++) {
            const struct str ns =
                i < other_count ? others[i]
                                : object_namespace(&d->sources[i - other_count]->object->meta);

            if (listener_admits(d, gateway, &g->listeners[k], ns) && !map_put(&seen, ns, a))
                NEXT_SLOT(*out, *count, candidates) = ns;
        }
    }
    map_done(&seen);
    qsort(*out, *count, sizeof(struct str), str_compare);
    return has_selector;
}

/* ---- hosts ---- */

static const struct gwapi_listener *listener_named(const struct source *gateway, struct str name)
{
    const struct gwapi_listener *l;
    size_t i = 0;

    while ((l = listener_at(gateway, i)) && !str_eq(l->name, name))
        i++;
    return l;
}

/* Return the most specific host of `namespaces` that covers `host`, on the listener of that name.
 * For a listener that is being added, all others count. */
static struct str own_cover(const struct source *gateway, struct str listener, struct str host,
                            struct str namespaces)
{
    const struct gwapi_listener *only = listener_named(gateway, listener), *l;
    struct str best = STR_NONE;

    for (size_t i = 0; (l = listener_at(gateway, i)); i++) {
        const struct attachment *t = gateway->listeners[i].attachments;

        for (; t && (!only || l == only); t = t->next) {
            if (match_host_covers(t->host, host) && !t->route->rival &&
                namespace_list_has(namespaces, t->route->object->meta.ns) &&
                (best.n == 0 || match_host_covers(best, t->host)))
                best = t->host;
        }
    }
    return best;
}

/* Return a route of other namespaces from which a new route on `wanted` would take the host. Other
 * listeners count too, so that no team gets the HTTP side of another's site. The Gateway's own
 * routes there do not, since they often redirect all hosts. */
static const struct object *find_holder(const struct source *gateway,
                                        const struct gwapi_listener *wanted, struct str host,
                                        struct str namespaces)
{
    const struct str own = own_cover(gateway, wanted->name, host, namespaces);
    const struct object *holder = NULL;
    const struct gwapi_listener *l;

    for (size_t i = 0; (l = listener_at(gateway, i)); i++) {
        const bool is_same = str_eq(l->name, wanted->name);

        if (!is_same && (wanted->protocol == GWAPI_TCP || l->protocol == GWAPI_TCP))
            continue;
        for (const struct attachment *t = gateway->listeners[i].attachments; t; t = t->next) {
            const struct str ns = t->route->object->meta.ns;

            if (match_host_covers(t->host, host) && !namespace_list_has(namespaces, ns) &&
                !(own.n && match_host_covers(t->host, own)) &&
                (is_same || !str_eq(ns, gateway->object->meta.ns)))
                holder = t->route->object;
        }
    }
    return holder;
}

static bool find_at_listener(const struct source *gateway, const struct gwapi_listener *l,
                             const struct object *route, struct str namespaces,
                             struct sharing_conflict *out)
{
    for (size_t i = 0; listener_next_host(l, route, &i, &out->host);) {
        out->holder = find_holder(gateway, l, out->host, namespaces);
        if (out->holder)
            return true;
    }
    return false;
}

static bool names_gateway(const struct object *route, struct str ns, struct str name)
{
    const struct gwapi_route *r = route->spec;

    for (size_t i = 0; i < r->parents_count; i++) {
        if (!gwapi_parent_is_service(&r->parents[i]) && str_eq(r->parents[i].name, name) &&
            str_eq(verdict_namespace(route, r->parents[i].ns), ns))
            return true;
    }
    return false;
}

/* Before the Gateway exists, the routes that wait for it hold the hosts that they name. */
static bool find_among_waiting(const struct derivation *d, const struct object *route,
                               struct str namespaces, struct sharing_conflict *out)
{
    const struct gwapi_route *own = route->spec;
    const struct gwapi_parent *p = &own->parents[out->parent];
    const struct source *s;

    for (size_t i = 0; (s = derivation_source_at(d, i)); i++) {
        const struct gwapi_route *other = s->object->spec;

        if (!kind_is_route(s->object->meta.kind->id) ||
            namespace_list_has(namespaces, s->object->meta.ns) ||
            !names_gateway(s->object, verdict_namespace(route, p->ns), p->name))
            continue;
        for (size_t k = 0; k < own->hostnames_count * other->hostnames_count; k++) {
            out->host = own->hostnames[k % own->hostnames_count];
            if (match_host_covers(other->hostnames[k / own->hostnames_count], out->host)) {
                out->holder = s->object;
                return true;
            }
        }
    }
    return false;
}

/* A listener that does not admit the namespace counts too, since it may do so later. */
bool sharing_find_conflict(const struct derivation *stored, const struct object *route,
                           struct str namespaces, struct sharing_conflict *out)
{
    const struct gwapi_route *r = route->spec;

    for (size_t i = 0; i < r->parents_count; i++) {
        const struct gwapi_parent *p = &r->parents[i];
        const struct source *gateway = parent_gateway(stored, route, p);
        const struct gwapi_listener *l;

        *out = (struct sharing_conflict){.parent = i};
        if (gwapi_parent_is_service(p) ||
            namespace_list_has(namespaces, verdict_namespace(route, p->ns)))
            continue;
        if (r->hostnames_count == 0 && route->meta.kind->id != KIND_TCP_ROUTE)
            return true;
        if (!gateway && find_among_waiting(stored, route, namespaces, out))
            return true;
        for (size_t k = 0; (l = listener_at(gateway, k)); k++) {
            if (listener_verdict(stored, gateway->object, l, route, p) >= PARENT_WRONG_NAMESPACE &&
                find_at_listener(gateway, l, route, namespaces, out))
                return true;
        }
    }
    return false;
}

/* Did the listener of that name take the route, with the same hosts? */
static bool was_attached(const struct derivation *before, const struct gwapi_listener *l,
                         const struct object *route, const struct gwapi_parent *p)
{
    const struct source *gateway = parent_gateway(before, route, p);
    const struct gwapi_listener *old = listener_named(gateway, l->name);

    return old && str_eq(old->hostname, l->hostname) &&
           listener_verdict(before, gateway->object, old, route, p) == PARENT_ACCEPTED;
}

bool sharing_find_intrusion(const struct derivation *before, const struct derivation *after,
                            const struct object *route, struct arena *a,
                            struct sharing_conflict *out)
{
    const struct gwapi_route *r = route->spec;

    for (size_t i = 0; i < r->parents_count; i++) {
        const struct gwapi_parent *p = &r->parents[i];
        const struct source *gateway = parent_gateway(after, route, p);
        const struct gwapi_listener *l;
        struct str own;

        if (p->ns.n == 0 || str_eq(p->ns, route->meta.ns))
            continue;
        *out = (struct sharing_conflict){.parent = i};
        own = arena_printf(a, "%.*s,%.*s", STR_ARG(route->meta.ns), STR_ARG(p->ns));
        for (size_t k = 0; (l = listener_at(gateway, k)); k++) {
            if (listener_verdict(after, gateway->object, l, route, p) == PARENT_ACCEPTED &&
                !was_attached(before, l, route, p) &&
                find_at_listener(parent_gateway(before, route, p), l, route, own, out))
                return true;
        }
    }
    return false;
}
