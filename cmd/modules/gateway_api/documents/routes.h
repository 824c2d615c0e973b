/* What the core asks about routes. */
#pragma once

#include "mesh/kinds/module.h"

extern const struct route_hooks gwapi_request_routes;    /* HTTPRoute and GRPCRoute */
extern const struct route_hooks gwapi_connection_routes; /* TLSRoute and TCPRoute */
