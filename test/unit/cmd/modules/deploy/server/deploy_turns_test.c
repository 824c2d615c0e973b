#include "cmd/modules/deploy/server/deploy_turns.h"

#include "mesh/base/random.h"
#include "test/test.h"

#define HOSTS 10u

struct fleet {
    struct deploy_turns *turns;
    struct turn_instance instances[HOSTS];
    size_t max_unavailable;
    int64_t now_ms;
};

static struct fleet fleet_of(size_t max_unavailable)
{
    struct fleet f = {deploy_turns_new(0), .max_unavailable = max_unavailable,
                      .now_ms = DEPLOY_GRACE_MS};

    for (size_t i = 0; i < HOSTS; i++)
        f.instances[i].host = f.instances[i].host_id = (struct str){&"0123456789"[i], 1};
    return f;
}

static enum turn_verdict report(struct fleet *f, size_t host, const char *id, enum turn_state state)
{
    const struct turn_report r = {.service = STR("default/api"),
                                  .host_id = f->instances[host].host_id,
                                  .host = f->instances[host].host,
                                  .id = str_from(id),
                                  .state = state,
                                  .max_unavailable = f->max_unavailable};

    return deploy_turns_report(f->turns, &r, f->instances, HOSTS, f->now_ms).verdict;
}

/* Hosts report in a random order. A deploy repairs an instance that is down. */
static void deploy_all(uint64_t rng)
{
    struct fleet f = fleet_of(1 + random_next(&rng) % 3);
    enum turn_state states[HOSTS] = {0};
    size_t ended = 0;

    for (uint64_t n = random_next(&rng) % 4; n > 0; n--)
        f.instances[random_next(&rng) % HOSTS].down = STR("unhealthy");
    for (unsigned step = 0; step < 5000 && ended < HOSTS; step++) {
        const size_t i = random_next(&rng) % HOSTS;
        size_t out = 0;

        if (states[i] == TURN_ACTIVE && random_next(&rng) % 3 == 0) {
            states[i] = TURN_ENDED;
            f.instances[i].down = STR_NONE;
            ended++;
        }
        if (report(&f, i, "a", states[i]) != TURN_GRANTED || states[i] != TURN_WAITING)
            continue;
        states[i] = TURN_ACTIVE;
        for (size_t k = 0; k < HOSTS; k++)
            out += states[k] == TURN_ACTIVE || (f.instances[k].down.n && !f.instances[i].down.n);
        CHECK(out <= f.max_unavailable);
    }
    CHECK_INT(ended, HOSTS);
    deploy_turns_free(f.turns);
}

TEST(all_hosts_get_a_turn_and_never_too_many)
{
    for (uint64_t seed = 1; seed <= 200; seed++)
        deploy_all(seed);
}

TEST(a_failure_stops_those_that_waited_but_not_those_that_come_with_its_repair)
{
    struct fleet f = fleet_of(1);

    CHECK_INT(report(&f, 0, "a", TURN_WAITING), TURN_GRANTED);
    CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_QUEUED);
    report(&f, 0, "a", TURN_FAILED);
    CHECK_INT(report(&f, 2, "b", TURN_WAITING), TURN_QUEUED);
    report(&f, 0, "b", TURN_ACTIVE);
    report(&f, 0, "b", TURN_ENDED);
    CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_STOPPED);
    CHECK_INT(report(&f, 2, "b", TURN_WAITING), TURN_GRANTED);
    deploy_turns_free(f.turns);
}

TEST(a_turn_outlasts_a_new_writer_but_not_the_silence_of_its_host)
{
    struct fleet f = fleet_of(1);

    CHECK_INT(report(&f, 0, "a", TURN_WAITING), TURN_GRANTED);
    deploy_turns_restart(f.turns, f.now_ms);
    CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_QUEUED);
    report(&f, 0, "a", TURN_ACTIVE);
    f.now_ms += DEPLOY_LEASE_MS;
    CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_QUEUED);
    f.now_ms++;
    CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_QUEUED);
    f.now_ms += DEPLOY_RENEWAL_MS;
    CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_GRANTED);
    deploy_turns_free(f.turns);
}

/* The host that waits reports first, and the other only when it has given up its last report. */
TEST(no_turn_is_given_early_after_the_server_has_hung_or_changed)
{
    for (unsigned i = 0; i < 2 * 60; i++) {
        const bool has_changed = i % 2;
        struct fleet f = fleet_of(1);
        struct arena a;
        struct str row;

        arena_init(&a);
        CHECK_INT(report(&f, 0, "a", TURN_WAITING), TURN_GRANTED);
        CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_QUEUED);
        row = deploy_turns_format(f.turns, &a);
        f.now_ms += (int64_t)(i / 2) * 1000;
        if (has_changed)
            deploy_turns_restart(f.turns, f.now_ms);
        for (int64_t ms = 0; ms < (has_changed ? DEPLOY_LEASE_MS : DEPLOY_RENEWAL_MS); ms += 500) {
            deploy_turns_restore(f.turns, row, &a);
            CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_QUEUED);
            f.now_ms += 500;
        }
        report(&f, 0, "a", TURN_ACTIVE);
        f.now_ms += DEPLOY_RENEWAL_MS;
        CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_QUEUED);
        report(&f, 0, "a", TURN_ENDED);
        CHECK_INT(deploy_turns_format(f.turns, &a).n, 0);
        deploy_turns_restore(f.turns, row, &a);
        CHECK_INT(report(&f, 1, "a", TURN_WAITING), TURN_GRANTED);
        deploy_turns_free(f.turns);
        arena_done(&a);
    }
}
