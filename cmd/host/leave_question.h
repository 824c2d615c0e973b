/* What weft leave says first: the services that will refuse this host, and the question before it
 * takes the last instance of a service that is in use. */
#pragma once

#include "cmd/cli/command.h"
#include "mesh/format/node.h"

/* Return the agent's counts of the last hour, or NULL. Unlike the server, it also knows calls in
 * plaintext, open connections and the calls of the last seconds. */
const struct node *leave_question_counts(const struct args *a, struct arena *arena);
/* Return the body of the dry run, which names the services that this host has called. */
struct str leave_question_body(const struct node *counts, struct arena *arena);

/* `preview` is the server's answer to a dry run. Warn of each such service. At a terminal, ask
 * whether to go on; a script is never asked. ERR_CONFLICT: the answer was no. */
int leave_question_ask(const struct args *a, const struct node *preview, const struct node *counts,
                       struct arena *arena, struct err *err) MUST_USE;
