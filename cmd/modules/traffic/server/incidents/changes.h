/* Relates the revisions of the configuration to the timeline of the traffic. */
#pragma once

#include "cmd/modules/traffic/server/detect/findings.h"
#include "cmd/server/state/state.h"
#include "mesh/format/json_writer.h"

#define CHANGES_MAX 100u /* the newest revisions that are looked at */

/* Write the array "revisions", with those between two times of the wall clock. */
void changes_write(const struct server_state *s, int64_t from_ms, int64_t to_ms,
                   struct json_writer *w);
/* As a judgement_blame_fn. change_relevance.h says which documents can explain a finding. */
const struct node *changes_blame(const struct server_state *s, const struct traffic_finding *f,
                                 const struct call_window *w, struct arena *a);
