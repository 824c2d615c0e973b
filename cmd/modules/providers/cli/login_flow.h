/* Getting an ID token from a provider, with a person's help: by the authorization code flow with
 * PKCE on a loopback port (RFC 8252, RFC 7636), or by the device flow (RFC 8628).
 *
 * Errors:    ERR_IO: the provider does not answer. ERR_DENIED: it, or the person, has refused.
 * Threads:   the command's only thread. It blocks.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/format/node.h"

struct login_flow {
    const struct node *provider; /* an item of GET /v1/login */
    bool is_device;
    uint16_t port; /* 0: that of the provider's redirect, or a free one */
    /* results */
    struct str id_token, access_token;
    bool has_timed_out;
};

int login_flow_run(struct login_flow *f, struct arena *a, struct err *err) MUST_USE;
