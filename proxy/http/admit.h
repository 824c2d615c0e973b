/* Decides whether the worker's current rules admit a client: inbound, outbound and at a gateway.
 *
 * Flow:      conn.c asks before it serves a connection, exchange.c before each request, and
 *            conn_admit.c again after every change. Certificates (proxy/worker/trust.h) and
 *            policies (recheck.h) are checked against the listener of the verdict.
 * Ownership: a verdict is valid until the next snapshot.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/http/client.h"

/* Limit (Proxy): Time that a connection or stream outlasts the removal of its listener or route.
 * If exceeded: It is closed, unless the rule has been applied again. */
#define ADMIT_GRACE_MS 40000

enum admit_result {
    ADMIT_YES,
    ADMIT_NO_CALLER,   /* it is not known whose rules apply */
    ADMIT_NO_LISTENER, /* or one for another kind of connection */
    ADMIT_MOVED,       /* its service has left the port, and the listener is that of the new one */
    ADMIT_PLAINTEXT,   /* the listener requires TLS */
};

struct admit_verdict {
    enum admit_result result;
    struct snap *snap;               /* the caller's rules; NULL with ADMIT_NO_CALLER */
    const struct listener *listener; /* may be NULL unless the result is ADMIT_YES */
};

/* The client must have a listener, with which it was accepted. */
struct admit_verdict admit_client(struct client *c);
/* Does `l` require TLS that the client has not used? This is the check for ADMIT_PLAINTEXT. */
bool admit_lacks_tls(const struct client *c, const struct listener *l);
/* The outcome of a connection or request with ADMIT_PLAINTEXT. */
enum outcome admit_plaintext_outcome(const struct client *c);

/* May the application at an inbound listener get CONNECT, if the policies allow that? Tokens,
 * authorizers and extensions would not see the requests inside the tunnel. */
bool admit_takes_connect(const struct listener *l);

/* Return the service whose rules a TLS connection to `l` must wait for, or empty. */
struct str admit_awaited_service(const struct snapshot *s, const struct listener *l,
                                 const struct connection_info *c);
/* Would an open request or TCP connection still be forwarded? Weights and endpoints do not count.
 * The verdict must be ADMIT_YES. `first` is the route of a request, and NULL for a connection. */
bool admit_has_route(const struct admit_verdict *v, const struct stream_info *s,
                     const struct route *first);
