#include "test/sim/judge.h"

#include "test/sim/mesh.h"
#include "test/sim/report.h"

#define OUTAGE_CALLS 12
#define RECENT_MS    5000
#define LISTING_MS   1000 /* until Consul's API shows a change, which passes through the server */
#define PACED_MS     1400 /* between the registrations of a host that has used up its allowance */

static struct {
    struct promise promise;
    int64_t binds_ms;  /* NEVER: it waits */
    unsigned failures; /* in a row */
    int64_t failure_ms;
} routes[ROUTES];

static struct {
    bool is_excused;
    int64_t excused_until_ms;
    const char *blamed;
} applications[APPLICATIONS];

static int64_t paced_until_ms;
static int64_t settled_ms; /* NEVER while there is a fault */
static int64_t ended_ms;
static bool awaits_server;

static struct {
    enum service_id name;
    int64_t ended_ms; /* NEVER: it goes on */
} renamed;

struct route judge_route(unsigned index)
{
    if (index < CALLER_STRANGER * SERVICES)
        return (struct route){.caller = index / SERVICES, .service = index % SERVICES};
    index -= CALLER_STRANGER * SERVICES;
    return (struct route){.caller = CALLER_STRANGER,
                          .service = index / PORTS % APPLICATIONS,
                          .host = index / PORTS / APPLICATIONS,
                          .port = index % PORTS};
}

static enum service_id application_of(unsigned route)
{
    return model_application(judge_route(route).service);
}

static const char *describe(unsigned route)
{
    static const char *const callers[] = {"the client's call to", "a visit of", "Consul's list of"};
    const struct route r = judge_route(route);

    if (r.caller == CALLER_STRANGER)
        return text("a stranger's call to %s:%u", host_names[r.host],
                    model_port(r.service, r.port));
    return text("%s %s", callers[r.caller], service_names[r.service]);
}

enum outcome judge_outcome(unsigned route)
{
    return routes[route].promise.outcome;
}

/* ---- when promises bind ---- */

static bool follows_health_alone(unsigned route)
{
    const struct route r = judge_route(route);

    return r.caller <= CALLER_VISITOR && judge_outcome(route) == OUTCOME_SERVED &&
           !model.services[r.service].uses_unhealthy;
}

static bool is_pending(unsigned route)
{
    return routes[route].binds_ms > system_now_ms() ||
           (judge_outcome(route) == OUTCOME_SERVED &&
            applications[application_of(route)].excused_until_ms > system_now_ms());
}

void judge_follow(void)
{
    awaits_server &= !judge_is_settled();
    if (model_has_fault(&model))
        settled_ms = NEVER;
    for (unsigned i = 0; i < ROUTES; i++) {
        const struct route r = judge_route(i);
        const struct promise p = model_promise(&model, &r);

        if (p.outcome != judge_outcome(i) || is_pending(i))
            routes[i].binds_ms = NEVER;
        routes[i].promise = p;
    }
}

void judge_follow_health(enum service_id application)
{
    judge_follow();
    for (unsigned i = 0; i < ROUTES && !judge_is_settled(); i++) {
        if (application_of(i) == application && judge_outcome(i) == OUTCOME_SERVED &&
            judge_route(i).caller != CALLER_STRANGER && !follows_health_alone(i))
            routes[i].binds_ms = NEVER;
    }
}

void judge_note_pacing(int64_t until_ms)
{
    paced_until_ms = until_ms;
}

void judge_end_operation(void)
{
    const int64_t listing_ms = LISTING_MS + (system_now_ms() < paced_until_ms ? PACED_MS : 0);

    judge_follow();
    ended_ms = system_now_ms();
    renamed.ended_ms = MIN(renamed.ended_ms, ended_ms);
    if (settled_ms == NEVER && !model_has_fault(&model))
        settled_ms = ended_ms + JUDGE_RECOVERY_MS;
    for (unsigned i = 0; i < ROUTES; i++) {
        const bool waits = awaits_server || !follows_health_alone(i);
        const int64_t lag_ms = judge_route(i).caller == CALLER_CONSUL ? listing_ms : 0;

        if (routes[i].binds_ms == NEVER)
            routes[i].binds_ms = MAX(waits ? settled_ms : 0, ended_ms + lag_ms);
    }
    for (size_t i = 0; i < APPLICATIONS; i++)
        applications[i].blamed = NULL;
}

bool judge_is_settled(void)
{
    return system_now_ms() >= settled_ms;
}

void judge_await_server(void)
{
    awaits_server = true;
}

void judge_excuse(enum service_id application, int64_t ms)
{
    applications[application].is_excused = ms == NEVER;
    if (ms != NEVER)
        applications[application].excused_until_ms =
            MAX(applications[application].excused_until_ms, system_now_ms() + ms);
}

void judge_suspend(enum service_id application)
{
    for (unsigned i = 0; i < ROUTES; i++) {
        if (application_of(i) == application && judge_outcome(i) == OUTCOME_SERVED)
            routes[i].binds_ms = NEVER;
    }
}

void judge_rename(enum service_id name)
{
    renamed.name = name;
    renamed.ended_ms = NEVER;
}

void judge_blame(enum service_id application, const char *kind)
{
    applications[application].blamed = kind;
}

/* ---- calls ---- */

static bool binds(unsigned route, enum outcome outcome, int64_t since_ms)
{
    return judge_outcome(route) == outcome && routes[route].binds_ms < since_ms;
}

static bool must_be_served(unsigned route, int64_t began_ms)
{
    const enum service_id a = application_of(route);

    return binds(route, OUTCOME_SERVED, began_ms) && !applications[a].is_excused &&
           began_ms > applications[a].excused_until_ms;
}

static bool is_refused_by_new_name(unsigned route, int64_t began_ms, int status)
{
    const struct route r = judge_route(route);

    return status == 403 && began_ms < renamed.ended_ms && r.caller <= CALLER_VISITOR &&
           application_of(route) == model_application(renamed.name) &&
           !model_allows(&model, r.caller, renamed.name);
}

/* When a rival's host returns to the server, the role may move, which closes a call in progress. */
static bool is_cut_by_rival(unsigned route, int status)
{
    return status == 0 && judge_route(route).caller == CALLER_CLIENT &&
           application_of(route) == DB && model_has_rivals(&model) && !judge_is_settled() &&
           routes[route].failures == 0;
}

bool judge_expects_service(enum service_id application)
{
    return must_be_served(CALLER_CLIENT * SERVICES + application, system_now_ms() + 1);
}

bool judge_is_new(unsigned route)
{
    return routes[route].binds_ms == ended_ms && judge_outcome(route) != OUTCOME_UNUSED;
}

void judge_call(unsigned route, int64_t began_ms, int status)
{
    const enum service_id a = application_of(route);
    const bool must_work = must_be_served(route, began_ms) &&
                           !is_refused_by_new_name(route, began_ms, status) &&
                           !is_cut_by_rival(route, status);

    report->judged_calls += must_work || binds(route, OUTCOME_REFUSED, began_ms);
    if (status == 200 || judge_outcome(route) == OUTCOME_REFUSED)
        routes[route].failures = 0;
    if (status == 200)
        return;
    /* No agent reads the errors that a database sends over TCP. */
    routes[route].failures = a == DB && status ? 0 : routes[route].failures + 1;
    routes[route].failure_ms = system_now_ms();
    if (judge_outcome(route) != OUTCOME_REFUSED)
        system_trace("%s gets %d", describe(route), status);
    if (must_work)
        report_finding(
            applications[a].blamed ? applications[a].blamed : routes[route].promise.by_call,
            "%s gets %s after %lld ms", describe(route), status ? text("%d", status) : "nothing",
            (long long)(system_now_ms() - began_ms));
}

void judge_arrival(unsigned route, int64_t began_ms)
{
    if (binds(route, OUTCOME_REFUSED, began_ms))
        report_finding(routes[route].promise.by_call, "%s reaches the program", describe(route));
}

void judge_stream_data(unsigned route, int64_t began_ms)
{
    /* A stream that began later is a call that has arrived. */
    if (binds(route, OUTCOME_REFUSED, system_now_ms() - JUDGE_STREAM_MS) &&
        began_ms <= routes[route].binds_ms && judge_is_settled())
        report_finding(routes[route].promise.by_stream, "%s still receives events",
                       describe(route));
}

void judge_stream_end(unsigned route)
{
    routes[route].failure_ms = system_now_ms();
}

int64_t judge_failure_ms(void)
{
    int64_t last_ms = 0;

    for (unsigned i = 0; i < ROUTES; i++) {
        if (judge_route(i).caller != CALLER_CONSUL)
            last_ms = MAX(last_ms, routes[i].failure_ms);
    }
    return last_ms;
}

bool judge_sees_outage(void)
{
    for (unsigned i = 0; judge_route(i).caller <= CALLER_VISITOR; i++) {
        if (routes[i].failures >= OUTAGE_CALLS &&
            system_now_ms() - routes[i].failure_ms < RECENT_MS)
            return true;
    }
    return false;
}
