/* The HTTP connection manager of a filter chain, with its filters in the order of
 * mesh/snapshot/filters.h. */
#include "proxy/xds/envoy/parts.h"

#include <ctype.h>

#include "mesh/schema/cert_parts.h"
#include "mesh/snapshot/extension.h"
#include "proxy/http/edge_headers.h"
#include "proxy/http/login_headers.h"

#define EDGE_HEAD_MS           10000 /* these four follow Envoy's advice for edge proxies */
#define EDGE_STREAMS           100u
#define EDGE_STREAM_WINDOW     (64u << 10)
#define EDGE_CONNECTION_WINDOW (1u << 20)
#define FILL_MS_MIN            50 /* of a token bucket, in Envoy */
#define ALWAYS_PPM             1000000u

static void add_limit(struct translator *t, struct msg manager, const struct limit *limit)
{
    int64_t interval_ms = limit->interval_ns / 1000000;
    struct msg m;

    if (limit->key != LIMIT_KEY_NONE || limit->rule.n || limit->path_prefix.n ||
        interval_ms < FILL_MS_MIN) {
        envoy_problem(t,
                      "RateLimit %.*s: limit %.*s is not enforced; Envoy takes limits without key, "
                      "route and pathPrefix, for at least 50ms",
                      STR_ARG(limit->object), STR_ARG(limit->name));
        return;
    }
    m = msg_extension(manager, "http_filters[]", "envoy.filters.http.local_ratelimit",
                      MSG_LOCAL_RATE_LIMIT);
    msg_text(m, "stat_prefix", limit->object);
    envoy_status(t, msg_at(m, "status"), limit->status, 429,
                 arena_printf(m.arena, "RateLimit %.*s", STR_ARG(limit->object)));
    /* Envoy fills it once in an interval */
    msg_uint(m, "token_bucket.max_tokens", MAX(limit->burst, limit->requests));
    msg_uint(m, "token_bucket.tokens_per_fill", limit->requests);
    msg_duration(m, "token_bucket.fill_interval", interval_ms);
    envoy_fraction(msg_at(m, "filter_enabled.default_value"), ALWAYS_PPM);
    envoy_fraction(msg_at(m, "filter_enforced.default_value"), ALWAYS_PPM);
    if (limit->has_headers)
        msg_word(m, "enable_x_ratelimit_headers", "DRAFT_VERSION_03");
}

/* Return the members of a Lua table that has these names as its keys. */
static struct str lua_members(struct arena *a, const struct str *names)
{
    struct str text = STR("");

    for (; names->n > 0; names++)
        text = arena_printf(a, "%.*s['%.*s'] = true, ", STR_ARG(text), STR_ARG(*names));
    return text;
}

/* Append a Lua pattern for the same header names, in which '-' and '_' match either. */
static void add_lua_pattern(struct buf *b, const struct pattern *p)
{
    buf_adds(b, p->kind == PATTERN_SUFFIX ? "'" : "'^");
    for (size_t i = 0; i < p->text.n; i++) {
        const unsigned char c = (unsigned char)p->text.p[i];

        if (c == '-' || c == '_')
            buf_adds(b, "[_-]");
        else if (isalnum(c))
            buf_addc(b, (char)c);
        else
            buf_printf(b, "%%\\%03u", c);
    }
    buf_adds(b, p->kind == PATTERN_PREFIX ? "', " : "$', ");
}

/* Does the provider ask for exactly this header of the client? */
static bool is_in_check(const struct authorizer *a, const struct pattern *p)
{
    for (size_t i = 0; i < a->request_headers.count; i++) {
        if (str_eq(a->request_headers.items[i].text, p->text))
            return true;
    }
    return false;
}

static void add_login_patterns(struct translator *t, const struct authorizer *a, struct buf *b)
{
    for (size_t i = 0; i < a->upstream_headers.count; i++) {
        const struct pattern *p = &a->upstream_headers.items[i];

        if (!login_pattern_is_specific(p) || (p->kind == PATTERN_EXACT && login_keeps(p->text)))
            continue;
        if (is_in_check(a, p))
            envoy_problem(t,
                          "provider %.*s: Envoy passes a client's own %.*s to the application; "
                          "remove it from includeRequestHeadersInCheck",
                          STR_ARG(a->name), STR_ARG(p->text));
        else
            add_lua_pattern(b, p);
    }
}

/* Remove a client's own login headers as login_headers.h does. */
static void drop_login_headers(struct translator *t, struct msg m, const struct listener *l)
{
    static const char code[] =
        "function envoy_on_request(h)\n"
        "  local headers, forged = h:headers(), {}\n"
        "  for name in pairs(headers) do\n"
        "    for _, pattern in ipairs(logins) do\n"
        "      if name:find(pattern) and not kept[name] and name:sub(1, 1) ~= ':' then\n"
        "        forged[#forged + 1] = name\n"
        "      end\n"
        "    end\n"
        "  end\n"
        "  for _, name in ipairs(forged) do headers:remove(name) end\n"
        "end\n";
    struct buf patterns;

    if (!login_is_guarded(t->rules, l))
        return;
    buf_init(&patterns, SIZE_MAX); /* the size of the MeshConfig bounds it */
    for (size_t i = 0; i < l->authorizer_count; i++)
        add_login_patterns(t, &l->authorizers[i], &patterns);
    if (patterns.n > 0) {
        const struct str kept = lua_members(m.arena, login_kept_headers),
                         forwarding = lua_members(m.arena, edge_forwarding_headers);

        msg_text(msg_extension(m, "http_filters[]", "envoy.filters.http.lua", MSG_LUA),
                 "default_source_code.inline_string",
                 arena_printf(m.arena, "local logins = {%s}\nlocal kept = {%.*s%.*s}\n%s",
                              buf_cstr(&patterns), STR_ARG(kept), STR_ARG(forwarding), code));
    }
    buf_done(&patterns);
}

/* Replace the headers about the client as edge_headers.h does. Envoy has appended the peer's
 * address to x-forwarded-for, and has set x-forwarded-proto and perhaps x-forwarded-port. */
static void add_forwarded(const struct translator *t, struct msg m)
{
    static const char code[] =
        "function envoy_on_request(h)\n"
        "  local headers, forged = h:headers(), {}\n"
        "  local ip = (headers:get('x-forwarded-for') or ''):match('([^, ]*)$')\n"
        "  local host, proto = headers:get(':authority'), headers:get('x-forwarded-proto')\n"
        "  for name in pairs(headers) do\n"
        "    local plain = name:gsub('_', '-')\n"
        "    if not own[name] and (names[plain] or plain:sub(1, 11) == 'x-forwarded') then\n"
        "      forged[#forged + 1] = name\n"
        "    end\n"
        "  end\n"
        "  for _, name in ipairs(forged) do headers:remove(name) end\n"
        "  headers:add('x-forwarded-for', ip)\n"
        "  headers:add('x-real-ip', ip)\n"
        "  headers:add('x-forwarded-host', host)\n"
        "  if ip:find(':') then ip = '\"[' .. ip .. ']\"' end\n"
        "  if host:find(':') then host = '\"' .. host .. '\"' end\n"
        "  headers:add('forwarded', 'for=' .. ip .. ';host=' .. host .. ';proto=' .. proto)\n"
        "end\n";
    const struct str names = lua_members(m.arena, edge_forwarding_headers);

    msg_text(
        msg_extension(m, "http_filters[]", "envoy.filters.http.lua", MSG_LUA),
        "default_source_code.inline_string",
        arena_printf(m.arena,
                     "local names = {%.*s}\n"
                     "local own = {['x-forwarded-proto'] = true, ['x-forwarded-client-cert'] = "
                     "true, ['x-forwarded-port'] = %s}\n%s",
                     STR_ARG(names), t->rules->headers.forwarded_port ? "true" : "false", code));
}

static void add_filters(struct translator *t, struct msg m, const struct listener *l)
{
    if (l->kind == LISTENER_GATEWAY && edge_is_first_proxy(t->rules, l, &(struct addr){0}))
        add_forwarded(t, m);
    envoy_drop_claim_headers(m, l);
    drop_login_headers(t, m, l);
    envoy_extensions(t, m, l, BIT(EXTENSION_FIRST), false);
    envoy_authorizers(t, m, l, false);
    envoy_extensions(t, m, l, BIT(EXTENSION_AUTHN), false);
    envoy_tokens(t, m, l);
    envoy_extensions(t, m, l, BIT(EXTENSION_AUTHZ), false);
    envoy_policies(t, m, l, false);
    envoy_extensions(t, m, l, BIT(EXTENSION_STATS) | BIT(EXTENSION_LAST), false);
    if (l->is_grpc_web)
        msg_extension(m, "http_filters[]", "envoy.filters.http.grpc_web", MSG_GRPC_WEB);
    if (l->http) { /* routes configure them */
        msg_extension(m, "http_filters[]", "envoy.filters.http.fault", MSG_HTTP_FAULT);
        msg_extension(m, "http_filters[]", "envoy.filters.http.cors", MSG_CORS);
    }
    for (size_t i = 0; i < l->limit_count; i++)
        add_limit(t, m, &l->limits[i]);
    msg_bool(msg_extension(m, "http_filters[]", "envoy.filters.http.router", MSG_ROUTER),
             "suppress_envoy_headers", t->rules->headers.no_envoy);
}

static void add_client_cert(struct msg m, enum client_cert_rule rule, unsigned parts)
{
    static const char *const names[] = {
        [CLIENT_CERT_SET] = "SANITIZE_SET",         [CLIENT_CERT_DROP] = "SANITIZE",
        [CLIENT_CERT_FORWARD] = "FORWARD_ONLY",     [CLIENT_CERT_APPEND] = "APPEND_FORWARD",
        [CLIENT_CERT_KEEP] = "ALWAYS_FORWARD_ONLY",
    };

    msg_word(m, "forward_client_cert_details", names[rule]);
    m = msg_at(m, "set_current_client_cert_details");
    msg_bool(m, "cert", parts & CERT_PART_PEM);
    msg_bool(m, "subject", parts & CERT_PART_SUBJECT);
    msg_bool(m, "uri", parts & CERT_PART_URI);
    msg_bool(m, "dns", parts & CERT_PART_DNS);
}

static void add_own_headers(struct msg m, const struct own_headers *h, const struct listener *l)
{
    struct str server = l->kind == LISTENER_OUTBOUND ? h->outbound_server : h->server;

    msg_opt_text(m, "server_name", server);
    msg_word(m, "server_header_transformation", server.n ? "OVERWRITE" : "PASS_THROUGH");
    msg_bool(m, "generate_request_id", !h->no_request_id);
    msg_bool(m, "append_x_forwarded_port", h->forwarded_port);
    msg_bool(m, "http_protocol_options.accept_http_10", !h->refuses_http10);
    if (h->keeps_case)
        msg_extension(m, "http_protocol_options.header_key_format.stateful_formatter",
                      "preserve_case", MSG_PRESERVE_CASE_FORMATTER_CONFIG);
    if (l->kind == LISTENER_GATEWAY)
        add_client_cert(m, l->client_cert, h->gateway_cert_parts);
    else if (l->kind == LISTENER_INBOUND)
        add_client_cert(m, h->client_cert, h->cert_parts);
}

static void add_edge(struct translator *t, struct msg m, const struct listener *l)
{
    if (l->site_count > 0)
        envoy_problem(t, "listener %.*s: Envoy does not get a Gateway's compression or error pages",
                      STR_ARG(l->name));
    msg_bool(m, "use_remote_address", true);
    if (l->trusted_proxy_count > 0)
        envoy_problem(t, "listener %.*s: Envoy does not get trustedProxies, and so trusts no proxy",
                      STR_ARG(l->name));
    msg_uint(m, "xff_num_trusted_hops", l->trusted_proxy_count > 0 ? 0 : l->trusted_hops);
    msg_duration(m, "request_headers_timeout", EDGE_HEAD_MS);
    msg_uint(m, "http2_protocol_options.max_concurrent_streams", EDGE_STREAMS);
    msg_uint(m, "http2_protocol_options.initial_stream_window_size", EDGE_STREAM_WINDOW);
    msg_uint(m, "http2_protocol_options.initial_connection_window_size", EDGE_CONNECTION_WINDOW);
    /* Envoy can neither forward another path than it has judged, nor read x_name as x-name. */
    if (t->rules->keeps_received_paths || l->underscores_by_default)
        envoy_note(t, STR("an Envoy gateway forwards normalized paths and drops headers with '_', "
                          "unless pathNormalization and underscores_in_headers say otherwise"));
    if (!l->takes_underscores || l->underscores_by_default)
        msg_word(m, "common_http_protocol_options.headers_with_underscores_action", "DROP_HEADER");
}

void envoy_http(struct translator *t, struct msg chain, const struct listener *l)
{
    enum path_mode mode = snapshot_path_mode(t->rules, l->kind);
    struct msg m;

    t->listener = l;
    envoy_extensions(t, chain, l, BIT(EXTENSION_PHASES) - 1, true);
    m = msg_extension(chain, "filters[]", "envoy.filters.network.http_connection_manager",
                      MSG_HTTP_CONNECTION_MANAGER);
    msg_text(m, "stat_prefix", l->name);
    envoy_routes(t, m, l);
    add_filters(t, m, l);
    msg_bool(m, "normalize_path", mode != PATH_AS_IS);
    msg_bool(m, "merge_slashes", mode == PATH_MERGE || mode == PATH_DECODE);
    msg_word(m, "path_with_escaped_slashes_action",
             mode == PATH_DECODE ? "UNESCAPE_AND_FORWARD" : "KEEP_UNCHANGED");
    msg_word(m, "upgrade_configs[].upgrade_type", "websocket");
    msg_duration(m, "stream_idle_timeout", 0);
    add_own_headers(m, &t->rules->headers, l);
    if (l->kind == LISTENER_GATEWAY)
        add_edge(t, m, l);
    envoy_access_logs(t, m, l);
    envoy_tracing(t, m, l);
}
