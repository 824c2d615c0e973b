/* Whether the database of a server on etcd has every acknowledged write. */
#pragma once

#include "cmd/server/state/settings.h"

/* Have the running server bring its copy up to date. False if it cannot, or does not answer. True
 * for a server without etcd, which is not asked. */
bool copy_make_current(const struct server_settings *s, struct arena *a);
