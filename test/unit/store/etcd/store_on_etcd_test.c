/* The tests of the store's face, on etcd. After each, a second copy must have the same rows. */
#define WORLD_ON_ETCD
#define WORLD_FIRST_SEQ 2 /* the election has the first */

#include "test/unit/fixtures/etcd_world.h"

static struct node writer, follower;

static struct world open_on_etcd(void)
{
    node_begin(&writer);
    node_move(&writer);
    node_join(&follower, 1);
    return writer.w;
}

static void close_on_etcd(struct world *w)
{
    writer.w = *w;
    check_equal(&writer, &follower);
    CHECK_INT(status_of(&follower).listings, 1);
    node_close(&follower);
    node_close(&writer);
}

#define world_open  open_on_etcd
#define world_close close_on_etcd

#include "test/unit/store/store_test.c" /* NOLINT(bugprone-suspicious-include) */
