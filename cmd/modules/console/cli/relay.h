/* Passes the page's requests on to the server, as any command would send them (cmd/cli/call.h): by
 * the socket, or with the token of a context, which the browser never gets.
 *
 * Threads:   such a call blocks, so each runs on a thread (mesh/os/offload.h).
 * Limits:    RELAY_CALLS_MAX at a time, then 503.
 * Errors:    502 if no server answers; 401 once the context is gone or has another token.
 */
#pragma once

#include "cmd/cli/call.h"
#include "cmd/cli/context.h"
#include "proxy/rpc/serve.h"

/* Limit (Servers): Requests that `weft console` passes to the server at a time.
 * If exceeded: 503. */
#define RELAY_CALLS_MAX 32u

struct relay {
    struct loop *loop;
    const struct args *args;
    const char *socket;     /* as in struct call */
    struct context context; /* at the start, if the socket is call_remote */
    size_t calls;
};

void relay_send(struct relay *relay, struct serve_request *r);
