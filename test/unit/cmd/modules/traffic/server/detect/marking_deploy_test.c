/* A rolling deploy without health checks, with the servers' marks and the callers' own balancers
 * together, beside least request. ADAPTIVE_REPORT=1 prints the figures. */
#include <stdio.h>
#include <stdlib.h>

#include "cmd/modules/traffic/server/detect/marking.h"
#include "mesh/base/clock.h"
#include "mesh/base/random.h"
#include "mesh/os/log.h"
#include "proxy/upstream/balance/adaptive.h"
#include "test/unit/fixtures/call_history.h"
#include "test/unit/fixtures/proxy_world.h"

#define INSTANCES 4u
#define CALLERS   4u
#define ROUND_MS  5000
#define GAP_MS    5000 /* between one start and the next */
#define LEASE_MS  180000
#define TICK_MS   25
#define CALLS     12000 /* during the starts, over all seeds */

struct deploy {
    int64_t pause_ms; /* between the calls of a caller, on average */
    int64_t start_ms; /* for which each instance in turn answers 503 */
    int64_t lead_ms;  /* before the first start */
    bool is_plain;    /* least request, as a control */
    bool has_marks;
};

struct day {
    struct deploy deploy;
    struct choices callers[CALLERS];
    struct judged_instance instances[INSTANCES];
    struct history *history;
    int64_t now_ms, begins_ms;
};

struct step_counts {
    double calls[INSTANCES], failed[INSTANCES]; /* by the step of the deploy */
};

static void day_init(struct day *s, uint64_t *rng)
{
    static const uint16_t ports[INSTANCES] = {1, 2, 3, 4};
    static const char *const names[INSTANCES] = {"w0", "w1", "w2", "w3"};

    s->now_ms = HISTORY_START_MS;
    s->begins_ms = s->now_ms + s->deploy.lead_ms + (int64_t)(random_next(rng) % HISTORY_STEP_MS);
    s->history = history_new(s->now_ms);
    for (size_t i = 0; i < INSTANCES; i++)
        s->instances[i] = (struct judged_instance){
            .name = str_from(names[i]), .registered_as = STR("web"), .is_serving = true};
    for (struct choices *w = s->callers; w < s->callers + CALLERS; w++) {
        choices_init(w, 1);
        part_unref(w->c);
        w->c = cluster_part("c", CLUSTER_ENDPOINTS);
        cluster_endpoints(w->c, ports, INSTANCES, NULL);
        cluster_view_show(w->v, &w->table, w->c->endpoints, s->now_ms);
        w->rng = random_next(rng);
    }
}

static void day_done(struct day *s)
{
    for (size_t i = 0; i < CALLERS; i++)
        choices_done(&s->callers[i]);
    history_free(s->history);
}

static void make_call(struct day *s, unsigned host, struct step_counts *o)
{
    const struct deploy *d = &s->deploy;
    int64_t at_ms = s->now_ms - s->begins_ms, step_ms = d->start_ms + GAP_MS;
    struct choices *w = &s->callers[host];
    struct calls c = {.host = host, .count = 1};
    struct adaptive_call observed;
    bool is_trial = false, fails;

    w->v->now_ms = s->now_ms;
    endpoint_uses_refresh(w->v, w->c, s->now_ms);
    c.instance =
        (unsigned)(d->is_plain ? balance_pick(w->v, BALANCE_LEAST_REQUEST, &w->rng, NULL, NULL)
                               : adaptive_pick(w->v, w->c, &w->rng, NULL, &is_trial));
    fails = at_ms >= 0 && at_ms / step_ms == c.instance && at_ms % step_ms < d->start_ms;
    adaptive_begin(&observed, w->v, w->v->blocks[c.instance], is_trial);
    adaptive_end(&observed, fails ? ADAPTIVE_FAILED : ADAPTIVE_SERVED, s->now_ms + 5);
    c.end = fails ? END_FAILED : END_SERVED;
    if (d->has_marks)
        history_add_calls(s->history, c, s->now_ms);
    if (at_ms >= 0) {
        o->calls[at_ms / step_ms]++;
        o->failed[at_ms / step_ms] += fails;
    }
}

/* Tell the callers the marks of the last round, as reports and marks take time to travel. */
static void send_marks(struct day *s)
{
    for (size_t i = 0; i < INSTANCES; i++) {
        const struct mark *m = &s->instances[i].mark;
        int64_t until_ms = mark_is_set(m) ? clock_wall_ms() + m->until_ms - s->now_ms : 0;

        for (size_t k = 0; s->instances[i].has_changed && k < CALLERS; k++)
            endpoint_set_mark(s->callers[k].v->blocks[i], until_ms, s->now_ms);
        s->instances[i].has_changed = false;
    }
}

static void judge(struct day *s)
{
    struct judged_service service = {STR("a"), STR("web"), s->instances, INSTANCES};
    struct tries t;

    history_begin(s->history, s->now_ms);
    history_age(s->history);
    tries_init(&t, s->history);
    marking_judge(&t, &service, LEASE_MS);
    tries_done(&t);
}

static void simulate(struct deploy d, uint64_t rng, struct step_counts *o)
{
    struct day s = {.deploy = d};

    day_init(&s, &rng);
    for (; s.now_ms < s.begins_ms + INSTANCES * (d.start_ms + GAP_MS); s.now_ms += TICK_MS) {
        if ((int64_t)(random_next(&rng) % (uint64_t)d.pause_ms) < TICK_MS * CALLERS)
            make_call(&s, (unsigned)(random_next(&rng) % CALLERS), o);
        if (d.has_marks && s.now_ms % ROUND_MS == 0) {
            send_marks(&s);
            judge(&s);
        }
    }
    day_done(&s);
}

/* Return the percentage of calls that fail. */
static double run(struct deploy d)
{
    double calls = 0, failed = 0;
    struct step_counts o = {0};

    log_level = LOG_WARN;
    for (uint64_t seed = 1; o.calls[0] * INSTANCES < CALLS; seed++)
        simulate(d, seed, &o);
    for (size_t i = 0; i < INSTANCES; i++) {
        calls += o.calls[i];
        failed += o.failed[i];
    }
    if (getenv("ADAPTIVE_REPORT"))
        printf("pause %5d start %5d lead %6d plain %d marks %d: %4.1f, last step %4.1f\n",
               (int)d.pause_ms, (int)d.start_ms, (int)d.lead_ms, d.is_plain, d.has_marks,
               100 * failed / calls, 100 * o.failed[INSTANCES - 1] / o.calls[INSTANCES - 1]);
    return 100 * failed / calls;
}

TEST(a_rolling_deploy_fails_no_more_calls_than_with_least_request)
{
    static const int64_t pauses_ms[] = {100, 1000, 2500, 5000, 10000, 15000};
    static const int64_t starts_ms[] = {10000, 25000, 35000};
    unsigned worse = 0;

    for (size_t i = 0; i < COUNT(pauses_ms) * COUNT(starts_ms); i++) {
        struct deploy d = {.pause_ms = pauses_ms[i / COUNT(starts_ms)],
                           .start_ms = starts_ms[i % COUNT(starts_ms)]};
        double alone, marked;

        d.lead_ms = 10 * d.pause_ms;
        alone = run(d);
        d.has_marks = true;
        marked = run(d);
        d.has_marks = false;
        d.is_plain = true;
        worse += MAX(alone, marked) > run(d) + 1; /* with chance */
    }
    CHECK_INT(worse, 0);
}
