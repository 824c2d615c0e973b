/* Warns when a change edits a traffic policy that the Service of a version has copied (versions.h).
 * One that adds TLS is refused, since calls through that Service would stay in plaintext.
 *
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/module.h"

int copies_check(struct change *x, enum server_change_step step);
