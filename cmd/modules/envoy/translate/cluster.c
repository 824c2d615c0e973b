/* Clusters: balancing, limits, versions of HTTP and which TLS an endpoint gets. */
#include "cmd/modules/envoy/translate/piece.h"

#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/expr/url.h"
#include "mesh/snapshot/directory.h"
#include "proxy/wire/http.h"

#define PPM_PER_CENT 10000.0

/* In place of an agent's adaptive balancing. Envoy cannot tell a failing endpoint from failing
 * requests, so the application's responses do not count. Timeouts are counted apart, where each
 * request that gets a connection resets the count. If most endpoints are ejected, all are used.
 * That happens before a request has made its last attempt. */
static const struct outlier_policy default_outlier = {.is_on = true,
                                                      .errors = 2,
                                                      .splits_local = true,
                                                      .local_failures = 2,
                                                      .interval_ms = 1000,
                                                      .base_ms = 5000,
                                                      .max_percent = 100,
                                                      .min_health_percent = 50};
#define DEFAULT_EJECTION_MS 15000 /* however often it is repeated */

static const struct outlier_policy *outlier_of(const struct cluster *c)
{
    return envoy_avoids_by_default(c) ? &default_outlier : &c->outlier;
}

uint32_t envoy_failures_to_eject(const struct cluster *c)
{
    const struct outlier_policy *o = outlier_of(c);

    if (!o->is_on)
        return 0;
    if (o->splits_local)
        return o->local_failures;
    return o->errors && o->gateway_errors ? MIN(o->errors, o->gateway_errors)
                                          : MAX(o->errors, o->gateway_errors);
}

static void add_balance(struct msg m, const struct cluster *c)
{
    const struct endpoint_set *set = c->endpoints;
    const char *slow_start = NULL;

    if (c->balance == BALANCE_HASH) {
        msg_word(m, "lb_policy", set->ring_kind == RING_MAGLEV ? "MAGLEV" : "RING_HASH");
        msg_opt_uint(m,
                     set->ring_kind == RING_MAGLEV ? "maglev_lb_config.table_size"
                                                   : "ring_hash_lb_config.minimum_ring_size",
                     set->ring_size);
    } else if (c->balance == BALANCE_RANDOM) {
        msg_word(m, "lb_policy", "RANDOM");
    } else if (c->balance == BALANCE_ROUND_ROBIN) {
        msg_word(m, "lb_policy", "ROUND_ROBIN");
        slow_start = "round_robin_lb_config.slow_start_config";
    } else {
        msg_word(m, "lb_policy", "LEAST_REQUEST");
        slow_start = "least_request_lb_config.slow_start_config";
    }
    msg_double(m, "common_lb_config.healthy_panic_threshold.value",
               outlier_of(c)->min_health_percent);
    /* Otherwise an ejection that follows the end of another reaches the workers a second late. */
    if (envoy_avoids_by_default(c))
        msg_duration(m, "common_lb_config.update_merge_window", 0);
    if (set->share_count)
        msg_at(m, "common_lb_config.locality_weighted_lb_config");
    if (slow_start && set->warmup.for_ms) {
        m = msg_at(m, slow_start);
        msg_duration(m, "slow_start_window", set->warmup.for_ms);
        msg_double(m, "aggression.default_value", set->warmup.aggression);
        msg_word(m, "aggression.runtime_key", "weft.warmup.aggression");
        msg_double(m, "min_weight_percent.value", set->warmup.least * 100);
    }
}

/* Without a value Envoy applies a default limit. */
static void fill_limits(struct translator *t, struct msg m, const struct cluster *c)
{
    const struct cluster_limits *l = &c->limits;

    msg_uint(m, "max_connections", l->connections ? l->connections : UINT32_MAX);
    msg_uint(m, "max_pending_requests", l->pending ? l->pending : UINT32_MAX);
    msg_uint(m, "max_requests", l->requests ? l->requests : UINT32_MAX);
    if (l->has_retry_budget) {
        msg_double(m, "retry_budget.budget_percent.value", l->retry_share / PPM_PER_CENT);
        msg_uint(m, "retry_budget.min_retry_concurrency", l->retries);
        if (l->retry_window_ms > 0)
            envoy_problem(t,
                          "%.*s: Envoy is not given budgetInterval, and counts retries under way",
                          STR_ARG(c->name));
    } else {
        msg_uint(m, "max_retries", l->retries ? l->retries : UINT32_MAX);
    }
}

static void fill_outlier(struct translator *t, struct msg m, const struct cluster *c)
{
    const struct outlier_policy *o = outlier_of(c);

    if (o == &default_outlier)
        msg_duration(m, "max_ejection_time", DEFAULT_EJECTION_MS);
    msg_uint(m, "consecutive_5xx", o->errors);
    msg_uint(m, "enforcing_consecutive_5xx", o->errors ? 100 : 0);
    msg_uint(m, "consecutive_gateway_failure", o->gateway_errors);
    msg_uint(m, "enforcing_consecutive_gateway_failure", o->gateway_errors ? 100 : 0);
    msg_bool(m, "split_external_local_origin_errors", o->splits_local);
    msg_uint(m, "consecutive_local_origin_failure", o->local_failures);
    msg_uint(m, "enforcing_success_rate", 0);
    msg_uint(m, "enforcing_local_origin_success_rate", 0);
    msg_opt_duration(m, "interval", o->interval_ms);
    msg_opt_duration(m, "base_ejection_time", o->base_ms);
    msg_uint(m, "max_ejection_percent", o->max_percent);
    if (o->status_count)
        envoy_problem(
            t,
            "%.*s: outlier detection of Envoy counts 5xx, not the listed statuses; remove the list",
            STR_ARG(c->service_fqdn));
}

static void fill_http2(struct msg m, const struct cluster *c)
{
    msg_opt_uint(m, "max_concurrent_streams", c->streams_per_connection);
    if (c->http2_probe_every_ms) {
        msg_duration(m, "connection_keepalive.interval", c->http2_probe_every_ms);
        msg_duration(m, "connection_keepalive.timeout",
                     c->http2_probe_within_ms ? c->http2_probe_within_ms : c->http2_probe_every_ms);
    }
}

static void note_kept_hosts(struct translator *t, const struct route *r)
{
    for (size_t i = 0; r->rewrite.authority.text.n == 0 && i < r->cluster_count; i++) {
        const struct cluster *c = snapshot_cluster(t->rules, r->clusters[i].cluster);

        if (c && c->tls == CLUSTER_TLS_ORIGINATE && r->clusters[i].authority.text.n == 0)
            map_put(&t->open_clusters, c->name, t);
    }
}

void envoy_find_open_clusters(struct translator *t)
{
    for (size_t i = 0; i < t->rules->listener_count; i++) {
        const struct route_table *table = t->rules->listeners[i]->http;
        const struct vhost *v = table ? route_table_find(table, STR("*")) : NULL;

        for (size_t k = 0; v && k < v->route_count; k++)
            note_kept_hosts(t, &v->routes[k]);
    }
}

static void fill_http(const struct translator *t, struct msg m, const struct cluster *c)
{
    struct msg versions = msg_at(m, c->http == CLUSTER_HTTP_SAME ? "use_downstream_protocol_config"
                                                                 : "explicit_http_config");

    msg_duration(m, "common_http_protocol_options.idle_timeout", c->http_idle_ms);
    msg_opt_duration(m, "common_http_protocol_options.max_connection_duration", c->age_ms_max);
    msg_opt_uint(m, "common_http_protocol_options.max_requests_per_connection",
                 c->requests_per_connection);
    if (envoy_avoids_by_default(c))
        envoy_match_unsent(
            msg_at(m, "outlier_detection.error_matcher.http_response_headers_match.headers[]"));
    if (c->http != CLUSTER_HTTP1)
        fill_http2(msg_at(versions, "http2_protocol_options"), c);
    if (c->http != CLUSTER_HTTP2) {
        struct msg http1 = msg_at(versions, "http_protocol_options");

        if (t->rules->headers.keeps_case)
            msg_extension(http1, "header_key_format.stateful_formatter", "preserve_case",
                          MSG_PRESERVE_CASE_FORMATTER_CONFIG);
    }
    if (c->tls == CLUSTER_TLS_ORIGINATE && !c->origination->sni.n) {
        const bool verifies_host = !c->origination->skip_verify && !c->origination->names.n;

        if (verifies_host && !str_has(c->service_fqdn, '*') &&
            map_get(&t->open_clusters, c->endpoints->cluster))
            return;
        msg_bool(m, "upstream_http_protocol_options.auto_sni", true);
        msg_bool(m, "upstream_http_protocol_options.auto_san_validation", verifies_host);
    }
}

/* ---- transport sockets ---- */

/* For endpoints without the mesh's TLS. */
static void fill_outside_socket(struct translator *t, struct msg socket, const struct cluster *c)
{
    if (c->proxy_header != CLUSTER_HEADER_NONE) {
        struct msg outer =
            msg_extension(socket, "", "envoy.transport_sockets.upstream_proxy_protocol",
                          MSG_PROXY_PROTOCOL_UPSTREAM_TRANSPORT);

        msg_word(outer, "config.version", c->proxy_header == CLUSTER_HEADER_TEXT ? "V1" : "V2");
        socket = msg_at(outer, "transport_socket");
    }
    if (c->tls == CLUSTER_TLS_ORIGINATE)
        envoy_origination(t, socket, c);
    else
        msg_extension(socket, "", "envoy.transport_sockets.raw_buffer", MSG_RAW_BUFFER);
}

static struct msg add_socket_match(struct msg cluster, struct str name)
{
    struct msg m = msg_at(cluster, "transport_socket_matches[]");

    msg_text(m, "name", name);
    msg_text(m, "match." ENVOY_SOCKET_KEY, name);
    return msg_at(m, "transport_socket");
}

/* Mutual TLS is the default and plaintext the exception, so that an endpoint that arrives before
 * its cluster is never called in the clear. */
static void add_sockets(struct translator *t, struct msg m, const struct cluster *c)
{
    struct map names;

    if (c->tls != CLUSTER_TLS_AUTO && c->tls != CLUSTER_TLS_MUTUAL) {
        fill_outside_socket(t, msg_at(m, "transport_socket"), c);
        return;
    }
    envoy_mesh_tls(t, msg_at(m, "transport_socket"), c, c->sni);
    if (c->tls == CLUSTER_TLS_AUTO)
        fill_outside_socket(t, add_socket_match(m, STR(ENVOY_PLAINTEXT)), c);
    map_init(&names);
    for (size_t i = 0; c->endpoints && i < c->endpoints->count; i++) {
        struct str sni = c->endpoints->endpoints[i].sni;

        if (sni.n && !map_put(&names, sni, t))
            envoy_mesh_tls(t, add_socket_match(m, sni), c, sni);
    }
    map_done(&names);
}

/* ---- clusters ---- */

static void fill_cluster(struct translator *t, struct msg m, const struct cluster *c)
{
    if (c->kind == CLUSTER_LOCAL) {
        msg_word(m, "type", "STATIC");
        msg_text(m, "load_assignment.cluster_name", c->name);
        envoy_address(msg_at(m, "load_assignment.endpoints[].lb_endpoints[].endpoint.address"),
                      &c->local, c->local_socket);
    } else {
        envoy_endpoints(t, m, c);
        add_balance(m, c);
    }
    msg_opt_duration(m, "connect_timeout", c->connect_timeout_ms);
    fill_limits(t, msg_at(m, "circuit_breakers.thresholds[]"), c);
    if (outlier_of(c)->is_on)
        fill_outlier(t, msg_at(m, "outlier_detection"), c);
    if (c->probes.is_on) {
        struct msg probes = msg_at(m, "upstream_connection_options.tcp_keepalive");

        msg_opt_uint(probes, "keepalive_probes", c->probes.count);
        msg_opt_uint(probes, "keepalive_time", (uint64_t)c->probes.after_s);
        msg_opt_uint(probes, "keepalive_interval", (uint64_t)c->probes.every_s);
    }
    fill_http(t, envoy_http_options(m), c);
    add_sockets(t, m, c);
}

/* Envoy captures nothing, so it has no original destination. That needs an operator only if a route
 * leads there. */
static void report_unresolved(struct translator *t, const struct service *s)
{
    struct str text;

    if (!s->is_original_dst)
        return;
    text = arena_printf(&t->arena,
                        "%.*s cannot be called through Envoy; give its ServiceEntry resolution "
                        "DNS or STATIC in place of NONE",
                        STR_ARG(s->fqdn));
    if (map_get(&t->catalog->subscribed, s->key))
        envoy_problem(t, "%.*s", STR_ARG(text));
    else if (t->out->notes.count < ENVOY_PROBLEMS_MAX)
        envoy_note(t, text);
}

static bool is_translated(const struct cluster *c)
{
    return c->kind == CLUSTER_ENDPOINTS || c->kind == CLUSTER_LOCAL;
}

static void make_cluster(struct translator *t, const void *arg)
{
    const struct cluster *c = arg;
    struct msg m;

    if (envoy_resource(t, XDS_CLUSTER, c->name, &m))
        fill_cluster(t, m, c);
}

static struct str http1_name(struct arena *a, const struct cluster *c)
{
    return arena_printf(a, "%.*s|http1", STR_ARG(c->name));
}

static void make_http1_cluster(struct translator *t, const void *arg)
{
    const struct cluster *c = arg;
    struct cluster copy = *c;
    struct msg m;

    copy.name = http1_name(&t->arena, c);
    copy.http = CLUSTER_HTTP1;
    if (envoy_resource(t, XDS_CLUSTER, copy.name, &m)) {
        msg_text(m, "alt_stat_name", c->name);
        fill_cluster(t, m, &copy);
    }
}

static void add_cluster(struct translator *t, const char *kind, envoy_piece_fn *make,
                        const struct cluster *c)
{
    inputs_begin(&t->inputs, kind, STR_NONE);
    envoy_add_part(t, c);
    (void)envoy_piece(t, make, c);
}

/* A cluster cannot choose its version of HTTP by the request, so a gateway gets a second one. */
static struct str http1_cluster(struct translator *t, const struct cluster *c)
{
    add_cluster(t, "cluster for HTTP/1", make_http1_cluster, c);
    return http1_name(&t->arena, c);
}

struct str envoy_destination(struct translator *t, struct str cluster)
{
    const struct cluster *c = envoy_cluster(t, cluster);

    if (!c || !is_translated(c))
        return arena_printf(&t->arena, "missing|%.*s", STR_ARG(cluster));
    return t->prefers_http1 && c->is_http1_at_gateways ? http1_cluster(t, c) : cluster;
}

void envoy_clusters(struct translator *t)
{
    for (size_t i = 0; i < t->rules->cluster_count; i++) {
        const struct cluster *c = t->rules->clusters[i];

        if (is_translated(c))
            add_cluster(t, "cluster", make_cluster, c);
        else if (c->named_port)
            envoy_problem(t,
                          "%.*s cannot be called through Envoy; give its ServiceEntry resolution "
                          "DNS in place of DYNAMIC_DNS",
                          STR_ARG(c->service_fqdn));
    }
    for (size_t i = 0; i < t->catalog->service_count; i++)
        report_unresolved(t, t->catalog->services[i]);
}

static struct str name_with_digest(struct arena *a, struct str name, struct str text)
{
    uint8_t hash[HASH_BYTES];
    struct buf hex;

    hash_sha256(text, hash);
    buf_init(&hex, 2 * HASH_BYTES + 1);
    hex_encode(&hex, hash, HASH_BYTES);
    name = arena_printf(a, "%.*s|%.*s", STR_ARG(name), STR_ARG(buf_str(&hex)));
    buf_done(&hex);
    return name;
}

struct str envoy_url_cluster(struct translator *t, struct str text, struct str authorities)
{
    struct directory_entry service;
    struct cluster c = {0};
    struct addr literal;
    struct url url;
    struct err err;
    struct msg m;
    uint64_t port;
    bool is_tls;

    if (url_parse(text, &url, &err) || url.host.n == 0)
        return STR_NONE;
    url.host = http_host_name(url.host);
    if (addr_parse_ip(url.host, &literal) && !addr_is_reachable(&literal))
        return STR_NONE;
    is_tls = str_eq_nocase(url.scheme, STR("https"));
    if (!str_uint(url.port, 1, UINT16_MAX, &port))
        port = is_tls ? 443 : 80;
    envoy_reads_services(t);
    if (!is_tls && directory_find(t->rules->directory, url.host, &service)) {
        envoy_need(t, service.key);
        return arena_printf(&t->arena, "outbound|%u||%.*s", (unsigned)port, STR_ARG(service.fqdn));
    }
    c.name = arena_printf(&t->arena, "%s|%u|%.*s", is_tls ? "https" : "http", (unsigned)port,
                          STR_ARG(url.host));
    if (is_tls && authorities.n > 0)
        c.name = name_with_digest(&t->arena, c.name, authorities);
    if (!envoy_resource(t, XDS_CLUSTER, c.name, &m))
        return c.name;
    msg_word(m, "type", "LOGICAL_DNS");
    msg_word(m, "dns_lookup_family", "ALL");
    msg_bool(m, ENVOY_WAITS_FOR_DNS, true);
    msg_duration(m, "connect_timeout", LIMIT_CONNECT_MS);
    msg_text(m, "load_assignment.cluster_name", c.name);
    envoy_host_address(msg_at(m, "load_assignment.endpoints[].lb_endpoints[].endpoint.address"),
                       url.host, (uint16_t)port);
    c.origination = &(struct origination){
        .material.system_authorities = authorities.n == 0, .sni = url.host, .names = url.host};
    c.origination->material.texts[TLS_TEXT_CA].pem = authorities;
    if (is_tls)
        envoy_origination(t, msg_at(m, "transport_socket"), &c);
    return c.name;
}
