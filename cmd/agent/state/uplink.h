/* The session with a server, as the parts below link/ use it. link.c implements it.
 *
 * Threads: the control thread.
 */
#pragma once

#include "mesh/base/buf.h"
#include "proxy/rpc/fetch.h"

#define UPLINK_OUTAGE_MS 5000 /* a shorter time without a session is no outage */

struct uplink {
    bool is_up;        /* a server has answered the hello */
    bool is_diverged;  /* that server may be behind its hosts, and the agent takes no rules of it */
    int64_t down_ms;   /* loop time since which there has been no session */
    int64_t back_ms;   /* loop time at which the last outage has ended, or 0 */
    char problem[256]; /* why the session is down; "" while nothing has failed */
    char clock_skew[256]; /* a sentence about a skew that breaks certificates, or "" */
    bool is_registering;  /* no server has answered the last change of the services yet */
    char refusals[2048];  /* of its last answer: a line "NAMESPACE/NAME: why" for each */
    bool never_revoked;   /* with a refusal, the server has said that the host has lost no grant */
    uint64_t offers_sent; /* hellos and registrations */
    uint64_t offers_answered; /* offers_sent at the last answer */
    uint64_t offers_known;    /* offers_sent of the last one that the callers have */
    char late_caller[256];    /* a host that has not confirmed that one in time, or "" */
    char away_caller[256];    /* that host, or one that is cut off from the servers; or "" */
    uint64_t offers_complete; /* offers_known at the last answer without such a host */

    /* Send a message and release `body`. Without a session the message is lost. */
    void (*send)(struct uplink *u, struct buf *body);
    /* Start an HTTP request, with or without the host certificate. Returns NULL if no address of a
     * server is known yet. */
    struct fetch *(*call)(struct uplink *u, bool with_certificate, const char *method,
                          const char *path, struct str body, fetch_fn *done, void *arg);
    /* Reach a server by a new connection that capture treats like that of any program. Returns
     * NULL as `call` does. */
    struct fetch *(*probe)(struct uplink *u, fetch_fn *done, void *arg);
    /* Copy the known addresses of all servers and return their number. */
    size_t (*servers)(struct uplink *u, struct addr *out, size_t max);
    /* The same for the ports of etcd and those between the servers. May be NULL. */
    size_t (*store)(struct uplink *u, struct addr *out, size_t max);
};

/* `u` may be NULL. */
static inline bool uplink_is_up(const struct uplink *u)
{
    return u && u->is_up;
}

/* Do the agents of all other hosts have the services as they are now? `u` may be NULL. */
static inline bool uplink_callers_know(const struct uplink *u)
{
    return !u || (u->is_up && !u->is_registering && u->offers_known == u->offers_sent);
}

/* Explain a failed call. Clock skew shows up as a certificate that is not valid. */
static inline const char *uplink_cause(const struct uplink *u, const struct err *err)
{
    return err->code == ERR_DENIED && u->clock_skew[0] ? u->clock_skew : err->text;
}
