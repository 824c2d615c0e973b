/* Applications that listen only at an address other than the one at which their service is called.
 * PostgreSQL, Redis and most development servers listen only on loopback by default, and the port
 * of a container may be published at one address.
 *
 * Threads:   any. It reads the kernel's socket table.
 */
#pragma once

#include "mesh/schema/model.h"

struct problems;

/* Adds a problem if calls of this service cannot reach its application for that reason. */
void app_address_check(const struct local_service *s, struct problems *p);
