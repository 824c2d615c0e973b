/* Keeps one service, or one client of it, from taking all the connections that a worker has room
 * for (proxy/worker/admission.h).
 *
 * Flow:      the first half of the room is free for all. Connections beyond it are counted for
 *            their service and for their client there, and each count may reach a multiple of the
 *            room that is left. So some room always remains for others.
 * Threads:   the worker's.
 */
#pragma once

#include "mesh/base/base.h"

struct conn;
struct worker;

void shares_init(struct worker *w);
void shares_done(struct worker *w);

/* False: its service or its client has its share already. */
bool shares_enter(struct conn *c) MUST_USE;
void shares_leave(struct conn *c); /* harmless if it was not counted */
/* Is there room for such a connection to wait? */
bool shares_allow_waiting(const struct worker *w);
void shares_report_refusal(const struct conn *c);
/* The worker accepts no connection, and has no idle one to close. */
void shares_report_full(struct worker *w);
