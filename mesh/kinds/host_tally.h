/* Amounts by host name or wildcard, summed over those that overlap a host. A wildcard is '*' and
 * any end. Case counts.
 *
 * Ownership: a cleared tally is empty; host_tally_done() frees it. It borrows the hosts.
 * Limits:    no call searches the hosts. The first wildcard that is given to
 *            host_tally_overlapping() after an addition sorts them.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/map.h"

#define HOST_TALLY_LENGTHS 256u

struct host_tally {
    struct arena arena;
    struct map names, wildcards;      /* the amounts; the latter by their ends */
    bool has_end[HOST_TALLY_LENGTHS]; /* by length; longer ones wrap around */
    struct tallied *all;
    size_t count, cap;
    bool is_sorted;
};

void host_tally_add(struct host_tally *t, struct str host, double amount);
/* The sum for the host itself and the wildcards that cover it. */
double host_tally_covering(const struct host_tally *t, struct str host);
/* The same, and if it is a wildcard also for the hosts that it covers. */
double host_tally_overlapping(struct host_tally *t, struct str host);
void host_tally_done(struct host_tally *t);
