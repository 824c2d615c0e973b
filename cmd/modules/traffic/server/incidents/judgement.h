/* One evaluation of the traffic, which turns the counts into incidents.
 *
 * Flow:      findings.c and volumes.c detect anomalies, causes.c groups them under their root
 *            causes, the changes that came just before a cause are looked up, and incidents.c keeps
 *            the result.
 * Threads:   one at a time. It reads no clock and no socket.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/instance_changes.h"
#include "cmd/modules/traffic/server/incidents/incidents.h"

/* Return the last revision that came just before a finding and can explain it, as an object that is
 * output unchanged, or NULL. `w` shows which services call which. */
typedef const struct node *judgement_blame_fn(void *arg, const struct traffic_finding *f,
                                              const struct call_window *w, struct arena *a);
/* Report the findings that come from elsewhere than the counts. */
typedef void judgement_more_fn(void *arg, traffic_finding_fn *fn, void *fn_arg);

struct judgement {
    struct history *history;
    const struct roster *roster;
    const struct instance_changes *changes;
    struct incidents *incidents;
    judgement_blame_fn *blame; /* may be NULL */
    judgement_more_fn *more;   /* may be NULL */
    void *arg;
};

/* Evaluate the history at its current time, or at an earlier time whose calls were reported
 * late. */
void judgement_run(const struct judgement *j, int64_t at_ms);
