/* Several stores on one real etcd: following, barriers, elections, lost answers, and moves. */
#include "test/unit/fixtures/etcd_world.h"

#include "mesh/format/protobuf.h"
#include "store/etcd/etcd_reseal.h"
#include "store/etcd/layout.h"

/* Static, so that a test that fails leaves nothing on the loop that points into a dead stack. */
static struct node nodes[80];
static size_t nodes_used;

static struct node *new_node(void)
{
    CHECK(nodes_used < COUNT(nodes));
    return &nodes[nodes_used++];
}

static struct node *new_writer(void)
{
    struct node *n = new_node();

    node_begin(n);
    node_move(n);
    return n;
}

static size_t live_count(struct node *n)
{
    const struct store_server *servers;

    return store_servers(n->w.store, &servers);
}

static struct node *new_follower(struct node *writer)
{
    struct node *n = new_node();

    node_join(n, 1);
    UNTIL(live_count(writer) == 2 && live_count(n) == 2);
    return n;
}

/* With a value of NULL, delete the key. */
static int try_write(struct node *n, const char *key, const char *value)
{
    struct store_result result;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    if (value)
        store_txn_put(&t, str_from(key), str_from(value));
    else
        store_txn_delete(&t, str_from(key));
    rc = store_commit(n->w.store, &t, &result, &n->w.err);
    store_txn_done(&t);
    return rc;
}

#define WRITE_FAILS(n, key, code, words)                                                           \
    test_fails(try_write((n), (key), "x"), &(n)->w.err, (code), (words), __FILE__, __LINE__)

static void put_many(struct node *n, unsigned transactions, size_t value_bytes)
{
    struct str value = {memset(arena_alloc(&n->w.arena, value_bytes), 'v', value_bytes),
                        value_bytes};
    struct store_result result;
    struct store_txn t;

    for (unsigned i = 0; i < transactions; i++) {
        store_txn_init(&t);
        for (unsigned k = 0; k < 100; k++)
            store_txn_put(&t, arena_printf(&t.arena, "/many/%u/%u", i, k), value);
        test_ok(store_commit(n->w.store, &t, &result, &n->w.err), &n->w.err, __FILE__, __LINE__);
        store_txn_done(&t);
    }
}

static void count_events(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)seq;
    *(size_t *)arg += count;
}

static struct etcd_reply raw_range(struct node *n)
{
    const struct layout l = {.prefix = str_from(cluster.prefix)};
    struct etcd_reply reply;
    struct buf request;
    struct str text;

    buf_init(&request, 4096);
    etcd_write_range(&request, layout_span(&l, "", STR_NONE, &n->w.arena), 0, 0);
    CHECK_INT(cluster_call("/etcdserverpb.KV/Range", buf_str(&request), &n->w.arena, &text),
              ETCD_OK);
    CHECK(etcd_read_range(text, &n->w.arena, &reply));
    buf_done(&request);
    return reply;
}

/* As another program would; with an empty value, delete. */
static void raw_write(struct node *n, const char *name, struct str value)
{
    struct str key = arena_printf(&n->w.arena, "%s/%s", cluster.prefix, name);
    struct buf txn;

    buf_init(&txn, 4096);
    if (value.n > 0)
        etcd_then_put(&txn, key, value, 0);
    else
        etcd_then_delete(&txn, (struct etcd_span){.key = key});
    CHECK_INT(cluster_call("/etcdserverpb.KV/Txn", buf_str(&txn), NULL, NULL), ETCD_OK);
    buf_done(&txn);
}

static void compact(int64_t revision)
{
    struct buf request;

    buf_init(&request, 64);
    protobuf_uint(&request, 1, (uint64_t)revision);
    protobuf_uint(&request, 2, true); /* answer when it is done */
    CHECK_INT(cluster_call("/etcdserverpb.KV/Compact", buf_str(&request), NULL, NULL), ETCD_OK);
    buf_done(&request);
}

/* Returns whether its guard held. */
static bool deliver_kept(struct node *n)
{
    struct etcd_reply reply;
    struct str text;

    CHECK_INT(cluster_call("/etcdserverpb.KV/Txn", cluster.nodes[0].kept, &n->w.arena, &text),
              ETCD_OK);
    str_free(cluster.nodes[0].kept);
    CHECK(etcd_read_txn(text, &n->w.arena, &reply));
    return reply.succeeded;
}

/* ---- following ---- */

struct barrier {
    struct store_wait wait;
    int passed; /* 1, or -1 if it was given up */
};

static void on_barrier(struct store_wait *w, bool is_current)
{
    CONTAINER(w, struct barrier, wait)->passed = is_current ? 1 : -1;
}

TEST(behind_a_barrier_a_follower_has_every_acknowledged_write)
{
    struct node *a = new_writer(), *b = new_follower(a);

    WRITE_FAILS(b, "/k", ERR_NOT_WRITER, "nothing was changed");
    CHECK_TEXT(store_writer(b->w.store)->id, store_server_id(a->w.store));
    for (int i = 0; i < 50; i++) {
        struct barrier barrier = {0};
        int64_t seq = world_put(&a->w, "/k", "v");

        CHECK(!store_barrier(b->w.store, &barrier.wait, on_barrier));
        UNTIL(barrier.passed);
        CHECK_INT(barrier.passed, 1);
        CHECK_INT(store_seq(b->w.store), seq);
    }
    node_close(b);
    node_close(a);
}

/* An older read that is under way must not let a barrier pass. */
TEST(each_barrier_waits_for_a_read_that_began_after_it)
{
    static struct barrier barriers[10];
    struct node *a = new_writer(), *b = new_follower(a);
    int64_t seqs[COUNT(barriers)];

    for (size_t i = 0; i < COUNT(barriers); i++) {
        seqs[i] = world_put(&a->w, "/k", "v");
        CHECK(!store_barrier(b->w.store, &barriers[i].wait, on_barrier));
        loop_turn(cluster.loop, 0);
    }
    for (size_t i = 0; i < COUNT(barriers); i++) {
        UNTIL(barriers[i].passed);
        CHECK(barriers[i].passed == 1 && barriers[i].wait.seq >= seqs[i]);
    }
    node_close(b);
    node_close(a);
}

TEST(a_follower_that_is_cut_off_passes_no_barrier)
{
    struct node *a = new_writer(), *b = new_follower(a);
    struct barrier barrier = {0};

    cluster.nodes[1].is_cut_off = true;
    world_put(&a->w, "/k", "v");
    CHECK(!store_barrier(b->w.store, &barrier.wait, on_barrier));
    UNTIL(barrier.passed);
    CHECK_INT(barrier.passed, -1);
    cluster.nodes[1].is_cut_off = false;
    check_equal(a, b);
    node_close(b);
    node_close(a);
}

TEST(a_long_absence_is_replayed_in_fragments)
{
    struct node *a = new_writer(), *b = new_follower(a);

    node_stop(b);
    put_many(a, 8, 10000);
    node_start(b);
    check_equal(a, b);
    CHECK_INT(status_of(b).listings, 0);
    node_close(b);
    node_close(a);
}

/* From exactly that revision, etcd 3.4 replays the transaction without its delete. */
TEST(a_delete_at_the_compacted_revision_is_not_missed)
{
    struct node *a = new_writer(), *b = new_follower(a);
    size_t events = 0;

    world_put(&a->w, "/stays", "1");
    node_stop(b);
    b->options.only_follows = true; /* so that no revision lies between the put and the delete */
    node_start(b);
    UNTIL(live_count(a) == 1 && !store_is_stale(b->w.store));
    world_put(&a->w, "/goes", "1");
    check_equal(a, b);
    node_stop(b);
    CHECK_INT(try_write(a, "/goes", NULL), 0);
    compact(raw_range(a).revision);
    CHECK(store_watch_open(b->w.store, STR("/"), 0, count_events, &events, &b->w.err));
    node_start(b);
    check_equal(a, b);
    CHECK_INT(events, 1);
    node_close(b);
    node_close(a);
}

TEST(a_listing_has_pages_and_tells_the_watchers_only_the_difference)
{
    struct node *a = new_writer(), *b;
    size_t events = 0;

    put_many(a, 101, 1);
    b = new_follower(a);
    check_equal(a, b);
    node_stop(b);
    world_put(&a->w, "/many/0/0", "changed");
    world_put(&a->w, "/new", "1");
    CHECK_INT(try_write(a, "/many/99/99", NULL), 0);
    world_put(&a->w, "/new", "2");
    compact(raw_range(a).revision);
    CHECK(store_watch_open(b->w.store, STR("/"), 0, count_events, &events, &b->w.err));
    node_start(b);
    check_equal(a, b);
    CHECK_INT(events, 3);
    CHECK_INT(store_compacted(b->w.store), store_seq(b->w.store));
    node_close(b);
    node_close(a);
}

TEST(a_follower_with_a_full_disk_is_stale_until_there_is_room)
{
    struct node *a = new_writer(), *b = new_follower(a);

    CHECK_INT(store_limit_bytes(b->w.store, 4096, &b->w.err), 0);
    put_many(a, 1, 1000);
    UNTIL(status_of(b).trouble == ETCD_TROUBLE_COPY && live_count(a) == 1);
    CHECK(store_is_stale(b->w.store));
    CHECK(strstr(status_of(b).why.text, "free some space"));
    CHECK_INT(store_limit_bytes(b->w.store, 0, &b->w.err), 0);
    check_equal(a, b);
    UNTIL(!store_is_stale(b->w.store) && live_count(a) == 2);
    node_close(b);
    node_close(a);
}

/* ---- seals ---- */

TEST(etcd_sees_no_value_and_another_key_opens_nothing)
{
    struct node *a = new_writer(), *b = new_node();
    struct etcd_reply all;
    size_t at;

    world_put(&a->w, "/k", "a private key");
    all = raw_range(a);
    CHECK(all.count > 1);
    for (size_t i = 0; i < all.count; i++)
        CHECK(!str_find(all.kvs[i].value, STR("private"), &at));
    node_point(b, 1);
    b->options.key.seal.bytes[0]++;
    node_start(b);
    UNTIL(status_of(b).trouble == ETCD_TROUBLE_FOREIGN);
    CHECK(strstr(status_of(b).why.text, "store.key"));
    CHECK_INT(raw_range(a).count, all.count);
    node_close(b);
    node_close(a);
}

TEST(a_row_that_another_program_deletes_swaps_or_sets_back_reaches_no_copy)
{
    for (int way = 0; way < 3; way++) {
        struct node *a = new_writer(), *b = new_node();
        struct str old;

        world_put(&a->w, "/k", "old");
        old = raw_range(a).kvs[0].value;
        world_put(&a->w, "/k", "new");
        raw_write(a, way == 1 ? "@data/other" : "@data/k", way == 0 ? STR_NONE : old);
        UNTIL(status_of(a).trouble == ETCD_TROUBLE_FOREIGN);
        CHECK_STR(world_get(&a->w, "/k").value, "new");
        world_put(&a->w, "/goes-on", "1");
        node_point(b, 1);
        node_start(b);
        UNTIL(status_of(b).trouble == ETCD_TROUBLE_FOREIGN);
        CHECK_INT(store_seq(b->w.store), 0);
        node_close(b);
        node_close(a);
    }
}

static void on_resealed(void *arg, const struct err *err)
{
    *(enum err_code *)arg = err ? err->code : ERR_NONE;
}

static void advance_key(struct node *n, enum etcd_key_stage stage, const struct aead_key *next)
{
    CHECK_INT(etcd_key_advance(&n->options.key, stage, next, &n->w.err), 0);
    if (stage == ETCD_KEY_SEAL) {
        node_stop(n);
        node_start(n);
    } else {
        etcd_store_accept_keys(n->etcd, &n->options.key);
    }
}

static struct node *writer_of(struct node *a, struct node *b)
{
    UNTIL(store_is_writer(a->w.store) || store_is_writer(b->w.store));
    return store_is_writer(a->w.store) ? a : b;
}

TEST(after_a_rotation_the_old_key_opens_nothing_and_no_row_has_changed)
{
    const struct aead_key next = {{9}, AEAD_KEY_MAX};
    struct node *a = new_writer(), *b = new_follower(a), *c = new_node();
    const struct layout old = {str_from(cluster.prefix), a->options.key};
    static enum err_code outcome = ERR_UNKNOWN;
    struct etcd_reseal *reseal;
    struct etcd_reply all;

    put_many(a, 2, 10);
    for (enum etcd_key_stage stage = ETCD_KEY_ACCEPT; stage <= ETCD_KEY_SEAL; stage++) {
        advance_key(b, stage, &next);
        world_put(&writer_of(a, b)->w, "/between", "1");
        advance_key(a, stage, &next);
    }
    reseal = etcd_reseal_start(&(struct etcd_reseal_options){cluster.loop, &test_transport,
                                                             node_settings(a), a->options.key,
                                                             on_resealed, &outcome},
                               &a->w.err);
    UNTIL(outcome != ERR_UNKNOWN);
    CHECK_INT(outcome, ERR_NONE);
    etcd_reseal_free(reseal);
    all = raw_range(a);
    CHECK(all.count > 200);
    for (size_t i = 0; i < all.count; i++)
        CHECK(!layout_key_of(&old, &all.kvs[i]));
    world_put(&writer_of(a, b)->w, "/after", "1");
    check_equal(a, b);
    CHECK(!status_of(a).trouble && !status_of(b).trouble);
    node_point(c, 2);
    c->options.key.seal = next;
    node_start(c);
    check_equal(a, c);
    node_close(c);
    node_close(b);
    node_close(a);
}

/* ---- commits ---- */

struct receipt {
    struct store_receipt receipt;
    bool is_called;
    enum err_code code;
};

static void on_receipt(struct store_receipt *r, const struct err *err)
{
    CONTAINER(r, struct receipt, receipt)->is_called = true;
    CONTAINER(r, struct receipt, receipt)->code = err ? err->code : ERR_NONE;
}

static void defer_write(struct node *n, const char *key, const char *value, struct receipt *r)
{
    store_defer_begin(n->w.store);
    CHECK_INT(try_write(n, key, value), 0);
    CHECK(!store_confirm(n->w.store, &r->receipt, on_receipt));
    store_defer_end(n->w.store);
}

TEST(deferred_commits_share_a_transaction_and_are_hidden_until_etcd_has_it)
{
    static struct receipt receipts[40];
    struct node *a = new_writer(), *b = new_follower(a);
    int64_t seq = store_seq(a->w.store);
    size_t events = 0;

    CHECK(store_watch_open(a->w.store, STR("/k"), 0, count_events, &events, &a->w.err));
    for (size_t i = 0; i < COUNT(receipts); i++)
        defer_write(a, arena_printf(&a->w.arena, "/k%zu", i % 30).p, "v", &receipts[i]);
    CHECK_INT(world_get(&a->w, "/k0").mod_seq, 0);
    CHECK_INT(events, 0);
    UNTIL(receipts[COUNT(receipts) - 1].is_called);
    for (size_t i = 0; i < COUNT(receipts); i++)
        CHECK(receipts[i].is_called && receipts[i].code == ERR_NONE);
    CHECK_INT(events, 30);
    CHECK_INT(store_seq(a->w.store), seq + 1);
    check_equal(a, b);
    node_close(b);
    node_close(a);
}

TEST(held_turns_wait_until_etcd_has_the_queue)
{
    static struct receipt first, second;
    static struct barrier turn;
    struct node *a = new_writer();

    defer_write(a, "/first", "v", &first);
    store_hold_turns(a->w.store);
    CHECK(!store_take_turn(a->w.store, true, &turn.wait, on_barrier));
    UNTIL(turn.passed);
    CHECK(first.is_called && world_get(&a->w, "/first").mod_seq);
    defer_write(a, "/second", "v", &second);
    CHECK(store_take_turn(a->w.store, true, &turn.wait, on_barrier));
    UNTIL(second.is_called);
    node_close(a);
}

static void check_same_page(struct world *a, struct world *b, const struct store_range *range)
{
    struct store_kv *mine, *theirs;
    size_t count, their_count;
    bool more, their_more;

    CHECK_INT(store_list(a->store, range, &a->arena, &mine, &count, &more, &a->err), 0);
    CHECK_INT(store_list(b->store, range, &b->arena, &theirs, &their_count, &their_more, &b->err),
              0);
    CHECK(count == their_count && more == their_more);
    for (size_t i = 0; i < count; i++)
        CHECK(str_eq(mine[i].key, theirs[i].key) && str_eq(mine[i].value, theirs[i].value));
}

static unsigned draw(uint64_t *state, unsigned below)
{
    *state = *state * 6364136223846793005u + 1442695040888963407u;
    return (unsigned)(*state >> 33) % below;
}

/* The model is a store without etcd that gets the same commits. */
TEST(deferred_and_other_commits_in_any_order_act_as_one_after_the_other)
{
    struct node *a = new_writer(), *b = new_follower(a);
    struct world model = world_open();
    uint64_t seed = 1;

    for (unsigned i = 0; i < 1500; i++) {
        struct str key = arena_printf(&model.arena, "/r/%u", draw(&seed, i % 500 < 250 ? 8 : 400));
        struct str other = arena_printf(&model.arena, "/r/%u", draw(&seed, 8));
        const struct store_range page = {STR("/r/"), draw(&seed, 2) ? other : STR_NONE,
                                         draw(&seed, 4), draw(&seed, 2), draw(&seed, 2)};
        struct store_result result, expected;
        bool defers = draw(&seed, 300) > 0;
        struct store_txn t;

        store_txn_init(&t);
        if (draw(&seed, 3) == 0)
            store_txn_if(&t, draw(&seed, 2) ? STORE_EXISTS : STORE_ABSENT, other);
        if (draw(&seed, 4) == 0)
            store_txn_delete(&t, key);
        else
            store_txn_put(&t, key, arena_printf(&t.arena, "%u", i));
        CHECK_INT(store_commit(model.store, &t, &expected, &model.err), 0);
        if (defers)
            store_defer_begin(a->w.store);
        CHECK_INT(store_commit(a->w.store, &t, &result, &a->w.err), 0);
        CHECK_INT(result.succeeded, expected.succeeded);
        CHECK_INT(status_of(a).unknown_commits, 0); /* the model cannot follow a timeout of etcd */
        check_same_page(&a->w, &model, &page);
        store_defer_end(a->w.store);
        store_txn_done(&t);
        if (i % 500 < 250 && draw(&seed, 10) == 0)
            loop_turn(cluster.loop, 1);
    }
    store_settle(a->w.store);
    check_same_page(&a->w, &model, &(struct store_range){.prefix = STR("/r/")});
    check_equal(a, b);
    world_close(&model);
    node_close(b);
    node_close(a);
}

TEST(what_was_queued_behind_an_unknown_commit_is_refused_and_never_stored)
{
    static struct receipt first, second;
    struct node *a = new_writer();

    cluster.nodes[0].mishap = MISHAP_LOSE_ANSWER_AND_CUT;
    defer_write(a, "/first", "v", &first);
    UNTIL(cluster.nodes[0].is_cut_off);
    defer_write(a, "/second", "v", &second);
    UNTIL(first.is_called && second.is_called);
    CHECK_INT(first.code, ERR_UNKNOWN);
    CHECK_INT(second.code, ERR_IO);
    cluster.nodes[0].is_cut_off = false;
    UNTIL(try_write(a, "/third", "v") == 0);
    CHECK(world_get(&a->w, "/first").mod_seq && !world_get(&a->w, "/second").mod_seq);
    node_close(a);
}

TEST(a_commit_whose_answer_is_lost_succeeds_once)
{
    struct node *a = new_writer(), *b = new_follower(a);
    int64_t revision = raw_range(a).revision;

    cluster.nodes[0].mishap = MISHAP_LOSE_ANSWER;
    world_put(&a->w, "/k", "v");
    CHECK_INT(raw_range(a).revision, revision + 1);
    check_equal(a, b);
    node_close(b);
    node_close(a);
}

TEST(an_unknown_commit_that_took_effect_reaches_the_watchers_once)
{
    struct node *a = new_writer();
    size_t events = 0;

    CHECK(store_watch_open(a->w.store, STR("/k"), 0, count_events, &events, &a->w.err));
    cluster.nodes[0].mishap = MISHAP_LOSE_ANSWER_AND_CUT;
    WRITE_FAILS(a, "/k", ERR_UNKNOWN, "may or may not");
    WRITE_FAILS(a, "/other", ERR_IO, "nothing was changed");
    CHECK_INT(events, 0);
    cluster.nodes[0].is_cut_off = false;
    UNTIL(try_write(a, "/next", "1") == 0);
    CHECK_INT(events, 1);
    CHECK_INT(world_get(&a->w, "/k").version, 1);
    CHECK_INT(world_get(&a->w, "/other").mod_seq, 0);
    node_close(a);
}

TEST(a_request_that_arrives_after_an_election_is_void)
{
    struct node *a = new_writer(), *b = new_follower(a);

    UNTIL(store_servers(a->w.store, &(const struct store_server *){NULL}) == 2);
    cluster.nodes[0].mishap = MISHAP_KEEP_REQUEST;
    WRITE_FAILS(a, "/k", ERR_UNKNOWN, "may or may not");
    CHECK(strstr(a->w.err.text, "on the writer"));
    UNTIL(store_is_writer(b->w.store));
    CHECK(!deliver_kept(a));
    world_put(&b->w, "/by-b", "1");
    cluster.nodes[0].is_cut_off = false;
    check_equal(a, b);
    CHECK(!store_is_writer(a->w.store));
    CHECK_INT(world_get(&a->w, "/k").mod_seq, 0);
    node_close(b);
    node_close(a);
}

/* ---- elections ---- */

TEST(a_writer_that_resigns_or_stops_is_replaced)
{
    struct node *a = new_writer(), *b = new_follower(a);

    world_put(&a->w, "/k", "1");
    store_resign(a->w.store, 1000);
    WRITE_FAILS(a, "/k", ERR_NOT_WRITER, "nothing was changed");
    UNTIL(store_is_writer(b->w.store));
    world_put(&b->w, "/k", "2");
    node_close(b);
    UNTIL(store_is_writer(a->w.store));
    CHECK_STR(world_get(&a->w, "/k").value, "2");
    node_close(a);
}

static size_t count_alone(struct node *n)
{
    const struct store_server *servers;
    size_t count = store_servers(n->w.store, &servers), alone = 0;

    for (size_t i = 0; i < count; i++)
        alone += servers[i].is_alone;
    return alone;
}

TEST(servers_learn_through_etcd_who_has_no_links)
{
    struct node *a = new_writer(), *b = new_follower(a);

    UNTIL(count_alone(a) == 2);
    store_set_linked(b->w.store, true);
    UNTIL(count_alone(a) == 1);
    store_set_linked(b->w.store, false);
    UNTIL(count_alone(a) == 2);
    CHECK(store_is_writer(a->w.store));
    node_close(b);
    node_close(a);
}

TEST(a_request_is_repeated_when_etcd_has_dropped_it_for_a_change_of_its_users)
{
    struct node *a = new_writer();
    uint64_t elections = status_of(a).elections;

    cluster.nodes[0].old_auth_answers = 5;
    world_put(&a->w, "/k", "1");
    CHECK(cluster.nodes[0].old_auth_answers <= 0);
    CHECK_INT(status_of(a).elections, elections);
    node_close(a);
}

TEST(a_writer_with_a_full_disk_resigns)
{
    struct node *a = new_writer(), *b = new_follower(a);
    char *large = memset(arena_zalloc(&a->w.arena, 100001), 'v', 100000);

    CHECK_INT(store_limit_bytes(a->w.store, 4096, &a->w.err), 0);
    test_fails(try_write(a, "/k", large), &a->w.err, ERR_FULL, "nothing was changed", __FILE__,
               __LINE__);
    UNTIL(store_is_writer(b->w.store));
    CHECK_INT(world_get(&b->w, "/k").mod_seq, 0);
    node_close(b);
    node_close(a);
}

static int raise_format(struct node *n)
{
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    rc = etcd_store_raise_format(n->w.store, 2, &t, &n->w.err);
    store_txn_done(&t);
    return rc;
}

TEST(the_oldest_version_writes_until_the_format_is_raised)
{
    struct node *a = new_writer(), *b = new_node();
    int format;

    node_point(b, 1);
    b->options.version = "0.9.0";
    node_start(b);
    UNTIL(store_is_writer(b->w.store));
    node_stop(a);
    a->options.format = 2;
    node_start(a);
    test_fails(raise_format(b), &b->w.err, ERR_CONFLICT, "upgrade it first", __FILE__, __LINE__);
    node_stop(b);
    UNTIL(store_is_writer(a->w.store) && live_count(a) == 1);
    CHECK_INT(raise_format(a), 0);
    node_start(b);
    UNTIL(status_of(b).trouble == ETCD_TROUBLE_TOO_OLD);
    CHECK_INT(etcd_store_format(b->w.store, &format, &b->w.err), 0);
    CHECK_INT(format, 1);
    node_stop(a);
    a->options.format = 1;
    node_start(a);
    CHECK_INT(status_of(a).trouble, ETCD_TROUBLE_TOO_OLD);
    node_close(b);
    node_close(a);
}

static struct node *start_twin(struct node *a, bool has_its_name)
{
    struct node *twin = new_node();

    node_init(twin, 1);
    if (has_its_name)
        memcpy(twin->number, a->number, sizeof(twin->number));
    else
        twin->options.address = "another";
    store_close(twin->w.store);
    CHECK_INT(unlink(twin->w.path), 0);
    CHECK_INT(store_backup(a->w.store, twin->w.path, &a->w.err), 0);
    twin->w.store = store_open(twin->w.path, &twin->w.err);
    node_start(twin);
    return twin;
}

TEST(a_copy_with_another_name_waits_until_its_original_is_gone)
{
    struct node *a = new_writer(), *twin = start_twin(a, false);

    UNTIL(status_of(twin).trouble == ETCD_TROUBLE_TWIN);
    CHECK_INT(try_write(a, "/k", "v"), 0);
    CHECK_INT(status_of(a).trouble, ETCD_TROUBLE_NONE);
    node_close(a);
    UNTIL(store_is_writer(twin->w.store) && !status_of(twin).trouble);
    node_close(twin);
}

TEST(an_original_takes_its_id_back_from_a_copy_with_another_address)
{
    struct node *a = new_writer(), *twin = start_twin(a, false);

    node_stop(a);
    UNTIL(store_is_writer(twin->w.store));
    a->options.is_original = true;
    node_start(a);
    UNTIL(store_is_writer(a->w.store) && status_of(twin).trouble == ETCD_TROUBLE_TWIN);
    node_close(twin);
    node_close(a);
}

TEST(of_two_servers_with_one_id_and_name_the_first_is_live_unless_only_the_other_is_reached)
{
    struct node *a = new_writer(), *twin = start_twin(a, true);
    const struct store_server *live;

    UNTIL(store_servers(twin->w.store, &live) == 1 && live->is_contested);
    CHECK_INT(try_write(a, "/k", "v"), 0);
    WRITE_FAILS(twin, "/k", ERR_NOT_WRITER, "nothing was changed");
    store_set_reached(twin->w.store, true);
    UNTIL(store_is_writer(twin->w.store) && status_of(a).trouble == ETCD_TROUBLE_TWIN);
    WRITE_FAILS(a, "/k", ERR_NOT_WRITER, "state folder was copied");
    node_close(twin);
    UNTIL(store_is_writer(a->w.store));
    node_close(a);
}

/* ---- moves ---- */

TEST(a_move_takes_along_what_is_written_meanwhile)
{
    struct node *a = new_node(), *b;
    char key[32];

    node_begin(a);
    put_many(a, 30, 100);
    node_start_move(a);
    for (unsigned i = 0; !a->has_moved; i++) {
        snprintf(key, sizeof(key), "/many/%u/%u", i % 30, i % 97);
        CHECK_INT(try_write(a, key, i % 3 ? key : NULL), 0);
        loop_turn(cluster.loop, 1);
    }
    CHECK_INT(a->w.err.code, ERR_NONE);
    node_start(a);
    b = new_follower(a);
    check_equal(a, b);
    node_close(b);
    node_close(a);
}

/* The process ends after each of its transactions in turn, with the next one still on its way. */
TEST(a_move_that_is_cut_short_leaves_one_truth)
{
    for (int spared = 0; spared < 5; spared++) {
        struct node *a = new_node(), *b;

        node_begin(a);
        put_many(a, 2, 10);
        cluster.nodes[0].spared = spared;
        cluster.nodes[0].mishap = MISHAP_KEEP_REQUEST;
        node_start_move(a);
        UNTIL(a->has_moved || cluster.nodes[0].is_cut_off);
        if (a->has_moved)
            node_start(a);
        UNTIL(cluster.nodes[0].is_cut_off);
        node_stop(a);
        cluster.nodes[0].is_cut_off = false;
        CHECK_INT(store_is_shared(a->w.store), spared >= 3);
        if (store_is_shared(a->w.store)) {
            WRITE_FAILS(a, "/k", ERR_NOT_WRITER, "nothing was changed");
            node_start(a);
            UNTIL(store_is_writer(a->w.store));
        } else {
            CHECK_INT(try_write(a, "/many/0/0", NULL), 0);
            node_move(a);
        }
        CHECK(!deliver_kept(a) || spared == 4); /* the last one only says that it is live */
        UNTIL(live_count(a) == 1);
        b = new_node();
        node_join(b, 1);
        check_equal(a, b);
        node_close(b);
        node_close(a);
    }
}

TEST(a_prefix_that_has_any_key_is_left_alone)
{
    struct node *a = new_node();

    node_begin(a);
    raw_write(a, "of/somebody", STR("else"));
    node_start_move(a);
    UNTIL(a->has_moved);
    CHECK_INT(a->w.err.code, ERR_CONFLICT);
    CHECK_INT(raw_range(a).count, 1);
    world_put(&a->w, "/k", "v");
    node_close(a);
}

TEST(a_move_back_ends_after_a_restart_and_stops_the_others)
{
    struct node *a = new_writer(), *b = new_follower(a);

    world_put(&a->w, "/k", "v");
    cluster.nodes[0].mishap = MISHAP_LOSE_ANSWER_AND_CUT;
    test_fails(etcd_store_leave(a->etcd, &a->w.err), &a->w.err, ERR_UNKNOWN, "may or may not",
               __FILE__, __LINE__);
    node_stop(a);
    CHECK(store_is_shared(a->w.store));
    UNTIL(status_of(b).trouble == ETCD_TROUBLE_CLOSED);
    CHECK(!store_is_writer(b->w.store));
    cluster.nodes[0].is_cut_off = false;
    node_start(a);
    UNTIL(!store_is_shared(a->w.store));
    check_equal(a, b);
    node_stop(a);
    world_put(&a->w, "/k", "alone");
    node_close(b);
    node_close(a);
}
