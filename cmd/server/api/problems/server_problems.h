/* Collect the problems of the server itself (mesh/os/problems.h), for its status and its metrics.
 *
 * Threads: the server's loop.
 */
#pragma once

struct api;
struct map;
struct problems;

/* `elsewhere` is from peer_query_hosts(), or NULL. */
void server_problems(const struct api *api, const struct map *elsewhere, struct problems *p);
