/* The Gateway of a listener, and the VirtualService that merges the routes of one host. */
#include <stdlib.h>

#include "cmd/modules/gateway_api/derive/nodes.h"
#include "cmd/modules/gateway_api/derive/parts.h"
#include "mesh/base/bounded.h"
#include "mesh/format/json.h"
#include "mesh/kinds/lent_credential.h"
#include "mesh/kinds/virtual_service.h"

/* The name for a listener, or with `host` for one of its hosts; in the mesh, for the host alone. */
static struct str name_of(const struct host *h, struct str host, struct arena *a)
{
    const struct gwapi_listener *l = listener_at(h->gateway, h->listener);
    const struct str parts[] = {l ? h->gateway->object->meta.name : STR(""), STR("/"),
                                l ? l->name : h->export_to, STR("/"), host};

    return decoded_name(parts, COUNT(parts), a);
}

/* See gateway_host_name(). */
static struct str written_host(const struct host *h, struct arena *a)
{
    const bool is_short = h->gateway && !str_has(h->name, '.') && !str_has(h->name, '*');

    return is_short ? arena_printf(a, "%.*s.", STR_ARG(h->name)) : h->name;
}

/* Rules for connections take a whole server, so a TLS listener has a Gateway for each host. */
static struct str gateway_name(const struct host *h, struct arena *a)
{
    const struct gwapi_gateway *g = h->gateway->object->spec;

    return name_of(h, g->listeners[h->listener].protocol == GWAPI_TLS ? h->name : STR(""), a);
}

/* ---- Gateways ---- */

/* A certificate that is not lent gets a name that no Credential has. */
static struct str certificate_name(struct arena *a, const struct derivation *d,
                                   const struct object *gateway, const struct gwapi_ref *r)
{
    if (str_eq(verdict_namespace(gateway, r->ns), gateway->meta.ns))
        return r->name;
    return arena_printf(a, "%s%.*s/%.*s",
                        verdict_permits_certificate(d, gateway, r) ? LENT_CREDENTIAL : "invalid://",
                        STR_ARG(r->ns), STR_ARG(r->name));
}

static void add_tls(struct arena *a, const struct derivation *d, const struct object *gateway,
                    const struct gwapi_listener *l, struct node *tls)
{
    const struct gwapi_ref *authorities = verdict_authorities(gateway->spec, l);
    const size_t count = verdict_certificate_count(l);
    struct node *names = count > 1 ? derived_list(a, tls, "credentialNames") : tls;
    struct str mode = labels_get(&l->tls->options, STR(GWAPI_TERMINATE_MODE));

    if (l->tls->mode == GWAPI_PASSTHROUGH)
        mode = STR("PASSTHROUGH");
    else if (mode.n == 0)
        mode = authorities ? STR("MUTUAL") : STR("SIMPLE");
    derived_text(a, tls, "mode", mode);
    for (size_t i = 0; i < count; i++)
        derived_text(a, names, count > 1 ? NULL : "credentialName",
                     certificate_name(a, d, gateway, &l->tls->certificates[i]));
    if (authorities)
        derived_text(a, tls, "caCertCredentialName", authorities->name);
}

static struct node *gateway_node(struct arena *a, const struct derivation *d, const struct host *h)
{
    static const char *const protocols[] = {
        [GWAPI_HTTP] = "HTTP", [GWAPI_HTTPS] = "HTTPS", [GWAPI_TLS] = "TLS", [GWAPI_TCP] = "TCP"};
    const struct gwapi_gateway *g = h->gateway->object->spec;
    const struct gwapi_listener *l = &g->listeners[h->listener];
    struct node *root = derived_document(a, NULL, "Gateway", h->ns, gateway_name(h, a));
    struct node *spec = node_get(root, STR("spec"));
    struct node *server = derived_map(a, derived_list(a, spec, "servers"), NULL);
    struct node *port = derived_map(a, server, "port");
    const struct str host = written_host(h, a);

    derived_text(a, derived_map(a, node_get(root, STR("metadata")), "annotations"),
                 GATEWAY_SCOPE_ANNOTATION, STR(GATEWAY_SCOPE_NAMESPACE));
    derived_text(a, derived_map(a, spec, "selector"), GATEWAY_NAME_LABEL,
                 h->gateway->object->meta.name);
    derived_number(a, port, "number", l->port);
    derived_text(a, port, "name", l->name);
    derived_text(a, port, "protocol", str_from(protocols[l->protocol]));
    /* "./" keeps out VirtualServices of other namespaces, which allowedRoutes does not judge. */
    derived_text(a, derived_list(a, server, "hosts"), NULL,
                 arena_printf(a, "./%.*s", STR_ARG(host)));
    if (g->addresses_count > 0 && g->addresses[0].value.n > 0)
        derived_text(a, server, "bind", g->addresses[0].value);
    if (l->tls)
        add_tls(a, d, h->gateway->object, l, derived_map(a, server, "tls"));
    return root;
}

struct decoded *output_gateway(struct deriving *x, const struct host *h)
{
    struct arena scratch;
    struct node *root;
    struct decoded *c;

    arena_init(&scratch);
    root = gateway_node(&scratch, x->d, h);
    key_begin(x, "Gateway");
    key_number(x, h->gateway->created_ms);
    json_write(root, 0, &x->key);
    c = decoded_find(x);
    if (!c)
        c = decoded_add(x, root, h->gateway->created_ms, &scratch);
    arena_done(&scratch);
    return c;
}

/* ---- the order of HTTP rules ---- */

struct ranked {
    const struct member *member;
    const struct http_rule *rule;
    const struct rule_rank *rank;
    size_t member_index, position;
};

static int more_first(size_t a, size_t b)
{
    return (a < b) - (a > b);
}

/* Source: the Gateway API's reference, HTTPRouteRule.matches. `position` follows the age. */
static int compare_ranked(const void *x, const void *y)
{
    const struct ranked *a = x, *b = y;
    const struct http_rule_match *p = a->rule->match, *q = b->rule->match;
    const int orders[] = {
        more_first(!a->member->fallback, !b->member->fallback),
        -more_first(a->rank->path, b->rank->path),
        more_first(a->rank->path_bytes, b->rank->path_bytes),
        more_first(p->method.kind != MATCH_ANY, q->method.kind != MATCH_ANY),
        more_first(p->headers_count, q->headers_count),
        more_first(p->query_params_count, q->query_params_count),
        -more_first(a->position, b->position),
    };
    size_t i = 0;

    while (i + 1 < COUNT(orders) && orders[i] == 0)
        i++;
    return orders[i];
}

bool output_is_https_redirect(const struct host *h, const struct http_rule *rule)
{
    const struct http_redirect *to = rule->redirect;

    return to && str_eq(to->scheme, STR("https")) && to->uri.n + to->prefix_rewrite.n == 0 &&
           (to->authority.n == 0 || str_eq_nocase(to->authority, h->name));
}

/* A match that names the scheme itself stays as it is. */
static void require_scheme(struct arena *a, struct http_rule_match *m, struct str scheme)
{
    const struct named_match added = {STR("x-forwarded-proto"),
                                      {.kind = MATCH_EXACT, .text = scheme}};
    const size_t room = m->headers_count + 1;
    struct named_match *headers = ARENA_ARRAY(a, room, struct named_match);

    for (size_t i = 0; i < m->headers_count; i++) {
        if (str_eq(m->headers[i].key, added.key))
            return;
        headers[i] = m->headers[i];
    }
    NEXT_SLOT(headers, m->headers_count, room) = added;
    m->headers = headers;
}

static struct http_rule rule_for_member(struct arena *a, const struct host *h,
                                        const struct ranked *r)
{
    const struct gwapi_listener *l = listener_at(h->gateway, h->listener);
    const bool may_loop = l && l->protocol == GWAPI_HTTP && output_is_https_redirect(h, r->rule);
    struct http_rule rule = *r->rule;

    if (r->member->port == 0 && !may_loop && !r->member->needs_https)
        return rule;
    rule.match = arena_copy(a, rule.match, sizeof(*rule.match));
    rule.match->port = r->member->port;
    if (may_loop) /* what came to a trusted proxy by HTTPS would come back in the same way */
        require_scheme(a, rule.match, STR("http"));
    else if (r->member->needs_https) /* from a trusted proxy that ends TLS */
        require_scheme(a, rule.match, STR("https"));
    return rule;
}

static void merge_http(struct decoded *c, const struct host *h, struct arena *scratch)
{
    struct virtual_service *vs = c->object->spec;
    size_t count = 0, index = 0;
    struct ranked *all;

    for (const struct member *m = h->first; m; m = m->next)
        count += ((const struct virtual_service *)m->rules->object->spec)->http_count;
    all = ARENA_ARRAY(scratch, count + 1, struct ranked);
    count = 0;
    for (const struct member *m = h->first; m; m = m->next, index++) {
        const struct virtual_service *own = m->rules->object->spec;

        for (size_t i = 0; i < own->http_count; i++) {
            all[count] = (struct ranked){m, &own->http[i], &m->rules->ranks[i], index, count};
            count += !m->fallback || m->fallback == &own->http[i];
        }
    }
    qsort(all, count, sizeof(*all), compare_ranked);
    vs->http = count ? ARENA_ARRAY(&c->arena, count, struct http_rule) : NULL;
    vs->http_count = c->origin_counts[DERIVED_HTTP] = count;
    c->origins[DERIVED_HTTP] = ARENA_ARRAY(&c->arena, count + 1, struct rule_origin);
    for (size_t i = 0; i < count; i++) {
        vs->http[i] = rule_for_member(&c->arena, h, &all[i]);
        c->origins[DERIVED_HTTP][i] = (struct rule_origin){all[i].member_index, all[i].rank->rule};
    }
}

/* ---- rules for connections ---- */

/* Where a listener ends TLS, the connections go by tcp rules. */
static enum derived_rules list_of(const struct host *h, const struct member *m)
{
    const struct gwapi_listener *l = listener_at(h->gateway, h->listener);

    if (route_is_http(m->route->object))
        return DERIVED_HTTP;
    if (l)
        return l->tls && l->tls->mode == GWAPI_PASSTHROUGH ? DERIVED_TLS : DERIVED_TCP;
    return m->route->object->meta.kind->id == KIND_TLS_ROUTE ? DERIVED_TLS : DERIVED_TCP;
}

static struct l4_rule *merge_l4(struct decoded *c, const struct host *h, enum derived_rules list)
{
    const struct virtual_service *vs = c->object->spec;
    size_t *count = &c->origin_counts[list], index = 0;
    struct l4_rule *rules = NULL;

    for (const struct member *m = h->first; m; m = m->next, index++) {
        const struct l4_match match = {.node = vs->node,
                                       .sni_hosts = list == DERIVED_TLS ? vs->hosts : NULL,
                                       .sni_hosts_count = list == DERIVED_TLS,
                                       .port = m->port};

        if (list_of(h, m) != list)
            continue;
        if (!rules) {
            rules = ARENA_ARRAY(&c->arena, h->member_count, struct l4_rule);
            c->origins[list] = ARENA_ARRAY(&c->arena, h->member_count, struct rule_origin);
        }
        rules[*count] = *((const struct virtual_service *)m->rules->object->spec)->tcp;
        if (match.sni_hosts || match.port) {
            rules[*count].match = arena_copy(&c->arena, &match, sizeof(match));
            rules[*count].match_count = 1;
        }
        NEXT_SLOT(c->origins[list], *count, h->member_count).member = index;
    }
    return rules;
}

/* ---- VirtualServices ---- */

/* The document of a host without routes. */
static struct node *virtual_service_node(struct arena *a, const struct host *h)
{
    struct node *root = derived_document(a, NULL, "VirtualService", h->ns, name_of(h, h->name, a));
    struct node *spec = node_get(root, STR("spec"));
    struct node *rule = derived_map(a, derived_list(a, spec, "http"), NULL);
    struct str callers = h->gateway ? STR(".") : h->export_to, ns;

    derived_number(a, derived_map(a, rule, "directResponse"), "status", 404);
    derived_text(a, derived_list(a, spec, "hosts"), NULL, written_host(h, a));
    if (h->gateway)
        derived_text(a, derived_list(a, spec, "gateways"), NULL, gateway_name(h, a));
    if (callers.n > 0)
        derived_list(a, spec, "exportTo");
    while (callers.n > 0 && str_next(&callers, ' ', &ns))
        derived_text(a, spec->last, NULL, ns);
    return root;
}

static void merge(struct decoded *c, const struct host *h, struct arena *scratch)
{
    struct virtual_service *vs = c->object->spec;

    c->routes = ARENA_ARRAY(&c->arena, h->member_count, struct decoded *);
    for (const struct member *m = h->first; m; m = m->next) {
        NEXT_SLOT(c->routes, c->route_count, h->member_count) = m->rules;
        m->rules->refs++;
    }
    merge_http(c, h, scratch);
    vs->tls = merge_l4(c, h, DERIVED_TLS);
    vs->tls_count = c->origin_counts[DERIVED_TLS];
    vs->tcp = merge_l4(c, h, DERIVED_TCP);
    vs->tcp_count = c->origin_counts[DERIVED_TCP];
}

struct decoded *output_virtual_service(struct deriving *x, const struct host *h)
{
    const int64_t created_ms = h->first ? h->first->route->created_ms : h->gateway->created_ms;
    const struct gwapi_listener *l = listener_at(h->gateway, h->listener);
    struct arena scratch;
    struct decoded *c;

    key_begin(x, "VirtualService");
    key_text(x, h->ns);
    key_text(x, h->name);
    key_text(x, h->export_to);
    key_number(x, created_ms);
    key_text(x, l ? h->gateway->object->meta.name : STR(""));
    key_text(x, l ? l->name : STR(""));
    key_number(x, l ? (int64_t)l->protocol : -1);
    for (const struct member *m = h->first; m; m = m->next) {
        key_text(x, (struct str){(const char *)m->rules->digest, HASH_BYTES});
        key_number(x, list_of(h, m));
        key_number(x, m->port);
        key_number(x, m->fallback != NULL);
        key_number(x, m->needs_https);
    }
    c = decoded_find(x);
    if (c)
        return c;
    arena_init(&scratch);
    c = decoded_add(x, virtual_service_node(&scratch, h), created_ms, &scratch);
    if (c->object && h->first)
        merge(c, h, &scratch);
    arena_done(&scratch);
    return c;
}
