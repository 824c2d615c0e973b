/* The callers. On each route that is in use, one makes short calls and one keeps a stream open. */
#pragma once

#include "test/sim/model.h"

void callers_start(void);
/* Calls are frequent for at least this time. Otherwise they are fewer, to save CPU time. */
void callers_hurry(int64_t ms);
/* While they are rare, nothing hurries them, and streams are rare too. */
void callers_set_rare(bool is_rare);
bool callers_are_rare(void);
/* Call at once on the routes that the last operation has changed. */
void callers_try_new(void);
/* Does the client get an address for this name? */
bool callers_resolve(const char *name);
/* No call begins for this time from now. */
void callers_rest(int64_t ms);
