/* The conditions about a service as a whole. */
#include "cmd/modules/traffic/server/detect/conditions.h"

#define LONE_CALL_MS 300000 /* how long the only call of a service may take */
/* larger connections are taken for a batch job, which may simply have finished */
#define BULK_BYTES 16384u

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

static uint64_t waiting(const struct call_counts *c)
{
    return c->n[COUNTER_WAITING];
}

static uint64_t connections(const struct call_counts *c)
{
    return c->n[COUNTER_CONNECTIONS];
}

static uint64_t unserved(const struct call_counts *c)
{
    return c->n[COUNTER_CALLS] - calls_served(c);
}

/* ---- failures ---- */

/* Among the parts with at least `percent` bad calls, return the one with the most. Callers known
 * only by address are skipped: they can be anybody, so a single one proves nothing. */
static const struct window_part *worst_part(struct judge *j, enum dimension by, struct measure m,
                                            unsigned percent)
{
    const struct window_part *worst = NULL;

    for (const struct window_part *p = judge_split(j, by); p; p = p->next) {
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

    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        if (!e->key->name.is_destination && e->key->name.instance.n == 0 &&
            str_eq(e->key->name.status, STR("503")) && !e->key->name.is_limit)
            count += count_failed(&e->counts);
    }
    return count >= CALLS_FEW;
}

bool calls_fail(struct judge *j, const struct window_part *p, struct match *out)
{
    const struct measure failed = MEASURE(count_failed);

    if (count_failed(&p->counts) < VERY_FEW)
        return false;
    if (!are_many(count_failed(&p->counts), p->counts.n[COUNTER_CALLS], CALLS_FAILING_PERCENT)) {
        p = worst_part(j, BY_CALLER, failed, 25);
        p = p ? p : worst_part(j, BY_ROUTE, failed, 25);
        p = p || !lacks_instances(j) ? p : j->whole;
    }
    return p && judge_match(j, p, failed, out);
}

/* ---- rejections ---- */

/* True if the service fails or rejects far more calls than it used to. `first_ms` is when the
 * entrance (see is_entrance()) had its first call. */
static bool has_more_unserved(const struct judge *j, int64_t first_ms)
{
    if (j->past.first_ms > MAX(first_ms + 2 * HISTORY_STEP_MS, j->at_ms - FINDINGS_LONGER_MS))
        return true;
    return unserved(&j->whole->counts) >=
           2 * baseline_calls(j->past.unserved_per_hour, j->at_ms - j->window->from_ms);
}

/* True if bad calls have replaced the good calls through an entrance. Scanners do not reduce the
 * good calls, and keep calling when real clients cannot. `served` is the count in the window. */
static bool has_lost_calls(const struct judge *j, const struct party *entrance, uint64_t served)
{
    const struct volumes *all = &j->history->volumes;
    int64_t first_ms = volumes_first_ms(all, entrance), to_ms = j->window->from_ms,
            from_ms = MAX(to_ms - BASELINE_MS, first_ms);
    double expected = 0;

    if (to_ms > from_ms)
        expected = (double)volumes_count(all, entrance, from_ms, to_ms) *
                   (double)(j->at_ms - to_ms) / (double)(to_ms - from_ms);
    if (expected >= MISSED_CALLS)
        return (double)served * MISSED_CALLS < expected &&
               (j->standing.is_rejecting || has_more_unserved(j, first_ms));
    return served == 0 &&
           (first_ms == 0 || first_ms > j->at_ms - BASELINE_MS || j->standing.is_rejecting);
}

/* True if scanners sent most of the rejected calls of a part, while other calls are served as
 * usual. */
static bool is_scanned(const struct judge *j, const struct window_part *p)
{
    uint64_t rejected = 0, served = 0;

    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        if (e->is_repeat || !is_entrance(&e->key->name.edge.from))
            continue;
        served += calls_served(&e->counts);
        rejected += window_part_has(p, e->key) ? call_counts_rejected(&e->counts) : 0;
    }
    if (2 * rejected < call_counts_rejected(&p->counts))
        return false;
    /* If the service serves only members of the mesh, rejecting an outside caller is no loss. */
    if (volumes_first_ms(&j->history->volumes, &p->key->name.edge.to) == 0)
        return calls_served(&p->counts) > 0;
    return !has_lost_calls(j, &p->key->name.edge.to, served);
}

/* The calls of a caller to one service, or to all. */
struct pair {
    struct str caller, service; /* texts of a key; the service may be empty */
};

static bool is_of_pair(const struct history_key *k, const void *arg)
{
    const struct pair *p = arg;

    return (p->service.n == 0 || str_eq(k->texts[BY_SERVICE], p->service)) &&
           (p->caller.n == 0 || str_eq(k->texts[BY_CALLER], p->caller));
}

/* Return when a call was last served, or 0. */
static int64_t find_served_ms(const struct history *h, struct pair pair)
{
    int64_t last_ms = 0;

    for (uint32_t i = 1; i < h->keys.end; i++) {
        const struct history_key *k = history_key_at(h, i);

        if (k && k->served_ms > last_ms && is_of_pair(k, &pair) && !history_is_repeat(h, k))
            last_ms = k->served_ms;
    }
    return last_ms;
}

/* True if a caller was served at any earlier time, and has been rejected since. `rejected` counts
 * its rejected calls in the window. A monitor that was rejected just as often before does not
 * count. That test is skipped for an entrance, which gets calls from scanners at all times. */
static bool has_lost_service(const struct judge *j, const struct history_key *k, uint64_t rejected)
{
    const struct history *h = j->history;
    bool is_unrouted = k->name.edge.to.kind == PARTY_UNKNOWN && is_entrance(&k->name.edge.from);
    const struct pair pair = {k->texts[BY_CALLER], is_unrouted ? STR("") : k->texts[BY_SERVICE]};
    int64_t served_ms = find_served_ms(h, pair), length_ms = j->at_ms - j->window->from_ms;
    const struct history_step *last = history_step_at(h, served_ms);
    struct call_counts c;

    if (!last)
        return false;
    c = history_sum(h, last->start_ms - BASELINE_MS, served_ms + 1, is_of_pair, &pair);
    if (calls_served(&c) < MISSED_CALLS)
        return false;
    /* Wait for ten of the intervals at which it used to be served. */
    c = history_sum(h, served_ms - FINDINGS_LONGER_MS, served_ms + 1, is_of_pair, &pair);
    if (served_ms >= j->calls.longer->from_ms &&
        j->at_ms - served_ms <=
            10 * FINDINGS_LONGER_MS / (int64_t)MAX(calls_served(&c), 1) + HISTORY_STEP_MS)
        return false;
    c = history_sum(h, last->start_ms - length_ms, last->start_ms, is_of_pair, &pair);
    return is_entrance(&k->name.edge.from) ||
           4 * call_counts_rejected(&c) * (uint64_t)length_ms <
               rejected * (uint64_t)MAX(length_ms, last->length_ms);
}

/* Return a caller that was served and is now refused, or NULL. */
static const struct window_part *find_refused_caller(const struct judge *j)
{
    for (const struct window_part *p = judge_split(j, BY_CALLER); p; p = p->next) {
        uint64_t count = call_counts_rejected(&p->counts);

        if (count >= CALLS_FEW &&
            is_share(count, p->counts.n[COUNTER_CALLS], CALLS_REJECTED_PERCENT) &&
            has_lost_service(j, p->key, count))
            return p;
    }
    return NULL;
}

/* True if these rejections may be normal for a caller that has not lost access: a monitor has no
 * password, and a batch job requests things that do not exist. */
static bool is_ordinary(const struct judge *j, const struct history_key *worst)
{
    if (str_has_word(STR("401 grpc-16"), worst->name.status))
        return true;
    return worst->name.cause.n == 0 && !worst->name.is_tcp &&
           (str_has_word(STR("403 grpc-7"), worst->name.status) ||
            find_served_ms(j->history, (struct pair){.service = worst->texts[BY_SERVICE]}) > 0);
}

static bool calls_are_limited(struct judge *j, const struct window_part *p, struct match *out)
{
    const struct history_key *worst;

    if (refused(&p->counts) < CALLS_FEW ||
        !is_share(refused(&p->counts), p->counts.n[COUNTER_CALLS], 20))
        return false;
    worst = evidence_cause(&j->calls, p, MEASURE(refused));
    if (!worst->name.is_limit || !judge_match(j, p, MEASURE(call_counts_rejected), out))
        return false;
    out->evidence.worst = worst;
    out->is_hidden = is_scanned(j, p); /* a rate limit is there to refuse scanners */
    return true;
}

bool calls_are_rejected(struct judge *j, const struct window_part *p, struct match *out)
{
    const struct measure rejected = MEASURE(call_counts_rejected);
    uint64_t count = call_counts_rejected(&p->counts);
    bool is_all = is_share(count, p->counts.n[COUNTER_CALLS], CALLS_REJECTED_PERCENT);
    const struct window_part *caller;

    if (count < CALLS_FEW)
        return false;
    if (calls_are_limited(j, p, out))
        return true;
    caller = find_refused_caller(j);
    if (!is_all && caller && caller->key->name.edge.from.kind != PARTY_ADDRESS)
        p = caller;
    else if (!is_all)
        p = worst_part(j, BY_CALLER, rejected, CALLS_REJECTED_PERCENT);
    if (!p || is_scanned(j, p) || !judge_match(j, p, rejected, out))
        return false;
    out->is_harmless = !caller || (!is_all && p != caller);
    out->evidence.finding.is_slight = out->is_harmless && is_ordinary(j, out->evidence.worst);
    return true;
}

/* Scanners send every public gateway requests that match no route. These are reported only if they
 * are nearly all of the gateway's calls, and the other calls have stopped. */
static bool serves_hardly_any(struct judge *j, const struct window_part *p, struct match *out)
{
    const struct pair pair = {.caller = p->key->texts[BY_CALLER]};
    uint64_t count = unserved(&p->counts);
    struct call_counts all;

    if (count < BUSY_SERVICE)
        return false;
    all = history_sum(j->history, j->window->from_ms, j->at_ms + 1, is_of_pair, &pair);
    if (!is_share(count, all.n[COUNTER_CALLS], 90) ||
        !has_lost_calls(j, &p->key->name.edge.from, calls_served(&all)) ||
        !judge_match(j, p, MEASURE(unserved), out))
        return false;
    out->is_harmless = !has_lost_service(j, p->key, count);
    return true;
}

/* A route without a service is a mistake, however well the other routes work. */
bool calls_lack_routes(struct judge *j, const struct window_part *p, struct match *out)
{
    if (serves_hardly_any(j, p, out))
        return true;
    if (p->key->name.edge.from.kind != PARTY_GATEWAY || count_failed(&p->counts) < CALLS_FEW ||
        !lacks_instances(j) || !judge_match(j, p, MEASURE(count_failed), out))
        return false;
    out->figures[FIGURE_SOME] = count_failed(&p->counts);
    out->is_harmless = true;
    return true;
}

/* ---- retries and latency ---- */

/* The retries that avoid one instance go to the others, which would have had those calls anyway. */
bool calls_are_retried(struct judge *j, const struct window_part *p, struct match *out)
{
    uint64_t count = retried(&p->counts);

    if (count < 2 * CALLS_FEW || !is_share(count, p->counts.n[COUNTER_CALLS], 50) ||
        !judge_match(j, p, MEASURE(retried), out))
        return false;
    out->evidence.finding.counts_tries = true;
    out->is_hidden = has_failing_instance(j);
    return true;
}

/* How many calls of a usual rate would have come in the window. */
static uint64_t expected_calls(const struct judge *j, uint32_t per_hour)
{
    return baseline_calls(per_hour, j->at_ms - MAX(j->window->from_ms, j->past.first_ms));
}

static uint64_t count_prompt(const struct call_counts *c, uint32_t limit_ms)
{
    return call_counts_timed(c) - call_counts_slower(c, limit_ms);
}

/* True if the callers that are slow now made most of the fast calls of the last minutes. Otherwise
 * the callers have merely changed, as when a nightly report job follows the users' calls. */
static bool were_callers_prompt(const struct judge *j, uint32_t limit_ms)
{
    uint64_t own = 0, all = 0;

    for (const struct window_entry *e = j->calls.longer_entries; e; e = e->next)
        all += e->is_repeat ? 0 : count_prompt(&e->counts, limit_ms);
    for (const struct window_part *p = judge_split(j, BY_CALLER); p; p = p->next) {
        if (2 * count_prompt(&p->counts, limit_ms) >= call_counts_timed(&p->counts))
            continue;
        for (const struct window_entry *e = j->calls.longer_entries; e; e = e->next) {
            if (!e->is_repeat && window_part_has(p, e->key))
                own += count_prompt(&e->counts, limit_ms);
        }
    }
    return own > 0 && 2 * own >= all;
}

/* True if slow calls have replaced fast ones. A batch job or long polling only adds slow calls. */
static bool has_become_slow(const struct judge *j, uint32_t now_ms, uint32_t limit_ms)
{
    const struct call_counts *c = &j->whole->counts;
    const struct baseline *u = &j->past.usual;
    uint64_t prompt = count_prompt(c, limit_ms), expected = expected_calls(j, u->prompt_per_hour);

    if (j->hang_detection.has_same_clients && call_counts_percentile(c, 95) > CALL_HELD_MS)
        return false;
    if (j->standing.is_slow)
        return now_ms > SLOW_MS && now_ms / 3 >= u->median_ms;
    return now_ms > SLOW_MS && now_ms / 5 >= u->median_ms &&
           (now_ms <= CALL_HELD_MS || u->waiting == 0) && expected >= MISSED_CALLS &&
           2 * prompt < expected && (j->standing.goes_on || were_callers_prompt(j, limit_ms));
}

bool calls_are_slow(struct judge *j, const struct window_part *p, struct match *out)
{
    uint32_t now_ms = call_counts_quantile(&p->counts, 50), limit_ms = now_ms / 3;

    if (j->past.usual.per_hour == 0 || call_counts_timed(&p->counts) < CALLS_FEW ||
        !has_become_slow(j, now_ms, limit_ms) || !judge_match(j, p, SLOWER(limit_ms), out))
        return false;
    out->evidence.finding.is_slight =
        now_ms < (j->standing.is_slow ? VERY_SLOW_MS / 2 : VERY_SLOW_MS);
    out->figures[FIGURE_TIME] = now_ms;
    out->figures[FIGURE_USUAL_TIME] = j->past.usual.median_ms;
    return true;
}

/* ---- TCP connections ---- */

/* Return the bytes below which the connections of a TCP service are unusually small, or 0. A
 * handshake of TLS may be most of what they carry, so less is enough if they are also short. */
static uint32_t find_small_bytes(const struct baseline *u, const struct call_counts *c)
{
    uint64_t ms = c->n[COUNTER_CONNECTION_MS] / c->n[COUNTER_CONNECTIONS];

    if (10 * ms < u->connection_ms)
        return u->connection_bytes - u->connection_bytes / 5;
    return ms <= 2 * (uint64_t)u->connection_ms + SLOW_MS ? u->connection_bytes / 2 : 0;
}

/* True if small connections have replaced the usual ones. Port probes are small too, but do not
 * reduce the number of usual connections. */
static bool have_become_small(const struct judge *j, struct measure small)
{
    uint64_t expected = expected_calls(j, j->past.usual.per_hour), ordinary = 0;

    if (connection_bytes(&j->whole->counts) >= small.smaller_bytes)
        return false;
    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        if (!e->is_repeat)
            ordinary += e->counts.n[COUNTER_CONNECTIONS] - measure_of(small, &e->counts);
    }
    return expected >= MISSED_CALLS && 4 * ordinary < expected;
}

static bool have_many_ended(const struct call_counts *c, uint64_t least)
{
    return connections(c) >= least && 2 * count_failed(c) <= connections(c);
}

static bool match_connections(struct judge *j, const struct window_part *p, struct measure m,
                              struct match *out)
{
    (void)judge_match(j, p, m, out); /* it cannot fail */
    out->figures[FIGURE_SOME] = connections(&p->counts);
    out->figures[FIGURE_BYTES] = connection_bytes(&p->counts);
    out->figures[FIGURE_TIME] = p->counts.n[COUNTER_CONNECTION_MS] / connections(&p->counts);
    out->figures[FIGURE_USUAL_BYTES] = j->past.usual.connection_bytes;
    out->figures[FIGURE_USUAL_TIME] = j->past.usual.connection_ms;
    return true;
}

/* A TCP service that rejects its clients accepts their connections, sends an error, and closes
 * them. */
bool connections_are_small(struct judge *j, const struct window_part *p, struct match *out)
{
    struct measure small = {0};

    if (!have_many_ended(&p->counts, BUSY_PART))
        return false;
    small.smaller_bytes = find_small_bytes(&j->past.usual, &p->counts);
    if (!have_become_small(j, small) || !match_connections(j, p, small, out))
        return false;
    out->evidence.finding.is_slight = j->past.usual.connection_bytes > BULK_BYTES;
    return true;
}

/* Pooled connections rarely end, so they have no baseline. If callers keep reconnecting only since
 * they began to fail, causes.c makes this finding their cause. */
bool connections_end(struct judge *j, const struct window_part *p, struct match *out)
{
    return have_many_ended(&p->counts, CALLS_FEW) &&
           match_connections(j, p, MEASURE(connections), out);
}

/* Return how many connections of an entry have waited in two steps in a row, until a moment ago.
 * One slow query does not last, and the requests behind a pool need that moment to recover. */
static uint64_t count_lasting(const struct judge *j, const struct window_entry *e)
{
    for (const struct window_sample *s = e->samples;
         s && s->earlier && s->step->start_ms > j->at_ms - 2 * HISTORY_STEP_MS; s = s->earlier) {
        uint64_t count = window_sample_counts(s).n[COUNTER_WAITING];

        if (count > 0 && window_sample_counts(s->earlier).n[COUNTER_WAITING] > 0)
            return MAX(count, e->key->waiting);
    }
    return 0;
}

/* A waiting connection may be blocked by a table lock, or may just wait for the next job of a
 * queue. If the connections wait only since their callers began to fail, causes.c makes this
 * finding the cause. */
bool connections_wait(struct judge *j, const struct window_part *p, struct match *out)
{
    uint64_t count = 0;

    for (const struct window_entry *e = j->calls.entries; e; e = e->next)
        count += e->key->name.is_tcp ? count_lasting(j, e) : 0;
    if (count == 0 || !judge_match(j, p, MEASURE(waiting), out))
        return false;
    out->evidence.finding.is_over = false;
    out->evidence.finding.weight = count;
    return true;
}

/* ---- hangs ---- */

/* The calls that wait at this moment, as one end reports them. */
struct waiting {
    uint64_t count, overdue;
    unsigned age;        /* the least of the overdue ones */
    struct str instance; /* of the overdue ones, if it is only one */
    bool has_regulars;   /* one of them is from a caller that has been served lately */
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

/* Do connections that get no first byte keep arriving, while hardly any is served? The workers of a
 * queue connect once, and then wait. */
static bool do_connections_pile_up(const struct judge *j)
{
    uint64_t all = 0, older = 0;

    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        all += e->key->name.is_tcp ? count_overdue(j, e, 0) : 0;
        older += e->key->name.is_tcp ? count_overdue(j, e, 1) : 0;
    }
    return older >= CALLS_FEW && all > older && !j->hang_detection.is_serving;
}

/* Use the end that reports more overdue calls. After a caller's agent is replaced, the destination
 * still reports the calls that the old agent is draining. */
static struct waiting count_waiting(const struct judge *j)
{
    struct waiting ends[2] = {{0}, {0}}; /* by is_repeat */
    bool with_connections = do_connections_pile_up(j);

    for (const struct window_entry *e = j->calls.entries; e; e = e->next) {
        struct waiting *w = &ends[e->is_repeat];
        struct str instance = e->key->name.instance;
        unsigned age = hang_detection_overdue_age(&j->hang_detection, e->key);
        uint64_t overdue = count_overdue(j, e, age);

        if (e->key->name.is_tcp && !with_connections)
            continue;
        w->count += j->at_ms == j->history->now_ms ? e->key->waiting : e->counts.n[COUNTER_WAITING];
        if (overdue > 0) {
            w->instance = w->overdue == 0 || str_eq(w->instance, instance) ? instance : STR("");
            w->age = w->overdue == 0 ? age : MIN(w->age, age);
            w->has_regulars =
                w->has_regulars || hang_detection_knows_caller(&j->hang_detection, e->key);
        }
        w->overdue += overdue;
    }
    return ends[ends[1].overdue > ends[0].overdue];
}

/* True if a few waiting calls are enough for a finding. They may belong to a batch job, so they
 * count only if nothing else is served. */
static bool are_few_enough(const struct judge *j, const struct evidence *v, bool has_regulars)
{
    int64_t waited_ms = j->at_ms - v->finding.since_ms;

    if (v->served_ms > 0)
        return false;
    if (j->past.usual.per_hour > 0 && has_regulars)
        return waited_ms >= FINDINGS_RECENT_MS / 2;
    return waited_ms >= LONE_CALL_MS - HISTORY_STEP_MS;
}

bool calls_hang(struct judge *j, const struct window_part *p, struct match *out)
{
    const struct waiting w = count_waiting(j);
    struct traffic_finding *f = &out->evidence.finding;

    if (w.overdue == 0 || !judge_match(j, p, MEASURE(stuck), out) ||
        (w.overdue < CALLS_FEW && !are_few_enough(j, &out->evidence, w.has_regulars)))
        return false;
    f->is_over = false;
    f->weight = w.count;
    f->since_ms -= CALL_STUCK_MS;
    out->instance = w.instance;
    out->figures[FIGURE_SOME] = w.overdue;
    out->figures[FIGURE_TIME] = (uint64_t)(CALL_STUCK_MS / 1000) << w.age;
    return true;
}
