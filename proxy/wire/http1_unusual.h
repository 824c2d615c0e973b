/* Finds the requests of programs that speak something like HTTP, and that a proxy cannot forward
 * without changing their meaning. Also reads single facts from heads that may be malformed.
 *
 * Flow:      http1_in.c offers such a request, and any malformed one, to the owner of the
 *            connection, who may relay it as bytes (proxy/downstream/conn_unusual.c).
 * Threads:   pure.
 */
#pragma once

#include "proxy/wire/http.h"

/* May bytes that are not HTTP follow the request, in a way that an exchange cannot carry? */
bool http1_is_unusual(const struct http_head *h);

/* ---- of the request that begins with `text`, which may be malformed or incomplete ---- */

/* Could two servers disagree on its length? No program needs that, so it is never relayed. */
bool http1_may_have_two_lengths(struct str text);
struct str http1_find_header(struct str text, struct str name); /* its first value, or empty */
struct str http1_find_host(struct str text);                    /* or empty */
/* Is its target a URL or an authority? Its Host then names a site behind the server. */
bool http1_is_for_proxy(struct str text);

/* ---- of one line, without its end ---- */

/* Could any server take it for Content-Length or Transfer-Encoding? */
bool http1_names_length(struct str line);
/* Returns false unless all servers read the same length or chunks from it. */
bool http1_read_length(struct str line, enum http_framing *framing, uint64_t *length) MUST_USE;
