/* The server's own certificate. */
#pragma once

#include "cmd/server/state/state.h"

/* Replace s->creds by a new certificate of the present issuer. A failure keeps the old one. */
int own_certificate_issue(struct server_state *s, int64_t now_ms, struct err *err) MUST_USE;
/* The first time from since_ms on at which a certificate of its chain expires; 0 if none does. */
int64_t own_certificate_next_expiry_ms(const struct server_state *s, int64_t since_ms);
