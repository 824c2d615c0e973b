#include "cmd/modules/notify/server/alerts.h"

#include "cmd/common/tell.h"
#include "mesh/base/mem.h"

#define URGENT_MS        60000 /* the longest wait of a critical cause */
#define DECAY            10    /* a cause that is rarer than a tenth of the time is never due */
#define DOUBLINGS        3u    /* of the time for which a cause that keeps returning must be gone */
#define REMEMBERED_WAITS 12    /* a cause that returns within so many waits is a relapse */

static void drop(struct alerts *all, struct str key)
{
    struct alert *x = map_del(&all->by_key, key);

    for (size_t i = 0; i < FACTS; i++)
        str_free(x->facts[i]);
    mem_free(x);
}

void alerts_done(struct alerts *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        drop(all, e->key);
    map_done(&all->by_key);
    str_free(all->group);
    *all = (struct alerts){0};
}

static void set_fact(struct alert *x, size_t fact, struct str text)
{
    struct buf line;

    buf_init(&line, SIZE_MAX);
    tell_escape(&line, text);
    str_replace(&x->facts[fact], str_sub(buf_str(&line), 0, ALERT_TEXT_MAX));
    buf_done(&line);
}

/* ---- following the causes ---- */

static struct str subject_of(const struct str facts[FACTS], struct arena *a)
{
    return arena_printf(a, "%.*s %.*s %.*s %.*s", STR_ARG(facts[FACT_CODE]),
                        STR_ARG(facts[FACT_HOST]), STR_ARG(facts[FACT_ZONE]),
                        STR_ARG(facts[FACT_SERVICE]));
}

static size_t count_alike(struct map *counts, struct str code)
{
    const uintptr_t count = (uintptr_t)map_get(counts, code) + 1;

    map_put(counts, code, (void *)count);
    return count;
}

/* Give the causes that have no alert one. If a cause with the same subject has vanished in this
 * very round, only its wording has changed. */
static void add_new(struct alerts *all, const struct causes *causes, bool may_add, struct arena *a)
{
    struct map vanished = {0}, counts = {0};
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (map_get(&causes->by_key, e->key))
            (void)count_alike(&counts, x->facts[FACT_CODE]);
        else if (x->absent_ms == 0)
            map_put(&vanished, subject_of(x->facts, a), arena_copy(a, e->key.p, e->key.n + 1));
    }
    all->left_out = 0;
    for (size_t i = 0; (e = map_each(&causes->by_key, &i));) {
        const struct cause *c = e->value;
        const char *former;

        if (map_get(&all->by_key, e->key))
            continue;
        former = map_del(&vanished, subject_of(c->facts, a));
        if (former)
            map_put(&all->by_key, e->key, map_del(&all->by_key, str_from(former)));
        else if (may_add && count_alike(&counts, c->facts[FACT_CODE]) <= ALERTS_ALIKE_MAX &&
                 all->by_key.count < ALERTS_MAX)
            map_put(&all->by_key, e->key, MEM_NEW(struct alert));
        else if (may_add)
            all->left_out++;
    }
    map_done(&counts);
    map_done(&vanished);
}

/* An incident is still listed for a while after its last bad call, and that time does not count.
 * Receivers know an alert by its labels. So once it is due, it changes only to become critical. */
static void see(struct alert *x, const struct cause *c, const struct alerts_round *r)
{
    const bool is_critical = facts_are_critical(c->facts);
    const struct str until = c->facts[FACT_UNTIL];

    x->quiet_ms = (x->absent_ms ? 0 : x->quiet_ms) + r->elapsed_ms;
    x->absent_ms = 0;
    if (until.n == 0 || !str_eq(until, x->facts[FACT_UNTIL])) {
        x->lasted_ms += x->quiet_ms;
        x->quiet_ms = 0;
    }
    set_fact(x, FACT_UNTIL, until.n > 0 ? until : r->time);
    if (x->news || (x->state != ALERT_PENDING && (!is_critical || facts_are_critical(x->facts))))
        return;
    for (size_t i = 0; i < FACT_UNTIL; i++) {
        if (i < FACT_REVISION || c->facts[i].n > 0)
            set_fact(x, i, c->facts[i]);
    }
    if (x->state != ALERT_PENDING ||
        x->lasted_ms >= MIN(r->wait_ms, is_critical ? URGENT_MS : INT64_MAX))
        x->state = ALERT_DUE;
}

/* Note that the cause is absent. Returns false if the alert is no longer needed. */
static bool miss(struct alert *x, const struct alerts_round *r)
{
    x->absent_ms += r->elapsed_ms;
    x->lasted_ms = x->absent_ms < r->wait_ms ? MAX(x->lasted_ms - r->elapsed_ms / DECAY, 0) : 0;
    if (x->state != ALERT_PENDING || x->news)
        return x->absent_ms < ALERT_RETRY_MS;
    return x->lasted_ms > 0 || (x->relapses > 0 && x->absent_ms < REMEMBERED_WAITS * r->wait_ms);
}

void alerts_observe(struct alerts *all, const struct causes *causes, const struct alerts_round *r)
{
    const struct map_entry *e;
    struct arena a;

    arena_init(&a);
    add_new(all, causes, !r->is_replaced, &a);
    arena_done(&a);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct cause *c = map_get(&causes->by_key, e->key);
        struct alert *x = e->value;
        bool is_needed = true;

        if (c && x->state == ALERT_PENDING && x->lasted_ms == 0) {
            set_fact(x, FACT_FINGERPRINT, e->key);
            set_fact(x, FACT_SINCE, r->time);
            set_fact(x, FACT_REVISION, causes->revision);
        }
        if (c)
            see(x, c, r);
        else if (x->state == ALERT_PENDING || (!map_get(&causes->undecided, e->key) &&
                                               !map_get(&causes->undecided, x->facts[FACT_HOST])))
            is_needed = miss(x, r);
        if (!is_needed || (r->is_replaced && (x->facts[FACT_GROUP].n == 0 || x->is_stored)))
            drop(all, e->key);
    }
}

/* ---- messages ---- */

static enum alert_news news_of(const struct alert *x, int64_t wait_ms)
{
    if (x->state != ALERT_PENDING && x->absent_ms >= wait_ms * (1 << MIN(x->relapses, DOUBLINGS)))
        return NEWS_ENDED;
    return x->state == ALERT_DUE ? NEWS_BEGAN : NEWS_NONE;
}

/* One fault often shows as several causes, which begin and end at about the same time. So those
 * that nearly have the same news go along. */
static bool goes_along(const struct alert *x, enum alert_news news, int64_t wait_ms)
{
    if (news == NEWS_ENDED)
        return news_of(x, wait_ms / 2) == NEWS_ENDED;
    if (x->state == ALERT_PENDING)
        return x->absent_ms == 0 && x->lasted_ms >= MIN(wait_ms, URGENT_MS) / 4;
    return news_of(x, wait_ms) == NEWS_BEGAN;
}

bool alerts_choose(struct alerts *all, int64_t wait_ms)
{
    enum alert_news news = NEWS_NONE;
    const struct map_entry *e;

    /* A beginning is more urgent than an end. */
    for (size_t i = 0; news != NEWS_BEGAN && (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (news_of(x, wait_ms)) {
            news = news_of(x, wait_ms);
            str_replace(&all->group, x->facts[FACT_GROUP].n > 0 ? x->facts[FACT_GROUP] : e->key);
        }
    }
    for (size_t i = 0; news && (e = map_each(&all->by_key, &i));) {
        struct alert *x = e->value;

        if ((x->facts[FACT_GROUP].n == 0 || str_eq(x->facts[FACT_GROUP], all->group)) &&
            goes_along(x, news, wait_ms))
            x->news = news;
    }
    return news != NEWS_NONE;
}

void alerts_end_message(struct alerts *all, bool is_delivered)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        struct alert *x = e->value;

        if (is_delivered && x->news == NEWS_BEGAN) {
            x->state = ALERT_TOLD;
            x->is_stored = false;
            set_fact(x, FACT_GROUP, all->group);
        } else if (is_delivered && x->news == NEWS_ENDED) {
            x->state = ALERT_PENDING;
            x->lasted_ms = 0;
            x->relapses++;
            set_fact(x, FACT_GROUP, STR_NONE);
        }
        x->news = NEWS_NONE;
    }
}

/* ---- the store ---- */

void alerts_encode(const struct alerts *all, struct json_writer *w)
{
    const struct map_entry *e;

    json_object(w, NULL);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (x->state != ALERT_TOLD)
            continue;
        json_object(w, str_cstr(e->key));
        for (size_t k = 0; k < FACTS; k++)
            json_str_if(w, fact_names[k], x->facts[k]);
        json_end(w);
    }
    json_end(w);
}

void alerts_decode(struct alerts *all, const struct node *stored)
{
    for (const struct node *n = stored->first; n && all->by_key.count < ALERTS_MAX; n = n->next) {
        struct alert *x = map_get(&all->by_key, n->key);

        if (!x) {
            x = MEM_NEW(struct alert);
            x->state = ALERT_TOLD;
            for (size_t k = 0; k < FACTS; k++)
                set_fact(x, k, node_text(n, fact_names[k]));
            map_put(&all->by_key, n->key, x);
        }
        x->is_stored = true;
    }
}
