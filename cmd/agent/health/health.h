/* Health checks of the services on this host. A service that fails is withdrawn: the agent
 * registers it again with the reason, and the server removes it from the endpoints of callers.
 * The agent also refuses calls to it (withdrawals.h).
 *
 * mesh/schema/instance_state.h has the states and their transitions. A service is withdrawn until
 * its first result, unless callers were using it when it got its check. If the check selects a
 * role (mesh/schema/role.h), a service that answers but fails it is a standby, which is not
 * reported as a problem. The holder of an exclusive role is not withdrawn while it runs but cannot
 * answer.
 *
 * Flow:      health_follow() runs after each change of services.d. probe.c runs the checks, and
 *            announce.c calls health_offer().
 * Ownership: the agent owns it. It copies what it needs of a service.
 * Threads:   the control thread.
 * Storage:   states are saved in health.json, so that a restart withdraws no healthy service.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/model.h"

struct agent_state;
struct drains;
struct health;
struct probe_tools;
struct problems;
struct promotion;

struct health *health_new(struct agent_state *a, struct drains *drains);
void health_free(struct health *h); /* NULL is fine, here and below */
void health_follow(struct health *h);
/* Take the saved states again, after another process may have changed them. */
void health_reload(struct health *h);
/* True if the first probes of a new check are in progress, and none has failed except for lack of a
 * role. Also true while a result waits to be published with others. */
bool health_is_deciding(const struct health *h);
/* What other checks need for their probes. It lives as long as `h`, which must not be NULL. */
const struct probe_tools *health_tools(const struct health *h);
/* Return why callers must not use the service, including a drain, or an empty text. */
struct str health_withdrawn(const struct health *h, const struct local_service *s);
/* Set `withdrawn` for a registration that is being written, and `is_refusing` if that only delays a
 * claim. Returns true, and sets `out`, if the check selects an exclusive role. */
bool health_offer(struct health *h, struct local_service *s, struct promotion *out);
bool health_is_standby(const struct health *h, const struct local_service *s);
/* Is its application known to be stopped, or to fail its check? A drain makes no difference. */
bool health_is_down(struct health *h, const struct local_service *s);
/* Did its last check fail by its timeout? The application may then only be busy. */
bool health_has_timed_out(const struct health *h, const struct local_service *s);
/* Return when the process that runs now was promoted to an exclusive role (role_run.h), or 0. */
int64_t health_promoted_ms(const struct health *h, const struct local_service *s);
/* The application has restarted, so it is not healthy until it passes its check again. */
void health_restart(struct health *h, const struct local_service *s);
/* Return why the service does not pass its check, and check it again soon; or an empty text. */
struct str health_hurry(struct health *h, const struct local_service *s);
/* Record a heartbeat of the application; `failure` is empty if it is healthy. ERR_MISSING: no
 * service of that name (service_name.h) has a heartbeat check. */
int health_beat(struct health *h, struct str name, struct str failure, struct err *err) MUST_USE;

/* Write the member "health", if the service has a check. Its output may contain a password. */
void health_json(const struct health *h, const struct local_service *s, bool with_output,
                 struct json_writer *json);
void health_problems(const struct health *h, struct problems *p);
void health_metrics(const struct health *h, struct buf *out);
