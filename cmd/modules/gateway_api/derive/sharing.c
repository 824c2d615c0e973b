#include "cmd/modules/gateway_api/derive/sharing.h"

#include <stdlib.h>

#include "cmd/modules/gateway_api/derive/parts.h"
#include "mesh/base/bounded.h"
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
    const size_t candidates = other_count + d->state->source_count;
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
                i < other_count
                    ? others[i]
                    : object_namespace(&d->state->sources[i - other_count]->object->meta);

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

/* A route that wants hosts on one listener of a stored Gateway. */
struct claim {
    const struct source *gateway;
    const struct gwapi_listener *wanted;
    const struct gwapi_listener *only; /* on which the team's routes count; NULL: on all */
    const struct object *route;
    struct sharing_editor *editor;
};

/* Iterate over the attachments of all listeners that cover a host. */
struct cursor {
    size_t next;
    const struct gwapi_listener *listener;
    const struct attachment *at;
};

static bool next_cover(const struct source *gateway, struct str host, struct cursor *c)
{
    do {
        c->at = c->at ? c->at->next : NULL;
        while (!c->at && (c->listener = listener_at(gateway, c->next)))
            c->at = gateway->listeners[c->next++].attachments;
    } while (c->at && !match_host_covers(c->at->host, host));
    return c->at != NULL;
}

static bool is_own(const struct claim *x, const struct cursor *c)
{
    return (!x->only || c->listener == x->only) && !c->at->route->rival &&
           namespace_list_has(x->editor->namespaces, c->at->route->object->meta.ns);
}

static bool redirects_to_https(const struct gwapi_rule *rule)
{
    for (size_t i = 0; i < rule->filters_count; i++) {
        const struct gwapi_redirect *to = rule->filters[i].redirect;

        if (to && str_eq(to->scheme, STR("https")) && to->hostname.n == 0)
            return true;
    }
    return false;
}

static bool takes_every_request(const struct gwapi_rule *rule)
{
    for (size_t i = 0; i < rule->matches_count; i++) {
        const struct gwapi_match *m = &rule->matches[i];

        if (translate_rank(m->path).path == PATH_IS_ANY && m->method.n == 0 &&
            m->headers_count + m->query_params_count == 0)
            return true;
    }
    return rule->matches_count == 0;
}

/* Is it a route of the Gateway's namespace that serves no site at `host`, but redirects to HTTPS?
 * For a wildcard it may have exceptions, such as a health check. */
static bool is_owners_redirect(const struct object *route, struct str gateway_ns, struct str host)
{
    const struct gwapi_route *r = route->spec;
    size_t count = 0;

    for (size_t i = 0; str_eq(route->meta.ns, gateway_ns) && i < r->rules_count; i++) {
        if (!redirects_to_https(&r->rules[i]))
            continue;
        if (str_has(host, '*') && takes_every_request(&r->rules[i]))
            return true;
        count++;
    }
    return count > 0 && count == r->rules_count;
}

/* Other listeners count too, so that no team gets the HTTP side of another's site. A wildcard of
 * the Gateway's owner holds only that side, and the owner's redirect to HTTPS holds nothing. */
static bool is_foreign(const struct claim *x, const struct cursor *c)
{
    const struct object *route = c->at->route->object;
    const struct str owner = x->gateway->object->meta.ns;
    const bool is_plain = c->listener->protocol == GWAPI_HTTP;

    if (namespace_list_has(x->editor->namespaces, route->meta.ns) ||
        (is_plain && is_owners_redirect(route, owner, c->at->host)))
        return false;
    if (str_eq(c->listener->name, x->wanted->name))
        return true;
    if (str_eq(route->meta.ns, owner) && str_has(c->at->host, '*'))
        return x->wanted->protocol == GWAPI_HTTP && c->listener->protocol == GWAPI_HTTPS;
    return x->wanted->protocol != GWAPI_TCP && c->listener->protocol != GWAPI_TCP;
}

/* Return the team's most specific attachment that covers the host, or NULL. */
static const struct attachment *own_cover(const struct claim *x, struct str host)
{
    const struct attachment *best = NULL;

    for (struct cursor c = {0}; next_cover(x->gateway, host, &c);) {
        if (is_own(x, &c) && (!best || match_host_covers(best->host, c.at->host)))
            best = c.at;
    }
    return best;
}

static bool exceeds(const struct object *route, const struct request_sets *given,
                    const struct request_sets *others, struct sharing_editor *editor,
                    struct sharing_conflict *out)
{
    struct request_sets wanted = {0};
    struct str path = STR_NONE;

    request_sets_add(&wanted, route, 0);
    out->reason = SHARING_REQUESTS;
    out->verdict = request_sets_judge(&wanted, given, others, &editor->comparisons, &path);
    out->path = arena_str(editor->arena, path);
    request_sets_done(&wanted);
    return out->verdict != REQUESTS_KEPT;
}

/* `shared` is the most specific host that another namespace has there. */
static bool exceeds_share(const struct claim *x, struct str shared, struct sharing_conflict *out)
{
    struct request_sets given = {0}, others = {0};
    bool does;

    for (struct cursor c = {0}; x->editor->comparisons <= REQUEST_COMPARISONS_MAX &&
                                next_cover(x->gateway, out->host, &c);) {
        if (is_own(x, &c) && match_host_covers(shared, c.at->host))
            request_sets_add(&given, c.at->route->object, 0);
        else if (is_foreign(x, &c) && str_eq(c.listener->name, x->wanted->name) &&
                 str_eq(c.at->host, out->host))
            request_sets_add(&others, c.at->route->object, 0);
    }
    does = exceeds(x->route, &given, &others, x->editor, out);
    request_sets_done(&given);
    request_sets_done(&others);
    return does;
}

/* Where a route of another namespace covers the host, the team keeps to what it has. It cannot
 * single out a host of a shared wildcard, since that would hide the wildcard's routes. */
static bool find_at_host(const struct claim *x, struct sharing_conflict *out)
{
    const struct attachment *own = own_cover(x, out->host), *sharer = NULL;

    for (struct cursor c = {0}; next_cover(x->gateway, out->host, &c);) {
        const struct attachment *t = c.at;
        const bool is_wider = own && !match_host_covers(own->host, t->host);

        if (!is_foreign(x, &c))
            continue;
        if (!own || (!is_wider && !str_eq(own->host, out->host))) {
            out->reason = SHARING_HOST;
            out->holder = t->route->object;
            return true;
        }
        if (!sharer || match_host_covers(sharer->host, t->host))
            sharer = t;
    }
    out->holder = sharer ? sharer->route->object : NULL;
    return sharer && route_is_http(x->route) && exceeds_share(x, sharer->host, out);
}

static bool find_at_listener(const struct claim *x, struct sharing_conflict *out)
{
    for (size_t i = 0; listener_next_host(x->wanted, x->route, &i, &out->host);) {
        if (find_at_host(x, out))
            return true;
    }
    return false;
}

/* ---- what an administrator has given ---- */

/* Does the stored route have the host on every listener that the parent of `route` names? */
static bool has_host_at(const struct object *stored, const struct object *route,
                        const struct gwapi_parent *p, struct str host)
{
    const struct gwapi_route *r = stored->spec;
    bool has_host = r->hostnames_count == 0;

    for (size_t i = 0; i < r->hostnames_count && !has_host; i++)
        has_host = match_host_covers(r->hostnames[i], host);
    for (size_t i = 0; has_host && i < r->parents_count; i++) {
        const struct gwapi_parent *q = &r->parents[i];

        if (!gwapi_parent_is_service(q) && str_eq(q->name, p->name) &&
            str_eq(verdict_namespace(stored, q->ns), verdict_namespace(route, p->ns)) &&
            (q->section_name.n == 0 || str_eq(q->section_name, p->section_name)) &&
            (q->port == 0 || q->port == p->port))
            return true;
    }
    return false;
}

static bool has_hostname(const struct object *route, struct str host)
{
    const struct gwapi_route *r = route->spec;

    return str_is_listed(r->hostnames, r->hostnames_count, host);
}

/* A wildcard gives the wildcards within it, but no host that another namespace holds. */
bool sharing_exceeds_given(const struct derivation *stored, const struct object *route,
                           struct sharing_editor *editor, enum sharing_reason reason,
                           struct sharing_conflict *out)
{
    const struct gwapi_parent *p = &((const struct gwapi_route *)route->spec)->parents[out->parent];
    struct request_sets given = {0}, none = {0};
    const struct source *s;
    bool has_host = false, does;

    for (size_t i = 0; (s = derivation_source_at(stored, i)); i++) {
        const struct object *o = s->object;

        if ((o->meta.kind == route->meta.kind || (route_is_http(o) && route_is_http(route))) &&
            namespace_list_has(editor->namespaces, o->meta.ns) &&
            (reason == SHARING_WILDCARD || has_hostname(o, out->host)) &&
            has_host_at(o, route, p, out->host)) {
            has_host = true;
            request_sets_add(&given, o, 0);
        }
    }
    out->holder = NULL;
    out->reason = reason;
    does = !has_host || exceeds(route, &given, &none, editor, out);
    request_sets_done(&given);
    return does;
}

static bool are_own(const struct str *names, size_t count, struct str namespaces)
{
    while (count > 0 && namespace_list_has(namespaces, names[count - 1]))
        count--;
    return count == 0;
}

/* Another label could be given to more namespaces at any time. */
static bool admits_only(const struct gwapi_listener *l, struct str namespaces)
{
    const struct gwapi_selector *s = selector_of(l);
    const struct str name = s ? labels_get(&s->labels, STR(GWAPI_NAMESPACE_LABEL)) : STR_NONE;
    bool does = name.n > 0 && namespace_list_has(namespaces, name);

    for (size_t i = 0; s && i < s->expressions_count && !does; i++) {
        const struct gwapi_expression *e = &s->expressions[i];

        does = e->op == GWAPI_IN && str_eq(e->key, STR(GWAPI_NAMESPACE_LABEL)) &&
               are_own(e->values, e->values_count, namespaces);
    }
    return does;
}

/* Has the team a listener of its own for the wildcard? */
static bool has_listener(const struct source *gateway, const struct gwapi_parent *p,
                         struct str wildcard, struct str namespaces)
{
    const struct gwapi_listener *l;

    for (size_t i = 0; (l = listener_at(gateway, i)); i++) {
        if (admits_only(l, namespaces) &&
            (str_eq(l->name, p->section_name) ||
             (l->hostname.n > 0 && match_host_covers(l->hostname, wildcard))))
            return true;
    }
    return false;
}

static bool find_wildcard(const struct derivation *stored, const struct object *route,
                          struct sharing_editor *editor, struct sharing_conflict *out)
{
    const struct gwapi_route *r = route->spec;
    const struct gwapi_parent *p = &r->parents[out->parent];

    for (size_t i = 0; i < r->hostnames_count; i++) {
        out->host = r->hostnames[i];
        if (str_has(out->host, '*') &&
            !has_listener(parent_gateway(stored, route, p), p, out->host, editor->namespaces) &&
            sharing_exceeds_given(stored, route, editor, SHARING_WILDCARD, out))
            return true;
    }
    return false;
}

static bool takes_all_requests(const struct gwapi_rule *r)
{
    bool does = r->matches_count == 0;

    for (const struct gwapi_match *m = r->matches; !does && m < r->matches + r->matches_count; m++)
        does = m->headers_count == 0 && m->query_params_count == 0 && m->method.n == 0 &&
               !m->grpc && m->path.value.n <= 1 &&
               (m->path.value.n == 0 || m->path.type == GWAPI_PREFIX);
    return does;
}

struct str sharing_find_whole_wildcard(const struct derivation *d, const struct object *route)
{
    const struct gwapi_route *r = route->spec;
    bool is_whole = false;

    for (size_t i = 0; i < r->rules_count && !is_whole; i++)
        is_whole = takes_all_requests(&r->rules[i]);
    for (size_t k = 0; is_whole && k < r->parents_count; k++) {
        const struct gwapi_parent *p = &r->parents[k];
        const struct source *gateway =
            gwapi_parent_is_service(p) ? NULL : parent_gateway(d, route, p);

        if (!gateway || str_eq(gateway->object->meta.ns, route->meta.ns))
            continue;
        for (size_t i = 0; i < r->hostnames_count; i++) {
            if (str_has(r->hostnames[i], '*') &&
                !has_listener(gateway, p, r->hostnames[i], route->meta.ns))
                return r->hostnames[i];
        }
    }
    return STR_NONE;
}

/* ---- conflicts ---- */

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
    const struct str owner = verdict_namespace(route, p->ns);
    const struct source *s;

    for (size_t i = 0; (s = derivation_source_at(d, i)); i++) {
        const struct gwapi_route *other = s->object->spec;

        if (!kind_is_route(s->object->meta.kind->id) ||
            namespace_list_has(namespaces, s->object->meta.ns) ||
            !names_gateway(s->object, owner, p->name))
            continue;
        for (size_t k = 0; k < own->hostnames_count * other->hostnames_count; k++) {
            const struct str held = other->hostnames[k / own->hostnames_count];

            out->host = own->hostnames[k % own->hostnames_count];
            if (match_host_covers(held, out->host) && !is_owners_redirect(s->object, owner, held)) {
                out->reason = SHARING_HOST;
                out->holder = s->object;
                return true;
            }
        }
    }
    return false;
}

static bool is_reserved(const struct gwapi_listener *l)
{
    const struct gwapi_selector *s = selector_of(l);

    return l->hostname.n > 0 && (!str_has(l->hostname, '*') ||
                                 (s && gwapi_selector_uses(s, STR(GWAPI_NAMESPACE_LABEL))));
}

/* A listener for one host, or for named namespaces, holds its hosts against the routes of wider
 * listeners, unless one that is as specific admits the team. */
static bool find_reserved(const struct derivation *stored, const struct claim *x,
                          struct sharing_conflict *out)
{
    for (size_t i = 0; listener_next_host(x->wanted, x->route, &i, &out->host);) {
        struct str open = listener_host(x->wanted), closed = open;
        const struct gwapi_listener *l;

        for (size_t k = 0; (l = listener_at(x->gateway, k)); k++) {
            const struct str host = listener_host(l);

            if (!match_host_covers(host, out->host))
                continue;
            if (listener_admits(stored, x->gateway->object, l, x->route->meta.ns))
                open = match_host_covers(open, host) ? host : open;
            else if (is_reserved(l) && match_host_covers(closed, host))
                closed = host;
        }
        if (!match_host_covers(closed, open) && !own_cover(x, out->host)) {
            out->reason = SHARING_HOST;
            out->holder = x->gateway->object;
            return true;
        }
    }
    return false;
}

/* A listener that does not admit the namespace counts too, since it may do so later. */
static bool find_at_gateway(const struct derivation *stored, const struct object *route,
                            struct sharing_editor *editor, struct sharing_conflict *out)
{
    const struct gwapi_parent *p = &((const struct gwapi_route *)route->spec)->parents[out->parent];
    struct claim x = {
        .gateway = parent_gateway(stored, route, p), .route = route, .editor = editor};

    if (!x.gateway)
        return find_among_waiting(stored, route, editor->namespaces, out);
    for (size_t i = 0; (x.wanted = listener_at(x.gateway, i)); i++) {
        const enum parent_verdict v =
            listener_verdict(stored, x.gateway->object, x.wanted, route, p);

        x.only = v == PARENT_WRONG_NAMESPACE ? NULL : x.wanted;
        if (v >= PARENT_WRONG_NAMESPACE &&
            (find_at_listener(&x, out) || find_reserved(stored, &x, out)))
            return true;
    }
    return false;
}

bool sharing_find_conflict(const struct derivation *stored, const struct object *route,
                           struct sharing_editor *editor, struct sharing_conflict *out)
{
    const struct gwapi_route *r = route->spec;

    for (size_t i = 0; i < r->parents_count; i++) {
        const struct gwapi_parent *p = &r->parents[i];

        *out = (struct sharing_conflict){.reason = SHARING_NO_HOSTS, .parent = i};
        if (gwapi_parent_is_service(p) ||
            namespace_list_has(editor->namespaces, verdict_namespace(route, p->ns)))
            continue;
        if ((r->hostnames_count == 0 && route->meta.kind->id != KIND_TCP_ROUTE) ||
            find_at_gateway(stored, route, editor, out) ||
            find_wildcard(stored, route, editor, out))
            return true;
    }
    return false;
}

/* ---- certificates ---- */

static bool names_credential(const struct source *gateway, const struct gwapi_listener *l,
                             const struct object_meta *credential)
{
    for (size_t i = 0; i < verdict_certificate_count(l); i++) {
        const struct gwapi_ref *ref = &l->tls->certificates[i];

        if (str_eq(ref->name, credential->name) &&
            str_eq(verdict_namespace(gateway->object, ref->ns), credential->ns))
            return true;
    }
    return false;
}

/* The most specific route that covers the name holds it. A wildcard also has the hosts within it.
 * Too many comparisons count as a conflict. */
static bool is_name_foreign(const struct listener_state *state, struct str name,
                            struct sharing_editor *editor)
{
    const struct attachment *holder = NULL;
    bool is_held = false;

    for (const struct attachment *t = state->attachments; t; t = t->next) {
        const bool is_own = namespace_list_has(editor->namespaces, t->route->object->meta.ns);

        if (++editor->comparisons > REQUEST_COMPARISONS_MAX)
            return true;
        if (!t->is_served)
            continue;
        if (!match_host_covers(t->host, name)) {
            if (!is_own && match_host_covers(name, t->host))
                return true;
        } else if (!holder || match_host_covers(holder->host, t->host)) {
            is_held = !is_own || (is_held && holder && str_eq(holder->host, t->host));
            holder = t;
        }
    }
    return is_held;
}

const struct object *sharing_find_borrower(const struct derivation *stored,
                                           const struct object_meta *credential,
                                           const struct str *names, size_t count,
                                           struct sharing_editor *editor, struct str *name)
{
    const struct gwapi_listener *l;
    const struct source *s;

    for (size_t i = 0; count > 0 && (s = derivation_source_at(stored, i)); i++) {
        if (!is_gateway(s) || namespace_list_has(editor->namespaces, s->object->meta.ns))
            continue;
        for (size_t k = 0; (l = listener_at(s, k)); k++) {
            for (size_t n = names_credential(s, l, credential) ? 0 : count; n < count; n++) {
                *name = names[n];
                if (is_name_foreign(&s->listeners[k], *name, editor))
                    return s->object;
            }
        }
    }
    return NULL;
}

/* ---- changes of Gateways ---- */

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
        struct sharing_editor team = {.arena = a};
        struct claim x = {
            .gateway = parent_gateway(before, route, p), .route = route, .editor = &team};

        if (p->ns.n == 0 || str_eq(p->ns, route->meta.ns))
            continue;
        *out = (struct sharing_conflict){.parent = i};
        team.namespaces = arena_printf(a, "%.*s,%.*s", STR_ARG(route->meta.ns), STR_ARG(p->ns));
        for (size_t k = 0; (x.wanted = listener_at(gateway, k)); k++) {
            x.only = listener_named(x.gateway, x.wanted->name);
            if (listener_verdict(after, gateway->object, x.wanted, route, p) == PARENT_ACCEPTED &&
                !was_attached(before, x.wanted, route, p) && find_at_listener(&x, out))
                return true;
        }
    }
    return false;
}
