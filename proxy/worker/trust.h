/* Whether the peer of an open connection is still trusted (docs/explanations/threat-model.md).
 *
 * Flow:      the owner of a connection reviews it when it is established, and whenever
 *            trust_is_due. A peer that a new handshake would refuse is lost, and its connection is
 *            cut. Shortly before `ends_ms` the owner drains HTTP, and after it no request begins.
 * The mesh:  certificates are renewed every few hours, which an open session does not show. So the
 *            expiry of a mesh peer's certificate ends only new requests. A stream ends when this
 *            host's current certificate expires: a host that cannot renew may have missed an
 *            ejection, and one that can has been told of it.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/worker/worker.h"

#define TRUST_NOTICE_MS 10000 /* for which HTTP is drained before requests are refused */

struct tls;

/* It starts zeroed, which is due. */
struct trust {
    uint64_t changes;   /* the worker's trust_changes at the last review */
    int64_t ends_ms;    /* wall clock; INT64_MAX: never */
    int64_t doubted_ms; /* since when the rules would not repeat the handshake; 0: they would */
};

static inline bool trust_is_ending(const struct worker *w, const struct trust *t)
{
    return loop_wall_ms(w->loop) >= t->ends_ms - TRUST_NOTICE_MS;
}

static inline bool trust_has_nearly_ended(const struct worker *w, const struct trust *t)
{
    return loop_wall_ms(w->loop) >= t->ends_ms - TRUST_NOTICE_MS / 2;
}

static inline bool trust_has_ended(const struct worker *w, const struct trust *t)
{
    return loop_wall_ms(w->loop) > t->ends_ms;
}

static inline bool trust_is_due(const struct worker *w, const struct trust *t)
{
    return t->changes != w->trust_changes || trust_is_ending(w, t);
}

/* These return false if the peer is lost. `tls` is NULL for plaintext. `now` is the listener or the
 * cluster that a new connection would have, or NULL. */
bool trust_review_client(struct worker *w, struct trust *t, struct tls *tls,
                         const struct listener *now);
bool trust_review_server(struct worker *w, struct trust *t, struct tls *tls,
                         const struct cluster *now);
