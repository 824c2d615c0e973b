/* The findings of kind "avoided": instances that get hardly any calls, because they fail.
 *
 * Avoidance hides a broken instance from the other findings, which need a share of failed calls. So
 * every instance that the servers have marked as failing (marking.h) is reported. For other
 * instances, the server asks the agents whose attempts failed there which endpoints they avoid
 * (proxy/upstream/health/avoided.h). Their answer counts only while the counts of all callers
 * agree with it.
 *
 * Ownership: a finding is valid during the callback.
 * Threads:   pure, any.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/findings.h"
#include "cmd/modules/traffic/server/history/tries.h"
#include "store/records/mark_rows.h"

#define AVOIDANCE_LASTING_MS 10000 /* avoidance for a shorter time is not reported */

/* What one agent has answered about one endpoint. */
struct avoidance {
    struct str host; /* the host that avoids the endpoint */
    struct str ns, service;
    struct str endpoint, endpoint_host; /* ADDRESS:PORT, and the name of the host there */
    int64_t since_ms;
};

/* Add the names of the hosts that are worth asking as keys to `hosts`. */
void avoidance_choose_hosts(const struct tries *t, struct map *hosts);
/* Read an item of an answer, except for its service. Returns false unless the endpoint is avoided
 * as failing, and has been for AVOIDANCE_LASTING_MS. */
bool avoidance_read(const struct node *item, int64_t now_ms, struct arena *a,
                    struct avoidance *out);

void avoidance_report_marks(const struct mark_row *rows, size_t count, int64_t now_ms,
                            traffic_finding_fn *fn, void *arg);
void avoidance_report_answers(const struct tries *t, const struct avoidance *all, size_t count,
                              traffic_finding_fn *fn, void *arg);
