/* Lists of the API that come in pages. */
#pragma once

#include "cmd/cli/call.h"

/* GET as call_ask does, and join the pages of a list until it has `limit` items (0: all).
 * The flags --limit and --continue take precedence. */
int get_pages(struct call *c, struct str path, size_t limit);
