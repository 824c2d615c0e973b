/* External authorizers for a listener's requests and connections: Envoy's ext_authz, from
 * AuthorizationPolicies with the action CUSTOM.
 *
 * Flow:      mesh/compile/authorizers.c makes them from the MeshConfig's extensionProviders, and
 *            passwords.c from Credentials; proxy/filter/authorizer.c calls them.
 * Ownership: the listener's arena.
 * Threads:   immutable.
 */
#pragma once

#include "mesh/expr/header_format.h"
#include "mesh/snapshot/policy.h"

enum authorizer_protocol {
    AUTHORIZER_UNKNOWN, /* the provider is undefined: matching requests are denied */
    AUTHORIZER_HTTP,
    AUTHORIZER_GRPC,
    AUTHORIZER_PASSWORD, /* the agent checks passwords itself: proxy/auth/passwords.h */
};

/* Patterns of header names. Each user says what an empty list means. */
struct name_patterns {
    struct pattern *items;
    size_t count;
};

struct added_header {
    struct str name;
    struct header_format value;
};

struct password_user {
    struct str name, hash;
};

struct authorizer {
    struct str name;          /* of the provider */
    struct policy_set *rules; /* the requests to check, and those of a dry run */
    size_t rule_count;
    enum authorizer_protocol protocol;
    struct str cluster, host;
    struct str pending; /* its service, if that must be subscribed to first; or empty */
    int64_t timeout_ms;
    bool fails_open;
    unsigned error_status; /* for the client, if the check fails */
    size_t body_max;       /* bytes of the body that it sees; 0: none */
    bool may_cut_body;     /* a longer one is cut; else the request is refused */
    bool has_raw_body;     /* over gRPC: as bytes, not as text */
    /* over HTTP */
    struct str path_prefix;
    struct added_header *added;
    size_t added_count;
    struct name_patterns request_headers;  /* sent in the check request, besides the defaults */
    struct name_patterns upstream_headers; /* copied from its response to the request */
    struct name_patterns allow_headers;    /* copied to the client's response */
    struct name_patterns deny_headers;     /* copied to a denial; empty: all */
    /* for passwords */
    struct str realm;
    struct password_user *users; /* never printed; none: matching requests are denied */
    size_t user_count;
    struct str users_digest; /* changes with any of them */
};
