/* Which builds a watch stops, on simulated deploys. */
#include "cmd/agent/health/deploy_watch.h"

#include "mesh/base/random.h"
#include "test/test.h"

#define WATCH_S 30u
#define SEEDS   200u

struct deploy {
    const char *name;
    unsigned calls, other_calls;       /* in a second */
    unsigned usual_percent;            /* of failures at all instances */
    unsigned percent, from_s, until_s; /* of failures in that time */
    bool hits_all, is_unanswered;
    unsigned stopped_by_s; /* 0: never */
};

static struct deploy_tally draw(uint64_t *rng, unsigned calls, unsigned percent)
{
    struct deploy_tally t = {.calls = calls};

    for (unsigned i = 0; i < calls; i++)
        t.failed += random_next(rng) % 100 < percent;
    return t;
}

static unsigned stopped_at_s(const struct deploy *d, uint64_t rng)
{
    struct deploy_watch w = {.before = draw(&rng, 60 * d->calls, d->usual_percent)};

    for (unsigned s = 1; s <= WATCH_S; s++) {
        const unsigned percent = s > d->from_s && s <= d->until_s ? d->percent : d->usual_percent;
        struct deploy_tally own = draw(&rng, d->calls, percent);

        if (d->is_unanswered)
            own = (struct deploy_tally){.calls = own.calls, .unanswered = own.failed};
        deploy_watch_add(&w, own,
                         draw(&rng, d->other_calls, d->hits_all ? percent : d->usual_percent),
                         (int64_t)s * 1000);
        if (deploy_watch_is_bad(&w, s == WATCH_S))
            return s;
    }
    return 0;
}

TEST(bad_builds_are_stopped_and_good_ones_are_not)
{
    static const struct deploy rows[] = {
        {"no calls", .calls = 0},
        {"usual failures", 10, 90, .usual_percent = 2},
        {"usual failures of an only instance", 10, 0, .usual_percent = 5},
        {"many usual failures", 3, 3, .usual_percent = 30},
        {"errors of a cold start", 10, 90, .percent = 100, .until_s = 2},
        {"timeouts of a cold start", 10, 90, .percent = 100, .until_s = 20, .is_unanswered = true},
        {"an outage", 10, 90, .percent = 100, .from_s = 10, .until_s = 30, .hits_all = true},
        {"all calls fail", 10, 90, .percent = 100, .until_s = 30, .stopped_by_s = 4},
        {"all of few calls fail", 1, 1, .percent = 100, .until_s = 30, .stopped_by_s = 10},
        {"an only instance fails", 10, 0, .percent = 100, .until_s = 30, .stopped_by_s = 4},
        {"a tenth fails", 10, 90, 1, .percent = 10, .until_s = 30, .stopped_by_s = 30},
        {"it fails late", 10, 90, .percent = 100, .from_s = 28, .until_s = 30, .stopped_by_s = 30},
        {"it hangs", 1, 9, .percent = 100, .until_s = 30, .is_unanswered = true,
         .stopped_by_s = 30},
    };

    for (const struct deploy *d = rows; d < rows + COUNT(rows); d++) {
        for (unsigned seed = 1; seed <= SEEDS; seed++) {
            const unsigned s = stopped_at_s(d, seed);

            if (s > d->stopped_by_s || (s == 0 && d->stopped_by_s > 0))
                fail_msg("%s, seed %u: stopped at %u s", d->name, seed, s);
        }
    }
}

TEST(a_version_that_has_served_nothing_is_doubted_only_while_its_peers_serve)
{
    static const struct {
        struct deploy_tally own, others;
        uint64_t waiting;
        bool is_doubtful;
    } rows[] = {
        {{2, 2, 0}, {7, 0, 0}, 0, true},   {{0, 0, 0}, {90, 0, 0}, 1, true},
        {{0, 0, 0}, {90, 0, 0}, 0, false}, {{2, 1, 0}, {90, 0, 0}, 1, false},
        {{9, 9, 0}, {9, 8, 0}, 0, false},  {{1, 1, 0}, {90, 9, 0}, 0, false},
        {{1, 1, 0}, {0, 0, 0}, 0, false},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct deploy_watch w = {.own = rows[i].own, .others = rows[i].others};

        CHECK_INT(deploy_watch_is_doubtful(&w, rows[i].waiting), rows[i].is_doubtful);
    }
}

TEST(a_version_that_answers_only_some_calls_is_watched_further)
{
    struct deploy_watch w = {.own = {1, 0, 0}, .others = {270, 0, 0}};

    CHECK(deploy_watch_hangs(&w, 1) && !deploy_watch_hangs(&w, 0) && !deploy_watch_needs_more(&w));
    w.own.calls = 270;
    CHECK(!deploy_watch_hangs(&w, 1) && deploy_watch_hangs(&w, 100));
    w.are_others_stuck = true;
    CHECK(!deploy_watch_hangs(&w, 100));
    w = (struct deploy_watch){.own = {12, 5, 0}, .others = {18, 0, 0}, .calls_at_last_failure = 11};
    CHECK(!deploy_watch_is_bad(&w, true) && deploy_watch_needs_more(&w));
    w.own.calls = 18;
    w.last_failure_ms = 20000;
    CHECK(deploy_watch_needs_more(&w));
}
