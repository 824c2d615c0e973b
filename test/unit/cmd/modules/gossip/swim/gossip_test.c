/* Members on loopback, with one loop and the real clock. swim_test.c tests failure detection. */
#include "cmd/modules/gossip/swim/gossip.h"

#include "mesh/os/loop.h"
#include "test/test.h"

#define WAIT_TURNS 20000 /* of a millisecond or more */

static const struct aead_key old_key = {.bytes = {1, 2, 3}, .size = 32},
                             new_key = {.bytes = {9}, .size = 16};

struct pool {
    struct loop *loop;
    struct gossip *members[3];
    size_t left;
};

static void changed(void *arg, const struct swim_member *m, enum swim_state before)
{
    (void)arg;
    CHECK(m->name.n > 0 && before <= SWIM_STATES);
}

static void left(void *arg)
{
    ((struct pool *)arg)->left++;
}

static struct gossip *start(struct pool *p, const char *name, const struct aead_key *key,
                            struct str label)
{
    struct gossip_options o = {.loop = p->loop,
                               .listen = {.family = 4, .ip = {127, 0, 0, 1}},
                               .name = str_from(name),
                               .keyring = {.label = label},
                               .timing = swim_timing,
                               .changed = changed,
                               .left = left,
                               .arg = p};
    struct gossip *g;
    struct err err;

    if (key) {
        o.keyring.keys[0] = *key;
        o.keyring.count = 1;
    }
    o.timing.probe_ms = 100;
    o.timing.probe_timeout_ms = 40;
    o.timing.sync_ms = o.timing.rejoin_ms = 200;
    o.address = o.listen;
    g = gossip_new(&o, &err);
    CHECK(g != NULL);
    return g;
}

static bool sees(const struct gossip *g, const char *name, enum swim_state state)
{
    const struct swim_member *m = swim_find(gossip_swim(g), str_from(name));

    return m && m->state == state;
}

static void pass(struct pool *p)
{
    loop_advance(p->loop, 1);
    loop_turn(p->loop, 0);
}

static bool wait_for(struct pool *p, const struct gossip *g, const char *name,
                     enum swim_state state)
{
    for (int i = 0; i < WAIT_TURNS && !sees(g, name, state); i++)
        pass(p);
    return sees(g, name, state);
}

static void pool_init(struct pool *p)
{
    struct err err;

    *p = (struct pool){.loop = loop_new(&err)};
    CHECK(p->loop != NULL);
}

static void pool_done(struct pool *p)
{
    for (size_t i = 0; i < COUNT(p->members); i++)
        gossip_free(p->members[i]);
    loop_free(p->loop);
}

static void introduce(struct gossip *to, const struct gossip *whom)
{
    gossip_add_address(to, &swim_self(gossip_swim(whom))->address);
}

TEST(members_meet_over_sockets)
{
    static const struct {
        const struct aead_key *key;
        struct str label;
    } rows[] = {
        {NULL, STR_INIT("")},
        {&old_key, STR_INIT("")},
        {&old_key, STR_INIT("zone")},
        {NULL, STR_INIT("zone")},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct pool p;

        pool_init(&p);
        p.members[0] = start(&p, "a", rows[i].key, rows[i].label);
        p.members[1] = start(&p, "b", rows[i].key, rows[i].label);
        p.members[2] = start(&p, "c", rows[i].key, rows[i].label);
        introduce(p.members[1], p.members[0]);
        introduce(p.members[2], p.members[0]);
        CHECK(wait_for(&p, p.members[0], "c", SWIM_IS_ALIVE));
        CHECK(wait_for(&p, p.members[1], "c", SWIM_IS_ALIVE));
        gossip_free(p.members[2]);
        p.members[2] = NULL;
        CHECK(wait_for(&p, p.members[0], "c", SWIM_IS_DEAD));
        CHECK(wait_for(&p, p.members[1], "c", SWIM_IS_DEAD));
        CHECK(swim_stats(gossip_swim(p.members[0]))->damaged == 0 &&
              gossip_refused(p.members[0]) == 0);
        pool_done(&p);
    }
}

TEST(a_wrong_key_or_label_is_refused)
{
    static const struct {
        const struct aead_key *key;
        struct str label;
    } rows[] = {
        {&new_key, STR_INIT("zone")},
        {NULL, STR_INIT("zone")},
        {&old_key, STR_INIT("zone2")},
        {&old_key, STR_INIT("")},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct pool p;

        pool_init(&p);
        p.members[0] = start(&p, "a", &old_key, STR("zone"));
        p.members[1] = start(&p, "b", rows[i].key, rows[i].label);
        introduce(p.members[1], p.members[0]);
        for (int k = 0; k < WAIT_TURNS && gossip_refused(p.members[0]) == 0; k++)
            pass(&p);
        CHECK(gossip_refused(p.members[0]) > 0);
        CHECK_INT(swim_count(gossip_swim(p.members[0])), 1);
        CHECK_INT(swim_count(gossip_swim(p.members[1])), 1);
        pool_done(&p);
    }
}

TEST(keys_are_rotated_while_members_talk)
{
    const struct aead_key steps[][2] = {
        {old_key, new_key},
        {new_key, old_key},
        {new_key},
    };
    struct pool p;

    pool_init(&p);
    p.members[0] = start(&p, "a", &old_key, STR("zone"));
    p.members[1] = start(&p, "b", &old_key, STR("zone"));
    introduce(p.members[1], p.members[0]);
    CHECK(wait_for(&p, p.members[0], "b", SWIM_IS_ALIVE));
    for (size_t i = 0; i < COUNT(steps); i++) {
        for (size_t k = 0; k < 2; k++) { /* one after the other: they talk meanwhile */
            uint64_t probes = swim_stats(gossip_swim(p.members[0]))->probes;

            gossip_set_keys(p.members[k], steps[i], i == 2 ? 1 : 2);
            for (int t = 0;
                 t < WAIT_TURNS && swim_stats(gossip_swim(p.members[0]))->probes < probes + 3; t++)
                pass(&p);
        }
    }
    CHECK_INT(gossip_refused(p.members[0]) + gossip_refused(p.members[1]), 0);
    CHECK(sees(p.members[0], "b", SWIM_IS_ALIVE));
    pool_done(&p);
}

TEST(a_member_leaves_gracefully)
{
    struct pool p;

    pool_init(&p);
    p.members[0] = start(&p, "a", &old_key, STR("zone"));
    p.members[1] = start(&p, "b", &old_key, STR("zone"));
    introduce(p.members[1], p.members[0]);
    CHECK(wait_for(&p, p.members[0], "b", SWIM_IS_ALIVE));
    gossip_leave(p.members[1]);
    for (int i = 0; i < WAIT_TURNS && p.left == 0; i++)
        pass(&p);
    CHECK_INT(p.left, 1);
    CHECK(wait_for(&p, p.members[0], "b", SWIM_HAS_LEFT));
    pool_done(&p);
}

TEST(a_port_in_use_is_reported)
{
    struct gossip_options o = {
        .listen = {.family = 4, .ip = {127, 0, 0, 1}}, .name = STR("b"), .timing = swim_timing};
    struct pool p;
    struct err err;

    pool_init(&p);
    p.members[0] = start(&p, "a", NULL, STR_NONE);
    o.loop = p.loop;
    o.listen.port = swim_self(gossip_swim(p.members[0]))->address.port;
    CHECK(gossip_new(&o, &err) == NULL);
    CHECK_INT(err.code, ERR_CONFLICT);
    pool_done(&p);
}
