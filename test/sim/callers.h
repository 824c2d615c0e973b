/* The callers. On each route that is in use, one makes short calls and one keeps a stream open. */
#pragma once

#include <stdint.h>

void callers_start(void);
/* Calls are frequent for at least this time. Otherwise they are rare, to save CPU time. */
void callers_hurry(int64_t ms);
/* No call begins for this time from now. */
void callers_rest(int64_t ms);
