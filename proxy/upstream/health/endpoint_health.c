#include "proxy/upstream/health/endpoint_health.h"

#include "mesh/base/clock.h"
#include "mesh/base/random.h"
#include "mesh/os/log.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/cluster.h"

#define LAST_MS_MIN    1000
#define LAST_MS_MAX    30000
#define DOUBLINGS      5     /* from the shortest delay to the longest */
#define MS_PER_PASS    50u   /* a busy caller ends a rest sooner: each denied call counts as this */
#define PASS_MS_MAX    1200u /* a quiet caller rests longer, so that few of its calls are trials */
#define MARKED_ODDS    16u   /* one in so many calls that a marked endpoint is denied is a trial */
#define MARK_MS_MAX    3600000 /* a longer mark shows that the clock is wrong */
#define TRUSTED_TRIALS 3u      /* good ones in a row: it gets its share again */
#define HEALED_TRIALS  6u      /* its bad calls are forgotten */

/* ---- causes ---- */

void endpoint_report(struct endpoint_block *b, enum endpoint_cause cause, int64_t until_ms)
{
    if (endpoint_reported_until_ms(b, cause) != until_ms) /* other workers keep the cache line */
        atomic_store(&b->health.until_ms[__builtin_ctz(cause)], until_ms);
}

int64_t endpoint_reported_until_ms(const struct endpoint_block *b, enum endpoint_cause cause)
{
    return atomic_load_explicit(&b->health.until_ms[__builtin_ctz(cause)], memory_order_acquire);
}

unsigned endpoint_reported(const struct endpoint_block *b, unsigned causes, int64_t now_ms)
{
    for (unsigned rest = causes; rest; rest &= rest - 1) {
        if (endpoint_reported_until_ms(b, rest & -rest) <= now_ms)
            causes &= ~(rest & -rest);
    }
    return causes;
}

unsigned endpoint_causes(const struct endpoint_block *b, unsigned causes, int64_t now_ms)
{
    if (RELAXED_GET(b->health.good_trials) >= TRUSTED_TRIALS)
        causes &= ~(unsigned)(CAUSE_FAILING | CAUSE_MARKED);
    return endpoint_reported(b, causes, now_ms);
}

unsigned endpoint_causes_in(const struct cluster_view *v, size_t i, unsigned causes, int64_t now_ms)
{
    if (v->set->ring.count > 0)
        causes &= ~(unsigned)CAUSE_SUSPECT;
    return endpoint_causes(v->blocks[i], causes, now_ms);
}

/* ---- failed connects ---- */

static struct endpoint_block *block_of(const struct cluster_view *v, const struct addr *a)
{
    for (size_t i = 0; v->set && i < v->set->count; i++) {
        if (addr_eq(&v->set->endpoints[i].addr, a))
            return v->blocks[i];
    }
    return NULL;
}

void endpoint_connect_failed(struct cluster_view *v, const struct addr *endpoint, int64_t now_ms)
{
    struct endpoint_block *b = block_of(v, endpoint);
    char text[ADDR_TEXT_MAX];
    unsigned times;

    if (!b || endpoint_reported(b, CAUSE_REFUSING, now_ms))
        return; /* an attempt that began earlier adds nothing */
    times = atomic_fetch_add_explicit(&b->health.failed_connects, 1, memory_order_relaxed);
    endpoint_report(b, CAUSE_REFUSING,
                    now_ms + MIN(LAST_MS_MIN << MIN(times, DOUBLINGS), LAST_MS_MAX));
    endpoint_uses_invalidate(v);
    if (times == 0)
        log_warn("endpoint cannot be reached, others are used first cluster=%.*s endpoint=%s",
                 STR_ARG(v->breaker->name), addr_format(endpoint, text));
}

void endpoint_connect_worked(struct cluster_view *v, const struct addr *endpoint)
{
    struct endpoint_block *b = v->has_failed_connects ? block_of(v, endpoint) : NULL;
    char text[ADDR_TEXT_MAX];

    if (!b || atomic_exchange_explicit(&b->health.failed_connects, 0, memory_order_relaxed) == 0)
        return;
    endpoint_report(b, CAUSE_REFUSING, 0);
    endpoint_uses_invalidate(v);
    log_info("endpoint can be reached again cluster=%.*s endpoint=%s", STR_ARG(v->breaker->name),
             addr_format(endpoint, text));
}

/* ---- trials ---- */

void endpoint_set_mark(struct endpoint_block *b, int64_t until_wall_ms, int64_t now_ms)
{
    int64_t left_ms = until_wall_ms > 0 ? until_wall_ms - clock_wall_ms() : 0;
    bool is_set = left_ms > 0 && left_ms <= MARK_MS_MAX;

    if (is_set && !endpoint_reported(b, CAUSE_MARKED | CAUSE_FAILING, now_ms)) {
        RELAXED_SET(b->health.permits, 0);
        RELAXED_SET(b->health.good_trials, 0);
        RELAXED_SET(b->health.rest_ms, 0);
        RELAXED_SET(b->adaptive.failure_rate, 1);
    }
    endpoint_report(b, CAUSE_MARKED, is_set ? now_ms + left_ms : 0);
}

static void begin_rest(struct endpoint_health *h, int64_t now_ms)
{
    RELAXED_SET(h->resting_since_ms, now_ms);
    RELAXED_SET(h->passes, 0);
}

void endpoint_set_back(struct endpoint_block *b, int64_t now_ms)
{
    RELAXED_SET(b->health.setbacks, RELAXED_GET(b->health.setbacks) + 1);
    RELAXED_SET(b->health.permits, 0);
    RELAXED_SET(b->health.good_trials, 0);
    begin_rest(&b->health, now_ms);
}

/* Allow further trials: two after a success, and one in place of a trial without a result. */
bool endpoint_end_trial(struct endpoint_block *b, unsigned setbacks, bool has_succeeded)
{
    struct endpoint_health *h = &b->health;

    if (setbacks != RELAXED_GET(h->setbacks))
        return false;
    RELAXED_SET(h->permits, RELAXED_GET(h->permits) + 1 + has_succeeded);
    RELAXED_SET(h->good_trials, RELAXED_GET(h->good_trials) + has_succeeded);
    return RELAXED_GET(h->good_trials) >= HEALED_TRIALS;
}

/* The trials of a marked endpoint are drawn at random, so that those of many quiet callers spread
 * over time. */
bool endpoint_take_trial(struct endpoint_block *b, bool is_wanted, uint64_t *rng, int64_t now_ms)
{
    struct endpoint_health *h = &b->health;
    unsigned permits = RELAXED_GET(h->permits), passes = RELAXED_GET(h->passes);
    int64_t rested_ms = MAX(now_ms - RELAXED_GET(h->resting_since_ms), passes * MS_PER_PASS);
    unsigned rest_ms = RELAXED_GET(h->rest_ms);
    bool is_due = rested_ms >= rest_ms && passes >= rest_ms / PASS_MS_MAX;

    if (permits > 0) {
        RELAXED_SET(h->permits, permits - 1);
        return true;
    }
    if (is_due && endpoint_reported(b, CAUSE_MARKED, now_ms))
        is_due = random_next(rng) % MARKED_ODDS == 0;
    if (is_due || is_wanted)
        begin_rest(h, now_ms);
    else
        RELAXED_SET(h->passes, passes + 1);
    return is_due || is_wanted;
}

/* ---- the order of last resort ---- */

void endpoint_uses_invalidate(struct cluster_view *v)
{
    atomic_fetch_add_explicit(&v->outlier_detector->generation, 1, memory_order_release);
}

void endpoint_uses_reset(struct cluster_view *v)
{
    for (size_t i = 0; i < v->set->count; i++)
        v->use[i] = ENDPOINT_USED;
    balance_levels_done(&v->levels);
    v->left_out_is_known = false;
}

static enum endpoint_use use_of(const struct endpoint *e, unsigned causes)
{
    if (causes & CAUSE_EJECTED)
        return e->is_unhealthy ? ENDPOINT_LAST : ENDPOINT_EJECTED;
    if (e->is_deploying && !(causes & CAUSE_AWAY))
        return ENDPOINT_LAST;
    /* Nobody waits for one that was not there a moment ago. */
    if (e->is_last_resort || (causes & CAUSE_AWAY))
        return causes & CAUSE_REFUSING ? ENDPOINT_EJECTED : ENDPOINT_LAST;
    return causes & CAUSES_LAST ? ENDPOINT_LAST : ENDPOINT_USED;
}

/* Is the time still to come? Then the view is refreshed at that time. */
static bool lasts(struct cluster_view *v, int64_t until_ms, int64_t now_ms)
{
    if (until_ms > now_ms)
        v->refresh_ms = MIN(v->refresh_ms, until_ms);
    return until_ms > now_ms;
}

static bool has_reachable(const struct cluster_view *v, int64_t now_ms)
{
    for (size_t i = 0; i < v->set->count; i++) {
        if (v->use[i] == ENDPOINT_USED && !endpoint_causes_in(v, i, CAUSES_LAST, now_ms))
            return true;
    }
    return false;
}

static void recall_ejected(struct cluster_view *v, int64_t now_ms)
{
    const struct outlier_detector *d = v->outlier_detector;
    bool has_ejected = outlier_count_out(v, now_ms) > 0;

    if (lasts(v, atomic_load(&d->all_out_until_ms), now_ms) ||
        (!lasts(v, atomic_load(&d->recall_until_ms), now_ms) && has_reachable(v, now_ms)))
        return;
    for (size_t i = 0; i < v->set->count; i++) {
        unsigned causes = endpoint_causes_in(v, i, CAUSES_ALL, now_ms);

        if (causes & CAUSE_EJECTED)
            v->use[i] = ENDPOINT_USED;
        else if (has_ejected && v->use[i] == ENDPOINT_USED && (causes & CAUSE_HANGING))
            v->use[i] = ENDPOINT_LAST;
    }
}

static void find_uses(struct cluster_view *v, int64_t now_ms)
{
    size_t used = 0;

    v->has_failed_connects = v->has_unreachable = false;
    for (size_t i = 0; i < v->set->count + v->set->withdrawn_count; i++)
        v->has_unreachable |= endpoint_reported(v->blocks[i], CAUSES_UNREACHABLE, now_ms) != 0;
    for (size_t i = 0; i < v->set->count; i++) {
        const struct endpoint_block *b = v->blocks[i];

        for (unsigned rest = CAUSE_EJECTED | CAUSES_LAST; rest; rest &= rest - 1)
            (void)lasts(v, endpoint_reported_until_ms(b, rest & -rest), now_ms);
        v->has_failed_connects |= RELAXED_GET(b->health.failed_connects) > 0;
        v->use[i] =
            (uint8_t)use_of(&v->set->endpoints[i], endpoint_causes_in(v, i, CAUSES_ALL, now_ms));
        used += v->use[i] == ENDPOINT_USED;
    }
    for (size_t i = 0; i < v->set->count && used == 0; i++) {
        if (v->use[i] == ENDPOINT_LAST)
            v->use[i] = ENDPOINT_USED;
    }
    recall_ejected(v, now_ms);
}

void endpoint_uses_refresh(struct cluster_view *v, const struct cluster *c, int64_t now_ms)
{
    unsigned generation =
        atomic_load_explicit(&v->outlier_detector->generation, memory_order_acquire);

    if (!v->set || (v->left_out_is_known && generation == v->generation && now_ms < v->refresh_ms &&
                    v->shows_outliers == c->outlier.is_on &&
                    v->min_health_percent == c->outlier.min_health_percent))
        return;
    cluster_view_correct(v, now_ms);
    v->left_out_is_known = true;
    v->generation = generation;
    v->shows_outliers = c->outlier.is_on;
    v->min_health_percent = c->outlier.min_health_percent;
    v->refresh_ms = INT64_MAX;
    outlier_take_back(v, c, now_ms);
    find_uses(v, now_ms);
    balance_levels_done(&v->levels);
}
