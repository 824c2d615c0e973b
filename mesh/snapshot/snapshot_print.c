#include "mesh/snapshot/snapshot_print.h"

#include <string.h>

#include "mesh/snapshot/directory.h"
#include "mesh/snapshot/member_table.h"
#include "mesh/snapshot/extension.h"
#include "mesh/snapshot/tls_rules.h"
#include "mesh/snapshot/trace_rule.h"

static const char *const protocols[] = {[APP_SNIFF] = "sniff", [APP_HTTP] = "http", [APP_TCP] = "tcp"};

/* ---- edits and weighted clusters ---- */

static const struct member edit_rows[] = {
    MEMBER("name", struct header_edit, name),
    MEMBER("value", struct header_edit, value.text),
};
static const struct shape edit_shape = SHAPE(edit_rows);

static const struct member edits_rows[] = {
    LIST("remove", struct header_edits, remove, remove_count, AS_TEXT),
    LIST("set", struct header_edits, set, set_count, AS_OBJECT, .of = &edit_shape),
    LIST("add", struct header_edits, add, add_count, AS_OBJECT, .of = &edit_shape),
};
static const struct shape edits_shape = SHAPE(edits_rows);

static const struct member weighted_rows[] = {
    MEMBER("name", struct weighted_cluster, cluster),
    MEMBER("weight", struct weighted_cluster, weight),
    MEMBER("authority", struct weighted_cluster, authority.text, .is_optional = true),
    OBJECT("request", struct weighted_cluster, request, edits_shape, .is_optional = true),
    OBJECT("response", struct weighted_cluster, response, edits_shape, .is_optional = true),
};
static const struct shape weighted_shape = SHAPE(weighted_rows);

/* ---- matches ---- */

static void print_match(struct json_writer *w, const void *value)
{
    static const char *const kinds[] = {"any", "present", "exact", "prefix", "regex"};
    const struct match_string *m = value;

    json_object(w, NULL);
    json_str(w, kinds[m->kind], m->text);
    json_end(w);
}

static bool matches_any(const void *value)
{
    return ((const struct match_string *)value)->kind == MATCH_ANY;
}

static bool are_same_match(const void *a, const void *b)
{
    const struct match_string *x = a, *y = b;

    return x->kind == y->kind && str_eq(x->text, y->text);
}

static const struct custom match = {print_match, matches_any, are_same_match};

#define MATCH(json, type, m) MEMBER_AS(json, type, m, AS_CUSTOM, .custom = &match, .is_optional = true)

static const struct member header_match_rows[] = {
    MEMBER("name", struct header_match, name),
    MEMBER("claim", struct header_match, claim, .is_optional = true),
    MEMBER("without", struct header_match, negate),
    MATCH("value", struct header_match, value),
};
static const struct shape header_match_shape = SHAPE(header_match_rows);

static const struct member query_match_rows[] = {
    MEMBER("name", struct query_match, name),
    MATCH("value", struct query_match, value),
};
static const struct shape query_match_shape = SHAPE(query_match_rows);

static const struct member route_match_rows[] = {
    MATCH("path", struct route_match, path),
    MEMBER("pathNoCase", struct route_match, path_nocase, .is_optional = true),
    MATCH("method", struct route_match, method),
    MATCH("scheme", struct route_match, scheme),
    MATCH("authority", struct route_match, authority),
    LIST("headers", struct route_match, headers, header_count, AS_OBJECT, .of = &header_match_shape),
    LIST("queries", struct route_match, queries, query_count, AS_OBJECT, .of = &query_match_shape),
};
static const struct shape route_match_shape = SHAPE(route_match_rows);

/* ---- what a route does ---- */

static const char *const rewrites[] = {
    [PATH_KEEP] = "keep", [PATH_WHOLE] = "whole", [PATH_PREFIX] = "prefix", [PATH_REGEX] = "regex"};

static const struct member rewrite_rows[] = {
    NAMED("kind", struct route_rewrite, kind, rewrites),
    MEMBER("path", struct route_rewrite, path),
    MEMBER("prefixBytes", struct route_rewrite, prefix_bytes),
    MEMBER("pattern", struct route_rewrite, pattern),
    MEMBER("authority", struct route_rewrite, authority.text),
};
static const struct shape rewrite_shape = SHAPE(rewrite_rows);

static const char *const implied_ports[] = {
    [IMPLIED_PORT_KEPT] = "kept", [IMPLIED_PORT_OF_REQUEST] = "ofRequest", [IMPLIED_PORT_OF_SCHEME] = "ofScheme"};

static const struct member redirect_rows[] = {
    MEMBER("status", struct route_redirect, status),
    MEMBER("scheme", struct route_redirect, scheme),
    MEMBER("authority", struct route_redirect, authority),
    MEMBER("port", struct route_redirect, port),
    NAMED("impliedPort", struct route_redirect, implied_port, implied_ports),
    NAMED("kind", struct route_redirect, kind, rewrites),
    MEMBER("path", struct route_redirect, path),
    MEMBER("prefixBytes", struct route_redirect, prefix_bytes),
};
static const struct shape redirect_shape = SHAPE(redirect_rows);

static const struct member answer_rows[] = {
    MEMBER("status", struct route_answer, status),
    MEMBER("body", struct route_answer, body),
};
static const struct shape answer_shape = SHAPE(answer_rows);

static const struct member fault_rows[] = {
    MEMBER("delayShare", struct route_fault, delay_ppm),
    MEMBER("delayMs", struct route_fault, delay_ms),
    MEMBER("abortShare", struct route_fault, abort_ppm),
    MEMBER("abortStatus", struct route_fault, abort_status),
    MEMBER("grpcStatus", struct route_fault, grpc_status),
};
static const struct shape fault_shape = SHAPE(fault_rows);

static const struct member cors_rows[] = {
    LIST("origins", struct route_cors, origins, origin_count, AS_CUSTOM, .custom = &match),
    MEMBER("methods", struct route_cors, methods),
    MEMBER("headers", struct route_cors, headers),
    MEMBER("expose", struct route_cors, expose),
    MEMBER("maxAge", struct route_cors, max_age),
    MEMBER("credentials", struct route_cors, credentials),
    MEMBER("answerUnmatched", struct route_cors, answer_unmatched),
};
static const struct shape cors_shape = SHAPE(cors_rows);

static const struct member mirror_rows[] = {
    MEMBER("cluster", struct route_mirror, cluster),
    MEMBER("share", struct route_mirror, share),
};
static const struct shape mirror_shape = SHAPE(mirror_rows);

static const char *const retry_bits[] = {
    "connect-failure", "refused-stream", "reset", "5xx", "gateway-error", "retriable-status-codes", "reset-before-request",
    "retriable-4xx", "cancelled", "deadline-exceeded", "internal", "resource-exhausted", "unavailable", "envoy-ratelimited",
    "retriable-headers", NULL}; /* RETRY_* from the lowest */
static const char *const avoids[] = {
    [AVOID_NEVER] = "never", [AVOID_UNLESS_HASHED] = "unlessHashed", [AVOID_ALWAYS] = "always"};

static const struct member retry_rows[] = {
    MEMBER("attempts", struct retry_policy, attempts),
    MEMBER_AS("on", struct retry_policy, on, AS_BITS, .names = retry_bits),
    LIST("codes", struct retry_policy, codes, code_count, AS_NUMBER),
    MEMBER("perTryTimeoutMs", struct retry_policy, per_try_timeout_ms),
    MEMBER("backoffBaseMs", struct retry_policy, backoff_base_ms),
    MEMBER("waitsBase", struct retry_policy, waits_base, .is_optional = true),
    MEMBER("off", struct retry_policy, is_off, .is_optional = true),
    MEMBER("goesRemote", struct retry_policy, goes_remote),
    MEMBER("awaitsEndpoint", struct retry_policy, awaits_endpoint, .is_optional = true),
    NAMED("avoidPrevious", struct retry_policy, avoid_previous, avoids),
};
static const struct shape retry_shape = SHAPE(retry_rows);

/* ---- routes ---- */

static const char *const actions[] = {
    [ROUTE_FORWARD] = "forward", [ROUTE_PENDING] = "pending", [ROUTE_REDIRECT] = "redirect", [ROUTE_DIRECT_RESPONSE] = "answer"};

static const struct member route_rows[] = {
    MEMBER("name", struct route, name),
    MEMBER("rule", struct route, rule, .is_optional = true),
    MEMBER("document", struct route, document, .is_optional = true),
    MEMBER("documentRule", struct route, document_rule, .is_optional = true),
    OBJECT("match", struct route, match, route_match_shape),
    NAMED("action", struct route, action, actions),
    MEMBER("acmeChallenge", struct route, is_challenge, .is_optional = true),
    MEMBER("earlyRedirect", struct route, is_early_redirect, .is_optional = true),
    LIST("clusters", struct route, clusters, cluster_count, AS_OBJECT, .of = &weighted_shape),
    MEMBER("weightTotal", struct route, weight_total),
    OBJECT("redirect", struct route, redirect, redirect_shape, .is_optional = true),
    OBJECT("answer", struct route, answer, answer_shape, .is_optional = true),
    OBJECT("rewrite", struct route, rewrite, rewrite_shape, .is_optional = true),
    OBJECT("request", struct route, request, edits_shape, .is_optional = true),
    OBJECT("response", struct route, response, edits_shape, .is_optional = true),
    OBJECT("fault", struct route, fault, fault_shape, .place = PLACE_POINTER),
    OBJECT("cors", struct route, cors, cors_shape, .place = PLACE_POINTER),
    LIST("mirrors", struct route, mirrors, mirror_count, AS_OBJECT, .of = &mirror_shape, .is_optional = true),
    MEMBER("timeoutMs", struct route, timeout_ms),
    MEMBER("maxRequestBytes", struct route, body_bytes_max, .is_optional = true),
    OBJECT("retry", struct route, retry, retry_shape),
};
static const struct shape route_shape = SHAPE(route_rows);

static const struct member vhost_rows[] = {
    MEMBER("name", struct vhost, name),
    LIST("domains", struct vhost, domains, domain_count, AS_TEXT),
    MEMBER("service", struct vhost, service),
    LIST("routes", struct vhost, routes, route_count, AS_OBJECT, .of = &route_shape),
};
const struct shape snapshot_vhost_shape = SHAPE(vhost_rows);

static const struct member table_rows[] = {
    MEMBER("name", struct route_table, name),
    POINTERS("virtualHosts", struct route_table, vhosts, vhost_count, snapshot_vhost_shape),
};
static const struct shape table_shape = SHAPE(table_rows);

/* ---- TLS ---- */

/* What a Credential holds is not printed: `creds` has its hash. */
static const struct member material_rows[] = {
    MEMBER("creds", struct tls_material, creds),
    MEMBER("caFile", struct tls_material, texts[TLS_TEXT_CA].file),
    MEMBER("crlFile", struct tls_material, texts[TLS_TEXT_CRL].file),
    MEMBER("certFile", struct tls_material, texts[TLS_TEXT_CERT].file),
    MEMBER("keyFile", struct tls_material, texts[TLS_TEXT_KEY].file),
    MEMBER("certFile2", struct tls_material, texts[TLS_TEXT_CERT_2].file),
    MEMBER("keyFile2", struct tls_material, texts[TLS_TEXT_KEY_2].file),
    MEMBER("systemAuthorities", struct tls_material, system_authorities),
};
static const struct shape material_shape = SHAPE(material_rows);

static const char *const clients[] = {[TLS_CLIENT_NONE] = "none",
                                      [TLS_CLIENT_OPTIONAL] = "optional",
                                      [TLS_CLIENT_REQUIRED] = "required",
                                      [TLS_CLIENT_MESH] = "mesh"};

static const struct member end_rows[] = {
    OBJECT(NULL, struct tls_termination, material, material_shape),
    NAMED("client", struct tls_termination, client, clients),
    MEMBER("clientNames", struct tls_termination, client_names),
    MEMBER("clientPins", struct tls_termination, client_pins),
    MEMBER("minVersion", struct tls_termination, min_version),
    MEMBER("maxVersion", struct tls_termination, max_version),
    MEMBER("ciphers", struct tls_termination, ciphers),
    MEMBER("curves", struct tls_termination, curves, .is_optional = true),
    MEMBER("key", struct tls_termination, key),
};
static const struct shape end_shape = SHAPE(end_rows);

static const struct member origination_rows[] = {
    OBJECT(NULL, struct origination, material, material_shape),
    MEMBER("sni", struct origination, sni),
    MEMBER("names", struct origination, names),
    MEMBER("skipVerify", struct origination, skip_verify),
};
static const struct shape origination_shape = SHAPE(origination_rows);

/* ---- clusters ---- */

static const struct member endpoint_rows[] = {
    MEMBER("address", struct endpoint, addr),
    MEMBER("mesh", struct endpoint, is_mesh),
    MEMBER("socket", struct endpoint, socket, .is_optional = true),
    MEMBER("local", struct endpoint, is_local),
    MEMBER("lastResort", struct endpoint, is_last_resort, .is_optional = true),
    MEMBER("deploying", struct endpoint, is_deploying, .is_optional = true),
    MEMBER("unhealthy", struct endpoint, is_unhealthy, .is_optional = true),
    MEMBER("ignoresHealth", struct endpoint, ignores_health, .is_optional = true),
    MEMBER("withdrawn", struct endpoint, is_withdrawn, .is_optional = true),
    MEMBER("standby", struct endpoint, is_standby, .is_optional = true),
    MEMBER("superseded", struct endpoint, is_superseded, .is_optional = true),
    MEMBER("failingUntilMs", struct endpoint, marked_until_ms, .is_optional = true),
    MEMBER("floating", struct endpoint, is_floating, .is_optional = true),
    MEMBER("takesPlaintext", struct endpoint, takes_plaintext, .is_optional = true),
    MEMBER("weight", struct endpoint, weight),
    MEMBER("priority", struct endpoint, priority),
    MEMBER("rank", struct endpoint, rank, .is_optional = true),
    MEMBER("share", struct endpoint, share),
    MEMBER("locality", struct endpoint, locality),
    MEMBER("identity", struct endpoint, identity),
    MEMBER("service", struct endpoint, service, .is_optional = true),
    MEMBER("identities", struct endpoint, identities, .is_optional = true),
    MEMBER("relayedTo", struct endpoint, relayed_to, .is_optional = true),
    MEMBER("sni", struct endpoint, sni, .is_optional = true),
    MEMBER("workload", struct endpoint, workload),
    MEMBER("workloadNamespace", struct endpoint, workload_ns),
    MEMBER("app", struct endpoint, app),
    MEMBER("version", struct endpoint, version),
    MEMBER("canonicalService", struct endpoint, canonical_service),
    MEMBER("canonicalRevision", struct endpoint, canonical_revision),
    MEMBER("network", struct endpoint, network, .is_optional = true),
    MEMBER("gateway", struct endpoint, is_gateway, .is_optional = true),
    MEMBER("mixed", struct endpoint, is_mixed, .is_optional = true),
    MEMBER("host", struct endpoint, host),
};
static const struct shape endpoint_shape = SHAPE(endpoint_rows);

static const char *const rings[] = {[RING_NONE] = "none", [RING_POINTS] = "points", [RING_MAGLEV] = "maglev"};

static const struct member member_rows[] = {
    MEMBER("address", struct member_address, at),
    MEMBER("identity", struct member_address, identity),
    MEMBER("service", struct member_address, service),
    MEMBER("strict", struct member_address, is_strict),
};
static const struct shape member_shape = SHAPE(member_rows);

static const struct member_table *table_at(const void *value)
{
    return *(struct member_table *const *)value;
}

static void print_members(struct json_writer *w, const void *value)
{
    json_array(w, NULL);
    for (size_t i = 0; i < member_table_count(table_at(value)); i++) {
        struct member_address m = member_table_at(table_at(value), i);

        members_print(w, &member_shape, &m);
    }
    json_end(w);
}

static bool has_no_members(const void *value)
{
    return !table_at(value);
}

static bool are_same_members(const void *a, const void *b)
{
    return member_table_equal(table_at(a), table_at(b));
}

static const struct custom member_table = {print_members, has_no_members, are_same_members};

static void print_ip(struct json_writer *w, const void *value)
{
    char text[ADDR_TEXT_MAX];

    json_cstr(w, NULL, addr_format_ip(value, text));
}

static const struct custom ip_address = {.print = print_ip};

static void print_socket_address(struct json_writer *w, const void *value)
{
    char text[ADDR_TEXT_MAX];

    json_cstr(w, NULL, addr_format(value, text));
}

static const struct custom socket_address = {.print = print_socket_address};

static const struct member endpoints_rows[] = {
    LIST("endpoints", struct endpoint_set, endpoints, count, AS_OBJECT, .of = &endpoint_shape),
    LIST("withdrawn", struct endpoint_set, withdrawn, withdrawn_count, AS_OBJECT, .of = &endpoint_shape, .is_optional = true),
    MEMBER("oneHolder", struct endpoint_set, has_one_holder, .is_optional = true),
    LIST("shares", struct endpoint_set, shares, share_count, AS_NUMBER),
    MEMBER("warmupMs", struct endpoint_set, warmup.for_ms),
    MEMBER("warmupLeast", struct endpoint_set, warmup.least),
    MEMBER("warmupAggression", struct endpoint_set, warmup.aggression),
    NAMED("ring", struct endpoint_set, ring_kind, rings),
    MEMBER("ringSize", struct endpoint_set, ring_size),
    MEMBER_AS("members", struct endpoint_set, members, AS_CUSTOM, .custom = &member_table, .is_optional = true),
    LIST("ownAddresses", struct endpoint_set, own_addresses, own_address_count, AS_CUSTOM, .custom = &ip_address, .is_optional = true),
    MEMBER("roles", struct endpoint_set, has_roles, .is_optional = true),
    MEMBER("roleTerm", struct endpoint_set, role_term, .is_optional = true),
    LIST("demoted", struct endpoint_set, demoted, demoted_count, AS_CUSTOM, .custom = &socket_address, .is_optional = true),
};
const struct shape snapshot_endpoints_shape = SHAPE(endpoints_rows);

static const char *const hash_sources[] = {[HASH_BY_NOTHING] = "nothing",
                                           [HASH_BY_HEADER] = "header",
                                           [HASH_BY_COOKIE] = "cookie",
                                           [HASH_BY_SOURCE] = "source",
                                           [HASH_BY_QUERY] = "query"};

static const struct member hash_rows[] = {
    NAMED("by", struct hash_rule, by, hash_sources),
    MEMBER("name", struct hash_rule, name),
    MEMBER("makesCookie", struct hash_rule, makes_cookie),
    MEMBER("cookieTail", struct hash_rule, cookie_tail),
};
static const struct shape hash_shape = SHAPE(hash_rows);

static const struct member outlier_rows[] = {
    MEMBER("on", struct outlier_policy, is_on),
    MEMBER("splitsLocal", struct outlier_policy, splits_local),
    MEMBER("errors", struct outlier_policy, errors),
    MEMBER("gatewayErrors", struct outlier_policy, gateway_errors),
    MEMBER("localFailures", struct outlier_policy, local_failures),
    LIST("statuses", struct outlier_policy, statuses, status_count, AS_NUMBER),
    MEMBER("intervalMs", struct outlier_policy, interval_ms),
    MEMBER("baseMs", struct outlier_policy, base_ms),
    MEMBER("maxPercent", struct outlier_policy, max_percent),
    MEMBER("minHealthPercent", struct outlier_policy, min_health_percent),
};
static const struct shape outlier_shape = SHAPE(outlier_rows);

static const char *const cluster_kinds[] = {
    [CLUSTER_ENDPOINTS] = "endpoints", [CLUSTER_ORIGINAL_DST] = "originalDst", [CLUSTER_LOCAL] = "local",
    [CLUSTER_NOWHERE] = "nowhere"};
static const char *const cluster_tls[] = {[CLUSTER_TLS_AUTO] = "auto",
                                          [CLUSTER_TLS_OFF] = "off",
                                          [CLUSTER_TLS_MUTUAL] = "mutual",
                                          [CLUSTER_TLS_PASSED] = "passed",
                                          [CLUSTER_TLS_ORIGINATE] = "web"};
static const char *const cluster_headers[] = {
    [CLUSTER_HEADER_NONE] = "none", [CLUSTER_HEADER_TEXT] = "text", [CLUSTER_HEADER_BINARY] = "binary"};
static const char *const balances[] = {[BALANCE_LEAST_REQUEST] = "leastRequest",
                                       [BALANCE_ROUND_ROBIN] = "roundRobin",
                                       [BALANCE_RANDOM] = "random",
                                       [BALANCE_PASSTHROUGH] = "passthrough",
                                       [BALANCE_HASH] = "hash",
                                       [BALANCE_DIALLED] = "dialled"};
static const char *const cluster_https[] = {
    [CLUSTER_HTTP1] = "1", [CLUSTER_HTTP2] = "2", [CLUSTER_HTTP_SAME] = "asClient"};

static const struct member cluster_rows[] = {
    MEMBER("name", struct cluster, name),
    NAMED("kind", struct cluster, kind, cluster_kinds),
    NAMED("tls", struct cluster, tls, cluster_tls),
    NAMED("balance", struct cluster, balance, balances),
    MEMBER("adaptive", struct cluster, is_adaptive, .is_optional = true),
    OBJECT("hash", struct cluster, hash, hash_shape, .is_optional = true),
    MEMBER("sessions", struct cluster, session.is_on, .is_optional = true),
    MEMBER("sessionInHashCookie", struct cluster, session.is_in_hash_cookie, .is_optional = true),
    MEMBER("sessionCookie", struct cluster, session.cookie, .is_optional = true),
    MEMBER("sessionHeader", struct cluster, session.header, .is_optional = true),
    NAMED("protocol", struct cluster, protocol, protocols),
    MEMBER("connectTimeoutMs", struct cluster, connect_timeout_ms),
    MEMBER("tcpIdleMs", struct cluster, tcp_idle_ms),
    MEMBER("httpIdleMs", struct cluster, http_idle_ms),
    MEMBER("keepsClientsApart", struct cluster, keeps_clients_apart, .is_optional = true),
    MEMBER("maxAgeMs", struct cluster, age_ms_max),
    NAMED("http", struct cluster, http, cluster_https),
    MEMBER("http1AtGateways", struct cluster, is_http1_at_gateways, .is_optional = true),
    MEMBER("requestsPerConnection", struct cluster, requests_per_connection),
    MEMBER("streamsPerConnection", struct cluster, streams_per_connection),
    MEMBER("probeEveryMs", struct cluster, http2_probe_every_ms),
    MEMBER("probeWithinMs", struct cluster, http2_probe_within_ms),
    MEMBER("maxConnections", struct cluster, limits.connections),
    MEMBER("maxPending", struct cluster, limits.pending),
    MEMBER("maxRequests", struct cluster, limits.requests),
    MEMBER("maxRetries", struct cluster, limits.retries),
    MEMBER("retryBudget", struct cluster, limits.has_retry_budget),
    MEMBER("retryShare", struct cluster, limits.retry_share),
    MEMBER("retryWindowMs", struct cluster, limits.retry_window_ms, .is_optional = true),
    OBJECT("outlierDetection", struct cluster, outlier, outlier_shape, .is_optional = true),
    MEMBER("keepalive", struct cluster, probes.is_on),
    MEMBER("keepaliveProbes", struct cluster, probes.count),
    MEMBER("keepaliveAfterS", struct cluster, probes.after_s),
    MEMBER("keepaliveEveryS", struct cluster, probes.every_s),
    MEMBER("sni", struct cluster, sni),
    MEMBER("sans", struct cluster, sans),
    NAMED("proxyHeader", struct cluster, proxy_header, cluster_headers),
    MEMBER("forwardTo", struct cluster, forward_to),
    MEMBER("forwardsByPost", struct cluster, forwards_by_post),
    OBJECT("origination", struct cluster, origination, origination_shape, .place = PLACE_POINTER),
    MEMBER("local", struct cluster, local, .is_optional = true),
    MEMBER("keepsDestination", struct cluster, keeps_destination, .is_optional = true),
    MEMBER("localSocket", struct cluster, local_socket, .is_optional = true),
    MEMBER("service", struct cluster, service_fqdn),
    MEMBER("namedPort", struct cluster, named_port, .is_optional = true),
    MEMBER("targetPort", struct cluster, target_port, .is_optional = true),
    MEMBER("serviceName", struct cluster, service_name),
    MEMBER("serviceNamespace", struct cluster, service_ns),
    OBJECT("endpointRule", struct cluster, rule, endpoint_rule_shape, .place = PLACE_POINTER),
    OBJECT(NULL, struct cluster, endpoints, snapshot_endpoints_shape, .place = PLACE_POINTER),
};
const struct shape snapshot_cluster_shape = SHAPE(cluster_rows);

/* ---- listeners ---- */

static const struct member tcp_rows[] = {
    MEMBER("name", struct tcp_route, name),
    LIST("subnets", struct tcp_route, subnets, subnet_count, AS_SUBNET),
    LIST("serverNames", struct tcp_route, server_names, server_name_count, AS_TEXT),
    LIST("clusters", struct tcp_route, clusters, cluster_count, AS_OBJECT, .of = &weighted_shape),
    MEMBER("weightTotal", struct tcp_route, weight_total),
    MEMBER("pending", struct tcp_route, pending, .is_optional = true),
};
static const struct shape tcp_shape = SHAPE(tcp_rows);

static const char *const limit_keys[] = {[LIMIT_KEY_NONE] = "none",
                                         [LIMIT_KEY_ADDRESS] = "sourceIp",
                                         [LIMIT_KEY_PRINCIPAL] = "principal",
                                         [LIMIT_KEY_HEADER] = "header",
                                         [LIMIT_KEY_CLAIM] = "claim"};

static const struct member limit_rows[] = {
    MEMBER("bucket", struct limit, bucket),
    MEMBER("object", struct limit, object),
    MEMBER("name", struct limit, name),
    MEMBER("rule", struct limit, rule),
    MEMBER("pathPrefix", struct limit, path_prefix, .is_optional = true),
    NAMED("key", struct limit, key, limit_keys),
    MEMBER("header", struct limit, header),
    MEMBER("sharedBy", struct limit, shared_by),
    MEMBER("requests", struct limit, requests),
    MEMBER("burst", struct limit, burst),
    MEMBER("intervalNs", struct limit, interval_ns),
    MEMBER("maxKeys", struct limit, keys_max),
    MEMBER("status", struct limit, status),
    MEMBER("headers", struct limit, has_headers),
};
static const struct shape limit_shape = SHAPE(limit_rows);

static const struct member extension_rows[] = {
    MEMBER("name", struct extension, name),
    MEMBER("digest", struct extension, digest),
};
static const struct shape extension_shape = SHAPE(extension_rows);

static const struct member token_header_rows[] = {
    MEMBER("name", struct token_header, name),
    MEMBER("prefix", struct token_header, prefix),
};
static const struct shape token_header_shape = SHAPE(token_header_rows);

static const struct member token_output_rows[] = {
    MEMBER("header", struct token_output, header),
    MEMBER("claim", struct token_output, claim),
};
static const struct shape token_output_shape = SHAPE(token_output_rows);

static const char *const issuer_keys_states[] = {
    [ISSUER_KEYS_KNOWN] = "known", [ISSUER_KEYS_AWAITED] = "awaited", [ISSUER_KEYS_MISSING] = "missing"};

static const struct member token_rule_rows[] = {
    MEMBER("issuer", struct token_rule, issuer),
    LIST("audiences", struct token_rule, audiences, audience_count, AS_TEXT, .is_optional = true),
    NAMED("keysState", struct token_rule, state, issuer_keys_states),
    MEMBER("keysId", struct token_rule, keys_id),
    MEMBER("keysUri", struct token_rule, keys_uri),
    MEMBER("keysSource", struct token_rule, keys_source),
    MEMBER("keysAuthorities", struct token_rule, keys_authorities, .is_optional = true),
    LIST("fromHeaders", struct token_rule, headers, header_count, AS_OBJECT, .of = &token_header_shape, .is_optional = true),
    LIST("fromParams", struct token_rule, params, param_count, AS_TEXT, .is_optional = true),
    LIST("fromCookies", struct token_rule, cookies, cookie_count, AS_TEXT, .is_optional = true),
    MEMBER("forwarded", struct token_rule, is_forwarded),
    MEMBER("payloadHeader", struct token_rule, payload_header, .is_optional = true),
    LIST("claimHeaders", struct token_rule, outputs, output_count, AS_OBJECT, .of = &token_output_shape, .is_optional = true),
    LIST("lists", struct token_rule, lists, list_count, AS_TEXT),
};
static const struct shape token_rule_shape = SHAPE(token_rule_rows);

static const char *const pattern_kinds[PATTERN_KINDS] = {
    [PATTERN_PRESENT] = "any",       [PATTERN_EXACT] = "exact",   [PATTERN_PREFIX] = "prefix", [PATTERN_SUFFIX] = "suffix",
    [PATTERN_GLOB] = "glob",         [PATTERN_TEMPLATE] = "template", [PATTERN_SUBNET] = "subnet", [PATTERN_PORT] = "port"};

static const struct member pattern_rows[] = {
    NAMED("kind", struct pattern, kind, pattern_kinds),
    MEMBER("text", struct pattern, text, .is_optional = true),
    MEMBER_AS("subnet", struct pattern, subnet, AS_SUBNET, .is_optional = true),
    MEMBER("port", struct pattern, port, .is_optional = true),
};
static const struct shape pattern_shape = SHAPE(pattern_rows);

static void print_attribute(struct json_writer *w, const void *value)
{
    struct buf name;

    buf_init(&name, SIZE_MAX / 2);
    attribute_print(value, &name);
    json_str(w, NULL, buf_str(&name));
    buf_done(&name);
}

static const struct custom attribute = {.print = print_attribute};

static const struct member condition_rows[] = {
    MEMBER_AS("attribute", struct condition, attribute, AS_CUSTOM, .custom = &attribute),
    MEMBER("ignoresCase", struct condition, ignores_case, .is_optional = true),
    LIST("oneOf", struct condition, one_of, one_of_count, AS_OBJECT, .of = &pattern_shape, .is_optional = true),
    LIST("noneOf", struct condition, none_of, none_of_count, AS_OBJECT, .of = &pattern_shape, .is_optional = true),
};
static const struct shape condition_shape = SHAPE(condition_rows);

static const struct member clause_rows[] = {
    LIST("allOf", struct clause, conditions, count, AS_OBJECT, .of = &condition_shape),
};
static const struct shape clause_shape = SHAPE(clause_rows);

static const struct member clause_group_rows[] = {
    LIST("oneOf", struct clause_group, clauses, count, AS_OBJECT, .of = &clause_shape),
};
static const struct shape clause_group_shape = SHAPE(clause_group_rows);

static const struct member authorization_rule_rows[] = {
    MEMBER("name", struct authorization_rule, name),
    LIST("allOf", struct authorization_rule, groups, group_count, AS_OBJECT, .of = &clause_group_shape),
};
static const struct shape authorization_rule_shape = SHAPE(authorization_rule_rows);

static const char *const policy_actions[POLICY_ACTIONS] = {
    [POLICY_AUDIT] = "audit", [POLICY_DENY] = "deny", [POLICY_ALLOW] = "allow", [POLICY_CUSTOM] = "custom"};

static const struct member policy_set_rows[] = {
    NAMED("action", struct policy_set, action, policy_actions),
    MEMBER("dryRun", struct policy_set, is_dry_run),
    MEMBER("tcp", struct policy_set, is_tcp),
    MEMBER("closure", struct policy_set, is_closure, .is_optional = true),
    LIST("rules", struct policy_set, rules, rule_count, AS_OBJECT, .of = &authorization_rule_shape),
};
static const struct shape policy_set_shape = SHAPE(policy_set_rows);

/* ---- authorizers ---- */

#define HEADER_NAMES(json, m)                                                                                                              \
    LIST(json, struct authorizer, m.items, m.count, AS_OBJECT, .of = &pattern_shape, .is_optional = true)

static const struct member added_header_rows[] = {
    MEMBER("name", struct added_header, name),
    MEMBER("value", struct added_header, value.text, .is_secret = true),
};
static const struct shape added_header_shape = SHAPE(added_header_rows);

static const char *const authorizer_protocols[] = {
    [AUTHORIZER_UNKNOWN] = "unknown", [AUTHORIZER_HTTP] = "http", [AUTHORIZER_GRPC] = "grpc", [AUTHORIZER_PASSWORD] = "password"};

static const struct member authorizer_rows[] = {
    MEMBER("name", struct authorizer, name),
    LIST("rules", struct authorizer, rules, rule_count, AS_OBJECT, .of = &policy_set_shape),
    NAMED("protocol", struct authorizer, protocol, authorizer_protocols),
    MEMBER("cluster", struct authorizer, cluster),
    MEMBER("host", struct authorizer, host),
    MEMBER("realm", struct authorizer, realm, .is_optional = true),
    MEMBER("usersDigest", struct authorizer, users_digest, .is_optional = true),
    MEMBER("pending", struct authorizer, pending, .is_optional = true),
    MEMBER("timeoutMs", struct authorizer, timeout_ms),
    MEMBER("failsOpen", struct authorizer, fails_open),
    MEMBER("errorStatus", struct authorizer, error_status),
    MEMBER("bodyBytes", struct authorizer, body_max),
    MEMBER("mayCutBody", struct authorizer, may_cut_body),
    MEMBER("hasRawBody", struct authorizer, has_raw_body),
    MEMBER("pathPrefix", struct authorizer, path_prefix, .is_optional = true),
    LIST("addedHeaders", struct authorizer, added, added_count, AS_OBJECT, .of = &added_header_shape, .is_optional = true),
    HEADER_NAMES("requestHeaders", request_headers),
    HEADER_NAMES("upstreamHeaders", upstream_headers),
    HEADER_NAMES("allowHeaders", allow_headers),
    HEADER_NAMES("denyHeaders", deny_headers),
};
static const struct shape authorizer_shape = SHAPE(authorizer_rows);

static const char *const listener_kinds[] = {
    [LISTENER_OUTBOUND] = "outbound", [LISTENER_INBOUND] = "inbound", [LISTENER_GATEWAY] = "gateway"};
static const char *const mtls_modes[] = {
    [MTLS_PERMISSIVE] = "permissive", [MTLS_STRICT] = "strict", [MTLS_DISABLE] = "disable"};

static const char *const client_cert_rules[] = {[CLIENT_CERT_SET] = "set",
                                                [CLIENT_CERT_DROP] = "drop",
                                                [CLIENT_CERT_FORWARD] = "forward",
                                                [CLIENT_CERT_APPEND] = "append",
                                                [CLIENT_CERT_KEEP] = "keep"};

static const struct member error_page_rows[] = {
    MEMBER("firstStatus", struct error_page, first),
    MEMBER("lastStatus", struct error_page, last),
    MEMBER("body", struct error_page, body),
};
static const struct shape error_page_shape = SHAPE(error_page_rows);

static const struct member site_rows[] = {
    LIST("hosts", struct site, hosts, host_count, AS_TEXT),
    MEMBER("compression", struct site, codings, .is_optional = true),
    MEMBER("compressionTypes", struct site, types, .is_optional = true),
    LIST("errorPages", struct site, pages, page_count, AS_OBJECT, .of = &error_page_shape),
    MEMBER("errorContentType", struct site, page_type),
    MEMBER("interceptsErrors", struct site, intercepts_errors),
};
static const struct shape site_shape = SHAPE(site_rows);

static const struct member table_name_rows[] = {MEMBER("routeTable", struct route_table, name)};
static const struct shape table_name_shape = SHAPE(table_name_rows);

static const struct member address_route_rows[] = {
    MEMBER("address", struct address_route, at),
    MEMBER("to", struct address_route, to),
    MEMBER("service", struct address_route, service),
    NAMED("protocol", struct address_route, protocol, protocols),
};
static const struct shape address_route_shape = SHAPE(address_route_rows);

static const struct member listener_rows[] = {
    MEMBER("name", struct listener, name),
    NAMED("kind", struct listener, kind, listener_kinds),
    MEMBER("bound", struct listener, is_bound),
    MEMBER("ipv6", struct listener, takes_ipv6),
    NAMED("protocol", struct listener, protocol, protocols),
    MEMBER("at", struct listener, at),
    MEMBER("socket", struct listener, socket, .is_optional = true),
    MEMBER("blockBits", struct listener, block_bits, .is_optional = true),
    OBJECT(NULL, struct listener, http, table_name_shape, .place = PLACE_POINTER),
    MEMBER("defaultHost", struct listener, default_host),
    LIST("tcp", struct listener, tcp, tcp_count, AS_OBJECT, .of = &tcp_shape),
    MEMBER("readsSni", struct listener, reads_sni),
    MEMBER("forMesh", struct listener, is_for_mesh),
    MEMBER("forAcme", struct listener, is_for_acme),
    MEMBER("chain", struct listener, is_chain),
    MEMBER("hasSiblings", struct listener, has_siblings, .is_optional = true),
    MEMBER("isHttp2", struct listener, is_http2),
    MEMBER("isGrpcWeb", struct listener, is_grpc_web),
    MEMBER("trustedHops", struct listener, trusted_hops, .is_optional = true),
    LIST("trustedProxies", struct listener, trusted_proxies, trusted_proxy_count, AS_OBJECT, .of = &pattern_shape, .is_optional = true),
    NAMED("clientCert", struct listener, client_cert, client_cert_rules),
    MEMBER("takesUnknown", struct listener, takes_unknown, .is_optional = true),
    MEMBER("takesProxyHeader", struct listener, takes_proxy_header),
    MEMBER("takesAnyBalancer", struct listener, takes_any_balancer, .is_optional = true),
    MEMBER("takesUnderscores", struct listener, takes_underscores),
    MEMBER("underscoresByDefault", struct listener, underscores_by_default, .is_optional = true),
    MEMBER("earlyRedirects", struct listener, has_early_redirects, .is_optional = true),
    LIST("serverNames", struct listener, server_names, server_name_count, AS_TEXT),
    OBJECT("tls", struct listener, tls, end_shape, .place = PLACE_POINTER),
    MEMBER("service", struct listener, service),
    MEMBER("servicePort", struct listener, service_port, .is_optional = true),
    MEMBER("pending", struct listener, is_pending),
    MEMBER("identity", struct listener, identity),
    NAMED("mtls", struct listener, mtls, mtls_modes),
    MEMBER("cluster", struct listener, cluster),
    LIST("sites", struct listener, sites, site_count, AS_OBJECT, .of = &site_shape,
         .is_optional = true),
    LIST("rateLimits", struct listener, limits, limit_count, AS_OBJECT, .of = &limit_shape, .is_optional = true),
    LIST("authorizers", struct listener, authorizers, authorizer_count, AS_OBJECT, .of = &authorizer_shape, .is_optional = true),
    LIST("tokens", struct listener, tokens, token_count, AS_OBJECT, .of = &token_rule_shape, .is_optional = true),
    LIST("policies", struct listener, policies, policy_count, AS_OBJECT, .of = &policy_set_shape, .is_optional = true),
    POINTERS("extensions", struct listener, extensions, extension_count, extension_shape),
    MEMBER("workload", struct listener, workload),
    MEMBER("workloadNamespace", struct listener, workload_ns),
    MEMBER("app", struct listener, app),
    MEMBER("version", struct listener, version),
    MEMBER("canonicalService", struct listener, canonical_service),
    MEMBER("canonicalRevision", struct listener, canonical_revision),
    MEMBER("network", struct listener, network, .is_optional = true),
    MEMBER("serviceFqdn", struct listener, service_fqdn),
    MEMBER("serviceName", struct listener, service_name),
    MEMBER("serviceNamespace", struct listener, service_ns),
    LIST("addressRoutes", struct listener, address_routes, address_route_count, AS_OBJECT, .of = &address_route_shape, .is_optional = true),
};
const struct shape snapshot_listener_shape = SHAPE(listener_rows);

/* ---- the whole ---- */

static const char *const path_modes[] = {
    [PATH_BASE] = "base", [PATH_AS_IS] = "asIs", [PATH_MERGE] = "merge", [PATH_DECODE] = "decode"};

/* A route table is printed once, however many listeners use it. */
struct dump {
    const struct snapshot *snapshot;
    struct cluster **clusters;
    size_t cluster_count;
    struct route_table **tables;
    size_t table_count;
};

static const struct member own_header_rows[] = {
    MEMBER("server", struct own_headers, server),
    MEMBER("outboundServer", struct own_headers, outbound_server),
    MEMBER("noRequestId", struct own_headers, no_request_id),
    MEMBER("noAttemptCount", struct own_headers, no_attempt_count),
    MEMBER("noEnvoyHeaders", struct own_headers, no_envoy),
    MEMBER("forwardedHost", struct own_headers, forwarded_host),
    MEMBER("forwardedPort", struct own_headers, forwarded_port),
    MEMBER("keepsCase", struct own_headers, keeps_case),
    MEMBER("refusesHttp10", struct own_headers, refuses_http10),
    NAMED("clientCert", struct own_headers, client_cert, client_cert_rules),
    MEMBER("certParts", struct own_headers, cert_parts),
    MEMBER("gatewayCertParts", struct own_headers, gateway_cert_parts),
};
static const struct shape own_headers_shape = SHAPE(own_header_rows);

static const char *const export_protocols[EXPORT_PROTOCOLS] = {
    [EXPORT_ZIPKIN] = "zipkin", [EXPORT_OTLP_GRPC] = "otlp/grpc", [EXPORT_OTLP_HTTP] = "otlp/http"};

static const struct member export_target_rows[] = {
    MEMBER("provider", struct export_target, provider),
    NAMED("protocol", struct export_target, protocol, export_protocols),
    MEMBER("cluster", struct export_target, cluster),
    MEMBER("path", struct export_target, path),
    MEMBER("pending", struct export_target, pending, .is_optional = true),
    MEMBER("server", struct export_target, server, .is_optional = true),
    MEMBER("timeoutMs", struct export_target, timeout_ms),
};
static const struct shape export_target_shape = SHAPE(export_target_rows);

static const struct member trace_tag_rows[] = {
    MEMBER("name", struct trace_tag, name),
    MEMBER("variable", struct trace_tag, variable, .is_optional = true),
    MEMBER("value", struct trace_tag, value.text, .is_optional = true),
    MEMBER("otherwise", struct trace_tag, otherwise, .is_optional = true),
};
static const struct shape trace_tag_shape = SHAPE(trace_tag_rows);

static const struct member trace_rule_rows[] = {
    MEMBER("workload", struct trace_rule, workload),
    MEMBER("namespace", struct trace_rule, ns),
    OBJECT("target", struct trace_rule, target, export_target_shape),
    MEMBER("service", struct trace_rule, service),
    MEMBER("mesh", struct trace_rule, mesh),
    MEMBER("share", struct trace_rule, share),
    MEMBER("byRequestId", struct trace_rule, by_request_id),
    MEMBER("istioTags", struct trace_rule, has_istio_tags),
    MEMBER("shortIds", struct trace_rule, has_short_ids, .is_optional = true),
    MEMBER("w3c", struct trace_rule, has_w3c, .is_optional = true),
    MEMBER("hidden", struct trace_rule, is_hidden, .is_optional = true),
    MEMBER("usualNames", struct trace_rule, has_usual_names, .is_optional = true),
    MEMBER("environment", struct trace_rule, has_environment, .is_optional = true),
    MEMBER("pathBytes", struct trace_rule, path_max),
    LIST("tags", struct trace_rule, tags, tag_count, AS_OBJECT, .of = &trace_tag_shape, .is_optional = true),
};
static const struct shape trace_rule_shape = SHAPE(trace_rule_rows);

static const struct member traces_rows[] = {
    OBJECT("callers", struct trace_rules, callers, trace_rule_shape, .place = PLACE_POINTER),
    LIST("services", struct trace_rules, services, service_count, AS_OBJECT, .of = &trace_rule_shape),
};
static const struct shape traces_shape = SHAPE(traces_rows);

static void print_telemetry(struct json_writer *w, const void *value)
{
    telemetry_print(value, w);
}

static bool has_no_telemetry(const void *value)
{
    const struct telemetry_set *t = value;

    return !t->caller && t->server_count == 0;
}

static const struct custom telemetry = {.print = print_telemetry, .is_unset = has_no_telemetry};

static const struct member caller_rows[] = {
    MEMBER("service", struct caller_rules, service),
    MEMBER("identity", struct caller_rules, identity),
    MEMBER("user", struct caller_rules, who.user_name, .is_optional = true),
    MEMBER("unit", struct caller_rules, who.unit, .is_optional = true),
    LIST("containers", struct caller_rules, who.containers, who.container_count, AS_SUBNET, .is_optional = true),
};
static const struct shape caller_shape = SHAPE(caller_rows);

static const struct member tls_authority_rows[] = {
    MEMBER("domains", struct tls_rule_authority, domains),
    MEMBER("certificates", struct tls_rule_authority, certificates),
};
static const struct shape tls_authority_shape = SHAPE(tls_authority_rows);

static const struct member tls_rule_rows[] = {
    MEMBER("meshMinVersion", struct tls_rules, mesh_min_version),
    MEMBER("meshCiphers", struct tls_rules, mesh_ciphers, .is_optional = true),
    MEMBER("aliases", struct tls_rules, aliases, .is_optional = true),
    LIST("authorities", struct tls_rules, authorities, authority_count, AS_OBJECT, .of = &tls_authority_shape, .is_optional = true),
    MEMBER("ciphers", struct tls_rules, ciphers, .is_optional = true),
    MEMBER("curves", struct tls_rules, curves, .is_optional = true),
};
static const struct shape tls_rules_shape = SHAPE(tls_rule_rows);

static const struct member snapshot_rows[] = {
    MEMBER("revision", struct snapshot, revision),
    MEMBER("trials", struct snapshot, trials, .is_optional = true),
    MEMBER("epoch", struct snapshot, epoch),
    MEMBER("trustDomain", struct snapshot, trust_domain),
    MEMBER("node", struct snapshot, node),
    MEMBER("defaultIdentity", struct snapshot, default_identity),
    MEMBER("gatewayIdentities", struct snapshot, gateway_identities, .is_optional = true),
    LIST("callers", struct snapshot, callers, caller_count, AS_OBJECT, .of = &caller_shape, .is_optional = true),
    NAMED("paths", struct snapshot, path_mode, path_modes),
    NAMED("gatewayPaths", struct snapshot, gateway_path_mode, path_modes),
    MEMBER("keepsReceivedPaths", struct snapshot, keeps_received_paths, .is_optional = true),
    MEMBER("directGrpc", struct snapshot, takes_direct_grpc),
    MEMBER("protocolDetectionMs", struct snapshot, detection_ms),
    OBJECT("headers", struct snapshot, headers, own_headers_shape),
    OBJECT("tls", struct snapshot, tls, tls_rules_shape, .place = PLACE_POINTER, .is_optional = true),
    OBJECT("traces", struct snapshot, traces, traces_shape, .place = PLACE_POINTER),
    MEMBER_AS("telemetry", struct snapshot, telemetry, AS_CUSTOM, .custom = &telemetry, .is_optional = true),
    POINTERS("listeners", struct snapshot, listeners, listener_count, snapshot_listener_shape),
};
static const struct shape snapshot_shape = SHAPE(snapshot_rows);

static const struct member dump_rows[] = {
    OBJECT(NULL, struct dump, snapshot, snapshot_shape, .place = PLACE_POINTER),
    POINTERS("clusters", struct dump, clusters, cluster_count, snapshot_cluster_shape),
    POINTERS("routeTables", struct dump, tables, table_count, table_shape),
};
static const struct shape dump_shape = SHAPE(dump_rows);

/* A copy for printing. It leaves out the reference count, which other threads change. */
static struct cluster *with_endpoints(const struct cluster *c, struct endpoint_set *set,
                                      struct arena *a)
{
    struct cluster *copy = ARENA_NEW(a, struct cluster);

    memcpy((char *)copy + sizeof(c->part), (const char *)c + sizeof(c->part),
           sizeof(*c) - sizeof(c->part));
    copy->endpoints = set;
    return copy;
}

void snapshot_dump(const struct snapshot *s, struct buf *out)
{
    snapshot_dump_with(s, NULL, out);
}

void snapshot_dump_with(const struct snapshot *s, struct endpoint_set *const *sets,
                        struct buf *out)
{
    struct json_writer w = json_writer(out);
    struct dump d = {.snapshot = s};
    struct arena a;
    struct map seen;

    arena_init(&a);
    map_init(&seen);
    d.clusters = ARENA_ARRAY(&a, s->cluster_count + 1, struct cluster *);
    for (size_t i = 0; i < s->cluster_count; i++)
        d.clusters[d.cluster_count++] =
            sets ? with_endpoints(s->clusters[i], sets[i], &a) : s->clusters[i];
    d.tables = arena_array(&a, s->listener_count, sizeof(*d.tables));
    for (size_t i = 0; i < s->listener_count; i++) {
        struct route_table *t = s->listeners[i]->http;

        if (t && !map_put(&seen, (struct str){(const char *)&t, sizeof(t)}, t))
            d.tables[d.table_count++] = t;
    }
    json_object(&w, NULL);
    members_print_rows(&w, &dump_shape, &d);
    json_key(&w, STR("awaitedServices"));
    directory_print(s->directory, &w);
    json_end(&w);
    map_done(&seen);
    arena_done(&a);
}
