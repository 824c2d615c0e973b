#include "cmd/server/traffic/findings.h"

#include <stdlib.h>

#include "mesh/base/text.h"
#include "mesh/format/protobuf.h"
#include "mesh/schema/expected_traffic.h"
#include "proxy/telemetry/outcome.h"

#define LONG_MS      300000
#define BASELINE_MS  1800000
#define BUSY_SERVICE 20u /* with so many tries, the last minute is enough to judge by */
#define BUSY_PART    10u
#define VERY_FEW     3u /* are enough if all of them fail */
#define HOLD_MIN_MS  3000
#define HOLD_MAX_MS  120000
#define SLOW_MS      100u /* the least difference between instances */
#define VERY_SLOW_MS 500u
#define LOSS_MS      200u /* TCP repeats a lost packet after this much at the earliest */
#define ROUND_TRIPS  5u   /* at most, of a call on a new connection */
#define CLOCK_MS     30000

/* The counts of one key in a window. */
struct entry {
    const struct history_key *key;
    bool is_repeat;
    struct call_counts counts;
    int64_t first_ms, last_ms;
    uint32_t slow_steps; /* a bit for each HISTORY_STEP_MS with a slow call */
    struct entry *next;  /* of its service */
};

struct window {
    int64_t from_ms, to_ms;
    struct map services; /* -> its first struct entry */
};

/* The calls of a service that have one value in a dimension. */
struct part {
    enum dimension by;
    const struct history_key *key; /* any of its keys */
    struct both_ends ends;
    struct call_counts counts;  /* combined */
    struct call_counts arrived; /* as the destination reports them */
    uint32_t slow_steps;
    bool has_cause; /* a call was delayed or ended by an agent */
    struct part *next;
};

struct judge {
    const struct history *history;
    const struct map *all_expected;
    int64_t at_ms;
    struct arena arena;
    struct window recent, longer, baseline;
    bool has_baseline;
    traffic_finding_fn *fn;
    void *arg;
    /* the service that is being judged */
    const struct window *window;
    struct entry *entries;
    struct part *whole;
    unsigned expected;
    struct str name, period;
};

/* ---- windows and parts ---- */

static struct entry *add_entry(struct judge *j, struct window *w, const struct history_key *k,
                               int64_t start_ms)
{
    struct entry *e = ARENA_NEW(&j->arena, struct entry);

    e->key = k;
    e->is_repeat = history_is_repeat(j->history, k);
    e->first_ms = k->first_ms < start_ms + HISTORY_STEP_MS ? MAX(k->first_ms, start_ms) : start_ms;
    e->next = map_put(&w->services, k->texts[BY_SERVICE], e);
    return e;
}

static void gather(struct judge *j, struct window *w, int64_t length_ms, int64_t to_ms)
{
    const struct history *h = j->history;
    struct entry **entries = ARENA_ARRAY(&j->arena, h->keys.end + 1, struct entry *);

    w->from_ms = w->to_ms = to_ms;
    map_init(&w->services);
    for (const struct history_step *s = h->steps; s && s < h->steps + h->step_count; s++) {
        if (!history_step_overlaps(s, to_ms - length_ms, to_ms + (to_ms == h->now_ms)))
            continue;
        w->from_ms = MIN(w->from_ms, s->start_ms);
        for (struct protobuf p = protobuf_read(s->list); protobuf_next(&p);) {
            const struct history_key *k = history_key_at(h, p.field);
            int64_t end_ms = MIN(s->start_ms + s->length_ms, to_ms);
            struct entry *e;
            uint64_t slow_before;

            if (!k)
                continue;
            e = entries[p.field] ? entries[p.field] : add_entry(j, w, k, s->start_ms);
            entries[p.field] = e;
            slow_before = call_counts_slower(&e->counts, SLOW_MS);
            call_counts_add_packed(&e->counts, p.text);
            if (call_counts_slower(&e->counts, SLOW_MS) > slow_before)
                e->slow_steps |= 1u << (s->start_ms / HISTORY_STEP_MS % 32);
            e->last_ms = k->last_ms >= s->start_ms ? MIN(k->last_ms, end_ms) : end_ms;
        }
    }
}

static bool is_in(const struct part *p, const struct history_key *k)
{
    return str_eq(k->texts[p->by], p->key->texts[p->by]);
}

static struct part *split(struct judge *j, const struct entry *entries, enum dimension by)
{
    struct part *first = NULL;
    struct map parts;

    map_init(&parts);
    for (const struct entry *e = entries; e; e = e->next) {
        struct part *p = map_get(&parts, e->key->texts[by]);

        if (!p) {
            p = ARENA_NEW(&j->arena, struct part);
            *p = (struct part){.by = by, .key = e->key, .next = first};
            map_put(&parts, e->key->texts[by], first = p);
        }
        both_ends_add(&p->ends, e->key, e->is_repeat, &e->counts);
        if (e->key->name.is_destination)
            call_counts_add(&p->arrived, &e->counts);
        p->slow_steps |= e->is_repeat ? 0 : e->slow_steps;
        p->has_cause = p->has_cause || e->key->name.cause.n > 0;
    }
    for (struct part *p = first; p; p = p->next)
        both_ends_combine(&p->ends, &p->counts);
    map_done(&parts);
    return first;
}

/* The same service in another window, or NULL. */
static const struct entry *entries_in(const struct judge *j, const struct window *w)
{
    return map_get(&w->services, j->entries->key->texts[BY_SERVICE]);
}

static uint64_t tries(const struct call_counts *c)
{
    return c->n[COUNTER_CALLS] + c->n[COUNTER_RETRIED];
}

static uint64_t failed_tries(const struct call_counts *c)
{
    return c->n[COUNTER_FAILED] + c->n[COUNTER_RETRIED];
}

static uint64_t failed(const struct call_counts *c)
{
    return c->n[COUNTER_FAILED];
}

static uint64_t refused(const struct call_counts *c)
{
    return c->n[COUNTER_REFUSED];
}

static uint64_t retried(const struct call_counts *c)
{
    return c->n[COUNTER_RETRIED];
}

static uint64_t stuck(const struct call_counts *c)
{
    return c->n[COUNTER_STUCK];
}

static uint64_t slow(const struct call_counts *c)
{
    return call_counts_slower(c, SLOW_MS);
}

static uint64_t served(const struct call_counts *c)
{
    return c->n[COUNTER_CALLS] - MIN(failed(c) + call_counts_rejected(c), c->n[COUNTER_CALLS]);
}

static bool is_share(uint64_t some, uint64_t all, unsigned percent)
{
    return some * 100 >= all * percent;
}

static bool are_many(uint64_t some, uint64_t all, unsigned percent)
{
    return (some >= CALLS_FEW && is_share(some, all, percent)) || (some >= VERY_FEW && some == all);
}

/* Has the last minute judged this part already? */
static bool is_judged(const struct judge *j, const struct part *p, uint64_t enough)
{
    uint64_t count = 0;

    if (j->window == &j->recent)
        return false;
    for (const struct entry *e = entries_in(j, &j->recent); e; e = e->next)
        count += !e->is_repeat && is_in(p, e->key) ? tries(&e->counts) : 0;
    return count >= enough;
}

/* ---- the evidence of a finding ---- */

typedef uint64_t measure_fn(const struct call_counts *c);

struct evidence {
    struct traffic_finding finding;
    const struct history_key *worst; /* its cause is the most frequent */
    int64_t served_ms;               /* the last good call */
};

static uint64_t count_cause(const struct judge *j, const struct part *p, measure_fn *measure,
                            const struct entry *like)
{
    uint64_t count = 0;

    for (const struct entry *e = j->entries; e; e = e->next) {
        if (e->is_repeat == like->is_repeat && is_in(p, e->key) &&
            str_eq(e->key->name.cause, like->key->name.cause) &&
            str_eq(e->key->name.status, like->key->name.status))
            count += measure(&e->counts);
    }
    return count;
}

/* Return the entry of a part with the highest measure, or NULL. With `is_repeat`, choose among the
 * destination's reports that name a cause; otherwise among the reports that count. */
static const struct entry *most_frequent(const struct judge *j, const struct part *p,
                                         measure_fn *measure, bool is_repeat)
{
    const struct entry *best = NULL;
    uint64_t best_count = 0;

    for (const struct entry *e = j->entries; e; e = e->next) {
        if (e->is_repeat != is_repeat || !is_in(p, e->key) ||
            (is_repeat && e->key->name.cause.n == 0))
            continue;
        if (measure(&e->counts) > best_count) {
            best = e;
            best_count = measure(&e->counts);
        }
    }
    return best;
}

/* Return the key whose cause best explains the measured calls of a part. A caller may see only the
 * status that the other agent has answered with, or the end of a connection. The destination's
 * cause is then preferred if it covers at least half as many calls. */
static const struct history_key *find_cause(const struct judge *j, const struct part *p,
                                            measure_fn *measure)
{
    const struct entry *at_caller = most_frequent(j, p, measure, false);
    const struct entry *at_destination = most_frequent(j, p, measure, true);

    if (!at_caller)
        return at_destination ? at_destination->key : p->key;
    if (!at_destination || (at_caller->key->name.cause.n > 0 && !at_caller->key->name.is_tcp))
        return at_caller->key;
    if (2 * count_cause(j, p, measure, at_destination) >= count_cause(j, p, measure, at_caller))
        return at_destination->key;
    return at_caller->key;
}

static void add_evidence(struct evidence *v, const struct entry *e)
{
    struct traffic_finding *f = &v->finding;
    const struct party *from = &e->key->name.edge.from;

    if (f->until_ms == 0)
        f->caller = *from;
    else if (!str_eq(f->caller.name, from->name) || !str_eq(f->caller.ns, from->ns))
        f->caller = (struct party){0};
    f->since_ms = MIN(f->since_ms, e->first_ms);
    f->until_ms = MAX(f->until_ms, e->last_ms);
}

/* It is over if good calls have followed, and the pause is too long to be chance. */
static bool is_over(const struct judge *j, const struct evidence *v)
{
    const struct traffic_finding *f = &v->finding;
    int64_t hold_ms = 8 * (f->until_ms - f->since_ms) / (int64_t)MAX(f->weight, 1);

    if (v->served_ms <= f->until_ms)
        hold_ms = HOLD_MAX_MS;
    return j->at_ms - f->until_ms > MIN(MAX(hold_ms, HOLD_MIN_MS), HOLD_MAX_MS);
}

static struct evidence examine(const struct judge *j, const struct part *p, measure_fn *measure)
{
    struct evidence v = {.finding = {.service = p->key->name.edge.to,
                                     .since_ms = j->at_ms,
                                     .weight = measure(&p->counts)},
                         .worst = find_cause(j, p, measure)};

    for (const struct entry *e = j->entries; e; e = e->next) {
        if (!is_in(p, e->key))
            continue;
        if (measure(&e->counts) > 0 && (!e->is_repeat || e->key->name.is_tcp))
            add_evidence(&v, e);
        /* Only the destination knows that a connection was good. */
        if (served(&e->counts) > 0 && (e->key->name.is_destination || !e->key->name.is_tcp ||
                                       p->arrived.n[COUNTER_CALLS] == 0))
            v.served_ms = MAX(v.served_ms, e->last_ms);
    }
    v.finding.until_ms = MAX(v.finding.until_ms, v.finding.since_ms);
    v.finding.is_over = is_over(j, &v);
    return v;
}

/* ---- sentences ---- */

static struct str name_of(struct judge *j, const struct party *p)
{
    if (p->ns.n == 0 || p->kind == PARTY_EXTERNAL)
        return p->name;
    return arena_printf(&j->arena, "%.*s.%.*s", STR_ARG(p->name), STR_ARG(p->ns));
}

static struct str clock_time(struct judge *j, int64_t wall_ms)
{
    struct str time;
    struct buf text;

    buf_init(&text, 64);
    time_format(&text, wall_ms, false);
    time = arena_str(&j->arena, str_sub(buf_str(&text), 11, 8));
    buf_done(&text);
    return time;
}

static bool has_outcome(const struct history_key *k, enum outcome o)
{
    return str_eq(k->name.outcome, str_from(outcome_code(o)));
}

/* Say why the calls of a key ended. An answer has a cause only if a limit allowed no retry. */
static struct str cause_of(struct judge *j, const struct history_key *k)
{
    struct str status = k->name.status;
    bool is_grpc = str_starts(status, STR("grpc-")),
         lacked_retry = has_outcome(k, OUTCOME_ANSWERED);

    if (k->name.cause.n > 0 && !lacked_retry)
        return k->name.cause;
    if (status.n == 0 || k->name.is_tcp)
        return STR("the cause is not recorded");
    return arena_printf(&j->arena, "the application answered with %sstatus %.*s%s",
                        is_grpc ? "gRPC " : "", STR_ARG(str_sub(status, is_grpc ? 5 : 0, status.n)),
                        lacked_retry ? NO_RETRY_TEXT : "");
}

/* " from shop", " by route checkout", or nothing. */
static struct str scope_of(struct judge *j, const struct part *p, const struct evidence *v)
{
    if (p->by == BY_ROUTE)
        return arena_printf(&j->arena, " by route %.*s", STR_ARG(p->key->name.route));
    if (p->by == BY_CALLER ||
        (v->finding.service.kind == PARTY_UNKNOWN && v->finding.caller.name.n > 0))
        return arena_printf(&j->arena, " from %.*s", STR_ARG(name_of(j, &v->finding.caller)));
    return STR("");
}

/* The command must be safe to paste, and clients choose the names of unknown destinations. */
static struct str command(struct judge *j, const char *words)
{
    if (j->whole->key->name.edge.to.kind == PARTY_UNKNOWN)
        return arena_printf(&j->arena, "weft %s", words);
    return arena_printf(&j->arena, "weft %s --service %.*s", words, STR_ARG(j->name));
}

/* Shows rejected calls like these. Those of gRPC have the status 200. */
static struct str command_for(struct judge *j, const struct history_key *rejected)
{
    if (rejected->name.cause.n > 0)
        return command(j, "failures --all");
    return command(j, str_starts(rejected->name.status, STR("grpc-")) ? "tap" : "tap --status 4xx");
}

static void report(struct judge *j, struct evidence *v, const char *kind, struct str text,
                   struct str remedy)
{
    v->finding.kind = str_from(kind);
    v->finding.text = arena_printf(&j->arena, "%.*s: %.*s (%.*s)", STR_ARG(j->name), STR_ARG(text),
                                   STR_ARG(j->period));
    v->finding.remedy = remedy;
    j->fn(j->arg, &v->finding);
}

static void report_share(struct judge *j, const struct part *p, measure_fn *measure,
                         const char *kind, const char *verb)
{
    struct evidence v = examine(j, p, measure);
    bool is_limit = v.worst->name.is_limit;

    v.finding.is_error = measure == failed;
    report(j, &v, is_limit ? "limit" : kind,
           arena_printf(&j->arena, "%llu of %llu calls%.*s %s: %.*s",
                        (unsigned long long)v.finding.weight,
                        (unsigned long long)p->counts.n[COUNTER_CALLS], STR_ARG(scope_of(j, p, &v)),
                        verb, STR_ARG(cause_of(j, v.worst))),
           is_limit ? STR("raise the limit in the connectionPool of the DestinationRule or in the "
                          "RateLimit, or find out why the load has grown")
           : measure == failed ? command(j, "failures --all")
                               : command_for(j, v.worst));
}

/* ---- a service as a whole ---- */

/* Of the parts in which at least that share is bad, the one with the most. Anybody can call from an
 * address, so a single one proves nothing. */
static const struct part *worst_part(struct judge *j, enum dimension by, measure_fn *measure,
                                     unsigned percent)
{
    const struct part *worst = NULL;

    for (const struct part *p = split(j, j->entries, by); p; p = p->next) {
        uint64_t count = measure(&p->counts);

        if (count >= CALLS_FEW && is_share(count, p->counts.n[COUNTER_CALLS], percent) &&
            (by != BY_CALLER || p->key->name.edge.from.kind != PARTY_ADDRESS) &&
            (by != BY_ROUTE || p->key->name.route.n > 0) &&
            (!worst || count > measure(&worst->counts)))
            worst = p;
    }
    return worst;
}

/* Calls for which there is no instance at all do not fail by chance, however few they are. */
static bool lacks_instances(const struct judge *j)
{
    uint64_t count = 0;

    for (const struct entry *e = j->entries; e; e = e->next) {
        if (!e->key->name.is_destination && e->key->name.instance.n == 0 &&
            str_eq(e->key->name.status, STR("503")) && !e->key->name.is_limit)
            count += failed(&e->counts);
    }
    return count >= CALLS_FEW;
}

static void check_failures(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    const struct part *p = j->whole;

    if (failed(c) < VERY_FEW)
        return;
    if (!are_many(failed(c), c->n[COUNTER_CALLS], CALLS_FAILING_PERCENT)) {
        p = worst_part(j, BY_CALLER, failed, 25);
        p = p ? p : worst_part(j, BY_ROUTE, failed, 25);
        p = p || !lacks_instances(j) ? p : j->whole;
    }
    if (p)
        report_share(j, p, failed, "failing", "failed");
}

static void check_rejections(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    const struct part *p = j->whole;

    if (call_counts_rejected(c) < CALLS_FEW || (j->expected & BIT(EXPECTED_REJECTED)))
        return;
    if (refused(c) >= CALLS_FEW && is_share(refused(c), c->n[COUNTER_CALLS], 20) &&
        find_cause(j, p, refused)->name.is_limit) {
        report_share(j, p, call_counts_rejected, "limit", "were refused");
        return;
    }
    if (!is_share(call_counts_rejected(c), c->n[COUNTER_CALLS], CALLS_REJECTED_PERCENT))
        p = worst_part(j, BY_CALLER, call_counts_rejected, CALLS_REJECTED_PERCENT);
    if (p)
        report_share(j, p, call_counts_rejected, "rejected", "were rejected");
}

static void check_retries(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    struct evidence v;

    if (retried(c) < 2 * CALLS_FEW || !is_share(retried(c), c->n[COUNTER_CALLS], 50))
        return;
    v = examine(j, j->whole, retried);
    report(j, &v, "retries",
           arena_printf(&j->arena,
                        "retries multiply the load, with %llu tries for %llu calls: %.*s",
                        (unsigned long long)tries(c), (unsigned long long)c->n[COUNTER_CALLS],
                        STR_ARG(cause_of(j, v.worst))),
           STR("correct the cause, or lower retries.attempts in the VirtualService"));
}

static struct call_counts counts_in(struct judge *j, const struct window *w)
{
    const struct part *p = split(j, entries_in(j, w), BY_SERVICE);

    return p ? p->counts : (struct call_counts){0};
}

static const struct window *baseline_of(struct judge *j)
{
    if (!j->has_baseline)
        gather(j, &j->baseline, BASELINE_MS, j->recent.from_ms);
    j->has_baseline = true;
    return &j->baseline;
}

static void check_slowness(struct judge *j)
{
    uint32_t now_ms = call_counts_percentile(&j->whole->counts, 50), before_ms;
    struct call_counts before;
    struct evidence v;

    if (j->window != &j->recent || (j->expected & BIT(EXPECTED_SLOW)) || now_ms < VERY_SLOW_MS ||
        call_counts_timed(&j->whole->counts) < CALLS_FEW)
        return;
    before = counts_in(j, baseline_of(j));
    before_ms = call_counts_percentile(&before, 50);
    if (call_counts_timed(&before) < BUSY_SERVICE || now_ms / 5 < before_ms)
        return;
    v = examine(j, j->whole, slow);
    report(j, &v, "slow",
           arena_printf(&j->arena, "the median call takes about %u ms; before it was %u ms", now_ms,
                        before_ms),
           command(j, "top"));
}

/* The calls that wait at this moment, as one end reports them. */
struct waiting {
    uint64_t count, overdue;
    struct str instance; /* of the overdue ones, if it is only one */
};

/* The ages of calls are known only for the present. */
static uint64_t count_overdue(const struct judge *j, const struct entry *e, unsigned age)
{
    uint64_t count = 0;

    if (j->at_ms != j->history->now_ms)
        return age == 0 ? stuck(&e->counts) : 0;
    for (; age < CALL_STUCK_AGES; age++)
        count += e->key->stuck[age];
    return count;
}

/* The destination still has the calls that a caller's replaced agent drains. */
static struct waiting count_waiting(const struct judge *j, unsigned overdue_age)
{
    struct waiting ends[2] = {{0}, {0}}; /* by is_repeat */

    for (const struct entry *e = j->entries; e; e = e->next) {
        struct waiting *w = &ends[e->is_repeat];
        struct str instance = e->key->name.instance;
        uint64_t overdue = count_overdue(j, e, overdue_age);

        w->count += j->at_ms == j->history->now_ms ? e->key->waiting : e->counts.n[COUNTER_WAITING];
        if (overdue > 0)
            w->instance = w->overdue == 0 || str_eq(w->instance, instance) ? instance : STR("");
        w->overdue += overdue;
    }
    return ends[ends[1].overdue > ends[0].overdue];
}

static unsigned overdue_age_in(const struct judge *j, const struct window *w)
{
    unsigned age = 0;

    for (const struct entry *e = entries_in(j, w); e; e = e->next) {
        if (served(&e->counts) > 0)
            age = MAX(age, call_counts_overdue_age(&e->counts));
    }
    return age;
}

static void check_waiting(struct judge *j)
{
    struct waiting w;
    struct evidence v;
    unsigned age;

    if (j->window != &j->recent || (j->expected & BIT(EXPECTED_WAITING)) ||
        count_waiting(j, 0).overdue == 0)
        return;
    age = overdue_age_in(j, baseline_of(j));
    age = MAX(age, overdue_age_in(j, &j->recent));
    w = count_waiting(j, age);
    v = examine(j, j->whole, stuck);
    if (w.overdue == 0 ||
        (w.overdue < CALLS_FEW &&
         (v.served_ms > 0 || j->at_ms - v.finding.since_ms < FINDINGS_RECENT_MS / 2)))
        return;
    v.finding.is_error = true;
    v.finding.is_over = false;
    v.finding.weight = w.count;
    report(j, &v, "waiting",
           arena_printf(&j->arena, "%llu %s for an answer%s%.*s, %llu for more than %d s",
                        (unsigned long long)w.count, w.count == 1 ? "call waits" : "calls wait",
                        w.instance.n ? " of " : "", STR_ARG(w.instance),
                        (unsigned long long)w.overdue, (CALL_STUCK_MS / 1000) << age),
           command(j, "tap --waiting"));
}

/* ---- instances and paths ---- */

/* The sum of the other parts that have reached an instance; for a path, the same instance. */
static struct call_counts others_of(const struct part *all, const struct part *p)
{
    struct call_counts sum = {0};

    for (const struct part *o = all; o; o = o->next) {
        struct str instance = o->key->name.instance;

        if (o != p && instance.n > 0 &&
            (p->by != BY_HOST_PAIR || str_eq(instance, p->key->name.instance)))
            call_counts_add(&sum, &o->counts);
    }
    return sum;
}

static bool fails_alone(const struct part *all, const struct part *p)
{
    const struct call_counts *c = &p->counts;
    struct call_counts others;

    if (p->key->name.instance.n == 0 || !are_many(failed_tries(c), tries(c), 20))
        return false;
    others = others_of(all, p);
    return tries(&others) >= CALLS_FEW &&
           4 * failed_tries(&others) * tries(c) <= failed_tries(c) * tries(&others);
}

static bool rejects_alone(const struct part *all, const struct part *p)
{
    uint64_t rejected = call_counts_rejected(&p->counts);
    struct call_counts others;

    if (rejected < 2 * CALLS_FEW || !is_share(rejected, tries(&p->counts), CALLS_REJECTED_PERCENT))
        return false;
    others = others_of(all, p);
    return tries(&others) >= 2 * CALLS_FEW &&
           !is_share(call_counts_rejected(&others), tries(&others), 50);
}

static void check_rejecting_instance(struct judge *j, const struct part *all, const struct part *p)
{
    struct evidence v;

    if ((j->expected & BIT(EXPECTED_REJECTED)) || !rejects_alone(all, p))
        return;
    v = examine(j, p, call_counts_rejected);
    v.finding.instance = p->key->name.instance;
    report(j, &v, "rejected",
           arena_printf(&j->arena, "at instance %.*s alone, %llu of %llu calls were rejected: %.*s",
                        STR_ARG(v.finding.instance), (unsigned long long)v.finding.weight,
                        (unsigned long long)p->counts.n[COUNTER_CALLS],
                        STR_ARG(cause_of(j, v.worst))),
           command_for(j, v.worst));
}

/* The fastest of the other instances, so that several slow ones do not hide each other. */
static uint32_t best_median(const struct part *all, const struct part *p)
{
    uint32_t best_ms = UINT32_MAX;

    for (const struct part *o = all; o; o = o->next) {
        if (o != p && o->key->name.instance.n > 0 && served(&o->counts) >= CALLS_FEW &&
            call_counts_timed(&o->counts) >= CALLS_FEW)
            best_ms = MIN(best_ms, call_counts_percentile(&o->counts, 50));
    }
    return best_ms;
}

/* One stall of a host delays many calls at once, but does not last. */
static bool is_slow_in_steps(const struct part *p, int steps)
{
    return __builtin_popcount(p->slow_steps) >= steps;
}

static void check_slow_instance(struct judge *j, const struct part *all, const struct part *p)
{
    uint64_t timed = call_counts_timed(&p->counts);
    uint32_t own_ms = call_counts_percentile(&p->counts, 50), best_ms;
    struct evidence v;

    /* Its own agent's figure leaves out the distance. */
    if (call_counts_timed(&p->arrived) > 0)
        own_ms = MIN(own_ms, call_counts_percentile(&p->arrived, 50));
    if ((j->expected & BIT(EXPECTED_SLOW)) || own_ms <= SLOW_MS || !is_slow_in_steps(p, 2) ||
        timed < (own_ms < VERY_SLOW_MS ? CALLS_FEW : VERY_FEW))
        return;
    best_ms = best_median(all, p);
    if (own_ms / 4 < best_ms || own_ms - best_ms < SLOW_MS)
        return;
    v = examine(j, p, slow);
    v.finding.instance = p->key->name.instance;
    report(j, &v, "slow-instance",
           arena_printf(&j->arena,
                        "instance %.*s is slow: its median call takes about %u ms, "
                        "against %u ms at another instance",
                        STR_ARG(v.finding.instance), own_ms, best_ms),
           command(j, "top"));
}

static void report_path(struct judge *j, const struct part *p, struct evidence *v, struct str text)
{
    v->finding.host = p->key->name.host;
    v->finding.instance = p->key->name.instance;
    report(j, v, "path",
           arena_printf(&j->arena, "on the path from %.*s to %.*s, %.*s", STR_ARG(v->finding.host),
                        STR_ARG(v->finding.instance), STR_ARG(text)),
           STR("check the network and the firewalls between these hosts, and their load"));
}

/* The time of the fastest calls of a path, now or in the half hour before. */
static uint32_t distance_ms(struct judge *j, const struct part *p)
{
    uint32_t ms = call_counts_percentile(&p->counts, 10);
    struct call_counts before = {0};

    if (ms <= LOSS_MS / ROUND_TRIPS)
        return ms;
    for (const struct entry *e = entries_in(j, baseline_of(j)); e; e = e->next) {
        if (!e->is_repeat && is_in(p, e->key))
            call_counts_add(&before, &e->counts);
    }
    return call_counts_timed(&before) > 0 ? MIN(ms, call_counts_percentile(&before, 10)) : ms;
}

/* A call is late if the length of its path does not explain its time, even with a handshake. */
static void check_delay(struct judge *j, const struct part *p)
{
    uint64_t timed = call_counts_timed(&p->counts), late = call_counts_slower(&p->counts, LOSS_MS),
             late_there = call_counts_slower(&p->arrived, SLOW_MS);
    uint32_t late_ms;
    struct evidence v;

    if (p->has_cause || !is_slow_in_steps(p, 3) || p->counts.n[COUNTER_RETRIES] > 0 ||
        late < late_there + CALLS_FEW || !is_share(call_counts_timed(&p->arrived), timed, 90))
        return;
    late_ms = MAX(LOSS_MS, ROUND_TRIPS * MIN(distance_ms(j, p), UINT32_MAX / ROUND_TRIPS));
    late = call_counts_slower(&p->counts, late_ms);
    if (late < late_there + CALLS_FEW || !is_share(late - late_there, timed, 5))
        return;
    v = examine(j, p, slow);
    report_path(j, p, &v,
                arena_printf(&j->arena,
                             "%llu of %llu calls took more than %u ms although the instance "
                             "answered at once: packets are lost or delayed",
                             (unsigned long long)(late - late_there), (unsigned long long)timed,
                             late_ms));
}

static struct str describe_tries(struct judge *j, const struct part *all, const struct part *p,
                                 const struct evidence *v)
{
    const struct call_counts others = others_of(all, p);

    return arena_printf(
        &j->arena, "%llu of %llu tries failed, against %llu of %llu %s: %.*s",
        (unsigned long long)failed_tries(&p->counts), (unsigned long long)tries(&p->counts),
        (unsigned long long)failed_tries(&others), (unsigned long long)tries(&others),
        p->by == BY_HOST_PAIR ? "from other hosts" : "at other instances",
        STR_ARG(cause_of(j, v->worst)));
}

/* The tries of a path that have failed since its last good call, if other hosts are still served.
 * The balancer soon avoids a blocked path, so they stay few beside the calls before. */
static uint64_t count_last_failures(const struct judge *j, const struct part *all,
                                    const struct part *p)
{
    int64_t served_ms = 0, others_served_ms = 0;
    struct call_counts others;
    uint64_t count = 0;

    if (failed_tries(&p->counts) < VERY_FEW)
        return 0;
    for (const struct entry *e = j->entries; e; e = e->next) {
        int64_t *last_ms = is_in(p, e->key) ? &served_ms : &others_served_ms;

        if (!e->is_repeat && served(&e->counts) > 0 &&
            str_eq(e->key->name.instance, p->key->name.instance))
            *last_ms = MAX(*last_ms, e->last_ms);
    }
    for (const struct entry *e = j->entries; e; e = e->next) {
        if (!e->is_repeat && is_in(p, e->key) && e->last_ms > served_ms &&
            e->first_ms >= served_ms - HISTORY_STEP_MS)
            count += failed_tries(&e->counts);
    }
    others = others_of(all, p);
    return others_served_ms >= served_ms + HISTORY_STEP_MS && tries(&others) >= CALLS_FEW &&
                   !is_share(failed_tries(&others), tries(&others), 20)
               ? count
               : 0;
}

/* Adds the instances whose failures a path explains. An answer has come through, whatever it is. */
static void check_paths(struct judge *j, struct map *explained)
{
    const struct part *all = split(j, j->entries, BY_HOST_PAIR);

    for (const struct part *p = all; p; p = p->next) {
        uint64_t last_failures;
        struct evidence v;

        if (p->key->name.host.n == 0 || p->key->name.instance.n == 0)
            continue;
        last_failures = count_last_failures(j, all, p);
        if (last_failures < VERY_FEW && !fails_alone(all, p)) {
            if (j->window == &j->recent)
                check_delay(j, p);
            continue;
        }
        v = examine(j, p, failed_tries);
        if (v.worst->name.cause.n == 0 || v.worst->name.is_limit ||
            2 * p->arrived.n[COUNTER_CALLS] > 2 * tries(&p->counts) - failed_tries(&p->counts))
            continue;
        map_put(explained, p->key->name.instance, explained);
        v.finding.is_error = failed(&p->counts) > 0;
        if (is_judged(j, p, BUSY_PART))
            continue;
        report_path(
            j, p, &v,
            last_failures < VERY_FEW
                ? describe_tries(j, all, p, &v)
                : arena_printf(&j->arena,
                               "the last %llu tries failed, while other hosts are served: %.*s",
                               (unsigned long long)last_failures, STR_ARG(cause_of(j, v.worst))));
    }
}

static void check_instances(struct judge *j)
{
    const struct part *all = split(j, j->entries, BY_INSTANCE);
    struct map explained;

    map_init(&explained);
    check_paths(j, &explained);
    for (const struct part *p = all; p; p = p->next) {
        struct str instance = p->key->name.instance;
        struct evidence v;

        if (instance.n == 0 || is_judged(j, p, BUSY_PART))
            continue;
        check_slow_instance(j, all, p);
        check_rejecting_instance(j, all, p);
        if (!fails_alone(all, p) || map_get(&explained, instance))
            continue;
        v = examine(j, p, failed_tries);
        v.finding.instance = instance;
        v.finding.is_error = failed(&p->counts) > 0;
        report(j, &v, "instance",
               arena_printf(&j->arena, "at instance %.*s, %.*s", STR_ARG(instance),
                            STR_ARG(describe_tries(j, all, p, &v))),
               command(j, "failures --all"));
    }
    map_done(&explained);
}

/* ---- all services ---- */

static uint64_t count_calls_of(const struct judge *j, struct str caller)
{
    const struct map_entry *m;
    uint64_t count = 0;

    for (size_t i = 0; (m = map_each(&j->window->services, &i));) {
        for (const struct entry *e = m->value; e; e = e->next) {
            if (!e->is_repeat && str_eq(e->key->texts[BY_CALLER], caller))
                count += e->counts.n[COUNTER_CALLS];
        }
    }
    return count;
}

/* Scanners ask every public gateway for what it does not have. That is news only if it is nearly
 * all that the gateway does. */
static void check_unrouted(struct judge *j)
{
    if (j->window != &j->recent)
        return;
    for (const struct part *p = split(j, j->entries, BY_CALLER); p; p = p->next) {
        if (failed(&p->counts) >= BUSY_SERVICE &&
            is_share(failed(&p->counts), count_calls_of(j, p->key->texts[BY_CALLER]), 90))
            report_share(j, p, failed, "failing", "failed");
    }
}

static unsigned expected_of(struct judge *j, const struct party *service)
{
    const unsigned *bits;

    if (!j->all_expected || j->all_expected->count == 0)
        return 0;
    bits = map_get(j->all_expected, arena_printf(&j->arena, "%.*s/%.*s", STR_ARG(service->ns),
                                                 STR_ARG(service->name)));
    return bits ? *bits : 0;
}

/* Calls that are expected to be given up count as served. */
static void excuse(struct entry *e, unsigned expected)
{
    if ((expected & BIT(EXPECTED_CANCELLED)) && str_eq(e->key->name.status, STR("0")) &&
        has_outcome(e->key, OUTCOME_CLIENT_GONE))
        e->counts.n[COUNTER_FAILED] = 0;
}

static void judge_service(struct judge *j, const struct window *w, struct entry *entries)
{
    const struct party *service = &entries->key->name.edge.to;
    int64_t first_ms = j->at_ms, last_ms = 0;

    j->expected = expected_of(j, service);
    for (struct entry *e = entries; e; e = e->next) {
        first_ms = MIN(first_ms, e->first_ms);
        last_ms = MAX(last_ms, e->last_ms);
        excuse(e, j->expected);
    }
    j->window = w;
    j->entries = entries;
    j->whole = split(j, entries, BY_SERVICE);
    j->name = name_of(j, service);
    j->period =
        arena_printf(&j->arena, "counted from %.*s to %.*s UTC", STR_ARG(clock_time(j, first_ms)),
                     STR_ARG(clock_time(j, MAX(first_ms, last_ms))));
    if (service->kind == PARTY_UNKNOWN && str_eq(service->name, STR(PARTY_NO_SERVICE))) {
        check_unrouted(j);
        return;
    }
    if (!is_judged(j, j->whole, BUSY_SERVICE)) {
        check_failures(j);
        check_waiting(j);
        check_rejections(j);
        check_retries(j);
        check_slowness(j);
    }
    check_instances(j);
}

void findings_judge(const struct history *h, const struct map *expected, int64_t at_ms,
                    traffic_finding_fn *fn, void *arg)
{
    struct judge j = {.history = h, .all_expected = expected, .at_ms = at_ms, .fn = fn, .arg = arg};
    struct window *const windows[] = {&j.recent, &j.longer};
    const struct map_entry *e;

    arena_init(&j.arena);
    gather(&j, &j.recent, FINDINGS_RECENT_MS, at_ms);
    gather(&j, &j.longer, LONG_MS, at_ms);
    for (size_t w = 0; w < COUNT(windows); w++) {
        for (size_t i = 0; (e = map_each(&windows[w]->services, &i));)
            judge_service(&j, windows[w], e->value);
    }
    map_done(&j.recent.services);
    map_done(&j.longer.services);
    if (j.has_baseline)
        map_done(&j.baseline.services);
    arena_done(&j.arena);
}

/* ---- clocks ---- */

static int64_t ahead_ms_of(const struct node *clock)
{
    int64_t ms;

    return str_int(clock->text, -INT64_MAX / 2, INT64_MAX / 2, &ms) ? ms : 0;
}

/* If all hosts agree with each other, it is the server that is wrong. */
static bool do_all_agree(const struct node *clocks, size_t host_count)
{
    for (const struct node *n = clocks->first; n; n = n->next) {
        if (llabs(ahead_ms_of(n) - ahead_ms_of(clocks->first)) >= CLOCK_MS)
            return false;
    }
    return host_count > 1 && clocks->count >= host_count;
}

void findings_judge_clocks(const struct node *clocks, size_t host_count, int64_t now_ms,
                           traffic_finding_fn *fn, void *arg)
{
    bool is_server = clocks && do_all_agree(clocks, host_count);
    struct buf text;

    buf_init(&text, SIZE_MAX);
    for (const struct node *n = clocks ? clocks->first : NULL; n; n = is_server ? NULL : n->next) {
        int64_t ahead_ms = is_server ? -ahead_ms_of(n) : ahead_ms_of(n);

        if (llabs(ahead_ms) < CLOCK_MS)
            continue;
        buf_clear(&text);
        buf_printf(&text, "the clock of %.*s is %lld s %s %s",
                   STR_ARG(is_server ? STR("the server") : n->key), (llabs(ahead_ms) + 500) / 1000,
                   ahead_ms > 0 ? "ahead of" : "behind",
                   is_server ? "those of all hosts" : "the server's");
        fn(arg, &(struct traffic_finding){
                    .kind = STR("clock"),
                    .host = is_server ? STR_NONE : n->key,
                    .since_ms = now_ms,
                    .until_ms = now_ms,
                    .text = buf_str(&text),
                    .remedy = STR("run a time service such as chrony there; certificates and "
                                  "tokens fail when clocks differ")});
    }
    buf_done(&text);
}
