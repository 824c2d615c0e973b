/* Changes take turns, a large one leaves the loop to others, and an unconfirmed one is undone. */
#include "cmd/server/change/change_queue.h"

#include "mesh/os/problems.h"
#include "store/store.h"
#include "test/unit/fixtures/server_world.h"

#define LARGE 450

struct order {
    struct change_job job;
    enum change_outcome outcome;
};

static void on_done(struct change_job *job, enum change_outcome outcome)
{
    CONTAINER(job, struct order, job)->outcome = outcome;
}

static struct change_queue *open_queue(struct server_world *m)
{
    return change_queue_new(
        &(struct change_target){.server = &m->state, .plain_callers = m->parts.api.plain_callers},
        &m->w.err);
}

/* `count` VirtualServices whose names begin with `prefix`. */
static struct order *order_of(struct server_world *m, const char *prefix, int count)
{
    struct order *o = ARENA_NEW(&m->w.arena, struct order);

    *o = (struct order){.job = {.who = m->alice, .done = on_done}, .outcome = CHANGE_GOING};
    change_init(&o->job.change, &m->w.arena);
    for (int i = 0; i < count; i++) {
        const char *name = arena_printf(&m->w.arena, "%s%d", prefix, i).p;

        change_read(&o->job.change, str_from(server_route_yaml(m, name, 200, "")), str_from(name),
                    SYNTAX_AUTO);
    }
    return o;
}

static size_t count_documents(const struct server_world *m)
{
    return revision_head(m->state.revisions)->objects.count;
}

static bool has_problem(void)
{
    struct problems p = {0};
    bool has;

    problems_add_raised(&p);
    has = p.problems.count > 0;
    problems_done(&p);
    return has;
}

TEST(a_small_change_waits_for_a_large_one_that_is_seen_whole_or_not_at_all)
{
    struct server_world m;
    struct change_queue *q;
    struct order *large, *small;

    server_open(&m);
    q = open_queue(&m);
    large = order_of(&m, "a", LARGE);
    small = order_of(&m, "b", 1);
    change_queue_add(q, &large->job);
    change_queue_add(q, &small->job);
    CHECK_INT(small->outcome, CHANGE_GOING);
    RUN_UNTIL(&m, count_documents(&m) > 0);
    CHECK(count_documents(&m) >= LARGE);
    RUN_UNTIL(&m, small->outcome == CHANGE_DONE);
    CHECK_INT(large->job.result.revision, 1);
    CHECK_INT(small->job.result.revision, 2);
    change_queue_free(q);
    server_close(&m);
}

TEST(a_change_that_is_canceled_within_its_commit_leaves_nothing)
{
    struct server_world m;
    struct change_queue *q;
    struct order *large, *small;

    server_open(&m);
    q = open_queue(&m);
    large = order_of(&m, "a", LARGE);
    small = order_of(&m, "b", 1);
    change_queue_add(q, &large->job);
    RUN_UNTIL(&m, world_count(&m.w, "/obj/") > 0);
    CHECK_INT(large->outcome, CHANGE_GOING);
    change_queue_cancel(q, &large->job);
    CHECK_INT(world_count(&m.w, "/obj/"), 0);
    change_queue_add(q, &small->job);
    CHECK_INT(small->outcome, CHANGE_DONE);
    CHECK_INT(count_documents(&m), 1);
    change_queue_free(q);
    server_close(&m);
}

static void apply_on_trial(struct server_world *m, struct change_queue *q, const char *prefix)
{
    struct order *o = order_of(m, prefix, 1);

    o->job.change.confirm_ms = CHANGE_CONFIRM_MAX_MS;
    change_queue_add(q, &o->job);
    CHECK_INT(o->outcome, CHANGE_DONE);
}

TEST(only_a_confirmed_change_outlasts_its_time)
{
    struct server_world m;
    struct change_queue *q;
    struct order *other;

    server_open(&m);
    q = open_queue(&m);
    apply_on_trial(&m, q, "kept");
    WORLD_OK(&m.w, change_queue_confirm(q, 1, &m.alice, &m.w.err));
    server_pass(&m, CHANGE_CONFIRM_MAX_MS);
    apply_on_trial(&m, q, "lost");
    other = order_of(&m, "other", 1);
    change_queue_add(q, &other->job);
    CHECK_INT(other->outcome, CHANGE_OUTDATED);
    server_pass(&m, CHANGE_CONFIRM_MAX_MS);
    RUN_UNTIL(&m, revision_current(m.state.revisions) == 3);
    CHECK(revision_get(m.state.revisions, STR("VirtualService"), STR("default"), STR("kept0")));
    CHECK_INT(count_documents(&m), 1);
    CHECK_INT(revision_undo_ms(m.state.revisions), 0);
    CHECK_INT(change_queue_confirm(q, 2, &m.alice, &m.w.err), -1);
    change_queue_free(q);
    server_close(&m);
}

TEST(an_undoing_that_fails_is_a_problem_and_is_tried_again)
{
    struct server_world m;
    struct change_queue *q;
    struct order *removal;

    server_open(&m);
    q = open_queue(&m);
    change_queue_add(q, &order_of(&m, "a", 150)->job);
    removal = order_of(&m, "", 0);
    removal->job.change.restore = 0;
    removal->job.change.confirm_ms = CHANGE_CONFIRM_MAX_MS;
    change_queue_add(q, &removal->job);
    RUN_UNTIL(&m, removal->outcome == CHANGE_DONE);
    WORLD_OK(&m.w, store_limit_bytes(m.state.store, 4096, &m.w.err));
    server_pass(&m, CHANGE_CONFIRM_MAX_MS);
    RUN_UNTIL(&m, has_problem());
    CHECK_INT(count_documents(&m), 0);
    WORLD_OK(&m.w, store_limit_bytes(m.state.store, 0, &m.w.err));
    server_pass(&m, 10000);
    RUN_UNTIL(&m, count_documents(&m) == 150);
    CHECK(!has_problem());
    change_queue_free(q);
    server_close(&m);
}
