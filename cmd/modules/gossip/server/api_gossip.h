/* The routes for the zones that use gossip. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_list_gossip(struct api_call *c);
void api_enable_gossip(struct api_call *c);
void api_disable_gossip(struct api_call *c);
void api_rotate_gossip(struct api_call *c);
extern const struct request_member api_zone_body[];
