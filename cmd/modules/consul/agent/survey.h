/* Finds what only the Consul at consul_previous has, for `weft consul check`.
 *
 * Flow:      a request for the catalog starts a survey, and a later one takes its result. What this
 *            host's Consul agent has is also read in the background, for `weft status`.
 *            Under ACLs, Consul hides what the token of consul.token may not read.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/modules/consul/agent/registry.h"

struct problems;

struct consul_survey *consul_survey_new(struct agent_state *a); /* NULL without consul_previous */
void consul_survey_free(struct consul_survey *s);               /* NULL is fine, here and below */
void consul_survey_notes(const struct consul_survey *s, const struct consul_registry *r,
                         struct problems *p);
/* Write an object. It has `address`, `uptimeSeconds`, `bypassed`, `merges`, the `needs` of clients
 * and the IDs of `checks`. With `with_catalog` it has `pending`, `error` or `items`. */
void consul_survey_write(struct consul_survey *s, const struct consul_registry *r,
                         bool with_catalog, struct buf *out);
