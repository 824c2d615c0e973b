#include "cmd/common/tell.h"
#include "cmd/modules/rollout/common/parts.h"
#include "cmd/operation/service_lookup.h"
#include "cmd/operation/tree.h"
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"

#define GRACE_MS     60000 /* after a step's usual end, until the server takes it back */
#define POLL_MIN_MS  500
#define POLL_MAX_MS  5000
#define CHECK_MIN_MS 600000 /* that a check may take, or as long as a step */

/* The step that is being watched. */
struct watch {
    struct step step;
    struct rollout_counts counts;
    enum step_verdict verdict;
    enum step_end end;
    int64_t away_ms;   /* without a server; it does not count as time of the step */
    int64_t passed_ms; /* when its calls were found good; 0: not yet */
    struct str reason; /* to take the rollout back; empty: there is none, or that is not possible */
};

/* ---- what is told ---- */

static struct str describe_calls(struct arena *a, struct str version, const struct call_counts *c)
{
    const struct str calls =
        arena_printf(a, "%.*s: %llu call%s", STR_ARG(version),
                     (unsigned long long)c->n[COUNTER_CALLS], c->n[COUNTER_CALLS] == 1 ? "" : "s");

    if (c->n[COUNTER_CALLS] == 0)
        return calls;
    return arena_printf(a, "%.*s, %.1f%% failed, p95 %u ms", STR_ARG(calls),
                        100 * step_share(c, COUNTER_FAILED), call_counts_quantile(c, 95));
}

static void add_calls(struct arena *a, struct node *to, const struct call_counts *c)
{
    tree_set_number(a, to, "calls", c->n[COUNTER_CALLS]);
    tree_set_number(a, to, "failed", c->n[COUNTER_FAILED]);
    tree_set_number(a, to, "p95Ms", call_counts_quantile(c, 95));
}

static struct str describe_step(const struct rollout *x, const struct watch *w, struct arena *a)
{
    return arena_printf(a, "%3u%%  %.*s   %.*s%s", w->step.percent,
                        STR_ARG(describe_calls(a, x->options.to, &w->step.calls.new[w->end])),
                        STR_ARG(describe_calls(a, x->options.from, &w->step.calls.old[w->end])),
                        w->counts.is_estimated ? "   estimated" : "");
}

static void report_step(struct rollout *x, const struct watch *w, bool is_good)
{
    struct arena *a = &x->call->arena;
    struct node *step = tree_add(a, x->result, "steps");

    tell(x->user, TELL_RESULT, "%.*s%s", STR_ARG(describe_step(x, w, a)), is_good ? "   good" : "");
    tree_set_number(a, step, "percent", w->step.percent);
    add_calls(a, tree_make(a, step, "to", NODE_MAP), &w->step.calls.new[w->end]);
    add_calls(a, tree_make(a, step, "from", NODE_MAP), &w->step.calls.old[w->end]);
    node_set(step, STR("good"), node_bool(a, is_good));
}

static void report_rule(struct rollout *x, const struct node *route, const struct node *rule,
                        size_t index)
{
    struct arena *a = &x->call->arena;
    const struct route_form *f = route_form_of(node_text(route, "kind"));
    struct node *item = tree_add(a, x->result, "rules");

    tree_set(a, item, "kind", node_text(route, "kind"));
    tree_set(a, item, "namespace", node_text(route, "metadata.namespace"));
    tree_set(a, item, "name", node_text(route, "metadata.name"));
    tree_set_number(a, item, "rule", index + 1);
    tree_set(a, item, "weights", weights_describe(f, rule, a));
    tell(x->user, TELL_RESULT, "%s/%.*s, rule %zu: %.*s", f->kind, STR_ARG(node_text(item, "name")),
         index + 1, STR_ARG(node_text(item, "weights")));
}

/* The weights are for the repository from which the routes come. */
static void report_end(struct rollout *x, const char *state)
{
    tree_set(&x->call->arena, x->result, "state", str_from(state));
    for (const struct plan_rule *r = x->plan.rules; r; r = r->next)
        report_rule(x, r->route, r->rule, r->index);
}

/* Set the reason for a bad verdict, and return its exit code. */
static int explain(const struct rollout *x, struct watch *w)
{
    const struct call_counts *new = &w->step.calls.new[w->end],
                             *old = step_baseline(&w->step, w->end);
    const struct str to = x->options.to, from = x->options.from;
    const enum counter errors = w->verdict == STEP_FAILS ? COUNTER_FAILED : COUNTER_CLIENT_ERRORS;
    struct arena *a = &x->call->arena;

    if (w->verdict == STEP_FAILS || w->verdict == STEP_REJECTS)
        w->reason = arena_printf(
            a, "%.*s %s %.1f%% of calls, and %.*s %.1f%%; see weft %s", STR_ARG(to),
            w->verdict == STEP_FAILS ? "fails" : "gives a status of 4xx to",
            100 * step_share(new, errors), STR_ARG(from), 100 * step_share(old, errors),
            w->verdict == STEP_FAILS ? "failures" : "top");
    else if (w->verdict == STEP_SLOW && x->options.limits.max_p95_ms)
        w->reason = arena_printf(a, "the 95th percentile of %.*s is above %u ms", STR_ARG(to),
                                 x->options.limits.max_p95_ms);
    else if (w->verdict == STEP_SLOW)
        w->reason = arena_printf(a, "%.*s takes %u ms for a usual call, and %.*s %u ms",
                                 STR_ARG(to), call_counts_quantile(new, 50), STR_ARG(from),
                                 call_counts_quantile(old, 50));
    else if (w->verdict == STEP_FEW_CALLS)
        w->reason =
            arena_printf(a,
                         "%.*s got too few calls to judge it, %llu of %llu; raise --each or "
                         "the first of --steps, or lower --min-calls",
                         STR_ARG(to), (unsigned long long)new->n[COUNTER_CALLS],
                         (unsigned long long)x->options.limits.min_calls);
    else
        w->reason =
            arena_printf(a, "%.*s cannot be judged, because %s; see weft status", STR_ARG(to),
                         w->verdict == STEP_SILENT ? "one of its hosts does not report"
                                                   : "both versions fail most calls");
    return w->verdict >= STEP_FEW_CALLS ? EXIT_TIMEOUT : EXIT_CALLS_FAIL;
}

/* ---- steps ---- */

static bool is_interrupted(const struct rollout *x)
{
    return x->front->is_interrupted && x->front->is_interrupted();
}

static int write_plan(struct rollout *x, struct str what, bool waits)
{
    struct arena *a = &x->call->arena;

    return rollout_write(x, plan_documents(&x->plan, a),
                         arena_printf(a, "rollout of %.*s: %.*s", STR_ARG(x->label), STR_ARG(what)),
                         waits);
}

/* Writing a step again puts off its deadline. */
static int write_step(struct rollout *x, unsigned percent, bool is_new)
{
    const int64_t lasts_ms = x->options.limits.each_ms + GRACE_MS, start_ms = clock_running_ms();
    struct arena *a = &x->call->arena;
    struct node *annotation = node_new(a, NODE_MAP);
    const unsigned writes = x->writes;
    int code;

    tree_set(a, annotation, "service", x->label);
    tree_set(a, annotation, "from", x->options.from);
    tree_set(a, annotation, "to", x->options.to);
    tree_set_number(a, annotation, "percent", percent);
    tree_set_number(a, annotation, "write", writes + 1);
    tree_set_number(a, annotation, "seconds", (uint64_t)(lasts_ms + 999) / 1000);
    plan_step(&x->plan, percent, annotation);
    code = write_plan(x,
                      arena_printf(a, "%.*s %s %u%%", STR_ARG(x->options.to),
                                   is_new ? "gets" : "stays at", percent),
                      is_new);
    if (x->writes > writes)
        x->deadline_ms = start_ms + lasts_ms;
    return code;
}

static int count_calls(struct rollout *x, struct watch *w, struct call *c)
{
    const struct node *service = c->root;
    const bool is_first = !w->counts.cursors;
    struct step_calls period;
    const int code = rollout_count(x, &w->counts, service, &period, &w->step.is_silent);

    if (code != -1)
        return code;
    if (is_first) {
        w->counts.start_ms = clock_running_ms();
        w->away_ms = 0;
        for (enum step_end e = 0; e < STEP_ENDS && !node_first(x->result, "steps"); e++)
            w->step.past[e] = period.old[e];
        return -1;
    }
    step_add(&w->step, &x->options.limits, &period,
             clock_running_ms() - w->counts.start_ms - w->away_ms);
    w->verdict = step_judge(&w->step, &x->options.limits, &w->end);
    tell_progress(x->user, describe_step(x, w, &c->arena));
    return w->verdict > STEP_GOOD ? explain(x, w) : -1;
}

static int look(struct rollout *x, struct watch *w)
{
    struct call c;
    int code = rollout_check_routes(x);

    call_init_for(&c, x->user);
    if (code == -1)
        code = rollout_send(x, &c, "GET",
                            arena_printf(&c.arena, "/v1/services/%.*s", STR_ARG(x->label)), NULL);
    if (code != -1 || (c.status != 200 && c.status != 404))
        return call_done(&c, code != -1 ? code : call_refused(&c));
    if (rollout_next_healthy(node_first(c.root, "endpoints.workloads"), x->options.to))
        return call_done(&c, count_calls(x, w, &c));
    w->reason = arena_printf(&x->call->arena, "%.*s has no healthy instance any more",
                             STR_ARG(x->options.to));
    return call_done(&c, EXIT_UNHEALTHY);
}

/* The calls are still judged while the check runs. */
static int run_check(const struct rollout *x, struct watch *w)
{
    const enum rollout_check result =
        x->front->check ? x->front->check(x->user, w->step.percent) : ROLLOUT_CHECK_PASSED;

    w->passed_ms = w->passed_ms ? w->passed_ms : clock_running_ms();
    if (result == ROLLOUT_CHECK_PASSED)
        return EXIT_DONE;
    if (result == ROLLOUT_CHECK_RUNS &&
        clock_running_ms() - w->passed_ms < MAX(x->options.limits.each_ms, CHECK_MIN_MS))
        return -1;
    w->reason = result == ROLLOUT_CHECK_RUNS ? STR("the check has not ended in time")
                                             : STR("the check has failed");
    return EXIT_COMMAND_FAILED;
}

/* Returns EXIT_DONE if the step has passed. */
static int watch_step(struct rollout *x, struct watch *w)
{
    const int64_t poll_ms = MIN(MAX(x->options.limits.each_ms / 20, POLL_MIN_MS), POLL_MAX_MS);
    const unsigned writes = x->writes;
    int code = write_step(x, w->step.percent, true);

    if (code != -1 && code != EXIT_CONFLICT && x->writes > writes)
        w->reason = STR("the step has not reached all hosts");
    while (code < 0 && !is_interrupted(x)) {
        const int64_t start_ms = clock_running_ms();

        code = look(x, w);
        if (code == -1 && (w->passed_ms || w->verdict == STEP_GOOD))
            code = run_check(x, w);
        if (code == -1 && x->deadline_ms - clock_running_ms() < GRACE_MS / 2)
            code = write_step(x, w->step.percent, false);
        if (code == ROLLOUT_NO_ANSWER && clock_running_ms() >= x->deadline_ms)
            return tell_error(x->user, EXIT_UNREACHABLE, "%s", x->failure.text);
        if (code < 0 && !call_pause(x->user, w->passed_ms ? 2 * POLL_MIN_MS : poll_ms))
            break;
        w->away_ms += code == ROLLOUT_NO_ANSWER ? clock_running_ms() - start_ms : 0;
    }
    if (code > EXIT_DONE && code != EXIT_CONFLICT && w->reason.n == 0)
        w->reason = STR("the rollout cannot go on");
    if (code >= 0 && (code == EXIT_CONFLICT || !is_interrupted(x)))
        return code;
    w->reason = STR("the rollout was interrupted");
    return EXIT_FINDINGS;
}

static int take_back(struct rollout *x, struct str reason, int code)
{
    const unsigned writes = x->writes;
    int failure;

    plan_step(&x->plan, 0, NULL);
    failure =
        write_plan(x, arena_printf(&x->call->arena, "taken back: %.*s", STR_ARG(reason)), true);
    tree_set(&x->call->arena, x->result, "reason", reason);
    if (x->writes == writes)
        return tell_error(x->user, failure, "not taken back: %.*s", STR_ARG(reason));
    report_end(x, "taken back");
    tree_set_number(&x->call->arena, x->result, "undoneBy", (uint64_t)x->revision);
    return tell_error(x->user, code, "taken back in revision %lld: %.*s", (long long)x->revision,
                      STR_ARG(reason));
}

static int promote(struct rollout *x, unsigned percent)
{
    const struct str what = arena_printf(&x->call->arena, "%.*s has %u%% of the calls",
                                         STR_ARG(x->options.to), percent);
    const unsigned writes = x->writes;
    int code;

    plan_step(&x->plan, percent, NULL);
    code = write_plan(x, what, true);
    if (x->writes == writes)
        return code;
    report_end(x, "promoted");
    tell(x->user, TELL_RESULT, "promoted in revision %lld: %.*s", (long long)x->revision,
         STR_ARG(what));
    return code == -1 ? EXIT_DONE : code; /* a host may not have it yet */
}

static int run_steps(struct rollout *x)
{
    struct watch *w = MEM_NEW(struct watch);
    int code = EXIT_DONE;

    for (unsigned percent = 1; percent <= 100 && code == EXIT_DONE; percent++) {
        struct step next = {.percent = percent};

        if (!x->options.steps[percent])
            continue;
        for (enum step_end e = 0; e < STEP_ENDS; e++)
            next.past[e] = *step_baseline(&w->step, e);
        *w = (struct watch){.step = next};
        arena_init(&w->counts.arena);
        code = watch_step(x, w);
        arena_done(&w->counts.arena);
        if (w->step.lasted_ms)
            report_step(x, w, code == EXIT_DONE);
    }
    if (code == EXIT_DONE)
        code = promote(x, w->step.percent);
    else if (w->reason.n && x->writes)
        code = take_back(x, w->reason, code);
    if (x->writes && !node_path(x->result, "state") && code != EXIT_CONFLICT)
        tell(x->user, TELL_ERROR,
             "the weights stay until the server takes the step back; see weft status");
    mem_free(w);
    return code;
}

/* ---- the start ---- */

static int list_documents(struct rollout *x, const char *plural, struct str ns, struct node *list)
{
    struct call *c = x->call;
    const int code = call_ask(
        c, "GET",
        arena_printf(&c->arena, "/v1/%s%s%.*s", plural, ns.n ? "?namespace=" : "", STR_ARG(ns)),
        "application/json", NULL, STR_NONE);

    for (struct node *n = code < 0 ? node_first(c->root, "items") : NULL, *next; n; n = next) {
        next = n->next;
        n->next = NULL;
        node_append(list, n);
    }
    return code;
}

static bool is_rolling(const struct rollout *x, const struct node *route)
{
    return str_eq(node_text(weights_parse(weights_annotation(route), &x->call->arena), "service"),
                  x->label);
}

static int abort_rollout(struct rollout *x, const struct node *routes)
{
    struct arena *a = &x->call->arena;
    struct node *documents = node_new(a, NODE_LIST);
    int code;

    for (const struct node *n = routes->first; n; n = n->next) {
        if (!is_rolling(x, n))
            continue;
        node_append(documents, node_copy(a, n));
        weights_restore(documents->last, a);
    }
    if (documents->count == 0) {
        tree_set(a, x->result, "state", STR("unchanged"));
        tell(x->user, TELL_RESULT, "no rollout of %.*s is running", STR_ARG(x->label));
        return EXIT_DONE;
    }
    code = rollout_write(x, documents,
                         arena_printf(a, "rollout of %.*s: aborted", STR_ARG(x->label)), true);
    if (code != -1)
        return code;
    tree_set(a, x->result, "state", STR("taken back"));
    tell(x->user, TELL_RESULT, "taken back in revision %lld", (long long)x->revision);
    return EXIT_DONE;
}

/* A port without a protocol is detected, and may have requests. */
static int require_requests(const struct rollout *x, const struct node *service)
{
    for (const struct node *n = node_first(service, "service.ports"); n; n = n->next) {
        const struct str protocol = arena_lower(&x->call->arena, node_text(n, "protocol"));

        if (protocol.n == 0 || str_has_word(STR("auto http http2 grpc grpc-web"), protocol))
            return -1;
    }
    return tell_error(x->user, EXIT_REFUSED,
                      "%.*s has no port with HTTP or gRPC, so there are no requests to count",
                      STR_ARG(x->label));
}

static int require_healthy(const struct rollout *x, struct str version)
{
    if (rollout_next_healthy(node_first(x->plan.versions.service, "endpoints.workloads"), version))
        return -1;
    return tell_error(x->user, EXIT_REFUSED,
                      "%.*s has no healthy instance with the version %.*s; see weft describe "
                      "service %.*s",
                      STR_ARG(x->label), STR_ARG(version), STR_ARG(x->label));
}

/* A route has one annotation, so it may also be taken by the rollout of another service. */
static int require_no_rollout(const struct rollout *x, const struct node *routes)
{
    struct str other = STR_NONE;

    for (const struct plan_rule *r = x->plan.rules; r && other.n == 0; r = r->next)
        other = node_text(weights_parse(weights_annotation(r->route), &x->call->arena), "service");
    for (const struct node *n = routes->first; n && other.n == 0; n = n->next)
        other = is_rolling(x, n) ? x->label : other;
    if (other.n == 0)
        return -1;
    return tell_error(
        x->user, EXIT_CONFLICT,
        "a rollout of %.*s is running; wait for it, or take it back with weft rollout "
        "%.*s --abort",
        STR_ARG(other), STR_ARG(other));
}

static int hold(struct rollout *x)
{
    const struct str what =
        arena_printf(&x->call->arena, "calls go to %.*s", STR_ARG(x->options.hold));
    const struct node *documents;
    int code;

    plan_hold(&x->plan, x->options.hold);
    documents = plan_documents(&x->plan, &x->call->arena);
    if (documents->count == 0)
        return tell_error(x->user, EXIT_REFUSED, "the callers of each rule ask for one version");
    code = rollout_write(
        x, documents,
        arena_printf(&x->call->arena, "rollout of %.*s: %.*s", STR_ARG(x->label), STR_ARG(what)),
        true);
    if (code != -1)
        return code;
    report_end(x, "held");
    tell(x->user, TELL_RESULT, "held in revision %lld: %.*s", (long long)x->revision,
         STR_ARG(what));
    return EXIT_DONE;
}

static int start(struct rollout *x, struct node *routes)
{
    const struct rollout_options *o = &x->options;
    int code = require_requests(x, x->plan.versions.service);
    struct err err;
    bool is_done;

    if (code < 0 && plan_find(&x->plan, routes, o->route, &err))
        return tell_failure(x->user, &err);
    if (code < 0)
        code = require_no_rollout(x, routes);
    if (code < 0)
        code = require_healthy(x, o->hold.n ? o->hold : o->to);
    if (code >= 0 || o->hold.n)
        return code >= 0 ? code : hold(x);
    if (plan_start(&x->plan, o->from, o->to, &is_done, &err))
        return tell_failure(x->user, &err);
    if (is_done) {
        report_end(x, "unchanged");
        tell(x->user, TELL_RESULT, "%.*s has all calls already", STR_ARG(o->to));
        return EXIT_DONE;
    }
    code = require_healthy(x, o->from);
    if (code < 0) /* some users may change routes, but not count calls */
        code = call_ask(x->call, "POST", STR("/v1/requests"), "application/json",
                        "application/json", STR("{\"summary\":true,\"hosts\":[]}"));
    return code < 0 ? run_steps(x) : code;
}

static int read_and_start(struct rollout *x, const struct rollout_request *q)
{
    struct arena *a = &x->call->arena;
    struct node *routes = node_new(a, NODE_LIST), *rules = node_new(a, NODE_LIST),
                *services = node_new(a, NODE_LIST);
    const struct node *service;
    int code = service_require(x->call, q->service, q->ns, false, &service);

    for (size_t i = 0; i < ROUTE_FORMS && code < 0; i++)
        code = list_documents(x, route_forms[i].plural, STR(""), routes);
    if (code >= 0)
        return code;
    x->label = service_label(a, service);
    tree_set(a, x->result, "service", x->label);
    if (q->aborts)
        return abort_rollout(x, routes);
    code = list_documents(x, "destinationrules", STR(""), rules);
    if (code < 0)
        code = list_documents(x, "svc", node_text(service, "namespace"), services);
    if (code >= 0)
        return code;
    versions_init(&x->plan.versions, service, rules, services, a);
    code = start(x, routes);
    versions_done(&x->plan.versions);
    return code;
}

int rollout_run(const struct api_user *user, const struct rollout_request *q,
                const struct rollout_front *front)
{
    struct call c;
    struct rollout x = {
        .user = user, .front = front, .call = &c, .deadline_ms = clock_running_ms() + GRACE_MS};
    struct err err;
    int code;

    if (!q->aborts && rollout_read_options(q->options, &x.options, &err))
        return tell_error(user, EXIT_USAGE, "%s", err.text);
    call_init_for(&c, user);
    x.result = node_new(&c.arena, NODE_MAP);
    code = read_and_start(&x, q);
    if (x.writes) {
        tree_set_number(&c.arena, x.result, "revision", (uint64_t)x.revision);
        if (!node_path(x.result, "state"))
            tree_set(&c.arena, x.result, "state", STR("stopped"));
    }
    if (node_path(x.result, "state"))
        front->show(user, x.result);
    return call_done(&c, code);
}
