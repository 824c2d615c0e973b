/* Tells one loop of the process that another thread has changed something that it reports, so that
 * it need not look every second.
 *
 * Flow:      the reader watches news_fd(), and calls news_await() before it reads the state. The
 *            first news_announce() after that makes the descriptor readable.
 * Threads:   any announces, after it has made its change. Without a reader that costs one atomic
 *            operation.
 */
#pragma once

void news_announce(void);

/* Returns the descriptor, which lasts as long as the process; or -1. */
int news_fd(void);
/* Empties the descriptor, and has the next change announced. */
void news_await(void);
