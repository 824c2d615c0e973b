/* Tells the agent's periodic check whether links, addresses, routes or routing rules have changed,
 * so that it lists them only then.
 *
 * Flow:      the kernel's events queue in a socket, which wakes nobody. A full queue counts as a
 *            change, and so does the lack of a socket. Because a listing can fail, each change is
 *            reported twice, and one is reported every NETWORK_REVIEW_MS in any case.
 * Threads:   the control thread.
 */
#pragma once

#include <stdbool.h>
#include <stdint.h>

#define NETWORK_REVIEW_MS 300000

struct network_changes;

struct network_changes *network_changes_new(void);
void network_changes_free(struct network_changes *c); /* NULL is fine */

/* Returns true if the network may have changed since the last call. */
bool network_changes_take(struct network_changes *c, int64_t now_ms);
