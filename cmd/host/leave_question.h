/* The question of weft leave before it takes the last instance of a service that is in use. */
#pragma once

#include "cmd/cli/command.h"
#include "mesh/format/node.h"

/* `preview` is the server's answer to a dry run. Warn of each such service. At a terminal, ask
 * whether to go on; a script is never asked. ERR_CONFLICT: the answer was no. */
int leave_question_ask(const struct args *a, const struct node *preview, struct arena *arena,
                       struct err *err) MUST_USE;
