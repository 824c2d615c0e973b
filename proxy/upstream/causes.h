/* Why an endpoint is avoided now. Picks, `weft explain`, /clusters and the status of a host all ask
 * here.
 *
 * Threads:   any.
 */
#pragma once

#include "mesh/base/base.h"

struct cluster_view;
struct endpoint_block;

/* The members of a set of causes. */
enum endpoint_cause {
    CAUSE_EJECTED = 1 << 0,  /* by outlier detection */
    CAUSE_LOST = 1 << 1,     /* its host did not respond */
    CAUSE_SUSPECT = 1 << 2,  /* its host did not respond at another port */
    CAUSE_AWAY = 1 << 3,     /* its neighbours report that its host is down */
    CAUSE_REFUSING = 1 << 4, /* a connection to it failed a short time ago */
    CAUSE_HANGING = 1 << 5,  /* its last calls were given up */
    CAUSE_FAILING = 1 << 6,  /* more of its calls fail than at its peers */
    CAUSE_SLOW = 1 << 7,     /* more of its calls are late than at its peers */
    CAUSE_MARKED = 1 << 8,   /* the servers have marked it as failing */
};

#define CAUSES_UNREACHABLE (CAUSE_LOST | CAUSE_SUSPECT)
/* The endpoint is used only where no other can be. */
#define CAUSES_LAST (CAUSES_UNREACHABLE | CAUSE_AWAY | CAUSE_REFUSING | CAUSE_HANGING)
/* The adaptive balancer gives the endpoint fewer calls. */
#define CAUSES_ADAPTIVE (CAUSE_FAILING | CAUSE_SLOW | CAUSE_MARKED)

/* Return the set of causes, which is 0 for an endpoint that gets its share. */
unsigned endpoint_causes(const struct endpoint_block *b, int64_t now_ms);
/* Return those that count for endpoint `i` of a view. A hash does not move keys from a suspect. */
unsigned endpoint_causes_in(const struct cluster_view *v, size_t i, int64_t now_ms);
/* When does the first of its causes expire? INT64_MAX: none ends by time alone. */
int64_t endpoint_causes_expiry_ms(const struct endpoint_block *b, int64_t now_ms);
