#include <errno.h>
#include <signal.h>
#include <stdio.h>

#include "cmd/agent/health/health.h"
#include "cmd/agent/health/last_instance.h"
#include "cmd/agent/health/readiness.h"
#include "cmd/agent/state/transition.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/cli/command.h"
#include "cmd/modules/deploy/agent/deploy_parts.h"
#include "mesh/os/log.h"
#include "mesh/schema/instance_state.h"
#include "proxy/proxy.h"

#define SILENT_MS 15000 /* a command line that has not asked for so long is gone */
#define UNSEEN_MS 30000 /* or the timeout: the watch waits so long for a server */
#define ROUTES_MS 10000 /* a shorter watch waits so long to hear of the routes */

#define DETAIL(d, ...) (void)snprintf((d)->detail, sizeof((d)->detail), __VA_ARGS__)

/* ---- the hold ---- */

static struct str key_of(const uint16_t *port)
{
    return (struct str){(const char *)port, sizeof(*port)};
}

/* The command may have moved an instance to another port. Its held calls then follow it. */
static void release_port(struct deploy *d, uint16_t port)
{
    struct agent_state *a = d->all->agent;
    const struct local_service *left, *s;
    unsigned held_ms;

    for (size_t k = 0; (left = transition_left_port(a->transition, k)); k++) {
        for (size_t i = 0; left->port == port && (s = deploy_each_service(d, &i));) {
            if (service_name_is(&d->name, left) && str_eq(s->instance, left->instance))
                proxy_forward_held(a->proxy, port, s->port);
        }
    }
    held_ms = agent_step_port(a, PORT_RELEASE, port);
    d->held_ms = MAX(d->held_ms, held_ms);
    (void)map_del(&a->held_ports, key_of(&port));
}

bool deploy_apply_hold(struct deploy *d)
{
    const enum deploy_phase phase = d->state.phase;
    const enum port_step step = phase == DEPLOY_FINISHING && !d->is_late ? PORT_FINISH : PORT_HOLD;
    const bool holds = deploy_holds(&d->state, deploy_now_ms(d));
    struct agent_state *a = d->all->agent;
    const size_t before = a->held_ports.count;
    const struct local_service *s;
    const struct map_entry *e;
    bool is_busy = false;
    uint16_t port;

    for (size_t i = 0; holds && (s = deploy_each_service(d, &i));) {
        if (!s->port)
            continue;
        (void)map_put(&a->held_ports, key_of(&s->port), d);
        is_busy |= agent_step_port(a, step, s->port) > 0;
    }
    /* One that has just replaced another deploy keeps the hold of that one. */
    for (size_t i = 0; !holds && phase > DEPLOY_TELLING && (e = map_each(&a->held_ports, &i));) {
        memcpy(&port, e->key.p, sizeof(port));
        if (e->value == d)
            release_port(d, port);
    }
    if (a->held_ports.count == before)
        return is_busy || (a->capture && capture_state(a->capture) == CAPTURE_UNDER_WAY);
    if (!holds && phase == DEPLOY_RUNNING)
        buf_printf(&d->warnings, "the command still runs at the --timeout, so calls are no longer "
                                 "held; it must return when the restart is done\n");
    if (!a->snapshot)
        return true;
    if (!holds)
        agent_notify(a, AGENT_CONTAINERS_CHANGED);
    if (phase != DEPLOY_FINISHING && deploy_phases[phase].holds) /* at the timeout, or after it */
        agent_notify(a, AGENT_OFFER_CHANGED);
    agent_notify(a, AGENT_CAPTURE_CHANGED); /* the kernel must not refuse held calls */
    return true;
}

/* ---- facts ---- */

bool deploy_is_abandoned(const struct deploy *d)
{
    const int64_t silent_ms = d->lease_ms && !d->is_untold ? d->lease_ms : SILENT_MS;

    return deploy_now_ms(d) - d->heard_ms > silent_ms ||
           (d->pid > 0 && kill((pid_t)d->pid, 0) < 0 && errno == ESRCH);
}

/* A check that times out leaves the health unknown: one slow page can occupy an only worker. */
static bool may_be_busy(struct deploy *d, const struct local_service *s)
{
    if (s->withdrawn.n || !health_has_timed_out(d->all->health, s))
        return false;
    if (d->state.phase == DEPLOY_WATCHING && !d->was_busy)
        buf_printf(&d->warnings,
                   "%.*s did not answer its health check in time, and must pass it again; if slow "
                   "requests can occupy all its workers, raise check_timeout\n",
                   STR_ARG(d->text));
    d->was_busy |= d->state.phase == DEPLOY_WATCHING;
    return true;
}

/* Set `lack` to why an instance is not healthy. A container that has been stopped is left out. The
 * watch makes no connections of its own, because databases log and count empty ones. */
static unsigned find_health(struct deploy *d, struct str *lack)
{
    const bool is_watched = d->state.phase == DEPLOY_WATCHING;
    const unsigned stopped = is_watched ? deploy_look_at_listeners(d, false) : 0;
    const struct local_service *s;
    bool has_one = false, has_role = false;

    if (stopped) {
        *lack = STR("it has closed its listening socket");
        return stopped;
    }
    for (size_t i = 0; (s = deploy_each_service(d, &i));) {
        const struct str fault = s->withdrawn.n ? s->withdrawn : health_hurry(d->all->health, s);
        struct str found;

        if (instance_state_of(fault) == INSTANCE_STOPPING)
            continue;
        has_one = true;
        has_role |= !health_is_standby(d->all->health, s);
        found = is_watched ? fault : readiness_lack(d->all->agent->readiness, s);
        *lack = found.n ? found : *lack;
        if (fault.n && instance_state_of(fault) != INSTANCE_UNCHECKED &&
            instance_state_of(fault) != INSTANCE_STARTING &&
            !health_is_standby(d->all->health, s) && !may_be_busy(d, s))
            return DEPLOY_DOWN;
    }
    if (!has_one)
        *lack = STR("it does not run on this host");
    if (lack->n)
        return has_one ? 0 : DEPLOY_DOWN;
    *lack = has_role ? STR_NONE : STR("it is a standby, and no instance has its role");
    return DEPLOY_HEALTHY | (has_role ? 0 : DEPLOY_STANDBY);
}

static unsigned find_verdict(struct deploy *d, bool is_alone)
{
    const struct uplink *u = d->all->agent->uplink;
    const enum deploy_verdict verdict = deploy_watch_judge(&d->watch, d->watch_ms);
    const int64_t age_ms = deploy_now_ms(d) - d->state.since_ms;
    const int64_t unseen_ms = d->counted_ms - d->state.since_ms - d->watch.watched_ms;
    const struct deploy_report *r = &d->report;

    d->needs_no_server = is_alone || !d->has_met_server;
    if (!d->known_ms && (uplink_callers_know(u) || u->offers_known > d->offers_before))
        d->known_ms = deploy_now_ms(d);
    if (*d->lost_route || verdict > DEPLOY_GOOD)
        return DEPLOY_CALLS_BAD;
    if (verdict == DEPLOY_UNDECIDED)
        return unseen_ms >= MAX(d->state.timeout_ms, UNSEEN_MS) ? DEPLOY_UNSEEN : 0;
    return r->is_current || r->turn == DEPLOY_NO_SERVER || age_ms >= ROUTES_MS ? DEPLOY_CALLS_GOOD
                                                                               : 0;
}

static unsigned find_facts(struct deploy *d, struct str *lack)
{
    const enum deploy_phase phase = d->state.phase;
    const struct local_service *s = deploy_each_service(d, &(size_t){0});
    const struct deploy_report *r = &d->report;
    struct agent_state *a = d->all->agent;
    unsigned facts = r->turn | (d->repairs ? DEPLOY_REPAIRS : 0);

    if (r->turn == DEPLOY_NO_SERVER && (!s || (!r->others && !last_instance_has_other_hosts(a, s))))
        facts |= DEPLOY_ALONE;
    if (d->was_unused || (r->turn == DEPLOY_NO_SERVER ? !(facts & DEPLOY_ALONE) : r->serving > 0))
        facts |= DEPLOY_RELIEVED;
    if (!uplink_is_up(a->uplink) || uplink_callers_know(a->uplink))
        facts |= DEPLOY_TOLD;
    if (deploy_is_abandoned(d))
        facts |= DEPLOY_ABANDONED;
    if (!deploy_apply_hold(d))
        facts |= DEPLOY_QUIET;
    else if (phase == DEPLOY_FINISHING)
        d->is_late = deploy_now_ms(d) - d->state.since_ms >= d->state.deadline_ms;
    if (phase == DEPLOY_WATCHING)
        facts |= find_verdict(d, (facts & DEPLOY_ALONE) != 0);
    return phase >= DEPLOY_STARTING && phase < DEPLOY_FAILED ? facts | find_health(d, lack) : facts;
}

/* ---- texts ---- */

static void describe_wait(struct deploy *d, struct str lack)
{
    const struct deploy_report *r = &d->report;

    if (d->state.phase != DEPLOY_WAITING)
        str_fit(d->detail, sizeof(d->detail), d->state.phase == DEPLOY_STARTING ? lack : STR_NONE);
    else if (r->turn == DEPLOY_NO_SERVER)
        DETAIL(d, "a server");
    else if (r->turn == DEPLOY_BLOCKED)
        DETAIL(d, "%s, where %.*s is out of use (%.200s)", r->host, STR_ARG(d->name.service),
               r->why);
    else if (*r->host)
        DETAIL(d, "%s, which is deploying %.*s", r->host, STR_ARG(d->name.service));
}

static void describe_slowness(struct deploy *d)
{
    const struct deploy_slowness s = deploy_watch_slowness(&d->watch, d->watch_ms);

    DETAIL(d, "its calls take %u ms, against %u ms %s; if it is still warming up, raise --watch",
           s.median_ms, s.usual_ms, s.is_by_peers ? "at the other instances" : "before the deploy");
}

static void describe_calls(struct deploy *d)
{
    const enum deploy_verdict verdict = deploy_watch_judge(&d->watch, d->watch_ms);
    const uint64_t stuck = verdict == DEPLOY_HANGS ? d->watch.stuck : 0;
    struct deploy_tally *own = &d->watch.own;

    if (verdict == DEPLOY_SLOW) {
        describe_slowness(d);
        return;
    }
    deploy_tally_add(own, (struct deploy_tally){stuck, {stuck}, stuck});
    DETAIL(d, "%llu of its %llu calls %s",
           (unsigned long long)own->errors[verdict == DEPLOY_REJECTS ? DEPLOY_4XX : DEPLOY_5XX],
           (unsigned long long)own->calls,
           verdict == DEPLOY_REJECTS ? "were answered with 4xx"
           : verdict == DEPLOY_HANGS ? "got no response"
                                     : "failed");
}

/* deploys_handle() describes the failure of a command. */
static void describe_failure(struct deploy *d, enum deploy_phase from, unsigned facts,
                             struct str lack)
{
    const struct deploy_report *r = &d->report;
    const int code = d->state.exit_code;

    if (facts & DEPLOY_REPLACED)
        DETAIL(d, "another deploy has replaced it");
    else if (code == EXIT_CONFLICT && (facts & DEPLOY_ABANDONED))
        DETAIL(d, "the deploy was interrupted");
    else if (*d->lost_route && (code == EXIT_CONFLICT || code == EXIT_CALLS_FAIL))
        DETAIL(d, "%s", d->lost_route);
    else if (code == EXIT_CONFLICT)
        DETAIL(d, "the deploy of %.*s has failed on %s; weft status says how to go on",
               STR_ARG(d->name.service), r->host);
    else if (code == EXIT_UNREACHABLE && from == DEPLOY_WATCHING && deploy_awaits_caller(d))
        DETAIL(d,
               "it was not watched, because callers do not use it again; host %s has not "
               "learned that it is back",
               d->all->agent->uplink->away_caller);
    else if (code == EXIT_UNREACHABLE && from == DEPLOY_WATCHING)
        DETAIL(d, "it was not watched, because no server has confirmed that callers use it again");
    else if (code == EXIT_UNREACHABLE)
        DETAIL(d, "no server gives this host a turn (%.400s); --force deploys without one", r->why);
    else if (code == EXIT_TIMEOUT)
        DETAIL(d, "%.*s is out of use on %s (%.200s); bring it back, or raise --max-unavailable",
               STR_ARG(d->name.service), r->host, r->why);
    else if (code == EXIT_UNHEALTHY && from == DEPLOY_STARTING)
        DETAIL(d, "it was not healthy %g s after the command (%.*s)",
               (double)d->state.timeout_ms / 1000, STR_ARG(lack));
    else if (code == EXIT_UNHEALTHY)
        DETAIL(d, "it did not stay healthy (%.*s)", STR_ARG(lack));
    else if (code == EXIT_CALLS_FAIL)
        describe_calls(d);
    if (deploy_phases[d->state.phase].is_aside)
        log_warn("deploy has failed name=%.*s: %s", STR_ARG(d->text), d->detail);
}

/* ---- transitions ---- */

/* Have the recent calls gone to a version that has not passed? They are no baseline. */
static bool is_unproven(const struct deploy *d)
{
    return d->repairs || d->state.exit_code >= EXIT_COMMAND_FAILED ||
           (d->state.phase >= DEPLOY_RUNNING && d->state.phase != DEPLOY_ENDED);
}

/* A version that has passed or been accepted may have done better since than its predecessor. */
static void inherit_baseline(struct deploy *d, const struct deploy *former)
{
    struct deploy_tally since;

    d->watch.before = former->watch.before;
    if (former->state.phase != DEPLOY_ENDED)
        return;
    if (former->state.exit_code == EXIT_DONE)
        deploy_tally_add(&d->watch.before.own, former->watch.own);
    d->period = former->period;
    since = deploy_calls_take(d).baseline;
    if (deploy_is_clearly_better(since, d->watch.before.own))
        d->watch.before.own = since;
}

static void note_former_version(struct deploy *d)
{
    const struct deploy_calls calls = deploy_calls_take(d);
    const struct deploy *former = d->next;
    const struct local_service *s;
    const struct map_entry *e;

    while (former && !(deploy_names_overlap(&former->name, &d->name) && is_unproven(former)))
        former = former->next;
    d->watch.before = (struct deploy_past){calls.baseline, .had_stuck = calls.stuck > 0};
    deploy_calls_read_pages(d);
    if (former)
        inherit_baseline(d, former);
    d->watch.before.had_callers |=
        calls.own.calls >= calls.addressed.calls + DEPLOY_WATCH_CALLS_MIN;
    d->watch.before.had_failures = calls.own.errors[DEPLOY_5XX] > 0;
    for (size_t i = 0; former && (e = map_each(&former->pages, &i));)
        (void)map_put(&d->pages, e->key, d);
    d->was_unused = true;
    for (size_t i = 0; (s = deploy_each_service(d, &i));)
        d->was_unused &= health_withdrawn(d->all->health, s).n > 0;
    deploy_warn_of_loopback(d, calls.own.calls);
}

static void enter(struct deploy *d, enum deploy_phase from)
{
    const enum deploy_phase phase = d->state.phase;
    const bool restarts = phase == DEPLOY_STARTING ||
                          (phase == DEPLOY_RECOVERING && d->state.exit_code == EXIT_COMMAND_FAILED);
    struct agent_state *a = d->all->agent;
    const struct local_service *s;

    log_info("deploy name=%.*s phase=%s", STR_ARG(d->text), deploy_phases[phase].name);
    if (phase == DEPLOY_TELLING)
        note_former_version(d);
    if (phase == DEPLOY_RUNNING)
        d->command_ms = deploy_now_ms(d);
    if (phase == DEPLOY_RUNNING || phase == DEPLOY_WATCHING)
        (void)deploy_look_at_listeners(d, true);
    for (size_t i = 0; restarts && (s = deploy_each_service(d, &i));)
        readiness_reset(a->readiness, s);
    if (phase == DEPLOY_WATCHING) {
        deploy_tally_add(&d->during, deploy_calls_take(d).own);
        deploy_calls_read_pages(d);
        d->watch = (struct deploy_watch){.before = d->watch.before};
        d->offers_before = a->uplink ? a->uplink->offers_sent : 0;
        d->known_ms = d->counted_ms = 0;
        buf_clear(&d->report.cursors);
    }
    (void)deploy_apply_hold(d);
    if (phase == DEPLOY_WATCHING ||
        strcmp(deploy_phases[phase].turn, deploy_phases[from].turn) != 0)
        deploy_report_restart(d);
    deploys_save(d->all);
    if (deploy_phases[phase].is_aside != deploy_phases[from].is_aside || phase == DEPLOY_FAILED)
        agent_notify(a, AGENT_OFFER_CHANGED);
    agent_notify(a, AGENT_STATUS_CHANGED);
    task_wake(&d->all->task, 1);
}

void deploy_step(struct deploy *d, unsigned events)
{
    const struct deploy_state before = d->state;
    struct str lack = STR_NONE;
    const unsigned facts = events ? events : find_facts(d, &lack);
    const bool has_moved = deploy_rules_apply(&d->state, facts, deploy_now_ms(d)) > 0;

    if (d->state.exit_code != before.exit_code)
        describe_failure(d, before.phase, facts, lack);
    else if (d->state.exit_code == EXIT_DONE)
        describe_wait(d, lack);
    if (has_moved)
        enter(d, before.phase);
}
