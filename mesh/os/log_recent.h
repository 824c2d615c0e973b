/* The last lines of this process's log, for a bug report.
 *
 * Threads:   any. A line is left out while another thread is here, so that logging never waits,
 *            not even in a child that was forked at that moment.
 * Limits:    LOG_RECENT_BYTES.
 */
#pragma once

#include "mesh/base/buf.h"

#define LOG_RECENT_BYTES (64u << 10)

void log_recent_add(struct str line);   /* with its newline */
void log_recent_write(struct buf *out); /* whole lines, the oldest first */
