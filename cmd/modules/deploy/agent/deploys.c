/* Deploys in the agent: takes an instance out of use, holds its calls while it restarts, and
 * watches the new one (deploys.h). */
#include <stdio.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/readiness.h"
#include "cmd/agent/local/parts.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/cli/command.h"
#include "cmd/modules/deploy/agent/deploy_parts.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"

#define IDLE_MS   1000  /* between steps while no deploy is in progress */
#define LINGER_MS 60000 /* for the command line to read the result */
#define TOLD_MS   5000  /* for callers to learn of a failure */
#define ID_BYTES  64u

/* For a first request without them; they are the defaults of weft deploy. */
#define DEADLINE_MS 30000
#define TIMEOUT_MS  120000
#define WATCH_MS    30000

/* ---- the list ---- */

const struct local_service *deploy_each_service(const struct deploy *d, size_t *i)
{
    const struct local_set *local = &d->all->agent->local;

    while (*i < local->service_count) {
        if (service_name_is(&d->name, &local->services[(*i)++]))
            return &local->services[*i - 1];
    }
    return NULL;
}

bool deploy_names_overlap(const struct service_name *a, const struct service_name *b)
{
    return str_eq(a->ns, b->ns) && str_eq(a->service, b->service) &&
           (!a->instance.n || !b->instance.n || str_eq(a->instance, b->instance));
}

static struct deploy *find(const struct deploys *all, struct str id)
{
    struct deploy *d = all->first;

    while (d && !str_eq(d->id, id))
        d = d->next;
    return d;
}

static int64_t read_number(const struct node *n, const char *name, int64_t otherwise)
{
    return node_path(n, name) ? (int64_t)MIN(node_uint(n, name), INT32_MAX) : otherwise;
}

/* `n` is a request or a row of the file, or NULL. */
static struct deploy *add(struct deploys *all, struct str id, struct str text, const struct node *n)
{
    struct deploy *d = MEM_NEW(struct deploy);

    d->all = all;
    d->id = str_copy(id);
    d->text = str_copy(text);
    d->name = service_name_read(d->text);
    d->max_unavailable = MAX(read_number(n, "maxUnavailable", 1), 1);
    d->state.deadline_ms = read_number(n, "deadlineMs", DEADLINE_MS);
    d->state.timeout_ms = read_number(n, "timeoutMs", TIMEOUT_MS);
    d->watch_ms = read_number(n, "watchMs", WATCH_MS);
    d->lease_ms = read_number(n, "leaseMs", 0);
    d->state.since_ms = d->heard_ms = deploy_now_ms(d);
    map_init(&d->pages);
    map_init(&d->groups);
    buf_init(&d->report.cursors, LIMIT_API_BODY_BYTES);
    buf_init(&d->warnings, LIMIT_API_BODY_BYTES / 4);
    d->next = all->first;
    all->first = d;
    timer_in(&all->timer, 0);
    return d;
}

static void drop(struct deploy **at)
{
    struct deploy *d = *at;

    *at = d->next;
    deploy_report_restart(d);
    buf_done(&d->report.cursors);
    buf_done(&d->warnings);
    map_done(&d->pages);
    map_done(&d->groups);
    sockdiag_close(&d->sockets);
    mem_free(d->former_listeners.all);
    mem_free(d->listeners.all);
    str_free(d->id);
    str_free(d->text);
    mem_free(d);
}

static bool holds_port(const struct deploy *d)
{
    const struct map_entry *e;
    size_t i = 0;

    while ((e = map_each(&d->all->agent->held_ports, &i)) && e->value != d)
        continue;
    return e != NULL;
}

static bool may_be_container(const struct agent_state *a, const struct service_name *name)
{
    return !name->instance.n && agent_allows_container(&a->settings, name->ns, name->service);
}

static const char *result_of(const struct deploy *d)
{
    if (d->state.exit_code == EXIT_DONE)
        return d->has_command_ended ? "ok" : "interrupted";
    if (d->state.exit_code >= EXIT_COMMAND_FAILED ||
        (d->state.exit_code == EXIT_UNREACHABLE && d->state.phase == DEPLOY_FAILED))
        return "failed";
    return d->command_ms || d->has_command_ended ? "replaced" : "not run";
}

static void record_result(const struct deploy *d)
{
    const struct node *row = audit_queue_close(drains_audit(d->all->drains), d->id, result_of(d),
                                               d->state.exit_code, d->detail);

    if (row)
        log_info("deploy has ended service=%.*s result=%s: by %.*s",
                 STR_ARG(node_text(row, "service")), result_of(d), STR_ARG(node_text(row, "user")));
}

static void run(struct task *t, unsigned notes)
{
    struct deploys *all = CONTAINER(t, struct deploys, task);
    int64_t pause_ms = IDLE_MS;

    (void)notes; /* every deploy looks at its own state */
    for (struct deploy **at = &all->first, *d; (d = *at);) {
        /* A container may be gone only because its new version does not start. */
        const bool is_removed =
            !deploy_each_service(d, &(size_t){0}) && !may_be_container(all->agent, &d->name);

        if (all->agent->is_ready) { /* until then, a predecessor takes the steps */
            deploy_step(d, d->state.phase == DEPLOY_FAILED && is_removed ? DEPLOY_DISMISSED : 0);
            deploy_report_step(d);
            if (d->state.phase >= DEPLOY_RECOVERING)
                record_result(d);
        }
        if (d->state.phase < DEPLOY_FAILED)
            pause_ms = READINESS_POLL_MS;
        if (d->state.phase == DEPLOY_ENDED && deploy_now_ms(d) - d->state.since_ms > LINGER_MS) {
            assert(!all->agent->is_ready || !holds_port(d));
            drop(at);
            deploys_save(all);
        } else {
            at = &d->next;
        }
    }
    if (all->first)
        timer_in(&all->timer, pause_ms);
}

/* ---- on disk ---- */

static const struct state_file file = {
    .name = "deploys.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .is_array = true,
    .if_unusable = "deploys in progress and failed ones are forgotten",
    .if_unsaved = "a restart of the agent forgets deploys in progress and failed ones",
};

static void write_state(const struct deploy *d, struct json_writer *w)
{
    json_str(w, "service", d->text);
    json_cstr(w, "phase", deploy_phases[d->state.phase].shown);
    json_int(w, "exitCode", d->state.exit_code);
    json_cstr(w, "detail", d->detail);
}

static void write_groups(const struct deploy *d, struct json_writer *w)
{
    const struct map_entry *e;

    json_array(w, "groups");
    for (size_t i = 0; (e = map_each(&d->groups, &i));)
        json_str(w, NULL, e->key);
    json_end(w);
}

void deploys_save(const struct deploys *all)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    if (all->agent->settings.standalone_dir)
        return;
    buf_init(&b, file.max_bytes);
    json_array(&w, NULL);
    for (const struct deploy *d = all->first; d; d = d->next) {
        json_object(&w, NULL);
        write_state(d, &w);
        json_str(&w, "id", d->id);
        json_int(&w, "maxUnavailable", d->max_unavailable);
        json_int(&w, "deadlineMs", d->state.deadline_ms);
        json_int(&w, "timeoutMs", d->state.timeout_ms);
        json_int(&w, "watchMs", d->watch_ms);
        json_int(&w, "leaseMs", d->lease_ms);
        json_cstr(&w, "step", deploy_phases[d->state.phase].name);
        json_int(&w, "holdEndsMs",
                 loop_wall_ms(all->agent->loop) + MAX(d->state.hold_end_ms - deploy_now_ms(d), 0));
        json_flag(&w, "repairs", d->repairs);
        json_flag(&w, "wasUnused", d->was_unused);
        json_flag(&w, "commandEnded", d->has_command_ended);
        json_flag(&w, "hasDrain", d->is_of_0_6);
        json_flag(&w, "withoutServer", !d->has_met_server);
        write_groups(d, &w);
        json_end(&w);
    }
    json_end(&w);
    (void)state_file_save(all->agent->files, &file, &b, NULL); /* it reports a failure */
    buf_done(&b);
}

/* A phase that a restart has interrupted gets its full time again, but its hold does not. */
static void load_one(struct deploys *all, const struct node *n)
{
    struct deploy *d = find(all, node_text(n, "id"));
    const struct str step = node_text(n, node_get(n, STR("step")) ? "step" : "phase");
    const uint64_t wall_ms = (uint64_t)loop_wall_ms(all->agent->loop);
    const uint64_t end_ms = node_path(n, "holdEndsMs") ? node_uint(n, "holdEndsMs") : UINT64_MAX;
    enum deploy_phase phase = DEPLOY_WAITING;

    while (phase < DEPLOY_ENDED && !str_eq(step, str_from(deploy_phases[phase].name)))
        phase++;
    if (!d)
        d = add(all, node_text(n, "id"), node_text(n, "service"), n);
    else if (phase <= d->state.phase)
        return;
    d->state.phase = phase;
    d->state.since_ms = deploy_now_ms(d);
    d->state.hold_end_ms = 0;
    if (deploy_phases[phase].holds && phase != DEPLOY_FINISHING && end_ms > wall_ms)
        d->state.hold_end_ms =
            d->state.since_ms + (int64_t)MIN(end_ms - wall_ms, (uint64_t)d->state.timeout_ms);
    d->state.exit_code = (int)read_number(n, "exitCode", 0);
    d->repairs = node_is_true(n, "repairs");
    d->was_unused = node_is_true(n, "wasUnused");
    d->has_command_ended = node_is_true(n, "commandEnded");
    d->is_of_0_6 = node_is_true(n, "hasDrain");
    d->has_met_server = !node_is_true(n, "withoutServer");
    for (const struct node *group = node_first(n, "groups"); group; group = group->next)
        (void)map_put(&d->groups, group->text, d);
    str_fit(d->detail, sizeof(d->detail), node_text(n, "detail"));
    if (phase == DEPLOY_WATCHING)
        (void)deploy_look_at_listeners(d, true);
    (void)deploy_apply_hold(d);
}

static void reload(struct deploys *all)
{
    struct state_json saved;
    const struct node *list;

    if (!all || all->agent->settings.standalone_dir)
        return;
    list = state_file_load(all->agent->files, &file, &saved);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        load_one(all, n);
    state_json_done(&saved);
}

/* ---- the command line ---- */

static int check_service(const struct agent_state *a, struct str text, struct err *err)
{
    const struct service_name name = service_name_read(text);

    for (size_t i = 0; i < a->local.service_count; i++) {
        const struct local_service *s = &a->local.services[i];

        if (!service_name_is(&name, s))
            continue;
        if (model_is_gateway(s))
            return err_set(err, ERR_INVALID, "%.*s is a gateway, which has no program to deploy",
                           STR_ARG(text));
        return 0;
    }
    return err_set(err, ERR_MISSING, "this host has no service %.*s%s", STR_ARG(text),
                   may_be_container(a, &name) ? "; start its first container without weft deploy"
                                              : ": weft service list");
}

/* A failure of several instances goes on for those that `name` does not cover. */
static void keep_other_failures(const struct deploy *failed, const struct service_name *name)
{
    const struct local_service *s;
    char id[ID_BYTES], text[DEPLOY_TEXT_MAX];

    for (size_t i = 0; (s = deploy_each_service(failed, &i));) {
        struct deploy *d;

        if (service_name_is(name, s) || !s->instance.n)
            continue;
        (void)snprintf(id, sizeof(id), "%zu-%.*s", i, STR_ARG(failed->id));
        (void)snprintf(text, sizeof(text), "%.*s@%.*s", STR_ARG(failed->text),
                       STR_ARG(s->instance));
        d = add(failed->all, str_from(id), str_from(text), NULL);
        d->state = failed->state;
        d->state.phase = DEPLOY_FAILED;
        memcpy(d->detail, failed->detail, sizeof(d->detail));
    }
}

static bool has_failed(const struct deploy *d)
{
    return d->state.phase == DEPLOY_RECOVERING || d->state.phase == DEPLOY_FAILED;
}

/* End an earlier deploy. `d` takes over its turn and its held calls, without a gap. */
static void supersede(struct deploy *former, struct deploy *d)
{
    struct map_entry *e;
    struct err ignored;

    for (size_t i = 0; (e = map_each(&d->all->agent->held_ports, &i));) {
        if (e->value == former)
            e->value = d;
    }
    if (former->state.phase != DEPLOY_WAITING && former->state.phase != DEPLOY_ENDED) {
        deploy_step(d, DEPLOY_GRANTED);
        d->was_unused = former->was_unused;
        d->repairs |= former->state.phase >= DEPLOY_RUNNING || former->repairs;
        d->has_met_server |= former->has_met_server;
        for (size_t i = 0; (e = map_each(&former->groups, &i));)
            (void)map_put(&d->groups, e->key, d);
    }
    if (has_failed(former))
        keep_other_failures(former, &d->name);
    if (former->state.phase == DEPLOY_FAILED && former->is_of_0_6)
        (void)!drains_end(d->all->drains, former->text, 0, &ignored);
    deploy_step(former, DEPLOY_REPLACED);
    former->report.is_done = true;
    former->report.due_ms = INT64_MAX;
}

static int refuse_id(const struct deploy *d, struct err *err)
{
    return err_set(err, ERR_CONFLICT,
                   "%.*s is the id of an earlier deploy of %.*s; give each deploy its own",
                   STR_ARG(d->id), STR_ARG(d->text));
}

static bool names_other_service(const struct deploy *d, const struct node *request)
{
    const struct service_name name = service_name_read(node_text(request, "service"));

    return name.service.n > 0 && !deploy_names_overlap(&d->name, &name);
}

int deploys_check_waiting(const struct deploys *all, const struct node *request, struct err *err)
{
    const struct str id = node_text(request, "id"), text = node_text(request, "service");
    const struct deploy *d = find(all, id);
    const bool is_end = node_path(request, "commandEnded") || node_path(request, "commandFailure");

    if (!id.n || id.n > ID_BYTES)
        return err_set(err, ERR_INVALID, "id must have 1 to %u bytes", ID_BYTES);
    if (d && text.n && (!str_eq(text, d->text) || (!is_end && d->state.phase > DEPLOY_RUNNING)))
        return refuse_id(d, err);
    return 0;
}

static int check_request(const struct deploys *all, const struct node *request, struct err *err)
{
    const struct str text = node_text(request, "service"), id = node_text(request, "id");
    const struct service_name name = service_name_read(text);
    bool has_former = false;

    if (!text.n || !id.n || id.n > ID_BYTES)
        return err_set(err, ERR_CONFLICT, "the agent does not know this deploy: weft status");
    for (const struct deploy *d = all->first; d; d = d->next) {
        if (d->state.phase == DEPLOY_ENDED || !deploy_names_overlap(&d->name, &name))
            continue;
        if (!has_failed(d) && !deploy_is_abandoned(d) &&
            !((d->state.phase > DEPLOY_RUNNING || d->lease_ms) && node_is_true(request, "force")))
            return err_set(err, ERR_CONFLICT,
                           "%.*s is being deployed on this host already; once its command has "
                           "ended, --force replaces that deploy",
                           STR_ARG(d->text));
        has_former |= str_eq(d->name.instance, name.instance);
    }
    return has_former ? 0 : check_service(all->agent, text, err); /* a container may be gone */
}

static struct deploy *begin(struct deploys *all, const struct node *request, bool is_waiting)
{
    struct deploy *d = add(all, node_text(request, "id"), node_text(request, "service"), request);

    d->is_untold = true;
    if (is_waiting && !d->lease_ms) /* the process of its client ends with the response */
        d->lease_ms = MAX(d->state.timeout_ms, 1);
    if (node_is_true(request, "force") || all->agent->settings.standalone_dir)
        deploy_step(d, DEPLOY_GRANTED);
    for (struct deploy *former = d->next; former; former = former->next) {
        /* One that has ended while its command line was suspended may still hear from that. */
        const bool may_resume = former->state.exit_code == EXIT_DONE && !former->has_command_ended;

        if ((former->state.phase != DEPLOY_ENDED || may_resume) &&
            deploy_names_overlap(&former->name, &d->name))
            supersede(former, d);
    }
    deploys_save(all);
    return d;
}

static void write_tally(struct json_writer *w, const char *name, struct deploy_tally t)
{
    json_object(w, name);
    json_uint(w, "calls", t.calls);
    json_uint(w, "failed", t.errors[DEPLOY_5XX]);
    json_uint(w, "rejected", t.errors[DEPLOY_4XX]);
    json_end(w);
}

/* The next command may be a deploy on another host, which must meet the result. */
static bool is_over(const struct deploy *d)
{
    const struct uplink *u = d->all->agent->uplink;

    return d->state.phase >= DEPLOY_RECOVERING && d->report.is_done &&
           (!uplink_is_up(u) ||
            (uplink_callers_know(u) &&
             !audit_queue_is_pending(drains_audit(d->all->drains), d->id)) ||
            deploy_now_ms(d) - d->state.since_ms > TOLD_MS);
}

static void write_progress(const struct deploy *d, struct buf *out)
{
    const struct local_service *s = deploy_each_service(d, &(size_t){0});
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    write_state(d, &w);
    json_bool(&w, "over", is_over(d));
    json_bool(&w, "late", d->is_late);
    json_bool(&w, "unchecked", s && !readiness_has_check(d->all->agent->readiness, s));
    json_str(&w, "warnings", buf_str(&d->warnings));
    json_int(&w, "watchedMs", d->watch.watched_ms);
    json_flag(&w, "awaitsCallers",
              d->state.phase == DEPLOY_WATCHING && !d->known_ms && !d->needs_no_server);
    json_uint(&w, "heldMs", d->held_ms);
    json_bool(&w, "drained", s && drains_has(d->all->drains, s));
    write_tally(&w, "instance", d->watch.own);
    write_tally(&w, "others", d->watch.others);
    write_tally(&w, "before", d->watch.before.own);
    write_tally(&w, "during", d->during);
    json_end(&w);
}

static enum deploy_answer answer_to(const struct deploy *d, const struct node *request)
{
    const bool is_end =
        node_is_true(request, "commandEnded") || node_text(request, "commandFailure").n;

    if (!is_end && d->state.phase <= DEPLOY_RUNNING)
        return d->state.phase == DEPLOY_RUNNING ? DEPLOY_ANSWER_GO : DEPLOY_ANSWER_WAIT;
    if (is_end && d->state.phase < DEPLOY_RUNNING) /* nobody was told to run the command */
        return DEPLOY_ANSWER_STOP;
    if (!is_over(d))
        return DEPLOY_ANSWER_WAIT;
    return is_end && d->state.exit_code == EXIT_DONE ? DEPLOY_ANSWER_GO : DEPLOY_ANSWER_STOP;
}

int deploys_handle(struct deploys *all, const struct node *request, const struct audit_user *user,
                   bool is_waiting, struct buf *out, enum deploy_answer *answer, struct err *err)
{
    const struct str failure = node_text(request, "commandFailure");
    struct deploy *d = find(all, node_text(request, "id"));

    if (d && names_other_service(d, request))
        return refuse_id(d, err);
    if (!d && (check_request(all, request, err) ||
               audit_queue_check_room(drains_audit(all->drains), err)))
        return -1;
    if (!d) {
        d = begin(all, request, is_waiting);
        audit_queue_open(drains_audit(all->drains), d->id, d->text, user);
    }
    d->pid = d->lease_ms ? 0 : user->pid;
    d->heard_ms = deploy_now_ms(d);
    d->is_untold &= d->state.phase < DEPLOY_RUNNING;
    if (failure.n && d->state.phase >= DEPLOY_RUNNING && d->state.exit_code == EXIT_DONE) {
        str_fit(d->detail, sizeof(d->detail), failure);
        deploy_step(d, DEPLOY_COMMAND_FAILED);
    } else if (node_is_true(request, "commandEnded") && d->state.phase >= DEPLOY_RUNNING &&
               !d->has_command_ended) {
        d->has_command_ended = true;
        deploy_step(d, DEPLOY_COMMAND_ENDED);
    }
    write_progress(d, out);
    *answer = answer_to(d, request);
    return 0;
}

/* ---- the hooks ---- */

/* End the failed deploys of a service, or of all if it is empty. */
static bool undrain(void *self, struct str service)
{
    struct deploys *all = self;
    const struct service_name name = service_name_read(service);
    bool has_one = false;

    for (struct deploy *d = all->first; d; d = d->next) {
        if (!has_failed(d) || (service.n && !deploy_names_overlap(&d->name, &name)))
            continue;
        if (service.n)
            keep_other_failures(d, &name);
        deploy_step(d, DEPLOY_DISMISSED);
        has_one = true;
    }
    return has_one;
}

static enum instance_effect find_effect(const void *self, const struct local_service *s)
{
    const struct deploys *all = self;

    for (const struct deploy *d = all->first; d; d = d->next) {
        if (!deploy_phases[d->state.phase].is_aside || !service_name_is(&d->name, s))
            continue;
        if (d->state.phase == DEPLOY_RUNNING && !deploy_holds(&d->state, deploy_now_ms(d)))
            return EFFECT_RESTARTS;
        return d->state.phase == DEPLOY_FAILED ? EFFECT_SETS_ASIDE : EFFECT_HIDES_HEALTH;
    }
    return EFFECT_NONE;
}

static void add_problems(const void *self, struct problems *p)
{
    const struct deploys *all = self;

    for (const struct deploy *d = all->first; d; d = d->next) {
        if (has_failed(d))
            problems_add(
                p, PROBLEM_DEPLOY_FAILED,
                "the deploy of %.*s has failed, and no other instance can be deployed: %s; on "
                "this host, go back or forward with weft deploy %.*s -- COMMAND, or accept "
                "what runs with weft undrain %.*s",
                STR_ARG(d->text), d->detail, STR_ARG(d->text), STR_ARG(d->text));
        else if (d->state.phase == DEPLOY_RUNNING && d->lease_ms)
            problems_note(p,
                          "%.*s is being deployed by the pipeline %.*s, and gets no calls; if that "
                          "has died, run weft deploy %.*s --force -- true",
                          STR_ARG(d->text), STR_ARG(d->id), STR_ARG(d->text));
        else if (d->state.phase > DEPLOY_WAITING && d->state.phase < DEPLOY_FAILED)
            problems_note(p, "%.*s is being deployed", STR_ARG(d->text));
    }
}

static void on_event(void *self, enum module_event event)
{
    if (event == MODULE_TAKE_OVER)
        reload(self);
}

static void *open_module(struct agent_parts *a, struct err *err)
{
    struct deploys *all = MEM_NEW(struct deploys);

    (void)err; /* it cannot fail */
    all->agent = a->state;
    all->health = a->health;
    all->drains = a->drains;
    task_init(&all->task, a->state->loop, run);
    timer_init(&all->timer, &all->task, 1);
    reload(all);
    return all;
}

/* The ports stay held: a successor releases them. */
static void close_module(void *self)
{
    struct deploys *all = self;

    while (all->first)
        drop(&all->first);
    map_done(&all->agent->held_ports);
    map_init(&all->agent->held_ports);
    timer_stop(&all->timer);
    task_forget(&all->task);
    mem_free(all);
}

const struct agent_module deploy_agent = {
    .stage = MODULE_WITH_HEALTH,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .effect = find_effect,
    .undrain = undrain,
    .pages = deploy_pages,
    .problems = add_problems,
};
