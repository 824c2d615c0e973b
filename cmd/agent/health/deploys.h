/* The agent's part of `weft deploy`.
 *
 *     waiting -> telling -> finishing -> running -> starting -> watching -> ended
 *                                           '----------'-----------'-----> failed
 *
 * A deploy waits for its turn (cmd/server/hosts/deploy_turns.h). The instance then becomes the last
 * resort of its callers, and the calls that still arrive are held (proxy/upstream/hold.h). So an
 * only instance, the only one of a subset, and a host without a server need no rule of their own.
 * When the requests in progress have finished, the command line runs the command. Once the
 * application is ready (readiness.h), it gets its calls again and is watched (deploy_watch.h).
 *
 * A failed instance stays a last resort, and is drained if another can replace it. The next deploy
 * of it, or `weft undrain`, ends that.
 *
 * Flow:      the command line posts to the page /deploy several times a second. If it is killed, a
 *            waiting deploy ends, and any other goes on as if the command had succeeded.
 * Ownership: agent_state.deploys. All functions but deploys_handle() accept NULL.
 * Threads:   the control thread.
 * Storage:   deploys.json, so that a deploy and its failure outlast a restart of the agent.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/schema/model.h"

struct agent_state;
struct drains;
struct node;
struct problems;

struct deploys *deploys_new(struct agent_state *a, struct drains *drains);
void deploys_free(struct deploys *all);
/* Replace the deploys with the saved ones, after another process may have changed them. */
void deploys_reload(struct deploys *all);

/* Begin or continue the deploy of a request by the process `pid`, and write its state as JSON. The
 * request has "id". The first also has "service", "maxUnavailable", "deadlineMs", "timeoutMs",
 * "watchMs" and "force". After the command it has "commandEnded", and perhaps "commandFailure". */
int deploys_handle(struct deploys *all, const struct node *request, int64_t pid, struct buf *out,
                   struct err *err) MUST_USE;
/* End the failed deploys of a service, or of all if it is empty. False: there is none. */
bool deploys_accept(struct deploys *all, struct str service);

/* Are its calls held, so that its health does not matter to callers? */
bool deploys_hold(const struct deploys *all, const struct local_service *s);
/* Are callers to use it only as a last resort? */
bool deploys_set_aside(const struct deploys *all, const struct local_service *s);
void deploys_problems(const struct deploys *all, struct problems *p);
