/* Decides whether an application gets a path as the client sent it.
 *
 * Routes and policies judge the normalized path. Signatures, as in S3, cover the client's own
 * spelling, and "//" may be part of a name. An application may read that spelling differently from
 * the rules, so it is forwarded only if the rules accept it as well. Otherwise the application gets
 * the normalized path, which they have accepted. No request is refused here.
 *
 * Flow:      exchange.c keeps a path that normalization has changed, and exchange_request.c asks
 *            here after the filters. Other requests never come here.
 * Threads:   any.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"
#include "proxy/telemetry/stream_info.h"

/* Return the request target to forward: the current one of `s`, or `received` with the current
 * query. `route` is the one that the request has matched. */
struct str received_path_choose(const struct stream_info *s, const struct route *route,
                                struct str received);
