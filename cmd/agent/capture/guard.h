/* The guard over a reboot: which ports are guarded is on the disk, so that they can be closed before
 * the network is up and long before an agent serves.
 *
 * Flow:      agent.c stores it with every plan; weft-guard-boot.service runs `weft agent guard`,
 *            which does as an agent that captures nothing but these ports and dies: the guard
 *            stays.
 * Errors:    struct err.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

struct problem;
struct state_dir;

struct guard_time {
    int64_t wall_ms;
    int64_t running_ms; /* since this agent's first plan */
};

/* Into guard.json, if it does not say so yet. Its member "strict" lists all guarded ports,
 * and "containers" the networks and ports of guarded containers. With `expects_containers`, those
 * of stopped containers stay for a week, so call it now and then also with an unchanged plan.
 * `problem` is raised while those of running containers do not all fit. A failure is handled as
 * state_file.h describes. */
void guard_store(struct state_dir *files, const struct capture_plan *p, struct guard_time now,
                 struct problem **problem);

/* The mask for a host whose agent.ini has none. guard.json tells whether the host has used the old
 * default: releases up to 0.3.0 write it without the member "markMask". */
uint32_t guard_default_mask(const char *dir);

/* The ports to close if guard.json may lack some. `list` returns their count, at most `max`. */
struct guard_fallback {
    size_t (*list)(void *arg, uint16_t *ports, size_t max);
    void *arg;
};

/* Put up what DIR/guard.json says; nothing with capture off, or on a host that has never had a
 * configuration. `plan` comes from capture_plan_init, with the agent's ports, and takes the count of
 * the ports that are closed. ERR_CONFLICT: an agent is alive, nothing is touched. If the file is
 * missing, damaged, unreadable or outdated, the ports of `fallback` are closed too, and the call
 * fails with a message that says so. */
int guard_restore(const char *dir, enum capture_mode mode, const struct guard_fallback *fallback,
                  struct capture_plan *plan, struct err *err) MUST_USE;
