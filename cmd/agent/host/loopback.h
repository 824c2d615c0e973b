/* Applications that listen only on loopback although their service is called at another address.
 * That is the default of PostgreSQL, Redis and most development servers.
 *
 * Threads:   any. It reads the kernel's socket table.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/schema/model.h"

/* Report whether calls of this service cannot reach its application for that reason. If so, append
 * a sentence with the remedy. */
bool loopback_hides(const struct local_service *s, struct buf *out);
