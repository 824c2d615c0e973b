/* A caller that makes few calls: with a mark of the servers, and on its own. */
#include "mesh/base/clock.h"
#include "mesh/os/log.h"
#include "proxy/upstream/balance/adaptive.h"
#include "test/unit/fixtures/proxy_world.h"

#define LEASE_MS 180000

/* Four endpoints. The first has a mark for so long, unless that is 0. */
static void begin(struct choices *w, int64_t marked_ms, uint64_t seed)
{
    static const uint16_t ports[] = {1, 2, 3, 4};

    log_level = LOG_WARN;
    choices_init(w, 1);
    part_unref(w->c);
    w->c = cluster_part("c", CLUSTER_ENDPOINTS);
    cluster_endpoints(w->c, ports, COUNT(ports), NULL);
    w->c->endpoints->endpoints[0].marked_until_ms = marked_ms ? clock_wall_ms() + marked_ms : 0;
    cluster_view_show(w->v, &w->table, w->c->endpoints, w->now);
    w->rng = seed;
}

/* Return how many of the calls go to the first endpoint, where they end as given. */
static unsigned make_calls(struct choices *w, unsigned count, int64_t pause_ms,
                           enum adaptive_result first)
{
    unsigned hits = 0;

    for (unsigned n = 0; n < count; n++) {
        struct adaptive_call observed;
        bool is_trial;
        size_t i;

        w->v->now_ms = w->now += pause_ms;
        endpoint_uses_refresh(w->v, w->c, w->now);
        i = adaptive_pick(w->v, w->c, &w->rng, NULL, &is_trial);
        adaptive_begin(&observed, w->v, w->v->blocks[i], is_trial);
        adaptive_end(&observed, i == 0 ? first : ADAPTIVE_SERVED, w->now + 5);
        hits += i == 0;
    }
    return hits;
}

TEST(callers_that_know_nothing_give_a_marked_endpoint_only_trials)
{
    unsigned hits = 0;

    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct choices w;

        begin(&w, LEASE_MS, seed);
        CHECK_INT(endpoint_causes(w.v->blocks[0], CAUSES_ALL, w.now), CAUSE_MARKED);
        hits += make_calls(&w, 10, 10000, ADAPTIVE_FAILED);
        choices_done(&w);
    }
    CHECK(hits >= 10 && hits <= 50); /* of 2000 */
}

TEST(good_trials_give_a_marked_endpoint_its_share_again)
{
    struct choices w;

    begin(&w, LEASE_MS, 1);
    (void)make_calls(&w, 400, 10, ADAPTIVE_SERVED);
    CHECK_INT(endpoint_causes(w.v->blocks[0], CAUSES_ALL, w.now), 0);
    CHECK(make_calls(&w, 400, 10, ADAPTIVE_SERVED) > 70);
    choices_done(&w);
}

TEST(a_mark_lapses_by_itself)
{
    struct choices w;

    begin(&w, LEASE_MS, 1);
    CHECK_INT(endpoint_causes(w.v->blocks[0], CAUSES_ALL, w.now + LEASE_MS / 2), CAUSE_MARKED);
    CHECK_INT(endpoint_causes(w.v->blocks[0], CAUSES_ALL, w.now + LEASE_MS), 0);
    choices_done(&w);
}

TEST(a_mark_that_has_lapsed_or_lies_far_ahead_is_ignored)
{
    static const int64_t lengths_ms[] = {-1000, 86400000};

    for (size_t i = 0; i < COUNT(lengths_ms); i++) {
        struct choices w;

        begin(&w, lengths_ms[i], 1);
        CHECK_INT(endpoint_causes(w.v->blocks[0], CAUSES_ALL, w.now), 0);
        choices_done(&w);
    }
}

TEST(a_quiet_caller_that_has_learned_alone_makes_few_trials)
{
    struct choices w;

    begin(&w, 0, 1);
    (void)make_calls(&w, 100, 10000, ADAPTIVE_FAILED);
    CHECK(make_calls(&w, 1000, 10000, ADAPTIVE_FAILED) <= 30);
    (void)make_calls(&w, 150, 10000, ADAPTIVE_SERVED);
    CHECK_INT(endpoint_causes(w.v->blocks[0], CAUSES_ALL, w.now), 0);
    choices_done(&w);
}
