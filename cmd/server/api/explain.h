/* What would become of a call that an agent has recorded, under the rules of any catalog. It is
 * judged as by POST /v1/explain, without headers and tokens, which are not recorded.
 *
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/snapshot/snapshot.h"

struct catalog;
struct registry_host;

struct recorded_call {
    const struct registry_host *host; /* that has recorded it */
    enum listener_kind side;          /* inbound: a plaintext call */
    struct str caller;                /* outbound: the name of the calling service, or empty */
    struct str service;               /* outbound: the name of the service at `to`, or empty */
    bool is_bound;          /* through a listener of services.d; `to` has the service's port */
    bool was_mtls_disabled; /* inbound: at the time of the call; older agents do not say */
    bool is_direct;         /* inbound: it has reached the application past the agent */
    struct addr from, to;
    struct str authority, method, path; /* a connection has no method */
};

/* How the clients of a gateway must begin a connection. */
enum handshake {
    HANDSHAKE_ANY,
    HANDSHAKE_NONE,
    HANDSHAKE_TLS,
    HANDSHAKE_CLIENT_CERTIFICATE,
    HANDSHAKE_MESH,
};

struct prediction {
    enum handshake handshake;
    bool lacks_name; /* the gateway's certificate is not valid for the name that is called */
    bool is_refused;
    bool is_duplicate;   /* the caller's agent has recorded it too, and that record counts */
    struct str result;   /* the refusal, or else the route */
    struct str document; /* that decides it, or empty */
    struct str endpoints;
    uint64_t endpoints_sum; /* equal for the same endpoints */
};

/* A record does not say how its client has connected, but the rules that served it do. Make `after`
 * a refusal if such a client can no longer connect. */
void explain_compare_handshakes(const struct prediction *before, struct prediction *after);
int explain_predict(struct server_state *s, const struct catalog *all,
                    const struct recorded_call *call, struct arena *a, struct prediction *out,
                    struct err *err) MUST_USE;
