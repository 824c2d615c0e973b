/* How a command or an operation ends. The codes are one set for every command and output format. */
#pragma once

#include "mesh/base/err.h"

enum exit_code {
    EXIT_DONE = 0,
    EXIT_FINDINGS = 1, /* findings, or a difference */
    EXIT_USAGE = 2,
    EXIT_UNREACHABLE = 3, /* no server */
    EXIT_REFUSED = 4,     /* by validation */
    EXIT_CONFLICT = 5,
    EXIT_DENIED = 6,
    EXIT_NOT_FOUND = 7,
    EXIT_TIMEOUT = 8,
    EXIT_COMMAND_FAILED = 9, /* these three end a deploy */
    EXIT_UNHEALTHY = 10,
    EXIT_CALLS_FAIL = 11,
};

int command_exit_code(const struct err *err);
/* Print every finding to standard error, one a line; the first becomes the err. Returns -1. */
struct findings;
int command_findings(const struct findings *f, struct err *err);
