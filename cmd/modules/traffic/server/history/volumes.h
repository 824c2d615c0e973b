/* The number of calls that enter the mesh, over the last week, and its sudden changes.
 *
 * Calls are counted for each gateway, and for each service that gets them from gateways or from
 * outside. Rejected calls are left out, because scanners send most of them. Calls within the mesh
 * are not counted: jobs start and end there at any time.
 *
 * A change counts if it is sudden, follows steady traffic, and has no precedent in the last week.
 * It then lasts until the traffic is as before, or for a day. Changes are reported only after
 * 25 minutes of calls.
 *
 * Ownership: texts are copied. The history owns the table, and stores it with its own counts.
 * Limits:    VOLUMES_MAX.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/history/party.h"

/* Limit (Telemetry): Gateways and services whose calls from outside a server compares with the last
 * week.
 * If exceeded: Further services get no findings of kind `silent` and `surge`. */
#define VOLUMES_MAX 500u

enum volume_state { VOLUME_USUAL, VOLUME_SILENT, VOLUME_SURGING };

struct volume_change {
    enum volume_state state;
    struct party party;
    int64_t since_ms;               /* the beginning of the step in which it began */
    double usual_rate, latest_rate; /* calls a second */
};

struct volumes {
    struct map by_party; /* "KIND NAMESPACE/NAME" -> struct volume */
};

void volumes_init(struct volumes *all);
void volumes_done(struct volumes *all);
/* Add calls that have ended between two times. `is_repeat`: the destination reports them, and the
 * caller should too. */
void volumes_add(struct volumes *all, const struct party *p, bool is_repeat, uint64_t calls,
                 int64_t first_ms, int64_t last_ms);
/* Return the calls between two times of the last half hour. */
uint64_t volumes_count(const struct volumes *all, const struct party *p, int64_t from_ms,
                       int64_t to_ms);
/* Return when the first call came, or 0. */
int64_t volumes_first_ms(const struct volumes *all, const struct party *p);

enum volume_knowledge {
    VOLUME_COUNTED,
    VOLUME_UNKNOWN, /* an agent has not reported yet, so no change begins */
    VOLUME_UNWANTED /* the party no longer exists, or bursts are expected for it */
};

struct volume_reviewer {
    enum volume_knowledge (*knows)(void *arg, const struct party *p);
    /* Return the calls per second from members of the mesh to a service. May be NULL. */
    double (*rate_inside)(void *arg, const struct party *p, int64_t from_ms, int64_t to_ms);
    /* called for each ongoing change */
    void (*on_change)(void *arg, const struct volume_change *c);
    void *arg;
};

/* Find the changes that begin or end. Parties without a call for a week are forgotten. */
void volumes_review(struct volumes *all, int64_t now_ms, const struct volume_reviewer *r);

void volumes_encode(const struct volumes *all, struct buf *out);
bool volumes_decode(struct volumes *all, struct str text); /* false: it is malformed */
