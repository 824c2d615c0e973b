#include "proxy/upstream/balance/adaptive.h"

#include "mesh/base/random.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/upstream/balance.h"

#define LATE_FACTOR    3.0f  /* a call is late after so many times the median of the group, */
#define LATE_MARGIN_MS 15.0f /* but no sooner than this after the median */
#define OLD_MS         5000  /* a trial that has lasted so long without being late has succeeded */
#define MEDIAN_STEP    1.125f
#define FIRST_CALLS    4u /* may include a handshake, so the quickest of them is the median */
#define LATENCY_CALLS  3u /* the time constant of latency_ms */
#define REVIEW_MS      250
#define REVIEWS_PER_MS 8u    /* endpoints; bounds the share of time that reviews take */
#define SLOW_LOAD      1u    /* further active calls that a peer may have to replace a slow one */
#define QUEUE_FACTOR   1.75f /* times its usual latency: a peer has a queue */
#define QUEUE_CALLS    8u    /* fewer calls to an endpoint show no overload */
#define QUEUE_GROWTH   0.4f /* of the way to the bearable latency, which its median must have gone */
#define FAILURE_MS     500.0f /* a further wait that is preferable to a certain failure */
#define HANGING_CALLS  5u     /* given up in a row */
#define HANGING_MS     10000  /* between the calls to an endpoint that hangs */
#define DRAWS          16u

float adaptive_limit_ms(const struct adaptive_record *r)
{
    float peers_ms = RELAXED_GET(r->peers_ms);

    return peers_ms > 0 ? MAX(peers_ms * LATE_FACTOR, peers_ms + LATE_MARGIN_MS) : 0;
}

enum adaptive_result adaptive_result_of(unsigned http_status)
{
    if (http_status >= 500 || http_status == 429)
        return ADAPTIVE_FAILED;
    return http_status >= 300 && http_status != 304 ? ADAPTIVE_DECLINED : ADAPTIVE_SERVED;
}

/* ---- trials ---- */

/* The bad calls of an endpoint that has healed are forgotten. */
static void end_trial(struct adaptive_call *call, bool has_succeeded)
{
    struct adaptive_record *r = &call->block->adaptive;

    if (!call->is_trial)
        return;
    call->is_trial = false;
    if (endpoint_end_trial(call->block, call->setbacks, has_succeeded)) {
        RELAXED_SET(r->history[FAULT_FAILING].bad, 0);
        RELAXED_SET(r->needs_review, true);
    }
    if (endpoint_reported(call->block, CAUSE_FAILING, call->began_ms))
        RELAXED_SET(r->until_ms, call->began_ms);
}

/* Outlier detection gets the calls that it needs for an ejection, one at a time. */
static bool take_trial(struct cluster_view *v, const struct cluster *c, struct endpoint_block *b,
                       uint64_t *rng)
{
    bool is_wanted = RELAXED_GET(b->active) == 0 && outlier_is_counting(v, c, b, v->now_ms);

    return endpoint_take_trial(b, is_wanted, rng, v->now_ms);
}

/* ---- learning ---- */

static void remember(struct endpoint_block *b, enum adaptive_fault fault, bool is_bad,
                     int64_t now_ms)
{
    struct adaptive_record *r = &b->adaptive;
    struct call_history *h = &r->history[fault];
    uint64_t bad = RELAXED_GET(h->bad);
    unsigned count = RELAXED_GET(h->count);

    if (bad || is_bad)
        RELAXED_SET(h->bad, bad << 1 | is_bad);
    if (count < ADAPTIVE_HISTORY)
        RELAXED_SET(h->count, count + 1);
    if (is_bad || count < FIRST_CALLS)
        RELAXED_SET(r->needs_review, true);
    /* A late call does not prolong the fault of an endpoint that fails. */
    if (is_bad && (fault == FAULT_FAILING || !endpoint_reported(b, CAUSE_FAILING, now_ms)))
        endpoint_set_back(b, now_ms);
}

/* A median moves one step towards each sample, so that long polls do not distort it. */
static void step_median(_Atomic float *median, float ms, bool is_early)
{
    float median_ms = RELAXED_GET(*median);

    if (median_ms == 0 || (ms < median_ms && is_early))
        RELAXED_SET(*median, ms);
    else if (ms > median_ms)
        RELAXED_SET(*median, MIN(median_ms * MEDIAN_STEP, ms));
    else if (ms < median_ms)
        RELAXED_SET(*median, MAX(median_ms / MEDIAN_STEP, ms));
}

static void note_duration(const struct adaptive_call *call, float ms, bool is_late, int64_t now_ms)
{
    struct adaptive_record *r = &call->block->adaptive;
    bool is_early = RELAXED_GET(r->history[FAULT_SLOW].count) < FIRST_CALLS;

    step_median(&r->median_ms, ms, is_early);
    step_median(&r->turn_ms, ms / (float)call->outstanding, is_early);
    remember(call->block, FAULT_SLOW, is_late, now_ms);
}

static float age_ms(const struct adaptive_call *call, int64_t now_ms)
{
    return (float)MAX(now_ms - call->began_ms, 1);
}

static bool is_past_limit(const struct adaptive_call *call, int64_t now_ms)
{
    float limit_ms = adaptive_limit_ms(&call->block->adaptive);

    return limit_ms > 0 && age_ms(call, now_ms) > limit_ms;
}

static void end_hanging(struct endpoint_block *b)
{
    struct adaptive_record *r = &b->adaptive;

    if (RELAXED_GET(r->given_up) > 0) {
        RELAXED_SET(r->given_up, 0);
        endpoint_report(b, CAUSE_HANGING, 0);
    }
    if (RELAXED_GET(r->awaited_since_ms) != 0) {
        RELAXED_SET(r->awaited_since_ms, 0);
        RELAXED_SET(r->needs_review, true);
    }
}

/* Start the time without an answer, unless it has begun. */
static void note_awaited(const struct adaptive_call *call)
{
    struct adaptive_record *r = &call->block->adaptive;

    if (!call->has_head && RELAXED_GET(r->awaited_since_ms) == 0)
        RELAXED_SET(r->awaited_since_ms, call->began_ms);
}

/* A call counts as soon as it is late, because it may never end. */
static void find_late_calls(struct cluster_view *v)
{
    while (!list_is_empty(&v->young_calls)) {
        struct adaptive_call *call = CONTAINER(v->young_calls.next, struct adaptive_call, link);

        call->is_late = is_past_limit(call, v->now_ms);
        if (!call->is_late && v->now_ms - call->began_ms < OLD_MS)
            return;
        list_remove(&call->link);
        if (call->is_late) {
            note_duration(call, age_ms(call, v->now_ms), true, v->now_ms);
            note_awaited(call);
        }
        if (call->has_head)
            end_hanging(call->block);
        if (call->has_head || !call->is_late)
            end_trial(call, true);
    }
}

void adaptive_begin(struct adaptive_call *call, struct cluster_view *v, struct endpoint_block *b,
                    bool is_trial)
{
    *call = (struct adaptive_call){.block = b,
                                   .began_ms = v->now_ms,
                                   .setbacks = RELAXED_GET(b->health.setbacks),
                                   .outstanding = MAX(RELAXED_GET(b->active), 1u),
                                   .is_trial = is_trial};
    list_push(&v->young_calls, &call->link);
}

static void note_latency(struct adaptive_record *r, float ms)
{
    float before = RELAXED_GET(r->latency_ms), mean_ms = RELAXED_GET(r->mean_ms);
    unsigned count = MAX(RELAXED_GET(r->history[FAULT_SLOW].count), 1u);

    RELAXED_SET(r->latency_ms, before + (ms - before) / (float)MIN(count, LATENCY_CALLS));
    RELAXED_SET(r->mean_ms, mean_ms + (ms - mean_ms) / (float)count);
}

static void push_bit(atomic_uint *history, bool bit)
{
    unsigned before = RELAXED_GET(*history), after = before << 1 | bit;

    if (after != before) /* usually not, and other workers keep the cache line */
        RELAXED_SET(*history, after);
}

void adaptive_end(struct adaptive_call *call, enum adaptive_result result, int64_t now_ms)
{
    bool is_answered = result == ADAPTIVE_SERVED || result == ADAPTIVE_DECLINED;
    struct adaptive_record *r;
    bool is_late, is_given_up;
    float ms;

    if (!call->block)
        return;
    r = &call->block->adaptive;
    ms = age_ms(call, now_ms);
    is_given_up = result == ADAPTIVE_ABANDONED &&
                  ms > MIN(RELAXED_GET(r->usual_ms), RELAXED_GET(r->peers_ms));
    is_late = is_given_up || is_past_limit(call, now_ms);
    list_remove(&call->link);
    if (is_given_up) {
        RELAXED_SET(r->patience_ms, ms);
        note_awaited(call);
    }
    if (is_answered || call->has_head)
        end_hanging(call->block);
    else if (is_given_up || (result == ADAPTIVE_ABANDONED && RELAXED_GET(r->answered) == 0))
        RELAXED_SET(r->given_up, RELAXED_GET(r->given_up) + 1);
    if (!call->is_late && (is_late || result == ADAPTIVE_SERVED))
        note_duration(call, ms, is_late, now_ms);
    if (result == ADAPTIVE_SERVED || (is_late && (is_answered || call->has_head)))
        note_latency(r, ms);
    if (is_answered || result == ADAPTIVE_FAILED)
        remember(call->block, FAULT_FAILING, !is_answered, now_ms);
    if (result != ADAPTIVE_UNKNOWN) {
        push_bit(&r->answered, is_answered);
        push_bit(&r->declined, result == ADAPTIVE_DECLINED);
    }
    end_trial(call, is_answered);
    call->block = NULL;
}

/* ---- choosing ---- */

static void review(struct cluster_view *v)
{
    if (v->reviewed_ms && v->now_ms - v->reviewed_ms <= (int64_t)(v->set->count / REVIEWS_PER_MS))
        return;
    v->reviewed_ms = v->now_ms;
    adaptive_review(v);
}

static bool is_silent(const struct endpoint_block *b, int64_t now_ms)
{
    return RELAXED_GET(b->adaptive.kept) == 0 && endpoint_reported(b, CAUSE_SLOW, now_ms);
}

/* Does it get only trials? */
static bool is_failing(const struct endpoint_block *b, int64_t now_ms)
{
    return endpoint_causes(b, CAUSE_FAILING | CAUSE_MARKED, now_ms) || is_silent(b, now_ms);
}

/* The search for an endpoint to take a call in place of another. */
struct peer_search {
    const struct cluster_view *view;
    const struct balance_level *level;
    const struct balance_tried *tried;
    uint32_t share; /* the locality keeps its share of the calls */
    size_t found;   /* a place in the level, or BALANCE_NONE */
};

static const struct endpoint_block *block_at(const struct peer_search *s, size_t place)
{
    return s->view->blocks[s->view->levels.order[place]];
}

/* Keep the less loaded peer, as least request does. False: this one is not eligible. */
static bool consider(struct peer_search *s, size_t place)
{
    const struct balance_levels *l = &s->view->levels;
    const struct endpoint_block *b = block_at(s, place);
    size_t i = l->order[place];

    if (is_failing(b, s->view->now_ms) || s->view->set->endpoints[i].share != s->share ||
        !balance_may_take(s->view, i, s->tried))
        return false;
    if (s->found == BALANCE_NONE ||
        RELAXED_GET(b->active) * balance_weight(l, s->level, s->found) <
            RELAXED_GET(block_at(s, s->found)->active) * balance_weight(l, s->level, place))
        s->found = place;
    return true;
}

static size_t find_peer(const struct cluster_view *v, size_t chosen, uint64_t *rng,
                        const struct balance_tried *tried)
{
    const struct endpoint *e = &v->set->endpoints[chosen];
    const struct balance_level *at = &v->levels.items[e->priority];
    struct peer_search s = {v, at, tried, e->share, BALANCE_NONE};
    size_t start = random_next(rng) % at->count;
    unsigned eligible = 0;

    for (unsigned n = 0; n < DRAWS && eligible < 2; n++)
        eligible += consider(&s, balance_place(&v->levels, at, random_next(rng) % at->weight));
    for (size_t n = 0; n < at->count && eligible == 0; n++)
        eligible += consider(&s, at->first + (start + n) % at->count);
    return eligible > 0 ? v->levels.order[s.found] : BALANCE_NONE;
}

/* A latency above this shows a queue. */
static float queued_ms(const struct adaptive_record *r)
{
    return RELAXED_GET(r->usual_ms) * QUEUE_FACTOR + LATE_MARGIN_MS;
}

bool adaptive_is_overloaded(const struct adaptive_record *r, int64_t waited_ms)
{
    return RELAXED_GET(r->history[FAULT_SLOW].count) >= QUEUE_CALLS &&
           RELAXED_GET(r->usual_ms) > 0 && RELAXED_GET(r->peers_ms) > queued_ms(r) &&
           adaptive_limit_ms(r) > (float)waited_ms;
}

/* The latency at a peer that is preferable to a call to the failing endpoint. It must stay well
 * below the time at which callers give up, or all calls fail instead of the excess. */
static float bearable_ms(const struct adaptive_record *failing, const struct adaptive_record *peer)
{
    float rate = RELAXED_GET(failing->failure_rate), patience_ms = RELAXED_GET(peer->patience_ms);
    float least_ms = queued_ms(peer);
    float ms = least_ms + rate * rate * FAILURE_MS;

    return patience_ms > 0 ? MIN(ms, MAX(patience_ms / LATE_FACTOR, least_ms)) : ms;
}

/* A failure is worse than any distance, so only a queue at the peer counts. Outstanding calls show
 * its length at once, but they are a queue only if the peer's latency has grown too. */
static bool is_needed(const struct adaptive_record *failing, const struct endpoint_block *peer)
{
    const struct adaptive_record *r = &peer->adaptive;
    float usual_ms = RELAXED_GET(r->usual_ms), limit_ms = bearable_ms(failing, r);
    float expected_ms = RELAXED_GET(r->turn_ms) * (float)(RELAXED_GET(peer->active) + 1);

    return usual_ms > 0 && expected_ms > limit_ms &&
           RELAXED_GET(r->median_ms) > usual_ms + (limit_ms - usual_ms) * QUEUE_GROWTH;
}

/* Return a peer in place of an endpoint that fails, unless the peer is overloaded. */
static size_t replace_failing(struct cluster_view *v, size_t chosen, uint64_t *rng,
                              const struct balance_tried *tried)
{
    const struct endpoint_block *b = v->blocks[chosen];
    size_t peer = find_peer(v, chosen, rng, tried);

    if (peer != BALANCE_NONE && RELAXED_GET(v->blocks[peer]->adaptive.needs_review)) {
        review(v);
        peer = is_failing(b, v->now_ms) ? find_peer(v, chosen, rng, tried) : BALANCE_NONE;
    }
    return peer == BALANCE_NONE || is_needed(&b->adaptive, v->blocks[peer]) ? chosen : peer;
}

/* May `peer` take a call in place of the slow endpoint? Where their loads differ much, the load
 * decides, and a peer with a late call may be occupied by it. The share of an endpoint that warms
 * up is left to its weight. */
static bool may_relieve(const struct cluster_view *v, size_t peer, size_t slow,
                        const struct balance_tried *tried)
{
    const struct endpoint_block *b = v->blocks[peer];

    return !endpoint_reported(b, CAUSE_FAILING | CAUSE_SLOW, v->now_ms) &&
           balance_may_take(v, peer, tried) &&
           v->set->endpoints[peer].share == v->set->endpoints[slow].share &&
           RELAXED_GET(b->active) <= RELAXED_GET(v->blocks[slow]->active) + SLOW_LOAD &&
           RELAXED_GET(b->adaptive.awaited_since_ms) == 0 && !balance_is_warming(v, peer);
}

/* Does the slow endpoint keep this call? Counting spreads its calls more evenly than chance. */
static bool keeps_call(struct adaptive_record *r)
{
    float credit = RELAXED_GET(r->credit) + RELAXED_GET(r->kept);

    RELAXED_SET(r->credit, credit >= 1 ? credit - 1 : credit);
    return credit >= 1;
}

static size_t choose(struct cluster_view *v, const struct cluster *c, uint64_t *rng,
                     const struct balance_tried *tried, bool *is_trial)
{
    struct endpoint_block *b;
    size_t chosen, loser;

    *is_trial = false;
    find_late_calls(v);
    chosen = balance_pick_of_two(v, rng, tried, &loser);
    if (chosen == BALANCE_NONE)
        return chosen;
    b = v->blocks[chosen];
    if (RELAXED_GET(b->adaptive.needs_review) || v->now_ms - v->reviewed_ms >= REVIEW_MS)
        review(v);
    /* A call that has failed once is not risked again. */
    if (endpoint_reported(b, CAUSE_FAILING | CAUSE_MARKED, v->now_ms) || is_silent(b, v->now_ms))
        *is_trial = (!tried || tried->count == 0) && take_trial(v, c, b, rng);
    if (*is_trial)
        return chosen;
    if (is_failing(b, v->now_ms))
        chosen = replace_failing(v, chosen, rng, tried);
    b = v->blocks[chosen];
    if (endpoint_causes(b, CAUSE_FAILING | CAUSE_SLOW, v->now_ms) != CAUSE_SLOW ||
        is_silent(b, v->now_ms) || loser == BALANCE_NONE)
        return chosen;
    return may_relieve(v, loser, chosen, tried) && !keeps_call(&b->adaptive) ? loser : chosen;
}

/* Outlier detection does not count calls that the caller gives up, and it can leave an endpoint
 * without peers, by ejections or priorities. So one that hangs gets this call as a trial, and is
 * then used last for a while. */
static void set_aside_if_hanging(struct cluster_view *v, struct endpoint_block *b)
{
    if (RELAXED_GET(b->adaptive.given_up) < HANGING_CALLS ||
        endpoint_reported(b, CAUSE_HANGING, v->now_ms))
        return;
    endpoint_report(b, CAUSE_HANGING, v->now_ms + HANGING_MS);
    endpoint_uses_invalidate(v);
}

size_t adaptive_pick(struct cluster_view *v, const struct cluster *c, uint64_t *rng,
                     const struct balance_tried *tried, bool *is_trial)
{
    size_t chosen = choose(v, c, rng, tried, is_trial);

    if (chosen != BALANCE_NONE && c->outlier.is_on)
        set_aside_if_hanging(v, v->blocks[chosen]);
    return chosen;
}
