#include "cmd/server/traffic/findings.h"

#include <stdlib.h>

#include "cmd/server/traffic/evidence.h"
#include "cmd/server/traffic/patience.h"
#include "mesh/base/text.h"
#include "mesh/schema/expected_traffic.h"

#define BUSY_SERVICE 20u /* with so many tries, the last minute is enough to judge by */
#define BUSY_PART    10u
#define VERY_FEW     3u             /* are enough if all of them fail */
#define MISSED_CALLS 8u             /* so many are not missing by chance */
#define SLOW_MS      WINDOW_SLOW_MS /* the least difference between instances */
#define VERY_SLOW_MS 500u
#define LOSS_MS      200u   /* TCP repeats a lost packet after this much at the earliest */
#define ROUND_TRIPS  5u     /* at most, of a call on a new connection */
#define LONE_CALL_MS 300000 /* that the only call of a service may take */
#define CRAWLED_MIN  20u    /* so many unknown destinations are those of a crawler */
#define BULK_BYTES   16384u /* larger connections are those of a job, which ends */
#define CLOCK_MS     30000

struct judge {
    const struct findings_input *input;
    const struct history *history;
    int64_t at_ms;
    struct arena *arena;
    struct call_window baseline; /* the half hour before the last minute, once a path needs it */
    bool has_baseline;
    struct map pasts;     /* texts[BY_SERVICE] -> struct past, if the service may stand out */
    size_t unknown_count; /* of destinations */
    traffic_finding_fn *fn;
    void *arg;
    /* the service that is being judged */
    const struct call_window *window;
    const struct window_entry *entries;
    struct service_calls calls;
    const struct window_part *whole;
    struct past past;
    struct patience patience;
    struct standing standing;
    unsigned expected;
    struct str name, period;
};

/* ---- counts ---- */

static struct window_part *split(struct judge *j, enum dimension by)
{
    return window_split(j->window, j->entries, by, j->arena);
}

/* The same service in another window, or NULL. */
static const struct window_entry *entries_in(const struct judge *j, const struct call_window *w)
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

#define FAILED       ((struct measure){.count = failed})
#define FAILED_TRIES ((struct measure){.count = failed_tries})
#define REJECTED     ((struct measure){.count = call_counts_rejected})
#define SLOWER(ms)   ((struct measure){.slower_ms = (ms)})

static bool is_share(uint64_t some, uint64_t all, unsigned percent)
{
    return some * 100 >= all * percent;
}

static bool are_many(uint64_t some, uint64_t all, unsigned percent)
{
    return (some >= CALLS_FEW && is_share(some, all, percent)) || (some >= VERY_FEW && some == all);
}

/* Has the last minute judged this part already? */
static bool is_judged(const struct judge *j, const struct window_part *p, uint64_t enough)
{
    uint64_t count = 0;

    if (j->window == j->input->recent)
        return false;
    for (const struct window_entry *e = entries_in(j, j->input->recent); e; e = e->next)
        count += !e->is_repeat && window_part_has(p, e->key) ? tries(&e->counts) : 0;
    return count >= enough;
}

static struct evidence examine(const struct judge *j, const struct window_part *p, struct measure m)
{
    return evidence_examine(&j->calls, p, m);
}

/* ---- sentences ---- */

static struct str clock_time(struct judge *j, int64_t wall_ms)
{
    struct str time;
    struct buf text;

    buf_init(&text, 64);
    time_format(&text, wall_ms, false);
    time = arena_str(j->arena, str_sub(buf_str(&text), 11, 8));
    buf_done(&text);
    return time;
}

/* Say why the calls of a key ended. An answer has a cause only if a limit allowed no retry. */
static struct str cause_of(struct judge *j, const struct history_key *k)
{
    struct str status = k->name.status;
    bool is_grpc = str_starts(status, STR("grpc-")),
         lacked_retry = history_has_outcome(k, OUTCOME_ANSWERED);

    if (history_has_outcome(k, OUTCOME_CONNECT_TIMEOUT)) /* its detail says the same again */
        return str_from(outcome_text(OUTCOME_CONNECT_TIMEOUT));
    if (k->name.cause.n > 0 && !lacked_retry)
        return k->name.cause;
    if (status.n == 0 || k->name.is_tcp)
        return STR("the cause is not recorded");
    return arena_printf(j->arena, "the application answered with %sstatus %.*s%s",
                        is_grpc ? "gRPC " : "", STR_ARG(str_sub(status, is_grpc ? 5 : 0, status.n)),
                        lacked_retry ? NO_RETRY_TEXT : "");
}

/* " from shop", " by route checkout", or nothing. */
static struct str scope_of(struct judge *j, const struct window_part *p, const struct evidence *v)
{
    if (p->by == BY_ROUTE)
        return arena_printf(j->arena, " by route %.*s", STR_ARG(p->key->name.route));
    if (p->by == BY_CALLER ||
        (v->finding.service.kind == PARTY_UNKNOWN && v->finding.caller.name.n > 0))
        return arena_printf(j->arena, " from %.*s",
                            STR_ARG(party_label(&v->finding.caller, j->arena)));
    return STR("");
}

/* The command must be safe to paste, and clients choose the names of unknown destinations. */
static struct str command(struct judge *j, const char *words)
{
    if (j->whole->key->name.edge.to.kind == PARTY_UNKNOWN)
        return arena_printf(j->arena, "weft %s", words);
    return arena_printf(j->arena, "weft %s --service %.*s", words, STR_ARG(j->name));
}

/* Shows rejected calls like these. Those of gRPC have the status 200. */
static struct str command_for(struct judge *j, const struct history_key *rejected)
{
    if (rejected->name.cause.n > 0)
        return command(j, "failures --all");
    return command(j, str_starts(rejected->name.status, STR("grpc-")) ? "tap" : "tap --status 4xx");
}

/* `gist` follows the name of the service in the summary. */
static void report(struct judge *j, struct evidence *v, const char *kind, struct str gist,
                   struct str text, struct str remedy)
{
    const struct call_counts *c = &j->whole->counts;
    struct traffic_finding *f = &v->finding;

    f->kind = str_from(kind);
    f->summary = arena_printf(j->arena, "%.*s %.*s", STR_ARG(j->name), STR_ARG(gist));
    f->text = arena_printf(j->arena, "%.*s: %.*s (%.*s)", STR_ARG(j->name), STR_ARG(text),
                           STR_ARG(j->period));
    f->remedy = remedy;
    f->usual = j->past.usual;
    f->called_ms = j->past.first_ms;
    f->mean_ms = (uint32_t)MIN(c->n[COUNTER_SUM_MS] / MAX(call_counts_timed(c), 1), UINT32_MAX);
    /* A program may try any address. If that harms it, its own finding is critical. */
    if (f->service.kind == PARTY_UNKNOWN && f->usual.per_hour == 0 &&
        f->caller.kind != PARTY_GATEWAY)
        f->is_critical = false;
    if (f->service.kind == PARTY_UNKNOWN && f->caller.kind == PARTY_GATEWAY)
        f->summary = arena_printf(j->arena, "gateway %.*s serves hardly any call: %.*s",
                                  STR_ARG(party_label(&f->caller, j->arena)),
                                  STR_ARG(cause_of(j, v->worst)));
    j->fn(j->arg, f);
}

/* "fails WHERE: CAUSE" */
static struct str say_failure(struct judge *j, struct str where, const struct history_key *worst)
{
    if (is_departure(worst))
        return arena_printf(j->arena, "does not answer%.*s before its callers give up",
                            STR_ARG(where));
    return arena_printf(j->arena, "fails%.*s: %.*s", STR_ARG(where), STR_ARG(cause_of(j, worst)));
}

static void report_share(struct judge *j, const struct window_part *p, struct evidence *v,
                         bool is_failure)
{
    struct str scope = scope_of(j, p, v), cause = cause_of(j, v->worst), gist, remedy;
    const char *kind = is_failure ? "failing" : "rejected";
    const char *verb = is_failure ? "failed" : "were rejected";
    struct str where =
        p == j->whole ? STR("") : arena_printf(j->arena, " for calls%.*s", STR_ARG(scope));

    if (is_failure) {
        gist = say_failure(j, where, v->worst);
        remedy = command(j, "failures --all");
    } else {
        gist =
            arena_printf(j->arena, "rejects the calls%.*s: %.*s", STR_ARG(scope), STR_ARG(cause));
        remedy = command_for(j, v->worst);
    }
    if (v->worst->name.is_limit) {
        kind = "limit";
        verb = is_failure ? verb : "were refused";
        gist = arena_printf(j->arena, "is at a limit: %.*s", STR_ARG(cause));
        remedy = STR("raise the limit in the connectionPool of the DestinationRule or in the "
                     "RateLimit, or find out why the load has grown");
    }
    report(j, v, kind, gist,
           arena_printf(j->arena, "%llu of %llu calls%.*s %s: %.*s",
                        (unsigned long long)v->finding.weight,
                        (unsigned long long)p->counts.n[COUNTER_CALLS], STR_ARG(scope), verb,
                        STR_ARG(cause)),
           remedy);
}

static void report_failures(struct judge *j, const struct window_part *p)
{
    struct evidence v = examine(j, p, FAILED);

    v.finding.is_error = v.finding.is_critical = true;
    report_share(j, p, &v, true);
}

/* ---- a service as a whole ---- */

/* Of the parts in which at least that share is bad, the one with the most. Anybody can call from an
 * address, so a single one proves nothing. */
static const struct window_part *worst_part(struct judge *j, enum dimension by, struct measure m,
                                            unsigned percent)
{
    const struct window_part *worst = NULL;

    for (const struct window_part *p = split(j, by); p; p = p->next) {
        uint64_t count = measure_of(m, &p->counts);

        if (count >= CALLS_FEW && is_share(count, p->counts.n[COUNTER_CALLS], percent) &&
            (by != BY_CALLER || p->key->name.edge.from.kind != PARTY_ADDRESS) &&
            (by != BY_ROUTE || p->key->name.route.n > 0) &&
            (!worst || count > measure_of(m, &worst->counts)))
            worst = p;
    }
    return worst;
}

/* Calls for which there is no instance at all do not fail by chance, however few they are. */
static bool lacks_instances(const struct judge *j)
{
    uint64_t count = 0;

    for (const struct window_entry *e = j->entries; e; e = e->next) {
        if (!e->key->name.is_destination && e->key->name.instance.n == 0 &&
            str_eq(e->key->name.status, STR("503")) && !e->key->name.is_limit)
            count += failed(&e->counts);
    }
    return count >= CALLS_FEW;
}

static void check_failures(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    const struct window_part *p = j->whole;

    if (failed(c) < VERY_FEW)
        return;
    if (!are_many(failed(c), c->n[COUNTER_CALLS], CALLS_FAILING_PERCENT)) {
        p = worst_part(j, BY_CALLER, FAILED, 25);
        p = p ? p : worst_part(j, BY_ROUTE, FAILED, 25);
        p = p || !lacks_instances(j) ? p : j->whole;
    }
    if (p)
        report_failures(j, p);
}

/* Are there far more calls that the service does not serve than there used to be? The
 * entrance has had calls since `first_ms`. */
static bool has_more_unserved(const struct judge *j, int64_t first_ms)
{
    const struct call_counts *c = &j->whole->counts;

    if (j->past.first_ms > MAX(first_ms + 2 * HISTORY_STEP_MS, j->at_ms - FINDINGS_LONGER_MS))
        return true;
    return c->n[COUNTER_CALLS] - calls_served(c) >=
           2 * usual_calls(j->past.unserved_per_hour, j->at_ms - j->window->from_ms);
}

/* Have bad calls taken the place of the good ones through an entrance? Scanners take none away, and
 * they go on when customers cannot come. `served` is of the window. */
static bool has_lost_calls(const struct judge *j, const struct party *entrance, uint64_t served)
{
    const struct volumes *all = &j->history->volumes;
    int64_t first_ms = volumes_first_ms(all, entrance), to_ms = j->window->from_ms,
            from_ms = MAX(to_ms - USUAL_MS, first_ms);
    double expected = 0;

    if (to_ms > from_ms)
        expected = (double)volumes_count(all, entrance, from_ms, to_ms) *
                   (double)(j->at_ms - to_ms) / (double)(to_ms - from_ms);
    if (expected >= MISSED_CALLS)
        return (double)served * MISSED_CALLS < expected &&
               (j->standing.is_rejecting || has_more_unserved(j, first_ms));
    return served == 0 &&
           (first_ms == 0 || first_ms > j->at_ms - USUAL_MS || j->standing.is_rejecting);
}

/* Have scanners sent most of the rejected calls of a part, while other calls are served as ever? */
static bool is_scanned(const struct judge *j, const struct window_part *p)
{
    uint64_t rejected = 0, served = 0;

    for (const struct window_entry *e = j->entries; e; e = e->next) {
        if (e->is_repeat || !is_entrance(&e->key->name.edge.from))
            continue;
        served += calls_served(&e->counts);
        rejected += window_part_has(p, e->key) ? call_counts_rejected(&e->counts) : 0;
    }
    if (2 * rejected < call_counts_rejected(&p->counts))
        return false;
    /* Where only members of the mesh are served, an outsider has nothing to lose. */
    if (volumes_first_ms(&j->history->volumes, &p->key->name.edge.to) == 0)
        return calls_served(&p->counts) > 0;
    return !has_lost_calls(j, &p->key->name.edge.to, served);
}

/* Has a caller whose calls were served until lately had none served for a while? */
static bool has_lost_service(const struct judge *j, struct str caller)
{
    int64_t served_ms = 0;
    uint64_t served = 0;

    for (const struct window_entry *e = j->calls.longer_entries; e; e = e->next) {
        if (e->is_repeat || calls_served(&e->counts) == 0 ||
            !str_eq(e->key->texts[BY_CALLER], caller))
            continue;
        served += calls_served(&e->counts);
        served_ms = MAX(served_ms, e->last_ms);
    }
    return served >= MISSED_CALLS &&
           j->at_ms - served_ms > 10 * FINDINGS_LONGER_MS / (int64_t)served + HISTORY_STEP_MS;
}

static bool is_served_since(const struct judge *j, int64_t since_ms)
{
    for (const struct window_entry *e = j->calls.longer_entries; e; e = e->next) {
        if (calls_served(&e->counts) > 0 && e->last_ms >= since_ms)
            return true;
    }
    return false;
}

/* Does a job ask for what does not exist, or exists already, while all who were served still
 * are? */
static bool is_lookup(const struct judge *j, const struct history_key *worst)
{
    return worst->name.cause.n == 0 && !j->standing.is_rejecting &&
           str_has_word(STR("404 409 grpc-5 grpc-6"), worst->name.status) &&
           is_served_since(j, j->at_ms - FINDINGS_LONGER_MS / 2) &&
           !has_lost_service(j, worst->texts[BY_CALLER]);
}

static void check_rejections(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    const struct window_part *p = j->whole;
    struct evidence v;
    bool is_limited;

    if (call_counts_rejected(c) < CALLS_FEW || (j->expected & BIT(EXPECTED_REJECTED)))
        return;
    is_limited = refused(c) >= CALLS_FEW && is_share(refused(c), c->n[COUNTER_CALLS], 20) &&
                 evidence_cause(&j->calls, p, (struct measure){.count = refused})->name.is_limit;
    if (!is_limited &&
        !is_share(call_counts_rejected(c), c->n[COUNTER_CALLS], CALLS_REJECTED_PERCENT))
        p = worst_part(j, BY_CALLER, REJECTED, CALLS_REJECTED_PERCENT);
    if (!p || (!is_limited && is_scanned(j, p)))
        return;
    v = examine(j, p, REJECTED);
    if (is_limited)
        v.worst = evidence_cause(&j->calls, p, (struct measure){.count = refused});
    v.finding.is_slight = !is_entrance(&v.worst->name.edge.from) && is_lookup(j, v.worst);
    /* A rate limit is there to refuse scanners. */
    v.finding.is_critical = !v.finding.is_slight && !is_scanned(j, p);
    report_share(j, p, &v, false);
}

static bool fails_alone(const struct window_part *all, const struct window_part *p);

static bool has_failing_instance(struct judge *j)
{
    const struct window_part *all = split(j, BY_INSTANCE);

    for (const struct window_part *p = all; p; p = p->next) {
        if (fails_alone(all, p))
            return true;
    }
    return false;
}

/* The retries that avoid one instance go to the others, which would have had those calls anyway. */
static void check_retries(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    struct evidence v;

    if (retried(c) < 2 * CALLS_FEW || !is_share(retried(c), c->n[COUNTER_CALLS], 50))
        return;
    v = examine(j, j->whole, (struct measure){.count = retried});
    v.finding.counts_tries = true;
    v.finding.is_critical = !has_failing_instance(j);
    report(j, &v, "retries",
           arena_printf(j->arena, "needs many retries: %.*s", STR_ARG(cause_of(j, v.worst))),
           arena_printf(j->arena, "retries multiply the load, with %llu tries for %llu calls: %.*s",
                        (unsigned long long)tries(c), (unsigned long long)c->n[COUNTER_CALLS],
                        STR_ARG(cause_of(j, v.worst))),
           STR("correct the cause, or lower retries.attempts in the VirtualService"));
}

static const struct call_window *baseline_of(struct judge *j)
{
    if (!j->has_baseline)
        call_window_init(&j->baseline, j->history, USUAL_MS, j->input->recent->from_ms, j->arena);
    j->has_baseline = true;
    return &j->baseline;
}

/* How many calls of a usual rate would have come in the window. */
static uint64_t expected_calls(const struct judge *j, uint32_t per_hour)
{
    return usual_calls(per_hour, j->at_ms - MAX(j->window->from_ms, j->past.first_ms));
}

/* Have slow calls taken the place of prompt ones? A job, or long polls, only add slow calls. */
static bool has_become_slow(const struct judge *j, uint32_t now_ms, uint32_t limit_ms)
{
    const struct call_counts *c = &j->whole->counts;
    const struct usual *u = &j->past.usual;
    uint64_t prompt = call_counts_timed(c) - call_counts_slower(c, limit_ms),
             expected = expected_calls(j, u->prompt_per_hour);

    if (j->patience.has_same_clients && call_counts_percentile(c, 95) > CALL_HELD_MS)
        return false;
    if (j->standing.is_slow)
        return now_ms > SLOW_MS && now_ms / 3 >= u->median_ms;
    return now_ms > SLOW_MS && now_ms / 5 >= u->median_ms &&
           (now_ms <= CALL_HELD_MS || u->waiting == 0) && expected >= MISSED_CALLS &&
           2 * prompt < expected;
}

static void check_slowness(struct judge *j)
{
    const struct usual *u = &j->past.usual;
    uint32_t now_ms = call_counts_quantile(&j->whole->counts, 50), limit_ms = now_ms / 3;
    struct evidence v;

    if ((j->expected & BIT(EXPECTED_SLOW)) || u->per_hour == 0 ||
        call_counts_timed(&j->whole->counts) < CALLS_FEW)
        return;
    if (!has_become_slow(j, now_ms, limit_ms))
        return;
    v = examine(j, j->whole, SLOWER(limit_ms));
    v.finding.is_slight = now_ms < (j->standing.is_slow ? VERY_SLOW_MS / 2 : VERY_SLOW_MS);
    v.finding.is_critical = !v.finding.is_slight;
    report(j, &v, "slow",
           arena_printf(j->arena, "is slow: a call takes about %u ms instead of %u ms", now_ms,
                        u->median_ms),
           arena_printf(j->arena, "the median call takes about %u ms; before it was %u ms", now_ms,
                        u->median_ms),
           command(j, "top"));
}

/* Return the bytes below which the connections of a TCP service are unusually small, or 0. A
 * handshake of TLS may be most of what they carry, so less is enough if they are also short. */
static uint32_t find_small_bytes(const struct usual *u, const struct call_counts *c)
{
    uint64_t ms = c->n[COUNTER_CONNECTION_MS] / c->n[COUNTER_CONNECTIONS];

    if (10 * ms < u->connection_ms)
        return u->connection_bytes - u->connection_bytes / 5;
    return ms <= 2 * (uint64_t)u->connection_ms + SLOW_MS ? u->connection_bytes / 2 : 0;
}

/* Have small connections taken the place of the usual ones? Probes of a port are small too, but
 * take none away. */
static bool have_become_small(const struct judge *j, struct measure small)
{
    uint64_t expected = expected_calls(j, j->past.usual.per_hour), ordinary = 0;

    if (connection_bytes(&j->whole->counts) >= small.smaller_bytes)
        return false;
    for (const struct window_entry *e = j->entries; e; e = e->next) {
        if (!e->is_repeat)
            ordinary += e->counts.n[COUNTER_CONNECTIONS] - measure_of(small, &e->counts);
    }
    return expected >= MISSED_CALLS && 4 * ordinary < expected;
}

static uint64_t connections(const struct call_counts *c)
{
    return c->n[COUNTER_CONNECTIONS];
}

/* Connections of a pool seldom end, so nothing is usual for them. If callers fail and only then
 * keep connecting, causes.c makes this their cause. */
static void report_connecting(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    struct evidence v = examine(j, j->whole, (struct measure){.count = connections});

    v.finding.is_slight = true;
    report(
        j, &v, "connections",
        STR("seems to be at fault: its callers fail, and keep opening new connections to it"),
        arena_printf(j->arena,
                     "%llu connections have ended, after %llu bytes and %llu ms on average; "
                     "before its callers failed, far fewer did",
                     (unsigned long long)connections(c), (unsigned long long)connection_bytes(c),
                     (unsigned long long)(c->n[COUNTER_CONNECTION_MS] / connections(c))),
        STR("read the application's own log: it may refuse connections, or be blocked by a lock"));
}

/* A TCP service that turns its clients away accepts their connections, says why, and closes
 * them. */
static void check_connections(struct judge *j)
{
    const struct call_counts *c = &j->whole->counts;
    const struct usual *u = &j->past.usual;
    uint64_t count = connections(c);
    struct measure small = {0};
    struct evidence v;

    if (count < BUSY_PART || 2 * failed(c) > count || (j->expected & BIT(EXPECTED_REJECTED)))
        return;
    small.smaller_bytes = find_small_bytes(u, c);
    if (!have_become_small(j, small)) {
        report_connecting(j);
        return;
    }
    v = examine(j, j->whole, small);
    v.finding.is_error = true;
    v.finding.is_slight = u->connection_bytes > BULK_BYTES;
    v.finding.is_critical = !v.finding.is_slight;
    report(
        j, &v, "connections",
        STR("seems to turn its clients away: connections end with far less data than usual"),
        arena_printf(j->arena,
                     "%llu connections carried %llu bytes and lasted %llu ms on average; before, "
                     "nearly all carried %u bytes and lasted %u ms, or more",
                     (unsigned long long)count, (unsigned long long)connection_bytes(c),
                     (unsigned long long)(c->n[COUNTER_CONNECTION_MS] / count), u->connection_bytes,
                     u->connection_ms),
        STR("read the application's own log: it may have no room for more connections, or "
            "refuse the passwords"));
}

/* The calls that wait at this moment, as one end reports them. */
struct waiting {
    uint64_t count, overdue;
    unsigned age;        /* the least of the overdue ones */
    struct str instance; /* of the overdue ones, if it is only one */
};

/* The ages of calls are known only for the present. */
static uint64_t count_overdue(const struct judge *j, const struct window_entry *e, unsigned age)
{
    uint64_t count = 0;

    if (j->at_ms != j->history->now_ms)
        return age == 0 ? stuck(&e->counts) : 0;
    for (; age < CALL_STUCK_AGES; age++)
        count += e->key->stuck[age];
    return count;
}

/* The destination still has the calls that a caller's replaced agent drains. */
static struct waiting count_waiting(const struct judge *j)
{
    struct waiting ends[2] = {{0}, {0}}; /* by is_repeat */

    for (const struct window_entry *e = j->entries; e; e = e->next) {
        struct waiting *w = &ends[e->is_repeat];
        struct str instance = e->key->name.instance;
        unsigned age = patience_overdue_age(&j->patience, e->key);
        uint64_t overdue = count_overdue(j, e, age);

        w->count += j->at_ms == j->history->now_ms ? e->key->waiting : e->counts.n[COUNTER_WAITING];
        if (overdue > 0) {
            w->instance = w->overdue == 0 || str_eq(w->instance, instance) ? instance : STR("");
            w->age = w->overdue == 0 ? age : MIN(w->age, age);
        }
        w->overdue += overdue;
    }
    return ends[ends[1].overdue > ends[0].overdue];
}

/* A few waiting calls may be those of a job. They count if nothing else is served. */
static bool are_few_enough(const struct judge *j, const struct evidence *v)
{
    int64_t waited_ms = j->at_ms - v->finding.since_ms;

    if (v->served_ms > 0)
        return false;
    if (j->past.usual.per_hour > 0)
        return waited_ms >= FINDINGS_RECENT_MS / 2;
    return waited_ms >= LONE_CALL_MS - HISTORY_STEP_MS;
}

static void check_waiting(struct judge *j)
{
    struct waiting w;
    struct evidence v;
    struct str where;

    if (j->window != j->input->recent || (j->expected & BIT(EXPECTED_WAITING)))
        return;
    w = count_waiting(j);
    if (w.overdue == 0)
        return;
    v = examine(j, j->whole, (struct measure){.count = stuck});
    if (w.overdue < CALLS_FEW && !are_few_enough(j, &v))
        return;
    v.finding.is_error = v.finding.is_critical = true;
    v.finding.is_over = false;
    v.finding.weight = w.count;
    v.finding.since_ms -= CALL_STUCK_MS;
    where = arena_printf(j->arena, "%s%.*s", w.instance.n ? " of " : "", STR_ARG(w.instance));
    report(j, &v, "waiting",
           arena_printf(j->arena, "hangs: calls wait for an answer%.*s", STR_ARG(where)),
           arena_printf(j->arena, "%llu %s for an answer%.*s, %llu for more than %d s",
                        (unsigned long long)w.count, w.count == 1 ? "call waits" : "calls wait",
                        STR_ARG(where), (unsigned long long)w.overdue,
                        (CALL_STUCK_MS / 1000) << w.age),
           command(j, "tap --waiting"));
}

/* ---- instances and paths ---- */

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

    if (p->key->name.instance.n == 0 || !are_many(failed_tries(c), tries(c), 20))
        return false;
    others = others_of(all, p);
    return tries(&others) >= CALLS_FEW &&
           4 * failed_tries(&others) * tries(c) <= failed_tries(c) * tries(&others);
}

static bool rejects_alone(const struct window_part *all, const struct window_part *p)
{
    uint64_t rejected = call_counts_rejected(&p->counts);
    struct call_counts others;

    if (rejected < 2 * CALLS_FEW || !is_share(rejected, tries(&p->counts), CALLS_REJECTED_PERCENT))
        return false;
    others = others_of(all, p);
    return tries(&others) >= 2 * CALLS_FEW &&
           !is_share(call_counts_rejected(&others), tries(&others), 50);
}

static void check_rejecting_instance(struct judge *j, const struct window_part *all,
                                     const struct window_part *p)
{
    struct evidence v;

    if ((j->expected & BIT(EXPECTED_REJECTED)) || !rejects_alone(all, p))
        return;
    v = examine(j, p, REJECTED);
    v.finding.instance = p->key->name.instance;
    v.finding.is_critical = true;
    report(j, &v, "rejected",
           arena_printf(j->arena, "rejects calls at instance %.*s: %.*s",
                        STR_ARG(v.finding.instance), STR_ARG(cause_of(j, v.worst))),
           arena_printf(j->arena, "at instance %.*s alone, %llu of %llu calls were rejected: %.*s",
                        STR_ARG(v.finding.instance), (unsigned long long)v.finding.weight,
                        (unsigned long long)p->counts.n[COUNTER_CALLS],
                        STR_ARG(cause_of(j, v.worst))),
           command_for(j, v.worst));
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

/* Do the slow calls of an instance belong to a kind that the fastest one gets too? */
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

static void check_slow_instance(struct judge *j, const struct window_part *all,
                                const struct window_part *p)
{
    uint64_t timed = call_counts_timed(&p->counts);
    uint32_t own_ms = call_counts_quantile(&p->counts, 50), best_ms;
    const struct call_counts *fastest;
    struct evidence v;

    /* Its own agent's figure leaves out the distance. */
    if (call_counts_timed(&p->arrived) > 0)
        own_ms = MIN(own_ms, call_counts_quantile(&p->arrived, 50));
    if ((j->expected & BIT(EXPECTED_SLOW)) || own_ms <= SLOW_MS || !is_slow_in_steps(p, 2) ||
        timed < (own_ms < VERY_SLOW_MS ? CALLS_FEW : VERY_FEW))
        return;
    fastest = find_fastest(all, p);
    if (!fastest || has_slow_kind(fastest, own_ms))
        return;
    best_ms = call_counts_quantile(fastest, 50);
    if (own_ms / 4 < best_ms || own_ms - best_ms < SLOW_MS)
        return;
    v = examine(j, p, SLOWER(MAX(own_ms / 3, SLOW_MS)));
    v.finding.instance = p->key->name.instance;
    v.finding.is_critical = true;
    report(j, &v, "slow-instance",
           arena_printf(j->arena,
                        "is slow at instance %.*s: a call takes about %u ms instead of %u ms",
                        STR_ARG(v.finding.instance), own_ms, best_ms),
           arena_printf(j->arena,
                        "instance %.*s is slow: its median call takes about %u ms, "
                        "against %u ms at another instance",
                        STR_ARG(v.finding.instance), own_ms, best_ms),
           command(j, "top"));
}

static void report_path(struct judge *j, const struct window_part *p, struct evidence *v,
                        struct str text)
{
    v->finding.host = p->key->name.host;
    v->finding.instance = p->key->name.instance;
    report(j, v, "path",
           arena_printf(j->arena, "is hard to reach from %.*s: the network to %.*s %s",
                        STR_ARG(v->finding.host), STR_ARG(v->finding.instance),
                        v->finding.counts_tries ? "fails calls" : "loses or delays packets"),
           arena_printf(j->arena, "on the path from %.*s to %.*s, %.*s", STR_ARG(v->finding.host),
                        STR_ARG(v->finding.instance), STR_ARG(text)),
           STR("check the network and the firewalls between these hosts, and their load"));
}

/* The time of the fastest calls of a path, now or in the half hour before. */
static uint32_t distance_ms(struct judge *j, const struct window_part *p)
{
    uint32_t ms = call_counts_percentile(&p->counts, 10);
    struct call_counts before = {0};

    if (ms <= LOSS_MS / ROUND_TRIPS)
        return ms;
    for (const struct window_entry *e = entries_in(j, baseline_of(j)); e; e = e->next) {
        if (!e->is_repeat && window_part_has(p, e->key))
            call_counts_add(&before, &e->counts);
    }
    return call_counts_timed(&before) > 0 ? MIN(ms, call_counts_percentile(&before, 10)) : ms;
}

/* A call is late if the length of its path does not explain its time, even with a handshake. */
static void check_delay(struct judge *j, const struct window_part *p)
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
    v = examine(j, p, SLOWER(late_ms));
    v.finding.is_critical = true;
    report_path(j, p, &v,
                arena_printf(j->arena,
                             "%llu of %llu calls took more than %u ms although the instance "
                             "answered at once: packets are lost or delayed",
                             (unsigned long long)(late - late_there), (unsigned long long)timed,
                             late_ms));
}

static struct evidence examine_tries(const struct judge *j, const struct window_part *p)
{
    struct evidence v = examine(j, p, FAILED_TRIES);

    v.finding.counts_tries = true;
    v.finding.is_error = v.finding.is_critical = failed(&p->counts) > 0;
    return v;
}

static struct str describe_tries(struct judge *j, const struct window_part *all,
                                 const struct window_part *p, const struct evidence *v)
{
    const struct call_counts others = others_of(all, p);

    return arena_printf(
        j->arena, "%llu of %llu tries failed, against %llu of %llu %s: %.*s",
        (unsigned long long)failed_tries(&p->counts), (unsigned long long)tries(&p->counts),
        (unsigned long long)failed_tries(&others), (unsigned long long)tries(&others),
        p->by == BY_HOST_PAIR ? "from other hosts" : "at other instances",
        STR_ARG(cause_of(j, v->worst)));
}

/* The tries of a path that have failed since its last good call, if other hosts are still served.
 * The balancer soon avoids a blocked path, so they stay few beside the calls before. */
static uint64_t count_last_failures(const struct judge *j, const struct window_part *all,
                                    const struct window_part *p)
{
    int64_t served_ms = 0, others_served_ms = 0;
    struct call_counts others;
    uint64_t count = 0;

    if (failed_tries(&p->counts) < VERY_FEW)
        return 0;
    for (const struct window_entry *e = j->entries; e; e = e->next) {
        int64_t *last_ms = window_part_has(p, e->key) ? &served_ms : &others_served_ms;

        if (!e->is_repeat && calls_served(&e->counts) > 0 &&
            str_eq(e->key->name.instance, p->key->name.instance))
            *last_ms = MAX(*last_ms, e->last_ms);
    }
    for (const struct window_entry *e = j->entries; e; e = e->next) {
        if (!e->is_repeat && window_part_has(p, e->key) && e->last_ms > served_ms &&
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
    const struct window_part *all = split(j, BY_HOST_PAIR);

    for (const struct window_part *p = all; p; p = p->next) {
        uint64_t last_failures;
        struct evidence v;

        if (p->key->name.host.n == 0 || p->key->name.instance.n == 0)
            continue;
        last_failures = count_last_failures(j, all, p);
        if (last_failures < VERY_FEW && !fails_alone(all, p)) {
            if (j->window == j->input->recent)
                check_delay(j, p);
            continue;
        }
        v = examine_tries(j, p);
        if (v.worst->name.cause.n == 0 || v.worst->name.is_limit ||
            2 * p->arrived.n[COUNTER_CALLS] > 2 * tries(&p->counts) - failed_tries(&p->counts))
            continue;
        map_put(explained, p->key->name.instance, explained);
        if (is_judged(j, p, BUSY_PART))
            continue;
        report_path(
            j, p, &v,
            last_failures < VERY_FEW
                ? describe_tries(j, all, p, &v)
                : arena_printf(j->arena,
                               "the last %llu tries failed, while other hosts are served: %.*s",
                               (unsigned long long)last_failures, STR_ARG(cause_of(j, v.worst))));
    }
}

static void check_instances(struct judge *j)
{
    const struct window_part *all = split(j, BY_INSTANCE);
    struct map explained;

    map_init(&explained);
    check_paths(j, &explained);
    for (const struct window_part *p = all; p; p = p->next) {
        struct str instance = p->key->name.instance;
        struct evidence v;

        if (instance.n == 0 || is_judged(j, p, BUSY_PART))
            continue;
        check_slow_instance(j, all, p);
        check_rejecting_instance(j, all, p);
        if (!fails_alone(all, p) || map_get(&explained, instance))
            continue;
        v = examine_tries(j, p);
        v.finding.instance = instance;
        report(
            j, &v, "instance",
            say_failure(j, arena_printf(j->arena, " at instance %.*s", STR_ARG(instance)), v.worst),
            arena_printf(j->arena, "at instance %.*s, %.*s", STR_ARG(instance),
                         STR_ARG(describe_tries(j, all, p, &v))),
            command(j, "failures --all"));
    }
    map_done(&explained);
}

/* ---- all services ---- */

/* Return the calls of a caller to all services. */
static struct call_counts counts_of_caller(const struct judge *j, struct str caller)
{
    struct call_counts sum = {0};
    const struct map_entry *m;

    for (size_t i = 0; (m = map_each(&j->window->services, &i));) {
        for (const struct window_entry *e = m->value; e; e = e->next) {
            if (!e->is_repeat && str_eq(e->key->texts[BY_CALLER], caller))
                call_counts_add(&sum, &e->counts);
        }
    }
    return sum;
}

/* Scanners ask every public gateway for what it does not have. That is news only if it is nearly
 * all that the gateway does, and the other calls have ceased. */
static void check_unrouted(struct judge *j)
{
    if (j->window != j->input->recent)
        return;
    for (const struct window_part *p = split(j, BY_CALLER); p; p = p->next) {
        struct call_counts all;

        if (failed(&p->counts) < BUSY_SERVICE)
            continue;
        all = counts_of_caller(j, p->key->texts[BY_CALLER]);
        if (is_share(failed(&p->counts), all.n[COUNTER_CALLS], 90) &&
            has_lost_calls(j, &p->key->name.edge.from, calls_served(&all)))
            report_failures(j, p);
    }
}

static bool is_unrouted(const struct party *service)
{
    return service->kind == PARTY_UNKNOWN && str_eq(service->name, STR(PARTY_NO_SERVICE));
}

/* Take the calls that are no fault of the service out of its failures. */
static void excuse(const struct judge *j, struct window_entry *entries)
{
    for (struct window_entry *e = entries; e; e = e->next) {
        uint64_t *n = e->counts.n;

        if (is_departure(e->key) && (j->expected & BIT(EXPECTED_CANCELLED))) {
            n[COUNTER_FAILED] = 0;
        } else if (is_entrance(&e->key->name.edge.from) && history_is_malformed(e->key)) {
            n[COUNTER_CLIENT_ERRORS] += n[COUNTER_FAILED];
            n[COUNTER_FAILED] = 0;
        } else {
            n[COUNTER_FAILED] -= patience_excused(&j->patience, e);
        }
    }
}

static void judge_window(struct judge *j, const struct call_window *w,
                         const struct window_entry *entries)
{
    const struct party *service = &entries->key->name.edge.to;
    int64_t first_ms = j->at_ms, last_ms = 0;

    for (const struct window_entry *e = entries; e; e = e->next) {
        first_ms = MIN(first_ms, e->first_ms);
        last_ms = MAX(last_ms, e->last_ms);
    }
    j->window = w;
    j->calls.entries = j->entries = entries;
    j->whole = split(j, BY_SERVICE);
    j->period =
        arena_printf(j->arena, "counted from %.*s to %.*s UTC", STR_ARG(clock_time(j, first_ms)),
                     STR_ARG(clock_time(j, MAX(first_ms, last_ms))));
    if (is_unrouted(service)) {
        check_unrouted(j);
        return;
    }
    if (!is_judged(j, j->whole, BUSY_SERVICE)) {
        check_failures(j);
        check_waiting(j);
        check_rejections(j);
        check_retries(j);
        check_slowness(j);
        check_connections(j);
    }
    check_instances(j);
}

/* Look up what is expected and usual for a service. */
static void recall(struct judge *j, const struct history_key *k)
{
    struct str key = party_key(&k->name.edge.to, j->arena);
    const unsigned *expected = map_get(j->input->expected, key);
    const struct standing *standing = map_get(j->input->standing, key);
    const struct past *past = map_get(&j->pasts, k->texts[BY_SERVICE]);

    j->expected = expected ? *expected : 0;
    j->past = past ? *past : (struct past){0};
    j->standing = (struct standing){0};
    if (!standing || (!standing->goes_on && j->past.usual.per_hour > 0 && !j->past.is_young))
        return;
    j->standing = *standing;
    if (standing->usual.per_hour > 0)
        j->past.usual = standing->usual;
}

static void judge_service(struct judge *j, struct window_entry *longer)
{
    const struct party *service = &longer->key->name.edge.to;
    struct window_entry *recent =
        map_get(&j->input->recent->services, longer->key->texts[BY_SERVICE]);

    recall(j, longer->key);
    /* Some of the hosts that a crawler tries are always down. */
    if (service->kind == PARTY_UNKNOWN && !is_unrouted(service) && j->past.usual.per_hour == 0 &&
        j->unknown_count >= CRAWLED_MIN)
        return;
    j->name = party_label(service, j->arena);
    j->calls = (struct service_calls){
        .longer_entries = longer, .longer = j->input->longer, .arena = j->arena};
    patience_init(&j->patience, j->input->longer, longer, &j->past, j->arena);
    if (!is_unrouted(service)) {
        excuse(j, recent);
        excuse(j, longer);
    }
    if (recent)
        judge_window(j, j->input->recent, recent);
    judge_window(j, j->input->longer, longer);
    patience_done(&j->patience);
}

/* Is a service worth the work of looking at its last half hour? */
static bool may_stand_out(const struct window_entry *entries)
{
    uint64_t count = 0;

    for (const struct window_entry *e = entries; e; e = e->next) {
        const struct call_counts *c = &e->counts;

        if (stuck(c) > 0)
            return true;
        count += failed_tries(c) + call_counts_rejected(c) + call_counts_slower(c, SLOW_MS) +
                 c->n[COUNTER_CONNECTIONS];
    }
    return count >= VERY_FEW;
}

void findings_judge(const struct findings_input *in, traffic_finding_fn *fn, void *arg)
{
    struct judge j = {.input = in,
                      .history = in->history,
                      .at_ms = in->recent->to_ms,
                      .arena = in->arena,
                      .fn = fn,
                      .arg = arg};
    const struct map_entry *m;

    map_init(&j.pasts);
    for (size_t i = 0; (m = map_each(&in->longer->services, &i));) {
        const struct window_entry *entries = m->value;

        j.unknown_count += entries->key->name.edge.to.kind == PARTY_UNKNOWN;
        if (may_stand_out(entries))
            map_put(&j.pasts, m->key, ARENA_NEW(j.arena, struct past));
    }
    usual_gather(j.history, j.at_ms, &j.pasts, j.arena);
    for (size_t i = 0; (m = map_each(&in->longer->services, &i));)
        judge_service(&j, m->value);
    map_done(&j.pasts);
    if (j.has_baseline)
        call_window_done(&j.baseline);
}

/* ---- the calls that enter the mesh ---- */

bool finding_is_about_volume(const struct traffic_finding *f)
{
    return str_eq(f->kind, STR("silent")) || str_eq(f->kind, STR("surge"));
}

void findings_report_volume(const struct volume_change *c, int64_t now_ms, struct arena *a,
                            traffic_finding_fn *fn, void *arg)
{
    bool is_gateway = c->party.kind == PARTY_GATEWAY;
    struct str name = party_label(&c->party, a);
    const char *role = is_gateway ? "gateway " : "", *source = is_gateway ? "" : " from outside";
    struct traffic_finding f = {.service = c->party,
                                .is_critical = true,
                                .since_ms = c->since_ms,
                                .began_by_ms = c->since_ms + HISTORY_STEP_MS,
                                .until_ms = now_ms};

    if (c->state == VOLUME_SILENT) {
        f.kind = STR("silent");
        f.is_error = true;
        f.summary = arena_printf(a, "%s%.*s has lost its calls%s: hardly any arrive to be served",
                                 role, STR_ARG(name), source);
        f.remedy = STR("check what lies in front of the mesh: DNS records, load balancers, "
                       "firewalls and the certificate that clients see");
    } else {
        f.kind = STR("surge");
        f.weight = (uint64_t)(c->latest_rate * FINDINGS_RECENT_MS / 1000);
        f.summary = arena_printf(a, "%s%.*s gets %.0f times its usual calls%s", role, STR_ARG(name),
                                 c->latest_rate / MAX(c->usual_rate, 0.001), source);
        f.remedy = STR("weft tap");
    }
    f.text = arena_printf(a, "%.*s: %.1f calls a second arrive%s; before there were %.1f",
                          STR_ARG(name), c->latest_rate, source, c->usual_rate);
    fn(arg, &f);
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
                    .summary = buf_str(&text),
                    .text = buf_str(&text),
                    .remedy = STR("run a time service such as chrony there; certificates and "
                                  "tokens fail when clocks differ")});
    }
    buf_done(&text);
}
