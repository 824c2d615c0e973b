/* The names of this host's services that do not serve, and whose calls are refused for that.
 *
 * Flow:      cmd/agent/health/withdrawals.c fills the table. A new connection is refused in answer
 *            to its ClientHello, so no byte of a call has been sent. Kept HTTP connections end
 *            after their requests. The caller's side is proxy/upstream/health/withdrawn.h.
 * Callers:   a call by name has the name in its SNI. A caller that offers ALPN_REFUSE_WITHDRAWN
 *            asks to be refused, and goes on to another instance without a loss. Others may be
 *            unable to, or may want an unhealthy instance because of minHealthPercent.
 * Roles:     a probe that offers ALPN_PROMOTION, and is not refused, is told when the instance was
 *            promoted to an exclusive role.
 * Threads:   the control thread writes, and workers read without a lock. A connection that slips
 *            through a change is ended by the next proxy_review_refusals() or proxy_end_named().
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/limits.h"
#include "mesh/base/str.h"

/* Each level includes those before it. */
enum refusal {
    REFUSE_NOTHING,
    REFUSE_KEEPING, /* kept HTTP connections end */
    REFUSE_ASKING,  /* callers that ask for it are refused */
    REFUSE_TCP,     /* the TCP connections of other callers are closed */
    REFUSE_ALL,
};

#define REFUSALS_MAX (2 * LIMIT_SERVICES_PER_HOST)

struct refusals_promotion {
    atomic_ullong key; /* 0: the slot is free */
    atomic_llong at_ms;
};

struct refusals {
    atomic_ullong entries[REFUSALS_MAX]; /* each is a key plus an enum refusal */
    atomic_size_t count;
    struct refusals_promotion promotions[LIMIT_SERVICES_PER_HOST]; /* by the service's index */
};

/* An empty `fqdn` stands for all names at the port. */
uint64_t refusals_key(uint16_t port, struct str fqdn);
void refusals_set(struct refusals *r, const uint64_t *entries, size_t count);
/* What applies to a connection with this server name. Nothing does to a call by address. */
enum refusal refusals_find(const struct refusals *r, uint16_t port, struct str sni);
/* Is a new connection refused? */
bool refusals_refuse(const struct refusals *r, uint16_t port, struct str sni, bool is_asked);
void refusals_set_promotion(struct refusals *r, size_t index, uint64_t key, int64_t at_ms);
/* Return when the instance with this server name was promoted, by the wall clock, or 0. */
int64_t refusals_find_promotion(const struct refusals *r, uint16_t port, struct str sni);
/* Return the service that a connection was made to, or nothing for a call by address. */
struct str refusals_called_name(struct str sni);
