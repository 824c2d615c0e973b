#include "cmd/server/state/module.h"

const struct server_module kubernetes_server = {.name = "kubernetes"};
