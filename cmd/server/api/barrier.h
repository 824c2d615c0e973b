/* The entrance of the API. A request waits until this server's copy of the store has every write
 * that was acknowledged before it arrived. With a single server nothing waits.
 *
 * Errors:  if that cannot be established, the request is served from the copy with a Warning field,
 *          but no host is told that it is not a member.
 * Threads: the server's loop.
 */
#pragma once

struct serve_request;

/* For serve_options, whose owner is a struct api. It passes the request to api_handle. */
void barrier_handle(struct serve_request *r);
