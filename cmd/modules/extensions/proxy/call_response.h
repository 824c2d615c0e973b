/* The response that a script or a module gets to its HTTP call.
 *
 * As in Envoy, a call that fails before its response begins gets the local reply that a client
 * would get, such as 504 after a timeout. Code may therefore count on a status, unless the response
 * was cut.
 *
 * Ownership: a response is in the arena given, or else in the call's.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/http/call.h"

/* Write a local reply, and return its body. */
struct str call_response_local(unsigned status, const char *body, struct arena *a,
                               struct http_head *out);
/* The response to a call that has ended, with its implied fields. False if it was cut. */
bool call_response_of(struct proxy_call *c, struct http_head *out, struct str *body);
