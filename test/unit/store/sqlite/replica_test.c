/* What a file remembers of having been a copy. */
#include "store/sqlite/replica.h"

#include "test/unit/fixtures/store_world.h"

static int64_t alone_seq_after_restart(struct world *w)
{
    const int64_t before = store_alone_seq(w->store);

    store_close(w->store);
    w->store = store_open(w->path, &w->err);
    CHECK(w->store != NULL);
    CHECK_INT(store_alone_seq(w->store), before);
    return before;
}

TEST(own_transactions_never_count_as_those_of_etcd)
{
    struct world w = world_open();

    CHECK_INT(alone_seq_after_restart(&w), 0);
    (void)world_put(&w, "/a", "1");
    (void)world_put(&w, "/a", "2");
    CHECK_INT(alone_seq_after_restart(&w), 0);

    OK(replica_enter(w.store, STR("etcd"), STR("1"), &w.err));
    OK(replica_apply(w.store, &(struct replica_change){.seq = 9}, "epoch", STR("2"), &w.err));
    OK(replica_leave(w.store, &w.err));
    CHECK_INT(alone_seq_after_restart(&w), 9);
    CHECK_INT(world_put(&w, "/a", "3"), 10);
    CHECK_INT(alone_seq_after_restart(&w), 9);
    (void)world_put(&w, "/a", "4");
    CHECK_INT(alone_seq_after_restart(&w), 9);
    world_close(&w);
}

/* An earlier release that moves back does not remove the number. */
TEST(a_copy_forgets_where_its_own_transactions_began)
{
    struct world w = world_open();

    (void)world_put(&w, "/a", "1");
    OK(replica_enter(w.store, STR("etcd"), STR("1"), &w.err));
    store_close(w.store);
    w.store = store_open(w.path, &w.err);
    CHECK(w.store != NULL);
    CHECK_INT(store_alone_seq(w.store), 1);
    world_close(&w);
}
