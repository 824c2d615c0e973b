/* What a filter chain grants, as rules of coverage.h, and whether a later chain grants less. Where
 * that is in doubt, it does.
 *
 *     callers   {"allow": [RULES...], "deny": RULES, "tokens": RULES, "readsTokens": true}
 *     routes    {"scope": CLAUSE, "hosts": {HOST: RULES}, "services": {FQDN:PORT: RULES}} */
#include "cmd/modules/envoy/translate/coverage.h"
#include "cmd/modules/envoy/translate/piece.h"
#include "mesh/base/xxh64.h"
#include "mesh/format/json.h"
#include "mesh/snapshot/tls_rules.h"

static struct node *add_member(struct arena *a, struct node *map, struct str key,
                               enum node_kind kind)
{
    struct node *member = node_new(a, kind);

    node_set(map, key, member);
    return member;
}

static struct node *add_rules(struct arena *a, struct node *sets)
{
    node_append(sets, node_new(a, NODE_LIST));
    return sets->last;
}

static void add_exact(struct arena *a, struct node *clause, struct str subject, struct str text)
{
    coverage_add_value(a, coverage_add_condition(a, clause, subject), PATTERN_EXACT, text);
}

/* Without any, all are accepted. */
static void add_words(struct arena *a, struct node *clause, struct str subject, struct str words)
{
    struct node *values = words.n ? coverage_add_condition(a, clause, subject) : NULL;

    for (struct str one; str_next(&words, ' ', &one);)
        coverage_add_value(a, values, PATTERN_EXACT, one);
}

struct str envoy_digest(struct arena *a, struct str text)
{
    return arena_printf(a, "%016llx", (unsigned long long)xxh64(text, 0));
}

struct str envoy_digest_of_tree(struct arena *a, const struct node *n)
{
    struct buf text;
    struct str digest;

    buf_init(&text, SIZE_MAX / 2);
    json_write(n, 0, &text);
    digest = envoy_digest(a, buf_str(&text));
    buf_done(&text);
    return digest;
}

/* ---- callers ---- */

static bool reads_tokens(const struct authorization_rule *r)
{
    for (const struct clause_group *g = r->groups; g < r->groups + r->group_count; g++) {
        for (const struct clause *c = g->clauses; c < g->clauses + g->count; c++) {
            for (size_t i = 0; i < c->count; i++) {
                if (attribute_scope(c->conditions[i].attribute.id) == SCOPE_TOKEN)
                    return true;
            }
        }
    }
    return false;
}

/* A CUSTOM rule refuses what its provider refuses, which is one more condition. */
static void add_set(struct arena *a, struct node *callers, const struct policy_set *set,
                    struct str provider)
{
    struct node *rules = set->action == POLICY_ALLOW ? add_rules(a, node_path(callers, "allow"))
                                                     : node_path(callers, "deny");

    for (size_t i = 0; i < set->rule_count; i++) {
        node_append(rules, coverage_of_policy(a, &set->rules[i]));
        if (provider.n > 0)
            add_exact(a, add_rules(a, add_rules(a, rules->last)), STR("refused by"), provider);
        if (reads_tokens(&set->rules[i]) && !node_is_true(callers, "readsTokens"))
            node_set(callers, STR("readsTokens"), node_bool(a, true));
    }
}

static bool is_enforced(const struct policy_set *set, bool is_tcp)
{
    return set->is_tcp == is_tcp && !set->is_dry_run && set->action != POLICY_AUDIT;
}

/* Each key counts by itself, so that a further one takes nothing away. */
static void add_keys(struct arena *a, struct node *values, const struct token_rule *r)
{
    struct err ignored; /* the text then counts as one key */
    struct node *set = NULL;

    if (r->keys.n == 0 || json_read(r->keys, a, &set, &ignored) || !node_first(set, "keys")) {
        coverage_add_value(a, values, PATTERN_EXACT,
                           envoy_digest(a, r->keys.n ? r->keys : r->keys_uri));
        return;
    }
    for (const struct node *key = node_first(set, "keys"); key; key = key->next)
        coverage_add_value(a, values, PATTERN_EXACT, envoy_digest_of_tree(a, key));
}

static void add_texts(struct arena *a, struct node *values, const char *label,
                      const struct str *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        coverage_add_value(a, values, PATTERN_EXACT,
                           arena_printf(a, "%s %.*s", label, STR_ARG(items[i])));
}

static void add_token_rule(struct arena *a, struct node *clause, const struct token_rule *r)
{
    struct node *places = coverage_add_condition(a, clause, STR("place"));

    for (size_t i = 0; i < r->header_count; i++)
        add_texts(a, places, "header", &r->headers[i].name, 1);
    add_texts(a, places, "parameter", r->params, r->param_count);
    add_texts(a, places, "cookie", r->cookies, r->cookie_count);
    if (r->issuer.n > 0)
        add_exact(a, clause, STR("issuer"), r->issuer);
    if (r->audience_count > 0)
        add_texts(a, coverage_add_condition(a, clause, STR("audience")), "for", r->audiences,
                  r->audience_count);
    add_keys(a, coverage_add_condition(a, clause, STR("key")), r);
}

static void add_mesh_roots(struct translator *t, struct node *values)
{
    const struct tls_rules *r = t->rules->tls;

    coverage_add_value(&t->arena, values, PATTERN_EXACT, STR("own"));
    for (size_t i = 0; r && i < r->authority_count; i++) {
        if (r->authorities[i].domains.n == 0)
            coverage_add_value(&t->arena, values, PATTERN_EXACT,
                               envoy_digest(&t->arena, r->authorities[i].certificates));
    }
}

static void add_client_certificates(struct translator *t, struct node *clause,
                                    const struct tls_termination *end)
{
    struct arena *a = &t->arena;
    const struct tls_text *ca = end ? &end->material.texts[TLS_TEXT_CA] : NULL;

    if (!end || end->client == TLS_CLIENT_MESH)
        add_mesh_roots(t, coverage_add_condition(a, clause, STR("authority")));
    else if (end->client == TLS_CLIENT_REQUIRED)
        add_exact(a, clause, STR("authority"), envoy_digest(a, ca->pem.n ? ca->pem : ca->file));
    if (!end)
        return;
    add_words(a, clause, STR("name"), end->client_names);
    add_words(a, clause, STR("pin"), end->client_pins);
}

struct node *envoy_granted_callers(struct translator *t, const struct listener *l, bool is_tcp,
                                   bool ends_tls)
{
    struct arena *a = &t->arena;
    struct node *callers = node_new(a, NODE_MAP), *allow, *tokens;

    allow = add_member(a, callers, STR("allow"), NODE_LIST);
    (void)add_member(a, callers, STR("deny"), NODE_LIST);
    tokens = add_member(a, callers, STR("tokens"), NODE_LIST);
    if (ends_tls)
        add_client_certificates(t, coverage_add_rule(a, add_rules(a, allow)), l->tls);
    else
        (void)coverage_add_rule(a, add_rules(a, allow));
    for (size_t i = 0; i < l->policy_count; i++) {
        if (is_enforced(&l->policies[i], is_tcp))
            add_set(a, callers, &l->policies[i], STR_NONE);
    }
    for (size_t i = 0; i < l->authorizer_count; i++) {
        const struct authorizer *provider = &l->authorizers[i];

        for (size_t k = 0; k < provider->rule_count; k++) {
            if (is_enforced(&provider->rules[k], is_tcp))
                add_set(a, callers, &provider->rules[k],
                        envoy_can_ask(provider, is_tcp) ? provider->name : STR_NONE);
        }
    }
    for (size_t i = 0; !is_tcp && i < l->token_count; i++)
        add_token_rule(a, coverage_add_rule(a, tokens), &l->tokens[i]);
    return callers;
}

/* Without any rule, a token is neither verified nor believed. */
static bool loses_tokens(const struct node *before, const struct node *after)
{
    if (!node_first(after, "tokens"))
        return node_first(before, "tokens") && node_is_true(after, "readsTokens");
    return !node_first(before, "tokens") ||
           !coverage_is_within(node_path(before, "tokens"), node_path(after, "tokens"), NULL);
}

bool envoy_loses_callers(const struct node *before, const struct node *after,
                         const struct node *routes_before)
{
    const struct node *scope = node_path(routes_before, "scope");

    for (const struct node *set = node_first(after, "allow"); set; set = set->next) {
        const struct node *former = node_first(before, "allow");

        while (former && !coverage_is_within(former, set, scope))
            former = former->next;
        if (!former)
            return true;
    }
    return !coverage_is_within(node_path(after, "deny"), node_path(before, "deny"), scope) ||
           loses_tokens(before, after);
}

/* ---- routes ---- */

static void add_match(struct arena *a, struct node *clause, struct str subject,
                      const struct match_string *m)
{
    static const enum pattern_kind kinds[] = {[MATCH_PRESENT] = PATTERN_PRESENT,
                                              [MATCH_EXACT] = PATTERN_EXACT,
                                              [MATCH_PREFIX] = PATTERN_PREFIX,
                                              [MATCH_REGEX] = PATTERN_GLOB};

    if (m->kind != MATCH_ANY)
        coverage_add_value(a, coverage_add_condition(a, clause, subject), kinds[m->kind], m->text);
}

static void add_route(struct arena *a, struct node *clause, const struct route_match *m)
{
    if (m->path.kind != MATCH_PREFIX || m->path.text.n > 1)
        add_match(a, clause, m->path_nocase ? STR("path in any case") : STR("path"), &m->path);
    add_match(a, clause, STR("method"), &m->method);
    add_match(a, clause, STR("scheme"), &m->scheme);
    add_match(a, clause, STR("authority"), &m->authority);
    for (size_t i = 0; i < m->header_count; i++) {
        const struct header_match *h = &m->headers[i];

        add_match(a, clause,
                  arena_printf(a, "%s %.*s %.*s", h->negate ? "without" : "header",
                               STR_ARG(h->name), STR_ARG(h->claim)),
                  &h->value);
    }
    for (size_t i = 0; i < m->query_count; i++)
        add_match(a, clause, arena_printf(a, "query %.*s", STR_ARG(m->queries[i].name)),
                  &m->queries[i].value);
}

static void add_host(struct arena *a, struct node *hosts, struct str name, const struct vhost *v)
{
    struct node *rules = add_member(a, hosts, name, NODE_LIST);

    for (size_t i = 0; i < v->route_count; i++) {
        if (v->routes[i].action == ROUTE_FORWARD)
            add_route(a, coverage_add_rule(a, rules), &v->routes[i].match);
    }
}

static void add_sites(struct arena *a, struct node *routes, const struct route_table *table)
{
    struct node *names = coverage_add_condition(a, node_path(routes, "scope"),
                                                coverage_subject(a, ATTRIBUTE_REQUEST_HOST));

    for (size_t i = 0; i < table->vhost_count; i++) {
        const struct vhost *v = table->vhosts[i];

        for (size_t k = 0; k < v->domain_count; k++) {
            coverage_add_value(a, names, PATTERN_EXACT, v->domains[k]);
            add_host(a, node_path(routes, "hosts"), v->domains[k], v);
        }
    }
}

static struct str fqdn_of(struct str vhost_name)
{
    struct str fqdn = vhost_name;

    (void)str_cut(&vhost_name, ':', &fqdn);
    return fqdn;
}

/* The services of the mesh come and go with their instances, unlike those of a ServiceEntry. */
static void add_destinations(struct translator *t, struct node *routes,
                             const struct route_table *table)
{
    struct map entries = {0};

    envoy_reads_services(t);
    for (size_t i = 0; i < t->catalog->service_count; i++) {
        if (t->catalog->services[i]->since_s)
            map_put(&entries, t->catalog->services[i]->fqdn, t);
    }
    for (size_t i = 0; i < table->vhost_count; i++) {
        const struct vhost *v = table->vhosts[i];

        add_host(&t->arena,
                 node_path(routes, map_get(&entries, fqdn_of(v->name)) ? "hosts" : "services"),
                 v->name, v);
    }
    map_done(&entries);
}

static void add_server_names(struct arena *a, struct node *scope, const struct listener *l)
{
    struct node *names =
        coverage_add_condition(a, scope, coverage_subject(a, ATTRIBUTE_REQUESTED_SERVER_NAME));

    for (size_t i = 0; i < l->server_name_count; i++)
        coverage_add_value(a, names, PATTERN_EXACT, l->server_names[i]);
}

static bool has_destination(const struct translator *t, const struct tcp_route *r)
{
    for (size_t i = 0; i < r->cluster_count; i++) {
        if (envoy_cluster(t, r->clusters[i].cluster))
            return true;
    }
    return false;
}

struct node *envoy_granted_routes(struct translator *t, const struct listener *l,
                                  const struct tcp_route *tcp)
{
    struct arena *a = &t->arena;
    struct node *routes = node_new(a, NODE_MAP),
                *scope = add_member(a, routes, STR("scope"), NODE_LIST);

    (void)add_member(a, routes, STR("hosts"), NODE_MAP);
    (void)add_member(a, routes, STR("services"), NODE_MAP);
    if (!l->takes_proxy_header && l->socket.n == 0)
        coverage_add_value(
            a,
            coverage_add_condition(a, scope, coverage_subject(a, ATTRIBUTE_DOWNSTREAM_LOCAL_PORT)),
            PATTERN_PORT, arena_printf(a, "%u", l->at.port));
    if (l->server_name_count > 0)
        add_server_names(a, scope, l);
    if (tcp && has_destination(t, tcp))
        (void)coverage_add_rule(a, add_member(a, node_path(routes, "hosts"), STR("*"), NODE_LIST));
    else if (!tcp && l->kind == LISTENER_GATEWAY)
        add_sites(a, routes, l->http);
    else if (!tcp && l->kind == LISTENER_OUTBOUND)
        add_destinations(t, routes, l->http);
    return routes;
}

/* Does the service still run, while these routes no longer lead to any of its ports? */
static bool is_hidden(const struct catalog *mesh, const struct node *routes, struct str fqdn)
{
    for (const struct node *n = node_first(routes, "services"); n; n = n->next) {
        if (str_eq(fqdn_of(n->key), fqdn))
            return false;
    }
    for (size_t i = 0; i < mesh->service_count; i++) {
        if (str_eq(mesh->services[i]->fqdn, fqdn) && mesh->services[i]->workload_count > 0)
            return true;
    }
    return false;
}

bool envoy_loses_routes(const struct catalog *mesh, const struct node *before,
                        const struct node *after)
{
    struct map kept = {0};
    bool is_lost = false;

    for (struct node *n = node_first(after, "hosts"); n; n = n->next)
        map_put(&kept, n->key, n);
    for (struct node *n = node_first(after, "services"); n; n = n->next)
        map_put(&kept, n->key, n);
    for (const struct node *n = node_first(before, "hosts"); n && !is_lost; n = n->next)
        is_lost = !coverage_is_within(n, map_get(&kept, n->key), NULL);
    for (const struct node *n = node_first(before, "services"); n && !is_lost; n = n->next)
        is_lost = !coverage_is_within(n, map_get(&kept, n->key), NULL) &&
                  (map_get(&kept, n->key) || is_hidden(mesh, after, fqdn_of(n->key)));
    map_done(&kept);
    return is_lost;
}
