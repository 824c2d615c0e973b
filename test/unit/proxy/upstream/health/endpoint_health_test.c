/* Picks, /clusters, `weft explain` and the status of a host agree about each cause. */
#include "proxy/upstream/health/endpoint_health.h"

#include "proxy/telemetry/calls/record_query.h"
#include "proxy/upstream/health/avoided.h"
#include "proxy/upstream/health/cluster_health.h"
#include "test/unit/fixtures/proxy_world.h"

#define NOW_MS   100000
#define LATER_MS (NOW_MS + 1000)

static void give_causes(struct endpoint_block *b, unsigned causes)
{
    const unsigned timed = CAUSE_EJECTED | CAUSE_REFUSING | CAUSE_HANGING;

    for (unsigned cause = 1; cause <= causes; cause <<= 1) {
        if (causes & cause)
            endpoint_report(b, cause, cause & timed ? LATER_MS : UNTIL_REPORTED);
    }
    if (causes & CAUSE_REFUSING) {
        b->connect_failures = 1;
        b->health.failed_connects = 1;
    }
    b->adaptive.shown_fault = causes & CAUSE_FAILING ? FAULT_FAILING : FAULT_SLOW;
    b->health.resting_since_ms = NOW_MS;
}

static void copy_health(void *arg, const struct cluster_health *h)
{
    *(struct cluster_health *)arg = *h;
}

struct row {
    unsigned causes;
    enum endpoint_use use;
    const char *flag; /* the one that is true in /clusters */
    const char *explained;
    size_t ejected, unreachable, avoided; /* in the status */
    int64_t expiry_ms;
};

static void check_reports(struct choices *w, const struct snapshot *s, const struct row *r)
{
    static const char *const flags[] = {"\"out\":true", "\"last\":true", "\"avoided\":true"};
    struct cluster_health health = {0};
    struct buf clusters, avoided;

    buf_init(&clusters, 4096);
    cluster_print(&w->table, s, NOW_MS, &clusters);
    for (size_t k = 0; k < COUNT(flags); k++)
        CHECK_INT(strstr(clusters.p, flags[k]) != NULL, r->flag && strstr(flags[k], r->flag));
    buf_init(&avoided, 4096);
    avoided_print(&w->table, s, &(struct record_query){.limit = 10}, NOW_MS, NOW_MS, &avoided);
    CHECK(strstr(avoided.p, r->explained) != NULL);
    cluster_health(&w->table, s, NOW_MS, copy_health, &health);
    CHECK_INT(health.ejected, r->ejected);
    CHECK_INT(health.unreachable, r->unreachable);
    CHECK_INT(health.avoided, r->avoided);
    buf_done(&clusters);
    buf_done(&avoided);
}

TEST(all_readers_agree_about_each_cause)
{
    /* clang-format off */
    static const struct row rows[] = {
        {0,                            ENDPOINT_USED,    NULL,      "\"items\":[]",    0, 0, 0, INT64_MAX},
        {CAUSE_EJECTED,                ENDPOINT_EJECTED, "out",     "\"ejected\"",     1, 0, 0, LATER_MS},
        {CAUSE_LOST,                   ENDPOINT_LAST,    "last",    "\"unreachable\"", 0, 1, 0, INT64_MAX},
        {CAUSE_SUSPECT,                ENDPOINT_LAST,    "last",    "\"unreachable\"", 0, 0, 0, INT64_MAX},
        {CAUSE_AWAY,                   ENDPOINT_LAST,    "last",    "\"away\"",        0, 0, 0, INT64_MAX},
        {CAUSE_REFUSING,               ENDPOINT_LAST,    "last",    "\"refusing\"",    0, 1, 0, LATER_MS},
        {CAUSE_AWAY | CAUSE_REFUSING,  ENDPOINT_EJECTED, "last",    "\"away\"",        0, 1, 0, LATER_MS},
        {CAUSE_HANGING,                ENDPOINT_LAST,    "last",    "\"slow\"",        0, 0, 0, LATER_MS},
        {CAUSE_FAILING,                ENDPOINT_USED,    "avoided", "\"failing\"",     0, 0, 1, INT64_MAX},
        {CAUSE_SLOW,                   ENDPOINT_USED,    "avoided", "\"slow\"",        0, 0, 1, INT64_MAX},
    };
    /* clang-format on */

    for (const struct row *r = rows; r < rows + COUNT(rows); r++) {
        struct snapshot *s = snapshot_new();
        struct choices w;

        choices_init(&w, 3);
        w.c->is_adaptive = w.c->outlier.is_on = true;
        snapshot_add_cluster(s, part_ref(w.c));
        snapshot_seal(s, NULL);
        give_causes(w.v->blocks[0], r->causes);
        CHECK_INT(endpoint_causes(w.v->blocks[0], CAUSES_ALL, NOW_MS), r->causes);
        endpoint_uses_refresh(w.v, w.c, NOW_MS);
        CHECK_INT(w.v->refresh_ms, r->expiry_ms);
        CHECK_INT(w.v->use[0], r->use);
        check_reports(&w, s, r);
        snapshot_unref(s);
        choices_done(&w);
    }
}

static void end_call(struct choices *w, bool is_trial, enum adaptive_result result)
{
    struct adaptive_call call;

    w->v->now_ms += 10;
    adaptive_begin(&call, w->v, w->v->blocks[0], is_trial);
    adaptive_end(&call, result, w->v->now_ms);
}

static void check_explained(struct choices *w, const struct snapshot *s, bool has_ended)
{
    const struct record_query query = {.limit = 10};
    struct buf avoided;

    buf_init(&avoided, 4096);
    avoided_print(&w->table, s, &query, w->v->now_ms, w->v->now_ms, &avoided);
    CHECK(strstr(avoided.p, "\"failing\"") != NULL);
    CHECK_INT(strstr(avoided.p, "\"until\"") != NULL, has_ended);
    buf_done(&avoided);
}

TEST(a_failure_is_explained_at_each_step_of_the_recovery)
{
    struct snapshot *s = snapshot_new();
    struct choices w;

    choices_init(&w, 3);
    w.c->is_adaptive = true;
    snapshot_add_cluster(s, part_ref(w.c));
    snapshot_seal(s, NULL);
    w.v->now_ms = NOW_MS;
    give_causes(w.v->blocks[0], CAUSE_FAILING);
    for (unsigned round = 0; round < 2; round++) {
        for (unsigned trials = 1; trials <= 5; trials++) {
            end_call(&w, true, ADAPTIVE_SERVED);
            check_explained(&w, s, trials >= 3);
        }
        end_call(&w, false, ADAPTIVE_FAILED);
        check_explained(&w, s, false);
    }
    snapshot_unref(s);
    choices_done(&w);
}

/* Its neighbours learn of the return some seconds after a probe. */
TEST(an_only_endpoint_is_used_as_soon_as_a_probe_reaches_it)
{
    struct choices w;

    choices_init(&w, 1);
    give_causes(w.v->blocks[0], CAUSE_AWAY | CAUSE_REFUSING | CAUSE_LOST);
    endpoint_uses_refresh(w.v, w.c, NOW_MS);
    CHECK_INT(w.v->use[0], ENDPOINT_EJECTED);
    unreachable_clear(&w.table, w.v->blocks[0], NOW_MS);
    endpoint_uses_refresh(w.v, w.c, NOW_MS);
    CHECK_INT(w.v->use[0], ENDPOINT_USED);
    choices_done(&w);
}
