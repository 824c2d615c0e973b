#include "mesh/kinds/virtual_service.h"

/* ---- checks ---- */

bool virtual_service_knows_status(uint64_t status)
{
    static const struct {
        uint64_t from, to;
    } ranges[] = {{100, 103}, {200, 208}, {226, 226}, {300, 305}, {307, 308}, {400, 418}, {421, 426},
                  {428, 429}, {431, 431}, {451, 451}, {500, 508}, {510, 511}};

    for (size_t i = 0; i < COUNT(ranges); i++) {
        if (status >= ranges[i].from && status <= ranges[i].to)
            return true;
    }
    return false;
}

static int check_retry_word(struct str word, struct err *err)
{
    static const struct str built[] = {
        STR_INIT("5xx"),
        STR_INIT("gateway-error"),
        STR_INIT("reset"),
        STR_INIT("cancelled"),
        STR_INIT("reset-before-request"),
        STR_INIT("connect-failure"),
        STR_INIT("internal"),
        STR_INIT("envoy-ratelimited"),
        STR_INIT("retriable-4xx"),
        STR_INIT("unavailable"),
        STR_INIT("refused-stream"),
        STR_INIT("retriable-status-codes"),
        STR_INIT("retriable-headers"),
        STR_INIT("deadline-exceeded"),
        STR_INIT("resource-exhausted"),
    };
    uint64_t status;

    for (size_t i = 0; i < COUNT(built); i++) {
        if (str_eq(word, built[i]))
            return 0;
    }
    if (str_eq(word, STR("http3-post-connect-failure")))
        return err_set(err, ERR_UNSUPPORTED, "the retry condition \"%.*s\"", STR_ARG(word));
    if (str_uint(word, 0, UINT64_MAX, &status) && virtual_service_knows_status(status))
        return 0;
    return err_set(err, ERR_INVALID,
                   "\"%.*s\" is neither a retry condition (such as 5xx, gateway-error, reset, "
                   "connect-failure) nor a status that HTTP has (such as 503); commas alone stand between them, no blanks",
                   STR_ARG(word));
}

static int check_retry_on(struct str s, struct err *err)
{
    bool ends_open = s.n > 0 && s.p[s.n - 1] == ',';
    struct str word;

    while (str_next(&s, ',', &word)) {
        if (check_retry_word(word, err))
            return -1;
    }
    return ends_open ? check_retry_word(STR_NONE, err) : 0;
}

/* A host of the VirtualService: a name, a wildcard, an IP, or a name for SNI routing. */
static int check_rule_host(struct str s, struct err *err)
{
    struct addr ip;

    return addr_parse_ip(s, &ip) || common_is_sni_name(s) ? 0 : common_check_wildcard_host(s, err);
}

static int check_method(struct str s, struct err *err)
{
    static const struct str methods[] = {
        STR_INIT("GET"),   STR_INIT("HEAD"),   STR_INIT("POST"),    STR_INIT("PUT"),
        STR_INIT("PATCH"), STR_INIT("DELETE"), STR_INIT("CONNECT"), STR_INIT("OPTIONS"),
        STR_INIT("TRACE"), STR_INIT("*")};

    for (size_t i = 0; i < COUNT(methods); i++) {
        if (str_eq(s, methods[i]))
            return 0;
    }
    return err_set(err, ERR_INVALID, "\"%.*s\" is not a method of HTTP (GET, POST, ...) nor \"*\"",
                   STR_ARG(s));
}

static int check_cors_header(struct str s, struct err *err)
{
    return common_check_token(s, err); /* "*" is one, too */
}

static int check_grpc_status(struct str s, struct err *err)
{
    static const struct str codes[] = {
        STR_INIT("OK"),          STR_INIT("CANCELLED"),          STR_INIT("UNKNOWN"),
        STR_INIT("INTERNAL"),    STR_INIT("INVALID_ARGUMENT"),   STR_INIT("DEADLINE_EXCEEDED"),
        STR_INIT("NOT_FOUND"),   STR_INIT("ALREADY_EXISTS"),     STR_INIT("PERMISSION_DENIED"),
        STR_INIT("ABORTED"),     STR_INIT("RESOURCE_EXHAUSTED"), STR_INIT("FAILED_PRECONDITION"),
        STR_INIT("DATA_LOSS"),   STR_INIT("OUT_OF_RANGE"),       STR_INIT("UNIMPLEMENTED"),
        STR_INIT("UNAVAILABLE"), STR_INIT("UNAUTHENTICATED"),
    };

    for (size_t i = 0; i < COUNT(codes); i++) {
        if (str_eq(s, codes[i]))
            return 0;
    }
    return err_set(err, ERR_INVALID, "\"%.*s\" is not a gRPC status such as UNAVAILABLE",
                   STR_ARG(s));
}

/* ---- matches ---- */

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */

static const struct field http_match_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(http_rule_match, name),
     .editor = EDITOR_FREE, .meaning = "Suffix of the route's name in logs."},
    {"uri", FIELD_MATCH, SCHEMA_AT(http_rule_match, uri), .flags = FIELD_EMPTY_PREFIX,
     .editor = EDITOR_FREE, .meaning = "The path, without the query."},
    {"scheme", FIELD_MATCH, SCHEMA_AT(http_rule_match, scheme), .editor = EDITOR_FREE,
     .meaning = "http or https."},
    {"method", FIELD_MATCH, SCHEMA_AT(http_rule_match, method),
     .editor = EDITOR_FREE, .meaning = "The method, case-sensitive."},
    {"authority", FIELD_MATCH, SCHEMA_AT(http_rule_match, authority), .editor = EDITOR_FREE,
     .meaning = "The Host or :authority value, with its port if it has one."},
    {"headers", FIELD_MATCH_MAP, SCHEMA_LIST(http_rule_match, headers), .flags = FIELD_PRESENT,
     .check = common_check_header_name, .editor = EDITOR_FREE,
     .meaning = "Headers that must match; {} means present. At gateways also claims of a token: @request.auth.claims.NAME."},
    {"port", FIELD_UINT32, SCHEMA_AT(http_rule_match, port), SCHEMA_BOUNDS(0, 65535),
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .meaning = "Port that the client addressed."},
    {"sourceLabels", FIELD_LABELS, SCHEMA_AT(http_rule_match, source_labels), .flags = FIELD_ISTIO_LABELS,
     .editor = EDITOR_FREE, .meaning = "Labels of the clients that get the rule."},
    {"gateways", FIELD_STRINGS, SCHEMA_LIST(http_rule_match, gateways),
     .check = common_check_gateway_name, .editor = EDITOR_BY_KIND,
     .meaning = "Gateways of this block, in place of the VirtualService's. With them, "
                "sourceLabels and sourceNamespace are ignored, as in Istio."},
    {"queryParams", FIELD_MATCH_MAP, SCHEMA_LIST(http_rule_match, query_params),
     .flags = FIELD_PRESENT, .editor = EDITOR_FREE,
     .meaning = "Query parameters that must match; {} means present."},
    {"ignoreUriCase", FIELD_BOOL, SCHEMA_AT(http_rule_match, ignore_uri_case),
     .editor = EDITOR_FREE, .meaning = "Compare the path without case (not for regex). A rule that refuses with 4xx always does."},
    {"withoutHeaders", FIELD_MATCH_MAP, SCHEMA_LIST(http_rule_match, without_headers),
     .flags = FIELD_PRESENT | FIELD_STAR, .check = common_check_header_name,
     .editor = EDITOR_FREE, .meaning = "Headers that must not match; {} means absent."},
    {"sourceNamespace", FIELD_STRING, SCHEMA_AT(http_rule_match, source_namespace),
     .check = common_check_dns_label, .editor = EDITOR_FREE,
     .meaning = "Namespace of the clients that get the rule."},
    {"statPrefix", FIELD_ANY,
     SCHEMA_UNSUPPORTED("it names statistics of Envoy; use `name`, which appears in the log"),
     .meaning = "Prefix of Envoy's route statistics."},
};
static SCHEMA(http_match_schema, "HTTPMatchRequest", http_rule_match, http_match_fields);

#define L4_MATCH_ROWS                                                                              \
    {"destinationSubnets", FIELD_STRINGS, SCHEMA_LIST(l4_match, destination_subnets),              \
     .limit = LIMIT_LONG_LIST_ENTRIES,                                                             \
     .check = common_check_cidr, .editor = EDITOR_ONLY_PRIVATE,                                    \
     .meaning = "Addresses or blocks that the client addressed."},                                 \
        {"port",                                                                                   \
         FIELD_UINT32,                                                                             \
         SCHEMA_AT(l4_match, port),                                                                \
         SCHEMA_BOUNDS(0, 65535),                                                                  \
         .flags = FIELD_BOUNDED,                                                                   \
         .editor = EDITOR_FREE, .meaning = "Port that the client addressed."},                     \
        {"sourceLabels", FIELD_LABELS, SCHEMA_AT(l4_match, source_labels),                         \
         .flags = FIELD_ISTIO_LABELS,                                                              \
         .editor = EDITOR_FREE, .meaning = "Labels of the clients that get the rule."},            \
        {"gateways", FIELD_STRINGS, SCHEMA_LIST(l4_match, gateways),                               \
         .check = common_check_gateway_name, .editor = EDITOR_BY_KIND,                             \
         .meaning = "Gateways of this block, in place of the VirtualService's."},                  \
    {                                                                                              \
        "sourceNamespace", FIELD_STRING, SCHEMA_AT(l4_match, source_namespace),                    \
            .editor = EDITOR_FREE,                                                                 \
            .meaning = "Namespace of the clients that get the rule."                               \
    }

static const struct field tcp_match_fields[] = {
    L4_MATCH_ROWS,
    {"sourceSubnet", FIELD_ANY,
     SCHEMA_UNSUPPORTED("Istio never implemented it; use sourceLabels or sourceNamespace"),
     .meaning = "Not used by Istio."},
};
static SCHEMA(tcp_match_schema, "L4MatchAttributes", l4_match, tcp_match_fields);

static const struct field tls_match_fields[] = {
    {"sniHosts", FIELD_STRINGS, SCHEMA_LIST(l4_match, sni_hosts), .flags = FIELD_REQUIRED,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .check = check_rule_host, .editor = EDITOR_FREE,
     .meaning = "Server names that clients ask for."},
    L4_MATCH_ROWS,
};
static SCHEMA(tls_match_schema, "TLSMatchAttributes", l4_match, tls_match_fields);

/* ---- actions ---- */

static const struct field_value derive_port_values[] = {
    {"FROM_PROTOCOL_DEFAULT", REDIRECT_PORT_FROM_PROTOCOL_DEFAULT, FIELD_BUILT, NULL, 0},
    {"FROM_REQUEST_PORT", REDIRECT_PORT_FROM_REQUEST, FIELD_BUILT, NULL, 0},
    {.name = NULL},
};

static const struct field redirect_fields[] = {
    {"uri", FIELD_STRING, SCHEMA_AT(http_redirect, uri), .oneof = "path", .editor = EDITOR_FREE,
     .meaning = "New path."},
    {"authority", FIELD_STRING, SCHEMA_AT(http_redirect, authority), .editor = EDITOR_FREE,
     .meaning = "New host."},
    {"port", FIELD_UINT32, SCHEMA_HAS(http_redirect, port), SCHEMA_BOUNDS(0, 65535),
     .flags = FIELD_BOUNDED, .oneof = "redirect_port", .editor = EDITOR_FREE,
     .meaning = "New port; 0 is as when none is given."},
    {"derivePort", FIELD_ENUM, SCHEMA_HAS(http_redirect, derive_port), .values = derive_port_values,
     .oneof = "redirect_port", .editor = EDITOR_FREE,
     .meaning = "Where the port comes from. Without this and port, the request's stays unless scheme or authority changes it."},
    {"scheme", FIELD_STRING, SCHEMA_AT(http_redirect, scheme), .editor = EDITOR_FREE,
     .meaning = "http or https."},
    {"redirectCode", FIELD_UINT32, SCHEMA_AT(http_redirect, code), SCHEMA_BOUNDS(300, 399),
     .def = 301, .flags = FIELD_BOUNDED | FIELD_ZERO_IS_DEFAULT,
     .editor = EDITOR_FREE, .meaning = "Status of the answer."},
    {"prefixRewrite", FIELD_STRING, SCHEMA_AT(http_redirect, prefix_rewrite), .oneof = "path",
     .editor = EDITOR_FREE, .meaning = "Replaces the prefix that matched."},
};
static SCHEMA(redirect_schema, "HTTPRedirect", http_redirect, redirect_fields);

static const struct field body_fields[] = {
    {"string", FIELD_STRING, SCHEMA_HAS(http_body, string), .oneof = "specifier",
     .editor = EDITOR_FREE, .meaning = "Text."},
    {"bytes", FIELD_BYTES, SCHEMA_HAS(http_body, bytes), .oneof = "specifier",
     .editor = EDITOR_FREE, .meaning = "Bytes, in base64."},
};
static SCHEMA(body_schema, "HTTPBody", http_body, body_fields);

static const struct field direct_fields[] = {
    {"status", FIELD_UINT32, SCHEMA_AT(http_direct_response, status), SCHEMA_BOUNDS(200, 600),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Status of the answer."},
    {"body", FIELD_MESSAGE, SCHEMA_AT(http_direct_response, body), .message = &body_schema,
     .editor = EDITOR_FREE, .meaning = "Its body, of up to 1 MiB."},
};
static SCHEMA(direct_schema, "HTTPDirectResponse", http_direct_response, direct_fields);

static const struct field delegate_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(http_delegate, name), .flags = FIELD_REQUIRED,
     .editor = EDITOR_FREE, .meaning = "VirtualService without hosts that holds the rules."},
    {"namespace", FIELD_STRING, SCHEMA_AT(http_delegate, ns), .editor = EDITOR_OWN_DELEGATE,
     .meaning = "Its namespace."},
};
static SCHEMA(delegate_schema, "Delegate", http_delegate, delegate_fields);

static const struct field regex_rewrite_fields[] = {
    {"match", FIELD_STRING, SCHEMA_AT(regex_rewrite, match), .flags = FIELD_REQUIRED,
     .check = match_regex_check, .editor = EDITOR_FREE, .meaning = "RE2 expression."},
    {"rewrite", FIELD_STRING, SCHEMA_AT(regex_rewrite, rewrite), .flags = FIELD_REQUIRED,
     .editor = EDITOR_FREE, .meaning = "Replacement, with \\1 to \\9 for groups."},
};
static SCHEMA(regex_rewrite_schema, "RegexRewrite", regex_rewrite, regex_rewrite_fields);

static const struct field rewrite_fields[] = {
    {"uri", FIELD_STRING, SCHEMA_AT(http_rewrite, uri), .oneof = "path", .editor = EDITOR_FREE,
     .meaning = "Replaces the matched prefix, or the whole path after an exact or regex "
                "match."},
    {"authority", FIELD_STRING, SCHEMA_AT(http_rewrite, authority), .editor = EDITOR_FREE,
     .meaning = "New host."},
    {"uriRegexRewrite", FIELD_MESSAGE, SCHEMA_AT(http_rewrite, uri_regex),
     .message = &regex_rewrite_schema, .oneof = "path", .editor = EDITOR_FREE,
     .meaning = "Substitution in the path."},
};
static SCHEMA(rewrite_schema, "HTTPRewrite", http_rewrite, rewrite_fields);

static const struct field retry_fields[] = {
    {"attempts", FIELD_INT32, SCHEMA_AT(http_retry, attempts), SCHEMA_BOUNDS(0, INT32_MAX),
     .flags = FIELD_BOUNDED, .editor = EDITOR_FREE,
     .meaning = "Tries after the first one; 0 is off."},
    {"perTryTimeout", FIELD_DURATION, SCHEMA_AT(http_retry, per_try_timeout_ns),
     .editor = EDITOR_FREE, .meaning = "Timeout of each try."},
    {"retryOn", FIELD_STRING, SCHEMA_AT(http_retry, retry_on), .check = check_retry_on,
     .partly = "http3-post-connect-failure", .editor = EDITOR_FREE,
     .meaning = "Conditions and statuses that are tried again, joined by commas."},
    {"retryRemoteLocalities", FIELD_BOOL, SCHEMA_HAS(http_retry, retry_remote_localities),
     .editor = EDITOR_FREE, .meaning = "After two tries, go to endpoints of other priorities."},
    {"retryIgnorePreviousHosts", FIELD_BOOL, SCHEMA_HAS(http_retry, retry_ignore_previous_hosts),
     .def = 1, .editor = EDITOR_FREE,
     .meaning = "Avoid endpoints that were tried; when not given, consistentHash keeps to its own."},
    {"backoff", FIELD_DURATION, SCHEMA_AT(http_retry, backoff_ns), .editor = EDITOR_FREE,
     .meaning = "Least pause between tries, which grows to ten times as much. When not given, it is random and at first below 25ms."},
};
SCHEMA(http_retry_schema, "HTTPRetry", http_retry, retry_fields);

static const struct field delay_fields[] = {
    {"percent", FIELD_INT32, SCHEMA_AT(fault_delay, percent), SCHEMA_BOUNDS(0, 100),
     .flags = FIELD_BOUNDED, .status = FIELD_DEPRECATED, .reason = "use percentage",
     .editor = EDITOR_FREE, .meaning = "Share of requests."},
    {"fixedDelay", FIELD_DURATION, SCHEMA_AT(fault_delay, fixed_delay_ns),
     .editor = EDITOR_FREE, .meaning = "Length of the delay; none when not given."},
    {"exponentialDelay", FIELD_ANY,
     SCHEMA_UNSUPPORTED("Istio never implemented it; use fixedDelay"), .meaning = "Not used by Istio."},
    {"percentage", FIELD_MESSAGE, SCHEMA_AT(fault_delay, percentage), .message = &percent_schema,
     .editor = EDITOR_FREE, .meaning = "Share of requests; none when not given."},
};
static SCHEMA(delay_schema, "Delay", fault_delay, delay_fields);

static const struct field abort_fields[] = {
    {"httpStatus", FIELD_INT32, SCHEMA_HAS(fault_abort, http_status), SCHEMA_BOUNDS(200, 600),
     .flags = FIELD_BOUNDED, .oneof = "error_type", .editor = EDITOR_FREE,
     .meaning = "Status of the answer."},
    {"grpcStatus", FIELD_STRING, SCHEMA_AT(fault_abort, grpc_status), .oneof = "error_type",
     .check = check_grpc_status, .editor = EDITOR_FREE,
     .meaning = "gRPC status of the answer. Other callers get the corresponding HTTP status."},
    {"http2Error", FIELD_ANY, SCHEMA_UNSUPPORTED("Istio never implemented it; use httpStatus"),
     .meaning = "Not used by Istio."},
    {"percentage", FIELD_MESSAGE, SCHEMA_AT(fault_abort, percentage), .message = &percent_schema,
     .editor = EDITOR_FREE, .meaning = "Share of requests; none when not given."},
};
static SCHEMA(abort_schema, "Abort", fault_abort, abort_fields);

static const struct field fault_fields[] = {
    {"delay", FIELD_MESSAGE, SCHEMA_AT(http_fault, delay), .message = &delay_schema,
     .editor = EDITOR_FREE, .meaning = "Wait first."},
    {"abort", FIELD_MESSAGE, SCHEMA_AT(http_fault, abort), .message = &abort_schema,
     .editor = EDITOR_FREE, .meaning = "Fail at once."},
};
static SCHEMA(fault_schema, "HTTPFaultInjection", http_fault, fault_fields);

static const struct field mirror_fields[] = {
    {"destination", FIELD_EMBED, SCHEMA_AT(http_mirror, destination),
     .message = &destination_schema, .flags = FIELD_REQUIRED, .editor = EDITOR_FREE,
     .meaning = "Where the copy goes."},
    {"percentage", FIELD_MESSAGE, SCHEMA_AT(http_mirror, percentage), .message = &percent_schema,
     .editor = EDITOR_FREE, .meaning = "Share of requests; all when not given."},
};
static SCHEMA(mirror_schema, "HTTPMirrorPolicy", http_mirror, mirror_fields);

static const struct field_value unmatched_values[] = {
    {"UNSPECIFIED", CORS_UNMATCHED_UNSPECIFIED, FIELD_BUILT, NULL, 0},
    {"FORWARD", CORS_UNMATCHED_FORWARD, FIELD_BUILT, NULL, 0},
    {"IGNORE", CORS_UNMATCHED_IGNORE, FIELD_BUILT, NULL, 0},
    {.name = NULL},
};

static const struct field cors_fields[] = {
    {"allowOrigin", FIELD_STRINGS, SCHEMA_LIST(cors_policy, allow_origin),
     .status = FIELD_DEPRECATED, .reason = "use allowOrigins", .editor = EDITOR_FREE,
     .meaning = "Origins, exactly."},
    {"allowOrigins", FIELD_MATCHES, SCHEMA_LIST(cors_policy, allow_origins), .editor = EDITOR_FREE,
     .meaning = "Origins."},
    {"allowMethods", FIELD_STRINGS, SCHEMA_LIST(cors_policy, allow_methods), .check = check_method,
     .editor = EDITOR_FREE, .meaning = "Methods."},
    {"allowHeaders", FIELD_STRINGS, SCHEMA_LIST(cors_policy, allow_headers),
     .check = check_cors_header, .editor = EDITOR_FREE, .meaning = "Headers that may be sent."},
    {"exposeHeaders", FIELD_STRINGS, SCHEMA_LIST(cors_policy, expose_headers),
     .check = check_cors_header, .editor = EDITOR_FREE, .meaning = "Headers that may be read."},
    {"maxAge", FIELD_DURATION, SCHEMA_AT(cors_policy, max_age_ns),
     .flags = FIELD_WHOLE_SECONDS, .editor = EDITOR_FREE,
     .meaning = "How long the answer may be kept."},
    {"allowCredentials", FIELD_BOOL, SCHEMA_HAS(cors_policy, allow_credentials),
     .editor = EDITOR_FREE, .meaning = "Whether cookies may go along."},
    {"unmatchedPreflights", FIELD_ENUM, SCHEMA_AT(cors_policy, unmatched_preflights),
     .values = unmatched_values, .editor = EDITOR_FREE,
     .meaning = "What happens to preflights of other origins."},
};
static SCHEMA(cors_schema, "CorsPolicy", cors_policy, cors_fields);

/* ---- rules ---- */

static const struct field http_fields[] = {
    {"name", FIELD_STRING, SCHEMA_AT(http_rule, name), .editor = EDITOR_FREE,
     .meaning = "Name of the route in logs."},
    {"match", FIELD_MESSAGES, SCHEMA_LIST(http_rule, match), .message = &http_match_schema,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .editor = EDITOR_FREE,
     .meaning = "Alternatives; in each, everything must hold. None: always. Hosts are "
                "compared without regard to case."},
    {"route", FIELD_MESSAGES, SCHEMA_LIST(http_rule, route), .message = &http_destination_schema,
     .editor = EDITOR_FREE, .meaning = "Where requests go."},
    {"redirect", FIELD_MESSAGE, SCHEMA_AT(http_rule, redirect), .message = &redirect_schema,
     .editor = EDITOR_FREE, .meaning = "Answer with a redirect."},
    {"directResponse", FIELD_MESSAGE, SCHEMA_AT(http_rule, direct_response),
     .message = &direct_schema, .editor = EDITOR_FREE, .meaning = "Answer here."},
    {"delegate", FIELD_MESSAGE, SCHEMA_AT(http_rule, delegate), .message = &delegate_schema,
     .editor = EDITOR_FREE,
     .meaning = "Use the rules of another VirtualService, which has no hosts and does not "
                "delegate itself. Its conditions must be a subset of this rule's."},
    {"rewrite", FIELD_MESSAGE, SCHEMA_AT(http_rule, rewrite), .message = &rewrite_schema,
     .editor = EDITOR_FREE,
     .meaning = "Change the path or host. The endpoint gets the former in "
                "x-envoy-original-path and x-envoy-original-host."},
    {"timeout", FIELD_DURATION, SCHEMA_AT(http_rule, timeout_ns), .editor = EDITOR_FREE,
     .meaning = "Time for the whole request with its retries; none when not given. Programs "
                "of the calling host may override it with x-envoy-upstream-rq-timeout-ms. "
                "Each try of a gRPC call gets the rest of the caller's deadline in "
                "grpc-timeout."},
    {"retries", FIELD_MESSAGE, SCHEMA_AT(http_rule, retries), .message = &http_retry_schema,
     .editor = EDITOR_FREE,
     .meaning = "Retries; by default two, on connect-failure and refused-stream. Without retryOn, also on "
                "unavailable and cancelled. Programs of the calling host may override them with "
                "x-envoy-max-retries, x-envoy-retry-on, x-envoy-retry-grpc-on, "
                "x-envoy-retriable-status-codes, x-envoy-retriable-header-names and "
                "x-envoy-upstream-rq-per-try-timeout-ms."},
    {"fault", FIELD_MESSAGE, SCHEMA_AT(http_rule, fault), .message = &fault_schema,
     .editor = EDITOR_FREE, .meaning = "Delays and failures to try things out."},
    {"mirror", FIELD_MESSAGE, SCHEMA_AT(http_rule, mirror), .message = &destination_schema,
     .oneof = "mirror", .editor = EDITOR_FREE,
     .meaning = "Send a copy. It never delays the "
                "request: it is dropped if more than 64 KiB of its body is pending."},
    {"mirrors", FIELD_MESSAGES, SCHEMA_LIST(http_rule, mirrors), .message = &mirror_schema,
     .oneof = "mirror",
     .editor = EDITOR_FREE, .meaning = "Send several copies, each as with mirror."},
    {"mirrorPercent", FIELD_UINT32, SCHEMA_HAS(http_rule, mirror_percent), SCHEMA_BOUNDS(0, 100),
     .flags = FIELD_BOUNDED, .status = FIELD_DEPRECATED, .reason = "use mirrorPercentage",
     .editor = EDITOR_FREE, .meaning = "Deprecated form of mirrorPercentage."},
    {"mirrorPercentage", FIELD_MESSAGE, SCHEMA_AT(http_rule, mirror_percentage),
     .message = &percent_schema, .editor = EDITOR_FREE,
     .meaning = "Share of requests that are copied."},
    {"corsPolicy", FIELD_MESSAGE, SCHEMA_AT(http_rule, cors_policy), .message = &cors_schema,
     .editor = EDITOR_FREE, .meaning = "Answers to browsers of other origins."},
    {"headers", FIELD_MESSAGE, SCHEMA_AT(http_rule, headers), .message = &headers_schema,
     .editor = EDITOR_FREE,
     .meaning = "Header edits, made after those of the destination. Headers are removed, then "
                "set, then added. Host can be set; framing headers such as content-length "
                "cannot."},
    {"maxRequestBytes", FIELD_UINT64, SCHEMA_AT(http_rule, max_request_bytes),
     SCHEMA_BOUNDS(1, INT64_MAX), .flags = FIELD_BOUNDED, .editor = EDITOR_FREE, .since = "0.5.0",
     .meaning = "Longest body of a request; a longer one gets 413. No limit when not given. "
                "Istio does not have this field."},
};
static SCHEMA(http_schema, "HTTPRoute", http_rule, http_fields);

static const struct field tls_fields[] = {
    {"match", FIELD_MESSAGES, SCHEMA_LIST(l4_rule, match), .message = &tls_match_schema,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .flags = FIELD_REQUIRED, .editor = EDITOR_FREE, .meaning = "Alternatives."},
    {"route", FIELD_MESSAGES, SCHEMA_LIST(l4_rule, route), .message = &tcp_destination_schema,
     .flags = FIELD_REQUIRED, .editor = EDITOR_FREE, .meaning = "Where connections go."},
};
static SCHEMA(tls_schema, "TLSRoute", l4_rule, tls_fields);

static const struct field tcp_fields[] = {
    {"match", FIELD_MESSAGES, SCHEMA_LIST(l4_rule, match), .message = &tcp_match_schema,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .editor = EDITOR_FREE, .meaning = "Alternatives. None: always."},
    {"route", FIELD_MESSAGES, SCHEMA_LIST(l4_rule, route), .message = &tcp_destination_schema,
     .flags = FIELD_REQUIRED, .editor = EDITOR_FREE, .meaning = "Where connections go."},
};
static SCHEMA(tcp_schema, "TCPRoute", l4_rule, tcp_fields);

static const struct field virtual_service_fields[] = {
    {"hosts", FIELD_STRINGS, SCHEMA_LIST(virtual_service, hosts), .check = check_rule_host,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .editor = EDITOR_BY_KIND,
     .meaning = "Hosts that the rules are for; none at all makes it a delegate."},
    {"gateways", FIELD_STRINGS, SCHEMA_LIST(virtual_service, gateways),
     .check = common_check_gateway_name, .editor = EDITOR_BY_KIND,
     .meaning = "Gateways that it applies to; \"mesh\" is every other proxy, and the default."},
    {"http", FIELD_MESSAGES, SCHEMA_LIST(virtual_service, http), .message = &http_schema,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .editor = EDITOR_FREE, .meaning = "Rules for HTTP; the first that matches is used."},
    {"tls", FIELD_MESSAGES, SCHEMA_LIST(virtual_service, tls), .message = &tls_schema,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .editor = EDITOR_FREE,
     .meaning = "Rules for TLS that is passed through, at TLS and HTTPS ports and PASSTHROUGH "
                "servers. The most specific server name is matched first. If there are rules "
                "and none matches, the connection is refused."},
    {"tcp", FIELD_MESSAGES, SCHEMA_LIST(virtual_service, tcp), .message = &tcp_schema,
     .limit = LIMIT_LONG_LIST_ENTRIES,
     .editor = EDITOR_FREE,
     .meaning = "Rules for other connections; the first that matches is used."},
    {"exportTo", FIELD_STRINGS, SCHEMA_LIST(virtual_service, export_to),
     .check = common_check_export_to, .editor = EDITOR_BY_KIND,
     .meaning = "Namespaces that see it: \".\", \"*\" (the default) or names."},
};
SCHEMA(virtual_service_schema, "VirtualService", virtual_service, virtual_service_fields);
