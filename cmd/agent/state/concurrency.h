/* The number of worker threads that ProxyConfigs ask for. Workers start before any rule is read, so
 * the number is kept in a file of the state directory for the next start.
 *
 * Errors:    a file that cannot be written is a problem; one that cannot be read counts as absent.
 * Threads:   the control thread.
 */
#pragma once

#include <stdint.h>

#include "cmd/agent/config/settings.h"

struct problem;

struct concurrency {
    unsigned running;
    uint32_t stored;        /* as telemetry_set.concurrency */
    struct problem *report; /* a note that a restart is due, or the problem */
};

/* Returns the number of workers to start. `workers` of agent.ini takes precedence. */
unsigned concurrency_open(struct concurrency *c, const struct agent_settings *s);
/* `wanted` is telemetry_set.concurrency of the snapshot in force. */
void concurrency_follow(struct concurrency *c, const struct agent_settings *s, uint32_t wanted);
void concurrency_done(struct concurrency *c);
