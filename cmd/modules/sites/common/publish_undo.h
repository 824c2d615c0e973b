/* Undo a change that has broken a site which worked.
 *
 * Flow:      whoever has made the change calls this after a wait that has failed. So does the
 *            server (cmd/modules/sites/server/site_watch.c), in case they have gone.
 * Errors:    told (tell.h).
 */
#pragma once

#include "cmd/modules/sites/common/publish_wait.h"

/* Returns the revision that has restored the former documents, or 0. */
int64_t publish_undo(const struct api_user *user, const struct site_change *c);
