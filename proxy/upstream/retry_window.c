#include "proxy/upstream/retry_window.h"

#include "mesh/snapshot/snapshot.h"
#include "proxy/worker/gcra.h"

#define SHARE_ALL         1000000u
#define DEFAULT_SHARE     100000u
#define DEFAULT_WINDOW_MS 10000
#define RESERVE           10u
#define RESERVE_REFILL_NS 3000000000

void retry_window_init(struct retry_window *w)
{
    *w = (struct retry_window){0};
    pthread_mutex_init(&w->lock, NULL);
}

void retry_window_done(struct retry_window *w)
{
    pthread_mutex_destroy(&w->lock);
}

static bool is_default(const struct cluster *c)
{
    return !c->limits.has_retry_budget;
}

bool retry_window_applies(const struct cluster *c)
{
    return is_default(c) ? c->kind != CLUSTER_LOCAL : c->limits.retry_window_ms > 0;
}

static struct retry_slot *slot_at(struct retry_window *w, int64_t number)
{
    return &w->slots[number % RETRY_WINDOW_SLOTS];
}

static int64_t slot_ms_of(const struct cluster *c)
{
    int64_t window_ms = is_default(c) ? DEFAULT_WINDOW_MS : c->limits.retry_window_ms;

    return MAX(window_ms / RETRY_WINDOW_SLOTS, (int64_t)1);
}

/* Under the lock: file the requests that have begun, and forget the slots that are too old. A new
 * rule may have shortened the window, so that the newest slot would end too late. */
static void advance(struct retry_window *w, const struct cluster *c, int64_t now_ms)
{
    int64_t slot_ms = slot_ms_of(c), ends_ms = MIN(atomic_load(&w->slot_ends_ms), now_ms + slot_ms);
    int64_t passed = now_ms < ends_ms ? 0 : (now_ms - ends_ms) / slot_ms + 1;

    if (w->newest == 0)
        gcra_init(&w->reserve, now_ms);
    slot_at(w, w->newest)->requests += atomic_exchange(&w->begun, 0);
    for (int64_t i = 0; i < MIN(passed, (int64_t)RETRY_WINDOW_SLOTS); i++)
        *slot_at(w, ++w->newest) = (struct retry_slot){0};
    atomic_store(&w->slot_ends_ms, ends_ms + passed * slot_ms);
}

void retry_window_count(struct retry_window *w, const struct cluster *c, int64_t now_ms)
{
    if (now_ms >= atomic_load_explicit(&w->slot_ends_ms, memory_order_relaxed)) {
        pthread_mutex_lock(&w->lock);
        advance(w, c, now_ms);
        pthread_mutex_unlock(&w->lock);
    }
    atomic_fetch_add_explicit(&w->begun, 1, memory_order_relaxed);
}

static bool has_room(const struct retry_window *w, const struct cluster *c)
{
    uint64_t requests = 0, retries = 0;

    for (size_t i = 0; i < RETRY_WINDOW_SLOTS; i++) {
        requests += w->slots[i].requests;
        retries += w->slots[i].retries;
    }
    if (is_default(c))
        return retries < requests * DEFAULT_SHARE / SHARE_ALL;
    return retries < MAX(requests * c->limits.retry_share / SHARE_ALL, (uint64_t)c->limits.retries);
}

static struct gcra_rule reserve_rule(void)
{
    return gcra_rule_of(1, RESERVE_REFILL_NS, RESERVE);
}

bool retry_window_take(struct retry_window *w, const struct cluster *c, bool may_use_reserve,
                       int64_t now_ms, struct retry_ticket *out)
{
    const struct gcra_rule rule = reserve_rule();
    bool is_in_share, is_allowed;

    pthread_mutex_lock(&w->lock);
    advance(w, c, now_ms);
    is_in_share = has_room(w, c);
    is_allowed = is_in_share || (is_default(c) && may_use_reserve &&
                                 gcra_take(&w->reserve, &rule, now_ms).allowed);
    if (is_allowed) {
        slot_at(w, w->newest)->retries++;
        *out = (struct retry_ticket){is_default(c) ? w->newest : 0, !is_in_share};
    }
    pthread_mutex_unlock(&w->lock);
    return is_allowed;
}

void retry_window_return(struct retry_window *w, const struct retry_ticket *t)
{
    const struct gcra_rule rule = reserve_rule();

    if (t->slot == 0)
        return;
    pthread_mutex_lock(&w->lock);
    if (w->newest - t->slot < RETRY_WINDOW_SLOTS)
        slot_at(w, t->slot)->retries--;
    if (t->is_from_reserve)
        gcra_give_back(&w->reserve, &rule);
    pthread_mutex_unlock(&w->lock);
}
