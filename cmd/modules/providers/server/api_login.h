/* The routes for logging in and out. */
#pragma once

#include "cmd/server/api/call/api_call.h"

/* Limit (Servers): Size of a login, whose two tokens may each list many groups.
 * If exceeded: 413. */
#define LOGIN_BODY_BYTES (136u << 10)
void api_list_logins(struct api_call *c);
void api_log_in(struct api_call *c);
void api_log_out(struct api_call *c);
extern const struct request_member api_login_body[];
