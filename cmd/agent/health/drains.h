/* Drains take services of this host out of use for maintenance, without failing a request.
 *
 *     telling -> closing -> drained, until drains_end() -> returning
 *
 * In `telling`, the server withdraws the endpoint from callers (health.h), and this agent refuses
 * the calls that can go to another instance without failing (withdrawals.h). In `closing`, it
 * refuses all calls by name, and connections are asked to end, with GOAWAY in HTTP/2 and
 * Connection: close in HTTP/1. Those that remain at the deadline are closed. In `returning`, the
 * service is withheld from callers only while it is not healthy. The drain stays listed until the
 * application is ready (readiness.h), for the commands that wait for that. An application that was
 * down before the drain gets only two seconds. No step needs a server.
 *
 * A drain also ends when its service leaves services.d. It is then `removed`: it has no effect, but
 * a script may still end it. The drain of a container or of Consul's API outlasts its service,
 * which goes with every stop of the program.
 *
 * Flow:      the pages /drain and /undrain and the server start and end drains. health.c calls
 *            drains_has().
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 * Storage:   drains are saved in drained.json, and survive a restart.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/schema/model.h"

struct agent_state;
struct audit_queue;
struct drains;
struct node;
struct problems;

#define DRAIN_DEADLINE_MS    30000 /* by default */
#define DRAIN_PROPAGATION_MS 1000  /* for the beginning or the end of a drain to reach callers */

struct drains *drains_new(struct agent_state *a);
void drains_free(struct drains *d);                       /* NULL is fine, here and below */
struct audit_queue *drains_audit(const struct drains *d); /* deploys use it too; not of NULL */
/* `service` is a name as in service_name.h. An empty one means every service and gateway of this
 * host, including later ones, and ends every drain. ERR_MISSING: this host has no such service, or
 * it is not drained. */
int drains_begin(struct drains *d, struct str service, int64_t deadline_ms,
                 struct err *err) MUST_USE;
/* Drain the host before its applications stop. It stays a last resort, because these may still
 * call each other. This drain is not saved, waits for no server, and closes no connection. It ends
 * as soon as no request is in progress. */
void drains_begin_shutdown(struct drains *d, int64_t deadline_ms);
bool drains_is_shutdown(const struct drains *d);
/* End a drain, or the failure of a deploy. It stays listed for a little longer than `wait_ms`. */
int drains_end(struct drains *d, struct str service, int64_t wait_ms, struct err *err) MUST_USE;
/* Make the service a last resort for a few seconds, or until its drain begins. Of two hosts that do
 * so before they look for another instance, at least one sees the other. */
void drains_announce(struct drains *d, struct str service);
bool drains_is_announced(const struct drains *d, const struct local_service *s);
/* Call this after the host's services have changed. */
void drains_follow_services(struct drains *d);
/* Replace the drains with the saved ones, after another process may have changed them. */
void drains_reload(struct drains *d);
/* Handle the message "drain" or "undrain". */
void drains_handle(struct drains *d, const struct node *msg, bool is_end);
bool drains_has(const struct drains *d, const struct local_service *s);
bool drains_is_told(const struct drains *d, const struct local_service *s); /* past `telling` */
bool drains_all(const struct drains *d);                                    /* the whole host */
size_t drains_count(const struct drains *d);
void drains_json(const struct drains *d, struct buf *out);        /* an array */
void drains_problems(const struct drains *d, struct problems *p); /* adds notes */
