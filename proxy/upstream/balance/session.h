/* Persistent sessions: a response names its endpoint in a cookie or a header, and requests that
 * repeat the name go there while it serves.
 *
 * The name is a hash of the endpoint's address, so all agents agree on it without sharing anything.
 * It is no secret, and can only choose among the endpoints of the cluster.
 *
 * A cookie that consistentHash makes has the form KEY.NAME. If the endpoint is gone, KEY is hashed.
 *
 * Flow:      attempt.c reads the request and picks by pick_begin_session(); exchange_response.c
 *            tells the client if another endpoint has answered.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/upstream/balance.h"

struct cluster;
struct endpoint;
struct http_head;

uint64_t session_id(const struct addr *a); /* the name of the endpoint at this address */
/* Read the name of an endpoint from a request. Returns false if it has none. */
bool session_of_request(const struct cluster *c, const struct http_head *h, uint64_t *id) MUST_USE;
/* Find the endpoint of this name. Returns BALANCE_NONE if there is none, or if it is down. */
size_t session_find(const struct cluster_view *v, uint64_t id, int64_t now_ms);
/* Return the KEY of a cookie's value of the form KEY.NAME, and any other value unchanged. */
struct str session_hash_key(struct str cookie);
/* Add the name of the endpoint to its response, unless the request had it. `new_key` is the KEY
 * that the hash rule has made for this request, or empty. */
void session_tell(const struct cluster *c, const struct http_head *request,
                  const struct endpoint *e, struct str new_key, struct http_head *response);
