#include "cmd/modules/traffic/server/detect/evidence.h"

#include <float.h>

#define HOLD_MIN_MS 3000
#define HOLD_MAX_MS 120000
#define HOLD_TCP_MS 30000 /* good connections may stay open, and are counted only when they end */
#define SURE_CALLS  3u    /* with fewer bad calls, their share is not significant */
/* this many steps without a bad call separate a recurrence from the earlier fault */
#define PAUSE_STEPS 3u
#define SLACK_MS    2000 /* the tolerance of an estimated time */

uint64_t measure_of(struct measure m, const struct call_counts *c)
{
    if (m.count)
        return m.count(c);
    if (m.smaller_bytes > 0)
        return connection_bytes(c) < m.smaller_bytes ? c->n[COUNTER_CONNECTIONS] : 0;
    return call_counts_slower(c, m.slower_ms);
}

/* ---- the cause ---- */

static uint64_t count_cause(const struct service_calls *s, const struct window_part *p,
                            struct measure m, const struct window_entry *like)
{
    uint64_t count = 0;

    for (const struct window_entry *e = s->entries; e; e = e->next) {
        if (e->is_repeat == like->is_repeat && window_part_has(p, e->key) &&
            str_eq(e->key->name.cause, like->key->name.cause) &&
            str_eq(e->key->name.status, like->key->name.status))
            count += measure_of(m, &e->counts);
    }
    return count;
}

/* Return the entry of a part with the highest measure, or NULL. With `is_repeat`, choose among the
 * destination's reports that name a cause; otherwise among the reports that count. */
static const struct window_entry *most_frequent(const struct service_calls *s,
                                                const struct window_part *p, struct measure m,
                                                bool is_repeat)
{
    const struct window_entry *best = NULL;
    uint64_t best_count = 0;

    for (const struct window_entry *e = s->entries; e; e = e->next) {
        if (e->is_repeat != is_repeat || !window_part_has(p, e->key) ||
            (is_repeat && e->key->name.cause.n == 0))
            continue;
        if (measure_of(m, &e->counts) > best_count) {
            best = e;
            best_count = measure_of(m, &e->counts);
        }
    }
    return best;
}

/* A caller may see only the status that the other agent has answered with, or the end of a
 * connection. The destination's cause is then preferred if it covers at least half as many
 * calls. */
const struct history_key *evidence_cause(const struct service_calls *s, const struct window_part *p,
                                         struct measure m)
{
    const struct window_entry *at_caller = most_frequent(s, p, m, false);
    const struct window_entry *at_destination = most_frequent(s, p, m, true);

    if (!at_caller)
        return at_destination ? at_destination->key : p->key;
    if (!at_destination || (at_caller->key->name.cause.n > 0 && !at_caller->key->name.is_tcp))
        return at_caller->key;
    if (2 * count_cause(s, p, m, at_destination) >= count_cause(s, p, m, at_caller))
        return at_destination->key;
    return at_caller->key;
}

/* ---- the beginning ---- */

/* True if the entry has bad calls and is not a duplicate report. For TCP the destination's report
 * counts too, since only the destination knows that a connection found no application. */
static bool is_bad(const struct window_entry *e, struct measure m)
{
    return (!e->is_repeat || e->key->name.is_tcp) && measure_of(m, &e->counts) > 0;
}

static void add_samples(struct step_calls *steps, const struct call_window *w,
                        const struct window_entry *e, struct measure m)
{
    bool has_bad = is_bad(e, m);

    for (const struct window_sample *x = e->samples; x; x = x->earlier) {
        struct step_calls *s = &steps[(x->step->start_ms - w->from_ms) / HISTORY_STEP_MS];
        const struct call_counts c = window_sample_counts(x);
        uint64_t bad = has_bad ? measure_of(m, &c) : 0;
        int64_t first_ms = MAX(x->step->start_ms, e->first_ms);

        s->start_ms = x->step->start_ms;
        s->end_ms = s->start_ms + x->step->length_ms;
        if (!e->is_repeat)
            s->all += (double)MAX(c.n[COUNTER_CALLS] + c.n[COUNTER_RETRIED], bad);
        if (bad > 0 && (s->bad == 0 || first_ms < s->first_ms))
            s->first_ms = first_ms;
        s->bad += (double)bad;
        s->repeated += e->is_repeat ? (double)bad : 0;
    }
}

/* Return half of the peak share of bad calls. */
static double find_threshold(const struct step_calls *steps, size_t count)
{
    double all = 0, bad = 0, worst = 0;

    for (size_t i = 0; i < count; i++) {
        all += MAX(steps[i].all, steps[i].bad);
        bad += steps[i].bad;
        if (steps[i].bad >= SURE_CALLS)
            worst = MAX(worst, steps[i].bad / MAX(steps[i].all, steps[i].bad));
    }
    return MAX(worst, bad / MAX(all, 1)) / 2;
}

/* Return the latest time at which the bad calls of a step can have begun: after all its good ones,
 * at the rate of the step before. */
static int64_t find_latest_beginning(const struct step_calls *s, const struct step_calls *before)
{
    double good = MAX(s->all - s->bad, 0) + SURE_CALLS, ms;

    if (!before || before->all == 0)
        return s->end_ms;
    ms = good / before->all * (double)(before->end_ms - before->start_ms) + SLACK_MS;
    return s->start_ms + (int64_t)MIN(ms, (double)(s->end_ms - s->start_ms));
}

/* Find when the fault began: the step from which the bad calls exceed their threshold by the most.
 * The service may always have had a few bad calls. */
static void find_beginning(const struct service_calls *s, const struct window_part *p,
                           struct measure m, struct traffic_finding *f)
{
    size_t count = (size_t)((s->longer->to_ms - s->longer->from_ms) / HISTORY_STEP_MS) + 1;
    struct step_calls *steps = ARENA_ARRAY(s->arena, count, struct step_calls);
    double threshold, excess = 0, most = -DBL_MAX, missing = 0;
    size_t pause = 0;

    for (const struct window_entry *e = s->longer_entries; e; e = e->next) {
        if (window_part_has(p, e->key))
            add_samples(steps, s->longer, e, m);
    }
    while (count > 0 && steps[count - 1].bad == 0)
        count--;
    f->steps = steps;
    f->step_count = count;
    threshold = find_threshold(steps, count);
    for (size_t i = count; i-- > 0;) {
        pause = steps[i].bad > 0 ? 0 : pause + 1;
        missing = steps[i].bad > 0 ? 0 : missing + threshold * steps[i].all;
        if (pause >= PAUSE_STEPS && missing >= 2 * SURE_CALLS)
            break;
        excess += steps[i].bad - threshold * steps[i].all;
        if (steps[i].bad == 0 || excess <= most)
            continue;
        most = excess;
        f->since_ms = steps[i].first_ms;
        f->began_by_ms = find_latest_beginning(&steps[i], i > 0 ? &steps[i - 1] : NULL);
    }
}

void evidence_discount(struct traffic_finding *f, int64_t until_ms)
{
    const struct step_calls *first = NULL;
    double all = 0, bad = 0;

    for (const struct step_calls *s = f->steps; s && s < f->steps + f->step_count; s++) {
        if (s->start_ms <= until_ms || (!first && s->bad == 0))
            continue;
        first = first ? first : s;
        all += s->all;
        bad += MAX(s->bad - s->repeated, s->repeated);
    }
    if (!first || bad < CALLS_FEW || 100 * bad < CALLS_FAILING_PERCENT * all) {
        f->is_over = true;
        f->until_ms = MIN(f->until_ms, until_ms);
        f->since_ms = MIN(f->since_ms, f->until_ms);
        return;
    }
    if (f->since_ms > until_ms)
        return;
    f->since_ms = first->first_ms;
    f->began_by_ms = MIN(first->end_ms, f->until_ms);
}

/* ---- all of it ---- */

static void add_bad(const struct service_calls *s, const struct window_entry *e, struct measure m,
                    struct traffic_finding *f)
{
    const struct party *from = &e->key->name.edge.from;
    struct harm *harm = ARENA_NEW(s->arena, struct harm);

    if (!f->harms)
        f->caller = *from;
    else if (!is_same_party(&f->caller, from))
        f->caller = (struct party){0};
    f->since_ms = MIN(f->since_ms, e->first_ms);
    f->until_ms = MAX(f->until_ms, e->last_ms);
    *harm = (struct harm){e->key, measure_of(m, &e->counts), f->harms};
    f->harms = harm;
}

/* A finding is over if good calls have followed, and the time without bad calls is too long to be
 * chance. */
static bool is_over(const struct evidence *v, int64_t at_ms)
{
    const struct traffic_finding *f = &v->finding;
    int64_t hold_ms = 8 * (f->until_ms - f->since_ms) / (int64_t)MAX(f->weight, 1);

    if (v->served_ms <= f->until_ms)
        hold_ms = v->worst->name.is_tcp ? MAX(hold_ms, HOLD_TCP_MS) : HOLD_MAX_MS;
    return at_ms - f->until_ms > MIN(MAX(hold_ms, HOLD_MIN_MS), HOLD_MAX_MS);
}

static struct str protocol_of(const struct history_key *k)
{
    if (k->name.is_tcp)
        return STR("tcp");
    return str_starts(k->name.status, STR("grpc-")) ? STR("grpc") : STR("http");
}

struct evidence evidence_examine(const struct service_calls *s, const struct window_part *p,
                                 struct measure m)
{
    struct evidence v = {.finding = {.service = p->key->name.edge.to,
                                     .since_ms = s->longer->to_ms,
                                     .weight = measure_of(m, &p->counts)},
                         .worst = evidence_cause(s, p, m)};
    struct traffic_finding *f = &v.finding;
    uint64_t sum_ms = 0, timed = 0;

    for (const struct window_entry *e = s->entries; e; e = e->next) {
        if (!window_part_has(p, e->key))
            continue;
        if (is_bad(e, m)) {
            add_bad(s, e, m, f);
            sum_ms += e->counts.n[COUNTER_SUM_MS];
            timed += call_counts_timed(&e->counts);
        }
        /* Only the destination knows that a connection was good. */
        if (calls_served(&e->counts) > 0 && !is_departure(e->key) &&
            (e->key->name.is_destination || !e->key->name.is_tcp ||
             p->arrived.n[COUNTER_CALLS] == 0))
            v.served_ms = MAX(v.served_ms, e->last_ms);
    }
    f->until_ms = MAX(f->until_ms, f->since_ms);
    f->is_over = is_over(&v, s->longer->to_ms);
    f->bad_ms = (uint32_t)MIN(sum_ms / MAX(timed, 1), UINT32_MAX);
    f->protocol = protocol_of(v.worst);
    f->outcome_ms = v.worst->name.outcome.n > 0 ? v.worst->first_ms : 0;
    find_beginning(s, p, m, f);
    f->since_ms = MIN(f->since_ms, f->until_ms);
    f->began_by_ms = MIN(MAX(f->began_by_ms, f->since_ms), f->until_ms);
    return v;
}
