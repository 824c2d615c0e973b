/* Sends one of the agent's pages to the server, for `weft report --host`.
 *
 * Flow:      the question is a message "requests" whose query has "page". The answer has one item,
 *            with "text", or with "error" and its "status".
 * Threads:   the control thread.
 * Limits:    a page must fit into one message.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/format/node.h"

struct agent_state;

bool pages_is_question(const struct node *msg);
void pages_answer(const struct agent_state *a, const struct node *msg, struct buf *out);
