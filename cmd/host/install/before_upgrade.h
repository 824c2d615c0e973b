/* Runs systemd/debian/before-upgrade.sh, by which the packages refuse an upgrade that is not
 * prepared. The script is built into the program.
 *
 * Threads:   commands only; it waits for the script.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

/* What the script examines. It finds out what is NULL. */
struct before_upgrade {
    const char *program; /* a weft that can ask the server */
    const char *release; /* that runs on this machine; NULL: that of the program */
    const char *socket;  /* of the server */
};

/* Store the lines that say why this release must not be installed yet. They are empty if it may. */
int before_upgrade_check(const struct before_upgrade *b, struct arena *a, struct str *refusal,
                         struct err *err) MUST_USE;
