/* Route tables as RouteConfigurations. */
#include "cmd/modules/envoy/translate/piece.h"

#include <ctype.h>

#include "mesh/base/limits.h"
#include "mesh/snapshot/retry_word.h"
#include "proxy/http/route.h"
#include "proxy/http/unsent.h"

/* Envoy picks blindly until it finds an endpoint that it has not tried. */
#define RESELECTIONS 64u
/* Limit (Servers): Headers that a route adds at an Envoy.
 * If exceeded: Envoy does not get them all, and `weft status` says so. */
#define EDITS_MAX          1000u
#define TRIES_PER_PRIORITY 2u
/* Limit (Servers): Bytes in the path of a route that refuses, at an Envoy.
 * If exceeded: The route takes all other spellings that begin with so many of them. */
#define SPELT_BYTES_MAX 512u

/* ---- matches ---- */

static void add_header_match(struct msg match, struct str name, const struct match_string *value,
                             bool negate)
{
    struct msg m;

    if (value->kind == MATCH_ANY)
        return;
    m = msg_at(match, "headers[]");
    msg_text(m, "name", name);
    if (value->kind == MATCH_PRESENT)
        msg_bool(m, "present_match", true);
    else
        envoy_string_match(msg_at(m, "string_match"), value);
    if (negate) {
        msg_bool(m, "invert_match", true);
        /* else a request without it never matches */
        msg_bool(m, "treat_missing_header_as_empty", value->kind != MATCH_PRESENT);
    }
}

static void add_claim_match(struct msg match, const struct header_match *h)
{
    struct msg m = msg_at(match, "dynamic_metadata[]"), value = msg_new(match.arena);

    envoy_string_match(value, &h->value);
    envoy_claim(m, h->claim, value);
    msg_bool(m, "invert", h->negate);
}

static void fill_match(struct msg m, const struct route_match *from)
{
    if (from->path.kind == MATCH_REGEX)
        msg_text(m, "safe_regex.regex", from->path.text);
    else if (from->path.kind == MATCH_EXACT)
        msg_text(m, "path", from->path.text);
    else
        msg_text(m, "prefix", from->path.kind == MATCH_PREFIX ? from->path.text : STR("/"));
    if (from->path_nocase)
        msg_bool(m, "case_sensitive", false);
    add_header_match(m, STR(":method"), &from->method, false);
    add_header_match(m, STR(":scheme"), &from->scheme, false);
    add_header_match(m, STR(":authority"), &from->authority, false);
    for (size_t i = 0; i < from->header_count; i++) {
        const struct header_match *h = &from->headers[i];

        if (h->claim.n)
            add_claim_match(m, h);
        else
            add_header_match(m, h->name, &h->value, h->negate);
    }
    for (size_t i = 0; i < from->query_count; i++) {
        struct msg query = msg_at(m, "query_parameters[]");

        msg_text(query, "name", from->queries[i].name);
        envoy_string_match(msg_at(query, "string_match"), &from->queries[i].value);
    }
}

/* ---- headers ---- */

static void add_edits(struct translator *t, struct msg m, const struct route *r,
                      const struct header_edits *e, bool is_request)
{
    size_t count = envoy_at_most(t, e->set_count + e->add_count, EDITS_MAX, r->document,
                                 "the number of added headers");

    for (size_t i = 0; i < e->remove_count; i++) {
        msg_text(m, is_request ? "request_headers_to_remove[]" : "response_headers_to_remove[]",
                 e->remove[i]);
    }
    for (size_t i = 0; i < count; i++) {
        const struct header_edit *edit = i < e->set_count ? &e->set[i] : &e->add[i - e->set_count];
        struct msg one =
            msg_at(m, is_request ? "request_headers_to_add[]" : "response_headers_to_add[]");

        envoy_header_value(t, msg_at(one, "header"), edit->name, &edit->value);
        msg_word(one, "append_action",
                 i < e->set_count ? "OVERWRITE_IF_EXISTS_OR_ADD" : "APPEND_IF_EXISTS_OR_ADD");
    }
}

static void add_authority(struct translator *t, struct msg m, const struct route *r,
                          const struct header_format *authority)
{
    if (authority->count)
        envoy_problem(t,
                      "%.*s: Envoy takes no variables in the Host header and leaves it unchanged; "
                      "write a fixed name",
                      STR_ARG(r->document));
    else
        msg_opt_text(m, "host_rewrite_literal", authority->text);
}

/* ---- actions ---- */

static bool has_edits(const struct header_edits *e)
{
    return e->remove_count || e->set_count || e->add_count;
}

static void add_destinations(struct translator *t, struct msg m, const struct route *r)
{
    const struct weighted_cluster *w = r->clusters;

    if (r->cluster_count == 1 && !has_edits(&w->request) && !has_edits(&w->response) &&
        !w->authority.text.n) {
        msg_text(m, "cluster", envoy_destination(t, w->cluster));
        return;
    }
    for (; w < r->clusters + r->cluster_count; w++) {
        struct msg one = msg_at(m, "weighted_clusters.clusters[]");

        msg_text(one, "name", envoy_destination(t, w->cluster));
        msg_uint(one, "weight", r->cluster_count == 1 ? 1 : w->weight);
        envoy_own_headers(t, one, r, w);
        add_edits(t, one, r, &w->request, true);
        add_edits(t, one, r, &w->response, false);
        if (!r->rewrite.authority.text.n)
            add_authority(t, one, r, &w->authority);
    }
}

static void add_rewrite(struct msg m, const struct route_rewrite *r)
{
    if (r->kind == PATH_REGEX) {
        msg_text(m, "regex_rewrite.pattern.regex", r->pattern);
        msg_text(m, "regex_rewrite.substitution", r->path);
    } else if (r->kind != PATH_KEEP) {
        /* replaces what the route matched: a prefix, or the whole path. Envoy trims a blank. */
        msg_text(m, "prefix_rewrite", r->path.n ? r->path : STR(" "));
    }
}

static void fill_cookie(struct msg m, const struct hash_rule *h)
{
    uint64_t seconds = 0;

    msg_text(m, "name", h->name);
    for (struct str rest = h->cookie_tail, item; str_next(&rest, ';', &item);) {
        struct str value = str_trim(item), name = value;
        struct msg attribute;

        if (!str_cut(&value, '=', &name))
            value = STR_NONE;
        if (name.n == 0 || str_eq(name, STR("HttpOnly")) ||
            (str_eq(name, STR("Max-Age")) && str_uint(value, 0, UINT32_MAX, &seconds)))
            continue; /* Envoy writes these two itself */
        attribute = msg_at(m, "attributes[]");
        msg_text(attribute, "name", name);
        msg_text(attribute, "value", value);
    }
    if (h->makes_cookie)
        msg_duration(m, "ttl", (int64_t)seconds * 1000);
}

/* Envoy hashes before it chooses among the destinations: the first rule counts. */
static void add_hash(const struct translator *t, struct msg m, const struct route *r)
{
    for (size_t i = 0; i < r->cluster_count; i++) {
        const struct cluster *c = envoy_cluster(t, r->clusters[i].cluster);

        switch (c ? c->hash.by : HASH_BY_NOTHING) {
        case HASH_BY_NOTHING:
            continue;
        case HASH_BY_HEADER:
            msg_text(m, "hash_policy[].header.header_name", c->hash.name);
            break;
        case HASH_BY_COOKIE:
            fill_cookie(msg_at(m, "hash_policy[].cookie"), &c->hash);
            break;
        case HASH_BY_SOURCE:
            msg_bool(m, "hash_policy[].connection_properties.source_ip", true);
            break;
        case HASH_BY_QUERY:
            msg_text(m, "hash_policy[].query_parameter.name", c->hash.name);
            break;
        }
        return;
    }
}

/* Under any policy, an agent sends a request that was not delivered to another endpoint. Envoy has
 * one policy for all retries, so even those of a hashed request avoid the previous endpoints. */
static void fill_retries(struct msg m, const struct retry_policy *r)
{
    struct buf words;

    buf_init(&words, ERR_TEXT_MAX);
    retry_words_print(r->on | RETRY_CONNECT_FAILURE | RETRY_HEADERS, &words);
    envoy_match_unsent(msg_at(m, "retriable_headers[]"));
    msg_text(m, "retry_on", arena_str(m.arena, buf_str(&words)));
    buf_done(&words);
    msg_uint(m, "num_retries", r->attempts);
    msg_opt_duration(m, "per_try_timeout", r->per_try_timeout_ms);
    msg_opt_duration(m, "retry_back_off.base_interval", r->backoff_base_ms);
    for (size_t i = 0; i < r->code_count; i++)
        msg_uint(m, "retriable_status_codes[]", r->codes[i]);
    if (r->avoid_previous != AVOID_NEVER) {
        msg_extension(m, "retry_host_predicate[]", "envoy.retry_host_predicates.previous_hosts",
                      MSG_PREVIOUS_HOSTS_PREDICATE);
        msg_uint(m, "host_selection_retry_max_attempts", RESELECTIONS);
    }
    if (r->goes_remote)
        msg_uint(msg_extension(m, "retry_priority", "envoy.retry_priorities.previous_priorities",
                               MSG_PREVIOUS_PRIORITIES_CONFIG),
                 "update_frequency", TRIES_PER_PRIORITY);
}

static void report_sessions(struct translator *t, const struct route *r)
{
    for (size_t i = 0; i < r->cluster_count; i++) {
        const struct cluster *c = envoy_cluster(t, r->clusters[i].cluster);

        if (c && c->session.is_in_hash_cookie)
            envoy_note(t, STR("Envoy only hashes the cookie of consistentHash, so some sessions "
                              "move when an instance is added"));
        else if (c && c->session.is_on)
            envoy_problem(t,
                          "Envoy does not keep the persistent sessions of %.*s; use "
                          "consistentHash in a DestinationRule instead of the label",
                          STR_ARG(c->service_fqdn));
    }
}

static void fill_forward(struct translator *t, struct msg m, const struct route *r)
{
    add_hash(t, m, r);
    report_sessions(t, r);
    add_destinations(t, m, r);
    add_rewrite(m, &r->rewrite);
    add_authority(t, m, r, &r->rewrite.authority);
    if (t->rules->headers.forwarded_host)
        msg_bool(m, "append_x_forwarded_host", true);
    msg_duration(m, "timeout", r->timeout_ms);
    if (r->retry.attempts)
        fill_retries(msg_at(m, "retry_policy"), &r->retry);
    for (size_t i = 0; i < r->mirror_count; i++) {
        struct msg mirror = msg_at(m, "request_mirror_policies[]");

        msg_text(mirror, "cluster", envoy_destination(t, r->mirrors[i].cluster));
        msg_bool(mirror, "disable_shadow_host_suffix_append", true);
        envoy_fraction(msg_at(mirror, "runtime_fraction.default_value"), r->mirrors[i].share);
    }
}

static void fill_redirect(struct translator *t, struct msg m, const struct route *r)
{
    static const char *const codes[] = {[1] = "MOVED_PERMANENTLY",
                                        "FOUND",
                                        "SEE_OTHER",
                                        [7] = "TEMPORARY_REDIRECT",
                                        "PERMANENT_REDIRECT"};
    const struct route_redirect *to = &r->redirect;
    unsigned code = to->status - 300;

    msg_opt_text(m, "scheme_redirect", to->scheme);
    msg_opt_text(m, "host_redirect", to->authority);
    if (!envoy_edits_location(t->listener, r))
        msg_opt_uint(m, "port_redirect", to->port);
    if (to->kind != PATH_KEEP)
        msg_text(m, to->kind == PATH_PREFIX ? "prefix_rewrite" : "path_redirect", to->path);
    if (code < COUNT(codes) && codes[code])
        msg_word(m, "response_code", codes[code]);
    else
        envoy_problem(
            t, "%.*s: Envoy redirects with 301 in place of %u; use 301, 302, 303, 307 or 308",
            STR_ARG(r->document), to->status);
}

/* ---- filters of a route ---- */

static struct msg per_filter(struct msg route, struct str filter, enum msg_type type)
{
    return msg_any(msg_entry(msg_at(route, "typed_per_filter_config"), filter), type);
}

static void fill_fault(struct msg m, const struct route_fault *f)
{
    if (f->delay_ppm && f->delay_ms) {
        msg_duration(m, "delay.fixed_delay", f->delay_ms);
        envoy_fraction(msg_at(m, "delay.percentage"), f->delay_ppm);
    }
    if (!f->abort_ppm)
        return;
    if (f->grpc_status >= 0)
        msg_uint(m, "abort.grpc_status", (uint64_t)f->grpc_status);
    else
        msg_uint(m, "abort.http_status", f->abort_status);
    envoy_fraction(msg_at(m, "abort.percentage"), f->abort_ppm);
}

static void fill_cors(struct msg m, const struct route_cors *c)
{
    for (size_t i = 0; i < c->origin_count; i++)
        envoy_string_match(msg_at(m, "allow_origin_string_match[]"), &c->origins[i]);
    msg_opt_text(m, "allow_methods", c->methods);
    msg_opt_text(m, "allow_headers", c->headers);
    msg_opt_text(m, "expose_headers", c->expose);
    msg_opt_text(m, "max_age", c->max_age);
    msg_bool(m, "allow_credentials", c->credentials);
    msg_bool(m, "forward_not_matching_preflights", !c->answer_unmatched);
}

/* ---- tables ---- */

/* Envoy can limit a body only by holding all of it in memory. */
static void refuse_limited(struct translator *t, struct msg m, const struct route *r)
{
    envoy_problem(t,
                  "%.*s: Envoy cannot enforce maxRequestBytes, so it answers that rule with 503; "
                  "remove the limit, or use an agent",
                  STR_ARG(r->document));
    msg_uint(m, "direct_response.status", 503);
}

/* Turn off the filters that an agent does not run for this route, as far as they can refuse. */
static void skip_filters(const struct translator *t, struct msg route)
{
    msg_bool(per_filter(route, STR(ENVOY_HTTP_RBAC), MSG_ROUTE_FILTER_CONFIG), "disabled", true);
    for (const struct node *n = t->refusing.node->first; n; n = n->next)
        msg_bool(per_filter(route, n->key, MSG_ROUTE_FILTER_CONFIG), "disabled", true);
}

static void fill_route(struct translator *t, struct msg m, const struct vhost *v,
                       const struct route *r)
{
    msg_opt_text(m, "name", r->name);
    fill_match(msg_at(m, "match"), &r->match);
    switch (r->action) {
    case ROUTE_FORWARD:
        if (r->body_bytes_max)
            refuse_limited(t, m, r);
        else
            fill_forward(t, msg_at(m, "route"), r);
        break;
    case ROUTE_PENDING:
        envoy_need(t, v->service);
        msg_uint(m, "direct_response.status", 503);
        break;
    case ROUTE_REDIRECT:
        fill_redirect(t, msg_at(m, "redirect"), r);
        break;
    case ROUTE_DIRECT_RESPONSE:
        msg_uint(m, "direct_response.status", r->answer.status);
        if (r->answer.body.n)
            msg_bytes(m, "direct_response.body.inline_bytes", r->answer.body);
        break;
    }
    envoy_own_headers(t, m, r, NULL);
    add_edits(t, m, r, &r->request, true);
    add_edits(t, m, r, &r->response, false);
    if (r->is_early_redirect || r->is_challenge)
        skip_filters(t, m);
    if (r->rule.n && t->listener->limit_count)
        msg_text(msg_entry(msg_at(m, "metadata.filter_metadata"), STR(ENVOY_LUA_METADATA)),
                 ENVOY_RULE, r->rule);
    if (r->fault)
        fill_fault(per_filter(m, STR("envoy.filters.http.fault"), MSG_HTTP_FAULT), r->fault);
    if (r->cors)
        fill_cors(per_filter(m, STR("envoy.filters.http.cors"), MSG_CORS_POLICY), r->cors);
}

static bool is_http1_at_gateways(const struct translator *t, struct str cluster)
{
    const struct cluster *c = envoy_cluster(t, cluster);

    return c && c->is_http1_at_gateways;
}

#define SLASHES    "(?:[/\\\\]|%2[fF]|%5[cC])+"
#define PARAMETERS "(?:(?:;|%3[bB])[^/]*)?"
#define DETOUR     "(?:.*" SLASHES "(?:\\.|%2[eE]){1,2})?" /* ends with a segment "." or ".." */

/* Only the beginning of the path can be spelt in other ways. */
static struct str spell_regex(struct arena *a, struct str regex)
{
    const struct str flags = str_starts(regex, STR("(?i)")) ? STR("(?i)") : STR("");

    regex = str_sub(regex, flags.n, regex.n);
    regex = str_sub(regex, str_starts(regex, STR("^/")), regex.n);
    if (str_contains(regex, "\\Q")) /* the quotation may take a closing parenthesis */
        return arena_printf(a, "%.*s%.*s", STR_ARG(flags), STR_ARG(regex));
    if (regex.n > 1 && regex.p[0] == '/' && !str_has(STR("?*+{"), regex.p[1]) &&
        !str_has(regex, '|'))
        return arena_printf(a, "%.*s%s%.*s", STR_ARG(flags), DETOUR SLASHES,
                            STR_ARG(str_sub(regex, 1, regex.n)));
    return arena_printf(a, "%.*s%s(?:%.*s)", STR_ARG(flags), DETOUR "(?:" SLASHES ")?",
                        STR_ARG(regex));
}

/* Return a regular expression for the spellings of a path. */
static struct str spell_path(struct arena *a, const struct match_string *path)
{
    struct str regex;
    struct buf b;

    if (path->kind == MATCH_REGEX)
        return spell_regex(a, path->text);
    buf_init(&b, SIZE_MAX / 2);
    buf_adds(&b, "(?i)" DETOUR);
    for (size_t i = 0; i < MIN(path->text.n, (size_t)SPELT_BYTES_MAX); i++) {
        const uint8_t c = (uint8_t)path->text.p[i];

        if (c == '/')
            buf_adds(&b, i > 0 ? PARAMETERS SLASHES : "(?:/;[^/]*)?" SLASHES);
        else if (isalnum(c))
            buf_addc(&b, (char)c);
        else
            buf_printf(&b, "(?:\\x%02x|%%%02x)", c, c);
    }
    buf_adds(&b, path->kind == MATCH_PREFIX || path->text.n > SPELT_BYTES_MAX ? ".*" : PARAMETERS);
    regex = arena_str(a, buf_str(&b));
    buf_done(&b);
    return regex;
}

/* Envoy chooses the route before a script could list the spellings of the path. */
static void add_spellings(struct translator *t, struct msg vhost, const struct vhost *v,
                          const struct route *r)
{
    struct route wider = *r;

    if (!route_refuses(r) || r->match.path.text.n <= 1)
        return;
    wider.match.path =
        (struct match_string){.kind = MATCH_REGEX, .text = spell_path(vhost.arena, &r->match.path)};
    wider.match.path_nocase = false;
    fill_route(t, msg_at(vhost, "routes[]"), v, &wider);
}

/* A gateway calls a port without a protocol by HTTP/1.1, except for gRPC, which thus has a route of
 * its own. */
static void add_route(struct translator *t, struct msg vhost, const struct vhost *v,
                      const struct route *r)
{
    const struct match_string grpc = {.kind = MATCH_REGEX,
                                      .text = t->listener->is_grpc_web
                                                  ? STR("(?i)application/grpc.*")
                                                  : STR("(?i)application/grpc([+;].*)?")};
    bool has_two = false;

    for (size_t i = 0; i < r->cluster_count; i++)
        has_two |= is_http1_at_gateways(t, r->clusters[i].cluster);
    for (size_t i = 0; i < r->mirror_count; i++)
        has_two |= is_http1_at_gateways(t, r->mirrors[i].cluster);
    if (has_two && t->listener->kind == LISTENER_GATEWAY) {
        const struct msg first = msg_at(vhost, "routes[]");

        fill_route(t, first, v, r);
        add_header_match(msg_at(first, "match"), STR("content-type"), &grpc, false);
        t->prefers_http1 = true;
    }
    fill_route(t, msg_at(vhost, "routes[]"), v, r);
    t->prefers_http1 = false;
    add_spellings(t, vhost, v, r);
}

/* Envoy rejects a table that has a domain twice. `taken` has the domains of earlier virtual hosts.
 */
static void add_vhost(struct translator *t, struct msg table, const struct vhost *v, bool has_ports,
                      struct map *taken)
{
    struct msg m = msg_new(table.arena);

    for (size_t i = 0; i < v->domain_count; i++) {
        struct str domain = v->domains[i];

        if (map_put(taken, domain, taken))
            continue;
        msg_text(m, "domains[]", domain);
        if (has_ports && !str_has(domain, ':') && !str_has(domain, '*'))
            msg_text(m, "domains[]", arena_printf(m.arena, "%.*s:*", STR_ARG(domain)));
    }
    if (m.node->count == 0)
        return;
    msg_text(m, "name", v->name);
    msg_bool(m, "include_request_attempt_count", !t->rules->headers.no_attempt_count);
    /* Envoy has no limit for all requests together, so a gateway keeps its default of 1 MiB. */
    if (t->listener->kind != LISTENER_GATEWAY)
        msg_uint(m, "request_body_buffer_limit", LIMIT_REPLAY_BYTES);
    for (size_t i = 0; i < v->route_count; i++)
        add_route(t, m, v, &v->routes[i]);
    msg_put(table, "virtual_hosts[]", m.node);
}

/* ---- hosts of other servers ---- */

/* A virtual host that answers all requests alike. Without a status, Envoy answers with 404. */
static void add_answer(struct msg table, struct str domain, unsigned status, struct map *taken)
{
    struct msg m;

    if (map_put(taken, domain, taken))
        return;
    m = msg_at(table, "virtual_hosts[]");
    msg_text(m, "name", domain);
    msg_text(m, "domains[]", domain);
    if (status) {
        m = msg_at(m, "routes[]");
        msg_word(m, "match.prefix", "");
        msg_uint(m, "direct_response.status", status);
    }
}

static bool is_of_sibling(const struct translator *t, const struct listener *l, struct str name)
{
    const struct listener *owner = snapshot_chain(t->rules, &l->at, name);

    return owner && owner != l;
}

/* Could a virtual host of this server, or add_other_hosts, take a request for the name? */
static bool is_covered(const struct listener *l, struct str name)
{
    for (size_t i = 0; i < l->server_name_count; i++) {
        const struct str own = l->server_names[i];

        if (str_starts(own, STR("*")) && str_ends(name, str_sub(own, 1, own.n)))
            return true;
    }
    return l->server_name_count == 0 || route_table_find(l->http, name);
}

static bool has_wildcards(const struct listener *l)
{
    bool has =
        l->server_name_count == 0 || l->http->has_suffixes || route_table_find(l->http, STR("*"));

    for (size_t i = 0; i < l->server_name_count && !has; i++)
        has = str_starts(l->server_names[i], STR("*"));
    return has;
}

static void list_covered_hosts(struct translator *t, const struct listener *l, struct node *out)
{
    for (size_t i = 0; i < t->rules->listener_count; i++) {
        const struct listener *other = t->rules->listeners[i];

        for (size_t k = 0; addr_eq(&other->at, &l->at) && k < other->server_name_count; k++) {
            const struct str name = other->server_names[k];

            if (is_covered(l, name) && is_of_sibling(t, l, name))
                node_append(out, node_string(&t->arena, name));
        }
    }
}

/* A host that belongs to another server of the port gets 421, so that a client can neither evade
 * that server's TLS and policies, nor be shown 404 on a connection that it has reused. */
struct node *envoy_sibling_hosts(struct translator *t, const struct listener *l)
{
    struct node *hosts = node_new(&t->arena, NODE_LIST);

    if (!l->has_siblings || !l->tls || !l->http)
        return hosts;
    if (has_wildcards(l))
        list_covered_hosts(t, l, hosts);
    for (size_t i = 0; i < l->http->vhost_count; i++) {
        const struct vhost *v = l->http->vhosts[i];

        for (size_t k = 0; k < v->domain_count; k++) {
            if (!str_has(v->domains[k], '*') && is_of_sibling(t, l, v->domains[k]))
                node_append(hosts, node_string(&t->arena, v->domains[k]));
        }
    }
    return hosts;
}

/* All hosts that are not the server's get 421 too. To list those of the other servers would make
 * the tables grow with the square of their number. */
static void add_other_hosts(struct msg table, const struct listener *l, struct map *taken)
{
    for (size_t i = 0; i < l->server_name_count; i++) {
        if (!route_table_find(l->http, l->server_names[i]))
            add_answer(table, l->server_names[i], 0, taken);
    }
    if (l->server_name_count > 0)
        add_answer(table, STR("*"), 421, taken);
}

/* ---- the table of a listener ---- */

static struct msg add_inbound_route(struct msg vhost, const struct listener *l,
                                    const char *retry_on)
{
    struct msg route = msg_at(vhost, "routes[]");

    msg_word(route, "match.prefix", "/");
    msg_text(route, "route.cluster", l->cluster);
    msg_duration(route, "route.timeout", 0);
    msg_opt_text(route, "route.retry_policy.retry_on", str_from(retry_on));
    return route;
}

/* An application may close a kept connection just as a request arrives. Envoy then sends that once
 * more, if it is idempotent or was not processed. A body that overflows the buffer meanwhile gets
 * 507, which no caller retries, so the buffer is as large as theirs. */
static void fill_inbound(struct msg table, const struct listener *l)
{
    const struct match_string idempotent = {.kind = MATCH_REGEX,
                                            .text = STR("GET|HEAD|OPTIONS|TRACE|PUT|DELETE")};
    struct msg vhost = msg_at(table, "virtual_hosts[]");

    msg_text(vhost, "name", l->cluster);
    msg_word(vhost, "domains[]", "*");
    msg_uint(vhost, "request_body_buffer_limit", LIMIT_REPLAY_BYTES);
    add_header_match(msg_at(add_inbound_route(vhost, l, "reset"), "match"), STR(":method"),
                     &idempotent, false);
    add_inbound_route(vhost, l, l->is_http2 ? "refused-stream" : NULL);
}

static void fill_table(struct translator *t, struct msg m, const struct listener *l)
{
    const struct route_table *table = l->http;
    const bool has_siblings = l->has_siblings && l->tls;
    struct map taken;

    msg_bool(m, "ignore_port_in_host_matching", !table->has_ports);
    msg_uint(m, "max_direct_response_body_size_bytes", LIMIT_OBJECT_BYTES);
    map_init(&taken);
    for (const struct node *host = envoy_sibling_hosts(t, l)->first; host; host = host->next)
        add_answer(m, host->text, 421, &taken);
    for (size_t i = 0; i < table->vhost_count; i++)
        add_vhost(t, m, table->vhosts[i], table->has_ports, &taken);
    if (has_siblings)
        add_other_hosts(m, l, &taken);
    map_done(&taken);
}

/* The filters that guard need a route (filters.c), also for a request that gets another one later,
 * by its token or from an extension. */
static void add_last_routes(struct msg table)
{
    bool has_any_host = false;

    for (struct node *v = node_first(table.node, "virtual_hosts"); v; v = v->next)
        has_any_host |= node_list_has(node_get(v, STR("domains")), STR("*"));
    if (!has_any_host) {
        struct msg others = msg_at(table, "virtual_hosts[]");

        msg_word(others, "name", "*");
        msg_word(others, "domains[]", "*");
    }
    for (struct node *v = node_first(table.node, "virtual_hosts"); v; v = v->next) {
        struct msg route = msg_at((struct msg){table.arena, v}, "routes[]");

        msg_word(route, "name", "not-found");
        msg_word(route, "match.prefix", "");
        msg_uint(route, "direct_response.status", 404);
    }
}

/* A gateway's table has another name than in 0.6.0, whose tables do not turn the filters on. A new
 * listener thus waits for its own. */
struct str envoy_table_name(struct arena *a, const struct listener *l)
{
    if (l->kind == LISTENER_GATEWAY)
        return arena_printf(a, "%.*s.guarded", STR_ARG(l->http->name));
    return l->kind == LISTENER_INBOUND ? l->name : l->http->name;
}

void envoy_routes(struct translator *t, struct msg manager, const struct listener *l)
{
    const struct str name = envoy_table_name(manager.arena, l);
    struct msg m;

    msg_text(manager, "rds.route_config_name", name);
    envoy_config_source(msg_at(manager, "rds.config_source"), &t->in->source, XDS_ROUTE, name);
    if (!envoy_resource(t, XDS_ROUTE, name, &m))
        return;
    msg_word(m, "response_headers_to_remove[]", UNSENT_HEADER);
    if (t->table_filters.node->count > 0)
        msg_put(m, "typed_per_filter_config", t->table_filters.node);
    if (l->kind == LISTENER_INBOUND)
        fill_inbound(m, l);
    else
        fill_table(t, m, l);
    if (l->kind != LISTENER_OUTBOUND)
        add_last_routes(m);
}
