/* The agent's part of `weft deploy`.
 *
 * A deploy waits for its turn (server/deploy_turns.h). The instance then becomes the last
 * resort of its callers, and the calls that still arrive are held (proxy/upstream/hold.h) until it
 * is healthy again, or until the timeout. So a service with a single instance, and a host without a
 * server, need no special handling. The instance must then stay healthy, and serve its calls
 * (deploy_watch.h) for a time that begins when callers know of it. deploy_rules.c has all
 * transitions.
 *
 * A failed instance stays a last resort until its next deploy, `weft undrain`, or its removal.
 *
 * Flow:      the command line posts to the page /deploy several times a second. If it is killed
 *            before the command runs, the deploy ends; if later, the deploy continues as if the
 *            command had succeeded. A pipeline posts from several processes, so it has a lease,
 *            whose expiry is treated like a killed command line.
 * Ownership: it is the state of the module.
 * Threads:   the control thread.
 * Storage:   deploys.json, so that a deploy and its failure outlast a restart of the agent.
 */
#pragma once

#include "cmd/agent/config/module.h"
#include "cmd/agent/health/audit_queue.h"
#include "cmd/agent/local/page_input.h"

struct deploys;

extern const struct agent_module deploy_agent;
extern const struct page deploy_pages[];

/* What the state of a deploy means to the sender of a request. */
enum deploy_answer {
    DEPLOY_ANSWER_WAIT,
    DEPLOY_ANSWER_GO,  /* the command may run now, or it has run and the deploy has passed */
    DEPLOY_ANSWER_STOP /* the deploy is over, and has not passed */
};

/* Begin or continue the deploy of a request by `user`, and write its state as JSON. The request has
 * "id". The first also has "service", and may have "maxUnavailable", "deadlineMs", "timeoutMs",
 * "watchMs", "leaseMs" and "force". After the command it has "commandEnded", and
 * perhaps "commandFailure". A repeated request changes nothing. With `is_waiting`, the lease is
 * the timeout unless the request names one. */
int deploys_handle(struct deploys *all, const struct node *request, const struct audit_user *user,
                   bool is_waiting, struct buf *out, enum deploy_answer *answer,
                   struct err *err) MUST_USE;
/* Validate, once, a request whose response will be delayed. Its client looks only at the status, so
 * a mistyped member or a reused id must be rejected. */
int deploys_check_waiting(const struct deploys *all, const struct node *request,
                          struct err *err) MUST_USE;
