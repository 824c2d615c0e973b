#include "mesh/kinds/mesh_config.h"

#include "mesh/expr/header_format.h"
#include "mesh/format/json.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/curves.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/service_entry.h"

#define CLUSTER_ONLY(text, what)                                                                                    \
    {(text), FIELD_ANY, SCHEMA_UNSUPPORTED("it is about a Kubernetes cluster"), .meaning = what}
#define ENVOY_ONLY(text, what)                                                                                      \
    {(text), FIELD_ANY, SCHEMA_UNSUPPORTED("it is an internal setting of the Envoy that Istio runs"), .meaning = what}

#define AT_INIT "it is a setting of the server, said at `weft server init`"

int check_log_file(struct str s, struct err *err)
{
    return s.n == 0 || (s.p[0] == '/' && !str_ends(s, STR("/"))) ? 0 : err_set(err, ERR_INVALID, "\"%.*s\" is not the path of a file", STR_ARG(s));
}

static int check_trust_domain(struct str s, struct err *err)
{
    struct str rest = s, label;
    struct err ignored;
    bool ok = s.n > 0 && !str_starts(s, STR("."));

    while (ok && str_next(&rest, '.', &label))
        ok = common_check_dns_label(label, &ignored) == 0;
    return ok ? 0
              : err_set(err, ERR_INVALID, "\"%.*s\" is not a trust domain: labels of letters, digits and '-', joined by dots",
                        STR_ARG(s));
}

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */


static const struct field_value outbound_values[] = {
    SCHEMA_VALUE("REGISTRY_ONLY", OUTBOUND_REGISTRY_ONLY),
    SCHEMA_VALUE("ALLOW_ANY", OUTBOUND_ALLOW_ANY),
    {"ALLOW_ANY_DYNAMIC_DNS", 3, FIELD_NOT_YET, "ALLOW_ANY sends connections to the address that the client has looked up", 0},
    {.name = NULL},
};

static const struct field outbound_fields[] = {
    {"mode", FIELD_ENUM, SCHEMA_AT(mesh_outbound_policy, mode), .values = outbound_values,
     .meaning = "Whether connections to destinations without an entry pass (ALLOW_ANY), or "
                "get 502 or are closed (REGISTRY_ONLY, also when not given)."},
    {"tls", FIELD_ANY, SCHEMA_UNSUPPORTED("write a ServiceEntry, and `tls` in a DestinationRule for it"),
     .meaning = "TLS to destinations without an entry, with ALLOW_ANY_DYNAMIC_DNS."},
};
static SCHEMA(outbound_schema, "OutboundTrafficPolicy", mesh_outbound_policy, outbound_fields);

static const struct field_value inbound_values[] = {
    SCHEMA_VALUE("PASSTHROUGH", INBOUND_PASSTHROUGH),
    {"LOCALHOST", INBOUND_LOCALHOST, FIELD_UNSUPPORTED, "write `address = 127.0.0.1` for the services in services.d", 0},
    {.name = NULL},
};

static const struct field inbound_fields[] = {
    {"mode", FIELD_ENUM, SCHEMA_AT(mesh_inbound_policy, mode), .values = inbound_values,
     .meaning = "Applications are reached at their host's address, where services.d names no other."},
};
static SCHEMA(inbound_schema, "InboundTrafficPolicy", mesh_inbound_policy, inbound_fields);

static const struct field_value encoding_values[] = {
    SCHEMA_VALUE("TEXT", LOG_ENCODING_TEXT),
    SCHEMA_VALUE("JSON", LOG_ENCODING_JSON),
    {.name = NULL},
};

static const struct field_value normalization_values[] = {
    SCHEMA_VALUE("DEFAULT", PATH_NORMALIZATION_DEFAULT),
    SCHEMA_VALUE("NONE", PATH_NORMALIZATION_NONE),
    SCHEMA_VALUE("BASE", PATH_NORMALIZATION_BASE),
    SCHEMA_VALUE("MERGE_SLASHES", PATH_NORMALIZATION_MERGE_SLASHES),
    SCHEMA_VALUE("DECODE_AND_MERGE_SLASHES", PATH_NORMALIZATION_DECODE_AND_MERGE_SLASHES),
    {.name = NULL},
};

static const struct field normalization_fields[] = {
    {"normalization", FIELD_ENUM, SCHEMA_AT(mesh_path_normalization, mode),
     .values = normalization_values,
     .meaning = "How paths are normalized before rules and endpoints see them; DEFAULT is BASE, at gateways MERGE_SLASHES, and leaves endpoints the client's spelling where the rules accept it."},
};
static SCHEMA(normalization_schema, "ProxyPathNormalization", mesh_path_normalization,
              normalization_fields);

static const struct field tls_fields[] = {
    {"minProtocolVersion", FIELD_ENUM, SCHEMA_AT(mesh_tls, min_version), .values = tls_versions,
     .meaning = "Lowest version of TLS; TLSV1_2 when not given."},
    {"cipherSuites", FIELD_STRINGS, SCHEMA_LIST(mesh_tls, cipher_suites),
     .check = common_check_word,
     .meaning = "Cipher suites of TLS 1.2, in order of preference. Those without ECDHE and an "
                "AEAD cipher are skipped."},
    {"ecdhCurves", FIELD_STRINGS, SCHEMA_LIST(mesh_tls, ecdh_curves),
     .meaning = "Groups of the key exchange, among X25519MLKEM768, P-256, X25519, P-384 and "
                "P-521; of tlsDefaults only. X25519MLKEM768 needs TLS 1.3 and weft's build with "
                "OpenSSL 3.5. Where the peer may show a certificate in TLS 1.2, the other curves "
                "remain allowed at a lower priority, because the list also restricts its key."},
};
static SCHEMA(tls_schema, "TLSConfig", mesh_tls, tls_fields);

static const struct field authority_fields[] = {
    {"pem", FIELD_STRING, SCHEMA_AT(mesh_authority, pem), .flags = FIELD_REQUIRED, .check = credential_check_certificate,
     .meaning = "Its certificates in PEM."},
    {"trustDomains", FIELD_STRINGS, SCHEMA_LIST(mesh_authority, trust_domains), .check = check_trust_domain,
     .meaning = "Trust domains whose workloads it certifies, and no others; when not given, that of the mesh and its aliases."},
    {"spiffeBundleUrl", FIELD_ANY, SCHEMA_UNSUPPORTED("write the certificates in pem"), .meaning = "Where its certificates are fetched."},
    CLUSTER_ONLY("certSigners", "Signers of Kubernetes."),
};
static SCHEMA(authority_schema, "CertificateData", mesh_authority, authority_fields);

static const struct field default_providers_fields[] = {
    {"tracing", FIELD_STRINGS, SCHEMA_LIST(default_providers, tracing), .check = common_check_word,
     .meaning = "Providers of traces where no Telemetry names any."},
    {"metrics", FIELD_STRINGS, SCHEMA_LIST(default_providers, metrics), .check = common_check_word,
     .meaning = "Providers of metrics where no Telemetry names any."},
    {"accessLogging", FIELD_STRINGS, SCHEMA_LIST(default_providers, access_logging),
     .check = common_check_word,
     .meaning = "Providers of access logs where no Telemetry names any."},
};
static SCHEMA(default_providers_schema, "DefaultProviders", default_providers,
              default_providers_fields);

static const struct field sampling_fields[] = {
    {"sampling", FIELD_DOUBLE, SCHEMA_AT(mesh_sampling, percent), SCHEMA_BOUNDS(0, 100), .def = 1,
     .flags = FIELD_BOUNDED, .meaning = "Share of requests that are traced, in percent."},
    {"maxPathTagLength", FIELD_UINT32, SCHEMA_AT(mesh_sampling, tag_length_max), .def = 256,
     .meaning = "Bytes of the path that a span keeps."},
    {"customTags", FIELD_ANY, SCHEMA_UNSUPPORTED("write it in a Telemetry document"), .meaning = "Further tags of spans."},
    {"enableIstioTags", FIELD_ANY, SCHEMA_UNSUPPORTED("write it in a Telemetry document"), .meaning = "Whether spans have Istio's tags."},
    {"tlsSettings", FIELD_ANY, SCHEMA_UNSUPPORTED("write `tls` in a DestinationRule for the collector"), .meaning = "TLS to the collector."},
    {"openCensusAgent", FIELD_ANY, SCHEMA_UNSUPPORTED("use an extension provider with opentelemetry or zipkin"),
     .meaning = "A collector of OpenCensus."},
};
static SCHEMA(sampling_schema, "Tracing", mesh_sampling, sampling_fields);

static const struct field_value tracing_names[] = {
    SCHEMA_VALUE("APP_LABEL_AND_NAMESPACE", TRACING_APP_AND_NAMESPACE),
    SCHEMA_VALUE("CANONICAL_NAME_ONLY", TRACING_SERVICE),
    SCHEMA_VALUE("CANONICAL_NAME_AND_NAMESPACE", TRACING_SERVICE_AND_NAMESPACE),
    {.name = NULL},
};

static const struct schema empty_schema = {.name = "ProxyProtocolConfiguration", .size = sizeof(struct empty_settings)};

static const struct field_value forward_values[] = {
    SCHEMA_VALUE("UNDEFINED", FORWARD_UNDEFINED),
    SCHEMA_VALUE("SANITIZE", FORWARD_SANITIZE),
    SCHEMA_VALUE("FORWARD_ONLY", FORWARD_FORWARD_ONLY),
    SCHEMA_VALUE("APPEND_FORWARD", FORWARD_APPEND_FORWARD),
    SCHEMA_VALUE("SANITIZE_SET", FORWARD_SANITIZE_SET),
    SCHEMA_VALUE("ALWAYS_FORWARD_ONLY", FORWARD_ALWAYS_FORWARD_ONLY),
    {.name = NULL},
};

static const struct field topology_fields[] = {
    {"numTrustedProxies", FIELD_UINT32, SCHEMA_AT(gateway_topology, trusted_proxies), SCHEMA_BOUNDS(0, 100),
     .flags = FIELD_BOUNDED, .meaning = "Proxies before a gateway whose X-Forwarded-For and X-Forwarded-Proto are believed. It needs trustedProxies."},
    {"trustedProxies", FIELD_STRINGS, SCHEMA_LIST(gateway_topology, trusted_blocks), .check = common_check_cidr, .most = 1024,
     .editor = EDITOR_FREE, .since = "0.6.0",
     .meaning = "Addresses or CIDR blocks of those proxies; other peers are not believed. Without numTrustedProxies, the client "
                "is the last address in X-Forwarded-For that is not listed here."},
    {"forwardClientCertDetails", FIELD_ENUM, SCHEMA_AT(gateway_topology, client_cert), .values = forward_values,
     .meaning = "What X-Forwarded-Client-Cert tells of clients. By default (SANITIZE_SET) a "
                "client's own header is removed, and the Hash, Cert, Subject, URI and DNS of "
                "its certificate are set. A certificate of the gateway's own authorities gets no "
                "By of the mesh, even if it has a SPIFFE name."},
    {"proxyProtocol", FIELD_MESSAGE, SCHEMA_AT(gateway_topology, proxy_protocol), .message = &empty_schema,
     .meaning = "Connections to gateways begin with a header of the PROXY protocol. It needs trustedProxies; other peers are refused."},
};
static SCHEMA(topology_schema, "Topology", gateway_topology, topology_fields);

static const struct field server_fields[] = {
    {"disabled", FIELD_BOOL, SCHEMA_AT(proxy_header, is_disabled), .meaning = "Pass on that of the endpoint."},
    {"value", FIELD_STRING, SCHEMA_AT(proxy_header, value), .check = common_check_no_controls, .meaning = "Value in place of istio-envoy."},
};
static SCHEMA(server_schema, "Server", proxy_header, server_fields);

static const struct field header_fields[] = {
    {"disabled", FIELD_BOOL, SCHEMA_AT(proxy_header, is_disabled), .meaning = "Do not add it."},
};
static SCHEMA(header_schema, "ProxyHeader", proxy_header, header_fields);

static const struct field forwarded_fields[] = {
    {"enabled", FIELD_BOOL, SCHEMA_AT(forwarded_header, is_enabled), .meaning = "Send it."},
};
static SCHEMA(forwarded_schema, "ForwardedHeader", forwarded_header, forwarded_fields);

static const struct field details_fields[] = {
    {"subject", FIELD_BOOL, SCHEMA_AT(client_cert_details, subject), .def = 1, .meaning = "The subject."},
    {"cert", FIELD_BOOL, SCHEMA_AT(client_cert_details, cert), .meaning = "The certificate itself, as PEM in the encoding of URLs."},
    {"chain", FIELD_BOOL, SCHEMA_AT(client_cert_details, chain), .meaning = "All certificates that the client sent; not supported."},
    {"dns", FIELD_BOOL, SCHEMA_AT(client_cert_details, dns), .def = 1, .meaning = "Its DNS names."},
    {"uri", FIELD_BOOL, SCHEMA_AT(client_cert_details, uri), .def = 1, .meaning = "Its URIs."},
};
static SCHEMA(details_schema, "SetCurrentClientCertDetails", client_cert_details, details_fields);

static const struct field proxy_headers_fields[] = {
    {"server", FIELD_MESSAGE, SCHEMA_AT(proxy_headers, server), .message = &server_schema, .meaning = "Server, in answers."},
    {"requestId", FIELD_MESSAGE, SCHEMA_AT(proxy_headers, request_id), .message = &header_schema,
     .meaning = "X-Request-Id, for requests that have none."},
    {"attemptCount", FIELD_MESSAGE, SCHEMA_AT(proxy_headers, attempt_count), .message = &header_schema,
     .meaning = "X-Envoy-Attempt-Count, in requests."},
    {"envoyDebugHeaders", FIELD_MESSAGE, SCHEMA_AT(proxy_headers, envoy), .message = &header_schema,
     .meaning = "Other X-Envoy- headers, such as X-Envoy-Upstream-Service-Time."},
    {"forwardedClientCert", FIELD_ENUM, SCHEMA_AT(proxy_headers, client_cert), .values = forward_values,
     .meaning = "What X-Forwarded-Client-Cert tells applications of callers; APPEND_FORWARD when not given. For gateways see gatewayTopology."},
    {"setCurrentClientCertDetails", FIELD_MESSAGE, SCHEMA_AT(proxy_headers, details), .message = &details_schema,
     .meaning = "Which parts of a caller's certificate X-Forwarded-Client-Cert has, beside Hash and By; when not given subject, dns and uri, at gateways cert, too."},
    {"preserveHttp1HeaderCase", FIELD_BOOL, SCHEMA_AT(proxy_headers, keeps_case),
     .meaning = "Names of HTTP/1 headers go on as they are written, not in lower case."},
    {"xForwardedHost", FIELD_MESSAGE, SCHEMA_AT(proxy_headers, forwarded_host), .message = &forwarded_schema,
     .meaning = "X-Forwarded-Host, with the host that a rule has replaced."},
    {"xForwardedPort", FIELD_MESSAGE, SCHEMA_AT(proxy_headers, forwarded_port), .message = &forwarded_schema,
     .meaning = "X-Forwarded-Port, with the port that the client called."},
    {"metadataExchangeHeaders", FIELD_ANY, SCHEMA_UNSUPPORTED("agents do not send headers with metadata of theirs"),
     .meaning = "Who gets X-Envoy-Peer-Metadata."},
};
static SCHEMA(proxy_headers_schema, "ProxyHeaders", proxy_headers, proxy_headers_fields);

static const struct field proxy_fields[] = {
    {"concurrency", FIELD_ANY, SCHEMA_UNSUPPORTED("write it in a ProxyConfig document, or `workers` in agent.ini"), .meaning = "Worker threads."},
    {"drainDuration", FIELD_ANY, SCHEMA_UNSUPPORTED("connections of a listener that goes last until a side ends them"),
     .meaning = "How long connections of a listener that goes may end by themselves."},
    {"terminationDrainDuration", FIELD_DURATION, SCHEMA_AT(proxy_defaults, termination_drain_ns), SCHEMA_BOUNDS(0, 3600000000000),
     .flags = FIELD_ZERO | FIELD_BOUNDED, .def = 5000000000,
     .meaning = "How long a stopping agent waits for connections to finish; at most 1h."},
    {"proxyAdminPort", FIELD_ANY, SCHEMA_UNSUPPORTED("write `admin` in agent.ini"), .meaning = "Port of the agent's own pages."},
    {"statusPort", FIELD_ANY, SCHEMA_UNSUPPORTED("write `metrics` in agent.ini"), .meaning = "Port of merged metrics and health."},
    {"proxyMetadata", FIELD_LABELS, SCHEMA_AT(proxy_defaults, metadata), .flags = FIELD_FREE_KEYS,
     .meaning = "Variables of the proxy. " META_HTTP10 " says whether HTTP/1.0 is accepted (1, as by default) or answered with 426 (0)."},
    {"tracing", FIELD_MESSAGE, SCHEMA_AT(proxy_defaults, tracing), .message = &sampling_schema,
     .meaning = "How much is traced."},
    {"discoveryAddress", FIELD_ANY,
     SCHEMA_UNSUPPORTED("an agent learns its servers when it joins"),
     .meaning = "Address of the control plane."},
    {"image", FIELD_ANY,
     SCHEMA_UNSUPPORTED("the proxy is the program weft itself, not a container's image"),
     .meaning = "Image of the proxy's container."},
    {"holdApplicationUntilProxyStarts", FIELD_ANY,
     SCHEMA_UNSUPPORTED("order units instead: After=weft-agent.service"),
     .meaning = "Start the application's container later."},
    {"gatewayTopology", FIELD_MESSAGE, SCHEMA_AT(proxy_defaults, topology), .message = &topology_schema,
     .meaning = "Proxies before gateways, and what is passed on about clients."},
    {"proxyHeaders", FIELD_MESSAGE, SCHEMA_AT(proxy_defaults, headers), .message = &proxy_headers_schema,
     .meaning = "Which headers agents and gateways add by themselves."},
    {"extraStatTags", FIELD_ANY, SCHEMA_UNSUPPORTED("labels that a Telemetry document adds are shown without it"),
     .meaning = "Further labels of metrics."},
    {"readinessProbe", FIELD_ANY, SCHEMA_UNSUPPORTED("write `probe` in a WorkloadGroup, or `check` in services.d"),
     .meaning = "How the application's health is checked."},
    {"meshId", FIELD_STRING, SCHEMA_AT(proxy_defaults, mesh_id), .check = common_check_word,
     .meaning = "Name of the mesh, in traces; the trust domain when not given."},
    ENVOY_ONLY("statNameLength", "Length of the names of Envoy's statistics."),
    ENVOY_ONLY("configPath", "Folder of Envoy's configuration."),
    ENVOY_ONLY("binaryPath", "The program Envoy."),
    ENVOY_ONLY("customConfigFile", "Envoy's own configuration."),
    ENVOY_ONLY("proxyBootstrapTemplatePath", "Template of Envoy's configuration."),
    ENVOY_ONLY("runtimeValues", "Envoy's runtime."),
    ENVOY_ONLY("proxyStatsMatcher", "Which of Envoy's statistics there are."),
    ENVOY_ONLY("statsdUdpAddress", "Collector of Envoy's statistics."),
    ENVOY_ONLY("envoyMetricsService", "Collector of Envoy's statistics."),
    ENVOY_ONLY("envoyMetricsServiceAddress", "Collector of Envoy's statistics, older form."),
    ENVOY_ONLY("envoyAccessLogService", "Collector of Envoy's access logs."),
    ENVOY_ONLY("privateKeyProvider", "Hardware that Envoy signs with."),
    ENVOY_ONLY("fileFlushInterval", "When Envoy writes its logs."),
    ENVOY_ONLY("fileFlushMinSizeKb", "When Envoy writes its logs."),
    ENVOY_ONLY("connectionSettings", "Envoy's buffers, timeouts and limits of connections."),
    ENVOY_ONLY("statsCompression", "Whether Envoy compresses its statistics."),
    ENVOY_ONLY("sds", "How Envoy fetches its certificates."),
    ENVOY_ONLY("discoveryRefreshDelay", "How often Envoy once asked for its configuration."),
    {"availabilityZone", FIELD_ANY, SCHEMA_UNSUPPORTED("write `locality` in agent.ini"), .meaning = "Zone of the proxy."},
    ENVOY_ONLY("serviceCluster", "Envoy's name for its service."),
    {"tracingServiceName", FIELD_ENUM, SCHEMA_AT(proxy_defaults, tracing_name), .values = tracing_names,
     .meaning = "How traces name a workload: by its label app, or by its canonical name where it has none; or by that name in any case."},
    ENVOY_ONLY("controlPlaneAuthPolicy", "Whether Envoy speaks TLS with the control plane; agents always do."),
    ENVOY_ONLY("zipkinAddress", "Collector of traces; use extensionProviders."),
    {"interceptionMode", FIELD_ANY, SCHEMA_UNSUPPORTED("capture is a setting of the agent"),
     .meaning = "How traffic is captured."},
    {"caCertificatesPem", FIELD_ANY, SCHEMA_UNSUPPORTED("an agent learns the authorities when it joins"),
     .meaning = "Authorities of the control plane."},
};
static SCHEMA(proxy_schema, "ProxyConfig", proxy_defaults, proxy_fields);

#define EXPORT_ROW(text, m, what)                                                                  \
    {                                                                                              \
        (text), FIELD_STRINGS, SCHEMA_LIST(mesh_config, m), .check = common_check_export_to,       \
            .meaning = "Namespaces that see " what " without exportTo; all when not given."                        \
    }

static const struct field_value upgrade_values[] = {
    SCHEMA_VALUE("DO_NOT_UPGRADE", H2_UPGRADE_NEVER),
    SCHEMA_VALUE("UPGRADE", H2_UPGRADE_ALWAYS),
    {.name = NULL},
};

static const struct field mesh_config_fields[] = {
    {"trustDomain", FIELD_ANY, SCHEMA_UNSUPPORTED(AT_INIT),
     .meaning = "First part of every identity."},
    {"rootNamespace", FIELD_ANY, SCHEMA_UNSUPPORTED(AT_INIT),
     .meaning = "Namespace whose policies are for the whole mesh."},
    {"trustDomainAliases", FIELD_STRINGS, SCHEMA_LIST(mesh_config, trust_domain_aliases),
     .check = check_trust_domain,
     .meaning = "Other names of the trust domain, which are accepted in certificates and in "
                "the principals of policies."},
    EXPORT_ROW("defaultServiceExportTo", service_export_to, "a service or ServiceEntry"),
    EXPORT_ROW("defaultVirtualServiceExportTo", virtual_service_export_to, "a VirtualService"),
    EXPORT_ROW("defaultDestinationRuleExportTo", destination_rule_export_to, "a DestinationRule"),
    {"outboundTrafficPolicy", FIELD_MESSAGE, SCHEMA_AT(mesh_config, outbound_policy),
     .message = &outbound_schema,
     .meaning = "What happens to connections to destinations without an entry, where no Sidecar says; ALLOW_ANY when not given."},
    {"inboundTrafficPolicy", FIELD_MESSAGE, SCHEMA_AT(mesh_config, inbound_policy),
     .message = &inbound_schema, .meaning = "How the application is reached."},
    {"connectTimeout", FIELD_DURATION, SCHEMA_AT(mesh_config, connect_timeout_ns),
     SCHEMA_BOUNDS(1000000, 3600000000000), .flags = FIELD_BOUNDED, .def = 10000000000,
     .meaning = "How long connecting may take, TLS included."},
    {"tcpKeepalive", FIELD_MESSAGE, SCHEMA_AT(mesh_config, tcp_keepalive),
     .message = &tcp_keepalive_schema, .meaning = "Keep-alive probes of every connection."},
    {"protocolDetectionTimeout", FIELD_DURATION,
     SCHEMA_AT(mesh_config, protocol_detection_timeout_ns), .flags = FIELD_ZERO, .def = 5000000000,
     .meaning = "How long an agent waits for a client's first bytes where a port's protocol is not declared, then it is TCP; 0s is without end. Servers that speak first are heard before."},
    {"dnsRefreshRate", FIELD_DURATION, SCHEMA_AT(mesh_config, dns_refresh_ns), .def = 60000000000,
     .meaning = "How long after a failure an endpoint's host name is looked up again, at most."},
    {"enableAutoMtls", FIELD_BOOL, SCHEMA_AT(mesh_config, auto_mtls), .def = 1,
     .meaning = "Use mutual TLS wherever the endpoint speaks it."},
    {"localityLbSetting", FIELD_MESSAGE, SCHEMA_AT(mesh_config, locality),
     .message = &locality_lb_schema,
     .meaning = "Prefer near endpoints. A host's locality is `locality` in its agent.ini."},
    {"defaultHttpRetryPolicy", FIELD_MESSAGE, SCHEMA_AT(mesh_config, retry_policy),
     .message = &http_retry_schema, .meaning = "Retries of routes that name none."},
    {"accessLogFile", FIELD_STRING, SCHEMA_AT(mesh_config, access_log_file), .check = check_log_file,
     .meaning = "Where agents write access logs if their agent.ini does not say: /dev/stdout, or a file; nowhere when not given."},
    {"accessLogFormat", FIELD_STRING, SCHEMA_AT(mesh_config, access_log_format),
     .meaning = "What a line looks like; Istio's own when not given. In text logs, quotes, "
                "backslashes, control characters and invalid UTF-8 in values are written as "
                "hexadecimal escapes."},
    {"accessLogEncoding", FIELD_ENUM, SCHEMA_AT(mesh_config, access_log_encoding),
     .values = encoding_values, .meaning = "Lines of text or of JSON."},
    {"enableTracing", FIELD_BOOL, SCHEMA_AT(mesh_config, enable_tracing), .def = 1,
     .meaning = "Whether requests are traced by the default provider."},
    {"enablePrometheusMerge", FIELD_BOOL, SCHEMA_AT(mesh_config, prometheus_merge), .def = 1,
     .meaning = "Show the applications' own metrics among the agent's."},
    {"extensionProviders", FIELD_MESSAGES, SCHEMA_LIST(mesh_config, providers),
     .message = &extension_provider_schema, .most = 1000, .meaning = "Services that decide, collect or log, by name."},
    {"defaultProviders", FIELD_MESSAGE, SCHEMA_AT(mesh_config, default_providers),
     .message = &default_providers_schema,
     .meaning = "Which of them are used where no Telemetry names any."},
    {"pathNormalization", FIELD_MESSAGE, SCHEMA_AT(mesh_config, path_normalization),
     .message = &normalization_schema,
     .meaning = "How paths are normalized. Except with NONE, a path with %00, or with a "
                "segment that begins with ..; gets 400."},
    {"h2UpgradePolicy", FIELD_ENUM, SCHEMA_AT(mesh_config, h2_upgrade), .values = upgrade_values,
     .def = H2_UPGRADE_NEVER, .meaning = "Whether HTTP/1.1 requests travel as HTTP/2 to ports declared HTTP, where no DestinationRule says."},
    {"caCertificates", FIELD_MESSAGES, SCHEMA_LIST(mesh_config, authorities), .message = &authority_schema, .most = 16,
     .meaning = "Authorities of other weft or Istio meshes. Their workloads can call services "
                "over mutual TLS, and policies can name them, as in "
                "partner.example.com/ns/shop/sa/till."},
    {"verifyCertificateAtClient", FIELD_BOOL, SCHEMA_AT(mesh_config, verifies_servers), .def = 1,
     .meaning = "Callers trust the system's authorities where a DestinationRule names none; it cannot be turned off."},
    CLUSTER_ONLY("discoverySelectors", "Namespaces of the cluster that count."),
    CLUSTER_ONLY("configSources", "Where the control plane reads documents."),
    CLUSTER_ONLY("serviceSettings", "Services that stay within their cluster."),
    CLUSTER_ONLY("serviceScopeConfigs", "Services that are seen by other clusters."),
    CLUSTER_ONLY("certificates", "Certificates of the cluster's own services."),
    CLUSTER_ONLY("ca", "Authority beside the control plane."),
    CLUSTER_ONLY("ingressClass", "Which Ingress documents count."),
    CLUSTER_ONLY("ingressService", "Service of the gateway for Ingress documents."),
    CLUSTER_ONLY("ingressSelector", "Gateway for Ingress documents."),
    CLUSTER_ONLY("ingressControllerMode", "Whether Ingress documents count."),
    ENVOY_ONLY("proxyListenPort", "Port that captured connections come to."),
    ENVOY_ONLY("proxyInboundListenPort", "Port that captured connections come to."),
    ENVOY_ONLY("proxyHttpPort", "Port of a forward proxy."),
    ENVOY_ONLY("enableEnvoyAccessLogService", "Whether Envoy's collector of logs is used."),
    ENVOY_ONLY("disableEnvoyListenerLog", "Whether Envoy's listeners log."),
    ENVOY_ONLY("inboundClusterStatName", "Names of Envoy's statistics."),
    ENVOY_ONLY("outboundClusterStatName", "Names of Envoy's statistics."),
    {"defaultTrafficPolicy", FIELD_ANY, SCHEMA_UNSUPPORTED("write a DestinationRule for the host `*.local` in the root namespace"),
     .meaning = "Traffic policy that DestinationRules inherit."},
    {"defaultInboundHttpRetryPolicy", FIELD_ANY, SCHEMA_UNSUPPORTED("set retries for callers, in defaultHttpRetryPolicy or a VirtualService"),
     .meaning = "Retries between a proxy and its application."},
    {"serviceEntryVisibility", FIELD_ANY, SCHEMA_UNSUPPORTED("use defaultServiceExportTo, and exportTo of the entries"),
     .meaning = "Which namespaces see ServiceEntries."},
    {"zoneAwareLbSetting", FIELD_ANY, SCHEMA_UNSUPPORTED("use localityLbSetting, which prefers near endpoints"),
     .meaning = "Balance between zones by their sizes."},
    {"hboneIdleTimeout", FIELD_ANY, SCHEMA_UNSUPPORTED("agents do not use HBONE"), .meaning = "How long idle HBONE connections last."},
    {"meshMTLS", FIELD_MESSAGE, SCHEMA_AT(mesh_config, mesh_mtls), .message = &tls_schema,
     .meaning = "TLS between agents. With mbedTLS, TLSV1_3 costs a full handshake for each "
                "connection that is not shared. cipherSuites select TLS 1.2, and an ECDHE-RSA "
                "suite stands for the matching ECDHE-ECDSA suite."},
    {"tlsDefaults", FIELD_MESSAGE, SCHEMA_AT(mesh_config, tls_defaults), .message = &tls_schema,
     .meaning = "TLS with everybody else, where a Gateway, Sidecar or DestinationRule says nothing: ciphers and curves."},
    {"defaultConfig", FIELD_MESSAGE, SCHEMA_AT(mesh_config, proxy), .message = &proxy_schema,
     .meaning = "Settings of every proxy."},
};
SCHEMA(mesh_config_schema, "MeshConfig", mesh_config, mesh_config_fields);

/* clang-format on */

/* Of meshMTLS the curves are not a setting; of tlsDefaults an unknown one is left out. */
static void check_curves(const struct check *c, const struct mesh_config *m)
{
    const struct mesh_tls *t = m->tls_defaults;

    if (m->mesh_mtls && m->mesh_mtls->ecdh_curves_count)
        FAIL(c, check_member(m->mesh_mtls->node, "ecdhCurves"), FIND_VALUE, "meshMTLS has no ecdhCurves; tlsDefaults has");
    if (t)
        curves_warn(c, &(struct curve_list){t->node, t->ecdh_curves, t->ecdh_curves_count});
}

static void check_tls(const struct check *c, const struct mesh_config *m)
{
    if (m->mesh_mtls)
        check_cipher_list(c, m->mesh_mtls->node, m->mesh_mtls->cipher_suites, m->mesh_mtls->cipher_suites_count);
    if (!m->tls_defaults)
        return;
    check_cipher_list(c, m->tls_defaults->node, m->tls_defaults->cipher_suites, m->tls_defaults->cipher_suites_count);
    if (m->tls_defaults->min_version != TLS_VERSION_AUTO)
        UNSAFE_IF(m->tls_defaults->min_version == TLS_VERSION_1_3, c, FIND_WARNING,
                  check_member(m->tls_defaults->node, "minProtocolVersion"),
                  "in tlsDefaults it has no effect, as in Istio: servers of Gateways and Sidecars have their own");
}

static void check_log_format(const struct check *c, const struct mesh_config *m)
{
    const struct node *at = check_member(m->node, "accessLogFormat");
    struct node *root;
    struct arena a;
    struct err err;

    if (m->access_log_encoding != LOG_ENCODING_JSON || m->access_log_format.n == 0) {
        check_log_value(c, at, m->access_log_format);
        return;
    }
    arena_init(&a);
    if (json_read(m->access_log_format, &a, &root, &err) || root->kind != NODE_MAP)
        /* An example, not JSON output */
        FAIL(c, at, FIND_VALUE, "with accessLogEncoding JSON the format is a JSON object, such as {\"status\": \"%%RESPONSE_CODE%%\"}");
    else
        check_log_members(c, at, root);
    arena_done(&a);
}

static const struct extension_provider *find_provider(const struct mesh_config *m, struct str name)
{
    for (size_t i = 0; i < m->providers_count; i++) {
        if (str_eq(m->providers[i].name, name))
            return &m->providers[i];
    }
    return NULL;
}

static void check_default_tracing(const struct check *c, const struct mesh_config *m)
{
    const struct default_providers *d = m->default_providers;

    for (size_t i = 0; d && i < d->tracing_count; i++) {
        const struct extension_provider *p = find_provider(m, d->tracing[i]);
        const struct node *at = check_element(d->node, "tracing", i);

        if (!p)
            WARN(c, at, "extensionProviders has no \"%.*s\", so nothing is traced", STR_ARG(d->tracing[i]));
        else if (!p->zipkin && !p->otel)
            WARN(c, at, "\"%.*s\" takes no traces: that needs zipkin or opentelemetry", STR_ARG(d->tracing[i]));
        else if (i > 0)
            WARN(c, at, "only the first provider of traces is used");
    }
}

static void check_topology(const struct check *c, const struct gateway_topology *t)
{
    const char *field = t->trusted_proxies > 0 ? "numTrustedProxies" : "proxyProtocol";

    if (t->trusted_blocks_count == 0 && (t->trusted_proxies > 0 || t->proxy_protocol))
        UNSAFE(c, FIND_REQUIRED, check_member(t->node, field),
               "with %s alone, a client that reaches a gateway directly can claim any address", field)->hint =
            STR("list the addresses of the load balancers and proxies in trustedProxies beside it");
}

static void check_proxy(const struct check *c, const struct proxy_defaults *p)
{
    if (p->topology)
        check_topology(c, p->topology);
    for (size_t i = 0; i < p->metadata.count; i++) {
        const struct label *l = &p->metadata.items[i];
        const struct node *at = check_member(p->node, "proxyMetadata");

        if (!str_eq(l->key, STR(META_HTTP10)))
            WARN(c, at, "%.*s has no effect here", STR_ARG(l->key));
        else if (!str_eq(l->value, STR("0")) && !str_eq(l->value, STR("1")))
            FAIL(c, at, FIND_VALUE, META_HTTP10 " is \"1\" or \"0\", not \"%.*s\"", STR_ARG(l->value));
    }
    if (p->headers && p->headers->details && p->headers->details->chain)
        FAIL(c, check_member(p->headers->details->node, "chain"), FIND_UNSUPPORTED,
             "chain is not supported: of a client that resumes its session only its own certificate is known")->hint = STR("use cert");
}

void mesh_config_validate(const struct check *c, const void *spec)
{
    const struct mesh_config *m = spec;

    if (m->locality)
        check_locality(c, m->locality);
    check_keepalive(c, m->tcp_keepalive);
    check_curves(c, m);
    check_tls(c, m);
    check_log_format(c, m);
    if (!m->verifies_servers)
        FAIL(c, check_member(m->node, "verifyCertificateAtClient"), FIND_UNSUPPORTED, "servers are always verified by default")->hint =
            STR("write insecureSkipVerify in the DestinationRules of hosts that have no certificate to trust");
    check_default_tracing(c, m);
    if (m->proxy)
        check_proxy(c, m->proxy);
    if (!str_eq(c->m->name, STR(MESH_CONFIG_NAME)))
        FAIL(c, NULL, FIND_ENVELOPE, "the MeshConfig is named " MESH_CONFIG_NAME ", not \"%.*s\"",
             STR_ARG(c->m->name));
    for (size_t i = 0; i < m->providers_count; i++) {
        extension_provider_check(c, &m->providers[i]);
        for (size_t j = 0; j < i; j++) {
            if (m->providers[i].name.n && str_eq(m->providers[i].name, m->providers[j].name)) {
                FAIL(c, check_member(m->providers[i].node, "name"), FIND_DUPLICATE,
                     "the provider \"%.*s\" is given twice", STR_ARG(m->providers[i].name));
                break;
            }
        }
    }
}

/* ---- what it says for documents that say nothing ---- */

static struct exports own_exports(const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    const struct destination_rule *dr = o->spec;
    const struct service_entry *se = o->spec;

    switch (o->meta.kind->id) {
    case KIND_VIRTUAL_SERVICE:
        return (struct exports){vs->export_to, vs->export_to_count};
    case KIND_DESTINATION_RULE:
        return (struct exports){dr->export_to, dr->export_to_count};
    case KIND_SERVICE_ENTRY:
        return (struct exports){se->export_to, se->export_to_count};
    default:
        return (struct exports){NULL, 0};
    }
}

struct exports mesh_exports(const struct mesh_config *m, const struct object *o)
{
    struct exports own = own_exports(o);

    if (own.count || !m)
        return own;
    switch (o->meta.kind->id) {
    case KIND_VIRTUAL_SERVICE:
        return (struct exports){m->virtual_service_export_to, m->virtual_service_export_to_count};
    case KIND_DESTINATION_RULE:
        return (struct exports){m->destination_rule_export_to, m->destination_rule_export_to_count};
    default:
        return (struct exports){m->service_export_to, m->service_export_to_count};
    }
}

bool mesh_config_trusts(const struct mesh_config *m, struct str trust_domain)
{
    for (size_t i = 0; i < m->authorities_count; i++) {
        for (size_t k = 0; k < m->authorities[i].trust_domains_count; k++) {
            if (trust_domain.n == 0 || str_eq(m->authorities[i].trust_domains[k], trust_domain))
                return true;
        }
    }
    return false;
}

bool mesh_config_has_default_paths(const struct mesh_config *m)
{
    return !m || !m->path_normalization || m->path_normalization->mode == PATH_NORMALIZATION_DEFAULT;
}
