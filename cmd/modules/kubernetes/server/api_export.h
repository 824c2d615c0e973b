/* The route that describes the mesh for a cluster with Istio. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_export_istio(struct api_call *c);
extern const char *const api_export_query[];
