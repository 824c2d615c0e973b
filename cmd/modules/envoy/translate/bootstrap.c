#include "cmd/modules/envoy/translate/bootstrap.h"

#include "cmd/modules/envoy/translate/parts.h"
#include "mesh/base/limits.h"
#include "mesh/expr/url.h"
#include "proxy/wire/http.h"

#define PING_MS            15000
#define RECONNECT_FIRST_MS 500
#define RECONNECT_LAST_MS  5000 /* Envoy's default is 30 s */
#define POLL_FAILURES      2    /* in a row, after which Envoy polls the next server */
#define ADMIN_NAME         "weft-admin"
#define ADMIN_SOCKET_MODE  0600
#define PUBLIC_PAGES       "/ready|/stats|/stats/prometheus"
#define DNS_CLUSTER        "type.googleapis.com/envoy.extensions.clusters.dns.v3.DnsCluster"
#define DNS_RESOLVER                                                                               \
    "type.googleapis.com/envoy.extensions.network.dns_resolver.cares.v3.CaresDnsResolverConfig"
#define DNS_FIRST_TRY_S 1u /* of four, each twice as long; Envoy's default is 5 s */
#define REGEX_PROGRAM                                                                              \
    32768u /* Envoy's own limit of 100 is too small for the identities in policies */

static struct msg add_secret_file(const struct envoy_bootstrap *b, struct msg files,
                                  struct msg reference, struct str name)
{
    const struct envoy_source in_files = {.api = ENVOY_FILES, .directory = b->source.directory};
    struct msg secret = msg_any(
        msg_at(msg_entry(files, envoy_file_name(files.arena, XDS_SECRET, name)), "resources[]"),
        MSG_SECRET);

    msg_text(reference, "name", name);
    envoy_config_source(msg_at(reference, "sds_config"), &in_files, XDS_SECRET, name);
    msg_text(secret, "name", name);
    return secret;
}

static void fill_tls(const struct envoy_bootstrap *b, struct msg files, struct msg m)
{
    struct msg own =
        add_secret_file(b, files, msg_at(m, "tls_certificate_sds_secret_configs[]"), STR("host"));
    struct msg roots =
        add_secret_file(b, files, msg_at(m, "validation_context_sds_secret_config"), STR("server"));
    struct msg name = msg_at(roots, "validation_context.match_typed_subject_alt_names[]");

    msg_word(m, "alpn_protocols[]", b->source.api == ENVOY_REST ? "http/1.1" : "h2");
    msg_text(own, "tls_certificate.certificate_chain.inline_string", b->chain);
    msg_text(own, "tls_certificate.private_key.inline_string", b->key);
    msg_text(roots, "validation_context.trusted_ca.inline_string", b->roots);
    msg_word(name, "san_type", "URI");
    msg_text(name, "matcher.exact", b->server_identity);
}

/* Each server has its own keys for an Envoy, and its own progress of an update. So polls go to the
 * first server that answers. A stream stays with its server anyway. */
static void add_servers(const struct envoy_bootstrap *b, struct msg cluster)
{
    struct msg group = {0};
    unsigned priority = 0;

    for (size_t i = 0; i < b->server_count; i++) {
        struct str server = str_from(b->servers[i]), host = url_host_of(server);
        uint64_t port;

        if (!str_uint(str_sub(server, host.n + 1, server.n), 1, UINT16_MAX, &port))
            continue;
        if (!group.node || b->source.api == ENVOY_REST) {
            group = msg_at(cluster, "load_assignment.endpoints[]");
            msg_opt_uint(group, "priority", priority++);
        }
        envoy_host_address(msg_at(group, "lb_endpoints[].endpoint.address"), http_host_name(server),
                           (uint16_t)port);
    }
}

static void fill_server_cluster(const struct envoy_bootstrap *b, struct msg files, struct msg m)
{
    struct msg pings;

    msg_word(m, "name", ENVOY_SERVER_CLUSTER);
    msg_word(m, "cluster_type.name", "envoy.cluster.dns");
    msg_word(m, "cluster_type.typed_config.@type", DNS_CLUSTER);
    msg_word(m, "cluster_type.typed_config.dns_lookup_family", "V4_PREFERRED");
    msg_duration(m, "connect_timeout", LIMIT_CONNECT_MS);
    msg_word(m, "load_assignment.cluster_name", ENVOY_SERVER_CLUSTER);
    add_servers(b, m);
    fill_tls(
        b, files,
        msg_at(msg_extension(m, "transport_socket", ENVOY_TLS_SOCKET, MSG_UPSTREAM_TLS_CONTEXT),
               "common_tls_context"));
    if (b->source.api == ENVOY_REST) {
        msg_uint(m, "outlier_detection.consecutive_5xx", POLL_FAILURES);
        msg_uint(m, "outlier_detection.max_ejection_percent", 100);
        return;
    }
    pings = msg_at(envoy_http_options(m),
                   "explicit_http_config.http2_protocol_options.connection_keepalive");
    msg_duration(pings, "interval", PING_MS);
    msg_duration(pings, "timeout", PING_MS);
}

static void fill_admin_listener(const struct envoy_bootstrap *b, struct msg m)
{
    struct msg manager =
        msg_extension(m, "filter_chains[].filters[]",
                      "envoy.filters.network.http_connection_manager", MSG_HTTP_CONNECTION_MANAGER);
    struct msg host = msg_at(manager, "route_config.virtual_hosts[]");
    struct msg reads = msg_at(host, "routes[]"), others = msg_at(host, "routes[]");
    struct msg method = msg_at(reads, "match.headers[]");

    msg_word(m, "name", ADMIN_NAME);
    envoy_address(msg_at(m, "address"), &b->admin, STR_NONE);
    msg_bool(m, "enable_reuse_port", false);
    msg_word(manager, "stat_prefix", ADMIN_NAME);
    msg_bool(manager, "http_protocol_options.accept_http_10", true);
    msg_word(manager, "http_protocol_options.default_host_for_http_10", ADMIN_NAME);
    (void)msg_extension(manager, "http_filters[]", "envoy.filters.http.router", MSG_ROUTER);
    msg_word(host, "name", ADMIN_NAME);
    msg_word(host, "domains[]", "*");
    msg_word(reads, "match.safe_regex.regex", PUBLIC_PAGES);
    msg_word(method, "name", ":method");
    msg_word(method, "string_match.safe_regex.regex", "GET|HEAD");
    msg_word(reads, "route.cluster", ADMIN_NAME);
    msg_duration(reads, "route.timeout", 0); /* the default would cut a slow scrape off */
    msg_word(others, "match.prefix", "/");
    msg_uint(others, "direct_response.status", 403);
    msg_text(others, "direct_response.body.inline_string",
             arena_printf(m.arena,
                          "This address only reads /ready, /stats and /stats/prometheus. Root can "
                          "use the socket %.*s\n",
                          STR_ARG(b->admin_socket)));
}

static void add_admin(const struct envoy_bootstrap *b, struct msg m)
{
    struct msg cluster;

    envoy_address(msg_at(m, "admin.address"), NULL, b->admin_socket);
    msg_uint(m, "admin.address.pipe.mode", ADMIN_SOCKET_MODE);
    if (!b->admin.family)
        return;
    fill_admin_listener(b, msg_at(m, "static_resources.listeners[]"));
    cluster = msg_at(m, "static_resources.clusters[]");
    msg_word(cluster, "name", ADMIN_NAME);
    msg_word(cluster, "load_assignment.cluster_name", ADMIN_NAME);
    envoy_address(msg_at(cluster, "load_assignment.endpoints[].lb_endpoints[].endpoint.address"),
                  NULL, b->admin_socket);
}

/* Envoy serves nothing until each name is resolved or has failed. Without a server to end that wait
 * (rollout.h), it is at least kept short. */
static void limit_resolution(struct msg m)
{
    msg_word(m, "name", "envoy.network.dns_resolver.cares");
    msg_word(m, "typed_config.@type", DNS_RESOLVER);
    msg_uint(m, "typed_config.query_timeout_seconds", DNS_FIRST_TRY_S);
}

struct node *envoy_bootstrap_files(const struct envoy_bootstrap *b, struct arena *a)
{
    struct msg files = msg_new(a), m = msg_new(a), layer;

    msg_text(m, "node.id", b->host);
    msg_text(m, "node.cluster", b->cluster);
    msg_text(m, "node.metadata." XDS_METADATA, b->metadata);
    envoy_config_source(msg_at(m, "dynamic_resources.cds_config"), &b->source, XDS_CLUSTER,
                        STR_NONE);
    envoy_config_source(msg_at(m, "dynamic_resources.lds_config"), &b->source, XDS_LISTENER,
                        STR_NONE);
    if (b->source.api < ENVOY_REST) {
        struct msg ads = msg_at(m, "dynamic_resources.ads_config");
        struct msg service = msg_at(ads, "grpc_services[]");
        struct msg pauses = msg_at(service, "envoy_grpc.retry_policy.retry_back_off");

        msg_word(ads, "api_type", b->source.api == ENVOY_DELTA ? "DELTA_GRPC" : "GRPC");
        msg_word(ads, "transport_api_version", "V3");
        msg_bool(ads, "set_node_on_first_message_only", true);
        envoy_grpc_service(service, STR(ENVOY_SERVER_CLUSTER), STR_NONE, 0);
        msg_duration(pauses, "base_interval", RECONNECT_FIRST_MS);
        msg_duration(pauses, "max_interval", RECONNECT_LAST_MS);
    }
    if (b->source.api != ENVOY_FILES)
        fill_server_cluster(b, files, msg_at(m, "static_resources.clusters[]"));
    else
        limit_resolution(msg_at(m, "typed_dns_resolver_config"));
    if (b->admin_socket.n)
        add_admin(b, m);
    layer = msg_at(m, "layered_runtime.layers[]");
    msg_word(layer, "name", "weft");
    msg_uint(layer, "static_layer.re2.max_program_size.error_level", REGEX_PROGRAM);
    node_set(files.node, STR(ENVOY_BOOTSTRAP_FILE), m.node);
    return files.node;
}
