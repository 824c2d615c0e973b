/* The routes for Envoys that poll, or that read their resources from files. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_discovery(struct api_call *c);
void api_export_xds(struct api_call *c);
