/* Keeps a worker's buffers within its budget (proxy/wire/budget.h), by ending the connections and
 * requests that hold most and do not move.
 *
 * Flow:      the task runs when the budget is tight or full, or memory is short. It samples the
 *            progress of everything that holds buffers. If memory must be freed, it resets the
 *            largest holders that are stalled; moving ones only if reading has stood still for a
 *            while. What holds no buffer, such as an idle session, is never ended.
 * Threads:   the worker's.
 */
#pragma once

struct worker;

void pressure_init(struct worker *w);
void pressure_close(struct worker *w);
void pressure_done(struct worker *w);
