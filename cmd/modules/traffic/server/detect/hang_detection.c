#include "cmd/modules/traffic/server/detect/hang_detection.h"

#define IMPATIENT_MS  500u  /* a client that disconnects sooner did not time out on the service */
#define WAITING_MS    2000u /* from this time on, agents count a call as waiting */
#define MUTE_MS       10000
#define MUTE_CALLS    8u    /* this many missing responses cannot be chance */
#define GRACE_MS      20000 /* the time allowed for the first late response */
#define LONG_GRACE_MS 70000 /* the same, while calls wait for long */
#define CLIENTS_TIMES 4u    /* the clients of long polls may pause between their calls */
/* a client may wait longer than this on a queue, but not for its login */
#define LOGIN_MS    35000u
#define MINUTE_MS   60000
#define AGE_UNKNOWN 2u /* 40 s: for a service that answers nothing, and did not before either */
#define AGE_SERVING 3u /* 80 s: of one that answers other calls */

/* What the callers of a service, or of an instance, have seen. */
struct activity {
    int64_t first_ms, last_ms, served_ms;
};

struct tally {
    struct activity whole;
    struct map instances; /* name -> struct activity */
    /* the first cancellation after a longer wait than responses take; 0: none */
    int64_t late_departure_ms;
    uint64_t late_departures, late_answers, waiting, stuck, served_lately;
};

static uint32_t usual_wait_ms(const struct hang_detection *p)
{
    return MAX(p->past->usual.tail_ms, IMPATIENT_MS);
}

/* Connections that wait have the same key as those that were served. */
static int64_t last_served_ms(const struct window_entry *e)
{
    return e->key->name.is_tcp ? MIN(e->last_ms, e->key->served_ms) : e->last_ms;
}

static void note_activity(struct activity *x, const struct window_entry *e)
{
    x->first_ms = x->first_ms ? MIN(x->first_ms, e->first_ms) : e->first_ms;
    x->last_ms = MAX(x->last_ms, e->last_ms);
    if (calls_served(&e->counts) > 0)
        x->served_ms = MAX(x->served_ms, last_served_ms(e));
}

static void note_departures(struct tally *t, const struct window_entry *e, uint32_t wait_ms)
{
    t->late_departures += call_counts_slower(&e->counts, wait_ms);
    for (const struct window_sample *s = e->samples; s; s = s->earlier) {
        const struct call_counts c = window_sample_counts(s);
        int64_t at_ms = MAX(s->step->start_ms, e->first_ms);

        if (call_counts_slower(&c, wait_ms) > 0 &&
            (t->late_departure_ms == 0 || at_ms < t->late_departure_ms))
            t->late_departure_ms = at_ms;
    }
}

static void add_entry(struct tally *t, const struct hang_detection *p, const struct call_window *w,
                      const struct window_entry *e, struct arena *a)
{
    struct activity *instance = map_get(&t->instances, e->key->name.instance);

    if (!instance) {
        instance = ARENA_NEW(a, struct activity);
        map_put(&t->instances, e->key->name.instance, instance);
    }
    note_activity(instance, e);
    note_activity(&t->whole, e);
    t->waiting += e->counts.n[COUNTER_WAITING];
    t->stuck += e->counts.n[COUNTER_STUCK];
    if (is_departure(e->key))
        note_departures(t, e, usual_wait_ms(p));
    if (calls_served(&e->counts) == 0)
        return;
    t->late_answers += call_counts_slower(&e->counts, CALL_HELD_MS);
    if (last_served_ms(e) > w->to_ms - MINUTE_MS)
        t->served_lately += calls_served(&e->counts);
}

/* True if the service or instance is unresponsive. The baseline's calls are divided among `shares`
 * instances. */
static bool is_mute(const struct hang_detection *p, const struct activity *x, size_t shares,
                    int64_t grace_ms)
{
    int64_t pause_ms = x->last_ms - MAX(x->served_ms, x->first_ms);
    const struct past *past = p->past;

    if (past->usual.per_hour == 0)
        return x->served_ms == 0 && pause_ms >= grace_ms;
    /* Long polls that began together are answered together. */
    if (p->has_same_clients && past->answer_age > 0 &&
        pause_ms < (int64_t)CALL_STUCK_MS << past->answer_age)
        return false;
    return pause_ms >= MAX(MUTE_MS, 2 * (int64_t)past->usual.median_ms) &&
           baseline_calls(past->usual.per_hour, pause_ms) >= MUTE_CALLS * shares;
}

void hang_detection_init(struct hang_detection *p, const struct call_window *w,
                         const struct window_entry *entries, const struct past *past,
                         struct arena *a)
{
    uint64_t habit = past->usual.waiting;
    const struct map_entry *m;
    struct tally t = {0};
    int64_t grace_ms;

    *p = (struct hang_detection){.past = past, .entries = entries};
    map_init(&p->mute);
    map_init(&p->callers);
    map_init(&t.instances);
    for (const struct window_entry *e = entries; e; e = e->next) {
        if (!e->is_repeat)
            add_entry(&t, p, w, e, a);
        if (calls_served(&e->counts) > 0)
            map_put(&p->callers, e->key->texts[BY_CALLER], p);
    }
    grace_ms = t.stuck > 0 ? LONG_GRACE_MS : GRACE_MS;
    p->has_same_clients =
        t.waiting > 0 && t.waiting * 1000 <= CLIENTS_TIMES * (uint64_t)past->usual.busy_ms;
    p->is_all_mute = is_mute(p, &t.whole, 1, grace_ms);
    p->is_serving = t.served_lately >= CALLS_FEW;
    p->is_early = w->to_ms - t.late_departure_ms < grace_ms;
    p->holds_calls = (habit > 0 && t.waiting > 0 && t.waiting <= 4 * habit + CALLS_FEW) ||
                     (t.late_answers > 0 && 10 * t.late_answers >= t.late_departures);
    for (size_t i = 0; (m = map_each(&t.instances, &i));) {
        if (p->is_all_mute || is_mute(p, m->value, t.instances.count, grace_ms))
            map_put(&p->mute, m->key, p);
    }
    map_done(&t.instances);
}

void hang_detection_done(struct hang_detection *p)
{
    map_done(&p->mute);
    map_done(&p->callers);
}

bool hang_detection_knows_caller(const struct hang_detection *p, const struct history_key *k)
{
    return map_get(&p->callers, k->texts[BY_CALLER]) != NULL;
}

/* True if connections that ended without a response may belong to queue workers that waited for a
 * job. Such connections lasted long, or ended together, or the instance served others meanwhile. */
static bool may_be_workers(const struct hang_detection *p, const struct window_entry *e)
{
    const uint64_t *n = e->counts.n;

    if (n[COUNTER_CONNECTION_MS] > LOGIN_MS * n[COUNTER_CONNECTIONS] ||
        e->key->last_ms - e->key->first_ms < 2 * MUTE_MS)
        return true;
    for (const struct window_entry *o = p->entries; o; o = o->next) {
        if (!o->is_repeat && !is_abandoned(o->key) && o->key->served_ms > e->first_ms + MUTE_MS &&
            str_eq(o->key->name.instance, e->key->name.instance))
            return true;
    }
    return false;
}

uint64_t hang_detection_excused(const struct hang_detection *p, const struct window_entry *e)
{
    uint64_t all = e->counts.n[COUNTER_FAILED];

    if (all > 0 && is_abandoned(e->key))
        return may_be_workers(p, e) ? all : 0;
    if (!is_departure(e->key) || p->is_all_mute)
        return 0;
    /* An instance that is being drained gets no calls, and its long polls are given up. */
    if (map_get(&p->mute, e->key->name.instance))
        return p->holds_calls ? MIN(call_counts_slower(&e->counts, WAITING_MS), all) : 0;
    if (p->holds_calls || p->is_early)
        return all;
    return all - MIN(call_counts_slower(&e->counts, usual_wait_ms(p)), all);
}

unsigned hang_detection_overdue_age(const struct hang_detection *p, const struct history_key *k)
{
    const struct past *past = p->past;
    unsigned age = MIN(MAX(past->answer_age, past->usual.held_age), CALL_STUCK_AGES - 1);

    if (p->has_same_clients)
        return MAX(age, AGE_SERVING);
    if (past->usual.per_hour > 0 && hang_detection_knows_caller(p, k) &&
        map_get(&p->mute, k->name.instance) && (p->is_all_mute || !p->holds_calls))
        return age;
    return MAX(age, p->is_serving ? AGE_SERVING : AGE_UNKNOWN);
}
