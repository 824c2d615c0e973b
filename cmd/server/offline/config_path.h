/* The server.ini that the flags and the environment of a command choose. */
#pragma once

#include "cmd/cli/command.h"
#include "mesh/base/arena.h"

const char *server_config_path(const struct args *a, struct arena *arena);
