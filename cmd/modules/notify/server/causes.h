/* What makes weft status report NOT OK: incidents, and the problems of servers and hosts.
 *
 * Ownership: the causes are in the arena, and point into the response of /v1/status.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/format/node.h"

enum fact {
    /* The labels of Alertmanager's JSON. */
    FACT_NAME,
    FACT_MESH,
    FACT_SEVERITY,
    FACT_CODE,
    FACT_HOST,
    FACT_ZONE,
    FACT_SERVICE,
    /* Its annotations. */
    FACT_SUMMARY,
    FACT_DESCRIPTION,
    FACT_ACTION,
    FACT_REVISION, /* a cause may lack this and the next two */
    FACT_SINCE,
    FACT_UNTIL,
    /* Only an alert has these. */
    FACT_FINGERPRINT,
    FACT_GROUP, /* the same for the alerts that one message has announced */
    FACTS,
};

extern const char *const fact_names[FACTS];

struct cause {
    struct str facts[FACTS];
};

struct causes {
    struct map by_key; /* a key is short, and stays the same while figures change */
    /* What neither begins nor ends now: the keys of victims, and the hosts that report nothing. */
    struct map undecided;
    struct str revision; /* words about the latest */
};

struct causes causes_of(const struct node *status, struct arena *a);
void causes_done(struct causes *all);
bool facts_are_critical(const struct str facts[FACTS]);
