#include "cmd/modules/traffic/server/detect/marking.h"

#include <math.h>

#define FAILURES_MIN   4u
#define FAILING_PART   4u /* an instance is failing if at least 1 in this many calls fails */
#define RECOVERED_PART 8u /* it has recovered if fewer than 1 in this many fail */
#define PEER_FACTOR    4u /* how many times more often than its peers it must fail */
#define LASTING_AGES   2  /* the minimum number of steps between its first and last failing step */
#define WITNESSES_MIN  2u
#define MINUTE_AGE     5
/* this many failures within LASTING_AGES mean that a peer begins to fail */
#define ONSET_FAILURES 2u

/* Evidence is the negative logarithm of the probability that chance gives such counts. The test is
 * repeated all day, so a service whose instances all fail now and then needs much more of it. */
#define EVIDENCE_MIN         7.0
#define EVIDENCE_PER_FAILURE 4.0 /* added for each failure at a peer within TRIES_MS */
#define EVIDENCE_MAX         21.0
#define EVIDENCE_RECOVERED   6.0
#define RECOVERED_CALLS_MIN  5u

/* The periods over which instances are compared, by the age of their first step. */
static const int periods[] = {0, 1, 2, 3, MINUTE_AGE, 8, 11, 17, 29, TRIES_AGES - 1};

struct tally {
    uint64_t failed, calls;
};

struct comparison {
    struct tally own, peers;
};

struct subject {
    struct judged_instance *instance;
    const struct instance_tries *tries;  /* NULL: it had no calls */
    const struct try_ages *confirmed[2]; /* under both names of its service; either may be NULL */
    int oldest_age;                      /* of the calls that count */
};

struct judgement {
    const struct tries *tries;
    struct subject *subjects;
    size_t count;
    int64_t lease_ms;
    struct arena arena;
};

/* ---- arithmetic ---- */

static struct tally tally_of(struct try_counts c)
{
    return (struct tally){c.failed, (uint64_t)c.failed + c.served};
}

static struct tally plus(struct tally a, struct tally b)
{
    return (struct tally){a.failed + b.failed, a.calls + b.calls};
}

static struct tally minus(struct tally a, struct tally b)
{
    uint64_t failed = a.failed - MIN(b.failed, a.failed), served = a.calls - a.failed;

    return (struct tally){failed, failed + served - MIN(b.calls - b.failed, served)};
}

static double rate_of(struct tally t)
{
    return t.calls > 0 ? (double)t.failed / (double)t.calls : 0;
}

static bool fails_often(struct tally t)
{
    return t.failed > 0 && t.failed * FAILING_PART >= t.calls;
}

static bool is_failing(struct tally t)
{
    return t.failed >= FAILURES_MIN && fails_often(t);
}

/* Return the logarithm of the number of ways in which the failures can lie among the calls. */
static double log_arrangements(struct tally t)
{
    int sign;

    return lgamma_r((double)t.calls + 1, &sign) - lgamma_r((double)t.failed + 1, &sign) -
           lgamma_r((double)(t.calls - t.failed) + 1, &sign);
}

/* Weigh the evidence that two sets of calls have different rates of failure. */
static double evidence_of(struct tally a, struct tally b)
{
    return MAX(log_arrangements(plus(a, b)) - log_arrangements(a) - log_arrangements(b), 0.0);
}

static bool stands_out(struct comparison c, double evidence)
{
    return fails_often(c.own) && rate_of(c.own) >= PEER_FACTOR * rate_of(c.peers) &&
           evidence_of(c.own, c.peers) >= evidence;
}

/* ---- an instance and its peers ---- */

static struct tally seen_at(const struct subject *x, int age)
{
    return tally_of(tries_up_to(x->tries ? &x->tries->seen : NULL, MIN(age, x->oldest_age)));
}

/* Return the calls of an instance, without the failures that its own agent does not report. */
static struct tally confirmed_at(const struct subject *x, int age)
{
    struct tally t = seen_at(x, age);
    uint64_t confirmed = 0, unconfirmed;

    for (size_t i = 0; i < COUNT(x->confirmed); i++)
        confirmed += tries_up_to(x->confirmed[i], age).failed;
    unconfirmed = t.failed - MIN(confirmed, t.failed);
    return minus(t, (struct tally){unconfirmed, unconfirmed});
}

static bool is_peer(const struct subject *x, const struct subject *other)
{
    return other != x && other->instance->is_serving &&
           other->instance->subsets == x->instance->subsets;
}

/* True for a peer that is neither marked nor failing. Only these are compared with, so that
 * instances that fail together do not hide each other. */
static bool is_sound_peer(const struct subject *x, const struct subject *other, int age)
{
    return is_peer(x, other) && !mark_is_set(&other->instance->mark) &&
           !is_failing(seen_at(other, age));
}

/* The peers of an instance in one period. */
struct peers {
    size_t count, marked, sound;
    struct tally unmarked_calls, sound_calls;
};

static struct peers peers_of(const struct judgement *j, const struct subject *x, int age)
{
    struct peers p = {0};

    for (const struct subject *other = j->subjects; other < j->subjects + j->count; other++) {
        if (!is_peer(x, other))
            continue;
        p.count++;
        if (mark_is_set(&other->instance->mark))
            p.marked++;
        else
            p.unmarked_calls = plus(p.unmarked_calls, seen_at(other, age));
        if (is_sound_peer(x, other, age)) {
            p.sound++;
            p.sound_calls = plus(p.sound_calls, seen_at(other, age));
        }
    }
    return p;
}

/* Would the instance and `others` of its peers be at most half of all? */
static bool is_within_half(const struct peers *p, size_t others)
{
    return 2 * (others + 1) <= p->count + 1;
}

/* ---- the calling hosts ---- */

struct caller_view {
    struct comparison calls;
    bool is_witness; /* its calls have failed there, and a peer serves it on the same route */
};

struct callers {
    struct map hosts;  /* name -> struct caller_view */
    struct map served; /* the hosts and routes that a sound peer has served */
    struct arena arena;
};

static struct caller_view *view_of(struct callers *all, const struct key_tries *key)
{
    struct caller_view *v = map_get(&all->hosts, key->name->host);

    if (!v) {
        v = ARENA_NEW(&all->arena, struct caller_view);
        map_put(&all->hosts, key->name->host, v);
    }
    return v;
}

static struct str host_and_route(struct callers *all, const struct key_tries *key)
{
    return arena_printf(&all->arena, "%.*s\n%.*s", STR_ARG(key->name->host),
                        STR_ARG(key->name->route));
}

static void add_peer_calls(struct callers *all, const struct subject *peer, int age)
{
    for (const struct key_tries *key = peer->tries->keys; key; key = key->next) {
        struct tally *t = &view_of(all, key)->calls.peers;

        *t = plus(*t, tally_of(tries_up_to(&key->ages, MIN(age, peer->oldest_age))));
        if (tries_up_to(&key->ages, TRIES_AGES - 1).served > 0)
            map_put(&all->served, host_and_route(all, key), all);
    }
}

static void callers_init(struct callers *all, const struct judgement *j, const struct subject *x,
                         int age)
{
    map_init(&all->hosts);
    map_init(&all->served);
    arena_init(&all->arena);
    for (const struct subject *other = j->subjects; other < j->subjects + j->count; other++) {
        if (other->tries && is_sound_peer(x, other, age))
            add_peer_calls(all, other, age);
    }
    for (const struct key_tries *key = x->tries->keys; key; key = key->next) {
        struct tally t = tally_of(tries_up_to(&key->ages, age));
        struct caller_view *v = view_of(all, key);

        v->calls.own = plus(v->calls.own, t);
        if (t.failed > 0 && map_get(&all->served, host_and_route(all, key)))
            v->is_witness = true;
    }
}

static void callers_done(struct callers *all)
{
    map_done(&all->hosts);
    map_done(&all->served);
    arena_done(&all->arena);
}

/* Return the number of hosts whose calls have failed at the instance. Return 0 if the fault may lie
 * with some of the callers, or if the evidence depends on a single caller's reports. */
static uint64_t count_accusers(const struct judgement *j, const struct subject *x, int age,
                               struct comparison whole, double evidence)
{
    struct tally accusers_at_peers = {0};
    uint64_t accusers = 0, witnesses = 0;
    bool depends_on_one = false;
    const struct map_entry *e;
    struct callers all = {0};

    callers_init(&all, j, x, age);
    for (size_t i = 0; (e = map_each(&all.hosts, &i));) {
        const struct caller_view *v = e->value;
        const struct comparison rest = {minus(whole.own, v->calls.own),
                                        minus(whole.peers, v->calls.peers)};

        depends_on_one = depends_on_one || !stands_out(rest, evidence / 2);
        witnesses += v->is_witness;
        if (v->calls.own.failed > 0) {
            accusers++;
            accusers_at_peers = plus(accusers_at_peers, v->calls.peers);
        }
    }
    callers_done(&all);
    if (depends_on_one || witnesses < WITNESSES_MIN)
        return 0;
    /* Hosts with little traffic have few calls to compare, which suffice only while no peer
     * fails. */
    whole.peers = accusers_at_peers;
    return stands_out(whole, evidence - EVIDENCE_MIN) ? accusers : 0;
}

/* ---- setting a mark ---- */

/* Return the age of the first failing step in a period, if the instance has failed for longer than
 * a restart takes and its last step with calls has failed too. Otherwise return -1. */
static int find_onset(const struct subject *x, int age)
{
    int first = -1, last = -1;

    for (int at = 0; at <= age; at++) {
        struct tally step = minus(seen_at(x, at), seen_at(x, at - 1));

        if (fails_often(step))
            first = at;
        if (last < 0 && step.calls > 0 && first < 0)
            return -1;
        if (last < 0)
            last = first;
    }
    return first - last >= LASTING_AGES ? first : -1;
}

static double evidence_needed(const struct judgement *j, const struct subject *x)
{
    uint64_t failed = peers_of(j, x, TRIES_AGES - 1).unmarked_calls.failed;

    return MIN(EVIDENCE_MIN + EVIDENCE_PER_FAILURE * (double)failed, EVIDENCE_MAX);
}

/* Set a mark if the period justifies one. */
static bool try_period(const struct judgement *j, const struct subject *x, int age)
{
    struct comparison c = {.own = confirmed_at(x, age)};
    int onset = is_failing(c.own) ? find_onset(x, age) : -1;
    struct tally since_onset;
    struct peers p;
    double evidence;
    uint64_t hosts;

    if (onset < 0)
        return false;
    p = peers_of(j, x, age);
    if (!is_within_half(&p, p.count - p.sound))
        return false;
    c.peers = p.sound_calls;
    evidence = evidence_needed(j, x);
    since_onset = peers_of(j, x, onset - 1).sound_calls;
    if (!stands_out(c, evidence) || since_onset.calls - since_onset.failed < FAILURES_MIN)
        return false;
    hosts = count_accusers(j, x, age, c, evidence);
    if (hosts == 0)
        return false;
    x->instance->mark = (struct mark){.since_ms = j->tries->now_ms,
                                      .until_ms = j->tries->now_ms + j->lease_ms,
                                      .failed = c.own.failed,
                                      .calls = c.own.calls,
                                      .peer_failed = c.peers.failed,
                                      .peer_calls = c.peers.calls,
                                      .hosts = hosts};
    x->instance->has_changed = true;
    return true;
}

static void review_unmarked(const struct judgement *j, const struct subject *x)
{
    for (size_t i = 0; i < COUNT(periods); i++) {
        if (try_period(j, x, MIN(periods[i], x->oldest_age)))
            return;
    }
}

/* ---- renewing and ending a mark ---- */

/* Are its latest calls clearly better than those that caused the mark, and good enough? */
static bool has_recovered(const struct judgement *j, const struct subject *x)
{
    const struct mark *m = &x->instance->mark;
    const struct tally before = {MIN(m->failed, m->calls), m->calls};
    int marked_age = tries_age_from(j->tries, m->since_ms);

    for (size_t i = 0; i < COUNT(periods); i++) {
        int age = MIN(periods[i], marked_age);
        struct tally now = confirmed_at(x, age);

        if (now.calls < RECOVERED_CALLS_MIN || rate_of(now) >= rate_of(before) ||
            evidence_of(before, now) < EVIDENCE_RECOVERED)
            continue;
        if (now.failed * RECOVERED_PART < now.calls ||
            rate_of(now) <= 2 * rate_of(peers_of(j, x, age).unmarked_calls))
            return true;
    }
    return false;
}

/* Do the peers now fail at least half as often as the instance did? */
static bool do_peers_fail_too(const struct peers *p, const struct mark *m)
{
    return is_failing(p->unmarked_calls) &&
           2 * rate_of(p->unmarked_calls) >= rate_of((struct tally){m->failed, m->calls});
}

/* Has the instance failed often since that age, and more times than before it? */
static bool begins_to_fail(const struct subject *x, int age)
{
    struct tally t = confirmed_at(x, age);

    return t.failed >= ONSET_FAILURES && fails_often(t) &&
           2 * t.failed > confirmed_at(x, TRIES_AGES - 1).failed;
}

/* Has a peer begun to fail since the last failure of the instance? In a rolling deploy, the
 * instance has recovered by then, and its mark would send its calls to the one that is starting. */
static bool has_failure_moved(const struct judgement *j, const struct subject *x)
{
    for (int age = 0; age <= LASTING_AGES && confirmed_at(x, age).failed == 0; age++) {
        for (const struct subject *other = j->subjects; other < j->subjects + j->count; other++) {
            if (is_peer(x, other) && !mark_is_set(&other->instance->mark) &&
                begins_to_fail(other, age))
                return true;
        }
    }
    return false;
}

/* Does the evidence for the mark still stand? The mark itself keeps calls from the instance, so a
 * repaired one may get too few to prove that it has recovered. If nearly all its calls had failed,
 * one success is therefore enough to let the mark lapse. */
static bool still_fails(const struct subject *x)
{
    const struct mark *m = &x->instance->mark;
    bool had_successes = (m->calls - MIN(m->failed, m->calls)) * RECOVERED_PART >= m->calls;

    for (int age = 0; age < TRIES_AGES; age++) {
        struct tally t = confirmed_at(x, age);

        if (t.failed > 0)
            return true;
        if (t.calls > 0 && !had_successes)
            return false;
    }
    return false;
}

void marking_end(struct mark *m, int64_t now_ms)
{
    m->is_over = true;
    m->until_ms = now_ms;
}

static void review_marked(const struct judgement *j, const struct subject *x)
{
    const struct peers p = peers_of(j, x, MINUTE_AGE);
    struct mark *m = &x->instance->mark;
    int64_t now_ms = j->tries->now_ms;
    bool has_lapsed = m->until_ms <= now_ms || m->until_ms > now_ms + 2 * j->lease_ms;

    if (has_lapsed || !x->instance->is_serving || !is_within_half(&p, p.marked) ||
        do_peers_fail_too(&p, m) || has_failure_moved(j, x) || has_recovered(j, x)) {
        marking_end(m, now_ms);
        x->instance->has_changed = true;
    } else if (m->until_ms - now_ms < j->lease_ms / 2 && still_fails(x)) {
        m->until_ms = now_ms + j->lease_ms;
        x->instance->has_changed = true;
    }
}

/* ---- a service ---- */

static const struct instance_tries *find_tries(const struct service_tries *s, struct str name)
{
    return s ? map_get(&s->instances, name) : NULL;
}

static struct subject subject_of(const struct tries *t, const struct judged_service *s,
                                 struct judged_instance *one)
{
    struct subject x = {.instance = one,
                        .tries = find_tries(tries_of(t, s->ns, s->name), one->name)};
    const struct instance_tries *alias =
        find_tries(tries_of(t, s->ns, one->registered_as), one->name);

    x.confirmed[0] = x.tries ? &x.tries->own : NULL;
    x.confirmed[1] = alias && alias != x.tries ? &alias->own : NULL;
    x.oldest_age = tries_age_from(
        t, MAX(one->joined_ms - HISTORY_STEP_MS, one->mark.is_over ? one->mark.until_ms : 0));
    return x;
}

void marking_judge(const struct tries *t, struct judged_service *s, int64_t lease_ms)
{
    const struct service_tries *calls = tries_of(t, s->ns, s->name);
    struct judgement j = {.tries = t, .count = s->count, .lease_ms = lease_ms};

    arena_init(&j.arena);
    j.subjects = ARENA_ARRAY(&j.arena, s->count + 1, struct subject);
    for (size_t i = 0; i < s->count; i++)
        j.subjects[i] = subject_of(t, s, &s->instances[i]);
    for (size_t i = 0; i < s->count; i++) {
        if (mark_is_set(&s->instances[i].mark))
            review_marked(&j, &j.subjects[i]);
    }
    for (size_t i = 0; calls && !calls->lacks_details && i < s->count; i++) {
        const struct judged_instance *one = &s->instances[i];

        if (one->is_serving && !one->has_changed && !mark_is_set(&one->mark))
            review_unmarked(&j, &j.subjects[i]);
    }
    arena_done(&j.arena);
}
