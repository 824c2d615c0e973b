/* The command that somebody probably meant by words that are none.
 *
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/arena.h"

/* Return a command line such as "weft get hosts", or NULL. `argc` is at least 1. */
const char *suggest_command(int argc, char *const *argv, struct arena *a);

struct args;
/* The same for a command that has got too many arguments, or too few. */
const char *suggest_for_arguments(const struct args *given, struct arena *a);
