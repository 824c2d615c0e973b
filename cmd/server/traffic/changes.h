/* The revisions of the configuration, as marks in the time of the traffic. */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/format/json_writer.h"

#define CHANGES_MAX 100u /* the newest revisions that are looked at */

/* Write the array "revisions", with those between two times of the wall clock. */
void changes_write(const struct server_state *s, int64_t from_ms, int64_t to_ms,
                   struct json_writer *w);
/* The last of them, or NULL. `server` is a struct server_state, as for incident_change_fn. */
const struct node *changes_find_last(void *server, int64_t from_ms, int64_t to_ms, struct arena *a);
