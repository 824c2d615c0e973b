/* The callers. On each route that is in use, one makes short calls and one keeps a stream open. */
#pragma once

#include "test/sim/model.h"

void callers_start(void);
/* Calls are frequent for at least this time. Otherwise they are rare, to save CPU time. */
void callers_hurry(int64_t ms);
/* While they are rare, nothing hurries them, and streams are rare too. */
void callers_set_rare(bool is_rare);
bool callers_are_rare(void);
/* Try the promises that the last operation has made, at once. */
void callers_try_new(void);
/* No call begins for this time from now. */
void callers_rest(int64_t ms);
