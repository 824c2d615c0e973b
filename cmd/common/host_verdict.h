/* Whether a host is well, and why not.
 *
 * Flow:      the server judges each host from the other members of its object in the API, and adds
 *            the member `verdict`. The command line and the console show it.
 * Ownership: a condition is constant, or points into the host's object.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "mesh/format/node.h"

#define HOST_NEW_MS (15 * 60 * 1000)

enum host_reason {
    HOST_AWAY,    /* it is not connected; the next three may say more */
    HOST_UNKNOWN, /* it may be at a server that does not answer */
    HOST_AWAITED, /* the server has just started; also of a host that is still connecting */
    HOST_NEW,     /* it has joined within HOST_NEW_MS, and has no service */
    HOST_BEHIND,  /* it has not confirmed the newest revision, as all hosts for a moment */
    HOST_REFUSES_REVISION,
    HOST_REFUSED_SERVICES,
    HOST_REFUSED_LABELS,
    HOST_PROBLEMS,
    HOST_RIVAL, /* a second machine has its identity */
    HOST_REASONS,
};

struct host_verdict {
    /* "ok", "problem", "behind", "away", "awaited", "unknown", "retired", "off", or the state of
     * a host that is not active */
    struct str condition;
    bool is_well;     /* otherwise `weft status` exits with 1 */
    unsigned reasons; /* BIT(enum host_reason) */
};

/* Return the verdict that the server has sent with a host. */
struct host_verdict host_verdict_of(const struct node *host);
/* Judge a host, and give its object the member "verdict": {"well", "condition", "reasons"}. */
void host_verdict_add(struct node *host, int64_t now_ms, struct arena *a);
/* Is it an Envoy that has all of its revision but the listeners of "takenPorts"? */
bool host_refuses_only_ports(const struct node *host);
