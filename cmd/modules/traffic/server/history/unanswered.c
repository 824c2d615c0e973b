#include "cmd/modules/traffic/server/history/unanswered.h"

#include "mesh/schema/model.h"

#define RECENT_MS 3600000

static bool is_unanswered(const struct history_key *k)
{
    return k->name.status.n > 0 && str_has_word(STR("502 503 504"), k->name.status);
}

void unanswered_list(const struct history *h, struct map *out)
{
    struct map last = {0};
    const struct map_entry *e;
    struct arena a;

    arena_init(&a);
    for (uint32_t i = 0; i < h->keys.end; i++) {
        const struct history_key *k = history_key_at(h, i), *other;
        struct str service;

        if (!k || k->name.is_tcp || k->name.edge.from.kind != PARTY_GATEWAY ||
            k->last_ms < h->now_ms - RECENT_MS)
            continue;
        if (is_unanswered(k) &&
            k->name.cause.n == 0) /* the application's, or reported by its agent too */
            continue;
        service = model_service_key(&a, k->name.edge.to.ns, k->name.edge.to.name);
        other = map_get(&last, service);
        if (!other || k->last_ms > other->last_ms ||
            (k->last_ms == other->last_ms && !is_unanswered(k)))
            map_put(&last, service, (void *)(uintptr_t)k);
    }
    for (size_t i = 0; (e = map_each(&last, &i));) {
        if (is_unanswered(e->value))
            map_put(out, e->key, e->value);
    }
    map_done(&last);
    arena_done(&a);
}
