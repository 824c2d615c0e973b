/* The policies of a host that reports a port which it cannot close. A command that has stored one
 * of them fails (cmd/operation/change_wait.h).
 *
 * Threads:   the server's loop.
 */
#pragma once

struct api_call;
struct json_writer;
struct node;
struct registry_host;

/* Write the member "exposure" if `state` has such a problem. */
void bypassed_policies_write(struct api_call *c, const struct registry_host *h,
                             const struct node *state, struct json_writer *w);
