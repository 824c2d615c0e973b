/* Which addresses a daemon may connect to when a document or a client chooses the name. */
#pragma once

#include "mesh/base/addr.h"

/* Return false for loopback, unspecified, link-local and multicast addresses, and for the metadata
 * services of clouds. */
bool destination_is_allowed(const struct addr *a);
/* The same, for what an administrator may run on the machine itself. */
bool destination_is_allowed_or_loopback(const struct addr *a);
