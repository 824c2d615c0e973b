/* The conditions that compare the instances of a service, and the paths to them. */
#include "cmd/modules/traffic/server/detect/conditions.h"

#define LOSS_MS     200u /* the minimum time before TCP retransmits a lost packet */
#define ROUND_TRIPS 5u   /* the most that a call on a new connection needs */

static uint64_t failed_tries(const struct call_counts *c)
{
    return c->n[COUNTER_FAILED] + c->n[COUNTER_RETRIED];
}

/* The sum of the other parts that have reached an instance; for a path, the same instance. */
static struct call_counts others_of(const struct window_part *all, const struct window_part *p)
{
    struct call_counts sum = {0};

    for (const struct window_part *o = all; o; o = o->next) {
        struct str instance = o->key->name.instance;

        if (o != p && instance.n > 0 &&
            (p->by != BY_HOST_PAIR || str_eq(instance, p->key->name.instance)))
            call_counts_add(&sum, &o->counts);
    }
    return sum;
}

static bool fails_alone(const struct window_part *all, const struct window_part *p)
{
    const struct call_counts *c = &p->counts;
    struct call_counts others;

    if (p->key->name.instance.n == 0 || !are_many(failed_tries(c), count_tries(c), 20))
        return false;
    others = others_of(all, p);
    return count_tries(&others) >= CALLS_FEW &&
           4 * failed_tries(&others) * count_tries(c) <= failed_tries(c) * count_tries(&others);
}

bool has_failing_instance(const struct judge *j)
{
    const struct window_part *all = judge_split(j, BY_INSTANCE);

    for (const struct window_part *p = all; p; p = p->next) {
        if (fails_alone(all, p))
            return true;
    }
    return false;
}

static bool match_tries(struct judge *j, const struct window_part *p, struct match *out)
{
    const struct call_counts others = others_of(j->parts, p);

    (void)judge_match(j, p, MEASURE(failed_tries), out); /* it cannot fail */
    out->evidence.finding.counts_tries = true;
    out->is_hidden = count_failed(&p->counts) == 0;
    out->figures[FIGURE_OTHER_BAD] = failed_tries(&others);
    out->figures[FIGURE_OTHER_TRIES] = count_tries(&others);
    return true;
}

/* ---- instances ---- */

bool instance_fails(struct judge *j, const struct window_part *p, struct match *out)
{
    return fails_alone(j->parts, p) && !map_get(&j->explained, p->key->name.instance) &&
           match_tries(j, p, out);
}

static bool is_served_elsewhere(const struct judge *j, const struct history_key *k)
{
    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        if (calls_served(&e->counts) > 0 && !str_eq(e->key->name.instance, k->name.instance) &&
            str_eq(e->key->texts[BY_CALLER], k->texts[BY_CALLER]))
            return true;
    }
    return false;
}

/* The only caller of an idle instance may be a monitor that every instance rejects, so the caller
 * must have been served elsewhere. */
bool instance_rejects(struct judge *j, const struct window_part *p, struct match *out)
{
    uint64_t rejected = call_counts_rejected(&p->counts);
    struct call_counts others;

    if (rejected < 2 * CALLS_FEW ||
        !is_share(rejected, count_tries(&p->counts), CALLS_REJECTED_PERCENT))
        return false;
    others = others_of(j->parts, p);
    return count_tries(&others) >= 2 * CALLS_FEW &&
           !is_share(call_counts_rejected(&others), count_tries(&others), 50) &&
           judge_match(j, p, MEASURE(call_counts_rejected), out) &&
           is_served_elsewhere(j, out->evidence.worst);
}

/* Return the counts of the fastest other instance, so that several slow ones do not hide each
 * other, or NULL. */
static const struct call_counts *find_fastest(const struct window_part *all,
                                              const struct window_part *p)
{
    const struct call_counts *best = NULL;

    for (const struct window_part *o = all; o; o = o->next) {
        if (o != p && o->key->name.instance.n > 0 && calls_served(&o->counts) >= CALLS_FEW &&
            call_counts_timed(&o->counts) >= CALLS_FEW &&
            (!best || call_counts_quantile(&o->counts, 80) < call_counts_quantile(best, 80)))
            best = &o->counts;
    }
    return best;
}

/* True if the fastest instance also gets calls about as slow, so that the type of request may
 * explain the latency. */
static bool has_slow_kind(const struct call_counts *fastest, uint32_t own_ms)
{
    return call_counts_quantile(fastest, 80) > own_ms / 2 ||
           (own_ms > CALL_HELD_MS && call_counts_slower(fastest, CALL_HELD_MS) > 0);
}

/* One stall of a host delays many calls at once, but does not last. */
static bool is_slow_in_steps(const struct window_part *p, int steps)
{
    return __builtin_popcount(p->slow_steps) >= steps;
}

bool instance_is_slow(struct judge *j, const struct window_part *p, struct match *out)
{
    uint64_t timed = call_counts_timed(&p->counts);
    uint32_t own_ms = call_counts_quantile(&p->counts, 50), best_ms;
    const struct call_counts *fastest;

    /* The latency measured by the instance's own agent excludes the network. */
    if (call_counts_timed(&p->arrived) > 0)
        own_ms = MIN(own_ms, call_counts_quantile(&p->arrived, 50));
    if (own_ms <= SLOW_MS || !is_slow_in_steps(p, 2) ||
        timed < (own_ms < VERY_SLOW_MS ? CALLS_FEW : VERY_FEW))
        return false;
    fastest = find_fastest(j->parts, p);
    if (!fastest || has_slow_kind(fastest, own_ms))
        return false;
    best_ms = call_counts_quantile(fastest, 50);
    if (own_ms / 4 < best_ms || own_ms - best_ms < SLOW_MS ||
        !judge_match(j, p, SLOWER(MAX(own_ms / 3, SLOW_MS)), out))
        return false;
    out->figures[FIGURE_TIME] = own_ms;
    out->figures[FIGURE_USUAL_TIME] = best_ms;
    return true;
}

/* ---- paths ---- */

static const struct call_window *baseline_of(struct judge *j)
{
    if (!j->has_baseline)
        call_window_init(&j->baseline, j->history, BASELINE_MS, j->input->recent->from_ms,
                         j->arena);
    j->has_baseline = true;
    return &j->baseline;
}

/* Estimate the network latency of a path from its fastest calls, now or in the half hour before. */
static uint32_t distance_ms(struct judge *j, const struct window_part *p)
{
    uint32_t ms = call_counts_percentile(&p->counts, 10);
    struct call_counts before = {0};

    if (ms <= LOSS_MS / ROUND_TRIPS)
        return ms;
    for (const struct window_entry *e = window_entries(baseline_of(j), &p->key->name.edge.to); e;
         e = e->next) {
        if (!e->is_repeat && window_part_has(p, e->key))
            call_counts_add(&before, &e->counts);
    }
    return call_counts_timed(&before) > 0 ? MIN(ms, call_counts_percentile(&before, 10)) : ms;
}

/* A call is late if the path's network latency does not explain its duration, even with a
 * handshake. */
bool path_is_late(struct judge *j, const struct window_part *p, struct match *out)
{
    uint64_t timed = call_counts_timed(&p->counts), late = call_counts_slower(&p->counts, LOSS_MS),
             late_there = call_counts_slower(&p->arrived, SLOW_MS);
    uint32_t late_ms;

    if (p->has_cause || !is_slow_in_steps(p, 3) || p->counts.n[COUNTER_RETRIES] > 0 ||
        late < late_there + CALLS_FEW || !is_share(call_counts_timed(&p->arrived), timed, 90))
        return false;
    late_ms = MAX(LOSS_MS, ROUND_TRIPS * MIN(distance_ms(j, p), UINT32_MAX / ROUND_TRIPS));
    late = call_counts_slower(&p->counts, late_ms);
    if (late < late_there + CALLS_FEW || !is_share(late - late_there, timed, 5) ||
        !judge_match(j, p, SLOWER(late_ms), out))
        return false;
    out->figures[FIGURE_SOME] = late - late_there;
    out->figures[FIGURE_TIME] = late_ms;
    return true;
}

/* Count the attempts on a path that failed since its last good call, provided that other hosts are
 * still served. The load balancer soon avoids a blocked path, so these failures stay few compared
 * with the earlier calls. */
static uint64_t count_last_failures(const struct judge *j, const struct window_part *all,
                                    const struct window_part *p)
{
    int64_t served_ms = 0, others_served_ms = 0;
    struct call_counts others;
    uint64_t count = 0;

    if (failed_tries(&p->counts) < VERY_FEW)
        return 0;
    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        int64_t *last_ms = window_part_has(p, e->key) ? &served_ms : &others_served_ms;

        if (!e->is_repeat && calls_served(&e->counts) > 0 &&
            str_eq(e->key->name.instance, p->key->name.instance))
            *last_ms = MAX(*last_ms, e->last_ms);
    }
    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        if (!e->is_repeat && window_part_has(p, e->key) && e->last_ms > served_ms &&
            e->first_ms >= served_ms - HISTORY_STEP_MS)
            count += failed_tries(&e->counts);
    }
    others = others_of(all, p);
    return others_served_ms >= served_ms + HISTORY_STEP_MS && count_tries(&others) >= CALLS_FEW &&
                   !is_share(failed_tries(&others), count_tries(&others), 20)
               ? count
               : 0;
}

/* Any response from the instance, even an error, shows that the path is not at fault. */
bool path_fails(struct judge *j, const struct window_part *p, struct match *out)
{
    uint64_t last_failures = count_last_failures(j, j->parts, p);

    if ((last_failures < VERY_FEW && !fails_alone(j->parts, p)) || !match_tries(j, p, out) ||
        out->evidence.worst->name.cause.n == 0 || out->evidence.worst->name.is_limit ||
        2 * p->arrived.n[COUNTER_CALLS] > 2 * count_tries(&p->counts) - failed_tries(&p->counts))
        return false;
    map_put(&j->explained, p->key->name.instance, j);
    out->figures[FIGURE_SOME] = last_failures;
    return true;
}
