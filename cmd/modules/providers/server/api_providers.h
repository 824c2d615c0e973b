/* The routes that help to set up a provider. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_get_address(struct api_call *c);
void api_check_provider(struct api_call *c);
extern const struct request_member api_check_provider_body[];
