/* Puts the flags of mesh/schema/envoy_drain.h into a unit for Envoy from before release 0.8.0.
 *
 * Nothing that a server sends can shorten Envoy's drain: a failed health check closes only TCP
 * connections, and the removal of an endpoint or a cluster closes none. The unit is a copy that the
 * administrator has made, so it is edited in place. A drop-in would hide later changes of it.
 */
#pragma once

#include "cmd/cli/module.h"

extern const struct command_addition envoy_unit_additions[]; /* weft agent setup --envoy */
