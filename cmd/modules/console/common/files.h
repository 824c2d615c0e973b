/* The files of the page, in page/, which the Makefile builds into the program. They are
 * texts in a read-only section, so a process that serves none has none in memory. */
#pragma once

#include "mesh/base/str.h"

struct console_file {
    struct str text;
    const char *media_type;
};

/* `name` is the path below that folder. */
bool console_file_find(struct str name, struct console_file *out);
