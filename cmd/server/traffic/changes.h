/* The revisions of the configuration, as marks in the time of the traffic. */
#pragma once

#include "cmd/server/state/state.h"
#include "cmd/server/traffic/edges.h"
#include "mesh/format/json_writer.h"

struct revision_object;

#define CHANGES_MAX 100u /* the newest revisions that are looked at */

/* Write the array "revisions", with those between two times of the wall clock. */
void changes_write(const struct server_state *s, int64_t from_ms, int64_t to_ms,
                   struct json_writer *w);
/* An incident_change_fn. `server` is a struct server_state. */
const struct node *changes_find_last(void *server, const struct party *service, int64_t from_ms,
                                     int64_t to_ms, struct arena *a);
/* Its `object` is empty if the document was deleted. */
bool changes_may_concern(const struct revision_object *document, const struct party *service);
