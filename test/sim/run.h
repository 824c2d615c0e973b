/* Runs histories, each in a child process with a temporary folder. The result is in `report`. */
#pragma once

#include "test/sim/history.h"

/* A crash or an endless loop is a finding of the kind "crash". */
void run_history(const struct history *h, bool prints_trace);
/* Remove steps from the history of the last run, as long as it has a finding of this kind. A race
 * may need another seed afterwards. `report` is then that of the result. */
void run_shrink(struct history *h, const char *kind);
double run_cpu_seconds(void); /* of all runs so far */
