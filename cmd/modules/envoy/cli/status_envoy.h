/* weft status on a host whose proxy is an Envoy. */
#pragma once

#include "cmd/cli/command.h"

/* Prints the page, and returns the exit code. A starting Envoy gets `wait_ms` to serve. */
int status_envoy(const struct args *args, bool is_json, int64_t wait_ms);
