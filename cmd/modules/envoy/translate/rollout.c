#include "cmd/modules/envoy/translate/rollout.h"

#include "mesh/base/mem.h"

#define REFERRING (BIT(XDS_CLUSTER) | BIT(XDS_LISTENER) | BIT(XDS_ROUTE) | BIT(XDS_FILTER))

/* One call of envoy_rollout_step. */
struct turn {
    struct envoy_rollout *r;
    const struct envoy_config *wanted;
    struct envoy_answers answers;
    int64_t now_ms;
    unsigned changed; /* bits by type */
};

/* ---- offers ---- */

static void note_change(struct turn *t, enum xds_type type, struct envoy_delivery *d)
{
    if (xds_type_has_wildcard(type))
        d = &t->r->whole[type];
    d->is_answered = false;
    d->attempts = 0;
    t->changed |= BIT(type);
}

static void set_text(struct envoy_offer *o, struct buf *text)
{
    struct buf *former = o->text;

    o->text = envoy_encoded_ref(text);
    envoy_encoded_unref(former);
}

static void free_offer(struct envoy_offer *o)
{
    envoy_encoded_unref(o->text);
    str_free(o->delivery.rejection);
    mem_free(o);
}

static void withdraw(struct turn *t, enum xds_type type, const struct map_entry *e)
{
    struct envoy_offer *o = map_del(&t->r->offers[type], e->key);

    note_change(t, type, &o->delivery);
    free_offer(o);
}

static bool is_unwarmed(const struct turn *t, struct str cluster, const struct envoy_offer *o)
{
    const struct buf *text = map_get(&t->wanted->unwarmed, cluster);

    return text && envoy_encoded_same(text, o->text);
}

enum { ADD = 1, REPLACE = 2 };

/* Offer those of `resources` that `how` allows. Returns whether it has added any. */
static bool offer(struct turn *t, enum xds_type type, const struct map *resources, unsigned how)
{
    const struct map_entry *e;
    bool has_added = false;

    for (size_t i = 0; (e = map_each(resources, &i));) {
        struct buf *other = type == XDS_SECRET ? map_get(&t->wanted->respelled, e->key) : NULL;
        struct buf *text = other && t->r->is_respelled ? other : e->value;
        struct envoy_offer *o = map_get(&t->r->offers[type], e->key);

        if (!(how & (o ? REPLACE : ADD)))
            continue;
        if (o && envoy_encoded_same(o->text, text)) {
            set_text(o, text); /* an equal copy would stay in memory, and be compared each time */
            continue;
        }
        if (o && type == XDS_CLUSTER && is_unwarmed(t, e->key, o))
            continue;
        if (!o) {
            o = MEM_NEW(struct envoy_offer);
            map_put(&t->r->offers[type], e->key, o);
            has_added = true;
        }
        set_text(o, text);
        o->names_files = other != NULL;
        note_change(t, type, &o->delivery);
    }
    return has_added;
}

static void mark_unused(struct envoy_rollout *r, enum xds_type type, const struct map *in_use)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&r->offers[type], &i));) {
        struct envoy_offer *o = e->value;

        o->is_unused = !map_get(in_use, e->key);
        if (!o->is_unused)
            o->remove_ms = 0;
    }
}

/* ---- a round ---- */

static void stage_filters(struct envoy_rollout *r, const struct envoy_config *wanted)
{
    const struct map_entry *e;

    envoy_resources_share(&r->staged[XDS_FILTER], &wanted->resources[XDS_FILTER]);
    for (size_t i = 0; (e = map_each(&wanted->idle_filters, &i));)
        map_put(&r->staged_idle, e->key, map_del(&r->staged[XDS_FILTER], e->key));
}

static bool replaces_any(const struct map *offers, const struct map *resources)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(resources, &i));) {
        const struct envoy_offer *o = map_get(offers, e->key);

        if (o && !envoy_encoded_same(o->text, e->value))
            return true;
    }
    return false;
}

static void begin_step(struct turn *t, enum envoy_step step, bool has_to_wait)
{
    struct envoy_rollout *r = t->r;

    r->step = step;
    r->step_end_ms =
        t->now_ms + (has_to_wait && r->has_begun && !t->answers.is_absent ? ENVOY_STEP_MS : 0);
}

static bool has_step_ended(const struct turn *t, enum xds_type awaited)
{
    return t->now_ms >= t->r->step_end_ms || !((t->answers.pending | t->changed) & BIT(awaited));
}

/* Envoy goes on with a cluster while its new version warms, so only new names are waited for. */
static void offer_clusters(struct turn *t)
{
    const struct map *wanted = t->wanted->resources;
    struct envoy_rollout *r = t->r;

    r->is_behind = false;
    for (enum xds_type type = 0; type < XDS_TYPES; type++)
        mark_unused(r, type, &wanted[type]);
    envoy_resources_share(&r->staged[XDS_LISTENER], &wanted[XDS_LISTENER]);
    envoy_resources_share(&r->staged[XDS_ROUTE], &wanted[XDS_ROUTE]);
    stage_filters(r, t->wanted);
    offer(t, XDS_SECRET, &wanted[XDS_SECRET], ADD);
    offer(t, XDS_ENDPOINTS, &wanted[XDS_ENDPOINTS], ADD);
    begin_step(t, ENVOY_STEP_CLUSTERS, offer(t, XDS_CLUSTER, &wanted[XDS_CLUSTER], ADD | REPLACE));
}

static void offer_filters(struct turn *t)
{
    struct envoy_rollout *r = t->r;
    const bool has_changes = replaces_any(&r->offers[XDS_FILTER], &r->staged[XDS_FILTER]);

    offer(t, XDS_FILTER, &r->staged[XDS_FILTER], REPLACE);
    begin_step(t, ENVOY_STEP_FILTERS, has_changes);
}

static void offer_listeners(struct turn *t)
{
    struct envoy_rollout *r = t->r;
    const struct map_entry *e;

    offer(t, XDS_FILTER, &r->staged[XDS_FILTER], ADD);
    offer(t, XDS_FILTER, &r->staged_idle, ADD);
    envoy_resources_done(&r->staged[XDS_FILTER]);
    offer(t, XDS_ROUTE, &r->staged[XDS_ROUTE], ADD);
    offer(t, XDS_LISTENER, &r->staged[XDS_LISTENER], ADD | REPLACE);
    for (size_t i = 0; (e = map_each(&r->offers[XDS_LISTENER], &i));) {
        /* The old routes still ask the listeners of their rate limits. */
        if (((const struct envoy_offer *)e->value)->is_unused &&
            !str_starts(e->key, STR(ENVOY_LIMITER_PREFIX)))
            withdraw(t, XDS_LISTENER, e);
    }
    envoy_resources_done(&r->staged[XDS_LISTENER]);
    begin_step(t, ENVOY_STEP_LISTENERS, t->changed & BIT(XDS_LISTENER));
}

static void offer_routes(struct turn *t)
{
    struct envoy_rollout *r = t->r;

    offer(t, XDS_ROUTE, &r->staged[XDS_ROUTE], REPLACE);
    envoy_resources_done(&r->staged[XDS_ROUTE]);
    begin_step(t, ENVOY_STEP_ROUTES, replaces_any(&r->offers[XDS_FILTER], &r->staged_idle));
}

static void offer_idle_filters(struct turn *t)
{
    struct envoy_rollout *r = t->r;

    offer(t, XDS_FILTER, &r->staged_idle, REPLACE);
    envoy_resources_done(&r->staged_idle);
    r->step = ENVOY_STEP_NONE;
    r->has_begun = true;
}

/* Returns false if there is nothing to do now. */
static bool advance(struct turn *t)
{
    const struct envoy_rollout *r = t->r;

    if (r->step == ENVOY_STEP_NONE && r->is_behind)
        offer_clusters(t);
    else if (r->step == ENVOY_STEP_CLUSTERS && has_step_ended(t, XDS_CLUSTER))
        offer_filters(t);
    else if (r->step == ENVOY_STEP_FILTERS && has_step_ended(t, XDS_FILTER))
        offer_listeners(t);
    else if (r->step == ENVOY_STEP_LISTENERS && has_step_ended(t, XDS_LISTENER))
        offer_routes(t);
    else if (r->step == ENVOY_STEP_ROUTES && has_step_ended(t, XDS_ROUTE))
        offer_idle_filters(t);
    else
        return false;
    return true;
}

/* ---- by the clock ---- */

static void call_again_at(struct envoy_rollout *r, int64_t at_ms)
{
    if (at_ms && (!r->next_ms || at_ms < r->next_ms))
        r->next_ms = at_ms;
}

/* In place of a resource that it refuses, Envoy keeps one that may refer to the unused ones. Those
 * then stay, up to a number. */
static void remove_unused(struct turn *t, enum xds_type type, bool is_settled)
{
    const struct map *offers = &t->r->offers[type];
    const bool is_crowded = offers->count > t->wanted->resources[type].count + XDS_NAMES_MAX;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(offers, &i));) {
        struct envoy_offer *o = e->value;

        if (o->is_unused && !o->remove_ms && (is_settled || is_crowded))
            o->remove_ms = t->now_ms + ENVOY_UNUSED_MS;
        if (o->remove_ms && o->remove_ms <= t->now_ms)
            withdraw(t, type, e);
        else
            call_again_at(t->r, o->remove_ms);
    }
}

/* Envoy notices only a file that is moved into place, and does not try again after a failure. But
 * it reads the files of a secret that has changed, so their names alternate between two spellings.
 */
static bool respell(struct turn *t)
{
    struct envoy_rollout *r = t->r;
    const bool is_due = r->reread_ms && r->reread_ms <= t->now_ms;

    r->is_respelled ^= is_due;
    if (t->wanted->respelled.count == 0)
        r->reread_ms = 0;
    else if (is_due || !r->reread_ms)
        r->reread_ms = t->now_ms + ENVOY_REREAD_MS;
    return is_due;
}

static void limit_start(struct turn *t)
{
    struct envoy_rollout *r = t->r;

    if (!t->answers.is_starting)
        r->start_end_ms = 0;
    else if (!r->start_end_ms)
        r->start_end_ms = t->now_ms + ENVOY_START_MS;
    if (r->start_end_ms > t->now_ms)
        call_again_at(r, r->start_end_ms);
    else if (r->start_end_ms)
        offer(t, XDS_CLUSTER, &t->wanted->unwarmed, REPLACE);
}

unsigned envoy_rollout_step(struct envoy_rollout *r, const struct envoy_config *wanted, bool is_new,
                            struct envoy_answers answers, int64_t now_ms)
{
    struct turn t = {.r = r, .wanted = wanted, .answers = answers, .now_ms = now_ms};
    bool is_settled;

    r->is_behind |= is_new;
    if (respell(&t) || is_new) {
        offer(&t, XDS_SECRET, &wanted->resources[XDS_SECRET], REPLACE);
        offer(&t, XDS_ENDPOINTS, &wanted->resources[XDS_ENDPOINTS], REPLACE);
    }
    while (advance(&t))
        continue;
    is_settled =
        answers.is_absent || (r->step == ENVOY_STEP_NONE &&
                              !((answers.pending | answers.refused | t.changed) & REFERRING));
    r->next_ms = r->reread_ms;
    call_again_at(r, r->step == ENVOY_STEP_NONE ? 0 : r->step_end_ms);
    limit_start(&t);
    for (enum xds_type type = 0; type < XDS_TYPES; type++)
        remove_unused(&t, type, is_settled);
    return t.changed;
}

bool envoy_rollout_is_complete(const struct envoy_rollout *r)
{
    return r->has_begun && r->step == ENVOY_STEP_NONE;
}

void envoy_rollout_done(struct envoy_rollout *r)
{
    const struct map_entry *e;

    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        for (size_t i = 0; (e = map_each(&r->offers[type], &i));)
            free_offer(e->value);
        map_done(&r->offers[type]);
        str_free(r->whole[type].rejection);
        envoy_resources_done(&r->staged[type]);
    }
    envoy_resources_done(&r->staged_idle);
    *r = (struct envoy_rollout){0};
}
