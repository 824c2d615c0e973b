/* The kinds of the Kubernetes Gateway API (gateway.networking.k8s.io), release 1.6.
 *
 * Flow:   the files gateway_api*.c have the fields and their rules. No proxy gets these documents:
 *         cmd/modules/gateway_api/derive translates them into Istio's kinds.
 * Errors: what can never work is refused when the document is checked. The comments on members say
 *         what holds for a document that passed.
 *
 * The conventions are those of common.h. An empty `ns` is the namespace of the document.
 */
#pragma once

#include "mesh/kinds/common.h"

#define GWAPI_GROUP       "gateway.networking.k8s.io"
#define GWAPI_ISTIO_GROUP "networking.istio.io" /* of ServiceEntry and Hostname */

/* Kubernetes gives each namespace this label, with its name as the value. */
#define GWAPI_NAMESPACE_LABEL "kubernetes.io/metadata.name"

/* The only key of a listener's tls.options: SIMPLE, MUTUAL, OPTIONAL_MUTUAL or ISTIO_MUTUAL. */
#define GWAPI_TERMINATE_MODE "gateway.istio.io/tls-terminate-mode"

/* A reference to another object. Decode fills in the defaults of `group` and `kind`. */
struct gwapi_ref {
    const struct node *node;
    struct str group, kind, name, ns;
};

/* ---- Gateway ---- */

enum gwapi_protocol { GWAPI_HTTP, GWAPI_HTTPS, GWAPI_TLS, GWAPI_TCP };

enum gwapi_tls_mode { GWAPI_TERMINATE, GWAPI_PASSTHROUGH };

struct gwapi_listener_tls {
    const struct node *node;
    enum gwapi_tls_mode mode;
    /* Credentials of the Gateway's namespace. To terminate, one or two, but none for ISTIO_MUTUAL.
     */
    struct gwapi_ref *certificates;
    size_t certificates_count;
    struct labels options;
};

enum gwapi_operator { GWAPI_IN, GWAPI_NOT_IN, GWAPI_EXISTS, GWAPI_DOES_NOT_EXIST };

struct gwapi_expression {
    const struct node *node;
    struct str key;
    enum gwapi_operator op;
    struct str *values;
    size_t values_count;
};

/* All of it must hold, so an empty one selects every namespace. */
struct gwapi_selector {
    const struct node *node;
    struct labels labels;
    struct gwapi_expression *expressions;
    size_t expressions_count;
};

enum gwapi_from { GWAPI_FROM_SAME, GWAPI_FROM_ALL, GWAPI_FROM_SELECTOR };

struct gwapi_namespaces {
    const struct node *node;
    enum gwapi_from from;
    struct gwapi_selector *selector; /* read it only with GWAPI_FROM_SELECTOR, which has one */
};

struct gwapi_allowed_routes {
    const struct node *node;
    struct gwapi_namespaces namespaces;
    /* Only `group` and `kind`: one of the four kinds of routes, which may not suit the protocol.
     * None: those that suit it. */
    struct gwapi_ref *kinds;
    size_t kinds_count;
};

struct gwapi_listener {
    const struct node *node;
    struct str name;
    struct str hostname; /* a name or "*.name"; empty: any */
    uint32_t port;
    enum gwapi_protocol protocol;
    struct gwapi_listener_tls *tls; /* given exactly for GWAPI_HTTPS and GWAPI_TLS */
    struct gwapi_allowed_routes allowed;
};

struct gwapi_address {
    const struct node *node;
    struct str type;  /* "IPAddress" */
    struct str value; /* an IP address; empty: all */
};

struct gwapi_infrastructure {
    const struct node *node;
    struct labels labels, annotations; /* without effect */
    struct gwapi_ref *parameters;      /* likewise; NULL: none */
};

struct gwapi_validation {
    const struct node *node;
    struct gwapi_ref *authorities; /* one Credential of the Gateway's namespace */
    size_t authorities_count;
    int mode; /* 0: AllowValidOnly */
};

struct gwapi_client_check {
    const struct node *node;
    struct gwapi_validation *validation; /* NULL: clients need no certificate */
};

struct gwapi_port_check {
    const struct node *node;
    uint32_t port;
    struct gwapi_client_check *tls; /* never NULL */
};

struct gwapi_frontend {
    const struct node *node;
    struct gwapi_client_check *all; /* `default`; never NULL */
    struct gwapi_port_check *per_port;
    size_t per_port_count;
};

struct gwapi_backend_tls {
    const struct node *node;
    struct gwapi_ref *certificate; /* of any kind and namespace; NULL: none */
};

struct gwapi_gateway_tls {
    const struct node *node;
    struct gwapi_backend_tls backend;
    struct gwapi_frontend *frontend; /* NULL: none */
};

struct gwapi_gateway {
    const struct node *node;
    struct str class_name;
    struct gwapi_listener *listeners; /* at least one */
    size_t listeners_count;
    struct gwapi_address *addresses; /* at most one */
    size_t addresses_count;
    struct gwapi_infrastructure infrastructure;
    struct gwapi_gateway_tls tls;
};

struct gwapi_class {
    const struct node *node;
    struct str controller, description;
    struct gwapi_ref *parameters; /* NULL: none */
};

/* ---- routes ---- */

/* A Gateway, a Service or a ServiceEntry: see gwapi_parent_is_service(). */
struct gwapi_parent {
    const struct node *node;
    struct str group, kind, name, ns;
    struct str section_name; /* of a listener; empty: all. A Service has none. */
    uint32_t port;           /* 0: all */
};

/* A Service, or Istio's Hostname: see gwapi_backend_is_hostname(). */
struct gwapi_backend {
    const struct node *node;
    struct str group, kind, name, ns;
    uint32_t port;                /* never 0 */
    uint32_t weight;              /* 1 if not given; a mirror has none */
    struct gwapi_filter *filters; /* only edits of headers */
    size_t filters_count;
};

enum gwapi_match_type { GWAPI_EXACT, GWAPI_PREFIX, GWAPI_REGEX };

/* If it is not given: GWAPI_PREFIX and "/". */
struct gwapi_path_match {
    const struct node *node;
    enum gwapi_match_type type;
    struct str value;
};

/* Of a header or a query parameter. */
struct gwapi_value_match {
    const struct node *node;
    enum gwapi_match_type type; /* never GWAPI_PREFIX */
    struct str name, value;
};

struct gwapi_method_match {
    const struct node *node;
    enum gwapi_match_type type; /* never GWAPI_PREFIX */
    struct str service, method; /* empty: any */
};

/* Of several headers whose names differ only in case, the first counts. */
struct gwapi_match {
    const struct node *node;
    struct gwapi_value_match *headers;
    size_t headers_count;
    /* HTTPRoute */
    struct gwapi_path_match path;
    struct gwapi_value_match *query_params;
    size_t query_params_count;
    struct str method; /* empty: any */
    /* GRPCRoute */
    struct gwapi_method_match *grpc; /* NULL: any */
};

struct gwapi_header {
    const struct node *node;
    struct str name, value;
};

/* In each list, of several names that differ only in case, the first counts. */
struct gwapi_header_edits {
    const struct node *node;
    struct gwapi_header *set, *add;
    size_t set_count, add_count;
    struct str *remove;
    size_t remove_count;
};

struct gwapi_fraction {
    const struct node *node;
    uint32_t numerator, denominator;
};

struct gwapi_mirror {
    const struct node *node;
    struct gwapi_backend backend;
    bool has_percent; /* at most one of percent and fraction; neither: every request */
    uint32_t percent;
    struct gwapi_fraction *fraction;
};

enum gwapi_path_edit_type { GWAPI_REPLACE_FULL_PATH, GWAPI_REPLACE_PREFIX };

/* The member that `type` names begins with '/'. `prefix` may also be empty. With
 * GWAPI_REPLACE_PREFIX the rule has at most one match, and it is of GWAPI_PREFIX. */
struct gwapi_path_edit {
    const struct node *node;
    enum gwapi_path_edit_type type;
    bool has_full_path, has_prefix;
    struct str full_path, prefix;
};

struct gwapi_redirect {
    const struct node *node;
    struct str scheme, hostname;  /* empty: that of the request */
    struct gwapi_path_edit *path; /* NULL: that of the request */
    uint32_t port;                /* 0: not given */
    uint32_t status;              /* 302 if not given */
};

struct gwapi_rewrite {
    const struct node *node;
    struct str hostname;          /* empty: unchanged */
    struct gwapi_path_edit *path; /* NULL: unchanged */
};

struct gwapi_cors {
    const struct node *node;
    struct str *allow_origins, *allow_methods, *allow_headers, *expose_headers;
    size_t allow_origins_count, allow_methods_count, allow_headers_count, expose_headers_count;
    bool allow_credentials;
    uint32_t max_age_s; /* 5 if not given */
};

enum gwapi_filter_type {
    GWAPI_REQUEST_HEADERS,
    GWAPI_RESPONSE_HEADERS,
    GWAPI_MIRROR,
    GWAPI_REDIRECT,
    GWAPI_REWRITE,
    GWAPI_CORS,
};

/* Exactly the member that `type` names is given. In one list, only GWAPI_MIRROR is repeated. */
struct gwapi_filter {
    const struct node *node;
    enum gwapi_filter_type type;
    struct gwapi_header_edits *request_headers, *response_headers;
    struct gwapi_mirror *mirror;
    struct gwapi_redirect *redirect;
    struct gwapi_rewrite *rewrite;
    struct gwapi_cors *cors;
};

/* DURATION_UNSET or 0: none. */
struct gwapi_timeouts {
    const struct node *node;
    int64_t request_ns, backend_request_ns;
};

struct gwapi_retry {
    const struct node *node;
    uint32_t *codes;
    size_t codes_count;
    bool has_attempts;
    uint32_t attempts;
    int64_t backoff_ns; /* DURATION_UNSET: not given; may be 0 */
};

/* A rule of a TLSRoute or TCPRoute has only a name and backends. */
struct gwapi_rule {
    const struct node *node;
    struct str name;
    struct gwapi_match *matches; /* alternatives; none: every request */
    size_t matches_count;
    struct gwapi_filter *filters;
    size_t filters_count;
    struct gwapi_backend *backends;
    size_t backends_count;
    struct gwapi_timeouts *timeouts; /* HTTPRoute; NULL: none */
    struct gwapi_retry *retry;       /* HTTPRoute; NULL: none */
};

/* The spec of all four kinds of routes. */
struct gwapi_route {
    const struct node *node;
    struct gwapi_parent *parents;
    size_t parents_count;
    struct str *hostnames; /* names or "*.name"; none: those of the listener */
    size_t hostnames_count;
    /* A TLSRoute or TCPRoute has exactly one. An HTTPRoute without any has one empty rule. */
    struct gwapi_rule *rules;
    size_t rules_count;
};

/* ---- ReferenceGrant ---- */

struct gwapi_grant {
    const struct node *node;
    struct gwapi_ref *from; /* group, kind and ns */
    size_t from_count;
    struct gwapi_ref *to; /* group, kind and name; an empty name: all of that kind */
    size_t to_count;
};

/* ---- BackendTLSPolicy ---- */

enum gwapi_name_type { GWAPI_NAME_OF_HOST, GWAPI_NAME_IS_URI };

/* Exactly the member that `type` names is given. */
struct gwapi_server_name {
    const struct node *node;
    enum gwapi_name_type type;
    struct str hostname, uri;
};

struct gwapi_server_check {
    const struct node *node;
    struct gwapi_ref *authorities; /* of any kind; none: those of the system */
    size_t authorities_count;
    struct str well_known, hostname;
    struct gwapi_server_name *names;
    size_t names_count;
};

struct gwapi_tls_policy {
    const struct node *node;
    /* Services and ServiceEntries, without `ns` and `port`. `section_name` is that of a port. */
    struct gwapi_parent *targets;
    size_t targets_count;
    struct gwapi_server_check *validation; /* never NULL */
};

extern const struct schema gwapi_tls_policy_schema, gwapi_class_schema;
void gwapi_tls_policy_validate(const struct check *c, const void *spec);
void gwapi_class_validate(const struct check *c, const void *spec);

extern const struct schema gwapi_gateway_schema, gwapi_http_route_schema, gwapi_grpc_route_schema,
    gwapi_tls_route_schema, gwapi_tcp_route_schema, gwapi_grant_schema;
void gwapi_gateway_validate(const struct check *c, const void *spec);
void gwapi_route_validate(const struct check *c, const void *spec);
void gwapi_grant_validate(const struct check *c, const void *spec);

/* `labels` are those of the Namespace document of `ns`; NULL if there is none. */
bool gwapi_selector_matches(const struct gwapi_selector *s, struct str ns,
                            const struct labels *labels);
bool gwapi_selector_uses(const struct gwapi_selector *s, struct str key);

/* What the HTTPS listeners of a port demand of clients; NULL: no certificate. */
const struct gwapi_validation *gwapi_client_validation(const struct gwapi_gateway *g,
                                                       uint32_t port);

static inline bool gwapi_parent_is_entry(const struct gwapi_parent *p)
{
    return str_eq(p->kind, STR("ServiceEntry"));
}

/* Is it a Service or a ServiceEntry, and so called inside the mesh? */
static inline bool gwapi_parent_is_service(const struct gwapi_parent *p)
{
    return str_eq(p->kind, STR("Service")) || gwapi_parent_is_entry(p);
}

/* Then `name` is a destination's host, and there is no `ns`. */
static inline bool gwapi_backend_is_hostname(const struct gwapi_backend *b)
{
    return str_eq(b->kind, STR("Hostname"));
}
