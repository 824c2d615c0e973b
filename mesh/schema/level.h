/* The compatibility level of release 0.8.0, for an upgrade from it.
 *
 * weft has one behaviour, which 0.8.0 calls level 0.8. Files of 0.8.0 still have the level and the
 * four keys that override it. Its programs take the unsafe defaults of level 0.1 unless they are
 * sent these constants.
 *
 * Threads: pure, any.
 */
#pragma once

#include "mesh/base/arena.h"

struct json_writer;
struct node;

#define LEVEL_NAME "0.8"

/* Is it one of the five keys? They are ignored in server.ini and agent.ini. */
bool level_is_key(struct str key);
/* Do the keys of this map ask for another behaviour? */
bool level_differs(const struct node *keys);
/* Say which keys of a settings file are ignored, for the log. */
struct str level_describe(const struct node *keys, struct arena *a);

/* Does the row /settings have another behaviour? Without the level, it has that of 0.1. */
bool level_row_differs(const struct node *row);
/* Write the five members of that row: as `former` has them, or with NULL those of level 0.8. A
 * server of 0.8.0 does not start on etcd unless its server.ini agrees with them. */
void level_write_row(struct json_writer *w, const struct node *former);
/* Write the member "behaviours" of the resource "mesh", for agents. */
void level_write_behaviours(struct json_writer *w);
/* Write the members of /v1/sites without which weft publish replaces a site. */
void level_write_site_flags(struct json_writer *w);
