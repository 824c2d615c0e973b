#include "cmd/modules/traffic/server/history/reach.h"

#include "cmd/modules/traffic/server/history/history.h"
#include "cmd/server/publish/presence.h"
#include "store/records/registry.h"

struct reach {
    struct str host_id;
    int64_t reached_ms, failed_ms; /* the last of each, or 0 */
};

static bool has_not_arrived(const struct history_key *k)
{
    return history_has_outcome(k, OUTCOME_CONNECT_FAILED) ||
           history_has_outcome(k, OUTCOME_CONNECT_TIMEOUT) ||
           history_has_outcome(k, OUTCOME_UPSTREAM_TLS);
}

static void add_key(const struct map *absent, const struct history_key *k)
{
    struct str instance = k->name.instance, host = instance;
    struct reach *r;

    (void)str_cut(&instance, ':', &host); /* without a port, it stays whole */
    r = map_get(absent, host);
    if (!r)
        return;
    r->reached_ms = MAX(r->reached_ms, k->reached_ms);
    if (has_not_arrived(k))
        r->failed_ms = MAX(r->failed_ms, k->last_ms);
}

static int64_t age_of(const struct history *h, int64_t at_ms)
{
    return at_ms > 0 ? MAX(h->now_ms - at_ms, 0) : INT64_MAX;
}

void reach_review(struct server_state *s, const struct history *h)
{
    const struct registry_host *host;
    const struct map_entry *e;
    struct map absent = {0}; /* name of a host -> struct reach */
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; (host = registry_host_each(s->registry, &i));) {
        struct reach *r;

        if (host->state != REGISTRY_ACTIVE || presence_away_ms(s->presences, host->id) <= 0)
            continue;
        r = ARENA_NEW(&a, struct reach);
        r->host_id = host->id;
        map_put(&absent, host->name, r);
    }
    for (uint32_t i = 0; absent.count > 0 && i < h->keys.end; i++) {
        const struct history_key *k = history_key_at(h, i);

        if (k && !k->name.is_destination)
            add_key(&absent, k);
    }
    for (size_t i = 0; (e = map_each(&absent, &i));) {
        const struct reach *r = e->value;

        presence_note_calls(s->presences, r->host_id, age_of(h, r->reached_ms),
                            age_of(h, r->failed_ms));
    }
    map_done(&absent);
    arena_done(&a);
}
