#include "store/records/caller_rows.h"

#include "test/unit/fixtures/store_world.h"

#define DAY_0  1767225600000 /* midnight */
#define DOMAIN STR("cluster.local")
#define JOB    "default/web spiffe://cluster.local/ns/default/sa/job"
#define SHOP   "default/web spiffe://cluster.local/ns/default/sa/shop"

static void add(struct world *w, const char *pair, int64_t ms)
{
    const struct caller_row call = {.pair = str_from(pair), .last_ms = ms};

    CHECK_INT(caller_rows_add(w->store, &call, 1, &w->err), 0);
}

TEST(a_caller_is_written_once_a_day_and_expires)
{
    struct world w = world_open();
    struct caller_row *rows;
    struct arena a;
    bool has_more;
    size_t count;
    int64_t seq;

    arena_init(&a);
    add(&w, JOB, DAY_0);
    add(&w, SHOP, DAY_0);
    seq = store_seq(w.store);
    CHECK(!caller_rows_is_new(w.store, STR(SHOP), DAY_0 + CALLER_DAY_MS - 1));
    add(&w, SHOP, DAY_0 + CALLER_DAY_MS - 1);
    CHECK_INT(caller_rows_expire(w.store, DOMAIN, DAY_0 + CALLER_KEEP_MS - 1, &has_more, &w.err),
              0);
    CHECK_INT(store_seq(w.store), seq);

    add(&w, SHOP, DAY_0 + CALLER_DAY_MS);
    add(&w, SHOP, DAY_0); /* from an agent that was away */
    CHECK_INT(caller_rows_expire(w.store, DOMAIN, DAY_0 + CALLER_KEEP_MS, &has_more, &w.err), 0);
    CHECK_INT(caller_rows_list(w.store, STR("default/web "), &a, &rows, &count, &w.err), 0);
    CHECK_INT(count, 1);
    CHECK_STR(rows[0].pair, SHOP);
    CHECK_INT(rows[0].first_ms, DAY_0);
    CHECK_INT(rows[0].last_ms, DAY_0 + CALLER_DAY_MS);
    arena_done(&a);
    world_close(&w);
}

TEST(the_rows_of_a_host_go_when_it_is_removed)
{
    struct world w = world_open();
    bool has_more;

    world_put(&w, "/reg/host/01ARZ3NDEKTSV4RRFFQ69G5FAV", "{}");
    add(&w, JOB, DAY_0);
    add(&w, "a/b spiffe://cluster.local/ns/default/sa/host-01arz3ndektsv4rrffq69g5fav", DAY_0);
    add(&w, "a/b spiffe://other.mesh/ns/default/sa/host-01arz3ndektsv4rrffq69g5fav", DAY_0);
    OK(caller_rows_expire(w.store, DOMAIN, DAY_0, &has_more, &w.err));
    CHECK_INT(world_count(&w, "/caller/"), 3);
    world_delete(&w, "/reg/host/01ARZ3NDEKTSV4RRFFQ69G5FAV");
    OK(caller_rows_expire(w.store, DOMAIN, DAY_0, &has_more, &w.err));
    CHECK_INT(world_count(&w, "/caller/"), 2);
    CHECK_INT(world_count(&w, "/caller/a/b spiffe://cluster.local/"), 0);
    world_close(&w);
}
