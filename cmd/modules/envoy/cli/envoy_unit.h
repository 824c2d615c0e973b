/* Puts the flags of mesh/schema/envoy_drain.h into a unit for Envoy from before release 0.8.0.
 *
 * Nothing that a server sends can shorten Envoy's drain: a failed health check closes only TCP
 * connections, and the removal of an endpoint or a cluster closes none. The unit is a copy that the
 * administrator has made, so it is edited in place. A drop-in would hide later changes of it.
 */
#pragma once

#include "mesh/base/err.h"

#define ENVOY_UNIT "weft-envoy.service"

/* Name each changed file on standard error. *is_changed becomes true if there was one. A command
 * that may set a drain time, or that does not run Envoy itself, stays as it is. */
int envoy_unit_add_flags(bool *is_changed, struct err *err) MUST_USE;
