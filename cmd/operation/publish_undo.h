/* Undo a change that has broken a site which worked.
 *
 * Flow:      whoever has made the change calls this after a wait that has failed. So does the
 *            server (cmd/server/api/routes/site_watch.h), in case they have gone.
 * Errors:    told (tell.h).
 */
#pragma once

#include "cmd/operation/publish_wait.h"

/* Returns the revision that has restored the former documents, or 0. */
int64_t publish_undo(const struct args *a, const struct site_change *c);
