/* Decides whether the change of a document can explain a finding: whether it changes the
 * configuration that is sent to the service, or to the callers of its bad calls.
 *
 * Rules count if they name the service or what it calls, and apply to these callers. Policies count
 * if they select the service or a gateway in front of it. Telemetry never counts.
 *
 * Ownership: everything is allocated in the caller's arena. Workloads are borrowed.
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/traffic/server/history/party.h"
#include "mesh/schema/model.h"

struct relevance {
    const struct catalog *catalog;
    struct arena *arena;
    struct party service;
    struct relevant_host *hosts; /* the service, and then what it calls */
    struct relevant_workload *workloads;
};

void relevance_init(struct relevance *c, const struct catalog *all, const struct party *service,
                    struct arena *a);
/* Add a workload if it belongs to the service. */
void relevance_offer(struct relevance *c, const struct local_service *workload);
void relevance_add_caller(struct relevance *c,
                          const struct local_service *workload); /* it is copied */
void relevance_add_host(struct relevance *c, const struct party *callee);

/* Does the change of a document concern the finding? Both texts are stored JSON, or empty. */
bool relevance_of_change(const struct relevance *c, struct str before, struct str after);
/* Does a stored document name this Credential, in a way that concerns the finding? */
bool relevance_uses_credential(const struct relevance *c, struct str json, struct str name);
