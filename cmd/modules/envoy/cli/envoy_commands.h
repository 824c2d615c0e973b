/* weft envoy-bootstrap and weft export xds. */
#pragma once

#include "cmd/cli/command.h"

extern const struct command envoy_commands[2];
