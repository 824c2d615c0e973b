#include "cmd/modules/rollout/common/step.h"

#include <math.h>

#include "proxy/telemetry/calls/call_comparison.h"

#define CLEAR         CALL_EVIDENCE_CLEAR
#define BRIEF_MS      3000 /* failures within this time may be those of a start */
#define LEAST_SHARE   0.05 /* see judge_share() */
#define ABOVE_P95     0.05
#define LEAST_TAIL_MS 100u     /* a busy machine delays some calls that long */
#define CALM_CALLS    100u     /* fewer may have few errors by chance, while an outage lasts */
#define KNOWN_CALLS   1000000u /* of a baseline that is no estimate */

/* The errors that a step judges. */
static const struct {
    enum step_end end;
    enum counter which;
} errors[] = {{STEP_SOURCE, COUNTER_FAILED},
              {STEP_SOURCE, COUNTER_CLIENT_ERRORS},
              {STEP_DESTINATION, COUNTER_FAILED},
              {STEP_DESTINATION, COUNTER_CLIENT_ERRORS},
              {STEP_DESTINATION, COUNTER_RETRIES}};

double step_share(const struct call_counts *c, enum counter which)
{
    return (double)c->n[which] / (double)MAX(c->n[COUNTER_CALLS], 1);
}

static bool has_peers(const struct step *s, enum step_end end)
{
    return s->percent < 100 && s->calls.old[end].n[COUNTER_CALLS] >= CALL_BASELINE_MIN;
}

const struct call_counts *step_baseline(const struct step *s, enum step_end end)
{
    return has_peers(s, end) ? &s->calls.old[end] : &s->past[end];
}

struct step step_next(const struct step *s, unsigned percent)
{
    return (struct step){
        .percent = percent,
        .past = {*step_baseline(s, STEP_SOURCE), *step_baseline(s, STEP_DESTINATION)}};
}

/* The time on a scale on which a step is as long as the warm-up of a deploy. */
static int64_t scaled_ms(const struct step *s, const struct step_limits *l)
{
    return s->counted_ms * DEPLOY_WARMUP_MS / l->each_ms;
}

/* A period in which a version has no calls does not show whether an outage has begun. */
static bool is_outage(const struct step *s, const struct step_calls *period)
{
    struct call_counts old = period->old[STEP_SOURCE], new = period->new[STEP_SOURCE];

    call_counts_add(&old, &period->old[STEP_DESTINATION]);
    call_counts_add(&new, &period->new[STEP_DESTINATION]);
    if (2 * old.n[COUNTER_FAILED] < old.n[COUNTER_CALLS] ||
        2 * new.n[COUNTER_FAILED] < new.n[COUNTER_CALLS])
        return false;
    return s->is_in_outage || (old.n[COUNTER_CALLS] > 0 && new.n[COUNTER_CALLS] > 0);
}

/* Do both versions have clearly more of these errors than the old one had before the step? */
static bool have_both_risen(const struct step *s, const struct step_calls *c, enum step_end end,
                            enum counter which)
{
    const struct call_counts *old = &c->old[end], *past = &s->past[end];
    const struct call_baseline usual = {step_share(past, which), past->n[COUNTER_CALLS]};
    const uint64_t calls = old->n[COUNTER_CALLS];

    return calls >= CALL_BASELINE_MIN && usual.calls >= CALL_BASELINE_MIN &&
           2 * step_share(&c->new[end], which) >= step_share(old, which) &&
           call_compare_errors(MIN(old->n[which], calls), calls, usual, LEAST_SHARE) >= 2 * CLEAR;
}

/* The new version may be the cause of such errors, and they would hide its own. */
static bool is_partial_outage(const struct step *s, const struct step_calls *c)
{
    bool is = false;

    for (size_t i = 0; i < COUNT(errors); i++)
        is |= have_both_risen(s, c, errors[i].end, errors[i].which);
    return is && s->percent < 100;
}

/* One period may have too few calls to show a partial outage, so those in a row in which the old
 * version has many errors are judged together. They count if the new version is clearly worse. */
static bool follow_streak(struct step *s, const struct step_limits *l,
                          const struct step_calls *period)
{
    bool goes_on = false, is_worse = false;

    for (enum step_end e = 0; e < STEP_ENDS; e++) {
        call_counts_add(&s->streak.old[e], &period->old[e]);
        call_counts_add(&s->streak.new[e], &period->new[e]);
    }
    for (size_t i = 0; i < COUNT(errors); i++) {
        const enum step_end end = errors[i].end;
        const enum counter which = errors[i].which;
        const struct call_counts *old = &s->streak.old[end], *new = &s->streak.new[end];
        const struct call_baseline peers = {step_share(old, which), old->n[COUNTER_CALLS]};
        const uint64_t calls = new->n[COUNTER_CALLS];

        goes_on |= step_share(&period->old[end], which) >=
                   fmax(LEAST_SHARE, 2 * step_share(&s->past[end], which));
        is_worse |= call_compare_errors_by(MIN(new->n[which], calls), calls, peers,
                                           l->max_failures) >= CLEAR;
    }
    s->calm_calls = goes_on ? 0
                            : s->calm_calls + MAX(period->old[STEP_SOURCE].n[COUNTER_CALLS],
                                                  period->old[STEP_DESTINATION].n[COUNTER_CALLS]);
    if (!goes_on && (!s->is_in_outage || s->calm_calls >= CALM_CALLS))
        s->streak = (struct step_calls){0};
    return !is_worse && is_partial_outage(s, &s->streak);
}

void step_add(struct step *s, const struct step_limits *l, const struct step_calls *period,
              int64_t lasted_ms)
{
    s->is_in_outage = follow_streak(s, l, period) || is_outage(s, period);
    s->counted_ms += s->is_in_outage ? 0 : lasted_ms - s->lasted_ms;
    s->lasted_ms = lasted_ms;
    for (enum step_end e = 0; e < STEP_ENDS && !s->is_in_outage; e++) {
        struct deploy_durations d = {.own = period->new[e], .known = period->new[e]};

        if (s->percent < 100)
            d.others = period->old[e];
        deploy_latency_add(&s->latency[e], &d, scaled_ms(s, l));
        call_counts_add(&s->calls.old[e], &period->old[e]);
        call_counts_add(&s->calls.new[e], &period->new[e]);
        if (period->new[e].n[COUNTER_FAILED] == 0)
            continue;
        s->first_failure_ms = s->first_failure_ms ? s->first_failure_ms : lasted_ms;
        s->last_failure_ms = lasted_ms;
    }
}

static bool is_last(const struct step *s, const struct step_limits *l)
{
    return s->lasted_ms >= STEP_LENGTHS_MAX * l->each_ms;
}

/* Before its end a step is judged many times, so it then needs more evidence. */
static enum step_verdict judge_errors(const struct step *s, const struct step_limits *l,
                                      enum step_end end)
{
    const struct call_counts *new = &s->calls.new[end], *old = step_baseline(s, end);
    const uint64_t calls = new->n[COUNTER_CALLS], failed = new->n[COUNTER_FAILED];
    const struct call_baseline usual = {step_share(old, COUNTER_FAILED), old->n[COUNTER_CALLS]};
    /* Without a baseline the limit is absolute. */
    const struct call_baseline known = usual.calls ? usual : (struct call_baseline){0, KNOWN_CALLS};
    const double enough = is_last(s, l) ? CLEAR : 2 * CLEAR;
    const bool is_brief = s->last_failure_ms - s->first_failure_ms < BRIEF_MS && !is_last(s, l);

    if (failed >= CALLS_FEW && !is_brief &&
        call_compare_errors_by(failed, calls, known, l->max_failures) >= enough)
        return STEP_FAILS;
    return step_share(new, COUNTER_FAILED) > usual.share + l->max_failures ? STEP_UNDECIDED
                                                                           : STEP_GOOD;
}

/* Judge what also happens to a good version, and so counts only from a larger share on: clients
 * make mistakes, and an application may close an idle connection just when a call is sent. */
static enum step_verdict judge_share(const struct step *s, const struct step_limits *l,
                                     enum step_end end, enum counter which, enum step_verdict bad)
{
    const struct call_counts *new = &s->calls.new[end], *old = step_baseline(s, end);
    const struct call_baseline usual = {step_share(old, which), old->n[COUNTER_CALLS]};
    const double share = step_share(new, which), least = fmax(LEAST_SHARE, l->max_failures);

    if (s->counted_ms >= l->each_ms && share >= least &&
        call_compare_errors(MIN(new->n[which], new->n[COUNTER_CALLS]), new->n[COUNTER_CALLS], usual,
                            least / 2) >= (is_last(s, l) ? CLEAR : 2 * CLEAR))
        return bad;
    return share > 2 * usual.share + least / 2 ? STEP_UNDECIDED : STEP_GOOD;
}

/* The evidence that these calls are too slow. Without a limit, either most of them take `factor`
 * times as long as the old version's, or their 95th percentile does. */
static double slowness(const struct step *s, const struct step_limits *l, enum step_end end,
                       const struct call_counts *calls, unsigned factor)
{
    const struct call_counts *peers = &s->latency[end].late.others;
    const struct call_counts *old =
        call_counts_timed(peers) >= CALL_BASELINE_MIN ? peers : step_baseline(s, end);
    const uint64_t timed = call_counts_timed(calls), old_timed = call_counts_timed(old);
    const uint32_t tail_ms = MAX(factor * call_counts_quantile(old, 95), LEAST_TAIL_MS);
    const struct call_baseline usual = {(double)call_counts_slower(old, tail_ms) /
                                            (double)MAX(old_timed, 1),
                                        old_timed},
                               allowed = {ABOVE_P95, KNOWN_CALLS};

    if (l->max_p95_ms == 0)
        return old_timed < CALL_BASELINE_MIN
                   ? 0
                   : fmax(call_compare_latency(calls, old, factor),
                          call_compare_errors(call_counts_slower(calls, tail_ms), timed, usual,
                                              2 * ABOVE_P95));
    if (call_counts_quantile(calls, 95) <= l->max_p95_ms)
        return 0;
    /* Beyond the limit there is a doubt at least, and in the end no more is needed. */
    return fmax(is_last(s, l) ? CLEAR : CALL_EVIDENCE_DOUBTFUL,
                call_compare_errors(call_counts_slower(calls, l->max_p95_ms), timed, allowed, 0));
}

/* The first half of a step is left to the warm-up, and a version that is still getting faster has
 * more time. Its latest calls may be few, so in the end they only need to look slow. */
static enum step_verdict judge_latency(const struct step *s, const struct step_limits *l,
                                       enum step_end end)
{
    const struct deploy_latency *d = &s->latency[end];
    const struct call_counts *late =
        call_counts_timed(&d->late.own) >= CALL_BASELINE_MIN ? &d->late.own : &s->calls.new[end];
    const double evidence = slowness(s, l, end, late, CALL_SLOW_FACTOR);
    const bool is_warm = scaled_ms(s, l) - d->faster_ms >= DEPLOY_WARMUP_MS / 2;
    struct call_counts recent = d->earlier.own;
    bool is_still_slow;

    if (s->counted_ms < l->each_ms)
        return STEP_UNDECIDED;
    if (evidence < CALL_EVIDENCE_DOUBTFUL)
        return STEP_GOOD;
    call_counts_add(&recent, &d->latest.own);
    is_still_slow =
        is_last(s, l) ? slowness(s, l, end, &recent, CALL_SLOW_FACTOR - 1) >= CALL_EVIDENCE_DOUBTFUL
                      : is_warm && slowness(s, l, end, &recent, CALL_SLOW_FACTOR) >= CLEAR;
    return evidence >= CLEAR && is_still_slow ? STEP_SLOW : STEP_UNDECIDED;
}

enum step_verdict step_judge(const struct step *s, const struct step_limits *l, enum step_end *end)
{
    const struct call_counts *new = s->calls.new;
    enum step_verdict lack = STEP_GOOD;
    bool has_doubt = false;

    for (*end = 0; *end < STEP_ENDS; ++*end) {
        const enum step_verdict all[] = {
            judge_errors(s, l, *end), judge_share(s, l, *end, COUNTER_CLIENT_ERRORS, STEP_REJECTS),
            *end == STEP_SOURCE ? STEP_GOOD : judge_share(s, l, *end, COUNTER_RETRIES, STEP_DROPS),
            judge_latency(s, l, *end)};

        for (size_t i = 0; i < COUNT(all); i++) {
            if (all[i] > STEP_GOOD)
                return all[i];
            has_doubt |= all[i] == STEP_UNDECIDED;
        }
    }
    *end = new[STEP_DESTINATION].n[COUNTER_CALLS] > new[STEP_SOURCE].n[COUNTER_CALLS]
               ? STEP_DESTINATION
               : STEP_SOURCE;
    if (s->is_silent)
        lack = STEP_SILENT;
    else if (s->counted_ms < l->each_ms || is_partial_outage(s, &s->calls))
        lack = STEP_OUTAGE;
    else if (new[*end].n[COUNTER_CALLS] < l->min_calls)
        lack = STEP_FEW_CALLS;
    if (is_last(s, l))
        return lack; /* a doubt that is left is within chance */
    return lack != STEP_GOOD || has_doubt || s->is_in_outage ? STEP_UNDECIDED : STEP_GOOD;
}
