/* What has lately happened to the instances of services: starts, restarts, stops and new labels.
 *
 * Flow:      each round compares the roster with the one before, so a change is known to have
 *            happened between two rounds. A server that starts knows of none. The restart of a
 *            container that has its own network is not seen.
 * Ownership: texts are copied.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/findings.h"
#include "cmd/modules/traffic/server/history/roster.h"

#define CHANGE_BEFORE_MS 120000 /* an earlier change is not blamed */
#define RESTART_MS       90000  /* an instance may be down this long if no call fails */

struct instance_changes {
    struct map instances;
    int64_t reviewed_ms; /* 0: never */
};

void instance_changes_init(struct instance_changes *all);
void instance_changes_done(struct instance_changes *all);
void instance_changes_review(struct instance_changes *all, const struct roster *r, int64_t now_ms);
/* Has an instance served within RESTART_MS? `name` is as in struct roster_instance. */
bool instance_changes_has_served(const struct instance_changes *all, const struct party *service,
                                 struct str host, struct str name);
/* Return the time until which an instance may have been drained, or 0. */
int64_t instance_changes_drained_ms(const struct instance_changes *all, const struct party *service,
                                    struct str host, struct str name, struct arena *a);
/* Return the last change that came just before a finding and can explain it, as {"time",
 * "instance", "summary"}, or NULL. */
const struct node *instance_changes_find(const struct instance_changes *all,
                                         const struct traffic_finding *f, struct arena *a);
