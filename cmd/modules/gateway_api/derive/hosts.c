/* Attach the routes to their parents, oldest first, and collect those of each host. */
#include "cmd/modules/gateway_api/derive/parts.h"
#include "cmd/modules/gateway_api/derive/references.h"
#include "mesh/base/array.h"
#include "mesh/base/limits.h"
#include "mesh/kinds/service_entry.h"
#include "mesh/kinds/virtual_service.h"

#define ENVELOPE_BYTES 2048u /* of a VirtualService without its rules */
#define MATCH_BYTES    128u  /* that a port adds to each rule */

static struct host *find_host(struct deriving *x, struct host wanted)
{
    key_begin(x, "");
    key_number(x, (int64_t)(intptr_t)wanted.gateway);
    key_number(x, (int64_t)wanted.listener);
    key_text(x, wanted.ns);
    key_text(x, wanted.name);
    key_text(x, wanted.export_to);
    return map_get(&x->hosts, buf_str(&x->key));
}

static struct host *host_for(struct deriving *x, struct host wanted)
{
    struct host *h = find_host(x, wanted);

    if (!h) {
        h = arena_copy(&x->d->arena, &wanted, sizeof(wanted));
        map_put(&x->hosts, buf_str(&x->key), h);
    }
    return h;
}

static struct host listener_host_named(const struct source *gateway, size_t listener,
                                       struct str name)
{
    return (struct host){
        .name = name, .ns = gateway->object->meta.ns, .gateway = gateway, .listener = listener};
}

/* Connections cannot be divided among routes by anything but their port. */
static const struct member *find_rival(const struct host *h, const struct member *new)
{
    for (const struct member *m = h->first; m; m = m->next) {
        if (m->route->object->meta.kind == new->route->object->meta.kind &&
            (m->port == 0 || m->port == new->port))
            return m;
    }
    return NULL;
}

/* Return the first rule that redirects all paths to HTTPS, or NULL. */
static const struct http_rule *find_redirect(const struct host *h, const struct decoded *rules)
{
    const struct virtual_service *vs = rules->object->spec;

    for (size_t i = 0; i < vs->http_count; i++) {
        if (rules->ranks[i].path == PATH_IS_ANY && output_is_https_redirect(h, &vs->http[i]))
            return &vs->http[i];
    }
    return NULL;
}

static void add_member(struct deriving *x, struct host *h, struct member new)
{
    const struct virtual_service *rules = new.rules->object->spec;
    const struct member *rival = route_is_http(new.route->object) ? NULL : find_rival(h, &new);
    const size_t bytes = new.rules->bytes + (new.port ? rules->http_count *MATCH_BYTES : 0);
    struct member *m;

    if (rival) {
        if (rival->route != new.route)
            new.route->rival = rival->route;
        return;
    }
    if (h->bytes + bytes > LIMIT_OBJECT_BYTES - ENVELOPE_BYTES) {
        if (!new.fallback)
            new.route->full_host = h->name;
        return;
    }
    m = arena_copy(&x->d->arena, &new, sizeof(new));
    *(h->last ? &h->last->next : &h->first) = m;
    h->last = m;
    h->member_count++;
    h->bytes += bytes;
    if (!h->redirect.fallback && !new.fallback && str_eq(new.route->object->meta.ns, h->ns)) {
        h->redirect = new;
        h->redirect.fallback = find_redirect(h, new.rules);
    }
}

/* ---- listeners ---- */

/* A host belongs to the most specific listener of its port. Return whether there is another one
 * that covers the host and is more specific than `l`, or with `wants_wider` less specific. */
static bool has_sibling(const struct source *gateway, const struct gwapi_listener *l,
                        struct str host, bool wants_wider)
{
    const struct gwapi_listener *other;

    for (size_t i = 0; (other = listener_at(gateway, i)); i++) {
        if (other != l && other->port == l->port && match_host_covers(listener_host(other), host) &&
            match_host_covers(listener_host(other), listener_host(l)) == wants_wider)
            return true;
    }
    return false;
}

void hosts_add_output(struct deriving *x, const struct decoded *document, const struct host *h)
{
    struct derivation *d = x->d;

    if (!document->object)
        return;
    ARRAY_PUSH(d->state->outputs, d->state->output_count, d->state->output_cap,
               (struct output){document, h});
    if (document->object->meta.kind->id == KIND_GATEWAY)
        object_list_add(&h->gateway->listeners[h->listener].gateways, &d->arena, document->object);
}

static void open_listeners(struct deriving *x, struct source *gateway)
{
    const struct gwapi_gateway *g = gateway->object->spec;

    gateway->listeners = ARENA_ARRAY(&x->d->arena, g->listeners_count, struct listener_state);
    for (size_t i = 0; i < g->listeners_count; i++) {
        const struct gwapi_listener *l = &g->listeners[i];
        const struct host own = listener_host_named(gateway, i, listener_host(l));
        const struct decoded *document = output_gateway(x, &own);

        gateway->listeners[i].problem = document->problem;
        if (l->protocol != GWAPI_TLS)
            hosts_add_output(x, document, arena_copy(&x->d->arena, &own, sizeof(own)));
        /* Without routes, its requests must not fall to a wider listener. HTTPS has a server. */
        if (document->object && l->protocol != GWAPI_HTTPS &&
            has_sibling(gateway, l, own.name, true))
            (void)host_for(x, own);
    }
}

static bool is_attached(const struct listener_state *state, const struct source *route,
                        struct str host)
{
    for (const struct attachment *t = state->attachments; t && t->route == route; t = t->next) {
        if (str_eq(t->host, host))
            return true;
    }
    return false;
}

static void attach_to_listener(struct deriving *x, const struct source *gateway, size_t index,
                               struct member m)
{
    const struct gwapi_listener *l = listener_at(gateway, index);
    struct listener_state *state = &gateway->listeners[index];
    struct str host;

    state->route_count += !state->attachments || state->attachments->route != m.route;
    for (size_t i = 0; listener_next_host(l, m.route->object, &i, &host);) {
        const struct attachment t = {m.route, host,
                                     state->problem.n == 0 && !has_sibling(gateway, l, host, false),
                                     state->attachments};

        if (is_attached(state, m.route, host))
            continue;
        state->attachments = arena_copy(&x->d->arena, &t, sizeof(t));
        if (t.is_served)
            add_member(x, host_for(x, listener_host_named(gateway, index, host)), m);
    }
}

/* Return the redirect of the nearest wildcard of the listener that has one, or NULL. */
static const struct member *find_wider_redirect(struct deriving *x, const struct host *h)
{
    struct str rest = h->name, label;

    while (rest.n > 0) {
        const struct host *wider;

        if (!str_cut(&rest, '.', &label))
            rest = STR("");
        wider = find_host(x, listener_host_named(h->gateway, h->listener,
                                                 arena_printf(&x->d->arena, "*%s%.*s",
                                                              rest.n ? "." : "", STR_ARG(rest))));
        if (wider && wider->redirect.fallback && wider != h)
            return &wider->redirect;
    }
    return NULL;
}

static bool is_served_by_https(struct deriving *x, const struct host *h)
{
    const struct gwapi_listener *l;

    for (size_t i = 0; (l = listener_at(h->gateway, i)); i++) {
        if (l->protocol == GWAPI_HTTPS && find_host(x, listener_host_named(h->gateway, i, h->name)))
            return true;
    }
    return false;
}

/* Does a rule for all paths take every request in plaintext? */
static bool takes_all_plaintext(const struct http_rule_match *m)
{
    const bool names_scheme = m->headers_count == 1 &&
                              str_eq(m->headers->key, STR("x-forwarded-proto")) &&
                              str_eq(m->headers->value.text, STR("http"));

    return m->method.kind == MATCH_ANY && m->query_params_count == 0 &&
           (m->headers_count == 0 || names_scheme);
}

/* Note the routes that take requests from a wider host's redirect without having asked for them.
 * Returns whether none is left for it. */
static bool note_bypasses(const struct host *h, const struct member *redirect)
{
    bool takes_all = false;

    for (const struct member *m = h->first; m; m = m->next) {
        const struct virtual_service *vs = m->rules->object->spec;

        for (size_t i = 0; !m->needs_https && i < vs->http_count; i++) {
            const struct http_rule_match *match = vs->http[i].match;

            if (!m->names_listener && !vs->http[i].redirect)
                m->route->bypassed = redirect->route;
            takes_all |= m->rules->ranks[i].path == PATH_IS_ANY &&
                         match->method.kind == MATCH_ANY &&
                         match->headers_count + match->query_params_count == 0;
        }
    }
    return takes_all;
}

/* The redirect to HTTPS of the Gateway's namespace also applies to the hosts under its wildcard.
 * Where HTTPS serves the host, it goes before other namespaces' routes that name no listener. */
static void apply_redirect(struct deriving *x, struct host *h)
{
    const struct gwapi_listener *l = listener_at(h->gateway, h->listener);
    const struct member *redirect = &h->redirect;
    bool is_forced;

    if (!l || l->protocol != GWAPI_HTTP || !h->first)
        return;
    if (!redirect->fallback)
        redirect = find_wider_redirect(x, h);
    if (!redirect)
        return;
    is_forced = takes_all_plaintext(redirect->fallback->match) && is_served_by_https(x, h);
    for (struct member *m = h->first; is_forced && m; m = m->next)
        m->needs_https = !m->names_listener && !str_eq(m->route->object->meta.ns, h->ns);
    if (redirect != &h->redirect && !note_bypasses(h, redirect))
        add_member(x, h, *redirect);
}

/* ---- routes ---- */

/* A route reaches no further than its ServiceEntry, and from another namespace only its own. */
static struct str callers_of(struct derivation *d, const struct object *route,
                             const struct gwapi_parent *p)
{
    const struct object *entry = references_entry(d, route, p);
    const struct service_entry *e = entry ? entry->spec : NULL;
    struct buf words;
    struct str text;

    if (!str_eq(verdict_namespace(route, p->ns), route->meta.ns))
        return STR(".");
    if (!e || str_is_listed(e->export_to, e->export_to_count, STR("*")))
        return STR("");
    buf_init(&words, LIMIT_OBJECT_BYTES);
    for (size_t i = 0; i < e->export_to_count; i++)
        buf_printf(&words, "%s%.*s", i ? " " : "", STR_ARG(e->export_to[i]));
    text = arena_str(&d->arena, buf_str(&words));
    buf_done(&words);
    return text;
}

static void attach_in_mesh(struct deriving *x, const struct gwapi_parent *p, struct member m)
{
    const struct object *route = m.route->object;
    struct host service = {.ns = route->meta.ns, .export_to = callers_of(x->d, route, p)};
    const struct str *hosts = NULL;
    const size_t count = references_hosts(x->d, route, p, &x->d->arena, &hosts);

    for (size_t i = 0; i < count; i++) {
        service.name = arena_lower(&x->d->arena, hosts[i]);
        add_member(x, host_for(x, service), m);
    }
}

static void attach(struct deriving *x, struct source *source, const struct gwapi_parent *p)
{
    const struct object *route = source->object;
    const bool in_mesh = gwapi_parent_is_service(p);
    const struct source *gateway = parent_gateway(x->d, route, p);
    const struct member m = {.route = source,
                             .rules = translate_route(x, route, in_mesh),
                             .port = in_mesh ? p->port : 0,
                             .names_listener = p->section_name.n > 0 || p->port};
    const struct gwapi_listener *l;

    if (!m.rules->object) {
        source->problem = m.rules->problem;
        return;
    }
    if (in_mesh)
        attach_in_mesh(x, p, m);
    for (size_t i = 0; (l = listener_at(gateway, i)); i++) {
        if (listener_verdict(x->d, gateway->object, l, route, p) == PARENT_ACCEPTED)
            attach_to_listener(x, gateway, i, m);
    }
}

static void add_documents(struct deriving *x, const struct host *h)
{
    const struct gwapi_listener *l = listener_at(h->gateway, h->listener);
    const struct decoded *document;

    if (l && l->protocol == GWAPI_TLS)
        hosts_add_output(x, output_gateway(x, h), h);
    if (!h->first && (!l || l->protocol != GWAPI_HTTP))
        return;
    document = output_virtual_service(x, h);
    hosts_add_output(x, document, h);
    for (const struct member *m = h->first; m && !document->object; m = m->next)
        m->route->problem = document->problem;
}

void hosts_collect(struct deriving *x)
{
    const struct derivation *d = x->d;
    const struct map_entry *e;

    for (size_t i = 0; i < d->state->translated_count; i++) {
        if (d->state->sources[i]->object->meta.kind->id == KIND_KUBERNETES_GATEWAY)
            open_listeners(x, d->state->sources[i]);
    }
    for (size_t i = 0; i < d->state->translated_count; i++) {
        const struct object *o = d->state->sources[i]->object;
        const struct gwapi_route *route = kind_is_route(o->meta.kind->id) ? o->spec : NULL;

        for (size_t k = 0; route && !d->state->sources[i]->is_left_out && k < route->parents_count;
             k++)
            attach(x, d->state->sources[i], &route->parents[k]);
    }
    for (size_t i = 0; (e = map_each(&x->hosts, &i));) {
        apply_redirect(x, e->value);
        add_documents(x, e->value);
    }
}
