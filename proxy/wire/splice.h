/* Bytes from one plaintext socket to another, without a copy (splice(2)).
 *
 * Ownership: the pipe is empty between calls, so all connections of a thread share one.
 * Threads:   the loop's.
 */
#pragma once

#include "proxy/wire/io.h"

/* Starts zeroed, and is opened by its first use. */
struct splice_pipe {
    int fds[2];
    bool is_open;
};

/* Moves at most `max` bytes, and returns how many. What `to` does not take at once is left pending
 * there. After 0 call io_read, which reports an end or a failure, and works where this cannot. */
size_t splice_move(struct splice_pipe *p, struct io *from, struct io *to, size_t max);
void splice_close(struct splice_pipe *p);
