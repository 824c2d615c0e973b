/* The store's face, as every engine must keep it. etcd/store_on_etcd_test.c runs the same tests. */
#include "test/unit/fixtures/store_world.h"

/* The seq of a test's Nth transaction. */
#define SEQ(n) (WORLD_FIRST_SEQ - 1 + (n))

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

    CHECK_INT(store_seq(w.store), SEQ(0));
    CHECK_INT(world_put(&w, "/a", "{\"n\":1}"), SEQ(1));
    CHECK_INT(world_put(&w, "/b", "{}"), SEQ(2));
    CHECK_INT(world_put(&w, "/a", "{\"n\":2}"), SEQ(3));
    kv = world_get(&w, "/a");
    CHECK_STR(kv.value, "{\"n\":2}");
    CHECK_INT(kv.create_seq, SEQ(1));
    CHECK_INT(kv.mod_seq, SEQ(3));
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
    CHECK_INT(commit(&w, &t).seq, SEQ(2));
    CHECK_INT(world_get(&w, "/a").mod_seq, 0);
    world_put(&w, "/a", "2");
    kv = world_get(&w, "/a");
    CHECK_INT(kv.create_seq, SEQ(3));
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
    CHECK_INT(commit(&w, &t).seq, SEQ(2));
    CHECK_INT(world_get(&w, "/a").mod_seq, SEQ(2));
    CHECK_INT(world_get(&w, "/b").mod_seq, SEQ(2));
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
        {STORE_MOD_SEQ, "/a",  "",    SEQ(1), true },
        {STORE_MOD_SEQ, "/a",  "",    SEQ(2), false},
        {STORE_MOD_SEQ, "/no", "",    0, true },
        {STORE_MOD_SEQ, "/no", "",    SEQ(1), false},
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
        CHECK_INT(result.seq, rows[i].holds ? SEQ(2) : SEQ(1));
        CHECK_INT(result.failed, rows[i].holds ? 0 : 1);
        CHECK_INT(world_get(&w, "/b").mod_seq, rows[i].holds ? SEQ(2) : 0);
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
    CHECK_INT(commit(&w, &t).seq, SEQ(1));
    CHECK_INT(store_seq(w.store), SEQ(1));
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
    CHECK_INT(store_seq(w.store), SEQ(0));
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
    buf_printf(&e->heard, "%lld:", (long long)(seq - SEQ(0)));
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
    e.watch = store_watch_open(w.store, STR("/a"), SEQ(1), on_event, &e, &w.err);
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
    e->watch = store_watch_open(e->w->store, STR("/a/"), SEQ(1), on_event, e, &e->w->err);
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
    e->watch = store_watch_open(e->w->store, STR("/a/"), SEQ(1), on_event, e, &e->w->err);
    CHECK_INT(store_compact(e->w->store, SEQ(2), &e->w->err), 0);
}

/* The replay waits behind the batch of /a/2: until then nobody may take the log from under it. */
TEST(what_a_queued_replay_wants_is_not_compacted)
{
    struct world w = world_open();
    struct ear e = ear_open(&w);

    CHECK(store_watch_open(w.store, STR("/a/"), 0, on_first_open_and_compact, &e, &w.err));
    world_put(&w, "/a/1", "x");
    CHECK_STR(buf_str(&e.heard), "1:+/a/1=x|2:+/a/2=y|");
    CHECK_INT(store_compacted(w.store), SEQ(0));
    OK(store_compact(w.store, SEQ(2), &w.err));
    CHECK_INT(store_compacted(w.store), SEQ(2));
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
    OK(store_compact(w.store, SEQ(2), &w.err));
    CHECK_INT(store_compacted(w.store), SEQ(2));
    CHECK(!store_watch_open(w.store, STR("/a"), SEQ(2), on_event, &e, &w.err));
    CHECK_INT(w.err.code, ERR_MISSING);
    CHECK(strstr(w.err.text, "compacted"));
    CHECK(store_watch_open(w.store, STR("/a"), SEQ(3), on_event, &e, &w.err));
    CHECK_STR(buf_str(&e.heard), "3:+/a=3|");
    CHECK_STR(world_get(&w, "/a").value, "3");
    buf_done(&e.heard);
    world_close(&w);
}

#ifndef WORLD_ON_ETCD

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

#endif
