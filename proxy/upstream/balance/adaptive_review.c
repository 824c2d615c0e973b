/* Decides which endpoints fail more often, or are late more often, than their peers.
 *
 * Peers are the usable endpoints of the same priority and, where localities have fixed shares, of
 * the same locality. Their rate of bad calls is the rate to expect. The evidence against an
 * endpoint is the log-likelihood ratio of its last k calls under their own rate and under the
 * expected one, for the k that gives the most: a generalized likelihood ratio test for a change.
 * So two failures in a row are enough where the peers have none, and no number is enough where they
 * fail alike. The evidence is computed anew at each review, and goes away when the peers get worse.
 *
 * An endpoint is often slow because it gets few calls: its cache expires, or its pool closes. With
 * 1/k of its share, such a cost per call grows at most k times. So an endpoint that answers always
 * keeps 1/SLOW_FACTOR of its calls, and all of them unless it is more than SLOW_FACTOR times slower
 * than the mean of its peers. Fewer calls then never explain why it is avoided. Its share rises as
 * it gets quicker, which lets it warm up.
 *
 * An endpoint is compared only with peers that have no fault, so one of them always remains.
 *
 * Not every error can be recognized: a default page has status 200, and TCP has no status. Such
 * answers are quick and never fail, so they would make the endpoints that work look bad. So an
 * endpoint whose answers are doubtful keeps its share, but nobody is compared with it.
 */
#include <limits.h>
#include <math.h>
#include <stdlib.h>

#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/cluster.h"

#define WINDOW         32u   /* calls of the endpoint that are looked at */
#define RATE_MIN       0.004 /* the expected rate; one bad call alone is never enough */
#define EVIDENCE_FAULT 7.5   /* chance gives this much after about one bad call in a thousand */
#define EVIDENCE_KEPT  4.0   /* a fault ends below this */
#define BAD_RUN        0x7u  /* a peer whose last three calls were bad is no standard */
#define REST_EVIDENCE  9.0   /* this much evidence gives a rest of REST_MS, */
#define REST_MS        1000.0
#define REST_DOUBLING  2.5 /* and this much more doubles it */
#define REST_MS_MAX    10000.0
#define REST_HALVING   0.1   /* an expected rate that halves the longest rest */
#define LOG_PAUSE_MS   60000 /* a fault that comes back sooner is not logged again */

#define SLOW_FACTOR    8.0f  /* up to so many times the peers' mean, an endpoint keeps its calls */
#define SLOWEST_FACTOR 14.0f /* from so many times on, it keeps 1 in SLOW_FACTOR */
#define MEAN_MS_MIN    2.0f  /* a smaller mean counts as this */
#define SLOW_GROUP_MIN 4u    /* a smaller group cannot spare an endpoint that answers */
#define SILENT_FACTOR  3.0f  /* times its latency without an answer: it is silent, */
#define SILENT_MS      1000.0f /* but no sooner than this */

#define QUICK_FACTOR    2.0f  /* so many times quicker than expected is doubtful, */
#define QUICK_MARGIN_MS 5.0f  /* if the difference is at least this */
#define AT_ONCE_MS      10.0f /* an answer within this time may have taken no work */
#define SETTLED_CALLS   8u
#define SETTLING_MS     60000.0f /* sets the pace at which usual times rise */
#define ANSWERED_LATELY 0xfu     /* the last four calls */
#define DECLINED_LATELY 0xffffu
#define DECLINED_EXCESS 6u /* of those calls, more than at a peer: doubtful */

_Static_assert(BIT(FAULT_FAILING) == CAUSE_FAILING && BIT(FAULT_SLOW) == CAUSE_SLOW,
               "a set of faults is a set of causes");

struct reviewed {
    const struct endpoint *endpoint;
    struct endpoint_block *block;
    struct adaptive_record *record; /* of that block */
    float median_ms, settled_ms, mean_ms, latency_ms;
    float awaited_ms;  /* since a late call began, if it has not answered since; or 0 */
    unsigned declined; /* of DECLINED_LATELY */
    bool is_answering, is_doubtful, is_warming;
    uint64_t bad[FAULTS];
    unsigned count[FAULTS];
    unsigned faults, former_faults;
    bool has_news; /* a fault begins only after a new bad call, not when the peers recover */
};

/* The calls of the endpoints that set the standard. */
struct standard {
    unsigned bad, count;
    double total_ms; /* of those calls, for FAULT_SLOW */
    const struct reviewed *best;
    double best_rate, second_rate; /* upper bounds */
};

struct evidence {
    double weight;
    unsigned bad, of;
};

static unsigned bad_count(const struct reviewed *e, enum adaptive_fault fault)
{
    return (unsigned)__builtin_popcountll(e->bad[fault]);
}

static double total_time_ms(const struct reviewed *e)
{
    return (double)e->mean_ms * e->count[FAULT_SLOW];
}

/* ---- doubtful answers ---- */

/* What the endpoints of a group that answer have in common. */
struct norm {
    float settled_ms;    /* the longest settled time that one of them still needs */
    float majority_ms;   /* more than half of them are at least so quick */
    unsigned declined;   /* the least */
    bool is_of_majority; /* more than half of the group answer */
};

/* The group is sorted by latency. */
static struct norm find_norm(const struct reviewed *group, size_t count)
{
    struct norm n = {.declined = UINT_MAX};
    size_t answering = 0, seen = 0;

    for (const struct reviewed *e = group; e < group + count; e++)
        answering += e->is_answering;
    for (const struct reviewed *e = group; e < group + count; e++) {
        if (!e->is_answering)
            continue;
        n.settled_ms = MAX(n.settled_ms, MIN(e->median_ms, e->settled_ms));
        n.declined = MIN(n.declined, e->declined);
        if (seen++ == answering / 2)
            n.majority_ms = e->median_ms;
    }
    n.is_of_majority = answering > count / 2;
    return n;
}

/* It has become much quicker, and a peer has not. If its past is unknown: it answers at once, and
 * half of the group, or a peer with a past, does not. */
static bool is_too_quick(const struct reviewed *e, const struct norm *n)
{
    float expected_ms = MIN(e->settled_ms, n->settled_ms);

    if (e->settled_ms == 0 && e->median_ms < AT_ONCE_MS)
        expected_ms = MAX(n->majority_ms, n->settled_ms);
    return e->median_ms > 0 &&
           expected_ms > MAX(e->median_ms * QUICK_FACTOR, e->median_ms + QUICK_MARGIN_MS);
}

/* The usual and the settled time rise slowly. The latter falls only with that of all peers. */
static void settle(const struct reviewed *e, const struct norm *n, int64_t now_ms)
{
    struct adaptive_record *r = e->record;
    float passed_ms = MIN((float)(now_ms - RELAXED_GET(r->settled_at_ms)), SETTLING_MS);
    float growth = 1 + MAX(passed_ms, 0.0f) / SETTLING_MS;
    float ms = e->settled_ms, usual_ms = RELAXED_GET(r->usual_ms);

    RELAXED_SET(r->usual_ms, usual_ms > 0 ? MIN(e->median_ms, usual_ms * growth) : e->median_ms);
    RELAXED_SET(r->settled_at_ms, now_ms);
    if (e->faults || e->is_doubtful || !e->is_answering)
        return;
    if (ms == 0 && e->count[FAULT_SLOW] >= SETTLED_CALLS &&
        (e->median_ms >= AT_ONCE_MS || n->is_of_majority))
        ms = e->median_ms;
    else if (e->median_ms > ms)
        ms = MIN(e->median_ms, ms * growth);
    else
        ms = MIN(ms, n->settled_ms);
    RELAXED_SET(r->settled_ms, ms);
}

static void find_doubtful(struct reviewed *group, size_t count, int64_t now_ms)
{
    const struct norm n = find_norm(group, count);

    for (struct reviewed *e = group; e < group + count; e++) {
        e->is_doubtful =
            e->is_answering && (e->declined >= n.declined + DECLINED_EXCESS || is_too_quick(e, &n));
        settle(e, &n, now_ms);
    }
}

/* ---- the expected rate ---- */

static bool seems_to_work(const struct reviewed *e)
{
    return !(e->faults & BIT(FAULT_FAILING)) && !e->is_doubtful;
}

static bool sets_standard(const struct reviewed *e, enum adaptive_fault fault)
{
    return seems_to_work(e) && !(e->faults & BIT(fault)) && (e->bad[fault] & BAD_RUN) != BAD_RUN;
}

static struct standard find_standard(const struct reviewed *group, size_t count,
                                     enum adaptive_fault fault)
{
    struct standard s = {.best_rate = 1, .second_rate = 1};

    for (const struct reviewed *e = group; e < group + count; e++) {
        double bad = bad_count(e, fault);
        double bound = (bad + 1 + 2 * sqrt(bad)) / (e->count[fault] + 1);

        if (!sets_standard(e, fault))
            continue;
        s.bad += bad_count(e, fault);
        s.count += e->count[fault];
        s.total_ms += total_time_ms(e);
        s.second_rate = MIN(s.second_rate, MAX(bound, s.best_rate));
        if (bound < s.best_rate) {
            s.best_rate = bound;
            s.best = e;
        }
    }
    return s;
}

/* The rate of the others together, or of the best one if most are bad. 1: there are no others. */
static double expected_rate(const struct standard *s, const struct reviewed *e,
                            enum adaptive_fault fault)
{
    bool is_counted = sets_standard(e, fault);
    unsigned bad = s->bad - (is_counted ? bad_count(e, fault) : 0);
    unsigned count = s->count - (is_counted ? e->count[fault] : 0);
    double best = s->best == e ? s->second_rate : s->best_rate;

    return count == 0 ? 1 : MAX(MIN((bad + 0.5) / (count + 1), best), RATE_MIN);
}

/* ---- faults ---- */

static struct evidence weigh(uint64_t history, double expected)
{
    struct evidence most = {0};
    unsigned bad = 0;

    for (unsigned of = 1; of <= WINDOW && history; of++, history >>= 1) {
        double rate, weight;

        bad += history & 1;
        rate = (double)bad / of;
        if (!(history & 1) || rate <= expected)
            continue;
        weight = bad * log(rate / expected);
        if (bad < of)
            weight += (of - bad) * log((1 - rate) / (1 - expected));
        if (weight > most.weight)
            most = (struct evidence){weight, bad, of};
    }
    return most;
}

/* Since the first failure in the window, with the benefit of one success. */
static float failure_rate(const struct reviewed *e)
{
    uint32_t window = (uint32_t)e->bad[FAULT_FAILING];

    return (float)__builtin_popcount(window) /
           (float)(WINDOW - (unsigned)__builtin_clz(window) + 1);
}

/* Set the pause between the trials of an endpoint. */
static void set_rest(const struct reviewed *e, struct evidence against, double expected)
{
    double rest_ms = REST_MS * exp2((against.weight - REST_EVIDENCE) / REST_DOUBLING);

    /* A healed endpoint fails a trial as often as its peers fail a call. */
    rest_ms = MIN(rest_ms, REST_MS_MAX / (1 + expected / REST_HALVING));
    if (e->has_news || e->former_faults == 0)
        RELAXED_SET(e->block->health.rest_ms, (unsigned)rest_ms);
}

/* Keep the reason for people. */
static void show_evidence(const struct reviewed *e, enum adaptive_fault fault,
                          struct evidence against)
{
    struct adaptive_record *r = e->record;

    if (!(e->bad[fault] & 1) && e->former_faults != 0)
        return;
    RELAXED_SET(r->shown_fault, fault);
    RELAXED_SET(r->shown_bad, against.bad);
    RELAXED_SET(r->shown_of, against.of);
    RELAXED_SET(r->shown_limit_ms, adaptive_limit_ms(r));
}

/* Return the mean time of a call at the other endpoints that set the standard. Long polls and
 * pauses raise a mean. So against an unbroken run of late calls, which occasional cache misses do
 * not explain, return their median if that is less. */
static float peers_time_ms(const struct standard *s, const struct reviewed *e,
                           struct evidence against)
{
    bool is_counted = sets_standard(e, FAULT_SLOW);
    unsigned count = s->count - (is_counted ? e->count[FAULT_SLOW] : 0);
    double total_ms = s->total_ms - (is_counted ? total_time_ms(e) : 0);
    float mean_ms = (float)total_ms / (float)MAX(count, 1u);

    return against.bad == against.of ? MIN(mean_ms, RELAXED_GET(e->record->peers_ms)) : mean_ms;
}

/* The part of its calls that the endpoint keeps if it is late more often than its peers. 1: that is
 * no fault. 0: it is silent. */
static float kept_part(const struct reviewed *e, float peers_ms, size_t group_count)
{
    float factor = MAX(e->latency_ms, e->awaited_ms) / MAX(peers_ms, MEAN_MS_MIN);
    float lost = (factor - SLOW_FACTOR) / (SLOWEST_FACTOR - SLOW_FACTOR);

    if (e->awaited_ms > MAX(SILENT_MS, SILENT_FACTOR * MAX(e->latency_ms, peers_ms)))
        return 0;
    if (group_count < SLOW_GROUP_MIN || e->is_warming || lost <= 0)
        return 1;
    return MAX(1 - lost, 1 / SLOW_FACTOR);
}

static void find_fault(struct reviewed *group, size_t count, enum adaptive_fault fault)
{
    struct standard s = find_standard(group, count, fault);

    for (struct reviewed *e = group; e < group + count; e++) {
        double expected = expected_rate(&s, e, fault);
        struct evidence against = weigh(e->bad[fault], expected);
        bool had_fault = e->faults & BIT(fault), was_counted = sets_standard(e, fault);
        bool is_proven = had_fault ? against.weight >= EVIDENCE_KEPT
                                   : against.weight >= EVIDENCE_FAULT && e->has_news;
        float kept = fault == FAULT_SLOW ? kept_part(e, peers_time_ms(&s, e, against), count) : 0;

        if (!is_proven || kept >= 1) {
            e->faults &= ~BIT(fault);
            continue;
        }
        e->faults |= BIT(fault);
        if (fault == FAULT_SLOW)
            RELAXED_SET(e->record->kept, kept);
        if (fault == FAULT_FAILING || !(e->faults & BIT(FAULT_FAILING))) {
            RELAXED_SET(e->record->failure_rate, fault == FAULT_FAILING ? failure_rate(e) : 1);
            set_rest(e, against, expected);
            show_evidence(e, fault, against);
        }
        if (was_counted) {
            s.bad -= bad_count(e, fault);
            s.count -= e->count[fault];
            s.total_ms -= total_time_ms(e);
        }
    }
}

/* The lower median of those that work, which slow ones do not raise. The group is sorted. */
static float group_median_ms(const struct reviewed *group, size_t count)
{
    size_t known = 0, seen = 0;

    for (const struct reviewed *e = group; e < group + count; e++)
        known += e->median_ms > 0 && seems_to_work(e);
    for (const struct reviewed *e = group; e < group + count; e++) {
        if (e->median_ms > 0 && seems_to_work(e) && seen++ == (known - 1) / 2)
            return e->median_ms;
    }
    return 0;
}

static void begin_fault(const struct cluster_view *v, const struct reviewed *e)
{
    struct adaptive_record *r = e->record;
    int64_t until_ms = RELAXED_GET(r->until_ms);
    char at[ADDR_TEXT_MAX];

    RELAXED_SET(r->since_ms, v->now_ms);
    RELAXED_SET(r->until_ms, 0);
    if (until_ms == 0 || v->now_ms - until_ms > LOG_PAUSE_MS)
        log_info("endpoint is avoided cluster=%.*s endpoint=%s reason=%s",
                 STR_ARG(v->breaker->name), addr_format(&e->endpoint->addr, at),
                 e->faults & BIT(FAULT_FAILING) ? "failing" : "slow");
}

static void publish(const struct cluster_view *v, const struct reviewed *e)
{
    struct adaptive_record *r = e->record;
    unsigned before = e->former_faults;

    if (e->faults && !before)
        begin_fault(v, e);
    if (before && !e->faults)
        RELAXED_SET(r->until_ms, v->now_ms);
    endpoint_report(e->block, CAUSE_FAILING, e->faults & CAUSE_FAILING ? UNTIL_REPORTED : 0);
    endpoint_report(e->block, CAUSE_SLOW, e->faults & CAUSE_SLOW ? UNTIL_REPORTED : 0);
}

static void review_group(const struct cluster_view *v, struct reviewed *group, size_t count)
{
    float median_ms;

    find_doubtful(group, count, v->now_ms);
    find_fault(group, count, FAULT_FAILING);
    find_fault(group, count, FAULT_SLOW);
    median_ms = group_median_ms(group, count);
    for (const struct reviewed *e = group; e < group + count; e++) {
        RELAXED_SET(e->record->peers_ms, median_ms);
        publish(v, e);
    }
}

/* ---- groups ---- */

static uint64_t group_of(const struct reviewed *e)
{
    return (uint64_t)e->endpoint->priority << 32 | e->endpoint->share;
}

static int by_group_and_latency(const void *a, const void *b)
{
    const struct reviewed *x = a, *y = b;

    if (group_of(x) != group_of(y))
        return group_of(x) < group_of(y) ? -1 : 1;
    return (x->median_ms > y->median_ms) - (x->median_ms < y->median_ms);
}

/* Other workers go on writing, so the review works on a copy. */
static struct reviewed read_endpoint(const struct cluster_view *v, size_t i)
{
    struct adaptive_record *r = &v->blocks[i]->adaptive;
    int64_t awaited_since_ms = RELAXED_GET(r->awaited_since_ms);
    struct reviewed e = {
        .endpoint = &v->set->endpoints[i],
        .block = v->blocks[i],
        .record = r,
        .median_ms = RELAXED_GET(r->median_ms),
        .settled_ms = RELAXED_GET(r->settled_ms),
        .mean_ms = RELAXED_GET(r->mean_ms),
        .latency_ms = RELAXED_GET(r->latency_ms),
        .is_warming = balance_is_warming(v, i),
        .is_answering = RELAXED_GET(r->answered) & ANSWERED_LATELY,
        .faults = endpoint_reported(v->blocks[i], CAUSE_FAILING | CAUSE_SLOW, v->now_ms)};

    e.former_faults = e.faults;
    if (awaited_since_ms != 0)
        e.awaited_ms = (float)(v->now_ms - awaited_since_ms);
    e.declined = (unsigned)__builtin_popcount(RELAXED_GET(r->declined) & DECLINED_LATELY);
    e.has_news = RELAXED_GET(r->needs_review);
    if (e.has_news)
        RELAXED_SET(r->needs_review, false);
    for (enum adaptive_fault fault = 0; fault < FAULTS; fault++) {
        e.bad[fault] = RELAXED_GET(r->history[fault].bad);
        e.count[fault] = MAX(RELAXED_GET(r->history[fault].count), bad_count(&e, fault));
    }
    return e;
}

void adaptive_review(struct cluster_view *v)
{
    struct reviewed *all = mem_array(v->set->count, sizeof(*all));
    size_t count = 0;

    for (size_t i = 0; i < v->set->count; i++) {
        if (v->use[i] == ENDPOINT_USED)
            all[count++] = read_endpoint(v, i);
    }
    qsort(all, count, sizeof(*all), by_group_and_latency);
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && group_of(&all[end]) == group_of(&all[first]))
            end++;
        review_group(v, all + first, end - first);
    }
    mem_free(all);
}
