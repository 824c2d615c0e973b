/* A copy is a database whose table meta has the rows "source" and "position". Any other gets
 * the row "alone" with its first own transaction: see store_alone_seq(). */
#include "store/sqlite/sqlite_parts.h"

#include <string.h>

static int set_bytes(struct store *s, const char *name, struct str value, bool is_text,
                     struct err *err)
{
    sqlite3_stmt *st = db_stmt(s, SQL_META_SET);

    sqlite3_bind_text(st, 1, name, -1, SQLITE_STATIC);
    if (is_text)
        db_bind_value(st, 2, value);
    else
        db_bind_key(st, 2, value);
    return db_run(s, st, err);
}

static int get_bytes(struct store *s, const char *name, struct arena *a, struct str *out,
                     struct err *err)
{
    sqlite3_stmt *st = db_stmt(s, SQL_META_GET);
    int rc;

    sqlite3_bind_text(st, 1, name, -1, SQLITE_STATIC);
    rc = db_next_row(s, st, err);
    if (rc < 0)
        return -1;
    if (rc == 0)
        return err_set(err, ERR_MISSING, "this server does not use etcd");
    *out = arena_str(a, db_column(st, 0));
    sqlite3_reset(st);
    return 0;
}

int replica_read(struct store *s, struct arena *a, struct str *source, struct str *position,
                 struct err *err)
{
    return get_bytes(s, "source", a, source, err) || get_bytes(s, "position", a, position, err) ? -1
                                                                                                : 0;
}

int db_forget_source(sqlite3 *db, struct err *err)
{
    return db_exec(db, "DELETE FROM meta WHERE name IN ('source', 'position', 'alone')", err);
}

/* What a copy loses with the power it gets again, so it need not wait for the disk. */
static int set_waiting_for_disk(struct store *s, bool waits, struct err *err)
{
    return db_exec(s->db, waits ? "PRAGMA synchronous = FULL" : "PRAGMA synchronous = NORMAL", err);
}

static void set_kind(struct store *s, bool is_copy)
{
    struct err ignored;

    s->is_copy = is_copy;
    replica_attach(s, NULL);
    if (is_copy)
        (void)set_waiting_for_disk(s, false, &ignored); /* else it is only slower */
}

int db_load_kind(struct store *s, struct err *err)
{
    int64_t sources;

    if (db_pragma(s->db, "SELECT count(*) FROM meta WHERE name = 'source'", &sources, NULL, 0, err))
        return -1;
    set_kind(s, sources > 0);
    return db_pragma(s->db, "SELECT min(value) FROM meta WHERE name IN ('alone', 'seq')",
                     &s->alone_seq, NULL, 0, err);
}

int replica_enter(struct store *s, struct str source, struct str position, struct err *err)
{
    if (set_waiting_for_disk(s, true, err) || db_begin(s, err))
        return -1;
    if (db_forget_source(s->db, err) || set_bytes(s, "source", source, true, err) ||
        set_bytes(s, "position", position, false, err) || db_run(s, db_stmt(s, SQL_COMMIT), err)) {
        db_rollback(s);
        return -1;
    }
    set_kind(s, true);
    return 0;
}

int replica_leave(struct store *s, struct err *err)
{
    if (set_waiting_for_disk(s, true, err) || db_forget_source(s->db, err))
        return -1;
    s->alone_seq = s->seq;
    set_kind(s, false);
    return 0;
}

void replica_attach(struct store *s, struct store_engine *engine)
{
    s->engine = engine;
    s->role = (struct store_role){.is_writer = !s->is_copy, .is_stale = s->is_copy, .id = ""};
}

void replica_set_role(struct store *s, const struct store_role *role)
{
    s->role = *role;
}

int replica_plan(struct store *s, const struct store_txn *t, struct arena *a,
                 struct store_result *result, struct replica_change *out, struct err *err)
{
    struct change c;
    int rc;

    if (db_start(s, &c, err))
        return -1;
    c.notes_all = true;
    rc = db_run_txn(&c, t, result, err);
    db_rollback(s);
    *out = (struct replica_change){ARENA_ARRAY(a, c.batch->count + 1, struct store_event),
                                   c.batch->count, c.seq};
    for (size_t i = 0; i < out->count; i++)
        out->events[i] = c.batch->events[i];
    arena_join(a, &c.batch->arena);
    db_batch_free(c.batch);
    return rc;
}

int replica_apply(struct store *s, const struct replica_change *change, const char *epoch,
                  struct str position, struct err *err)
{
    bool skips = change->seq != s->seq + 1;
    struct change c;
    int rc = 0;

    if (db_start(s, &c, err))
        return -1;
    c.seq = change->seq;
    c.touched = 1; /* an election changes no key, and has a seq all the same */
    for (size_t i = 0; rc == 0 && i < change->count; i++)
        rc = db_apply_event(&c, &change->events[i], err);
    if (rc == 0)
        rc = set_bytes(s, "position", position, false, err);
    if (rc == 0 && strcmp(epoch, s->epoch) != 0)
        rc = set_bytes(s, "epoch", str_from(epoch), true, err);
    c.forgets_log = skips;
    if (db_end(&c, rc, err))
        return -1;
    str_fit(s->epoch, sizeof(s->epoch), str_from(epoch));
    return 0;
}

void replica_deliver(struct store *s)
{
    db_deliver(s);
}
