/* What makes weft status report NOT OK, as a list: incidents, and the problems of servers and
 * hosts.
 *
 * Ownership: everything is in the arena, or points into the response of /v1/status.
 * Threads:   any; the function is pure.
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/format/node.h"

/* Those before FACT_SUMMARY are the labels of an alert, and the others its annotations. */
enum fact {
    FACT_NAME,
    FACT_CODE,
    FACT_HOST,
    FACT_ZONE,
    FACT_SERVICE,
    FACT_SUMMARY,
    FACT_DESCRIPTION,
    FACT_REVISION,
    FACT_ACTION,
    FACTS,
};

extern const char *const fact_names[FACTS];

struct cause {
    struct str key; /* it stays the same while figures change */
    struct str facts[FACTS];
    int64_t since_ms; /* 0: unknown */
    bool is_critical;
    bool is_victim; /* another cause explains it */
    struct cause *next;
};

struct causes {
    struct cause *first;
    struct map silent_hosts; /* the names of those whose problems are unknown */
};

/* The caller ends `silent_hosts`. */
struct causes causes_of(const struct node *status, struct arena *a);
