/* Applications that listen at only one address, which may not be where their service is called.
 * PostgreSQL, Redis and most development servers listen only on loopback by default, and the port
 * of a container may be published at one address.
 *
 * Threads:   any.
 */
#pragma once

#include "mesh/schema/model.h"

struct listening;
struct problems;

/* Does the application listen on loopback, and not where the service is called? */
bool app_address_is_loopback(struct listening *l, const struct local_service *s);
/* Adds a problem if calls of this service cannot reach its application for that reason. With
 * `relays_all`, the agent relays anyone from any address of the host to the application, which is a
 * note if that listens at one address. */
void app_address_check(struct listening *l, const struct local_service *s, const char *state_dir,
                       bool relays_all, struct problems *p);
