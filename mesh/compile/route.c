/* VirtualServices become routes: what a rule matches, where it sends, when it tries again. Rules
 * that configuration alone decides against (port, source, gateway) leave no route behind. */
#include "mesh/compile/parts.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/compile/compile.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/protection.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/snapshot/retry_word.h"

#define RETRY_ATTEMPTS   2 /* as in Istio */
#define RETRY_BACKOFF_MS 25
/* Without a policy, only a call that no application has seen is repeated. */
#define RETRY_UNSEEN     (RETRY_CONNECT_FAILURE | RETRY_REFUSED_STREAM | RETRY_STATUS_CODES)
#define RETRY_DEFAULT_ON (RETRY_UNSEEN | RETRY_GRPC_UNAVAILABLE | RETRY_GRPC_CANCELLED) /* Istio's */

/* ---- where rules hold ---- */

static const struct str mesh_gateway[] = {STR_INIT("mesh")};

struct route_scope compile_mesh_place(const struct compiler *b, uint16_t port)
{
    return (struct route_scope){port, mesh_gateway, 1, b->ns, b->labels};
}

bool compile_names_place(struct compiler *b, const struct str *refs, size_t count, struct str own_ns,
                         const struct route_scope *p)
{
    for (size_t i = 0; i < count; i++) {
        if (compile_has_export(p->gateways, p->gateway_count, model_gateway_ref(&b->tmp, refs[i], own_ns)))
            return true;
    }
    return false;
}

static bool is_from(struct compiler *b, const struct route_scope *p, const struct labels *source, struct str source_ns)
{
    if (source->count > 0)
        reuse_read(b->reuse, FACT_LABELS, STR_NONE);
    return (source_ns.n == 0 || str_eq(source_ns, p->ns)) && labels_match(p->labels, source);
}

/* As Istio decides about HTTP: where a match names gateways, who calls does not count. */
static bool http_holds_here(struct compiler *b, const struct route_scope *p, const struct object *o, const struct http_rule_match *m)
{
    if (m->port && m->port != p->port)
        return false;
    if (m->gateways_count > 0)
        return compile_names_place(b, m->gateways, m->gateways_count, o->meta.ns, p);
    return is_from(b, p, &m->source_labels, m->source_namespace);
}

/* About anything else all conditions hold together. */
static bool holds_here(struct compiler *b, const struct route_scope *p, const struct object *o, const struct l4_match *m)
{
    if (m->port && m->port != p->port)
        return false;
    if (m->gateways_count > 0 && !compile_names_place(b, m->gateways, m->gateways_count, o->meta.ns, p))
        return false;
    return is_from(b, p, &m->source_labels, m->source_namespace);
}

/* ---- HTTP ---- */

static void fill_string(struct vhost_builder *v, const struct object *o, const struct match_string *from, bool nocase,
                        struct match_string *to)
{
    struct err err;

    to->kind = from->kind;
    to->text = arena_str(&v->vhost->part.arena, from->text);
    if (from->kind != MATCH_REGEX)
        return;
    to->regex = nocase ? regex_new_nocase(from->text, &err) : regex_new(from->text, &err);
    if (!to->regex)
        findings_add(v->b->f, FIND_VALUE, SEVERITY_ERROR, "%s", err.text)->object =
            compile_object_name(v->b, o);
}

void compile_match(struct vhost_builder *v, const struct object *o, const struct match_string *from, struct match_string *to)
{
    fill_string(v, o, from, false, to);
}

/* Names of hosts have no case: heads hold them in lower case. */
static void fill_host_match(struct vhost_builder *v, const struct object *o, const struct match_string *from,
                            struct match_string *to)
{
    fill_string(v, o, from, true, to);
    if (from->kind != MATCH_REGEX)
        to->text = arena_lower(&v->vhost->part.arena, from->text);
}

/* withoutHeaders takes an absent header for an empty one, if it names a value (Istio sets
 * treat_missing_header_as_empty): where that covers the empty value, an absent header must not pass, so the header has
 * to be there as well. */
static bool covers_empty(const struct match_string *m)
{
    return m->kind != MATCH_PRESENT && m->kind != MATCH_ANY && match_string(m, STR(""), false) == MATCH_YES;
}

/* "@request.auth.claims.a.b" and "@request.auth.claims[a][b]" are one claim: "a][b". */
static struct str claim_of(struct arena *a, struct str name)
{
    struct str path = common_claim(name), item;
    struct buf b;

    if (path.n == 0 || path.p[0] == '[')
        return arena_str(a, str_sub(path, 1, path.n > 1 ? path.n - 2 : 0));
    buf_init(&b, 3 * path.n);
    path = str_sub(path, 1, path.n);
    while (str_next(&path, '.', &item)) {
        buf_adds(&b, b.n ? "][" : "");
        buf_add(&b, item);
    }
    path = arena_str(a, buf_str(&b));
    buf_done(&b);
    return path;
}

static void add_headers(struct vhost_builder *v, const struct object *o, const struct named_match *list,
                        size_t count, bool negate, struct route_match *m)
{
    struct arena *a = &v->vhost->part.arena;

    for (size_t i = 0; i < count; i++) {
        struct header_match *h = &m->headers[m->header_count++];

        h->name = arena_lower(a, list[i].key);
        h->claim = claim_of(a, list[i].key);
        h->negate = negate;
        if (str_eq(h->name, STR(":authority")) || str_eq(h->name, STR("host")))
            fill_host_match(v, o, &list[i].value, &h->value);
        else
            compile_match(v, o, &list[i].value, &h->value);
        if (negate && h->claim.n == 0 && covers_empty(&h->value))
            m->headers[m->header_count++] =
                (struct header_match){.name = h->name, .value = {.kind = MATCH_PRESENT}};
    }
}

/* An expression that tells the cases apart stays as it is, such as one that refuses capitals. */
static bool may_ignore_case(struct str regex)
{
    bool has_letter = false;

    for (size_t i = 0; i < regex.n; i++) {
        const struct str rest = str_sub(regex, i, regex.n);

        if ((rest.p[0] >= 'A' && rest.p[0] <= 'Z') || str_starts(rest, STR("[:")) ||
            (str_starts(rest, STR("[^")) && !str_starts(rest, STR("[^/]"))))
            return false;
        has_letter = has_letter || (rest.p[0] >= 'a' && rest.p[0] <= 'z');
    }
    return has_letter && !str_contains(regex, "\\p") && !str_contains(regex, "\\x");
}

/* Applications may ignore the case of a path, so a rule that refuses a client does too. */
static void fill_path(struct vhost_builder *v, const struct object *o, const struct http_rule *rule,
                      const struct http_rule_match *from, struct route_match *to)
{
    const bool refuses = protection_rule_refuses(rule) &&
                         !(rule->direct_response && rule->direct_response->status >= 500);
    struct match_string uri = from->uri;

    if (refuses && uri.kind == MATCH_REGEX && may_ignore_case(uri.text))
        uri.text = arena_printf(&v->b->tmp, "(?i)%.*s", STR_ARG(uri.text));
    compile_match(v, o, &uri, &to->path);
    to->path_nocase = from->ignore_uri_case ||
                      (refuses && (uri.kind == MATCH_EXACT || uri.kind == MATCH_PREFIX));
}

static void fill_match(struct vhost_builder *v, const struct object *o, const struct http_rule *rule,
                       const struct http_rule_match *from, struct route_match *to)
{
    struct arena *a = &v->vhost->part.arena;

    fill_path(v, o, rule, from, to);
    compile_match(v, o, &from->method, &to->method);
    compile_match(v, o, &from->scheme, &to->scheme);
    fill_host_match(v, o, &from->authority, &to->authority);
    to->headers = ARENA_ARRAY(a, from->headers_count + 2 * from->without_headers_count + 1,
                              struct header_match);
    add_headers(v, o, from->headers, from->headers_count, false, to);
    add_headers(v, o, from->without_headers, from->without_headers_count, true, to);
    to->queries = ARENA_ARRAY(a, from->query_params_count + 1, struct query_match);
    for (size_t i = 0; i < from->query_params_count; i++) {
        to->queries[i].name = arena_str(a, from->query_params[i].key);
        compile_match(v, o, &from->query_params[i].value, &to->queries[i].value);
        to->query_count++;
    }
}

/* A list given replaces the default one; a status in it implies retriable-status-codes. */
static void fill_retry_on(struct arena *a, struct str list, struct retry_policy *out)
{
    uint16_t *codes = ARENA_ARRAY(a, list.n / 2 + 1, uint16_t);
    struct str word;
    uint64_t code;

    out->on = 0;
    out->codes = codes;
    while (str_next(&list, ',', &word)) {
        word = str_trim(word);
        if (str_uint(word, 100, 599, &code)) {
            codes[out->code_count++] = (uint16_t)code;
            out->on |= RETRY_STATUS_CODES;
        } else {
            out->on |= retry_word(word); /* the schema refused words that are not there */
        }
    }
}

/* Without one of its own a rule has the mesh's. */
static void fill_retry(const struct compiler *b, struct arena *a, const struct http_retry *from, struct retry_policy *out)
{
    *out = (struct retry_policy){.attempts = RETRY_ATTEMPTS,
                                 .on = RETRY_UNSEEN,
                                 .backoff_base_ms = RETRY_BACKOFF_MS,
                                 .avoid_previous = AVOID_UNLESS_HASHED};
    if (!from && b->mesh)
        from = b->mesh->retry_policy;
    if (!from)
        return;
    out->on = RETRY_DEFAULT_ON;
    out->attempts = from->attempts > 0 ? (uint32_t)from->attempts : 0;
    out->is_off = out->attempts == 0;
    out->per_try_timeout_ms = compile_ms_or(from->per_try_timeout_ns, 0);
    out->backoff_base_ms = compile_ms_or(from->backoff_ns, RETRY_BACKOFF_MS);
    out->waits_base = from->backoff_ns > 0;
    out->goes_remote = from->retry_remote_localities;
    if (from->has_retry_ignore_previous_hosts)
        out->avoid_previous = from->retry_ignore_previous_hosts ? AVOID_ALWAYS : AVOID_NEVER;
    if (from->retry_on.n)
        fill_retry_on(a, from->retry_on, out);
    out->awaits_endpoint = (out->on & RETRY_CONNECT_FAILURE) != 0;
}

void compile_inbound_retry(struct retry_policy *out)
{
    *out = (struct retry_policy){.attempts = RETRY_ATTEMPTS,
                                 .on = RETRY_RESET_BEFORE_REQUEST,
                                 .backoff_base_ms = RETRY_BACKOFF_MS};
}

struct route *compile_new_route(struct vhost_builder *v)
{
    struct compiler *b = v->b;

    if (v->cap == 0) {
        v->routes = b->spare_routes;
        v->cap = b->spare_route_cap;
        b->spare_route_cap = 0;
    }
    v->routes = compile_room(&b->tmp, v->routes, v->count, &v->cap, sizeof(struct route));
    memset(&v->routes[v->count], 0, sizeof(struct route));
    return &v->routes[v->count++];
}

static void add_route(struct vhost_builder *v, const struct sourced_rule *source, const struct http_rule_match *match,
                      const struct route_scope *p)
{
    const struct object *o = source->from;
    const struct http_rule *rule = source->rule;
    struct arena *a = &v->vhost->part.arena;
    struct route *r = compile_new_route(v);

    r->name = match && match->name.n
                  ? arena_printf(a, "%.*s.%.*s", STR_ARG(rule->name), STR_ARG(match->name))
                  : arena_str(a, rule->name);
    r->rule = arena_str(a, rule->name);
    r->document = object_label(a, &o->meta);
    r->document_rule = source->number;
    r->is_challenge = o->meta.created_ms == CREDENTIAL_CHALLENGE_CREATED_MS;
    if (match)
        fill_match(v, o, rule, match, &r->match);
    compile_action(v, o, rule, p->port, r);
    r->timeout_ms = compile_ms_or(rule->timeout_ns, 0);
    r->body_bytes_max = rule->max_request_bytes;
    fill_retry(v->b, a, rule->retries, &r->retry);
}

bool compile_is_catch_all(const struct route *r)
{
    const struct route_match *m = &r->match;
    bool any_path = m->path.kind == MATCH_ANY ||
                    (m->path.kind == MATCH_PREFIX && str_eq(m->path.text, STR("/"))) ||
                    (m->path.kind == MATCH_REGEX && str_eq(m->path.text, STR(".*")));

    return any_path && m->header_count == 0 && m->query_count == 0 && m->method.kind == MATCH_ANY &&
           m->scheme.kind == MATCH_ANY && m->authority.kind == MATCH_ANY;
}

/* The routes that one VirtualService contributes here, up to its first catch-all: what follows that
 * is dead. */
void compile_add_routes(struct vhost_builder *v, const struct rules *rules, const struct route_scope *p)
{
    for (size_t i = 0; i < rules->http_count; i++) {
        const struct http_rule *rule = rules->http[i].rule;

        if (rule->match_count == 0) {
            add_route(v, &rules->http[i], NULL, p);
            return;
        }
        for (size_t k = 0; k < rule->match_count; k++) {
            const struct http_rule_match *m = &rule->match[k];

            if (!http_holds_here(v->b, p, rules->object, m))
                continue;
            add_route(v, &rules->http[i], m, p);
            if (compile_is_catch_all(&v->routes[v->count - 1]))
                return;
        }
    }
}

const struct rules *compile_http_rules_at(struct compiler *b, const struct host_rules *list, const struct route_scope *p)
{
    for (; list; list = list->next) {
        const struct rules *rules = list->rules;

        for (size_t i = 0; i < rules->http_count; i++) {
            const struct http_rule *rule = rules->http[i].rule;
            bool holds = rule->match_count == 0;

            for (size_t k = 0; k < rule->match_count && !holds; k++)
                holds = http_holds_here(b, p, rules->object, &rule->match[k]);
            if (holds)
                return rules;
        }
    }
    return NULL;
}

void compile_add_default_route(struct vhost_builder *v, const struct service *s, uint16_t port)
{
    struct arena *a = &v->vhost->part.arena;
    struct route *r = compile_new_route(v);

    r->name = STR("default");
    r->clusters = ARENA_NEW(a, struct weighted_cluster);
    r->clusters[0].cluster =
        compile_cluster_name(a, port, STR_NONE, arena_lower(&v->b->tmp, s->fqdn));
    r->clusters[0].weight = 1;
    r->cluster_count = 1;
    r->weight_total = 1;
    fill_retry(v->b, a, NULL, &r->retry);
}

void compile_add_pending_route(struct vhost_builder *v, const struct service *s)
{
    struct route *r = compile_new_route(v);

    r->name = STR("default");
    r->action = ROUTE_PENDING;
    v->vhost->service = arena_str(&v->vhost->part.arena, s->key);
}

/* ---- TCP ---- */

static void fill_subnets(struct arena *a, const struct l4_match *m, struct tcp_route *r)
{
    r->subnets = ARENA_ARRAY(a, m->destination_subnets_count + 1, struct cidr);
    for (size_t i = 0; i < m->destination_subnets_count; i++) {
        if (cidr_parse(m->destination_subnets[i], &r->subnets[r->subnet_count]))
            r->subnet_count++;
    }
}

static struct tcp_route *new_tcp_route(struct tcp_filling *t)
{
    t->routes = compile_room(&t->b->tmp, t->routes, t->count, &t->cap, sizeof(struct tcp_route));
    t->routes[t->count] = (struct tcp_route){0};
    return &t->routes[t->count++];
}

static void add_tcp_route(struct tcp_filling *t, const struct rules *rules,
                          const struct l4_rule *rule, const struct l4_match *m,
                          const struct route_scope *p)
{
    struct arena *a = &t->listener->part.arena;
    struct tcp_route *r = new_tcp_route(t);
    struct targets to;

    compile_targets(t->b, a, rule->route, rule->route_count, &rules->object->meta, p->port, &to);
    r->name = arena_str(a, rules->object->meta.name);
    r->clusters = to.clusters;
    r->cluster_count = to.count;
    r->weight_total = to.total;
    if (m)
        fill_subnets(a, m, r);
    if (to.pending.n && t->pending.n == 0)
        t->pending = to.pending;
    t->is_closed = r->subnet_count == 0;
}

/* Server names are alternatives; "*" is any that is given. */
static void fill_names(struct arena *a, const struct l4_match *m, struct tcp_route *r)
{
    r->server_names = ARENA_ARRAY(a, m->sni_hosts_count + 1, struct str);
    for (size_t i = 0; i < m->sni_hosts_count; i++)
        r->server_names[r->server_name_count++] = arena_lower(a, gateway_host_name(m->sni_hosts[i]));
}

bool compile_add_tls_routes(struct tcp_filling *t, const struct rules *rules, const struct route_scope *p)
{
    bool any = false;

    for (size_t i = 0; i < rules->spec->tls_count; i++) {
        const struct l4_rule *rule = &rules->spec->tls[i];

        for (size_t k = 0; k < rule->match_count; k++) {
            const struct l4_match *m = &rule->match[k];

            if (!holds_here(t->b, p, rules->object, m))
                continue;
            add_tcp_route(t, rules, rule, m, p);
            fill_names(&t->listener->part.arena, m, &t->routes[t->count - 1]);
            t->listener->reads_sni = any = true;
            t->is_closed = false;
        }
    }
    return any;
}

void compile_add_tcp_routes(struct tcp_filling *t, const struct rules *rules, const struct route_scope *p)
{
    for (size_t i = 0; i < rules->spec->tcp_count && !t->is_closed; i++) {
        const struct l4_rule *rule = &rules->spec->tcp[i];

        if (rule->match_count == 0)
            add_tcp_route(t, rules, rule, NULL, p);
        for (size_t k = 0; k < rule->match_count && !t->is_closed; k++) {
            const struct l4_match *m = &rule->match[k];

            if (holds_here(t->b, p, rules->object, m))
                add_tcp_route(t, rules, rule, m, p);
        }
    }
}

void compile_add_plain_tcp_route(struct tcp_filling *t, struct str name, struct str cluster)
{
    struct arena *a = &t->listener->part.arena;
    struct tcp_route *r = new_tcp_route(t);

    r->name = arena_str(a, name);
    r->clusters = ARENA_NEW(a, struct weighted_cluster);
    r->clusters[0].cluster = arena_str(a, cluster);
    r->clusters[0].weight = 1;
    r->cluster_count = 1;
    r->weight_total = 1;
    t->is_closed = true;
}

/* A listener has room for so many routes, so that the next service can add its own in place. */
static size_t tcp_room(size_t count)
{
    size_t room = 1;

    while (room < count)
        room *= 2;
    return room;
}

void compile_tcp_end(struct tcp_filling *t)
{
    struct listener *l = t->listener;

    if (!l->tcp || t->routes != l->tcp) {
        l->tcp = ARENA_ARRAY(&l->part.arena, tcp_room(t->count), struct tcp_route);
        if (t->count)
            memcpy(l->tcp, t->routes, t->count * sizeof(struct tcp_route));
    }
    l->tcp_count = t->count;
}

bool compile_shares_by_name(const struct listener *l, const struct service_port *port)
{
    return !l->is_bound && (l->block_bits || addr_is_any(&l->at)) && app_is_tls(port->protocol);
}

void compile_keep_tcp_routes(struct tcp_filling *t)
{
    const struct listener *l = t->listener;

    if (l->tcp_count == 0)
        return;
    t->routes = l->tcp;
    t->count = l->tcp_count - 1;
    t->cap = tcp_room(l->tcp_count);
}

/* This name goes to the service; all others are unknown. */
static void close_by_name(struct tcp_filling *t, struct str fqdn, struct str cluster)
{
    struct arena *a = &t->listener->part.arena;

    if (!t->is_closed) {
        struct tcp_route *r;

        compile_add_plain_tcp_route(t, STR("default"), cluster);
        r = &t->routes[t->count - 1];
        r->server_names = ARENA_NEW(a, struct str);
        r->server_names[r->server_name_count++] = arena_str(a, fqdn);
    }
    compile_unknown_tcp(t);
    t->listener->reads_sni = true;
}

/* Returns true if it has added rules for server names. */
static bool add_l4_routes(struct tcp_filling *t, const struct rules *rules, const struct service_port *port, const struct route_scope *p)
{
    if (app_is_tls(port->protocol))
        return compile_add_tls_routes(t, rules, p);
    compile_add_tcp_routes(t, rules, p);
    return false;
}

/* One host of a VirtualService that is no service. */
struct unserved {
    const struct rules *rules;
    struct str host;
};

struct rules_below {
    struct compiler *b;
    struct str wildcard;
    const struct rules **list;
    size_t count, cap;
};

static void index_unserved(struct compiler *b)
{
    for (const struct rules *r = b->rules; r < b->rules + b->rules_count; r++) {
        for (size_t i = 0; r->is_for_mesh && i < r->spec->hosts_count; i++) {
            const struct unserved one = {r, r->hosts[i]};

            if (!compile_has_service(b, one.host))
                host_index_add(&b->unserved, one.host, arena_copy(&b->tmp, &one, sizeof(one)));
        }
    }
    b->has_unserved = true;
}

static void add_if_below(void *arg, void *value)
{
    struct rules_below *x = arg;
    const struct unserved *one = value;

    if (!match_host_covers(x->wildcard, one->host))
        return;
    x->list = compile_room(&x->b->tmp, x->list, x->count, &x->cap, sizeof(const struct rules *));
    x->list[x->count++] = one->rules;
}

static int by_precedence(const void *x, const void *y)
{
    const struct rules *const *a = x, *const *b = y;

    return (*a > *b) - (*a < *b);
}

/* As in Istio, a wildcard's connections also follow the rules for names below it that are no services themselves. */
static bool add_routes_below(struct tcp_filling *t, struct str wildcard, const struct service_port *port, const struct route_scope *p)
{
    struct rules_below x = {.b = t->b, .wildcard = wildcard};
    bool has_names = false;

    reuse_forbid(t->b->reuse);
    if (!t->b->has_unserved)
        index_unserved(t->b);
    host_index_each(&t->b->unserved, wildcard, add_if_below, &x);
    if (x.count > 1)
        qsort(x.list, x.count, sizeof(const struct rules *), by_precedence);
    for (size_t i = 0; i < x.count; i++) {
        if (i == 0 || x.list[i] != x.list[i - 1])
            has_names |= add_l4_routes(t, x.list[i], port, p);
    }
    return has_names;
}

/* Rules for TLS are for ports of TLS, those for TCP for all others; with the former, a name that none wants is refused. */
void compile_service_tcp(struct compiler *b, struct listener *l, const struct service *s,
                         const struct service_port *port)
{
    struct tcp_filling t = {.b = b, .listener = l};
    struct str fqdn = arena_lower(&b->tmp, s->fqdn), cluster = compile_cluster_name(&b->tmp, port->number, STR_NONE, fqdn);
    struct route_scope place = compile_mesh_place(b, port->number);
    bool has_names = false;

    compile_keep_tcp_routes(&t);
    for (const struct host_rules *h = compile_rules_for(b, fqdn); h; h = h->next)
        has_names |= add_l4_routes(&t, h->rules, port, &place);
    if (str_starts(fqdn, STR("*")))
        has_names |= add_routes_below(&t, fqdn, port, &place);
    t.is_closed |= has_names;
    if (s->is_named || compile_shares_by_name(l, port))
        close_by_name(&t, fqdn, cluster);
    else if (!t.is_closed)
        compile_add_plain_tcp_route(&t, STR("default"), cluster);
    compile_tcp_end(&t);
    if (t.pending.n) { /* a destination is not complete yet: connections wait for it */
        l->is_pending = true;
        l->service = t.pending;
    }
}
