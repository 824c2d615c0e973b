#include "cmd/server/publish/retention.h"

#include "cmd/server/publish/publish.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/vip.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/records/registry.h"
#include "store/store.h"

#define SWEEP_MAX_MS  10000 /* between two sweeps */
#define SWEEP_MORE_MS 10    /* while one has left work */

struct retention {
    struct server_state *server;
    struct job job;
    bool has_clock; /* it was read since this server became the writer */
    struct task task;
    struct timer timer;
    struct store_wait turn;
    int64_t swept_ms;
    struct problem *failure, *shortage;
};

static int64_t keep_ms(const struct retention *r)
{
    return r->server->settings.forget_ns / 1000000;
}

static void schedule(struct retention *r, bool has_more)
{
    timer_in(&r->timer, has_more ? SWEEP_MORE_MS : MIN(SWEEP_MAX_MS, keep_ms(r) / 4));
}

static bool is_published(void *catalog, struct str key)
{
    const struct service *s = map_get(&((const struct catalog *)catalog)->by_service, key);

    return s && s->vip4.family;
}

static void check_addresses(struct retention *r)
{
    struct server_state *s = r->server;

    if (!publish_lacks_addresses(s->publish)) {
        problem_clear(&r->shortage);
        return;
    }
    problem_raise(&r->shortage, PROBLEM_VIRTUAL_ADDRESSES_EXHAUSTED,
                  "all %u virtual addresses are taken, so the names of new services do not "
                  "resolve: delete services and ServiceEntries, or lower forget_after in "
                  "server.ini",
                  VIP_COUNT);
    if (registry_vip_count(s->registry) < VIP_COUNT)
        publish_rebuild_soon(s->publish);
}

/* In its turn nothing is queued, which might use a name again. */
static void sweep_names(struct store_wait *turn, bool has_turn)
{
    struct retention *r = CONTAINER(turn, struct retention, turn);
    struct server_state *s = r->server;
    int64_t now_ms = loop_now_ms(s->loop);
    const struct registry_sweep sweep = {.elapsed_ms = now_ms - r->swept_ms,
                                         .keep_ms = keep_ms(r),
                                         .is_published = is_published,
                                         .arg = (void *)(uintptr_t)publish_catalog(s->publish)};
    bool has_more = false;
    struct err err;

    (void)has_turn; /* always */
    if (!r->job.is_running)
        return;
    r->has_clock = r->has_clock || registry_load_clock(s->registry, &err) == 0;
    /* An outdated catalog does not show what is in use. publish.c reports that failure. */
    if (!r->has_clock || publish_now(s->publish, &err)) {
        schedule(r, false);
        return;
    }
    r->swept_ms = now_ms;
    if (registry_sweep(s->registry, &sweep, &has_more, &err) == 0) {
        problem_clear(&r->failure);
    } else {
        if (!r->failure)
            log_warn("unused names are not removed, will try again: %s", err.text);
        problem_raise(&r->failure, PROBLEM_NAMES_NOT_REMOVED,
                      "unused services and virtual addresses cannot be removed from the database: "
                      "%s; check the server's disk",
                      err.text);
    }
    if (!has_more)
        check_addresses(r);
    schedule(r, has_more && !r->failure);
}

static void run(struct task *t, unsigned notes)
{
    struct retention *r = CONTAINER(t, struct retention, task);

    (void)notes; /* the timer's alone */
    if (store_take_turn(r->server->store, false, &r->turn, sweep_names))
        sweep_names(&r->turn, true);
}

static void start(void *arg)
{
    struct retention *r = arg;

    r->has_clock = false;
    r->swept_ms = loop_now_ms(r->server->loop);
    schedule(r, false);
}

static void stop(void *arg)
{
    struct retention *r = arg;

    timer_stop(&r->timer);
    store_wait_cancel(&r->turn);
    problem_clear(&r->failure);
    problem_clear(&r->shortage);
}

struct retention *retention_new(struct server_state *s)
{
    struct retention *r = MEM_NEW(struct retention);

    r->server = s;
    task_init(&r->task, s->loop, run);
    timer_init(&r->timer, &r->task, 1);
    r->job = (struct job){.start = start, .stop = stop, .arg = r};
    jobs_add(&s->jobs, &r->job);
    return r;
}

void retention_free(struct retention *r)
{
    if (!r)
        return;
    jobs_remove(&r->server->jobs, &r->job);
    task_forget(&r->task);
    mem_free(r);
}
