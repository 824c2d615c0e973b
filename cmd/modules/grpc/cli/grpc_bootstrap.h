/* `weft grpc-bootstrap`. */
#pragma once

#include "cmd/cli/command.h"

int grpc_bootstrap_run(const struct args *args);
