/* Calls to a server's TLS port with an operator's token.
 *
 * The first of these chooses the server: --socket, --context, $WEFT_TOKEN or $WEFT_TOKEN_FILE,
 * $WEFT_CONTEXT, $WEFT_SOCKET, the current context, the default socket. A choice that does not work
 * is an error; no other mesh is tried. Of a mesh with several servers, the first that is ready is
 * called. A request that may have been sent is repeated only if its method is GET.
 *
 * Only a server whose chain ends in a pinned root gets the token. Its responses name the roots
 * that are in use and the addresses of all servers, and a saved context follows both.
 */
#pragma once

#include "cmd/cli/command.h"
#include "cmd/cli/context.h"
#include "proxy/rpc/fetch.h"

/* Is the server reached by a context or a token? `socket_flag` is the command's flag for the
 * server's socket. */
bool remote_is_chosen(const struct args *a, const char *socket_flag);
/* Print a warning if a variable of the environment takes precedence over the current context. */
void remote_warn_of_override(const char *current);
/* Load the context that is chosen. */
int remote_context(const struct args *a, struct arena *arena, struct context *out,
                   struct err *err) MUST_USE;
/* As fetch_wait(); the server, TLS and the token are added to `r`. Updates x->roots and
 * x->learned. ERR_UNKNOWN: a request other than GET was sent, and its response was lost. */
int remote_send(struct context *x, const struct fetch_request *r, unsigned *status,
                struct buf *body, struct err *err) MUST_USE;
