/* The routes for the JWTs of services, and for their keys. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_issue_jwts(struct api_call *c);
void api_get_jwks(struct api_call *c);
void api_get_jwt_keys(struct api_call *c);
void api_add_jwt_key(struct api_call *c);
void api_use_jwt_key(struct api_call *c);
void api_drop_jwt_keys(struct api_call *c);
extern const struct request_member api_jwts_body[];
