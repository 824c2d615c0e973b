#include "proxy/worker/plaintext.h"

#include <string.h>

#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/news.h"

#define KEY_BYTES 19u

void plaintext_init(struct plaintext *p)
{
    pthread_mutex_init(&p->lock, NULL);
    map_init(&p->callers);
    p->changes = 0;
    atomic_init(&p->count, 0);
}

void plaintext_done(struct plaintext *p)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&p->callers, &i));)
        mem_free(e->value);
    map_done(&p->callers);
    pthread_mutex_destroy(&p->lock);
}

static struct str key_of(const struct addr *at, char key[KEY_BYTES])
{
    key[0] = (char)at->family;
    key[1] = (char)(at->port >> 8);
    key[2] = (char)at->port;
    memcpy(key + 3, at->ip, sizeof(at->ip));
    return (struct str){key, KEY_BYTES};
}

/* `p` is locked. */
static void set_mutual(struct plaintext *p, struct plaintext_caller *c, bool is_mutual)
{
    if (c->is_mutual == is_mutual)
        return;
    c->is_mutual = is_mutual;
    if (is_mutual)
        atomic_fetch_sub_explicit(&p->count, 1, memory_order_relaxed);
    else
        atomic_fetch_add_explicit(&p->count, 1, memory_order_relaxed);
}

/* `p` is locked. */
static void note_change(struct plaintext *p, struct plaintext_caller *c)
{
    c->change = ++p->changes;
    news_announce();
}

static void forget_oldest(struct plaintext *p)
{
    const struct map_entry *e, *oldest = NULL;
    int64_t at_ms = INT64_MAX;

    for (size_t i = 0; (e = map_each(&p->callers, &i));) {
        const struct plaintext_caller *c = e->value;

        if (c->open == 0 && c->last_ms < at_ms) {
            at_ms = c->last_ms;
            oldest = e;
        }
    }
    if (!oldest)
        return;
    set_mutual(p, oldest->value, true);
    mem_free(map_del(&p->callers, oldest->key));
}

/* NULL if the table is full. */
static struct plaintext_caller *find(struct plaintext *p, const struct addr *caller, uint16_t port,
                                     bool is_new)
{
    struct addr at = *caller;
    struct plaintext_caller *c;
    char key[KEY_BYTES];

    at.port = port;
    c = map_get(&p->callers, key_of(&at, key));
    if (c || !is_new)
        return c;
    if (p->callers.count >= LIMIT_PLAINTEXT_CALLERS)
        forget_oldest(p);
    if (p->callers.count >= LIMIT_PLAINTEXT_CALLERS)
        return NULL;
    c = MEM_NEW(struct plaintext_caller);
    c->at = at;
    c->is_mutual = true; /* until it is counted */
    map_put(&p->callers, key_of(&at, key), c);
    return c;
}

static void enter(struct plaintext *p, const struct addr *caller, uint16_t port, int64_t wall_ms,
                  bool is_older)
{
    struct plaintext_caller *c;

    pthread_mutex_lock(&p->lock);
    c = find(p, caller, port, true);
    if (c) {
        set_mutual(p, c, false);
        c->was_mutual_last = false;
        c->open++;
        c->older += is_older;
        c->last_ms = wall_ms;
        note_change(p, c);
    }
    pthread_mutex_unlock(&p->lock);
}

static void leave(struct plaintext *p, const struct addr *caller, uint16_t port, int64_t wall_ms,
                  bool is_older)
{
    struct plaintext_caller *c;

    pthread_mutex_lock(&p->lock);
    c = find(p, caller, port, false);
    if (c && c->open > 0) {
        c->open--;
        c->older -= is_older && c->older > 0;
        c->last_ms = wall_ms;
        note_change(p, c);
        if (c->open == 0 && c->was_mutual_last)
            set_mutual(p, c, true);
    }
    pthread_mutex_unlock(&p->lock);
}

void plaintext_enter(struct plaintext *p, const struct addr *caller, uint16_t port, int64_t wall_ms)
{
    enter(p, caller, port, wall_ms, false);
}

void plaintext_leave(struct plaintext *p, const struct addr *caller, uint16_t port, int64_t wall_ms)
{
    leave(p, caller, port, wall_ms, false);
}

void plaintext_enter_older(struct plaintext *p, const struct addr *caller, uint16_t port,
                           int64_t wall_ms)
{
    enter(p, caller, port, wall_ms, true);
}

void plaintext_leave_older(struct plaintext *p, const struct addr *caller, uint16_t port,
                           int64_t wall_ms)
{
    leave(p, caller, port, wall_ms, true);
}

void plaintext_note_direct(struct plaintext *p, const struct addr *caller, uint16_t port,
                           int64_t wall_ms)
{
    struct plaintext_caller *c;

    pthread_mutex_lock(&p->lock);
    c = find(p, caller, port, true);
    if (c) {
        set_mutual(p, c, false);
        c->was_mutual_last = false;
        c->is_direct = true;
        c->last_ms = wall_ms;
        note_change(p, c);
    }
    pthread_mutex_unlock(&p->lock);
}

void plaintext_clear(struct plaintext *p, const struct addr *caller, uint16_t port)
{
    struct plaintext_caller *c;

    if (atomic_load_explicit(&p->count, memory_order_relaxed) == 0)
        return;
    pthread_mutex_lock(&p->lock);
    c = find(p, caller, port, false);
    if (c && c->is_direct)
        c = NULL;
    if (c && c->open > 0) {
        if (!c->was_mutual_last)
            note_change(p, c);
        c->was_mutual_last = true;
    } else if (c && !c->is_mutual) {
        set_mutual(p, c, true);
        note_change(p, c);
    }
    pthread_mutex_unlock(&p->lock);
}

struct plaintext_caller *plaintext_read(struct plaintext *p, uint64_t since, size_t *count,
                                        uint64_t *last)
{
    struct plaintext_caller *list = NULL;
    const struct map_entry *e;

    *count = 0;
    pthread_mutex_lock(&p->lock);
    *last = p->changes;
    if (*last != since)
        list = mem_array(p->callers.count, sizeof(*list));
    for (size_t i = 0; list && (e = map_each(&p->callers, &i));) {
        const struct plaintext_caller *c = e->value;

        if (c->change > since)
            NEXT_SLOT(list, *count, p->callers.count) = *c;
    }
    pthread_mutex_unlock(&p->lock);
    return list;
}
