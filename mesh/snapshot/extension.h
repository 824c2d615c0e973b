/* A compiled TrafficExtension or WasmPlugin: operator code that runs on requests.
 *
 * Flow:      the module extensions makes one for each document. The listeners that it applies to
 *            refer to it, in execution order. cmd/modules/extensions/proxy/extension.h runs it.
 * Ownership: a part. `digest` covers all members, so equal digests mean equal extensions, also
 *            across snapshots.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"

enum extension_kind { EXTENSION_LUA, EXTENSION_WASM };

/* Where it stands among the filters. Source: Istio, PluginPhase. */
enum extension_phase {
    EXTENSION_AUTHN, /* before tokens are verified */
    EXTENSION_AUTHZ, /* before AuthorizationPolicies */
    EXTENSION_STATS, /* after them */
    EXTENSION_LAST,
    EXTENSION_FIRST,      /* before external authorizers */
    EXTENSION_BACKGROUND, /* a module that runs, and sees no traffic */
    EXTENSION_PHASES
};

/* What happens to a request if the code cannot be loaded or fails. */
enum extension_failure {
    EXTENSION_REFUSES, /* fail closed */
    EXTENSION_PASSES,  /* fail open */
    EXTENSION_RELOADS, /* fail closed, and restart the code for the next request */
};

struct extension_variable {
    struct str name, value;
    bool is_from_host; /* the agent's own variable of that name */
};

/* A WebAssembly module. */
struct extension_module {
    struct str url, sha256; /* sha256 may be empty */
    struct str plugin;      /* root id; may be empty */
    struct str login;       /* of the image's registry, "user:password"; empty: none */
    struct str config;      /* usually JSON; empty: none */
    struct str vm_config;
    bool always_pulls;
    bool is_network; /* for the bytes of connections, not for requests */
    struct extension_variable *variables;
    size_t variable_count;
};

/* A cluster by a name of the code's own. */
struct extension_alias {
    struct str name, cluster;
};

struct extension {
    struct part part;
    struct str name; /* "TrafficExtension default/tag" */
    struct str digest;
    enum extension_kind kind;
    enum extension_phase phase;
    enum extension_failure failure;
    bool guards;                    /* it may refuse calls, and is without FAIL_OPEN */
    struct str code;                /* EXTENSION_LUA */
    struct extension_module module; /* EXTENSION_WASM */
    struct extension_alias *aliases;
    size_t alias_count;
};

/* The name in the snapshot of the cluster that the code calls `name`. */
static inline struct str extension_cluster(const struct extension *e, struct str name)
{
    for (size_t i = 0; i < e->alias_count; i++) {
        if (str_eq(e->aliases[i].name, name))
            return e->aliases[i].cluster;
    }
    return name;
}
