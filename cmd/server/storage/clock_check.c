#include "cmd/server/storage/clock_check.h"

#include <stdlib.h>

#include "cmd/server/peers/peers.h"
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/os/problems.h"
#include "store/store.h"

#define EVERY_MS   5000
#define RESIGN_MS  10000
#define ALLOWED_MS 5000 /* and the time that the answers took */

struct clock_check {
    struct server_state *server;
    struct peer_route route;
    struct task task;
    struct timer timer;
    struct peer_call *call;
    int64_t asked_ms;
    struct problem *problem;
};

struct reading {
    struct str name;
    int64_t wall_ms;
    bool is_self;
};

static void tell_time(struct peer_request *r)
{
    char digits[STR_UINT_MAX];

    peer_answer(r, str_of_uint((uint64_t)clock_wall_ms(), digits));
}

static int by_time(const void *a, const void *b)
{
    const struct reading *x = a, *y = b;

    return (x->wall_ms > y->wall_ms) - (x->wall_ms < y->wall_ms);
}

static void on_times(void *arg, const struct peer_answer *answers, size_t count)
{
    struct clock_check *c = arg;
    int64_t allowed_ms = ALLOWED_MS + loop_now_ms(c->server->loop) - c->asked_ms;
    struct reading all[PEERS_MAX] = {0};
    struct buf text;
    size_t n = 0;

    c->call = NULL;
    for (size_t i = 0; i < count && n < PEERS_MAX; i++) {
        all[n].name = answers[i].name;
        all[n].is_self = answers[i].is_self;
        n += !answers[i].err && str_int(answers[i].body, 0, INT64_MAX, &all[n].wall_ms);
    }
    qsort(all, n, sizeof(*all), by_time);
    buf_init(&text, PROBLEM_TEXT_MAX / 2);
    for (size_t i = 0; i < n; i++) {
        int64_t ms = all[i].wall_ms - all[n / 2].wall_ms;

        if (llabs(ms) > allowed_ms && all[i].is_self && n > 2)
            store_resign(c->server->store, RESIGN_MS);
        if (llabs(ms) > allowed_ms)
            buf_printf(&text, "%sthe clock of server %.*s is %lld s %s that of server %.*s",
                       text.n ? ", and " : "", STR_ARG(all[i].name), llabs(ms) / 1000,
                       ms > 0 ? "ahead of" : "behind", STR_ARG(all[n / 2].name));
    }
    if (text.n > 0)
        problem_raise(&c->problem, PROBLEM_SERVER_CLOCK,
                      "%.*s, so certificates and tokens may end early or not be valid yet: check "
                      "with timedatectl that these machines synchronize their clocks",
                      STR_ARG(buf_str(&text)));
    else
        problem_clear(&c->problem);
    buf_done(&text);
}

static void run(struct task *t, unsigned notes)
{
    struct clock_check *c = CONTAINER(t, struct clock_check, task);
    struct server_state *s = c->server;

    (void)notes; /* only the timer wakes it */
    timer_in(&c->timer, EVERY_MS);
    if (!store_is_writer(s->store) || peers_count(s->peers) < 2) {
        problem_clear(&c->problem);
    } else if (!c->call) {
        c->asked_ms = loop_now_ms(s->loop);
        c->call =
            peers_ask_all(s->peers, &(struct peer_question){.route = c->route.name}, on_times, c);
    }
}

struct clock_check *clock_check_new(struct server_state *s)
{
    struct clock_check *c = MEM_NEW(struct clock_check);

    c->server = s;
    c->route = (struct peer_route){.name = "server.clock", .run = tell_time};
    peers_add_route(s->peers, &c->route);
    task_init(&c->task, s->loop, run);
    timer_init(&c->timer, &c->task, 1);
    timer_in(&c->timer, EVERY_MS);
    return c;
}

void clock_check_free(struct clock_check *c)
{
    if (!c)
        return;
    peers_cancel(c->call);
    peers_remove_route(&c->route);
    problem_clear(&c->problem);
    timer_stop(&c->timer);
    task_forget(&c->task);
    mem_free(c);
}
