#include "cmd/server/publish/marks.h"

#include "mesh/base/mem.h"
#include "mesh/base/multimap.h"
#include "mesh/catalog/catalog.h"
#include "mesh/os/log.h"

struct marks {
    struct store *store;
    struct store_watch *watch;
    marks_changed_fn *on_changed;
    void *arg;
    struct arena arena;
    struct mark_row *rows;
    size_t count;
    struct multimap by_host; /* id -> the rows whose mark is set */
};

/* Read all rows again. They are few, and change seldom. */
static int load(struct marks *all, struct err *err)
{
    multimap_done(&all->by_host);
    multimap_init(&all->by_host);
    arena_done(&all->arena);
    arena_init(&all->arena);
    if (mark_rows_list(all->store, &all->arena, &all->rows, &all->count, err)) {
        all->count = 0;
        return -1;
    }
    for (size_t i = 0; i < all->count; i++) {
        if (mark_is_set(&all->rows[i].mark))
            multimap_add(&all->by_host, all->rows[i].host_id, &all->rows[i]);
    }
    return 0;
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct marks *all = arg;
    struct err err;

    (void)seq; /* store_watch_fn */
    if (load(all, &err))
        log_error("the marks of failing instances cannot be read, and lapse: %s", err.text);
    for (size_t i = 0; i < count; i++)
        all->on_changed(all->arg, mark_key_host(events[i].key));
}

struct marks *marks_new(struct store *s, marks_changed_fn *on_changed, void *arg, struct err *err)
{
    struct marks *all = MEM_NEW(struct marks);

    *all = (struct marks){.store = s, .on_changed = on_changed, .arg = arg};
    arena_init(&all->arena);
    multimap_init(&all->by_host);
    if (load(all, err) == 0)
        all->watch = store_watch_open(s, STR(MARK_PREFIX), 0, on_rows, all, err);
    if (all->watch)
        return all;
    marks_free(all);
    return NULL;
}

void marks_free(struct marks *all)
{
    if (!all)
        return;
    store_watch_close(all->watch);
    multimap_done(&all->by_host);
    arena_done(&all->arena);
    mem_free(all);
}

const struct mark_row *marks_rows(const struct marks *all, size_t *count)
{
    *count = all->count;
    return all->rows;
}

int64_t marks_until_ms(const struct marks *all, const struct registered *instance)
{
    const struct multimap_list list = multimap_get(&all->by_host, instance->host_id);
    const struct local_service *s = &instance->service;
    int64_t until_ms = 0;

    for (size_t i = 0; i < list.count; i++) {
        const struct mark_row *row = list.items[i];

        if (row->port == s->port && str_eq(row->ns, s->ns) && str_eq(row->registered_as, s->name))
            until_ms = MAX(until_ms, row->mark.until_ms);
    }
    return until_ms;
}
