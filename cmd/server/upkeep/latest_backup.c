#include "cmd/server/upkeep/latest_backup.h"

#include <string.h>

#define GAP_FACTOR 10

/* A kind of row that is not listed here counts, so that a new one is not lost. */
static const char *const routine[] = {
    /* what is only recorded */
    "/audit", "/backup/", "/caller/", "/operator-use/", "/provider-address/", "/running",
    /* what hosts and issuers tell again */
    "/away/", "/envoy/", "/failing/", "/provider-keys/", "/reg/workloads/",
    /* renewals */
    "/acme/challenge/", "/certs/",
    /* the parts of a revision, which counts by its head */
    "/obj/", "/rev/", "/tx/"};

bool latest_backup_follows(struct str key)
{
    for (size_t i = 0; i < COUNT(routine); i++) {
        if (str_starts(key, str_from(routine[i])))
            return false;
    }
    return true;
}

/* It also follows each daily backup, so that it is always the newest file of the folder. */
enum backup_step latest_backup_due(const struct backup_state *s, const struct backup_point *now,
                                   int64_t changed_seq, const char *command)
{
    if (!s->made_ms || changed_seq > s->point.seq || now->seq < s->point.seq ||
        strcmp(now->epoch, s->point.epoch) != 0 || now->daily_ms != s->point.daily_ms)
        return BACKUP_MAKE;
    return backup_needs_copy(s, command) ? BACKUP_COPY : BACKUP_NOTHING;
}

int64_t latest_backup_gap_ms(int64_t took_ms)
{
    return MAX(LATEST_GAP_SHORT_MS, MIN(GAP_FACTOR * took_ms, LATEST_GAP_LONG_MS));
}

/* A server begins only in the first third of its turn, so that it ends before the next one. */
int64_t latest_backup_wait_ms(size_t index, size_t count, int64_t wall_ms)
{
    const int64_t turn_ms = LATEST_ROUND_MS / (int64_t)MAX(count, 1u);
    const int64_t past_ms =
        (wall_ms + LATEST_ROUND_MS - (int64_t)index * turn_ms) % LATEST_ROUND_MS;

    return count <= 1 || past_ms <= turn_ms / 3 ? 0 : LATEST_ROUND_MS - past_ms;
}
