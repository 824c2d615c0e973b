#include "mesh/expr/operator.h"

#include <stdio.h>
#include <string.h>

/* ---- other spellings ---- */

#define KEPT NULL /* whatever the argument is, the attribute gets it */

/* Where the path comes from: as the client sent it, where a rule has rewritten it. */
#define SENT_PATH "x-envoy-original-path?:path"

static const struct {
    const char *name, *argument, *operator, * rest; /* `rest` in place of the argument */
} spellings[] = {
    {"REQUEST_HEADER", KEPT, "REQ", KEPT},
    {"RESPONSE_HEADER", KEPT, "RESP", KEPT},
    {"RESPONSE_TRAILER", KEPT, "TRAILER", KEPT},
    {"TYPED_CEL", KEPT, "CEL", KEPT},
    {"REQUEST_HEADERS_BYTES", KEPT, "DOWNSTREAM_HEADER_BYTES_RECEIVED", KEPT},
    {"RESPONSE_HEADERS_BYTES", KEPT, "DOWNSTREAM_HEADER_BYTES_SENT", KEPT},
    {"DOWNSTREAM_DECOMPRESSED_HEADER_BYTES_RECEIVED", KEPT, "DOWNSTREAM_HEADER_BYTES_RECEIVED",
     KEPT},
    {"DOWNSTREAM_DECOMPRESSED_HEADER_BYTES_SENT", KEPT, "DOWNSTREAM_HEADER_BYTES_SENT", KEPT},
    {"UPSTREAM_DECOMPRESSED_HEADER_BYTES_RECEIVED", KEPT, "UPSTREAM_HEADER_BYTES_RECEIVED", KEPT},
    {"UPSTREAM_DECOMPRESSED_HEADER_BYTES_SENT", KEPT, "UPSTREAM_HEADER_BYTES_SENT", KEPT},
    {"DOWNSTREAM_DIRECT_LOCAL_ADDRESS", KEPT, "DOWNSTREAM_LOCAL_ADDRESS", KEPT},
    {"DOWNSTREAM_DIRECT_LOCAL_ADDRESS_WITHOUT_PORT", KEPT, "DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT",
     KEPT},
    {"DOWNSTREAM_DIRECT_LOCAL_PORT", KEPT, "DOWNSTREAM_LOCAL_PORT", KEPT},
    {"UPSTREAM_HOST_NAME", KEPT, "UPSTREAM_HOST", KEPT},
    {"UPSTREAM_HOST_NAME_WITHOUT_PORT", KEPT, "UPSTREAM_REMOTE_ADDRESS_WITHOUT_PORT", KEPT},
    {"GRPC_STATUS", "CAMEL_STRING", "GRPC_STATUS", ""},
    {"GRPC_STATUS", "NUMBER", "GRPC_STATUS_NUMBER", ""},
    {"RESPONSE_CODE_DETAILS", "ALLOW_WHITESPACES", "RESPONSE_CODE_DETAILS", ""},
    {"REQUESTED_SERVER_NAME", "SNI_ONLY", "REQUESTED_SERVER_NAME", ""},
    {"QUERY_PARAMS", "ORIG", "QUERY_PARAMS", ""},
    {"PATH", "", "REQ", SENT_PATH},
    {"PATH", "WQ", "REQ", SENT_PATH},
    {"PATH", "WQ:ORIG_OR_PATH", "REQ", SENT_PATH},
    {"PATH", "WQ:ORIG", "REQ", "x-envoy-original-path"},
    {"PATH", "WQ:PATH", "REQ", ":path"},
    {"PATH", "NQ", "REQ_WITHOUT_QUERY", SENT_PATH},
    {"PATH", "NQ:ORIG_OR_PATH", "REQ_WITHOUT_QUERY", SENT_PATH},
    {"PATH", "NQ:ORIG", "REQ_WITHOUT_QUERY", "x-envoy-original-path"},
    {"PATH", "NQ:PATH", "REQ_WITHOUT_QUERY", ":path"},
};

/* Attributes that an operator shows with this argument alone. */
static const struct {
    const char *name, *argument;
    enum attribute is;
} arguments[] = {
    {"GRPC_STATUS", "SNAKE_STRING", ATTRIBUTE_GRPC_STATUS_CONSTANT},
    {"UPSTREAM_METADATA", "istio:workload", ATTRIBUTE_UPSTREAM_PEER_METADATA},
    {"METADATA", "UPSTREAM_HOST:istio:workload", ATTRIBUTE_UPSTREAM_PEER_METADATA},
};

static bool find_by_argument(struct str name, struct str *argument, struct attribute_ref *out)
{
    for (size_t i = 0; i < COUNT(arguments); i++) {
        if (!str_eq(name, str_from(arguments[i].name)) ||
            !str_eq(*argument, str_from(arguments[i].argument)))
            continue;
        *argument = STR_NONE;
        *out = (struct attribute_ref){.id = arguments[i].is};
        return true;
    }
    return false;
}

static bool find_spelling(struct str name, struct str *argument, struct attribute_ref *out)
{
    for (size_t i = 0; i < COUNT(spellings); i++) {
        if (!str_eq(name, str_from(spellings[i].name)) ||
            (spellings[i].argument && !str_eq(*argument, str_from(spellings[i].argument))))
            continue;
        if (spellings[i].rest)
            *argument = str_from(spellings[i].rest);
        return attribute_find(BY_OPERATOR, str_from(spellings[i].operator), out);
    }
    return false;
}

/* ---- what Istio's filters leave for logs ---- */

#define JWT "envoy.filters.http.jwt_authn:payload:"

/* The argument begins with `before`; with the rest of it the attribute has the path or key `as`
 * REST `end`. */
static const struct {
    const char *name, *before;
    enum attribute_naming by;
    const char *as, *end;
} members[] = {
    {"FILTER_STATE", "upstream_peer:FIELD:", BY_PATH, "upstream_peer.", ""},
    {"FILTER_STATE", "downstream_peer:FIELD:", BY_PATH, "downstream_peer.", ""},
    {"DYNAMIC_METADATA", JWT, BY_KEY, "request.auth.claims[", "]"},
    {"METADATA", "DYNAMIC:" JWT, BY_KEY, "request.auth.claims[", "]"},
};

#define MEMBER_MAX 128u

static bool find_member(struct str name, struct str *argument, struct attribute_ref *out)
{
    char text[MEMBER_MAX + 32];

    for (size_t i = 0; i < COUNT(members); i++) {
        struct str before = str_from(members[i].before),
                   rest = str_sub(*argument, before.n, argument->n);
        int n;

        if (!str_eq(name, str_from(members[i].name)) || !str_starts(*argument, before) ||
            rest.n == 0 || rest.n > MEMBER_MAX || str_has(rest, ':'))
            continue;
        n = snprintf(text, sizeof(text), "%s%.*s%s", members[i].as, STR_ARG(rest), members[i].end);
        if (!attribute_find(members[i].by, (struct str){text, (size_t)n}, out))
            return false;
        *argument = out->name.n > 0 ? rest : STR_NONE;
        return true;
    }
    return false;
}

/* ---- what extensions leave for logs ---- */

/* Those of Envoy's and Istio's other filters would always be empty. */
static bool is_of_extensions(struct str metadata)
{
    if (str_starts(metadata, STR("envoy.filters.")))
        return str_starts(metadata, STR("envoy.filters.http.lua")) ||
               str_starts(metadata, STR("envoy.filters.http.jwt_authn"));
    return metadata.n > 0 && metadata.p[0] != ':' && !str_starts(metadata, STR("istio_authn"));
}

static bool find_fact(struct str name, struct str *argument, struct attribute_ref *out)
{
    static const struct str dynamic = STR_INIT("DYNAMIC:"), plain = STR_INIT(":PLAIN");
    struct str key = *argument;

    if (str_eq(name, STR("FILTER_STATE"))) {
        if (str_ends(key, plain))
            key.n -= plain.n;
        if (!str_starts(key, STR("wasm.")) || str_has(key, ':'))
            return false;
        *out = (struct attribute_ref){.id = ATTRIBUTE_FILTER_STATE};
    } else {
        if (str_eq(name, STR("METADATA")) && str_starts(key, dynamic))
            key = str_sub(key, dynamic.n, key.n);
        else if (!str_eq(name, STR("DYNAMIC_METADATA")))
            return false;
        if (!is_of_extensions(key))
            return false;
        *out = (struct attribute_ref){.id = ATTRIBUTE_METADATA};
    }
    *argument = key;
    return true;
}

bool operator_find(struct str name, struct str *argument, struct attribute_ref *out)
{
    return find_by_argument(name, argument, out) || find_spelling(name, argument, out) ||
           find_member(name, argument, out) || find_fact(name, argument, out) ||
           attribute_find(BY_OPERATOR, name, out);
}

/* ---- those that cannot work ---- */

#define HTTP3   "it is about HTTP/3, which weft does not speak"
#define TICKETS "sessions are resumed by tickets, which have no id; use %CONNECTION_ID%"
#define CHAINS                                                                                     \
    "of a client that resumes its session only its own certificate is known; use "                 \
    "%DOWNSTREAM_PEER_ISSUER%"
#define SHA1   "SHA-1 proves nothing any more; use %DOWNSTREAM_PEER_FINGERPRINT_256%"
#define CLOSED "who has closed say %RESPONSE_FLAGS% and %RESPONSE_CODE_DETAILS%"
#define STATE                                                                                      \
    "it is kept by filters of Envoy. What Istio's leave there are "                                \
    "FILTER_STATE(upstream_peer:FIELD:workload), also of downstream_peer, "                        \
    "UPSTREAM_METADATA(istio:workload) and "                                                       \
    "DYNAMIC_METADATA(envoy.filters.http.jwt_authn:payload:CLAIM); extensions leave "              \
    "DYNAMIC_METADATA(FILTER:KEY) and FILTER_STATE(wasm.NAME:PLAIN)"
#define ODD_NAMES                                                                                  \
    "of certificates URIs and DNS names are told; the others are in the certificate, "             \
    "%DOWNSTREAM_PEER_CERT% or %UPSTREAM_PEER_CERT%"
#define OWN_CERTIFICATE                                                                            \
    "certificates of agents have a URI alone, and the Gateway names that of a gateway; use "       \
    "%DOWNSTREAM_LOCAL_URI_SAN%"
#define TRIES      "weft explain shows each try of a request; use %UPSTREAM_REQUEST_ATTEMPT_COUNT%"
#define UTC        "times are in UTC; use %START_TIME%"
#define HELLO      "first messages of clients are not kept"
#define INTERNAL   "it is about listeners within Envoy"
#define MOMENTS_OF "use %COMMON_DURATION(DS_RX_BEG:US_TX_BEG:ms)%"

static const struct {
    const char *name, *why;
} refused[] = {
    {"ROUNDTRIP_DURATION", HTTP3},
    {"BYTES_RETRANSMITTED", HTTP3},
    {"PACKETS_RETRANSMITTED", HTTP3},
    {"DOWNSTREAM_TLS_SESSION_ID", TICKETS},
    {"UPSTREAM_TLS_SESSION_ID", TICKETS},
    {"DOWNSTREAM_TLS_GROUP",
     "the group of the key exchange is not kept; use %DOWNSTREAM_TLS_CIPHER%"},
    {"UPSTREAM_TLS_GROUP", "the group of the key exchange is not kept; use %UPSTREAM_TLS_CIPHER%"},
    {"DOWNSTREAM_PEER_CHAIN_FINGERPRINTS_256", CHAINS},
    {"DOWNSTREAM_PEER_CHAIN_SERIALS", CHAINS},
    {"DOWNSTREAM_PEER_ISSUER_FINGERPRINT_256", CHAINS},
    {"DOWNSTREAM_PEER_ISSUER_SERIAL", CHAINS},
    {"DOWNSTREAM_PEER_CHAIN_FINGERPRINTS_1", SHA1},
    {"DOWNSTREAM_PEER_FINGERPRINT_1", SHA1},
    {"DOWNSTREAM_LOCAL_SUBJECT", OWN_CERTIFICATE},
    {"DOWNSTREAM_LOCAL_DNS_SAN", OWN_CERTIFICATE},
    {"DOWNSTREAM_LOCAL_IP_SAN", OWN_CERTIFICATE},
    {"DOWNSTREAM_LOCAL_EMAIL_SAN", OWN_CERTIFICATE},
    {"DOWNSTREAM_LOCAL_OTHERNAME_SAN", OWN_CERTIFICATE},
    {"UPSTREAM_LOCAL_DNS_SAN", OWN_CERTIFICATE},
    {"UPSTREAM_LOCAL_IP_SAN", OWN_CERTIFICATE},
    {"DOWNSTREAM_PEER_IP_SAN", ODD_NAMES},
    {"DOWNSTREAM_PEER_EMAIL_SAN", ODD_NAMES},
    {"DOWNSTREAM_PEER_OTHERNAME_SAN", ODD_NAMES},
    {"UPSTREAM_PEER_IP_SAN", ODD_NAMES},
    {"TLS_JA3_FINGERPRINT", HELLO},
    {"TLS_JA4_FINGERPRINT", HELLO},
    {"FILTER_STATE", STATE},
    {"UPSTREAM_FILTER_STATE", STATE},
    {"DYNAMIC_METADATA", STATE},
    {"CLUSTER_METADATA", STATE},
    {"UPSTREAM_METADATA", STATE},
    {"METADATA", STATE},
    {"CUSTOM_FLAGS", "extensions of Envoy set them; use %RESPONSE_FLAGS%"},
    {"VIRTUAL_CLUSTER_NAME", "Istio's documents have no virtual clusters; use %ROUTE_NAME%"},
    {"DOWNSTREAM_DETECTED_CLOSE_TYPE", CLOSED},
    {"DOWNSTREAM_LOCAL_CLOSE_REASON", CLOSED},
    {"UPSTREAM_DETECTED_CLOSE_TYPE", CLOSED},
    {"UPSTREAM_LOCAL_CLOSE_REASON", CLOSED},
    {"LOCAL_REPLY_BODY", "why a proxy has answered says %RESPONSE_CODE_DETAILS%"},
    {"UPSTREAM_CONNECTION_ID", "connections to endpoints have no id; use %UPSTREAM_LOCAL_ADDRESS%"},
    {"UPSTREAM_CONNECTION_IDS_ATTEMPTED", TRIES},
    {"UPSTREAM_HOSTS_ATTEMPTED", TRIES},
    {"UPSTREAM_HOSTS_ATTEMPTED_WITHOUT_PORT", TRIES},
    {"UPSTREAM_HOST_NAMES_ATTEMPTED", TRIES},
    {"UPSTREAM_HOST_NAMES_ATTEMPTED_WITHOUT_PORT", TRIES},
    {"UPSTREAM_REMOTE_ADDRESS_ENDPOINT_ID", INTERNAL},
    {"DOWNSTREAM_LOCAL_ADDRESS_ENDPOINT_ID", INTERNAL},
    {"DOWNSTREAM_DIRECT_LOCAL_ADDRESS_ENDPOINT_ID", INTERNAL},
    {"START_TIME_LOCAL", UTC},
    {"EMIT_TIME_LOCAL", UTC},
    {"COALESCE", "use %CEL(...)% with ? and :"},
    {"UPSTREAM_CONNECTION_POOL_READY_DURATION", MOMENTS_OF},
    {"REQUEST_TX_DURATION", MOMENTS_OF},
    {"RESPONSE_TRAILERS_BYTES", "trailers are not counted; use %DOWNSTREAM_WIRE_BYTES_SENT%"},
    {"DOWNSTREAM_HANDSHAKE_DURATION", "the time of a handshake belongs to no request; use "
                                      "%COMMON_DURATION(DS_RX_BEG:DS_RX_END:ms)%"},
};

const char *operator_refused(struct str name)
{
    for (size_t i = 0; i < COUNT(refused); i++) {
        if (str_eq(name, str_from(refused[i].name)))
            return refused[i].why;
    }
    return NULL;
}
