/* The fields of HTTPRoute, GRPCRoute, TLSRoute and TCPRoute. */
#include "cmd/modules/gateway_api/kinds/gateway_api_parts.h"

/* Rows of designated initialisers, which clang-format cannot lay out. */
/* clang-format off */

static const struct field_value methods[] = {
    SCHEMA_VALUE("GET", 0), SCHEMA_VALUE("HEAD", 1), SCHEMA_VALUE("POST", 2),
    SCHEMA_VALUE("PUT", 3), SCHEMA_VALUE("DELETE", 4), SCHEMA_VALUE("CONNECT", 5),
    SCHEMA_VALUE("OPTIONS", 6), SCHEMA_VALUE("TRACE", 7), SCHEMA_VALUE("PATCH", 8),
    {.name = NULL},
};

/* clang-format on */

static int check_cors_method(struct str s, struct err *err)
{
    if (str_eq(s, STR("*")) || schema_value(methods, s, false))
        return 0;
    return err_set(err, ERR_INVALID, "\"%.*s\" is neither a method such as GET nor \"*\"",
                   STR_ARG(s));
}

static bool is_origin(struct str s)
{
    struct str scheme, host;
    struct err ignored;

    if (!str_cut(&s, ':', &scheme) || !str_has_word(STR("http https"), scheme) ||
        !str_starts(s, STR("//")))
        return false;
    s = str_sub(s, 2, s.n);
    if (!str_cut(&s, ':', &host))
        host = s;
    else if (!str_uint(s, 1, UINT16_MAX, &(uint64_t){0}))
        return false;
    if (str_starts(host, STR("*.")))
        host = str_sub(host, 2, host.n);
    else if (str_eq(host, STR("*")))
        return true;
    return common_check_plain_name(host, "-.", &ignored) == 0;
}

static int check_origin(struct str s, struct err *err)
{
    if (str_eq(s, STR("*")) || is_origin(s))
        return 0;
    return err_set(err, ERR_INVALID,
                   "\"%.*s\" is not an origin such as https://example.com, "
                   "https://*.example.com:8443 or \"*\"",
                   STR_ARG(s));
}

static int check_new_path(struct str s, struct err *err)
{
    bool is_path = s.p[0] == '/';

    for (size_t i = 0; i < s.n; i++)
        is_path = is_path && s.p[i] > ' ' && s.p[i] <= '~' && s.p[i] != '\\';
    if (is_path)
        return 0;
    return err_set(err, ERR_INVALID,
                   "\"%.*s\" is not a path: begin it with '/', and write blanks, backslashes and "
                   "characters outside ASCII as %%20 and so on",
                   STR_ARG(s));
}

/* clang-format off */

/* ---- matches ---- */

static const struct field_value path_types[] = {
    SCHEMA_VALUE("Exact", GWAPI_EXACT),
    SCHEMA_VALUE("PathPrefix", GWAPI_PREFIX),
    SCHEMA_VALUE("RegularExpression", GWAPI_REGEX),
    {.name = NULL},
};

static const struct field_value value_types[] = {
    SCHEMA_VALUE("Exact", GWAPI_EXACT),
    SCHEMA_VALUE("RegularExpression", GWAPI_REGEX),
    {.name = NULL},
};

static const struct field path_fields[] = {
    {"type", FIELD_ENUM, SCHEMA_AT(gwapi_path_match, type), .values = path_types,
     .def = GWAPI_PREFIX, GWAPI_FREE,
     .meaning = "A prefix matches whole segments: /a matches /a and /a/b, but not /ab. A regular "
                "expression is in RE2 syntax, and covers the whole path."},
    {"value", FIELD_STRING, SCHEMA_AT(gwapi_path_match, value), SCHEMA_DEFAULT("/"),
     SCHEMA_BOUNDS(1, 1024), .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "The path, without the query."},
};
static SCHEMA(path_schema, "HTTPPathMatch", gwapi_path_match, path_fields);

static const struct field value_fields[] = {
    {"type", FIELD_ENUM, SCHEMA_AT(gwapi_value_match, type), .values = value_types, GWAPI_FREE,
     .meaning = "A regular expression is in RE2 syntax, and covers the whole value."},
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_value_match, name), SCHEMA_BOUNDS(1, 256),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .check = common_check_token, GWAPI_FREE,
     .meaning = "Name of the header, in any case, or of the query parameter."},
    {"value", FIELD_STRING, SCHEMA_AT(gwapi_value_match, value), SCHEMA_BOUNDS(1, 4096),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_FREE, .meaning = "Its value."},
};
static SCHEMA(value_schema, "ValueMatch", gwapi_value_match, value_fields);

#define HEADERS_ROW                                                                                \
    {"headers", FIELD_MESSAGES, SCHEMA_LIST(gwapi_match, headers), .message = &value_schema,       \
     .most = 16, GWAPI_FREE, .meaning = "Headers that must all match."}

static const struct field http_match_fields[] = {
    {"path", FIELD_EMBED, SCHEMA_AT(gwapi_match, path), .message = &path_schema, GWAPI_FREE,
     .meaning = "The path; any when not given."},
    HEADERS_ROW,
    {"queryParams", FIELD_MESSAGES, SCHEMA_LIST(gwapi_match, query_params),
     .message = &value_schema, .most = 16, GWAPI_FREE,
     .meaning = "Query parameters that must all match."},
    {"method", FIELD_WORD, SCHEMA_AT(gwapi_match, method), .values = methods, GWAPI_FREE,
     .meaning = "The method; any when not given."},
};
static SCHEMA(http_match_schema, "HTTPRouteMatch", gwapi_match, http_match_fields);

static const struct field method_fields[] = {
    {"type", FIELD_ENUM, SCHEMA_AT(gwapi_method_match, type), .values = value_types, GWAPI_FREE,
     .meaning = "How service and method are compared. A regular expression is in RE2 syntax."},
    {"service", FIELD_STRING, SCHEMA_AT(gwapi_method_match, service), SCHEMA_BOUNDS(0, 1024),
     .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "The gRPC service, with its package; any when not given."},
    {"method", FIELD_STRING, SCHEMA_AT(gwapi_method_match, method), SCHEMA_BOUNDS(0, 1024),
     .flags = FIELD_BOUNDED, GWAPI_FREE, .meaning = "The method; any when not given."},
};
static SCHEMA(method_schema, "GRPCMethodMatch", gwapi_method_match, method_fields);

static const struct field grpc_match_fields[] = {
    {"method", FIELD_MESSAGE, SCHEMA_AT(gwapi_match, grpc), .message = &method_schema, GWAPI_FREE,
     .meaning = "The service, the method or both."},
    HEADERS_ROW,
};
static SCHEMA(grpc_match_schema, "GRPCRouteMatch", gwapi_match, grpc_match_fields);

/* ---- filters ---- */

static const struct field header_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_header, name), SCHEMA_BOUNDS(1, 256),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .check = common_check_token, GWAPI_FREE,
     .meaning = "Name of the header, in any case."},
    {"value", FIELD_STRING, SCHEMA_AT(gwapi_header, value), SCHEMA_BOUNDS(1, 4096),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_EDITOR(EDITOR_NO_HOST_VARIABLE),
     .meaning = "Its value. As in a VirtualService, it may hold variables such as "
                "%DOWNSTREAM_REMOTE_ADDRESS%, and %% is a percent sign."},
};
static SCHEMA(header_schema, "HeaderValue", gwapi_header, header_fields);

static const struct field edits_fields[] = {
    {"set", FIELD_MESSAGES, SCHEMA_LIST(gwapi_header_edits, set), .message = &header_schema,
     .most = 16, GWAPI_FREE, .meaning = "Headers to overwrite, or to add where absent."},
    {"add", FIELD_MESSAGES, SCHEMA_LIST(gwapi_header_edits, add), .message = &header_schema,
     .most = 16, GWAPI_FREE, .meaning = "Values to append to headers."},
    {"remove", FIELD_STRINGS, SCHEMA_LIST(gwapi_header_edits, remove), .most = 16,
     .check = common_check_token, GWAPI_FREE, .meaning = "Headers to delete."},
};
static SCHEMA(edits_schema, "HTTPHeaderFilter", gwapi_header_edits, edits_fields);

#define BACKEND_OBJECT_ROWS                                                                        \
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_backend, group), GWAPI_FREE,                           \
     .meaning = "Empty for a Service, networking.istio.io for a Hostname."},                       \
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_backend, kind), SCHEMA_DEFAULT("Service"), GWAPI_FREE,  \
     .meaning = "Service, or Hostname for the host of a ServiceEntry."},                           \
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_backend, name), .flags = FIELD_REQUIRED, GWAPI_BY_KIND, \
     .meaning = "Name of the service, or the host."},                                              \
    {"namespace", FIELD_STRING, SCHEMA_AT(gwapi_backend, ns), .check = common_check_label,         \
     GWAPI_BY_KIND,                                                                                \
     .meaning = "Namespace of the service; the route's when not given. Behind a Gateway, another " \
                "namespace must permit it with a ReferenceGrant."},                                \
    {"port", FIELD_UINT32, SCHEMA_AT(gwapi_backend, port), SCHEMA_BOUNDS(1, 65535),                \
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_FREE, .meaning = "Port of the service."}

static const struct field backend_object_fields[] = {BACKEND_OBJECT_ROWS};
static SCHEMA(backend_object_schema, "BackendObjectReference", gwapi_backend, backend_object_fields);

static const struct field fraction_fields[] = {
    {"numerator", FIELD_UINT32, SCHEMA_AT(gwapi_fraction, numerator), SCHEMA_BOUNDS(0, INT32_MAX),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_FREE, .meaning = "At most the denominator."},
    {"denominator", FIELD_UINT32, SCHEMA_AT(gwapi_fraction, denominator), .def = 100,
     SCHEMA_BOUNDS(1, INT32_MAX), .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "The number that stands for all requests."},
};
static SCHEMA(fraction_schema, "Fraction", gwapi_fraction, fraction_fields);

static const struct field mirror_fields[] = {
    {"backendRef", FIELD_EMBED, SCHEMA_AT(gwapi_mirror, backend), .message = &backend_object_schema,
     .flags = FIELD_REQUIRED, GWAPI_BY_KIND, .meaning = "Where the copy goes."},
    {"percent", FIELD_UINT32, SCHEMA_HAS(gwapi_mirror, percent), SCHEMA_BOUNDS(0, 100),
     .flags = FIELD_BOUNDED, .oneof = "share", GWAPI_FREE,
     .meaning = "Share of requests that are copied; all when not given."},
    {"fraction", FIELD_MESSAGE, SCHEMA_AT(gwapi_mirror, fraction), .message = &fraction_schema,
     .oneof = "share", GWAPI_FREE, .meaning = "The share as a fraction."},
};
static SCHEMA(mirror_schema, "HTTPRequestMirrorFilter", gwapi_mirror, mirror_fields);

static const struct field_value path_edit_types[] = {
    SCHEMA_VALUE("ReplaceFullPath", GWAPI_REPLACE_FULL_PATH),
    SCHEMA_VALUE("ReplacePrefixMatch", GWAPI_REPLACE_PREFIX),
    {.name = NULL},
};

static const struct field path_edit_fields[] = {
    {"type", FIELD_ENUM, SCHEMA_AT(gwapi_path_edit, type), .values = path_edit_types,
     .flags = FIELD_REQUIRED, GWAPI_FREE, .meaning = "Names the field that is given."},
    {"replaceFullPath", FIELD_STRING, SCHEMA_HAS(gwapi_path_edit, full_path),
     SCHEMA_BOUNDS(1, 1024), .flags = FIELD_BOUNDED, .check = check_new_path, GWAPI_FREE,
     .meaning = "Replaces the whole path."},
    {"replacePrefixMatch", FIELD_STRING, SCHEMA_HAS(gwapi_path_edit, prefix),
     SCHEMA_BOUNDS(0, 1024), .flags = FIELD_BOUNDED, .check = check_new_path, GWAPI_FREE,
     .meaning = "Replaces the prefix of the rule's only match, which must be a PathPrefix."},
};
static SCHEMA(path_edit_schema, "HTTPPathModifier", gwapi_path_edit, path_edit_fields);

static const struct field_value schemes[] = {
    SCHEMA_VALUE("http", 0), SCHEMA_VALUE("https", 1), {.name = NULL}};

static const struct field redirect_fields[] = {
    {"scheme", FIELD_WORD, SCHEMA_AT(gwapi_redirect, scheme), .values = schemes, GWAPI_FREE,
     .meaning = "Scheme of the new address; that of the request when not given."},
    {"hostname", FIELD_STRING, SCHEMA_AT(gwapi_redirect, hostname), .check = common_check_name,
     GWAPI_FREE, .meaning = "Its host; that of the request when not given."},
    {"path", FIELD_MESSAGE, SCHEMA_AT(gwapi_redirect, path), .message = &path_edit_schema,
     GWAPI_FREE, .meaning = "Its path; that of the request when not given."},
    {"port", FIELD_UINT32, SCHEMA_AT(gwapi_redirect, port), SCHEMA_BOUNDS(1, 65535),
     .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "Its port. When not given, it is the usual port of scheme, or else that of the "
                "request."},
    {"statusCode", FIELD_UINT32, SCHEMA_AT(gwapi_redirect, status), .def = 302, GWAPI_FREE,
     .meaning = "301, 302, 303, 307 or 308."},
};
static SCHEMA(redirect_schema, "HTTPRequestRedirectFilter", gwapi_redirect, redirect_fields);

static const struct field rewrite_fields[] = {
    {"hostname", FIELD_STRING, SCHEMA_AT(gwapi_rewrite, hostname), .check = common_check_name,
     GWAPI_FREE, .meaning = "The Host header that the backend gets."},
    {"path", FIELD_MESSAGE, SCHEMA_AT(gwapi_rewrite, path), .message = &path_edit_schema,
     GWAPI_FREE, .meaning = "The path that the backend gets."},
};
static SCHEMA(rewrite_schema, "HTTPURLRewriteFilter", gwapi_rewrite, rewrite_fields);

static const struct field cors_fields[] = {
    {"allowOrigins", FIELD_STRINGS, SCHEMA_LIST(gwapi_cors, allow_origins), .most = 64,
     .check = check_origin, GWAPI_FREE,
     .meaning = "Origins such as https://example.com and https://*.example.com, or only *."},
    {"allowCredentials", FIELD_BOOL, SCHEMA_AT(gwapi_cors, allow_credentials), GWAPI_FREE,
     .meaning = "Whether requests may carry cookies."},
    {"allowMethods", FIELD_STRINGS, SCHEMA_LIST(gwapi_cors, allow_methods), .most = 9,
     .check = check_cors_method, GWAPI_FREE, .meaning = "Methods, or only *."},
    {"allowHeaders", FIELD_STRINGS, SCHEMA_LIST(gwapi_cors, allow_headers), .most = 64,
     .check = common_check_token, GWAPI_FREE, .meaning = "Headers that may be sent, or only *."},
    {"exposeHeaders", FIELD_STRINGS, SCHEMA_LIST(gwapi_cors, expose_headers), .most = 64,
     .check = common_check_token, GWAPI_FREE, .meaning = "Headers that may be read."},
    {"maxAge", FIELD_UINT32, SCHEMA_AT(gwapi_cors, max_age_s), .def = 5,
     SCHEMA_BOUNDS(1, INT32_MAX), .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "Seconds for which a browser may keep the answer."},
};
static SCHEMA(cors_schema, "HTTPCORSFilter", gwapi_cors, cors_fields);

#define NO_EXTENSION "weft has no filters of other products; use an AuthorizationPolicy, a "       \
                     "RateLimit or a TrafficExtension"
#define NO_EXTERNAL_AUTH "use an AuthorizationPolicy with the action CUSTOM"

/* Backends have only the first two types, and a GRPCRoute the first three. */
#define HEADER_FILTER_TYPES                                                                        \
    SCHEMA_VALUE("RequestHeaderModifier", GWAPI_REQUEST_HEADERS),                                  \
    SCHEMA_VALUE("ResponseHeaderModifier", GWAPI_RESPONSE_HEADERS)
#define REFUSED_FILTER_TYPES                                                                       \
    GWAPI_REFUSED_VALUE("ExtensionRef", NO_EXTENSION),                                             \
    GWAPI_REFUSED_VALUE("ExternalAuth", NO_EXTERNAL_AUTH), {.name = NULL}
#define FILTER_ROWS(types)                                                                         \
    {"type", FIELD_ENUM, SCHEMA_AT(gwapi_filter, type), .values = (types),                         \
     .flags = FIELD_REQUIRED, GWAPI_FREE, .meaning = "Names the field that is given."},            \
    {"requestHeaderModifier", FIELD_MESSAGE, SCHEMA_AT(gwapi_filter, request_headers),             \
     .message = &edits_schema, GWAPI_FREE, .meaning = "Edits the headers of the request."},        \
    {"responseHeaderModifier", FIELD_MESSAGE, SCHEMA_AT(gwapi_filter, response_headers),           \
     .message = &edits_schema, GWAPI_FREE, .meaning = "Edits the headers of the response."},       \
    {"extensionRef", FIELD_ANY, SCHEMA_UNSUPPORTED(NO_EXTENSION),                                  \
     .meaning = "A filter of another product."},                                                   \
    {"externalAuth", FIELD_ANY, SCHEMA_UNSUPPORTED(NO_EXTERNAL_AUTH),                              \
     .meaning = "Asks another service for permission."}
#define MIRROR_ROW                                                                                 \
    {"requestMirror", FIELD_MESSAGE, SCHEMA_AT(gwapi_filter, mirror), .message = &mirror_schema,   \
     GWAPI_FREE, .meaning = "Sends a copy of the request, and discards the response to it."}

static const struct field_value http_filter_types[] = {
    HEADER_FILTER_TYPES,
    SCHEMA_VALUE("RequestMirror", GWAPI_MIRROR),
    SCHEMA_VALUE("RequestRedirect", GWAPI_REDIRECT),
    SCHEMA_VALUE("URLRewrite", GWAPI_REWRITE),
    SCHEMA_VALUE("CORS", GWAPI_CORS),
    REFUSED_FILTER_TYPES,
};

static const struct field http_filter_fields[] = {
    FILTER_ROWS(http_filter_types),
    MIRROR_ROW,
    {"requestRedirect", FIELD_MESSAGE, SCHEMA_AT(gwapi_filter, redirect),
     .message = &redirect_schema, GWAPI_FREE,
     .meaning = "Answers with a redirect. The rule then has no backends and no URLRewrite."},
    {"urlRewrite", FIELD_MESSAGE, SCHEMA_AT(gwapi_filter, rewrite), .message = &rewrite_schema,
     GWAPI_FREE, .meaning = "Changes the host or the path."},
    {"cors", FIELD_MESSAGE, SCHEMA_AT(gwapi_filter, cors), .message = &cors_schema, GWAPI_FREE,
     .meaning = "Permits requests of browsers from other origins."},
};
static SCHEMA(http_filter_schema, "HTTPRouteFilter", gwapi_filter, http_filter_fields);

static const struct field_value grpc_filter_types[] = {
    HEADER_FILTER_TYPES, SCHEMA_VALUE("RequestMirror", GWAPI_MIRROR), REFUSED_FILTER_TYPES};
static const struct field grpc_filter_fields[] = {FILTER_ROWS(grpc_filter_types), MIRROR_ROW};
static SCHEMA(grpc_filter_schema, "GRPCRouteFilter", gwapi_filter, grpc_filter_fields);

#define OF_THE_RULE "a backend can only edit headers; move it to the filters of the rule"
#define RULE_FILTER_ROW(name)                                                                      \
    {(name), FIELD_ANY, SCHEMA_UNSUPPORTED(OF_THE_RULE), .meaning = "A filter of rules."}

static const struct field_value backend_filter_types[] = {
    HEADER_FILTER_TYPES,
    GWAPI_REFUSED_VALUE("RequestMirror", OF_THE_RULE),
    GWAPI_REFUSED_VALUE("RequestRedirect", OF_THE_RULE),
    GWAPI_REFUSED_VALUE("URLRewrite", OF_THE_RULE),
    GWAPI_REFUSED_VALUE("CORS", OF_THE_RULE),
    REFUSED_FILTER_TYPES,
};

static const struct field backend_filter_fields[] = {
    FILTER_ROWS(backend_filter_types), RULE_FILTER_ROW("requestMirror"),
    RULE_FILTER_ROW("requestRedirect"), RULE_FILTER_ROW("urlRewrite"), RULE_FILTER_ROW("cors")};
static SCHEMA(backend_filter_schema, "BackendFilter", gwapi_filter, backend_filter_fields);

/* ---- rules ---- */

#define BACKEND_ROWS                                                                               \
    BACKEND_OBJECT_ROWS,                                                                           \
    {"weight", FIELD_UINT32, SCHEMA_AT(gwapi_backend, weight), .def = 1,                           \
     SCHEMA_BOUNDS(0, 1000000), .flags = FIELD_BOUNDED, GWAPI_FREE,                                \
     .meaning = "Relative share; with 0 the backend gets nothing."}

static const struct field backend_fields[] = {BACKEND_ROWS};
static SCHEMA(backend_schema, "BackendRef", gwapi_backend, backend_fields);

static const struct field http_backend_fields[] = {
    BACKEND_ROWS,
    {"filters", FIELD_MESSAGES, SCHEMA_LIST(gwapi_backend, filters),
     .message = &backend_filter_schema, .most = 16, GWAPI_FREE,
     .meaning = "Edits of headers for this backend only."},
};
static SCHEMA(http_backend_schema, "HTTPBackendRef", gwapi_backend, http_backend_fields);

static const struct field timeouts_fields[] = {
    {"request", FIELD_DURATION, SCHEMA_AT(gwapi_timeouts, request_ns),
     .flags = FIELD_ZERO | FIELD_WHOLE_UNITS, GWAPI_FREE,
     .meaning = "Time for the whole request, with its retries; 0s is no limit."},
    {"backendRequest", FIELD_DURATION, SCHEMA_AT(gwapi_timeouts, backend_request_ns),
     .flags = FIELD_ZERO | FIELD_WHOLE_UNITS, GWAPI_FREE,
     .meaning = "Time for a request to a backend, at most that of request; 0s is no limit."},
};
static SCHEMA(timeouts_schema, "HTTPRouteTimeouts", gwapi_timeouts, timeouts_fields);

static const struct field retry_fields[] = {
    {"codes", FIELD_UINT32S, SCHEMA_LIST(gwapi_retry, codes), SCHEMA_BOUNDS(400, 599),
     .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "Statuses that are tried again, besides failed connections."},
    {"attempts", FIELD_UINT32, SCHEMA_HAS(gwapi_retry, attempts), SCHEMA_BOUNDS(0, INT32_MAX),
     .flags = FIELD_BOUNDED, GWAPI_FREE, .meaning = "Tries after the first one; 2 when not given."},
    {"backoff", FIELD_DURATION, SCHEMA_AT(gwapi_retry, backoff_ns),
     .flags = FIELD_ZERO | FIELD_WHOLE_UNITS, GWAPI_FREE,
     .meaning = "Least pause between tries, which grows to ten times as much."},
};
static SCHEMA(retry_schema, "HTTPRouteRetry", gwapi_retry, retry_fields);

#define RULE_NAME_ROW                                                                              \
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_rule, name), .check = common_check_name, GWAPI_FREE,    \
     .meaning = "Name of the rule."}
#define REQUEST_RULE_ROWS(match, filter)                                                           \
    RULE_NAME_ROW,                                                                                 \
    {"matches", FIELD_MESSAGES, SCHEMA_LIST(gwapi_rule, matches), .message = &(match), .most = 64, \
     GWAPI_FREE, .meaning = "Alternatives; in each, everything must hold. None: every request."},  \
    {"filters", FIELD_MESSAGES, SCHEMA_LIST(gwapi_rule, filters), .message = &(filter),            \
     .most = 16, GWAPI_FREE, .meaning = "Filters; only RequestMirror may be repeated."},           \
    {"backendRefs", FIELD_MESSAGES, SCHEMA_LIST(gwapi_rule, backends),                             \
     .message = &http_backend_schema, .most = 16, GWAPI_BY_KIND,                                   \
     .meaning = "Where requests go. Without a backend or a redirect, they get status 500."},       \
    {"sessionPersistence", FIELD_ANY,                                                              \
     SCHEMA_UNSUPPORTED("use loadBalancer.consistentHash in a DestinationRule of the backend"),    \
     .meaning = "Keeps a client at one endpoint."}

static const struct field http_rule_fields[] = {
    REQUEST_RULE_ROWS(http_match_schema, http_filter_schema),
    {"timeouts", FIELD_MESSAGE, SCHEMA_AT(gwapi_rule, timeouts), .message = &timeouts_schema,
     GWAPI_FREE, .meaning = "Limits of time; none when not given."},
    {"retry", FIELD_MESSAGE, SCHEMA_AT(gwapi_rule, retry), .message = &retry_schema, GWAPI_FREE,
     .meaning = "Retries; those of the mesh when not given."},
};
static SCHEMA(http_rule_schema, "HTTPRouteRule", gwapi_rule, http_rule_fields);

static const struct field grpc_rule_fields[] = {
    REQUEST_RULE_ROWS(grpc_match_schema, grpc_filter_schema)};
static SCHEMA(grpc_rule_schema, "GRPCRouteRule", gwapi_rule, grpc_rule_fields);

static const struct field connection_rule_fields[] = {
    RULE_NAME_ROW,
    {"backendRefs", FIELD_MESSAGES, SCHEMA_LIST(gwapi_rule, backends), .message = &backend_schema,
     .most = 16, .flags = FIELD_REQUIRED, GWAPI_BY_KIND, .meaning = "Where connections go."},
};
static SCHEMA(connection_rule_schema, "RouteRule", gwapi_rule, connection_rule_fields);

/* ---- routes ---- */

static const struct field parent_fields[] = {
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_parent, group), SCHEMA_DEFAULT(GWAPI_GROUP),
     .flags = FIELD_KEEPS_EMPTY, GWAPI_FREE,
     .meaning = "API group; \"\" for a Service, " GWAPI_ISTIO_GROUP " for a ServiceEntry."},
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_parent, kind), SCHEMA_DEFAULT("Gateway"), GWAPI_FREE,
     .meaning = "Gateway; or Service or ServiceEntry, for calls to it inside the mesh."},
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_parent, name), .flags = FIELD_REQUIRED,
     .check = common_check_name, GWAPI_BY_KIND, .meaning = "Name of the Gateway or the service."},
    {"namespace", FIELD_STRING, SCHEMA_AT(gwapi_parent, ns), .check = common_check_label,
     GWAPI_BY_KIND,
     .meaning = "Its namespace; the route's when not given. A route for a service of another "
                "namespace applies only to callers in the route's namespace."},
    {"sectionName", FIELD_STRING, SCHEMA_AT(gwapi_parent, section_name),
     .check = common_check_name, GWAPI_FREE,
     .meaning = "One listener of the Gateway; all when not given."},
    {"port", FIELD_UINT32, SCHEMA_AT(gwapi_parent, port), SCHEMA_BOUNDS(1, 65535),
     .flags = FIELD_BOUNDED, GWAPI_FREE,
     .meaning = "One port of the Gateway or the service; all when not given."},
};
static SCHEMA(parent_schema, "ParentReference", gwapi_parent, parent_fields);

#define PARENT_ROWS                                                                                \
    {"parentRefs", FIELD_MESSAGES, SCHEMA_LIST(gwapi_route, parents), .message = &parent_schema,   \
     .most = 32, GWAPI_BY_KIND, .meaning = "Gateways and services that the route attaches to."},   \
    {"useDefaultGateways", FIELD_ANY,                                                              \
     SCHEMA_UNSUPPORTED("it is experimental; name the Gateway in parentRefs"),                     \
     .meaning = "Attaches the route to default Gateways."}
#define HOSTNAMES_ROW(limit)                                                                       \
    {"hostnames", FIELD_STRINGS, SCHEMA_LIST(gwapi_route, hostnames), .most = (limit),             \
     .check = gwapi_check_hostname, GWAPI_BY_KIND,                                                 \
     .meaning = "Hosts, or wildcards such as *.example.com; that of the listener when not given."}
#define REQUEST_RULES_ROW(rule)                                                                    \
    {"rules", FIELD_MESSAGES, SCHEMA_LIST(gwapi_route, rules), .message = &(rule), .most = 16,     \
     GWAPI_FREE,                                                                                   \
     .meaning = "Rules. Among all routes of a host, the most specific match is used, and then "    \
                "that of the oldest route."}
#define CONNECTION_RULES_ROW                                                                       \
    {"rules", FIELD_MESSAGES, SCHEMA_LIST(gwapi_route, rules), .message = &connection_rule_schema, \
     .most = 1, .flags = FIELD_REQUIRED, GWAPI_FREE, .meaning = "The rule."}

static const struct field http_fields[] = {
    PARENT_ROWS, HOSTNAMES_ROW(16), REQUEST_RULES_ROW(http_rule_schema)};
SCHEMA(gwapi_http_route_schema, "HTTPRouteSpec", gwapi_route, http_fields);

static const struct field grpc_fields[] = {
    PARENT_ROWS, HOSTNAMES_ROW(16), REQUEST_RULES_ROW(grpc_rule_schema)};
SCHEMA(gwapi_grpc_route_schema, "GRPCRouteSpec", gwapi_route, grpc_fields);

static const struct field tls_fields[] = {PARENT_ROWS, HOSTNAMES_ROW(1024), CONNECTION_RULES_ROW};
SCHEMA(gwapi_tls_route_schema, "TLSRouteSpec", gwapi_route, tls_fields);

static const struct field tcp_fields[] = {PARENT_ROWS, CONNECTION_RULES_ROW};
SCHEMA(gwapi_tcp_route_schema, "TCPRouteSpec", gwapi_route, tcp_fields);

/* clang-format on */
