/* Holds calls and streams against the promises of the model.
 *
 * A promise that an operation leaves unchanged binds throughout, so no call may fail during a move
 * or a deploy. A new one binds when the operation has ended. While there is a fault, and for
 * JUDGE_RECOVERY_MS after the last, a new promise waits unless callers can follow the change
 * without a server. A call counts if its promise has bound from its start to its end.
 */
#pragma once

#include "test/sim/model.h"

#define JUDGE_RECOVERY_MS 45000
#define JUDGE_STREAM_MS   46000 /* that a refused stream may live, with a second for the push */
#define ROUTES            (CALLER_STRANGER * SERVICES + WEB_HOSTS * APPLICATIONS * PORTS)

struct route judge_route(unsigned index);
enum outcome judge_outcome(unsigned route);

/* Call this when the model has changed, and before the mesh does. */
void judge_follow(void);
void judge_end_operation(void);
/* Is there no fault, and has the mesh had its time to recover? */
bool judge_is_settled(void);
/* Is the client's promise of this application that it is served, and is there no excuse? */
bool judge_expects_service(enum service_id application);
/* Has the last operation ended with a change of the promise, which binds at once? */
bool judge_is_new(unsigned route);
/* All new promises wait until the mesh is settled, because callers may lack a change. */
void judge_await_server(void);
/* Until then, registrations may wait for their allowance. Only Consul's lists depend on them. */
void judge_note_pacing(int64_t until_ms);
/* Calls to an application may fail for this time, or for NEVER until it is called again. */
void judge_excuse(enum service_id application, int64_t ms);
/* They may fail until the operation has ended, and then count as new promises. */
void judge_suspend(enum service_id application);
/* An instance gets this name. Its policies apply to calls by the former one that still arrive. */
void judge_rename(enum service_id name);
/* judge_follow() for health, drains and roles, which most callers follow without a server. */
void judge_follow_health(enum service_id application);
/* Give failed calls this kind of finding, until the operation ends. */
void judge_blame(enum service_id application, const char *kind);

/* `status` is that of HTTP, or 0 without a response. */
void judge_call(unsigned route, int64_t began_ms, int status);
void judge_arrival(unsigned route, int64_t began_ms);
void judge_stream_data(unsigned route, int64_t began_ms);
void judge_stream_end(unsigned route);
/* When a call has last failed or been refused, or a stream has been cut, or 0. */
int64_t judge_failure_ms(void);
/* Has a member that is allowed to call got only failures for some time, and until now? */
bool judge_sees_outage(void);
