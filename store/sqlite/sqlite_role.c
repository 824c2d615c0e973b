/* This server's place among several: what an engine says of it, and who wants to know. */
#include "store/sqlite/sqlite_parts.h"

#include <string.h>

bool store_is_shared(const struct store *s)
{
    return s->is_copy;
}

int64_t store_alone_seq(const struct store *s)
{
    return s->alone_seq;
}

bool store_is_writer(const struct store *s)
{
    return s->role.is_writer;
}

bool store_is_stale(const struct store *s)
{
    return s->role.is_stale;
}

size_t store_servers(const struct store *s, const struct store_server **out)
{
    *out = s->role.servers;
    return s->role.server_count;
}

const struct store_server *store_writer(const struct store *s)
{
    for (size_t i = 0; i < s->role.server_count; i++) {
        if (s->role.servers[i].is_writer)
            return &s->role.servers[i];
    }
    return NULL;
}

const char *store_server_id(const struct store *s)
{
    return s->role.id;
}

void store_resign(struct store *s, int64_t for_ms)
{
    if (s->engine)
        s->engine->resign(s->engine, for_ms);
}

void store_set_linked(struct store *s, bool is_linked)
{
    if (s->engine)
        s->engine->is_linked = is_linked;
}

void store_set_reached(struct store *s, bool is_reached)
{
    if (s->engine)
        s->engine->is_reached = is_reached;
}

/* ---- observers ---- */

void store_observe(struct store *s, struct store_observer *o, void (*fn)(struct store_observer *o))
{
    o->fn = fn;
    list_push(&s->observers, &o->link);
}

void store_unobserve(struct store_observer *o)
{
    if (o->link.next)
        list_remove(&o->link);
}

/* By way of a second list, so that an observer may add and remove others. */
void replica_tell_observers(struct store *s)
{
    struct list_node untold = {0}, *n;

    list_init(&untold);
    while ((n = s->observers.next) != &s->observers) {
        list_remove(n);
        list_push(&untold, n);
    }
    while ((n = untold.next) != &untold) {
        struct store_observer *o = CONTAINER(n, struct store_observer, link);

        list_remove(n);
        list_push(&s->observers, n);
        o->fn(o);
    }
}

/* ---- waiting ---- */

bool store_barrier(struct store *s, struct store_wait *w, store_wait_fn *fn)
{
    if (!s->engine || s->role.is_stale)
        return true;
    store_wait_cancel(w);
    *w = (struct store_wait){.fn = fn};
    s->engine->wait(s->engine, w);
    return false;
}

bool store_await(struct store *s, int64_t seq, struct store_wait *w, store_wait_fn *fn)
{
    if (!s->engine || s->seq >= seq)
        return true;
    store_wait_cancel(w);
    *w = (struct store_wait){.fn = fn, .seq = seq};
    s->engine->wait(s->engine, w);
    return false;
}

void store_wait_cancel(struct store_wait *w)
{
    if (w->link.next)
        list_remove(&w->link);
}

/* ---- shared commits ---- */

void store_defer_begin(struct store *s)
{
    if (!s->engine)
        return;
    s->engine->scope++;
    s->engine->defers = true;
}

void store_defer_end(struct store *s)
{
    if (s->engine)
        s->engine->defers = false;
}

void store_settle(struct store *s)
{
    if (s->engine)
        s->engine->settle(s->engine);
}

bool store_take_turn(struct store *s, bool defers, struct store_wait *w, store_wait_fn *fn)
{
    if (!s->engine || !s->role.is_writer)
        return true;
    store_wait_cancel(w);
    *w = (struct store_wait){.fn = fn, .defers = defers};
    return s->engine->take_turn(s->engine, w);
}

void store_hold_turns(struct store *s)
{
    if (s->engine)
        s->engine->hold_turns(s->engine);
}

bool store_confirm(struct store *s, struct store_receipt *r,
                   void (*fn)(struct store_receipt *r, const struct err *err))
{
    store_receipt_cancel(r);
    r->fn = fn;
    return !s->engine || s->engine->confirm(s->engine, r);
}

void store_receipt_cancel(struct store_receipt *r)
{
    if (r->link.next)
        list_remove(&r->link);
}

/* ---- for tests ---- */

void store_set_role(struct store *s, bool is_writer, bool is_stale)
{
    s->role.is_writer = is_writer;
    s->role.is_stale = is_stale;
    replica_tell_observers(s);
}

static int follow_one(struct store *copy, struct store *from, struct err *err)
{
    struct batch *b = db_batch_new();
    struct change c;
    int rc = db_read_log(from, copy->seq + 1, b, err);

    if (rc == 0 && b->count == 0)
        rc = err_set(err, ERR_MISSING, "the log lacks seq %lld", (long long)b->seq);
    if (rc == 0)
        rc = db_start(copy, &c, err);
    if (rc == 0) {
        for (size_t i = 0; rc == 0 && i < b->count; i++)
            rc = db_apply_event(&c, &b->events[i], err);
        rc = db_finish(&c, rc, err);
    }
    db_batch_free(b);
    return rc;
}

int store_follow(struct store *copy, struct store *from, struct err *err)
{
    memcpy(copy->epoch, from->epoch, sizeof(copy->epoch));
    if (copy->role.is_writer)
        store_set_role(copy, false, copy->role.is_stale);
    while (copy->seq < from->seq) {
        if (follow_one(copy, from, err))
            return -1;
    }
    return 0;
}
