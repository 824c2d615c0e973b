/* weft publish after its change: wait until the site answers, or say why it does not.
 *
 * Flow:      the gateways get the revision, the server orders the certificate, and then each
 *            gateway is sent a HEAD request for each path. One that cannot be reached from here
 *            is taken to serve, because the command may run anywhere.
 * Errors:    printed to standard error and turned into an exit code.
 */
#pragma once

#include "cmd/cli/call.h"

/* Warn if the service of a restricted site accepts callers outside the mesh. NULL is fine. */
void publish_warn_of_bypass(const struct node *site);
/* `label` names the site, and `revision` has its documents. */
int publish_wait(const struct args *a, struct str label, int64_t revision, int64_t timeout_ms);
