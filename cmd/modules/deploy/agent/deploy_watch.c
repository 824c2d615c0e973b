#include "cmd/modules/deploy/agent/deploy_watch.h"

#include <math.h>

#include "proxy/telemetry/calls/call_comparison.h"

#define CLEAR    CALL_EVIDENCE_CLEAR
#define DOUBTFUL CALL_EVIDENCE_DOUBTFUL
/* A doubt prolongs the watch to three times its length, and at least to these times. */
#define DOUBT_MS   15000
#define WAITING_MS 60000 /* if it answers some calls while others wait */

/* The shares below which errors are no reason to stop. */
#define LEAST_5XX   0.02
#define LEAST_OTHER 0.1
#define NEARLY_ALL  0.9 /* for errors that a cold start or the callers may have caused */

static double share_of(struct deploy_tally t, enum deploy_error e)
{
    return t.calls ? (double)t.errors[e] / (double)t.calls : 0;
}

void deploy_tally_add(struct deploy_tally *to, struct deploy_tally more)
{
    to->calls += more.calls;
    to->unanswered += more.unanswered;
    for (enum deploy_error e = 0; e < DEPLOY_ERRORS; e++)
        to->errors[e] += more.errors[e];
}

/* ---- the baseline ---- */

/* An outage begins and ends within a period, so its neighbours belong to it if they have errors. */
static bool is_in_outage(const struct deploy_tally *all, size_t count, size_t at)
{
    if (all[at].errors[DEPLOY_5XX] == 0)
        return false;
    for (size_t i = at ? at - 1 : 0; i < MIN(at + 2, count); i++) {
        if (2 * all[i].errors[DEPLOY_5XX] > MAX(all[i].calls, DEPLOY_WATCH_CALLS_MIN))
            return true;
    }
    return false;
}

/* Even its highest plausible share of errors must be lower, so that no run wins by chance. */
bool deploy_is_clearly_better(struct deploy_tally t, struct deploy_tally than)
{
    const double errors = (double)(t.errors[DEPLOY_5XX] + t.errors[DEPLOY_4XX]);

    return errors + sqrt(2 * CLEAR * errors) + CLEAR <
           (double)t.calls * (share_of(than, DEPLOY_5XX) + share_of(than, DEPLOY_4XX));
}

struct deploy_tally deploy_baseline(const struct deploy_tally *all, size_t count, size_t length)
{
    struct deploy_tally best = {0}, rest = {0};

    for (size_t i = 0; i < count; i++)
        deploy_tally_add(is_in_outage(all, count, i) ? &rest : &best, all[i]);
    for (size_t from = 0; from < count; from++) {
        struct deploy_tally run = {0};

        for (size_t to = from, periods = 0; to < count; to++) {
            if (all[to].calls == 0 || is_in_outage(all, count, to))
                continue;
            deploy_tally_add(&run, all[to]);
            if (++periods >= length && deploy_is_clearly_better(run, best))
                best = run;
        }
    }
    /* If nothing else is left, what worked around an outage counts as a few calls. */
    for (uint64_t answered = rest.calls - rest.errors[DEPLOY_5XX];
         best.calls < MIN(answered, DEPLOY_WATCH_CALLS_MIN); best.calls++)
        best.errors[DEPLOY_4XX] += 2 * rest.errors[DEPLOY_4XX] > answered;
    return best;
}

/* ---- the watch ---- */

void deploy_watch_add(struct deploy_watch *w, struct deploy_tally own, struct deploy_tally others,
                      int64_t watched_ms)
{
    for (enum deploy_error e = 0; e < DEPLOY_ERRORS; e++) {
        const uint64_t answered = own.errors[e] - (e == DEPLOY_5XX ? own.unanswered : 0);
        struct deploy_errors *x = &w->errors[e];

        x->expected += (double)own.calls * share_of(others, e);
        if (answered == 0)
            continue;
        x->answered += answered;
        x->first_ms = x->calls_at_last ? x->first_ms : watched_ms;
        x->last_ms = watched_ms;
        x->calls_at_last = w->own.calls + own.calls;
    }
    deploy_tally_add(&w->own, own);
    deploy_tally_add(&w->others, others);
    w->watched_ms = watched_ms;
}

/* Balancers and monitors call every instance by address, so only the surplus counts. */
bool deploy_watch_is_passed_over(const struct deploy_watch *w)
{
    return w->before.had_callers && w->own.calls < w->addressed.calls + DEPLOY_WATCH_CALLS_MIN &&
           w->others.calls >= MAX(w->peers, 1) * (w->own.calls + w->own.calls / 4) +
                                  2 * (uint64_t)DEPLOY_WATCH_CALLS_MIN;
}

static bool has_peers(const struct deploy_watch *w)
{
    return w->others.calls >= DEPLOY_WATCH_CALLS_MIN;
}

static struct call_baseline usual_share(const struct deploy_watch *w, enum deploy_error e)
{
    const struct deploy_tally before = has_peers(w) ? (struct deploy_tally){0} : w->before.own;
    const double expected = w->errors[e].expected / (double)MAX(w->own.calls, 1);

    return (struct call_baseline){fmax(fmax(share_of(w->others, e), expected), share_of(before, e)),
                                  w->others.calls + before.calls};
}

static bool have_lasted(const struct deploy_watch *w, enum deploy_error e)
{
    return w->errors[e].last_ms - w->errors[e].first_ms >= DEPLOY_WATCH_BRIEF_MS;
}

/* Brief errors are over after three times their usual distance. */
static double evidence_of(const struct deploy_watch *w, enum deploy_error e,
                          struct call_baseline usual, double least)
{
    const uint64_t errors = w->errors[e].answered, until = w->errors[e].calls_at_last;

    if (!have_lasted(w, e) && (w->own.calls - until) * errors >= 3 * until)
        return 0;
    return call_compare_errors(errors, w->own.calls, usual, least);
}

/* Only their pages tell the 4xx of a bad version from those of a scanner. */
static double evidence_of_4xx(const struct deploy_watch *w, bool by_peers)
{
    const double known = share_of(w->known, DEPLOY_4XX);
    const double before =
        fmin(share_of(w->before.own, DEPLOY_4XX), share_of(w->before.known, DEPLOY_4XX));

    if (by_peers && (w->known.calls == 0 || known >= LEAST_OTHER))
        return evidence_of(w, DEPLOY_4XX, usual_share(w, DEPLOY_4XX), LEAST_OTHER);
    return 2 * known > 1
               ? evidence_of(w, DEPLOY_4XX, (struct call_baseline){before, w->before.own.calls},
                             NEARLY_ALL)
               : 0;
}

/* Stuck requests are taken for long polls where the baseline has some too. */
static enum deploy_verdict judge_errors(const struct deploy_watch *w, int64_t watch_ms)
{
    const uint64_t failed = w->own.errors[DEPLOY_5XX];
    const bool has_served = failed + w->own.errors[DEPLOY_4XX] < w->own.calls;
    const bool polls = w->have_others_stuck || (w->before.had_stuck && !has_peers(w));
    const int64_t doubt_ms = has_served && w->waiting > 0 && !polls ? WAITING_MS : DOUBT_MS;
    const bool is_last = w->watched_ms >= MAX(3 * watch_ms, doubt_ms);
    const uint64_t waiting = polls ? 0 : is_last ? w->stuck : w->waiting;
    const struct call_baseline usual = usual_share(w, DEPLOY_5XX);
    const bool is_down =
        (!has_served && failed + waiting > 0) ||
        call_compare_errors(waiting, w->own.calls + waiting, usual, LEAST_OTHER) >= DOUBTFUL;
    const bool is_avoided = w->before.had_failures && w->own.calls == 0 && w->others.calls > 0;
    const double enough = w->watched_ms < watch_ms ? 2 * CLEAR : CLEAR; /* it looks every second */
    double fails = evidence_of(w, DEPLOY_5XX, usual, LEAST_5XX);
    double rejects = evidence_of_4xx(w, has_peers(w));

    if (fails >= enough && have_lasted(w, DEPLOY_5XX))
        return DEPLOY_FAILS;
    if (rejects >= enough && have_lasted(w, DEPLOY_4XX))
        return DEPLOY_REJECTS;
    if (w->watched_ms < watch_ms || watch_ms == 0)
        return watch_ms ? DEPLOY_UNDECIDED : DEPLOY_GOOD;
    /* An outage of the peers delays the verdict, but is no baseline. */
    fails = fmax(fails, evidence_of(w, DEPLOY_5XX, (struct call_baseline){0}, LEAST_5XX));
    rejects = fmax(rejects, has_served ? 0 : evidence_of_4xx(w, false));
    if (call_compare_errors(w->own.unanswered, w->own.calls, usual, NEARLY_ALL) >= CLEAR)
        return DEPLOY_HANGS;
    if (!is_last)
        return is_down || is_avoided || fmax(fails, rejects) >= DOUBTFUL ? DEPLOY_UNDECIDED
                                                                         : DEPLOY_GOOD;
    if (is_down || fails >= CLEAR)
        return 2 * w->own.unanswered + waiting > failed ? DEPLOY_HANGS : DEPLOY_FAILS;
    return rejects >= CLEAR ? DEPLOY_REJECTS : DEPLOY_GOOD;
}

/* A monitor causes as many errors at each instance, however few other calls this one gets. */
static struct deploy_watch without_monitors(const struct deploy_watch *all)
{
    struct deploy_watch w = *all;

    for (enum deploy_error e = 0; w.peers > 0 && e < DEPLOY_ERRORS; e++) {
        const uint64_t errors = w.addressed.errors[e], usual = w.others.errors[e] / w.peers;
        const uint64_t unanswered = e == DEPLOY_5XX ? w.addressed.unanswered : 0;

        if (usual == 0 || 2 * w.others.errors[e] >= w.others.calls ||
            errors > usual + usual / 4 + 2)
            continue;
        w.own.calls -= errors;
        w.own.errors[e] -= errors;
        w.own.unanswered -= unanswered;
        w.errors[e].answered -= errors - unanswered;
    }
    return w;
}

/* The counts of other instances have no pages, so only its own past is without the checks. */
struct deploy_slowness deploy_watch_slowness(const struct deploy_watch *w, int64_t watch_ms)
{
    const struct deploy_slowness all = deploy_latency_judge(&w->latency, &w->before.durations,
                                                            w->watched_ms, watch_ms),
                                 rest = deploy_latency_judge(&w->unchecked, &w->before.unchecked,
                                                             w->watched_ms, watch_ms);
    const uint64_t known = call_counts_timed(&w->before.durations);

    return rest.kind > all.kind && 4 * call_counts_timed(&w->before.unchecked) < 3 * known ? rest
                                                                                           : all;
}

enum deploy_verdict deploy_watch_judge(const struct deploy_watch *w, int64_t watch_ms)
{
    const struct deploy_watch judged = without_monitors(w);
    const enum deploy_verdict verdict = judge_errors(&judged, watch_ms);
    struct deploy_slowness s;

    if (verdict != DEPLOY_GOOD || watch_ms == 0)
        return verdict;
    s = deploy_watch_slowness(w, watch_ms);
    if (s.kind == SLOWNESS_NONE)
        return DEPLOY_GOOD;
    return s.kind == SLOWNESS_LASTING ? DEPLOY_SLOW : DEPLOY_UNDECIDED;
}
