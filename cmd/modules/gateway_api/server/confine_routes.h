/* What an editor may do with the documents of the Kubernetes Gateway API. These are the hooks
 * `may_edit` and `review_whole_host` of cmd/server/state/module.h. */
#pragma once

#include "cmd/server/auth/confine_parts.h"

bool confine_routes_may_edit(struct confine_review *r, bool is_deleted);
void confine_routes_review_whole_host(const struct confine_review *r, struct str host);
