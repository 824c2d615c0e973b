/* How the rules handle a call: step by step for an operator's query, or as a prediction for a call
 * that an agent has recorded. Records have no headers and no tokens.
 *
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/format/json_writer.h"
#include "mesh/snapshot/snapshot.h"

struct compiled_views;
struct registry_host;

struct explain_query {
    struct str caller, service, port, method, path, token;
    const struct node *headers;
    /* Returns the problem of a gateway's port that another program holds, or an empty text. */
    struct str (*find_taken_port)(void *arg, const struct registry_host *h, uint16_t port);
    void *arg;
};

/* Follow the call through the current rules. The result needs `a` until explain_free. */
struct explanation *explain_new(struct server_state *s, const struct explain_query *query,
                                struct arena *a, struct err *err);
/* Write the members of the API's response, for a reader of these namespaces. */
void explain_write(struct explanation *e, struct str namespaces, struct json_writer *w);
void explain_free(struct explanation *e);

struct recorded_call {
    const struct registry_host *host; /* that has recorded it */
    struct str agent_version;         /* of that host, if another server has its session */
    enum listener_kind side;          /* inbound: no agent of the mesh has made it */
    struct str identity;              /* inbound: of a caller with a certificate, or empty */
    struct str caller;                /* outbound: the name of the calling service, or empty */
    struct str service;               /* outbound: the name of the service at `to`, or empty */
    bool is_bound;          /* through a listener of services.d; `to` has the service's port */
    bool was_mtls_disabled; /* inbound: at the time of the call */
    bool is_direct;         /* inbound: it has reached the application past the agent */
    bool is_older;          /* it is direct, because it was open before its port was captured */
    bool has_own_tls;       /* a connection that the caller's program has begun with TLS */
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
/* Announce a call that will be predicted, so that the calls of one host share their rules. */
void explain_expect(struct compiled_views *views, const struct recorded_call *call,
                    struct arena *a);
int explain_predict(struct compiled_views *views, const struct recorded_call *call, struct arena *a,
                    struct prediction *out, struct err *err) MUST_USE;
