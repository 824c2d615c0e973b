/* The route by which an agent takes its turn to deploy. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_deploy(struct api_call *c);
extern const struct request_member api_deploy_body[];

struct deploy_turns *deploy_turns_of(const struct server_state *s); /* module.c */
