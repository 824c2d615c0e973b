/* Writes a daemon's log lines without depending on their reader, such as a journal that stalls.
 *
 * Flow:      a line waits LOG_OUTPUT_WAIT_MS for room. If there is none, it is dropped, and so are
 *            further ones, without waiting, until there is room again.
 * Errors:    a dropped line is counted, and raises the problem `log-lost`.
 * Threads:   any.
 */
#pragma once

#include "mesh/base/str.h"

#define LOG_OUTPUT_WAIT_MS 200

/* `line` has at most PIPE_BUF bytes, or is one datagram. False: the descriptor gives an error. */
bool log_output_write(int fd, bool is_datagram, struct str line);

/* The number of lines that this process has dropped. */
uint64_t log_output_dropped(void);

/* Return true if standard error goes to the journal. */
bool log_output_is_journal(void);
