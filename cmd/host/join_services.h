/* `weft join --service` and `--gateway`: what a host offers from the start, as files of services.d.
 * They are checked before the token is spent, and written after the host has joined. */
#pragma once

#include "cmd/cli/command.h"

struct arena;

/* The files to write. A service that the host has already needs none. */
struct join_services {
    const char *folder;
    struct {
        const char *path;
        struct str text;
    } files[ARGS_MAX];
    size_t count;
};

/* Refuse what the agent would refuse at its start. `state_dir` is the agent's own folder. */
int join_services_plan(const struct args *a, const char *state_dir, struct arena *arena,
                       struct join_services *out, struct err *err) MUST_USE;
int join_services_write(const struct join_services *s, struct err *err) MUST_USE;
