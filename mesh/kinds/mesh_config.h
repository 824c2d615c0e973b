/* mesh.istio.io MeshConfig: settings of the whole mesh, with Istio's names, as a document with the
 * usual envelope (Istio keeps them in a ConfigMap). One document, `default` in the root namespace.
 * Fields: mesh/kinds/mesh_config.c and, of providers, mesh_provider.c. */
#pragma once

#include "mesh/kinds/sidecar.h"
#include "mesh/kinds/virtual_service.h"

/* ---- extension providers ---- */

struct request_body_check {
    const struct node *node;
    uint32_t bytes_max;
    bool allow_partial, as_bytes;
};

/* envoyExtAuthzHttp and envoyExtAuthzGrpc. */
struct ext_authz {
    const struct node *node;
    struct str service, path_prefix, status_on_error;
    uint32_t port;
    int64_t timeout_ns;
    bool fail_open, clear_route_cache;
    struct str *request_headers, *old_request_headers, *upstream_headers, *deny_headers,
        *allow_headers;
    size_t request_headers_count, old_request_headers_count, upstream_headers_count,
        deny_headers_count, allow_headers_count;
    struct labels additional_headers;
    struct request_body_check *body;
};

/* Sent along with each report. */
struct collector_header {
    const struct node *node;
    struct str name, value, variable; /* `variable` of the agent's environment, in place of `value` */
};

struct otel_http {
    const struct node *node;
    struct str path;
    int64_t timeout_ns;
    struct collector_header *headers;
    size_t headers_count;
};

struct otel_grpc {
    const struct node *node;
    int64_t timeout_ns;
    struct collector_header *headers;
    size_t headers_count;
};

struct empty_settings {
    const struct node *node;
};

struct resource_detectors {
    const struct node *node;
    struct empty_settings *environment;
};

/* zipkin, opentelemetry and envoyOtelAls. */
struct log_format;

struct collector {
    const struct node *node;
    struct str service, path, log_name;
    uint32_t port, tag_length_max;
    bool has_tag_length_max;
    bool has_short_ids;
    int has_w3c, has_usual_names; /* by the tables of their enums: 1 is yes */
    int64_t timeout_ns;
    struct collector_header *headers;
    size_t headers_count;
    struct log_format *format; /* of envoyOtelAls */
    struct otel_http *http;
    struct otel_grpc *grpc;
    struct resource_detectors *detectors;
};

struct log_format {
    const struct node *node;
    struct str text;
    const struct node *labels; /* JSON, as written */
};

struct file_log {
    const struct node *node;
    struct str path;
    bool omits_empty;
    struct log_format *format;
};

struct prometheus_provider {
    const struct node *node;
};

struct extension_provider {
    const struct node *node;
    struct str name;
    struct ext_authz *authz_http, *authz_grpc; /* exactly one of these */
    struct collector *zipkin, *otel, *otel_log;
    struct file_log *file_log;
    struct prometheus_provider *prometheus;
};

extern const struct schema extension_provider_schema;
void extension_provider_check(const struct check *c, const struct extension_provider *p);
/* Formats of access logs: operators in a text, and in the members of a JSON object. */
int check_log_file(struct str path, struct err *err);
void check_log_value(const struct check *c, const struct node *at, struct str text);
void check_log_members(const struct check *c, const struct node *at, const struct node *map);

/* ---- the mesh ---- */

struct default_providers {
    const struct node *node;
    struct str *tracing, *metrics, *access_logging;
    size_t tracing_count, metrics_count, access_logging_count;
};

enum inbound_mode { INBOUND_PASSTHROUGH, INBOUND_LOCALHOST };
enum log_encoding { LOG_ENCODING_TEXT, LOG_ENCODING_JSON };
enum path_normalization {
    PATH_NORMALIZATION_DEFAULT,
    PATH_NORMALIZATION_NONE,
    PATH_NORMALIZATION_BASE,
    PATH_NORMALIZATION_MERGE_SLASHES,
    PATH_NORMALIZATION_DECODE_AND_MERGE_SLASHES,
};

struct mesh_inbound_policy {
    const struct node *node;
    enum inbound_mode mode;
};

struct mesh_outbound_policy {
    const struct node *node;
    int mode; /* enum outbound_mode */
};

struct mesh_path_normalization {
    const struct node *node;
    enum path_normalization mode;
};

struct mesh_tls {
    const struct node *node;
    enum tls_version min_version;
    struct str *cipher_suites, *ecdh_curves;
    size_t cipher_suites_count, ecdh_curves_count;
};

/* An authority besides the mesh's own. */
struct mesh_authority {
    const struct node *node;
    struct str pem;
    struct str *trust_domains;
    size_t trust_domains_count;
};

struct mesh_sampling {
    const struct node *node;
    double percent;
    uint32_t tag_length_max;
};

enum forward_client_cert {
    FORWARD_UNDEFINED,
    FORWARD_SANITIZE,
    FORWARD_FORWARD_ONLY,
    FORWARD_APPEND_FORWARD,
    FORWARD_SANITIZE_SET,
    FORWARD_ALWAYS_FORWARD_ONLY,
};

/* What stands before gateways. */
struct gateway_topology {
    const struct node *node;
    uint32_t trusted_proxies;
    struct str *trusted_blocks; /* the addresses of these proxies; none: any */
    size_t trusted_blocks_count;
    enum forward_client_cert client_cert;
    struct empty_settings *proxy_protocol; /* NULL: clients come without its header */
};

/* One that a proxy adds by itself. */
struct proxy_header {
    const struct node *node;
    bool is_disabled;
    struct str value; /* of Server; empty: the default */
};

/* One that is sent on demand. */
struct forwarded_header {
    const struct node *node;
    bool is_enabled;
};

/* Beside Hash and By. */
struct client_cert_details {
    const struct node *node;
    bool subject, cert, chain, dns, uri;
};

struct proxy_headers {
    const struct node *node;
    struct proxy_header *server, *request_id, *attempt_count, *envoy; /* NULL: as by default */
    enum forward_client_cert client_cert; /* of agents; gateways have gateway_topology's */
    struct client_cert_details *details;
    bool keeps_case;
    struct forwarded_header *forwarded_host, *forwarded_port;
};

/* A variable of the proxy's environment that means something here: whether HTTP/1.0 is spoken, "0" or "1". */
#define META_HTTP10 "ISTIO_META_HTTP10"

/* How spans call whoever reports them. */
enum tracing_name {
    TRACING_APP_AND_NAMESPACE,
    TRACING_SERVICE,
    TRACING_SERVICE_AND_NAMESPACE,
};

/* defaultConfig: settings of every proxy. */
struct proxy_defaults {
    const struct node *node;
    int64_t termination_drain_ns;
    struct labels metadata;
    struct mesh_sampling *tracing;
    enum tracing_name tracing_name;
    struct str mesh_id;
    struct gateway_topology *topology;
    struct proxy_headers *headers;
};

struct mesh_config {
    const struct node *node;
    struct str *trust_domain_aliases, *service_export_to, *virtual_service_export_to,
        *destination_rule_export_to;
    size_t trust_domain_aliases_count, service_export_to_count, virtual_service_export_to_count,
        destination_rule_export_to_count;
    struct mesh_outbound_policy *outbound_policy;
    struct mesh_inbound_policy *inbound_policy;
    bool verifies_servers; /* there is nothing else */
    int64_t connect_timeout_ns, protocol_detection_timeout_ns, dns_refresh_ns;
    bool auto_mtls, enable_tracing, prometheus_merge;
    struct tcp_keepalive *tcp_keepalive;
    struct locality_lb *locality;
    struct http_retry *retry_policy;
    struct str access_log_file, access_log_format;
    enum log_encoding access_log_encoding;
    enum h2_upgrade h2_upgrade; /* never DEFAULT */
    struct extension_provider *providers;
    size_t providers_count;
    struct default_providers *default_providers;
    struct mesh_path_normalization *path_normalization;
    struct mesh_tls *mesh_mtls, *tls_defaults;
    struct mesh_authority *authorities;
    size_t authorities_count;
    struct proxy_defaults *proxy;
};

#define MESH_CONFIG_NAME "default" /* there is one, in the root namespace */

/* Namespaces that a document is exported to; none: all. */
struct exports {
    const struct str *to;
    size_t count;
};

/* exportTo of a VirtualService, DestinationRule or ServiceEntry, the mesh's default where it has
 * none; of other objects that default of services. `m` may be NULL. */
struct exports mesh_exports(const struct mesh_config *m, const struct object *o);

extern const struct schema mesh_config_schema;
void mesh_config_validate(const struct check *c, const void *spec);
/* Does an entry of caCertificates name this trust domain? An empty one stands for any. */
bool mesh_config_trusts(const struct mesh_config *m, struct str trust_domain);
/* Is pathNormalization left to its default? `m` may be NULL. */
bool mesh_config_has_default_paths(const struct mesh_config *m);

/* Do gateways believe the x-forwarded headers of some peers? `m` may be NULL. */
static inline bool mesh_config_trusts_proxies(const struct mesh_config *m)
{
    const struct gateway_topology *t = m && m->proxy ? m->proxy->topology : NULL;

    return t && (t->trusted_proxies > 0 || t->trusted_blocks_count > 0);
}
