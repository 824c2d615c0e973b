/* What the control plane counts; control_metrics.c prints it. */
#pragma once

#include <stdint.h>

#include "mesh/base/map.h"
#include "mesh/kinds/kinds.h"

#define TIMING_BUCKETS 9u /* the last is +Inf */

struct timing {
    uint64_t buckets[TIMING_BUCKETS];
    double sum;
};

enum push_trigger { TRIGGER_CONFIG, TRIGGER_ENDPOINT, PUSH_TRIGGERS };
enum change_event { EVENT_ADD, EVENT_UPDATE, EVENT_DELETE, CHANGE_EVENTS };

/* The last join token for many hosts that was refused because it had ended. */
struct refused_token {
    char id[16];
    int64_t wall_ms;
};

struct control_stats {
    int64_t started_ms; /* on the loop's clock, as all times here */
    uint64_t applies, applies_refused, joins, joins_refused, certificates, pushes, acks, nacks;
    uint64_t publish_failures;
    uint64_t missed_changes; /* sessions that a change should have been told to: publish.c checks */
    uint64_t triggers[PUSH_TRIGGERS], documents[KIND_COUNT][CHANGE_EVENTS];
    int64_t changed_ms; /* when the first change came of those that were published last */
    struct timing push_seconds, convergence_seconds, push_bytes;
    struct refused_token refused_token;
    struct map targets; /* host id -> port of its metrics, as a pointer */
};

/* Upper bounds of the buckets. */
extern const double stats_second_bounds[TIMING_BUCKETS - 1], stats_byte_bounds[TIMING_BUCKETS - 1];

/* Count a publication. `changed_ms` is the time of the first change in it. */
void stats_published(struct control_stats *t, bool is_config, int64_t changed_ms);
void stats_pushed(struct control_stats *t, size_t bytes);
/* Count that an agent has put into force what was sent at `pushed_ms`. */
void stats_acked(struct control_stats *t, int64_t pushed_ms, int64_t now_ms);
/* Record the port at which Prometheus can scrape an agent; 0 if it is open to its host alone. */
void stats_set_target(struct control_stats *t, struct str host_id, uint16_t port);
