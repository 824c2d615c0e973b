/* Chooses one of the instances that claim an exclusive role (mesh/schema/role.h).
 *
 * Two claim it when a failover has not demoted the former primary yet, or when that one returns
 * with its old data. So each registration has a term, and the highest term wins. An instance gets
 * a new one when its agent reports a promotion, or when no other claims the role. One that returns
 * beside the holder keeps its old term, and a standby has none. An instance whose host is away
 * loses to all others.
 *
 * The term of a promotion is its time, so reporting it again changes nothing, and those that happen
 * while no server is up are ordered by the hosts' clocks. A recent one is the last whatever the
 * clocks say. Callers get the terms, and compare them with the promotions that they learn of
 * without a server (proxy/upstream/health/withdrawn.h). */
#pragma once

#include "mesh/schema/model.h"

/* A process that was a standby has begun to pass its check. */
struct promotion {
    int64_t at_ms; /* by the wall clock of its host; 0: there was none */
    bool is_recent;
};

struct role_claim {
    uint64_t term, highest_term; /* its own so far, and that of the other instances */
    struct promotion promotion;
    bool has_rival; /* another instance claims the role, and its host is present */
};

/* Describe a promotion at `at_ms`, or none for 0, for a registration that is sent now. */
struct promotion role_holder_promotion(int64_t at_ms, int64_t wall_ms);
/* Return the term of an instance that passes its check. */
uint64_t role_holder_term(const struct role_claim *c);
/* Withdraw the instances of the service that lose. */
void role_holder_choose(const struct service *s);
