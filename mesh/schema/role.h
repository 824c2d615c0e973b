/* Services whose health check selects a role, such as the primary of a database.
 *
 * Flow:      services.d gives such a service ROLE_LABEL. Its agent registers an instance that
 *            answers, but fails the check, as WITHDRAWN_STANDBY. The servers choose among the
 *            instances that claim an exclusive role (mesh/catalog/role_holder.h). Callers close
 *            connections to an instance that has lost the role (proxy/upstream/health/role_loss.h).
 * Ports:     several such services can be names of one port. They have one identity and one
 *            listener, to which the policies of all names apply.
 */
#pragma once

#include "mesh/schema/model.h"

#define ROLE_LABEL     "weft/role"
#define ROLE_EXCLUSIVE "exclusive" /* one instance has it at a time */
#define ROLE_SHARED    "shared"

#define WITHDRAWN_STANDBY    "standby"
#define WITHDRAWN_SUPERSEDED "another instance has the role" /* set by the servers */

bool role_is_set(const struct labels *l);
bool role_is_exclusive(const struct labels *l);
/* Are they two names of one port of a host? */
bool role_shares_port(const struct local_service *a, const struct local_service *b);
