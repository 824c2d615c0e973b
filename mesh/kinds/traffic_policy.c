#include "mesh/kinds/common.h"

#include "mesh/base/limits.h"
#include "mesh/schema/schema.h"

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

static const struct field_value simple_values[] = {
    {"UNSPECIFIED", LOAD_BALANCER_UNSPECIFIED, FIELD_BUILT, NULL, 0},
    {"LEAST_CONN", LOAD_BALANCER_LEAST_CONN, FIELD_DEPRECATED,
     "it is read as LEAST_REQUEST, the name to use", LOAD_BALANCER_LEAST_REQUEST},
    {"RANDOM", LOAD_BALANCER_RANDOM, FIELD_BUILT, NULL, 0},
    {"PASSTHROUGH", LOAD_BALANCER_PASSTHROUGH, FIELD_BUILT, NULL, 0},
    {"ROUND_ROBIN", LOAD_BALANCER_ROUND_ROBIN, FIELD_BUILT, NULL, 0},
    {"LEAST_REQUEST", LOAD_BALANCER_LEAST_REQUEST, FIELD_BUILT, NULL, 0},
    {.name = NULL},
};

static const struct field_value h2_upgrade_values[] = {
    {"DEFAULT", H2_UPGRADE_DEFAULT, FIELD_BUILT, NULL, 0},
    {"DO_NOT_UPGRADE", H2_UPGRADE_NEVER, FIELD_BUILT, NULL, 0},
    {"UPGRADE", H2_UPGRADE_ALWAYS, FIELD_BUILT, NULL, 0},
    {.name = NULL},
};

static const struct field_value client_tls_values[] = {
    {"DISABLE", CLIENT_TLS_DISABLE, FIELD_BUILT, NULL, 0},
    {"SIMPLE", CLIENT_TLS_SIMPLE, FIELD_BUILT, NULL, 0},
    {"MUTUAL", CLIENT_TLS_MUTUAL, FIELD_BUILT, NULL, 0},
    {"ISTIO_MUTUAL", CLIENT_TLS_ISTIO_MUTUAL, FIELD_BUILT, NULL, 0},
    {.name = NULL},
};

static const struct field_value proxy_protocol_values[] = {
    {"V1", PROXY_PROTOCOL_V1, FIELD_BUILT, NULL, 0},
    {"V2", PROXY_PROTOCOL_V2, FIELD_BUILT, NULL, 0},
    {.name = NULL},
};

/* ---- load balancing ---- */

/* What stands in a Set-Cookie field between its semicolons. */
static int check_cookie_text(struct str s, struct err *err)
{
    for (size_t i = 0; i < s.n; i++) {
        unsigned char c = (unsigned char)s.p[i];

        if (c < 0x20 || c >= 0x7f || c == ';')
            return err_set(err, ERR_INVALID, "\"%.*s\" cannot stand in a cookie: printable ASCII without ';' can",
                           STR_ARG(s));
    }
    return 0;
}

static int check_cookie_name(struct str s, struct err *err)
{
    return common_check_plain_name(s, "!#$%&'*+-.^_`|~", err);
}

static const struct field cookie_attribute_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(cookie_attribute, name), .flags = FIELD_REQUIRED, .check = check_cookie_name,
     .editor = EDITOR_FREE, .meaning = "Attribute."},
    {"value", FIELD_STRING, SCHEMA_AT(cookie_attribute, value), .check = check_cookie_text,
     .editor = EDITOR_FREE, .meaning = "Its value."},
};
static SCHEMA(cookie_attribute_schema, "Attribute", cookie_attribute, cookie_attribute_fields);

static const struct field hash_cookie_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(hash_cookie, name), .flags = FIELD_REQUIRED, .check = check_cookie_name,
     .editor = EDITOR_FREE, .meaning = "Name of the cookie."},
    {"path", FIELD_STRING, SCHEMA_AT(hash_cookie, path), .check = check_cookie_text,
     .editor = EDITOR_FREE, .meaning = "Path of a cookie that the proxy makes."},
    {"ttl", FIELD_DURATION, SCHEMA_AT(hash_cookie, ttl_ns), .flags = FIELD_ZERO,
     .editor = EDITOR_FREE,
     .meaning =
         "Life of a cookie that the proxy makes; 0s is a session cookie, absent makes none."},
    {"attributes", FIELD_MESSAGES, SCHEMA_LIST(hash_cookie, attributes),
     .message = &cookie_attribute_schema,
     .editor = EDITOR_FREE, .meaning = "Further attributes of a cookie that the proxy makes."},
};
static SCHEMA(hash_cookie_schema, "HTTPCookie", hash_cookie, hash_cookie_fields);

static const struct field ring_hash_fields[] = {
    {"minimumRingSize", FIELD_UINT64, SCHEMA_AT(ring_hash, minimum_ring_size), SCHEMA_BOUNDS(0, LIMIT_RING_POINTS), .def = 1024,
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Least number of virtual nodes. A ring has up to twice as many, so that most "
                "keys keep their endpoint when endpoints come and go."},
};
static SCHEMA(ring_hash_schema, "RingHash", ring_hash, ring_hash_fields);

static const struct field maglev_fields[] = {
    {"tableSize", FIELD_UINT64, SCHEMA_AT(maglev, table_size), SCHEMA_BOUNDS(1, LIMIT_MAGLEV_SLOTS),
     .def = 65537, .flags = FIELD_REQUIRED | FIELD_BOUNDED,
     .editor = EDITOR_FREE, .meaning = "Size of the table, a prime."},
};
static SCHEMA(maglev_schema, "MagLev", maglev, maglev_fields);

static const struct field consistent_hash_fields[] = {
    {"httpHeaderName", FIELD_STRING, SCHEMA_AT(consistent_hash, header_name), .oneof = "hash_key", .check = common_check_header_name,
     .editor = EDITOR_FREE, .meaning = "Hash this request header."},
    {"httpCookie", FIELD_MESSAGE, SCHEMA_AT(consistent_hash, cookie),
     .message = &hash_cookie_schema, .oneof = "hash_key", .editor = EDITOR_FREE,
     .meaning = "Hash this cookie."},
    {"useSourceIp", FIELD_BOOL, SCHEMA_AT(consistent_hash, use_source_ip), .oneof = "hash_key",
     .editor = EDITOR_FREE, .meaning = "Hash the client's address."},
    {"httpQueryParameterName", FIELD_STRING, SCHEMA_AT(consistent_hash, query_parameter_name),
     .oneof = "hash_key", .editor = EDITOR_FREE,
     .meaning = "Hash the first value of this query parameter."},
    {"ringHash", FIELD_MESSAGE, SCHEMA_AT(consistent_hash, ring_hash), .message = &ring_hash_schema,
     .oneof = "hash_algorithm", .editor = EDITOR_FREE, .meaning = "Use a ring of virtual nodes."},
    {"maglev", FIELD_MESSAGE, SCHEMA_AT(consistent_hash, maglev), .message = &maglev_schema,
     .oneof = "hash_algorithm", .editor = EDITOR_FREE, .meaning = "Use a Maglev table."},
    {"minimumRingSize", FIELD_UINT64, SCHEMA_AT(consistent_hash, minimum_ring_size),
     SCHEMA_BOUNDS(0, LIMIT_RING_POINTS), .flags = FIELD_BOUNDED, .status = FIELD_DEPRECATED, .reason = "use ringHash.minimumRingSize",
     .editor = EDITOR_FREE, .meaning = "Deprecated place of ringHash.minimumRingSize."},
};
static SCHEMA(consistent_hash_schema, "ConsistentHashLB", consistent_hash, consistent_hash_fields);

static const struct field distribute_fields[] = {
    {"from", FIELD_STRING, SCHEMA_AT(locality_distribute, from), .flags = FIELD_REQUIRED,
     .editor = EDITOR_FREE,
     .meaning = "Locality of the client, region/zone/subzone; the last part may be *."},
    {"to", FIELD_NUMBERS, SCHEMA_LIST(locality_distribute, to), SCHEMA_BOUNDS(1, 100),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Shares per locality, 100 in all."},
};
static SCHEMA(distribute_schema, "Distribute", locality_distribute, distribute_fields);

static const struct field failover_fields[] = {
    {"from", FIELD_STRING, SCHEMA_AT(locality_failover, from),
     .editor = EDITOR_FREE, .meaning = "Region whose endpoints are gone."},
    {"to", FIELD_STRING, SCHEMA_AT(locality_failover, to), .editor = EDITOR_FREE,
     .meaning = "Region that takes over."},
};
static SCHEMA(failover_schema, "Failover", locality_failover, failover_fields);

static const struct field locality_fields[] = {
    {"distribute", FIELD_MESSAGES, SCHEMA_LIST(locality_lb, distribute),
     .message = &distribute_schema, .oneof = "locality",
     .editor = EDITOR_FREE, .meaning = "Fixed shares between localities."},
    {"failover", FIELD_MESSAGES, SCHEMA_LIST(locality_lb, failover), .message = &failover_schema,
     .oneof = "locality", .editor = EDITOR_FREE, .meaning = "Which region takes over for which."},
    {"failoverPriority", FIELD_STRINGS, SCHEMA_LIST(locality_lb, failover_priority),
     .editor = EDITOR_FREE, .meaning = "Labels that rank endpoints."},
    {"enabled", FIELD_BOOL, SCHEMA_HAS(locality_lb, enabled), .def = 1, .editor = EDITOR_FREE,
     .meaning = "Switch."},
};
SCHEMA(locality_lb_schema, "LocalityLoadBalancerSetting", locality_lb, locality_fields);

static const struct field warmup_fields[] = {
    {"duration", FIELD_DURATION, SCHEMA_AT(warmup, duration_ns), .flags = FIELD_REQUIRED,
     .editor = EDITOR_FREE, .meaning = "How long a new endpoint takes to its full share."},
    {"minimumPercent", FIELD_DOUBLE, SCHEMA_HAS(warmup, minimum_percent), SCHEMA_BOUNDS(0, 100),
     .def = 10, .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = "Share it begins with."},
    {"aggression", FIELD_DOUBLE, SCHEMA_HAS(warmup, aggression), SCHEMA_BOUNDS(1, INT32_MAX),
     .def = 1, .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Shape of the curve; 1 is a straight line."},
};
static SCHEMA(warmup_schema, "WarmupConfiguration", warmup, warmup_fields);

static const struct field load_balancer_fields[] = {
    {"simple", FIELD_ENUM, SCHEMA_AT(load_balancer, simple), .values = simple_values,
     .oneof = "lb_policy", .editor = EDITOR_FREE,
     .meaning = "How an endpoint is chosen; LEAST_REQUEST when not given. "
                "Callers also avoid slow and failing endpoints, but only "
                "if this field is not set. PASSTHROUGH keeps the address that the caller has dialled, which "
                "must be an instance's and not the service's virtual address."},
    {"consistentHash", FIELD_MESSAGE, SCHEMA_AT(load_balancer, consistent_hash),
     .message = &consistent_hash_schema, .oneof = "lb_policy", .editor = EDITOR_FREE,
     .meaning = "Send all requests with one key to one endpoint, the same on all agents. A "
                "retry goes there again, unless retryIgnorePreviousHosts is true. Mirrored "
                "requests ignore the key."},
    {"localityLbSetting", FIELD_MESSAGE, SCHEMA_AT(load_balancer, locality),
     .message = &locality_lb_schema, .oneof = "locality", .editor = EDITOR_FREE,
     .meaning = "Prefer near endpoints. A host's locality is `locality` in its agent.ini."},
    {"warmup", FIELD_MESSAGE, SCHEMA_AT(load_balancer, warmup), .message = &warmup_schema,
     .editor = EDITOR_FREE,
     .meaning = "Raise the share of a new endpoint slowly, from when the calling host first "
                "uses it."},
    {"backendUtilization", FIELD_ANY,
     SCHEMA_UNSUPPORTED("reports of load are not read; without `simple`, callers avoid slow endpoints by themselves"),
     .meaning = "Balance by the load that endpoints report."},
    {"zoneAwareLbSetting", FIELD_ANY,
     SCHEMA_UNSUPPORTED("a host does not know how the callers are spread over zones; use `localityLbSetting`, which "
                        "prefers near endpoints"),
     .meaning = "Balance between zones by their sizes."},
    {"warmupDurationSecs", FIELD_DURATION, SCHEMA_AT(load_balancer, warmup_duration_ns),
     .status = FIELD_DEPRECATED, .reason = "use warmup.duration",
     .editor = EDITOR_FREE, .meaning = "Old form of warmup.duration."},
};
static SCHEMA(load_balancer_schema, "LoadBalancerSettings", load_balancer, load_balancer_fields);

/* ---- connection pool ---- */

static const struct field keepalive_fields[] = {
    {"probes", FIELD_UINT32, SCHEMA_AT(tcp_keepalive, probes),
     .editor = EDITOR_FREE, .meaning = "Unanswered probes before the close."},
    {"time", FIELD_DURATION, SCHEMA_AT(tcp_keepalive, time_ns),
     .editor = EDITOR_FREE, .meaning = "Silence before the first probe."},
    {"interval", FIELD_DURATION, SCHEMA_AT(tcp_keepalive, interval_ns),
     .editor = EDITOR_FREE, .meaning = "Time between probes."},
};
SCHEMA(tcp_keepalive_schema, "TcpKeepalive", tcp_keepalive, keepalive_fields);

static const struct field tcp_pool_fields[] = {
    {"maxConnections", FIELD_INT32, SCHEMA_AT(tcp_pool, max_connections),
     SCHEMA_BOUNDS(0, INT32_MAX), .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Connections of one agent to the service. After it is lowered, surplus HTTP "
                "connections are closed once they are idle; TCP connections stay."},
    {"connectTimeout", FIELD_DURATION, SCHEMA_AT(tcp_pool, connect_timeout_ns),
     .editor = EDITOR_FREE, .meaning = "TCP and TLS connect; 10s when not given."},
    {"tcpKeepalive", FIELD_MESSAGE, SCHEMA_AT(tcp_pool, tcp_keepalive),
     .message = &tcp_keepalive_schema, .editor = EDITOR_FREE,
     .meaning = "Keep-alive probes of the kernel. The called agent also probes its clients, "
                "because the application's own probes reach only the agent. When not given, "
                "agents probe each other after 10 s and for ten minutes, and other clients "
                "after 5 minutes."},
    {"maxConnectionDuration", FIELD_DURATION, SCHEMA_AT(tcp_pool, max_connection_duration_ns),
     .editor = EDITOR_FREE, .meaning = "Age at which a connection is closed."},
    {"idleTimeout", FIELD_DURATION, SCHEMA_AT(tcp_pool, idle_timeout_ns), .flags = FIELD_ZERO,
     .editor = EDITOR_FREE,
     .meaning = "Silence after which a connection is closed; 1h when not given, 0s never. It "
                "applies at both agents. A call to a host's own address has only the limit of "
                "the called agent, and a call to an address outside the mesh has none."},
};
static SCHEMA(tcp_pool_schema, "TCPSettings", tcp_pool, tcp_pool_fields);

static const struct field http2_keepalive_fields[] = {
    {"interval", FIELD_DURATION, SCHEMA_AT(http2_keepalive, interval_ns), .flags = FIELD_REQUIRED,
     .editor = EDITOR_FREE, .meaning = "Time between pings."},
    {"timeout", FIELD_DURATION, SCHEMA_AT(http2_keepalive, timeout_ns), .flags = FIELD_REQUIRED,
     .editor = EDITOR_FREE, .meaning = "How long an answer may take."},
};
static SCHEMA(http2_keepalive_schema, "ConnectionKeepalive", http2_keepalive,
              http2_keepalive_fields);

#define POOL_LIMIT(text, m, sentence)                                                              \
    {                                                                                              \
        text, FIELD_INT32, SCHEMA_AT(http_pool, m), SCHEMA_BOUNDS(0, INT32_MAX),                   \
            .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = sentence                     \
    }

static const struct field http_pool_fields[] = {
    POOL_LIMIT("http1MaxPendingRequests", max_pending_requests,
               "Requests that may wait for a connection."),
    POOL_LIMIT("http2MaxRequests", max_requests, "Requests under way to the service."),
    POOL_LIMIT("maxRequestsPerConnection", max_requests_per_connection,
               "Requests before a connection is closed."),
    POOL_LIMIT("maxRetries", max_retries, "Retries under way to the service."),
    {"idleTimeout", FIELD_DURATION, SCHEMA_AT(http_pool, idle_timeout_ns), .editor = EDITOR_FREE,
     .meaning = "How long a connection without requests is kept; 1h when not given."},
    {"h2UpgradePolicy", FIELD_ENUM, SCHEMA_AT(http_pool, h2_upgrade), .values = h2_upgrade_values,
     .editor = EDITOR_FREE, .meaning = "Whether HTTP/1.1 requests travel as HTTP/2."},
    {"useClientProtocol", FIELD_BOOL, SCHEMA_AT(http_pool, use_client_protocol),
     .editor = EDITOR_FREE, .meaning = "Use the client's version of HTTP."},
    {"maxConcurrentStreams", FIELD_INT32, SCHEMA_AT(http_pool, max_concurrent_streams),
     SCHEMA_BOUNDS(0, INT32_MAX), .flags = FIELD_BOUNDED,
     .editor = EDITOR_FREE, .meaning = "Streams of one HTTP/2 connection."},
    {"http2KeepAlive", FIELD_MESSAGE, SCHEMA_AT(http_pool, http2_keepalive),
     .message = &http2_keepalive_schema, .editor = EDITOR_FREE, .meaning = "Pings of HTTP/2."},
};
static SCHEMA(http_pool_schema, "HTTPSettings", http_pool, http_pool_fields);

static const struct field connection_pool_fields[] = {
    {"tcp", FIELD_MESSAGE, SCHEMA_AT(connection_pool, tcp), .message = &tcp_pool_schema,
     .editor = EDITOR_FREE, .meaning = "Connections of any kind."},
    {"http", FIELD_MESSAGE, SCHEMA_AT(connection_pool, http), .message = &http_pool_schema,
     .editor = EDITOR_FREE, .meaning = "Connections that carry HTTP."},
};
SCHEMA(connection_pool_schema, "ConnectionPoolSettings", connection_pool,
              connection_pool_fields);

/* ---- outlier detection, TLS, the rest ---- */

static const struct field outlier_fields[] = {
    {"consecutiveErrors", FIELD_INT32, SCHEMA_AT(outlier_detection, consecutive_errors),
     .status = FIELD_DEPRECATED, .reason = "it has no effect; use consecutiveGatewayErrors or consecutive5xxErrors",
     .editor = EDITOR_FREE, .meaning = "Errors in a row."},
    {"splitExternalLocalOriginErrors", FIELD_BOOL,
     SCHEMA_AT(outlier_detection, split_external_local_origin_errors),
     .editor = EDITOR_FREE, .meaning = "Count failed connects apart."},
    {"consecutiveLocalOriginFailures", FIELD_UINT32,
     SCHEMA_HAS(outlier_detection, consecutive_local_origin_failures), .def = 5,
     .editor = EDITOR_FREE, .meaning = "Failed connects in a row."},
    {"consecutiveGatewayErrors", FIELD_UINT32,
     SCHEMA_HAS(outlier_detection, consecutive_gateway_errors),
     .editor = EDITOR_FREE, .meaning = "Answers 502, 503, 504 in a row; 0 is off."},
    {"consecutive5xxErrors", FIELD_UINT32, SCHEMA_HAS(outlier_detection, consecutive_5xx_errors),
     .def = 5, .editor = EDITOR_FREE, .meaning = "Answers 5xx in a row; 0 is off."},
    {"interval", FIELD_DURATION, SCHEMA_AT(outlier_detection, interval_ns), .def = 10000000000,
     .editor = EDITOR_FREE, .meaning = "Time between sweeps."},
    {"baseEjectionTime", FIELD_DURATION, SCHEMA_AT(outlier_detection, base_ejection_time_ns),
     .def = 30000000000, .editor = EDITOR_FREE,
     .meaning = "Ejection, multiplied by how often it happened."},
    {"maxEjectionPercent", FIELD_INT32, SCHEMA_AT(outlier_detection, max_ejection_percent),
     SCHEMA_BOUNDS(0, 100), .def = 10, .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Share of endpoints that may be ejected at once. Ejected endpoints are used "
                "again when the others are gone or unreachable, and for one interval when the "
                "others all fail. Only 100 lets failures eject every endpoint; calls then get "
                "503."},
    {"minHealthPercent", FIELD_INT32, SCHEMA_AT(outlier_detection, min_health_percent),
     SCHEMA_BOUNDS(0, 100), .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "If fewer endpoints pass their health checks, those that fail are used too. If fewer in a priority "
                "are not ejected, ejections are ignored there, unless other priorities can take over."},
    {"outlierDetectionHttpErrorCodes", FIELD_UINT32S,
     SCHEMA_LIST(outlier_detection, http_error_codes), SCHEMA_BOUNDS(100, 599),
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = "Statuses that count."},
};
static SCHEMA(outlier_schema, "OutlierDetection", outlier_detection, outlier_fields);

/* Accepted names travel as one text, in which "*" alone stands for no check at all. */
static int check_san(struct str s, struct err *err)
{
    bool has_blank = str_has(s, ' ') || str_has(s, '\t') || str_has(s, '\n');

    if (s.n == 0 || has_blank || str_eq(s, STR("*")))
        return err_set(err, ERR_INVALID,
                       "\"%.*s\" is no name of a server: a DNS name, an IP address or a URI; "
                       "insecureSkipVerify takes any server",
                       STR_ARG(s));
    return 0;
}

static const struct field client_tls_fields[] = {
    {"mode", FIELD_ENUM, SCHEMA_AT(client_tls, mode), .values = client_tls_values,
     .editor = EDITOR_FREE,
     .meaning = "DISABLE speaks plain text, SIMPLE and MUTUAL are TLS with a server outside of the mesh, ISTIO_MUTUAL uses the mesh's certificates."},
    {"clientCertificate", FIELD_STRING, SCHEMA_AT(client_tls, client_certificate),
     .editor = EDITOR_NO_FILE,
     .meaning = "File of the certificate to show, on the caller's host. All files are read "
                "again when they change."},
    {"privateKey", FIELD_STRING, SCHEMA_AT(client_tls, private_key),
     .editor = EDITOR_NO_FILE, .meaning = "File of its key."},
    {"caCertificates", FIELD_STRING, SCHEMA_AT(client_tls, ca_certificates),
     .editor = EDITOR_NO_FILE,
     .meaning = "File of the authorities to trust; the system's when not given."},
    {"credentialName", FIELD_STRING, SCHEMA_AT(client_tls, credential_name),
     .editor = EDITOR_ONLY_PRIVATE,
     .meaning = "Name of a Credential of the caller's namespace, in place of files; given to gateways, and to the workloads that the rule's workloadSelector selects."},
    {"subjectAltNames", FIELD_STRINGS, SCHEMA_LIST(client_tls, subject_alt_names), .check = check_san,
     .editor = EDITOR_OWN_IDENTITY,
     .meaning = "Names that the server's certificate may have. Without them, it must have "
                "sni, or else the host of the HTTP request or of the service."},
    {"sni", FIELD_STRING, SCHEMA_AT(client_tls, sni), .editor = EDITOR_NO_MESH_SNI,
     .meaning = "Server name to ask for; when not given, the request's host if a document names it, or else the service's."},
    {"insecureSkipVerify", FIELD_BOOL, SCHEMA_HAS(client_tls, insecure_skip_verify),
     .editor = EDITOR_ONLY_PRIVATE, .meaning = "Do not check the server's certificate."},
    {"caCrl", FIELD_STRING, SCHEMA_AT(client_tls, ca_crl), .editor = EDITOR_NO_FILE,
     .meaning = "File of revoked certificates; a list of each authority of the server's chain."},
};
static SCHEMA(client_tls_schema, "ClientTLSSettings", client_tls, client_tls_fields);

#define POLICY_BLOCKS(s)                                                                            \
    {"loadBalancer", FIELD_MESSAGE, SCHEMA_AT(s, load_balancer), .message = &load_balancer_schema,  \
     .editor = EDITOR_FREE, .meaning = "How endpoints are chosen."},                                \
    {"connectionPool", FIELD_MESSAGE, SCHEMA_AT(s, connection_pool),                                \
     .message = &connection_pool_schema, .editor = EDITOR_FREE,                                    \
     .meaning = "Timeouts and limits of connections. Limits are exact, and apply to one agent "    \
                "across all its threads."},                                                        \
    {"outlierDetection", FIELD_MESSAGE, SCHEMA_AT(s, outlier_detection),                            \
     .message = &outlier_schema, .editor = EDITOR_FREE,                                            \
     .meaning = "Stop using endpoints that fail. Each agent decides by itself, from the whole "    \
                "response: a body that breaks off or stalls counts as a local failure, and a "     \
                "gRPC status as its HTTP equivalent."},                                            \
    {"tls", FIELD_MESSAGE, SCHEMA_AT(s, tls), .message = &client_tls_schema,                        \
     .editor = EDITOR_NOT_BELOW_FLOOR,                                                             \
     .meaning = "TLS towards the service; mesh mTLS where the endpoint speaks it when not given."}

/* A number that no service has is no error in Istio either. */
static const struct field policy_port_fields[] = {
    {"number", FIELD_UINT32, SCHEMA_AT(port_selector, number), .editor = EDITOR_FREE,
     .meaning = "Number of the service's port."},
};
static SCHEMA(policy_port_schema, "PortSelector", port_selector, policy_port_fields);

static const struct field port_policy_fields[] = {
    {"port", FIELD_EMBED, SCHEMA_AT(port_traffic_policy, port), .message = &policy_port_schema,
     .flags = FIELD_REQUIRED, .editor = EDITOR_FREE, .meaning = "Port of the service."},
    POLICY_BLOCKS(port_traffic_policy),
};
static SCHEMA(port_policy_schema, "PortTrafficPolicy", port_traffic_policy, port_policy_fields);

static int check_tunnel_protocol(struct str s, struct err *err)
{
    if (str_eq(s, STR("CONNECT")) || str_eq(s, STR("POST")))
        return 0;
    return err_set(err, ERR_INVALID, "\"%.*s\" is neither CONNECT nor POST, in capitals", STR_ARG(s));
}

static int check_tunnel_host(struct str s, struct err *err)
{
    struct addr ip;

    return addr_parse_ip(s, &ip) ? 0 : common_check_host(s, err);
}

static const struct field tunnel_fields[] = {
    {"protocol", FIELD_STRING, SCHEMA_AT(tunnel_settings, protocol), .check = check_tunnel_protocol,
     .editor = EDITOR_FREE, .meaning = "CONNECT or POST; CONNECT when not given."},
    {"targetHost", FIELD_STRING, SCHEMA_AT(tunnel_settings, target_host), .flags = FIELD_REQUIRED,
     .check = check_tunnel_host, .editor = EDITOR_FREE,
     .meaning = "Host to ask the forward proxy for."},
    {"targetPort", FIELD_UINT32, SCHEMA_AT(tunnel_settings, target_port), SCHEMA_BOUNDS(1, 65535),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = "Its port."},
};
static SCHEMA(tunnel_schema, "TunnelSettings", tunnel_settings, tunnel_fields);

static const struct field proxy_protocol_fields[] = {
    {"version", FIELD_ENUM, SCHEMA_AT(proxy_protocol, version), .values = proxy_protocol_values,
     .editor = EDITOR_FREE, .meaning = "V1 is text, V2 binary."},
};
static SCHEMA(proxy_protocol_schema, "ProxyProtocol", proxy_protocol, proxy_protocol_fields);

static const struct field retry_budget_fields[] = {
    {"percent", FIELD_DOUBLE, SCHEMA_HAS(retry_budget, percent), SCHEMA_BOUNDS(0, 100), .def = 20,
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = "Retries as a share of requests."},
    {"minRetryConcurrency", FIELD_UINT32, SCHEMA_AT(retry_budget, min_retry_concurrency), .def = 3,
     .editor = EDITOR_FREE,
     .meaning = "Retries that are always allowed, at a time or within budgetInterval."},
    {"budgetInterval", FIELD_DURATION, SCHEMA_AT(retry_budget, budget_interval_ns),
     .flags = FIELD_ZERO, .editor = EDITOR_FREE, .since = "0.4.0",
     .meaning = "Window in which requests and retries are counted; without one, those under way count."},
};
static SCHEMA(retry_budget_schema, "RetryBudget", retry_budget, retry_budget_fields);

static const struct field traffic_policy_fields[] = {
    POLICY_BLOCKS(traffic_policy),
    {"portLevelSettings", FIELD_MESSAGES, SCHEMA_LIST(traffic_policy, port_level),
     .message = &port_policy_schema, .most = 4096, .editor = EDITOR_FREE,
     .meaning = "Policy of single ports, which replaces all blocks for that port."},
    {"tunnel", FIELD_MESSAGE, SCHEMA_AT(traffic_policy, tunnel), .message = &tunnel_schema,
     .oneof = "wrapping", .editor = EDITOR_ONLY_PRIVATE,
     .meaning = "Relay TCP and TLS through a forward proxy, over HTTP/1.1. The endpoints are "
                "that proxy."},
    {"proxyProtocol", FIELD_MESSAGE, SCHEMA_AT(traffic_policy, proxy_protocol),
     .message = &proxy_protocol_schema, .oneof = "wrapping", .editor = EDITOR_FREE,
     .meaning = "Send a PROXY protocol header to servers outside the mesh; agents get none. "
                "Each client connection then has its own upstream connection."},
    {"retryBudget", FIELD_MESSAGE, SCHEMA_AT(traffic_policy, retry_budget),
     .message = &retry_budget_schema, .editor = EDITOR_FREE,
     .meaning = "Bound retries by a share of the requests. It replaces maxRetries and the default budget."},
};
SCHEMA(traffic_policy_schema, "TrafficPolicy", traffic_policy, traffic_policy_fields);
