#include "cmd/agent/state/uplink.h"
#include "cmd/modules/deploy/agent/deploy_parts.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "proxy/telemetry/calls/call_json.h"

#define ANSWER_MS 5000
#define ACTIVE_MS 1000 /* between reports */
#define QUEUED_MS 500  /* the same for the first in the queue, and as much more for each place */
#define HURRY_MS  200  /* until callers know that the instance is back */
#define SLOW_MS   5000 /* at most, and after a failure */

static void set_turn(struct deploy *d, unsigned turn, struct str why)
{
    if (turn != d->report.turn && d->state.phase == DEPLOY_WAITING)
        d->state.since_ms = deploy_now_ms(d);
    d->report.turn = turn;
    str_fit(d->report.why, sizeof(d->report.why), why);
}

/* The absent host may be dead or no caller, so it is no reason by itself. */
bool deploy_awaits_caller(const struct deploy *d)
{
    const struct uplink *u = d->all->agent->uplink;

    return u && *u->away_caller && deploy_watch_is_passed_over(&d->watch);
}

/* Return the part of the report's period that counts as watched. Callers must know that the
 * instance is back. Without a server, only calls show that they still use it. */
static int64_t seen_ms(const struct deploy *d)
{
    const struct deploy_report *r = &d->report;

    if (d->needs_no_server)
        return r->sent_ms - MAX(d->counted_ms, d->state.since_ms);
    if (!d->known_ms || deploy_awaits_caller(d) ||
        (r->turn == DEPLOY_NO_SERVER && d->pending.own.calls == 0))
        return 0;
    return MAX(r->sent_ms - MAX(d->counted_ms, d->known_ms), 0);
}

/* Close a report. Its calls are compared with counts of the others that were taken after them, so
 * an outage of all instances never shows here first. */
static void finish(struct deploy *d, uint64_t ahead)
{
    const bool is_answered = d->report.turn != DEPLOY_NO_SERVER;
    int64_t pause_ms = d->state.phase == DEPLOY_FAILED ? SLOW_MS : ACTIVE_MS;

    if (d->state.phase == DEPLOY_WAITING)
        pause_ms = QUEUED_MS * (int64_t)MIN(ahead + 1, SLOW_MS / QUEUED_MS);
    if (d->state.phase == DEPLOY_WATCHING) {
        deploy_watch_add(&d->watch, d->pending.own, d->pending.others,
                         d->watch.watched_ms + seen_ms(d));
        deploy_latency_add(&d->watch.latency, &d->pending.durations, d->watch.watched_ms);
        deploy_latency_add(
            &d->watch.unchecked,
            &(struct deploy_durations){.own = d->pending.unchecked, .known = d->pending.unchecked},
            d->watch.watched_ms);
        deploy_tally_add(&d->watch.addressed, d->pending.addressed);
        d->counted_ms = d->report.sent_ms;
        d->watch.waiting = d->pending.waiting;
        d->watch.stuck = d->pending.stuck;
        pause_ms -= d->watch.watched_ms % ACTIVE_MS; /* so that the watch ends on time */
        if (is_answered && !d->report.is_current)
            pause_ms = HURRY_MS;
    }
    d->report.is_done = true;
    d->report.due_ms =
        d->state.phase == DEPLOY_ENDED && is_answered ? INT64_MAX : d->report.sent_ms + pause_ms;
}

static void fail(struct deploy *d, struct str why)
{
    set_turn(d, DEPLOY_NO_SERVER, why);
    finish(d, 0);
}

/* Returns false if a route forbids the deploy. */
static bool read_effects(struct deploy *d, const struct node *root, unsigned turn)
{
    const struct node *groups = node_first(root, "groups");
    const struct node *bypassed = node_first(root, "bypassed");

    d->report.is_current =
        d->state.phase == DEPLOY_WATCHING && d->known_ms && d->report.sent_ms >= d->known_ms;
    if (d->report.is_current)
        deploy_routes_check(d, groups);
    if (d->state.phase <= DEPLOY_RUNNING)
        deploy_routes_note(d, groups);
    if (bypassed && !d->has_named_callers)
        buf_printf(&d->warnings, "%.*s\n", STR_ARG(bypassed->text));
    d->has_named_callers |= bypassed != NULL;
    return d->state.phase != DEPLOY_WAITING || turn != DEPLOY_GRANTED ||
           !deploy_routes_forbid(d, groups);
}

static void read_answer(struct deploy *d, const struct node *root)
{
    static const char *const turns[] = {"granted", "blocked", "stopped"}; /* as enum deploy_fact */
    const struct node *next = node_get(root, STR("next"));
    const uint64_t calls = node_uint(root, "calls"), failed = node_uint(root, "failed");
    const uint64_t rejected = node_uint(root, "rejected");
    struct deploy_report *r = &d->report;
    unsigned turn = 0;

    for (unsigned i = 0; i < COUNT(turns); i++)
        turn |= str_eq(node_text(root, "turn"), str_from(turns[i])) ? BIT(i) : 0;
    if (!d->has_met_server) {
        d->has_met_server = true;
        deploys_save(d->all);
    }
    set_turn(d, read_effects(d, root, turn) ? turn : DEPLOY_STOPPED, node_text(root, "why"));
    str_fit(r->host, sizeof(r->host), node_text(root, "host"));
    r->others = node_uint(root, "others");
    r->serving = node_uint(root, "serving");
    d->watch.peers = MAX(d->watch.peers, node_uint(root, "compared"));
    d->watch.have_others_stuck = node_uint(root, "stuck") > 0;
    deploy_tally_add(&d->pending.others,
                     (struct deploy_tally){calls, {MIN(failed, calls), MIN(rejected, calls)}, 0});
    call_json_add(&d->pending.durations.others, root);
    if (next) {
        buf_clear(&r->cursors);
        json_write(next, 0, &r->cursors);
    }
    finish(d, node_uint(root, "ahead"));
}

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct deploy *d = arg;
    struct err unreadable;
    struct node *root;
    struct arena a;

    assert(d->report.fetch);
    d->report.fetch = NULL;
    arena_init(&a);
    if (err)
        fail(d, str_from(err->text));
    else if (json_read(arena_str(&a, answer->body), &a, &root, &unreadable))
        fail(d, str_from(unreadable.text));
    else if (answer->status != 200)
        fail(d, node_text(root, "detail"));
    else
        read_answer(d, root);
    arena_done(&a);
    task_wake(&d->all->task, 1);
}

static void write_report(const struct deploy *d, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    json_str(&w, "service", d->text);
    json_str(&w, "id", d->id);
    json_cstr(&w, "state", deploy_phases[d->state.phase].turn);
    json_int(&w, "maxUnavailable", d->max_unavailable);
    if (d->state.phase == DEPLOY_WATCHING)
        json_raw(&w, "after", d->report.cursors.n ? buf_str(&d->report.cursors) : STR("{}"));
    json_end(&w);
}

void deploy_report_restart(struct deploy *d)
{
    if (d->report.fetch)
        fetch_cancel(d->report.fetch);
    d->report.fetch = NULL;
    d->report.due_ms = 0;
    d->report.is_done = d->report.is_current = false;
}

void deploy_report_step(struct deploy *d)
{
    struct uplink *u = d->all->agent->uplink;
    struct deploy_report *r = &d->report;
    struct buf body;

    if (r->fetch && deploy_now_ms(d) - r->sent_ms >= ANSWER_MS) {
        deploy_report_restart(d);
        fail(d, STR("the server does not answer"));
        return;
    }
    if (r->fetch || deploy_now_ms(d) < r->due_ms)
        return;
    r->sent_ms = deploy_now_ms(d);
    if (d->state.phase == DEPLOY_WATCHING) {
        d->pending = deploy_calls_take(d);
        deploy_calls_read_pages(d);
    }
    buf_init(&body, LIMIT_API_BODY_BYTES);
    write_report(d, &body);
    if (u)
        r->fetch = u->call(u, true, "POST", "/v1/agent/deploy", buf_str(&body), on_answer, d);
    buf_done(&body);
    if (!r->fetch)
        fail(d, STR("no address of a server is known"));
}
