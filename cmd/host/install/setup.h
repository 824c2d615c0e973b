/* `weft agent setup`: the part of cmd/agent/host/host_setup.h that runs as root. */
#pragma once

#include "cmd/cli/command.h"

int setup_run(const struct args *a);
/* Make a change, if the process is root. Returns an exit code. */
int setup_as_root(int (*change)(struct err *err));
int setup_reload_units(struct err *err) MUST_USE; /* if systemd runs */

/* Remove weft's rules from the saved firewalls, and name each file on standard error. *removed
 * becomes true if there was one. */
int setup_clean_saved_rules(bool *removed, struct err *err) MUST_USE;
