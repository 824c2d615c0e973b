/* The HTTP connection manager of a filter chain, with its filters in the order of
 * mesh/snapshot/filters.h. */
#include "cmd/modules/envoy/translate/parts.h"

#include "mesh/base/limits.h"
#include "mesh/schema/cert_parts.h"
#include "mesh/snapshot/extension.h"
#include "proxy/http/unsent.h"

#define EDGE_STREAMS           100u /* these three follow Envoy's advice for edge proxies */
#define EDGE_STREAM_WINDOW     (64u << 10)
#define EDGE_CONNECTION_WINDOW (1u << 20)
#define UNREACHABLE_HOPS       (1u << 20) /* more than x-forwarded-for can list */
#define SCREEN_FILTER          "weft.screen"
#define WEBSOCKET              "websocket"

static void add_filters(struct translator *t, struct msg m, const struct listener *l)
{
    static const unsigned phases[] = {BIT(EXTENSION_FIRST), BIT(EXTENSION_AUTHN),
                                      BIT(EXTENSION_AUTHZ),
                                      BIT(EXTENSION_STATS) | BIT(EXTENSION_LAST)};
    struct envoy_extensions extensions;

    t->readings = msg_new(m.arena);
    t->table_filters = msg_new(m.arena);
    t->refusing = msg_new(m.arena);
    t->has_refused_table =
        t->in->refused_routes && map_get(t->in->refused_routes, envoy_table_name(m.arena, l));
    extensions = envoy_make_extensions(t, phases, COUNT(phases));
    (void)envoy_table_filter(m, STR(SCREEN_FILTER), MSG_LUA, false);
    envoy_trailers(t, m, l);
    envoy_address_policies(t, m, l);
    envoy_add_next_extensions(m, &extensions);
    envoy_authorizers(t, m, l, false);
    envoy_add_next_extensions(m, &extensions);
    envoy_tokens(t, m, l);
    envoy_add_next_extensions(m, &extensions);
    envoy_policies(t, m, l, false);
    envoy_add_next_extensions(m, &extensions);
    if (l->is_grpc_web)
        msg_extension(m, "http_filters[]", "envoy.filters.http.grpc_web", MSG_GRPC_WEB);
    if (l->http) { /* routes configure them */
        msg_extension(m, "http_filters[]", "envoy.filters.http.fault", MSG_HTTP_FAULT);
        msg_extension(m, "http_filters[]", "envoy.filters.http.cors", MSG_CORS);
    }
    envoy_limits(t, m, l);
    msg_bool(msg_extension(m, "http_filters[]", "envoy.filters.http.router", MSG_ROUTER),
             "suppress_envoy_headers", t->rules->headers.no_envoy);
    envoy_screen(t, STR(SCREEN_FILTER), l);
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

static void add_own_headers(const struct translator *t, struct msg m, const struct listener *l)
{
    const struct own_headers *h = &t->rules->headers;
    struct str server = l->kind == LISTENER_OUTBOUND ? h->outbound_server : h->server;
    char at[ADDR_TEXT_MAX];

    msg_opt_text(m, "server_name", server);
    msg_word(m, "server_header_transformation",
             server.n && !(t->edits & ENVOY_EDITS_SERVER) ? "OVERWRITE" : "PASS_THROUGH");
    msg_bool(m, "generate_request_id", !h->no_request_id);
    msg_bool(m, "append_x_forwarded_port", h->forwarded_port);
    msg_bool(m, "http_protocol_options.accept_http_10", !h->refuses_http10);
    msg_text(m, "http_protocol_options.default_host_for_http_10",
             l->socket.n ? STR("localhost")
                         : arena_str(m.arena, str_from(addr_format(&l->at, at))));
    if (h->keeps_case)
        msg_extension(m, "http_protocol_options.header_key_format.stateful_formatter",
                      "preserve_case", MSG_PRESERVE_CASE_FORMATTER_CONFIG);
    if (l->kind == LISTENER_GATEWAY)
        add_client_cert(m, l->client_cert, h->gateway_cert_parts);
}

/* Envoy believes any client with a certificate, and an agent only members. */
static enum client_cert_rule rule_for_strangers(enum client_cert_rule rule)
{
    if (rule == CLIENT_CERT_FORWARD)
        return CLIENT_CERT_DROP;
    return rule == CLIENT_CERT_APPEND ? CLIENT_CERT_SET : rule;
}

/* Envoy takes the client's address from the end of x-forwarded-for for all members; screen.c marks
 * the requests of those that are no gateways. For other callers it must keep the address of the
 * connection, which it does if the list is too short. */
static void add_inbound(struct msg m, const struct own_headers *h, bool is_mutual)
{
    struct msg mapper, header;

    add_client_cert(m, is_mutual ? h->client_cert : rule_for_strangers(h->client_cert),
                    h->cert_parts);
    msg_bool(m, "http2_protocol_options.allow_connect", true); /* WebSockets */
    if (!is_mutual) {
        msg_uint(m, "xff_num_trusted_hops", UNREACHABLE_HOPS);
        return;
    }
    mapper = msg_at(m, "local_reply_config.mappers[]");
    msg_word(mapper, "filter.response_flag_filter.flags[]", "UF"); /* it could not connect */
    header = msg_at(mapper, "headers_to_add[].header");
    msg_word(header, "key", UNSENT_HEADER);
    msg_word(header, "value", "1");
}

/* Envoy would refuse the offer of any protocol but WebSocket. Its regular expressions have no
 * negation, so this one lists the ways in which a word can differ. */
static void add_upgrades(struct msg m)
{
    struct str others = STR(".+");

    for (size_t i = strlen(WEBSOCKET); i-- > 0;)
        others =
            arena_printf(m.arena, "|[^%c].*|%c(%.*s)", WEBSOCKET[i], WEBSOCKET[i], STR_ARG(others));
    msg_text(m, "http_protocol_options.ignore_http_11_upgrade[].safe_regex.regex",
             arena_printf(m.arena, "(?i)(%.*s)", STR_ARG(others)));
    msg_word(m, "upgrade_configs[].upgrade_type", WEBSOCKET);
}

static void add_edge(struct translator *t, struct msg m, const struct listener *l)
{
    if (l->site_count > 0)
        envoy_problem(t, "Envoy does not get a Gateway's compression or error pages; remove them, "
                         "or use an agent");
    msg_bool(m, "use_remote_address", true);
    if (l->trusted_proxy_count > 0 && l->trusted_hops == 0 && !l->takes_proxy_header)
        envoy_problem(t,
                      "listener %.*s: Envoy cannot find the clients of trustedProxies, so rules "
                      "about addresses refuse them; add numTrustedProxies",
                      STR_ARG(l->name));
    if (l->trusted_proxy_count == 0) /* see envoy_add_proxy_chains */
        msg_uint(m, "xff_num_trusted_hops", l->trusted_hops);
    msg_duration(m, "request_headers_timeout", LIMIT_HEAD_MS);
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

/* Envoy refuses a listener that has one range twice. */
static void add_range(struct msg chain, const struct cidr *range, struct map *seen)
{
    if (!map_put(seen, (struct str){(const char *)range, sizeof(*range)}, seen))
        envoy_subnet(msg_at(chain, "filter_chain_match.source_prefix_ranges[]"), range);
}

/* A range of all addresses would tie with the chain that has none, so it is given as two halves. */
static void add_proxy_ranges(struct msg chain, const struct listener *l)
{
    struct map seen = {0};

    for (size_t i = 0; i < l->trusted_proxy_count; i++) {
        struct cidr range;

        memcpy(&range, &l->trusted_proxies[i].subnet, sizeof(range)); /* with its padding */
        if (range.bits == 0) {
            range.bits = 1;
            add_range(chain, &range, &seen);
            range.base.ip[0] = 0x80;
        }
        add_range(chain, &range, &seen);
    }
    map_done(&seen);
}

/* Return the connection manager of a chain, or NULL. It is the last filter. */
static struct node *manager_of(const struct node *chain)
{
    struct node *filter = node_first(chain, "filters");

    while (filter && filter->next)
        filter = filter->next;
    return str_eq(node_text(filter, "name"), STR(ENVOY_MANAGER_FILTER))
               ? node_path(filter, "typed_config")
               : NULL;
}

void envoy_add_proxy_chains(struct msg listener, const struct listener *l)
{
    struct node *chains = node_path(listener.node, "filter_chains");
    const struct node *chain = chains ? chains->first : NULL;

    if (!chain || l->trusted_hops == 0 || l->trusted_proxy_count == 0)
        return;
    for (size_t left = chains->count; left > 0; left--, chain = chain->next) {
        struct msg copy = {listener.arena, NULL};

        if (!manager_of(chain))
            continue;
        copy.node = node_copy(copy.arena, chain);
        msg_uint((struct msg){copy.arena, manager_of(copy.node)}, "xff_num_trusted_hops",
                 l->trusted_hops);
        add_proxy_ranges(copy, l);
        node_append(chains, copy.node);
    }
}

void envoy_http(struct translator *t, struct msg chain, const struct listener *l, bool is_mutual)
{
    enum path_mode mode = snapshot_path_mode(t->rules, l->kind);
    struct msg m;

    t->listener = l;
    t->edits = envoy_find_edits(&t->arena, l);
    envoy_mark_chain(t, chain, l, NULL);
    envoy_admit_balancers(chain, l);
    envoy_extensions(t, chain, l, BIT(EXTENSION_PHASES) - 1, true);
    m = msg_extension(chain, "filters[]", ENVOY_MANAGER_FILTER, MSG_HTTP_CONNECTION_MANAGER);
    msg_text(m, "stat_prefix", l->name);
    add_filters(t, m, l);
    envoy_routes(t, m, l);
    msg_bool(m, "strip_trailing_host_dot", l->kind != LISTENER_INBOUND); /* routes ignore it */
    msg_bool(m, "normalize_path", mode != PATH_AS_IS);
    msg_bool(m, "merge_slashes", mode == PATH_MERGE || mode == PATH_DECODE);
    msg_word(m, "path_with_escaped_slashes_action",
             mode == PATH_DECODE ? "UNESCAPE_AND_FORWARD" : "KEEP_UNCHANGED");
    add_upgrades(m);
    msg_duration(m, "stream_idle_timeout", 0);
    /* A delay drops the end of a response if a client that asked for the close pauses for so long.
     * Other proxies do not ask for it, and need the delay to read an early response. */
    if (!is_mutual)
        msg_duration(m, "delayed_close_timeout", 0);
    /* A connection must not take requests when its certificate has left the revoked serials. */
    if (is_mutual || (l->tls && l->tls->client == TLS_CLIENT_MESH)) {
        msg_duration(m, "common_http_protocol_options.max_connection_duration", ENVOY_REQUESTS_MS);
        msg_bool(m, "http1_safe_max_connection_duration", true);
        /* The default codec of 1.36 takes new streams even after its last GOAWAY. */
        msg_bool(m, "http2_protocol_options.use_oghttp2_codec", false);
    }
    add_own_headers(t, m, l);
    if (l->kind == LISTENER_GATEWAY)
        add_edge(t, m, l);
    else if (l->kind == LISTENER_INBOUND)
        add_inbound(m, &t->rules->headers, is_mutual);
    envoy_access_logs(t, m, l);
    envoy_tracing(t, m, l);
}
