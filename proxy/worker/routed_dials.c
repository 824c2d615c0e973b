#include "proxy/worker/routed_dials.h"

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"

static void free_dial(struct routed_dial *d)
{
    if (d)
        str_free(d->service);
    mem_free(d);
}

static void forget(struct routed_dials *t, const struct addr *at)
{
    char key[ADDR_TEXT_MAX];

    free_dial(map_del(&t->by_address, str_from(addr_format(at, key))));
}

static void forget_oldest(struct routed_dials *t)
{
    const struct routed_dial *oldest = NULL;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->by_address, &i));) {
        const struct routed_dial *d = e->value;

        oldest = oldest && oldest->last_ms <= d->last_ms ? oldest : d;
    }
    if (oldest)
        forget(t, &oldest->at);
}

void routed_dials_init(struct routed_dials *t)
{
    pthread_mutex_init(&t->lock, NULL);
    map_init(&t->by_address);
}

void routed_dials_done(struct routed_dials *t)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->by_address, &i));)
        free_dial(e->value);
    map_done(&t->by_address);
    pthread_mutex_destroy(&t->lock);
}

void routed_dials_note(struct routed_dials *t, const struct routed_dial *dial)
{
    char text[ADDR_TEXT_MAX];
    const struct str key = str_from(addr_format(&dial->at, text));
    struct routed_dial *d;

    pthread_mutex_lock(&t->lock);
    d = map_get(&t->by_address, key);
    if (!d && t->by_address.count >= ROUTED_DIALS_MAX)
        forget_oldest(t);
    if (!d || !str_eq(d->service, dial->service)) {
        d = MEM_NEW(struct routed_dial);
        *d = (struct routed_dial){.at = dial->at, .service = str_copy(dial->service)};
        free_dial(map_put(&t->by_address, key, d));
    }
    d->port = dial->port;
    d->last_ms = dial->last_ms;
    pthread_mutex_unlock(&t->lock);
}

size_t routed_dials_list(struct routed_dials *t, int64_t now_ms, struct arena *a,
                         struct routed_dial **out)
{
    const struct map_entry *e;
    struct routed_dial *list;
    size_t room, count = 0, kept = 0;

    pthread_mutex_lock(&t->lock);
    room = t->by_address.count;
    list = ARENA_ARRAY(a, room + 1, struct routed_dial);
    for (size_t i = 0; (e = map_each(&t->by_address, &i));)
        NEXT_SLOT(list, count, room) = *(const struct routed_dial *)e->value;
    for (size_t i = 0; i < count; i++) {
        list[i].service = arena_str(a, list[i].service);
        if (now_ms - list[i].last_ms > ROUTED_DIALS_KEEP_MS)
            forget(t, &list[i].at);
        else
            NEXT_SLOT(list, kept, room) = list[i];
    }
    pthread_mutex_unlock(&t->lock);
    *out = list;
    return kept;
}
