/* The store's face, as any engine must keep it, and what is SQLite's own below. */
#include "test/unit/fixtures/store_world.h"

#include <fcntl.h>
#include <sys/stat.h>

#include "mesh/os/file.h"
#include "store/records/ledger.h"
#include "store/sqlite/migrate.h"

static struct store_result commit(struct world *w, struct store_txn *t)
{
    struct store_result result = {0};
    int rc = store_commit(w->store, t, &result, &w->err);

    store_txn_done(t);
    test_ok(rc, &w->err, __FILE__, __LINE__);
    return result;
}

TEST(a_key_counts_its_versions_and_remembers_its_making)
{
    struct world w = world_open();
    struct store_kv kv;

    CHECK_INT(store_seq(w.store), 0);
    CHECK_INT(world_put(&w, "/a", "{\"n\":1}"), 1);
    CHECK_INT(world_put(&w, "/b", "{}"), 2);
    CHECK_INT(world_put(&w, "/a", "{\"n\":2}"), 3);
    kv = world_get(&w, "/a");
    CHECK_STR(kv.value, "{\"n\":2}");
    CHECK_INT(kv.create_seq, 1);
    CHECK_INT(kv.mod_seq, 3);
    CHECK_INT(kv.version, 2);
    kv = world_get(&w, "/absent");
    CHECK_INT(kv.mod_seq, 0);
    world_close(&w);
}

TEST(a_key_made_again_starts_at_version_one)
{
    struct world w = world_open();
    struct store_txn t;
    struct store_kv kv;

    world_put(&w, "/a", "1");
    store_txn_init(&t);
    store_txn_delete(&t, STR("/a"));
    CHECK_INT(commit(&w, &t).seq, 2);
    CHECK_INT(world_get(&w, "/a").mod_seq, 0);
    world_put(&w, "/a", "2");
    kv = world_get(&w, "/a");
    CHECK_INT(kv.create_seq, 3);
    CHECK_INT(kv.version, 1);
    world_close(&w);
}

TEST(every_operation_of_a_transaction_has_one_seq)
{
    struct world w = world_open();
    struct store_txn t;

    world_put(&w, "/old", "1");
    store_txn_init(&t);
    store_txn_put(&t, STR("/a"), STR("1"));
    store_txn_put(&t, STR("/b"), STR("2"));
    store_txn_delete(&t, STR("/old"));
    CHECK_INT(commit(&w, &t).seq, 2);
    CHECK_INT(world_get(&w, "/a").mod_seq, 2);
    CHECK_INT(world_get(&w, "/b").mod_seq, 2);
    CHECK_INT(world_get(&w, "/old").mod_seq, 0);
    world_close(&w);
}

TEST(a_compare_that_does_not_hold_changes_nothing)
{
    static const struct {
        enum store_test test;
        const char *key, *value;
        int64_t mod_seq;
        bool holds;
    } rows[] = {
        {STORE_EXISTS,  "/a",  "",    0, true },
        {STORE_EXISTS,  "/no", "",    0, false},
        {STORE_ABSENT,  "/no", "",    0, true },
        {STORE_ABSENT,  "/a",  "",    0, false},
        {STORE_MOD_SEQ, "/a",  "",    1, true },
        {STORE_MOD_SEQ, "/a",  "",    2, false},
        {STORE_MOD_SEQ, "/no", "",    0, true },
        {STORE_MOD_SEQ, "/no", "",    1, false},
        {STORE_VALUE,   "/a",  "one", 0, true },
        {STORE_VALUE,   "/a",  "two", 0, false},
        {STORE_VALUE,   "/no", "",    0, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct world w = world_open();
        struct store_result result;
        struct store_txn t;

        world_put(&w, "/a", "one");
        store_txn_init(&t);
        store_txn_if(&t, STORE_EXISTS, STR("/a"));
        if (rows[i].test == STORE_MOD_SEQ)
            store_txn_if_seq(&t, str_from(rows[i].key), rows[i].mod_seq);
        else if (rows[i].test == STORE_VALUE)
            store_txn_if_value(&t, str_from(rows[i].key), str_from(rows[i].value));
        else
            store_txn_if(&t, rows[i].test, str_from(rows[i].key));
        store_txn_put(&t, STR("/b"), STR("1"));
        result = commit(&w, &t);
        CHECK_INT(result.succeeded, rows[i].holds);
        CHECK_INT(result.seq, rows[i].holds ? 2 : 1);
        CHECK_INT(result.failed, rows[i].holds ? 0 : 1);
        CHECK_INT(world_get(&w, "/b").mod_seq, rows[i].holds ? 2 : 0);
        world_close(&w);
    }
}

TEST(deleting_what_is_not_there_takes_no_seq)
{
    struct world w = world_open();
    struct store_txn t;

    world_put(&w, "/a", "1");
    store_txn_init(&t);
    store_txn_delete(&t, STR("/no"));
    store_txn_delete_prefix(&t, STR("/none/"));
    CHECK_INT(commit(&w, &t).seq, 1);
    CHECK_INT(store_seq(w.store), 1);
    world_close(&w);
}

TEST(transactions_keep_to_the_limits_of_etcd)
{
    struct world w = world_open();
    struct store_result result;
    struct store_txn *t = calloc(1, sizeof(*t));
    char *big = malloc(STORE_TXN_BYTES);
    char key[32];

    memset(big, ' ', STORE_TXN_BYTES);
    store_txn_init(t);
    for (unsigned i = 0; i < STORE_TXN_OPS; i++) {
        snprintf(key, sizeof(key), "/k/%u", i);
        store_txn_put(t, str_from(key), STR("1"));
    }
    OK(store_commit(w.store, t, &result, &w.err));
    store_txn_put(t, STR("/one/more"), STR("1"));
    FAILS(store_commit(w.store, t, &result, &w.err), ERR_LIMIT, "at most 126");
    store_txn_clear(t);
    store_txn_put(t, STR("/big"), (struct str){big, STORE_TXN_BYTES - 4});
    OK(store_commit(w.store, t, &result, &w.err));
    store_txn_clear(t);
    store_txn_put(t, STR("/big"), (struct str){big, STORE_TXN_BYTES - 3});
    FAILS(store_commit(w.store, t, &result, &w.err), ERR_LIMIT, "bytes");
    store_txn_done(t);
    free(t);
    free(big);
    world_close(&w);
}

TEST(a_key_is_written_only_once_in_a_transaction)
{
    struct world w = world_open();
    struct store_result result;
    struct store_txn t;

    store_txn_init(&t);
    store_txn_put(&t, STR("/a"), STR("1"));
    store_txn_delete(&t, STR("/a"));
    FAILS(store_commit(w.store, &t, &result, &w.err), ERR_INVALID, "twice");
    store_txn_clear(&t);
    store_txn_put(&t, STR("/a/b"), STR("1"));
    store_txn_delete_prefix(&t, STR("/a/"));
    FAILS(store_commit(w.store, &t, &result, &w.err), ERR_INVALID, "twice");
    store_txn_clear(&t);
    store_txn_put(&t, STR(""), STR("1"));
    FAILS(store_commit(w.store, &t, &result, &w.err), ERR_INVALID, "1 to 1024 bytes");
    store_txn_done(&t);
    CHECK_INT(store_seq(w.store), 0);
    world_close(&w);
}

TEST(lists_are_in_bytewise_order_and_stay_within_the_prefix)
{
    struct world w = world_open();
    struct store_range range = {.prefix = STR("/a/")};
    struct store_kv *rows;
    bool more;
    size_t n;

    world_put(&w, "/a/2", "2");
    world_put(&w, "/a", "no");
    world_put(&w, "/b/1", "no");
    world_put(&w, "/a/10", "10");
    world_put(&w, "/a/\xff", "last");
    world_put(&w, "/a/1", "1");
    OK(store_list(w.store, &range, &w.arena, &rows, &n, &more, &w.err));
    CHECK_INT(n, 4);
    CHECK(!more);
    CHECK_STR(rows[0].key, "/a/1");
    CHECK_STR(rows[1].key, "/a/10");
    CHECK_STR(rows[2].value, "2");
    CHECK_STR(rows[3].value, "last");
    range.limit = 2;
    OK(store_list(w.store, &range, &w.arena, &rows, &n, &more, &w.err));
    CHECK_INT(n, 2);
    CHECK(more);
    range.after = rows[1].key;
    range.keys_only = true;
    OK(store_list(w.store, &range, &w.arena, &rows, &n, &more, &w.err));
    CHECK_INT(n, 2);
    CHECK(!more);
    CHECK_STR(rows[0].key, "/a/2");
    CHECK_STR(rows[0].value, "");
    range = (struct store_range){.prefix = STR("/a/"), .after = STR("/a/2"), .descending = true};
    OK(store_list(w.store, &range, &w.arena, &rows, &n, &more, &w.err));
    CHECK_INT(n, 2);
    CHECK_STR(rows[0].key, "/a/10");
    range = (struct store_range){.prefix = STR("")};
    OK(store_list(w.store, &range, &w.arena, &rows, &n, &more, &w.err));
    CHECK_INT(n, 6);
    world_close(&w);
}

/* ----------------------------------------------------------------- watching */

/* What a watcher was told, as text: "3:+/a=1 -/b|" per transaction. */
struct ear {
    struct world *w;
    struct buf heard;
    struct store_watch *watch;
    int depth, deepest;
    int echoes; /* commits to make from within the callback */
    bool close; /* itself, on the first call */
};

static void on_event(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct ear *e = arg;

    e->depth++;
    e->deepest = MAX(e->deepest, e->depth);
    buf_printf(&e->heard, "%lld:", (long long)seq);
    for (size_t i = 0; i < count; i++)
        buf_printf(&e->heard, "%s%s%.*s=%.*s", i ? " " : "", events[i].deleted ? "-" : "+",
                   STR_ARG(events[i].key), STR_ARG(events[i].value));
    buf_addc(&e->heard, '|');
    if (e->close)
        store_watch_close(e->watch);
    if (e->echoes-- > 0)
        world_put(e->w, "/a/echo", "e");
    e->depth--;
}

static struct ear ear_open(struct world *w)
{
    struct ear e = {.w = w};

    buf_init(&e.heard, 1 << 16);
    return e;
}

TEST(watchers_hear_each_transaction_once_in_order_and_only_their_prefix)
{
    struct world w = world_open();
    struct ear e = ear_open(&w);
    struct store_txn t;

    world_put(&w, "/a/before", "1");
    e.watch = store_watch_open(w.store, STR("/a/"), 0, on_event, &e, &w.err);
    CHECK(e.watch);
    world_put(&w, "/a/1", "x");
    world_put(&w, "/b/1", "y");
    store_txn_init(&t);
    store_txn_put(&t, STR("/a/2"), STR("z"));
    store_txn_put(&t, STR("/b/2"), STR("z"));
    store_txn_delete(&t, STR("/a/1"));
    commit(&w, &t);
    CHECK_STR(buf_str(&e.heard), "2:+/a/1=x|4:+/a/2=z -/a/1=|");
    store_watch_close(e.watch);
    world_put(&w, "/a/3", "x");
    CHECK_STR(buf_str(&e.heard), "2:+/a/1=x|4:+/a/2=z -/a/1=|");
    buf_done(&e.heard);
    world_close(&w);
}

TEST(a_commit_from_a_watcher_is_heard_later_never_nested)
{
    struct world w = world_open();
    struct ear e = ear_open(&w), late = ear_open(&w);

    e.echoes = 2;
    e.watch = store_watch_open(w.store, STR("/a/"), 0, on_event, &e, &w.err);
    late.watch = store_watch_open(w.store, STR("/a/"), 0, on_event, &late, &w.err);
    world_put(&w, "/a/1", "x");
    CHECK_STR(buf_str(&e.heard), "1:+/a/1=x|2:+/a/echo=e|3:+/a/echo=e|");
    CHECK_STR(buf_str(&late.heard), "1:+/a/1=x|2:+/a/echo=e|3:+/a/echo=e|");
    CHECK_INT(e.deepest, 1);
    buf_done(&e.heard);
    buf_done(&late.heard);
    world_close(&w);
}

TEST(a_watcher_may_close_itself)
{
    struct world w = world_open();
    struct ear e = ear_open(&w);

    e.close = true;
    e.watch = store_watch_open(w.store, STR("/"), 0, on_event, &e, &w.err);
    world_put(&w, "/1", "x");
    world_put(&w, "/2", "x");
    CHECK_STR(buf_str(&e.heard), "1:+/1=x|");
    buf_done(&e.heard);
    world_close(&w);
}

TEST(a_late_watcher_hears_the_past_with_the_values_of_then)
{
    struct world w = world_open();
    struct ear e = ear_open(&w);
    struct store_txn t;

    world_put(&w, "/a", "1");
    world_put(&w, "/a", "2");
    store_txn_init(&t);
    store_txn_delete(&t, STR("/a"));
    commit(&w, &t);
    world_put(&w, "/other", "1");
    world_put(&w, "/a", "3");
    e.watch = store_watch_open(w.store, STR("/a"), 1, on_event, &e, &w.err);
    world_put(&w, "/a", "4");
    CHECK_STR(buf_str(&e.heard), "1:+/a=1|2:+/a=2|3:-/a=|5:+/a=3|6:+/a=4|");
    buf_done(&e.heard);
    world_close(&w);
}

static void on_first_open_late(void *arg, const struct store_event *events, size_t count,
                               int64_t seq)
{
    struct ear *e = arg;

    (void)events;
    (void)count;
    (void)seq;
    if (e->watch)
        return;
    world_put(e->w, "/a/2", "y");
    e->watch = store_watch_open(e->w->store, STR("/a/"), 1, on_event, e, &e->w->err);
    world_put(e->w, "/a/3", "z");
}

TEST(a_watch_opened_from_a_watcher_misses_nothing_and_hears_nothing_twice)
{
    struct world w = world_open();
    struct ear e = ear_open(&w);

    CHECK(store_watch_open(w.store, STR("/a/"), 0, on_first_open_late, &e, &w.err));
    world_put(&w, "/a/1", "x");
    CHECK_STR(buf_str(&e.heard), "1:+/a/1=x|2:+/a/2=y|3:+/a/3=z|");
    CHECK_INT(e.deepest, 1);
    buf_done(&e.heard);
    world_close(&w);
}

static void on_first_open_and_compact(void *arg, const struct store_event *events, size_t count,
                                      int64_t seq)
{
    struct ear *e = arg;

    (void)events;
    (void)count;
    (void)seq;
    if (e->watch)
        return;
    world_put(e->w, "/a/2", "y");
    e->watch = store_watch_open(e->w->store, STR("/a/"), 1, on_event, e, &e->w->err);
    CHECK_INT(store_compact(e->w->store, 2, &e->w->err), 0);
}

/* The replay waits behind the batch of /a/2: until then nobody may take the log from under it. */
TEST(what_a_queued_replay_wants_is_not_compacted)
{
    struct world w = world_open();
    struct ear e = ear_open(&w);

    CHECK(store_watch_open(w.store, STR("/a/"), 0, on_first_open_and_compact, &e, &w.err));
    world_put(&w, "/a/1", "x");
    CHECK_STR(buf_str(&e.heard), "1:+/a/1=x|2:+/a/2=y|");
    CHECK_INT(store_compacted(w.store), 0);
    OK(store_compact(w.store, 2, &w.err));
    CHECK_INT(store_compacted(w.store), 2);
    buf_done(&e.heard);
    world_close(&w);
}

TEST(what_was_compacted_cannot_be_replayed)
{
    struct world w = world_open();
    struct ear e = ear_open(&w);

    world_put(&w, "/a", "1");
    world_put(&w, "/a", "2");
    world_put(&w, "/a", "3");
    OK(store_compact(w.store, 2, &w.err));
    CHECK_INT(store_compacted(w.store), 2);
    CHECK(!store_watch_open(w.store, STR("/a"), 2, on_event, &e, &w.err));
    CHECK_INT(w.err.code, ERR_MISSING);
    CHECK(strstr(w.err.text, "compacted"));
    CHECK(store_watch_open(w.store, STR("/a"), 3, on_event, &e, &w.err));
    CHECK_STR(buf_str(&e.heard), "3:+/a=3|");
    CHECK_STR(world_get(&w, "/a").value, "3");
    buf_done(&e.heard);
    world_close(&w);
}

/* ------------------------------------------------------------------- copies */

TEST(a_copy_that_follows_has_the_same_rows_and_events_and_does_not_commit)
{
    struct world w = world_open(), copy = world_open();
    struct ear e = ear_open(&copy);
    struct store_result result;
    struct store_txn t;

    e.watch = store_watch_open(copy.store, STR("/"), 0, on_event, &e, &w.err);
    world_put(&w, "/a", "1");
    world_put(&w, "/b", "2");
    store_txn_init(&t);
    store_txn_put(&t, STR("/a"), STR("3"));
    store_txn_delete(&t, STR("/b"));
    commit(&w, &t);
    OK(store_follow(copy.store, w.store, &w.err));
    CHECK_STR(buf_str(&e.heard), "1:+/a=1|2:+/b=2|3:+/a=3 -/b=|");
    CHECK_INT(world_get(&copy, "/a").version, 2);
    CHECK_STR(str_from(store_epoch(copy.store)), store_epoch(w.store));
    store_txn_init(&t);
    store_txn_put(&t, STR("/c"), STR("1"));
    FAILS(store_commit(copy.store, &t, &result, &w.err), ERR_NOT_WRITER, "nothing was changed");
    store_set_role(copy.store, true, false);
    CHECK_INT(commit(&copy, &t).seq, 4);
    buf_done(&e.heard);
    world_close(&copy);
    world_close(&w);
}

/* ----------------------------------------------------------------- the file */

TEST(what_was_written_is_there_after_opening_again)
{
    struct world w = world_open();
    char epoch[32];
    struct stat st;

    world_put(&w, "/a", "1");
    snprintf(epoch, sizeof(epoch), "%s", store_epoch(w.store));
    CHECK_INT(strlen(epoch), 26);
    CHECK_INT(stat(w.path, &st), 0);
    CHECK_INT(st.st_mode & 07777, 0600);
    store_close(w.store);
    w.store = store_open(w.path, &w.err);
    CHECK(w.store);
    CHECK_STR(world_get(&w, "/a").value, "1");
    CHECK_INT(store_seq(w.store), 1);
    CHECK_TEXT(store_epoch(w.store), epoch);
    world_close(&w);
}

TEST(a_second_server_is_kept_out)
{
    struct world w = world_open();

    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_CONFLICT);
    CHECK(strstr(w.err.text, "another weft server"));
    world_close(&w);
}

/* Overwrite bytes of the closed database. user_version is at 60 in the file, big-endian. */
static void patch(struct world *w, off_t at, const void *bytes, size_t n)
{
    int fd;

    store_close(w->store);
    w->store = NULL;
    fd = open(w->path, O_RDWR | O_CLOEXEC);
    CHECK(fd >= 0);
    CHECK_INT(pwrite(fd, bytes, n, at), n);
    close(fd);
}

TEST(a_database_of_a_newer_weft_is_refused_and_not_touched)
{
    static const unsigned char newer[4] = {0, 0, 0, 99};
    struct world w = world_open();
    struct stat before, after;

    world_put(&w, "/a", "1");
    patch(&w, 60, newer, sizeof(newer));
    CHECK_INT(stat(w.path, &before), 0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_UNSUPPORTED);
    CHECK(strstr(w.err.text, "newer weft"));
    CHECK_INT(stat(w.path, &after), 0);
    CHECK_INT(before.st_size, after.st_size);
    CHECK_INT(before.st_mtim.tv_nsec, after.st_mtim.tv_nsec);
    world_close(&w);
}

/* The views of step 2 exist, so doing it again must fail: which shows the copy, and the way back.
 */
TEST(a_migration_that_fails_leaves_the_old_version_and_a_copy)
{
    static const unsigned char older[4] = {0, 0, 0, 1}, latest[4] = {0, 0, 0, 3};
    struct world w = world_open();
    char copy[128];

    CHECK_INT(migrate_latest(), 3);
    world_put(&w, "/a", "1");
    patch(&w, 60, older, sizeof(older));
    CHECK(!store_open(w.path, &w.err));
    CHECK(strstr(w.err.text, "migrating the database to schema 2"));
    snprintf(copy, sizeof(copy), "%s.before-2", w.path);
    CHECK(file_exists(copy));
    patch(&w, 60, latest, sizeof(latest));
    w.store = store_open(w.path, &w.err);
    CHECK(w.store);
    CHECK_STR(world_get(&w, "/a").value, "1");
    world_close(&w);
}

TEST(schema_3_gathers_the_certificates_of_each_host)
{
    static const unsigned char older[4] = {0, 0, 0, 2};
    struct world w = world_open();
    struct ledger_certificate *list;
    size_t n;

    for (int i = 0; i < 70; i++) {
        const char *host = i < 66 ? "A" : "B";

        world_put(&w, arena_printf(&w.arena, "/cert/%02d", i).p,
                  arena_printf(&w.arena, "{\"serial\":\"%02d\",\"identity\":\"x\",\"host\":\"%s\",\"pin\":\"p\",\"not_after_ms\":%d}", i, host, i).p);
        world_put(&w, arena_printf(&w.arena, "/host-cert/%s/%02d", host, i).p, "{}");
    }
    patch(&w, 60, older, sizeof(older));
    w.store = store_open(w.path, &w.err);
    CHECK(w.store);
    CHECK_INT(world_count(&w, "/"), 3);
    OK(ledger_certificate_list(w.store, STR("A"), STR_NONE, 0, &w.arena, &list, &n, &w.err));
    CHECK(n == 66 && str_eq(list[65].serial, STR("65")) && str_eq(list[65].pin, STR("p")) && list[65].not_after_ms == 65);
    OK(ledger_certificate_list(w.store, STR("B"), STR_NONE, 0, &w.arena, &list, &n, &w.err));
    CHECK_INT(n, 4);
    world_close(&w);
}

struct fake_engine {
    int copies, steps, last;
};

static int fake_copy(void *arg, const char *path, struct err *err)
{
    struct fake_engine *f = arg;

    (void)err;
    f->copies++;
    CHECK_TEXT(path, "/nowhere/db.before-2");
    return 0;
}

static int fake_apply(void *arg, const char *text, int version, struct err *err)
{
    struct fake_engine *f = arg;

    (void)err;
    CHECK(text[0]);
    f->steps++;
    f->last = version;
    return 0;
}

TEST(migrations_run_in_order_after_one_copy)
{
    struct fake_engine fresh = {0}, old = {0}, new = {0};
    struct migrate_engine e = {fake_copy, fake_apply, &fresh};
    struct err err;

    CHECK_INT(migrate_run(&e, 0, "/nowhere/db", &err), 0);
    CHECK_INT(fresh.copies, 0);
    CHECK_INT(fresh.steps, migrate_latest());
    CHECK_INT(fresh.last, migrate_latest());
    e.arg = &old;
    CHECK_INT(migrate_run(&e, 1, "/nowhere/db", &err), 0);
    CHECK_INT(old.copies, 1);
    CHECK_INT(old.steps, migrate_latest() - 1);
    e.arg = &new;
    CHECK_INT(migrate_run(&e, migrate_latest(), "/nowhere/db", &err), 0);
    CHECK_INT(new.copies + new.steps, 0);
}

TEST(a_file_that_is_no_database_is_refused)
{
    struct world w = world_open();
    struct err err;

    store_close(w.store);
    w.store = NULL;
    CHECK_INT(file_write(w.path,
                         STR("dear diary, today I did not write a database at all, but I "
                             "wrote more than a hundred bytes of prose."),
                         0600, &err),
              0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_INVALID);
    CHECK(strstr(w.err.text, "not a database of weft"));
    world_close(&w);
}

TEST(a_missing_or_empty_database_is_no_new_one)
{
    struct world w = world_open();

    CHECK(!store_create(w.path, &w.err));
    store_close(w.store);
    w.store = NULL;
    CHECK(!store_create(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_CONFLICT);
    CHECK_INT(truncate(w.path, 0), 0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_INVALID);
    CHECK(strstr(w.err.text, "is empty: restore a backup"));
    CHECK_INT(unlink(w.path), 0);
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_MISSING);
    CHECK(!file_exists(w.path));
    world_close(&w);
}

TEST(a_damaged_database_is_refused)
{
    struct world w = world_open();
    char key[32], junk[4096];

    memset(junk, 0xa5, sizeof(junk));
    for (int i = 0; i < 500; i++) {
        snprintf(key, sizeof(key), "/k/%d", i);
        world_put(&w, key, "{\"some\":\"text that fills pages\"}");
    }
    patch(&w, 5 * 4096, junk, sizeof(junk));
    CHECK(!store_open(w.path, &w.err));
    CHECK_INT(w.err.code, ERR_IO);
    CHECK(strstr(w.err.text, "damaged"));
    world_close(&w);
}

/* A backup of the present state, with one file in it. */
static void make_backup(struct world w, const char *path)
{
    const struct store_file files[] = {
        {STR("ca/root.key"), {"k\0y", 3}}
    };
    struct store_image *image = store_image_open(w.path, true, &w.err);

    OK(image ? 0 : -1);
    OK(store_image_backup(image, files, COUNT(files), path, &w.err));
    FAILS(store_image_backup(image, files, COUNT(files), path, &w.err), ERR_CONFLICT,
          "exists already");
    store_image_close(image);
}

static bool file_has(const char *path, const char *text)
{
    struct buf b;
    struct err err;
    bool found;

    buf_init(&b, 8 << 20);
    test_ok(file_read(path, &b, &err), &err, __FILE__, __LINE__);
    found = memmem(b.p, b.n, text, strlen(text)) != NULL;
    buf_done(&b);
    return found;
}

TEST(a_backup_restores_with_its_files_and_a_new_epoch)
{
    struct world w = world_open();
    char backup[128], other[128], epoch[32];
    struct store_image *image;
    struct store_file *files;
    struct stat st;
    size_t count;

    snprintf(backup, sizeof(backup), "%s/backup", w.dir);
    snprintf(other, sizeof(other), "%s/other.db", w.dir);
    snprintf(epoch, sizeof(epoch), "%s", store_epoch(w.store));
    world_put(&w, "/a", "1");
    make_backup(w, backup); /* the store is open: a server may run */
    world_put(&w, "/a", "2");
    CHECK_INT(stat(backup, &st), 0);
    CHECK_INT(st.st_mode & 07777, 0600);
    image = store_image_open(backup, false, &w.err);
    CHECK(image);
    OK(store_image_files(image, &w.arena, &files, &count, &w.err));
    CHECK_INT(count, 1);
    CHECK_STR(files[0].name, "ca/root.key");
    CHECK(str_eq(files[0].data, (struct str){"k\0y", 3}));
    FAILS(store_restore(image, w.path, &w.err), ERR_CONFLICT, "move it away");
    OK(store_restore(image, other, &w.err));
    store_image_close(image);
    CHECK(file_has(backup, "ca/root.key"));
    CHECK(!file_has(other, "ca/root.key"));
    store_close(w.store);
    w.store = store_open(other, &w.err);
    CHECK(w.store);
    CHECK_STR(world_get(&w, "/a").value, "1");
    CHECK_INT(store_seq(w.store), 1);
    CHECK(strcmp(store_epoch(w.store), epoch) != 0);
    world_close(&w);
}

/* As a kill leaves it: database and log, and nobody who has them open. */
static void leave_log(struct world w, const char *to)
{
    static const char *const ends[] = {"", "-wal"};
    char from[128], name[128];
    struct buf b;

    for (size_t i = 0; i < COUNT(ends); i++) {
        snprintf(from, sizeof(from), "%s%s", w.path, ends[i]);
        snprintf(name, sizeof(name), "%s%s", to, ends[i]);
        buf_init(&b, 8 << 20);
        OK(file_read(from, &b, &w.err));
        OK(file_write(name, buf_str(&b), 0600, &w.err));
        buf_done(&b);
    }
}

TEST(a_copy_laid_over_a_dead_servers_database_is_refused_and_stays_as_it_is)
{
    struct world w = world_open();
    char dead[128], backup[128], plain[128];
    const char *const copies[] = {backup, plain};
    struct buf b, now;

    snprintf(dead, sizeof(dead), "%s/dead.db", w.dir);
    snprintf(backup, sizeof(backup), "%s/backup", w.dir);
    snprintf(plain, sizeof(plain), "%s/plain", w.dir);
    world_put(&w, "/a", "1");
    make_backup(w, backup);
    OK(store_backup(w.store, plain, &w.err));
    world_put(&w, "/a", "2");
    for (size_t i = 0; i < COUNT(copies); i++) {
        leave_log(w, dead);
        buf_init(&b, 8 << 20);
        buf_init(&now, 8 << 20);
        OK(file_read(copies[i], &b, &w.err));
        OK(file_write(dead, buf_str(&b), 0600, &w.err));
        CHECK(!store_open(dead, &w.err));
        CHECK_INT(w.err.code, ERR_CONFLICT);
        CHECK(strstr(w.err.text, "weft restore"));
        CHECK(!store_open_whole(dead, &w.err));
        OK(file_read(dead, &now, &w.err));
        CHECK(str_eq(buf_str(&b), buf_str(&now)));
        buf_done(&b);
        buf_done(&now);
    }
    world_close(&w);
}

/* Names, sizes and times of all files in the folder. */
static void list_folder(const char *dir, struct buf *out)
{
    static const char *const any[] = {"", NULL};
    char **names = NULL;
    struct err err;
    struct stat st;
    size_t count;

    test_ok(file_list(dir, any, &names, &count, &err), &err, __FILE__, __LINE__);
    for (size_t i = 0; i < count; i++) {
        char path[512];

        snprintf(path, sizeof(path), "%s/%s", dir, names[i]);
        CHECK_INT(stat(path, &st), 0);
        buf_printf(out, "%s %lld %lld.%ld\n", names[i], (long long)st.st_size,
                   (long long)st.st_mtim.tv_sec, st.st_mtim.tv_nsec);
    }
    file_list_free(names, count);
}

TEST(a_look_at_a_dead_servers_database_reads_its_log_and_changes_nothing)
{
    struct world w = world_open();
    char dir[128], dead[160];
    struct store *whole;
    struct store_kv kv;
    struct buf before, after;

    snprintf(dir, sizeof(dir), "%s/a%%20?b#", w.dir); /* what means something in a URI */
    snprintf(dead, sizeof(dead), "%s/weft.db", dir);
    OK(file_mkdirs(dir, 0700, &w.err));
    world_put(&w, "/a", "in the log alone");
    leave_log(w, dead);
    buf_init(&before, 4096);
    buf_init(&after, 4096);
    list_folder(dir, &before);
    whole = store_open_whole(dead, &w.err);
    OK(whole ? 0 : -1);
    OK(store_get(whole, STR("/a"), &w.arena, &kv, &w.err));
    CHECK_STR(kv.value, "in the log alone");
    store_close(whole);
    list_folder(dir, &after);
    CHECK(str_eq(buf_str(&before), buf_str(&after)));
    buf_done(&before);
    buf_done(&after);
    world_close(&w);
}

TEST(a_folder_behind_a_link_is_fine)
{
    struct world w = world_open();
    char link[128], path[160];

    snprintf(link, sizeof(link), "%s/link", w.dir);
    snprintf(path, sizeof(path), "%s/link/weft.db", w.dir);
    world_put(&w, "/a", "1");
    store_close(w.store);
    CHECK_INT(symlink(w.dir, link), 0);
    w.store = store_open(path, &w.err);
    OK(w.store ? 0 : -1);
    CHECK_STR(world_get(&w, "/a").value, "1");
    world_close(&w);
}

TEST(a_full_disk_refuses_the_write_and_keeps_everything)
{
    struct world w = world_open();
    char *big = malloc(1 << 20);
    struct store_result result;
    struct store_txn t;

    memset(big, ' ', 1 << 20);
    world_put(&w, "/a", "1");
    OK(store_limit_bytes(w.store, 300 << 10, &w.err));
    store_txn_init(&t);
    store_txn_put(&t, STR("/a"), STR("2"));
    store_txn_put(&t, STR("/big"), (struct str){big, 1 << 20});
    FAILS(store_commit(w.store, &t, &result, &w.err), ERR_FULL, "nothing was changed");
    CHECK_STR(world_get(&w, "/a").value, "1");
    CHECK_INT(store_seq(w.store), 1);
    CHECK_INT(world_put(&w, "/small", "1"), 2); /* what fits is still taken */
    OK(store_limit_bytes(w.store, 0, &w.err));
    OK(store_commit(w.store, &t, &result, &w.err));
    CHECK_INT(result.seq, 3);
    store_txn_done(&t);
    free(big);
    world_close(&w);
}
