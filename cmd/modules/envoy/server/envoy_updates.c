/* The delivery of an Envoy's configuration: its answers, by stream or by poll, drive the steps of
 * cmd/modules/envoy/translate/rollout.h. */
#include "cmd/modules/envoy/server/envoy_parts.h"
#include "cmd/modules/xds/xds_server.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/mem.h"

#define COMPARED_BYTES 200u /* of a path, since a rejection is shortened */
#define REBIND_MS      2000

/* ---- answers ---- */

static void add_delivery(struct xds_state *state, enum xds_type type,
                         const struct envoy_delivery *d, unsigned *unpolled)
{
    if (!d->is_answered)
        *(d->is_polled ? &state->pending : unpolled) |= BIT(type);
    if (d->rejection.n)
        state->rejections[type] = d->rejection;
}

static struct xds_state state_of_polls(const struct envoy *e)
{
    const struct envoy_rollout *r = &e->rollout;
    struct xds_state state = {.is_starting = e->is_starting};
    const struct map_entry *one;
    unsigned unpolled = 0;

    for (enum xds_type type = 0; type < XDS_TYPES; type++) {
        if (xds_type_has_wildcard(type)) {
            add_delivery(&state, type, &r->whole[type], &state.pending);
            continue;
        }
        for (size_t i = 0; (one = map_each(&r->offers[type], &i));) {
            const struct envoy_offer *o = one->value;

            if (!o->is_unused && !o->names_files)
                add_delivery(&state, type, &o->delivery, &unpolled);
        }
    }
    /* Envoy does not ask for what a refused resource refers to. */
    if (!state.rejections[XDS_LISTENER].n && !state.rejections[XDS_CLUSTER].n)
        state.pending |= unpolled;
    /* It names the version of a cluster before that has endpoints. */
    if (!state.rejections[XDS_CLUSTER].n && unpolled & BIT(XDS_ENDPOINTS))
        state.pending |= BIT(XDS_CLUSTER);
    return state;
}

struct xds_state envoy_answers(const struct envoy *e)
{
    if (e->source.api == ENVOY_FILES)
        return (struct xds_state){.pending = e->is_changed ? XDS_ALL_TYPES : 0};
    return e->source.api == ENVOY_REST ? state_of_polls(e) : xds_server_state(e->streams);
}

static bool has_answered_all(const struct envoy *e)
{
    return !envoy_answers(e).pending && envoy_rollout_is_complete(&e->rollout);
}

bool envoy_is_delivered(const struct envoy *e)
{
    return has_answered_all(e) && !e->config.has_due_drain;
}

bool envoy_may_drain(const struct envoy *e)
{
    const int64_t now_ms = loop_now_ms(e->server->loop);

    return e->config.has_due_drain &&
           (now_ms >= e->drain_by_ms || (now_ms >= e->drain_from_ms && has_answered_all(e)));
}

struct str envoy_rejection(const struct envoy *e, enum xds_type type, struct str name)
{
    const struct envoy_offer *o = map_get(&e->rollout.offers[type], name);

    if (e->source.api < ENVOY_REST)
        return xds_server_rejection(e->streams, type, name);
    return o ? o->delivery.rejection : STR_NONE;
}

/* ---- steps ---- */

/* A log file that Envoy cannot open would cost all listeners. A poll gives no reason, so then every
 * file is under suspicion. */
static void avoid_log_files(struct envoy *e, struct str rejection)
{
    const struct map_entry *one;
    size_t at;

    for (size_t i = 0; rejection.n && (one = map_each(&e->config.log_files, &i));) {
        const struct str path = str_sub(one->key, 0, COMPARED_BYTES);

        if ((e->source.api == ENVOY_REST || str_find(rejection, path, &at)) &&
            !map_put(&e->refused_logs, one->key, e))
            envoy_reconfigure_soon(e);
    }
}

static bool has_logs(enum xds_type type, struct str name)
{
    return type == XDS_FILTER && str_ends(name, STR(ENVOY_PROXY_SUFFIX));
}

static void avoid_log_files_of_filters(struct envoy *e)
{
    const struct map_entry *one;

    for (size_t i = 0; (one = map_each(&e->rollout.offers[XDS_FILTER], &i));) {
        const struct envoy_offer *o = one->value;

        if (has_logs(XDS_FILTER, one->key) &&
            (e->source.api != ENVOY_REST || o->delivery.is_answered))
            avoid_log_files(e, envoy_rejection(e, XDS_FILTER, one->key));
    }
}

/* A table has the policies of its listener, which must not wait for a correction of its routes. */
static void note_refused_routes(struct envoy *e)
{
    const struct map_entry *one;
    struct map refused = {0};
    bool is_same = true;

    for (size_t i = 0; (one = map_each(&e->config.resources[XDS_ROUTE], &i));) {
        if (envoy_rejection(e, XDS_ROUTE, one->key).n == 0)
            continue;
        map_put(&refused, one->key, e);
        is_same &= map_get(&e->refused_routes, one->key) != NULL;
    }
    if (!is_same || refused.count != e->refused_routes.count)
        envoy_reconfigure_soon(e);
    map_done(&e->refused_routes);
    e->refused_routes = refused;
}

/* Envoy binds a port only when it gets the listener. One that polls asks again by itself. */
static void offer_taken_ports(struct envoy *e, struct str rejection)
{
    const int64_t now_ms = loop_now_ms(e->server->loop);
    const bool is_due = e->rebind_ms && e->rebind_ms <= now_ms;

    if (!envoy_taken_port(rejection)) {
        e->rebind_ms = 0;
        return;
    }
    if (is_due)
        xds_server_repeat(e->streams, XDS_LISTENER);
    if (is_due || !e->rebind_ms)
        e->rebind_ms = now_ms + REBIND_MS;
    if (!e->rollout.next_ms || e->rebind_ms < e->rollout.next_ms)
        timer_set(&e->update_timer, e->rebind_ms);
}

void envoy_update(struct envoy *e)
{
    const struct xds_state state = envoy_answers(e);
    struct envoy_answers answers = {.pending = state.pending,
                                    .is_starting = state.is_starting,
                                    .is_absent = e->source.api == ENVOY_FILES};
    unsigned changed;

    if (!e->has_config)
        return;
    for (enum xds_type type = 0; type < XDS_TYPES; type++)
        answers.refused |= state.rejections[type].n ? BIT(type) : 0;
    if (!e->is_changed && !(state.pending & BIT(XDS_LISTENER)) &&
        e->rollout.step != ENVOY_STEP_CLUSTERS && e->rollout.step != ENVOY_STEP_FILTERS)
        avoid_log_files(e, state.rejections[XDS_LISTENER]);
    if (!e->is_changed && state.rejections[XDS_FILTER].n && e->rollout.step != ENVOY_STEP_CLUSTERS)
        avoid_log_files_of_filters(e);
    if (state.rejections[XDS_ROUTE].n || e->refused_routes.count)
        note_refused_routes(e);
    changed = envoy_rollout_step(&e->rollout, &e->config, e->is_changed, answers,
                                 loop_now_ms(e->server->loop));
    if (changed)
        xds_server_invalidate(e->streams, changed);
    e->is_changed = false;
    if (e->rollout.next_ms && !answers.is_absent)
        timer_set(&e->update_timer, e->rollout.next_ms);
    offer_taken_ports(e, xds_server_rejection(e->streams, XDS_LISTENER, STR_NONE));
    if (envoy_may_drain(e))
        envoy_reconfigure_soon(e);
    else if (e->config.has_due_drain)
        timer_set(&e->drain_timer, loop_now_ms(e->server->loop) < e->drain_from_ms
                                       ? e->drain_from_ms
                                       : e->drain_by_ms);
}

/* ---- polls ---- */

static void set_answer(struct envoy *e, struct envoy_delivery *d, struct str rejection)
{
    char *text = session_clean_text(rejection);

    str_free(d->rejection);
    d->rejection = *text ? str_copy(str_from(text)) : STR_NONE;
    d->is_answered = true;
    mem_free(text);
    envoy_update_soon(e);
}

static void set_starting(struct envoy *e, bool is_starting)
{
    if (e->is_starting != is_starting)
        envoy_update_soon(e);
    e->is_starting = is_starting;
}

/* Envoy's polls report no error: it just goes on naming the old version. But it accepts a secret
 * or filter that comes a second time without loading it, so there the first failure counts. */
void envoy_note_poll(struct envoy *e, enum xds_type type, struct str name,
                     const struct envoy_poll_report *report)
{
    struct envoy_offer *o = map_get(&e->rollout.offers[type], name);
    struct envoy_delivery *d = xds_type_has_wildcard(type) ? &e->rollout.whole[type] : &o->delivery;
    const bool names_files = type == XDS_SECRET && o->names_files;
    const bool had_it = d->is_answered && d->rejection.n == 0;

    d->is_polled = true;
    if (type == XDS_LISTENER || (type == XDS_CLUSTER && !report->has_any))
        set_starting(e, type == XDS_CLUSTER);
    if (report->has_it) {
        if (!d->is_answered || (d->rejection.n && !names_files))
            set_answer(e, d, STR_NONE);
        return;
    }
    if (had_it) { /* it was restarted, or has asked another server */
        d->is_answered = false;
        d->attempts = 0;
    }
    if (had_it && type == XDS_LISTENER && !report->has_any)
        envoy_retry_log_files(e);
    if (report->error.n)
        set_answer(e, d, report->error);
    else if ((names_files || has_logs(type, name)) && d->attempts > 0)
        set_answer(e, d, STR("see Envoy's log"));
    else if (type != XDS_SECRET && d->attempts > 1 && !d->is_answered)
        set_answer(e, d, STR("it keeps asking for the new configuration; see Envoy's log"));
    d->attempts += !d->is_answered;
}

void envoy_retry_log_files(struct envoy *e)
{
    if (e->refused_logs.count)
        envoy_reconfigure_soon(e);
    map_done(&e->refused_logs);
}
