/* Runs the steps of a rollout: writes each one, counts its calls, and acts on the verdict. */
#include "cmd/modules/rollout/common/parts.h"
#include "cmd/operation/tree.h"
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "proxy/telemetry/calls/call_json.h"

#define POLL_MIN_MS  500
#define POLL_MAX_MS  5000
#define CHECK_MIN_MS 600000 /* that a check may take, or as long as a step */
#define EVEN_PERCENT 50u

/* The step that is being watched. */
struct watch {
    struct step step;
    enum step_end end;
    struct call call;     /* of the latest look; its arena has the cursors */
    struct node *cursors; /* by the name under which calls are counted, and then by host */
    int64_t start_ms;     /* of the counting */
    int64_t passed_ms;    /* when its calls were found good; 0: not yet */
    bool is_estimated;
    bool lacks_old;    /* the old version has no healthy instance */
    struct str reason; /* to take the rollout back */
};

/* ---- counts ---- */

const struct node *rollout_next_healthy(const struct node *n, struct str version)
{
    while (n && (!str_eq(node_text(n, "labels.version"), version) || node_path(n, "withdrawn")))
        n = n->next;
    return n;
}

/* Calls by address and from outside the mesh, as those of monitors, do not follow the weights. A
 * host that has no cursor yet reports its past too. */
static void add_row(const struct rollout *x, struct watch *w, const struct node *row,
                    struct step_calls *out)
{
    const struct str version = node_text(row, "version");
    const enum step_end end =
        str_eq(node_text(row, "reporter"), STR("source")) ? STEP_SOURCE : STEP_DESTINATION;
    const bool is_old = str_eq(version, x->options.from);
    const uint64_t status = node_uint(row, "status");
    struct call_counts *counts = is_old ? &out->old[end] : &out->new[end];

    if (!(is_old || str_eq(version, x->options.to)) || node_is_true(row, "tcp") ||
        node_is_true(row, "byAddress") || node_is_true(row, "isPlain") ||
        node_uint(row, "ageMs") > (uint64_t)(clock_running_ms() - w->start_ms))
        return;
    /* Only callers know the route, and rows without details lack it. So with --route, the tries
     * that callers have repeated stand in for the errors that destinations have seen. */
    if (x->options.route.n) {
        if (end == STEP_DESTINATION ||
            (node_path(row, "endpoint") && !plan_has_rule(&x->plan, node_text(row, "route"))))
            return;
        counts->n[COUNTER_CALLS] += node_uint(row, "retried");
        counts->n[COUNTER_FAILED] += node_uint(row, "retried");
    }
    w->is_estimated |= node_is_true(row, "estimated");
    call_json_add(counts, row);
    if (status / 100 == 3 && status != 304) /* a redirect does not serve the call either */
        counts->n[COUNTER_CLIENT_ERRORS] += node_uint(row, "requests");
}

/* Add the calls since the last time. The first time gives those of the last hour. */
static int count_name(struct rollout *x, struct watch *w, struct str name, struct step_calls *out)
{
    struct call *c = &w->call;
    struct node *query = node_new(&c->arena, NODE_MAP), *former = node_get(w->cursors, name), *next;
    int code;

    node_set(query, STR("summary"), node_bool(&c->arena, true));
    tree_set(&c->arena, query, "service", name);
    if (former) {
        node_set(query, STR("edges"), node_bool(&c->arena, true));
        node_set(query, STR("after"), node_copy(&c->arena, former));
    }
    code = rollout_ask(x, c, "POST", STR("/v1/requests"), query);
    if (code >= 0)
        return code;
    for (const struct node *row = node_first(c->root, "services"); row; row = row->next)
        add_row(x, w, row, out);
    /* A host that is silent keeps its cursor, and reports the missing calls later. */
    next = node_path(c->root, "next");
    next = next ? node_copy(&c->arena, next) : node_new(&c->arena, NODE_MAP);
    for (const struct node *n = former ? former->first : NULL; n; n = n->next)
        node_append(next, node_copy(&c->arena, n));
    node_drop_twins(next);
    tree_put(w->cursors, name, next);
    return -1;
}

/* Calls through the Service of a version are counted under the name of that. */
static int count_calls(struct rollout *x, struct watch *w, struct step_calls *out)
{
    struct call *c = &w->call;
    int code = rollout_ask_service(x, c);
    const struct node *n =
        rollout_next_healthy(node_first(c->root, "endpoints.workloads"), x->options.to);
    const struct map_entry *e;

    w->lacks_old = code < 0 && weights_health(node_path(c->root, "endpoints"), x->options.from) <
                                   VERSION_HEALTHY;
    if (code < 0 && !n) {
        w->reason = arena_printf(&x->call.arena, "%.*s has no healthy instance any more",
                                 STR_ARG(x->options.to));
        return EXIT_UNHEALTHY;
    }
    if (code < 0)
        code = count_name(x, w, x->plan.versions.fqdn, out);
    for (w->step.is_silent = false; n; n = rollout_next_healthy(n->next, x->options.to))
        w->step.is_silent |=
            node_path(n, "host") && tree_has(c->root, "silent", node_text(n, "host"));
    for (size_t i = 0; code < 0 && (e = map_each(&x->plan.versions.services, &i));) {
        const struct str version = node_text(e->value, "spec.selector.version");

        if (str_eq(version, x->options.from) || str_eq(version, x->options.to))
            code = count_name(x, w, e->key, out);
    }
    return code;
}

/* Each look frees the responses of the one before. */
static int look(struct rollout *x, struct watch *w, struct step_calls *out)
{
    struct call former = w->call;
    int code;

    call_init_for(&w->call, x->user);
    w->cursors = node_copy(&w->call.arena, w->cursors);
    *out = (struct step_calls){0};
    code = rollout_check_routes(x, &w->call);
    return call_done(&former, code < 0 ? count_calls(x, w, out) : code);
}

/* ---- what is told ---- */

static struct str describe_calls(struct arena *a, struct str version, const struct call_counts *c)
{
    const unsigned long long calls = c->n[COUNTER_CALLS];

    if (calls == 0)
        return arena_printf(a, "%.*s: 0 calls", STR_ARG(version));
    return arena_printf(a, "%.*s: %llu call%s, %.1f%% failed, p95 %u ms", STR_ARG(version), calls,
                        calls == 1 ? "" : "s", 100 * step_share(c, COUNTER_FAILED),
                        call_counts_quantile(c, 95));
}

static struct str describe_step(const struct rollout *x, struct watch *w)
{
    struct arena *a = &w->call.arena;
    const struct str old =
        w->lacks_old ? arena_printf(a, "%.*s has no healthy instance", STR_ARG(x->options.from))
                     : describe_calls(a, x->options.from, &w->step.calls.old[w->end]);

    return arena_printf(a, "%3u%%  %.*s   %.*s%s", w->step.percent,
                        STR_ARG(describe_calls(a, x->options.to, &w->step.calls.new[w->end])),
                        STR_ARG(old), w->is_estimated ? "   estimated" : "");
}

static void add_calls(struct arena *a, struct node *to, const struct call_counts *c)
{
    tree_set_number(a, to, "calls", c->n[COUNTER_CALLS]);
    tree_set_number(a, to, "failed", c->n[COUNTER_FAILED]);
    tree_set_number(a, to, "p95Ms", call_counts_quantile(c, 95));
}

static void report_step(struct rollout *x, struct watch *w, bool is_good)
{
    struct arena *a = &x->call.arena;
    struct node *step = tree_add(a, x->result, "steps");

    tell(x->user, TELL_RESULT, "%.*s%s", STR_ARG(describe_step(x, w)), is_good ? "   good" : "");
    tree_set_number(a, step, "percent", w->step.percent);
    add_calls(a, tree_make(a, step, "to", NODE_MAP), &w->step.calls.new[w->end]);
    add_calls(a, tree_make(a, step, "from", NODE_MAP), &w->step.calls.old[w->end]);
    node_set(step, STR("good"), node_bool(a, is_good));
}

static struct str explain(struct rollout *x, const struct watch *w, enum step_verdict verdict)
{
    const struct call_counts *new = &w->step.calls.new[w->end],
                             *old = step_baseline(&w->step, w->end);
    const struct str to = x->options.to, from = x->options.from;
    const char *when = old == &w->step.past[w->end] ? "before this step " : "";
    static const struct {
        enum counter which;
        const char *verb, *command;
    } errors[] = {[STEP_FAILS] = {COUNTER_FAILED, "fails", "failures"},
                  [STEP_REJECTS] = {COUNTER_CLIENT_ERRORS, "rejects or redirects", "top"},
                  [STEP_DROPS] = {COUNTER_RETRIES, "drops the connection in", "tap"}};
    struct arena *a = &x->call.arena;

    if (verdict < STEP_SLOW)
        return arena_printf(a, "%.*s %s %.1f%% of calls, and %s%.*s %.1f%%; see weft %s",
                            STR_ARG(to), errors[verdict].verb,
                            100 * step_share(new, errors[verdict].which), when, STR_ARG(from),
                            100 * step_share(old, errors[verdict].which), errors[verdict].command);
    if (verdict == STEP_SLOW && x->options.limits.max_p95_ms)
        return arena_printf(a, "the 95th percentile of %.*s is above %u ms", STR_ARG(to),
                            x->options.limits.max_p95_ms);
    if (verdict == STEP_SLOW)
        return arena_printf(
            a, "%.*s is slow, with p50 %u ms and p95 %u ms; %s%.*s had %u and %u ms", STR_ARG(to),
            call_counts_quantile(new, 50), call_counts_quantile(new, 95), when, STR_ARG(from),
            call_counts_quantile(old, 50), call_counts_quantile(old, 95));
    if (verdict == STEP_FEW_CALLS)
        return arena_printf(a,
                            "%.*s got too few calls to judge it, %llu of %llu; raise --each or "
                            "the first of --steps, or lower --min-calls",
                            STR_ARG(to), (unsigned long long)new->n[COUNTER_CALLS],
                            (unsigned long long)x->options.limits.min_calls);
    return arena_printf(a, "%.*s cannot be judged, because %s; see weft status", STR_ARG(to),
                        verdict == STEP_SILENT ? "one of its hosts does not report"
                                               : "both versions fail or reject many calls");
}

/* ---- one step ---- */

/* Writing a step again puts off its deadline. */
static int write_step(struct rollout *x, unsigned percent, const char *verb)
{
    const int64_t lasts_ms = x->options.limits.each_ms + ROLLOUT_GRACE_MS;
    const int64_t start_ms = clock_running_ms();
    struct arena *a = &x->call.arena;
    struct node *annotation = node_new(a, NODE_MAP);
    int code;

    tree_set(a, annotation, "service", x->label);
    tree_set(a, annotation, "from", x->options.from);
    tree_set(a, annotation, "to", x->options.to);
    tree_set_number(a, annotation, "percent", percent);
    tree_set_number(a, annotation, "write", (uint64_t)start_ms);
    tree_set_number(a, annotation, "seconds", (uint64_t)(lasts_ms + 999) / 1000);
    code = rollout_write(x, plan_step(&x->plan, percent, annotation),
                         arena_printf(a, "%.*s %s %u%%", STR_ARG(x->options.to), verb, percent));
    if (code < 0)
        x->deadline_ms = start_ms + lasts_ms;
    return code;
}

/* The calls are still judged while the check runs. */
static int run_check(const struct rollout *x, struct watch *w)
{
    const int code = x->request->check ? x->request->check(x->user, w->step.percent) : EXIT_DONE;

    w->passed_ms = w->passed_ms ? w->passed_ms : clock_running_ms();
    if (code == EXIT_DONE || (code < 0 && clock_running_ms() - w->passed_ms <
                                              MAX(x->options.limits.each_ms, CHECK_MIN_MS)))
        return code;
    w->reason = code < 0 ? STR("the check has not ended in time") : STR("the check has failed");
    return EXIT_COMMAND_FAILED;
}

/* The time without a server is no part of the step. */
static int judge(struct rollout *x, struct watch *w, const struct step_calls *period)
{
    enum step_verdict verdict;

    step_add(&w->step, &x->options.limits, period, clock_running_ms() - w->start_ms - x->away_ms);
    verdict = step_judge(&w->step, &x->options.limits, &w->end);
    tell_progress(x->user, describe_step(x, w));
    if (verdict <= STEP_GOOD)
        return verdict == STEP_GOOD || w->passed_ms ? run_check(x, w) : -1;
    w->reason = explain(x, w, verdict);
    return verdict >= STEP_FEW_CALLS ? EXIT_TIMEOUT : EXIT_CALLS_FAIL;
}

static int watch_step(struct rollout *x, struct watch *w)
{
    const int64_t poll_ms = MIN(MAX(x->options.limits.each_ms / 20, POLL_MIN_MS), POLL_MAX_MS);
    struct step_calls period;
    int code = write_step(x, w->step.percent, "gets");

    if (code < 0 && (code = rollout_wait(x)) >= 0)
        w->reason = STR("the step has not reached all hosts");
    if (code >= 0 || (code = look(x, w, &period)) >= 0)
        return code;
    for (enum step_end e = 0; e < STEP_ENDS && !node_first(x->result, "steps"); e++)
        w->step.past[e] = period.old[e];
    w->start_ms = clock_running_ms();
    x->away_ms = 0;
    while (code < 0) {
        code = call_pause(x->user, poll_ms) ? look(x, w, &period) : EXIT_FINDINGS;
        if (code < 0)
            code = judge(x, w, &period);
        if (code < 0 && x->deadline_ms - clock_running_ms() < ROLLOUT_GRACE_MS / 2)
            code = write_step(x, w->step.percent, "stays at");
    }
    return code;
}

/* Returns EXIT_DONE if the step has passed. */
static int run_step(struct rollout *x, struct watch *w, unsigned percent)
{
    const struct step next = step_next(&w->step, percent);
    int code;

    *w = (struct watch){.step = next, .reason = STR("the rollout cannot go on")};
    call_init_for(&w->call, x->user);
    w->cursors = node_new(&w->call.arena, NODE_MAP);
    code = watch_step(x, w);
    if (w->step.lasted_ms)
        report_step(x, w, code == EXIT_DONE);
    if (code != EXIT_CONFLICT && x->request->is_interrupted && x->request->is_interrupted()) {
        w->reason = STR("the rollout was interrupted");
        code = EXIT_FINDINGS;
    }
    return call_done(&w->call, code);
}

/* ---- all steps ---- */

/* When the old version has few calls or none, nothing shows whether it would do better. So the
 * two are compared at even shares, and if the new one is as good, it gets the step once more. */
static int pass_step(struct rollout *x, struct watch *w, unsigned percent)
{
    int code = run_step(x, w, percent);

    if (code != EXIT_CALLS_FAIL || percent <= EVEN_PERCENT || w->lacks_old)
        return code;
    tell(x->user, TELL_RESULT, "going back to %u%%, to see whether %.*s does better", EVEN_PERCENT,
         STR_ARG(x->options.from));
    code = run_step(x, w, EVEN_PERCENT);
    return code == EXIT_DONE ? run_step(x, w, percent) : code;
}

static int take_back(struct rollout *x, struct str reason, int code)
{
    struct arena *a = &x->call.arena;
    int failure = rollout_require_way_back(x, x->routes);

    if (failure < 0)
        failure = rollout_write(x, plan_step(&x->plan, 0, NULL),
                                arena_printf(a, "taken back: %.*s", STR_ARG(reason)));
    tree_set(a, x->result, "reason", reason);
    if (failure >= 0)
        return tell_error(x->user, failure, "not taken back: %.*s", STR_ARG(reason));
    (void)rollout_wait(x); /* it names the hosts that lack the revision */
    rollout_report(x, "taken back");
    tree_set_number(a, x->result, "undoneBy", (uint64_t)x->revision);
    return tell_error(x->user, code, "taken back in revision %lld: %.*s", (long long)x->revision,
                      STR_ARG(reason));
}

int rollout_run_steps(struct rollout *x)
{
    struct watch *w = MEM_NEW(struct watch);
    int code = EXIT_DONE;

    for (unsigned percent = 1; percent <= 100 && code == EXIT_DONE; percent++)
        code = x->options.steps[percent] ? pass_step(x, w, percent) : code;
    if (code == EXIT_DONE)
        code = rollout_finish(x, plan_step(&x->plan, w->step.percent, NULL), "promoted",
                              arena_printf(&x->call.arena, "%.*s has %u%% of the calls",
                                           STR_ARG(x->options.to), w->step.percent));
    else if (x->revision && code != EXIT_CONFLICT && clock_running_ms() < x->deadline_ms)
        code = take_back(x, w->reason, code);
    if (str_eq(node_text(x->result, "state"), STR("stopped")) && code != EXIT_CONFLICT)
        tell(x->user, TELL_ERROR,
             "the weights stay until the server takes the step back; see weft status");
    mem_free(w);
    return code;
}
