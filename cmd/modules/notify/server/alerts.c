#include "cmd/modules/notify/server/alerts.h"

#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"

#define DECAY             10 /* a cause that is rarer than a tenth of the time never fires */
#define DOUBLINGS         3u /* of the time for which a cause that keeps returning must be gone */
#define REMEMBERED_WAITS  12 /* a cause that returns within so many waits is a relapse */
#define FINGERPRINT_BYTES 8u

static void drop(struct alerts *all, struct str key)
{
    struct alert *x = map_del(&all->by_key, key);

    for (size_t i = 0; i < FACTS; i++)
        str_free(x->facts[i]);
    str_free(x->fingerprint);
    str_free(x->group);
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

/* ---- following the causes ---- */

/* Is it a control character, a line separator, or one that changes the direction of writing? */
static bool is_control(struct str c)
{
    const unsigned char *b = (const unsigned char *)c.p;

    if (c.n == 3 && b[0] == 0xe2)
        return (b[1] == 0x80 && b[2] >= 0xa8 && b[2] <= 0xae) ||
               (b[1] == 0x81 && b[2] >= 0xa6 && b[2] <= 0xa9);
    return b[0] < ' ' || b[0] == 0x7f || (c.n == 2 && b[0] == 0xc2 && b[1] < 0xa0);
}

static void set_fact(struct alert *x, size_t fact, struct str text)
{
    struct buf line;

    buf_init(&line, ALERT_TEXT_MAX + 8);
    while (text.n > 0 && line.n < ALERT_TEXT_MAX) {
        const struct str c = str_sub(text, 0, str_utf8(text));

        buf_add(&line, c.n == 0 || is_control(c) ? STR("?") : c);
        text = str_sub(text, MAX(c.n, 1), text.n);
    }
    buf_adds(&line, text.n > 0 ? "..." : "");
    str_replace(&x->facts[fact], buf_str(&line));
    buf_done(&line);
}

static void see(struct alert *x, const struct cause *c, const struct alerts_round *r)
{
    const bool begins = !x->due && x->lasted_ms == 0;
    const bool may_change = !x->told || (x->told == ALERT_WARNING && c->is_critical);

    if (x->is_seen)
        return;
    x->is_seen = true;
    if (c->is_victim) {
        x->lasted_ms = x->critical_ms = 0;
        return;
    }
    if (begins) {
        x->since_ms = c->since_ms ? c->since_ms : r->wall_ms;
        set_fact(x, FACT_REVISION, r->revision);
    }
    for (size_t i = 0; i < FACTS && may_change && !x->sending; i++) {
        if (i != FACT_REVISION || c->facts[i].n > 0)
            set_fact(x, i, c->facts[i]);
    }
    x->lasted_ms += begins ? 1 + r->elapsed_ms / 2 : r->elapsed_ms;
    x->critical_ms += c->is_critical ? r->elapsed_ms : 0;
    if (c->is_critical && x->critical_ms >= MIN(r->wait_ms, ALERT_URGENT_MS))
        x->due = ALERT_CRITICAL;
    else if (!x->due && !c->is_critical && x->lasted_ms >= r->wait_ms)
        x->due = ALERT_WARNING;
}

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

static struct alert *add(struct alerts *all, struct str key, struct str fingerprint)
{
    struct alert *x = MEM_NEW(struct alert);

    x->fingerprint = str_copy(fingerprint);
    map_put(&all->by_key, key, x);
    return x;
}

/* A digest, so that keys are short and plain. */
static struct str key_of(const struct cause *c, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(c->key, hash);
    return arena_hex(a, hash, FINGERPRINT_BYTES);
}

/* Give the causes that have no alert one. If a cause with the same subject has vanished in this
 * very round, only its wording has changed. */
static void see_new(struct alerts *all, const struct cause *c, const struct alerts_round *r,
                    struct arena *a)
{
    struct map vanished = {0}, counts = {0};
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (x->is_seen || x->due)
            (void)count_alike(&counts, x->facts[FACT_CODE]);
        if (!x->is_seen && x->absent_ms == 0)
            map_put(&vanished, subject_of(x->facts, a), arena_copy(a, e->key.p, e->key.n + 1));
    }
    for (all->left_out = 0; c; c = c->next) {
        const struct str key = key_of(c, a);
        const char *former;
        struct alert *x;

        if (c->is_victim || map_get(&all->by_key, key))
            continue;
        former = map_del(&vanished, subject_of(c->facts, a));
        x = former ? map_del(&all->by_key, str_from(former)) : NULL;
        if (x)
            map_put(&all->by_key, key, x);
        else if (!r->takes_new)
            continue;
        else if (count_alike(&counts, c->facts[FACT_CODE]) <= ALERTS_ALIKE_MAX &&
                 all->by_key.count < ALERTS_MAX)
            x = add(all, key, key);
        if (x)
            see(x, c, r);
        else
            all->left_out++;
    }
    map_done(&counts);
    map_done(&vanished);
}

/* Note that the cause is absent. Returns false if the alert is no longer needed. */
static bool miss(struct alert *x, const struct alerts_round *r)
{
    x->absent_ms += MAX(r->elapsed_ms, 1);
    x->lasted_ms = MAX(x->lasted_ms - r->elapsed_ms / DECAY, 0);
    x->critical_ms = MAX(x->critical_ms - r->elapsed_ms / DECAY, 0);
    if (x->due || x->sending)
        return x->absent_ms < ALERT_RETRY_MS;
    if (x->absent_ms >= r->wait_ms)
        x->lasted_ms = x->critical_ms = 0;
    return x->lasted_ms > 0 || (x->relapses > 0 && x->absent_ms < REMEMBERED_WAITS * r->wait_ms);
}

void alerts_observe(struct alerts *all, const struct causes *causes,
                    const struct alerts_round *round)
{
    const struct map_entry *e;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        ((struct alert *)e->value)->is_seen = false;
    for (const struct cause *c = causes->first; c; c = c->next) {
        struct alert *x = map_get(&all->by_key, key_of(c, &a));

        if (x)
            see(x, c, round);
    }
    see_new(all, causes->first, round, &a);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        struct alert *x = e->value;

        if (x->is_seen || (x->due && map_get(&causes->silent_hosts, x->facts[FACT_HOST]))) {
            x->absent_ms = 0;
            x->until_ms = round->wall_ms;
        } else if (!miss(x, round)) {
            drop(all, e->key);
        }
    }
    arena_done(&a);
}

/* ---- messages ---- */

static int64_t quiet_ms(const struct alert *x, int64_t wait_ms)
{
    return wait_ms * (1 << MIN(x->relapses, DOUBLINGS));
}

static bool has_ended(const struct alert *x, int64_t quiet)
{
    return x->due && x->absent_ms >= quiet;
}

/* Return an alert that needs a message, if possible one that fires; or NULL. */
static const struct alert *find_news(const struct alerts *all, int64_t wait_ms)
{
    const struct alert *ended = NULL;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (has_ended(x, quiet_ms(x, wait_ms)))
            ended = ended ? ended : x;
        else if (x->due > x->told)
            return x;
    }
    return ended;
}

/* One fault often shows as several causes, which begin and end at about the same time. So those
 * that are nearly due go along. */
static enum alert_state news_of(const struct alert *x, bool resolves, int64_t wait_ms)
{
    if (resolves)
        return has_ended(x, quiet_ms(x, wait_ms) / 2) ? ALERT_RESOLVED : ALERT_PENDING;
    if (x->due > x->told && !has_ended(x, quiet_ms(x, wait_ms)))
        return x->due;
    if (!x->due && x->is_seen && x->lasted_ms >= MIN(wait_ms, ALERT_URGENT_MS) / 4)
        return x->critical_ms > 0 ? ALERT_CRITICAL : ALERT_WARNING;
    return ALERT_PENDING;
}

bool alerts_choose(struct alerts *all, int64_t wait_ms)
{
    const struct alert *first = find_news(all, wait_ms);
    const struct map_entry *e;

    if (!first)
        return false;
    str_replace(&all->group, first->told ? first->group : first->fingerprint);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        struct alert *x = e->value;

        if (!x->told)
            str_replace(&x->group, all->group);
        if (str_eq(x->group, all->group))
            x->sending = news_of(x, has_ended(first, quiet_ms(first, wait_ms)), wait_ms);
    }
    return true;
}

void alerts_end_message(struct alerts *all, bool is_delivered)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        struct alert *x = e->value;

        if (is_delivered && x->sending == ALERT_RESOLVED) {
            x->due = x->told = ALERT_PENDING;
            x->lasted_ms = x->critical_ms = 0;
            x->relapses++;
        } else if (is_delivered && x->sending) {
            x->told = x->sending;
            x->due = MAX(x->due, x->told);
            x->is_stored = false;
        }
        x->sending = ALERT_PENDING;
    }
}

/* ---- the store ---- */

void alerts_encode(const struct alerts *all, struct json_writer *w)
{
    const struct map_entry *e;

    json_array(w, NULL);
    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (!x->told)
            continue;
        json_object(w, NULL);
        json_str(w, "key", e->key);
        json_str(w, "fingerprint", x->fingerprint);
        json_str(w, "group", x->group);
        json_int(w, "since_ms", x->since_ms);
        json_int(w, "until_ms", x->until_ms);
        json_bool(w, "critical", x->told == ALERT_CRITICAL);
        for (size_t k = 0; k < FACTS; k++)
            json_str_if(w, fact_names[k], x->facts[k]);
        json_end(w);
    }
    json_end(w);
}

void alerts_decode(struct alerts *all, const struct node *list)
{
    for (const struct node *n = list->first; n && all->by_key.count < ALERTS_MAX; n = n->next) {
        struct alert *x;

        if (map_get(&all->by_key, node_text(n, "key")))
            continue;
        x = add(all, node_text(n, "key"), node_text(n, "fingerprint"));
        x->group = str_copy(node_text(n, "group"));
        x->since_ms = (int64_t)node_uint(n, "since_ms");
        x->until_ms = (int64_t)node_uint(n, "until_ms");
        x->due = x->told = node_is_true(n, "critical") ? ALERT_CRITICAL : ALERT_WARNING;
        x->is_stored = true;
        for (size_t k = 0; k < FACTS; k++)
            set_fact(x, k, node_text(n, fact_names[k]));
    }
}

void alerts_mark_stored(struct alerts *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        ((struct alert *)e->value)->is_stored = true;
}

void alerts_hand_over(struct alerts *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_key, &i));) {
        const struct alert *x = e->value;

        if (!x->told || x->is_stored)
            drop(all, e->key);
    }
}
