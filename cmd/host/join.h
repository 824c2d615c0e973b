/* `weft join`. */
#pragma once

#include "cmd/cli/command.h"

int join_run(const struct args *a);

struct arena;
struct buf;

/* Get a token that somebody else has signed. `out` starts zeroed, and is passed again for a new one. ERR_IO: try again later. */
typedef int join_token_fn(const struct args *a, struct buf *out, struct err *err);
/* Join at the address of the mesh, with such a token instead of a join token. Returns an exit code. */
int join_by_provider(const struct args *a, const char *provider, join_token_fn *read);

int join_open_state(const struct args *a, struct err *err); /* the state folder; the process acts as its owner from here on */
int join_refused(unsigned status, struct str answer, struct arena *a, struct err *err); /* the server said no: its own words; -1 */
