/* The findings of the last eight days. A finding that each round repeats is one incident.
 *
 * Ownership: texts are copied. A struct incident is valid until the next addition or judgement.
 * Limits:    INCIDENTS_MAX. At the limit, the least important incident is dropped, ended ones
 *            first.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/detect/findings.h"

/* Limit (Telemetry): Findings about the traffic that a server keeps.
 * If exceeded: The least important is dropped. */
#define INCIDENTS_MAX     1000u
#define INCIDENT_PAUSE_MS 120000 /* after a longer pause, the same finding is a new incident */
#define INCIDENT_HOLD_MS  60000 /* for which a cause stays in the metrics after its last bad call */

struct incident;
struct incidents;

enum incident_states { INCIDENTS_ACTIVE = 1, INCIDENTS_ENDED = 2, INCIDENTS_ALL = 3 };

struct incidents *incidents_new(void);
void incidents_free(struct incidents *all); /* NULL is fine */

/* Fill the map `standing` of struct findings_input, from the arena. */
void incidents_standing(const struct incidents *all, int64_t at_ms, struct arena *a,
                        struct map *out);
/* Return the end of the latest incident that matches `f` and has recovered, or 0. */
int64_t incidents_recovered_ms(const struct incidents *all, const struct traffic_finding *f);
/* Give a finding the beginning of the incident that it continues, or of its last relapse. */
void incidents_recall(const struct incidents *all, struct traffic_finding *f);

/* True if the caller should look for a revision that caused the finding. That is so when an
 * incident begins, when it recurs, and when agents end its calls with a new outcome; the start of
 * `f` is then set to the time of that event. `out` gets the revision blamed so far. */
bool incidents_need_blame(const struct incidents *all, struct traffic_finding *f,
                          struct blame *out);

/* Begin an evaluation. Only the findings that it adds and that are not over will be active. */
void incidents_begin(struct incidents *all, int64_t now_ms);
/* `cause_id` is the ID of the incident that this one is grouped under, or 0. */
struct incident *incidents_add(struct incidents *all, const struct traffic_finding *f,
                               uint64_t cause_id);
void incidents_end(struct incidents *all); /* after the last addition of a judgement */
uint64_t incident_id(const struct incident *one);
/* Both take an object that is output unchanged. If `change` is not an object, the previous one is
 * kept. */
void incident_set_revision(struct incident *one, const struct node *change, int64_t now_ms);
void incident_set_instance_change(struct incident *one, const struct node *change);
struct blame incident_blame_of(const struct node *change); /* NULL is fine */

bool incidents_are_active(const struct incidents *all); /* is any? */
/* Write an object for each incident between two times. Active ones come first, and of those the
 * causes: critical ones, errors, those with more victims, and then the latest. */
void incidents_write(const struct incidents *all, int64_t from_ms, int64_t to_ms,
                     enum incident_states states, struct json_writer *w);
/* Append the gauges of the findings and their causes. `all` may be NULL. */
void incidents_metrics(const struct incidents *all, struct str domain, struct buf *out);
/* Add as keys the names of the hosts that are covered by a cause in the metrics. `all` may be
 * NULL. */
void incidents_hosts(const struct incidents *all, struct map *out);

void incidents_encode(const struct incidents *all, struct json_writer *w); /* an array */
void incidents_decode(struct incidents *all, const struct node *list, int64_t now_ms);
