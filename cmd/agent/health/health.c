#include "cmd/agent/health/health.h"

#include <stdio.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/health/check_adapter.h"
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/probe.h"
#include "cmd/agent/health/readiness.h"
#include "cmd/agent/health/role_run.h"
#include "cmd/agent/health/withdrawals.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/catalog/role_holder.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "mesh/os/sockdiag.h"
#include "mesh/schema/container_port.h"
#include "mesh/schema/instance_state.h"
#include "mesh/schema/role.h"
#include "mesh/schema/service_name.h"
#include "pki/creds.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/refusals.h"

#define REASON_MAX           300
#define DECIDING_MS          9000 /* that a command waits for the first checks */
#define FAST_INTERVAL_MIN_MS 250  /* between checks while the state is about to change */
#define JITTER               10   /* percent, in both directions */
#define CLOSE_GAP_MS         1000 /* for a withdrawal to reach callers, who then connect again */

/* Each publication costs as much as the host has services. After so many, the changes of each gap
 * are published together. */
#define PUBLISH_BURST  8
#define PUBLISH_GAP_MS 100

#define IN_USE "unchecked" /* the stored state of a service that callers use without a result */

static const char *const state_names[] = {"starting", "healthy", "unhealthy"};

enum { NOTE_DUE = 1, NOTE_CLOSE = 2 };

struct verdict {
    enum health_state state;
    int64_t since_ms;
    char reason[REASON_MAX];
};

enum selection { SELECTS_NO_ROLE, SELECTS_SHARED_ROLE, SELECTS_EXCLUSIVE_ROLE };

/* One service that has a check. */
struct watched {
    struct health *health;
    struct watched *next;
    struct arena arena;
    struct str ns, service, instance, name; /* `name` joins the other three */
    struct str text;                        /* the check as text, to detect a change */
    struct health_check check;
    enum instance_state state; /* only set_state() writes it */
    struct health_run run;
    struct health_run answers; /* the same, where any answer counts as a success */
    struct role_run role;
    struct adapted_check adapted;
    struct backlog backlog;
    int64_t probed_ms;             /* when the last probe began */
    int64_t passed_ms, failing_ms; /* of the last pass, and of the first failure after it */
    struct task task;
    uint16_t port, service_port;
    struct addr app;
    struct timer timer, close_timer;
    struct probe *probe; /* there is at most one, and `timer` is stopped while it runs */
    struct reap reap;
    int64_t since_ms, failed_ms; /* wall clock: of the state, and of the last failure */
    uint64_t good, bad;
    char reason[REASON_MAX];   /* why it became unhealthy */
    char failure[REASON_MAX];  /* the last one */
    char output[REASON_MAX];   /* of the last probe that failed; it stays on the host */
    struct verdict of_runtime; /* of its container; the reason is empty if there is none */
    enum selection selection;  /* of its check */
    enum probe_reply reply;    /* to the last probe */
    bool was_holder;           /* of the role, before a drain or a deploy that is under way */
    bool has_timed_out;        /* the last probe */
    bool hides_restart;        /* its listeners may stay the same when it restarts */
    bool is_wanted;            /* only within health_follow() */
    bool is_container;
};

struct health {
    struct agent_state *agent;
    const struct drains *drains;
    struct watched *first;
    struct map by_name;                  /* the same */
    const struct check_adapter *adapter; /* NULL: probes are sent as written */
    struct probe_tools tools;
    struct sockdiag sockets;
    struct task task;
    struct timer publish_timer;
    int64_t paced_ms; /* when the allowance of publications is full again */
    bool has_unpublished;
    bool has_started; /* the services that were there at the start are followed */
};

/* ---- the state ---- */

static bool has_role(const struct watched *w)
{
    return w->selection != SELECTS_NO_ROLE;
}

static bool is_exclusive(const struct watched *w)
{
    return w->selection == SELECTS_EXCLUSIVE_ROLE;
}

static enum health_state result_of(enum instance_state state)
{
    if (state == INSTANCE_UNCHECKED || state == INSTANCE_PRESUMED)
        return HEALTH_STARTING;
    return state == INSTANCE_SERVING ? HEALTH_GOOD : HEALTH_BAD;
}

static void set_state(struct watched *w, enum instance_state state)
{
    w->state = state;
    w->run.state = result_of(state);
}

static void advance(struct watched *w, enum instance_event event)
{
    set_state(w, instance_state_after(w->state, event));
}

static const char *reason_text(const struct watched *w)
{
    return w->state == INSTANCE_STANDBY ? WITHDRAWN_STANDBY : w->reason;
}

/* ---- on disk ---- */

static const struct state_file file = {
    .name = "health.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable =
        "the stored health of services is not usable, they are checked before they are used",
    .if_unsaved = "the health of services is not on the disk, a restart of the agent checks them "
                  "before they are used",
};

static struct str name_of(const struct local_service *s, struct buf *b)
{
    buf_init(b, 2048);
    service_name_print(s, b);
    return buf_str(b);
}

static void begin_entry(struct json_writer *json, struct str name, uint16_t port, const char *state)
{
    json_key(json, name);
    json_object(json, NULL);
    json_uint(json, "port", port);
    json_cstr(json, "state", state);
}

static void save(const struct health *h)
{
    const struct local_set *local = &h->agent->local;
    struct json_writer json;
    struct buf b, name;

    if (h->agent->settings.standalone_dir)
        return;
    buf_init(&b, file.max_bytes);
    json = json_writer(&b);
    json_object(&json, NULL);
    for (const struct watched *w = h->first; w; w = w->next) {
        if (w->state == INSTANCE_UNCHECKED)
            continue;
        begin_entry(&json, w->name, w->port,
                    w->state == INSTANCE_PRESUMED ? IN_USE : state_names[w->run.state]);
        json_int(&json, "since", w->since_ms);
        json_cstr(&json, "reason", reason_text(w));
        json_str_if(&json, "site", str_from(w->adapted.passed));
        if (w->role.seen == ROLE_SEEN_HOLDER) {
            json_int(&json, "promotedAt", w->role.promoted_ms);
            json_uint(&json, "listeners", w->role.listeners);
        }
        json_end(&json);
    }
    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];

        if (s->check || s->is_gateway ||
            (i >= local->written_count && i < local->file_service_count))
            continue;
        begin_entry(&json, name_of(s, &name), s->port, IN_USE);
        json_end(&json);
        buf_done(&name);
    }
    json_end(&json);
    (void)state_file_update(h->agent->files, &file, &b, NULL);
    buf_done(&b);
}

static bool is_declared(const struct health *h, struct str text)
{
    const struct local_set *local = &h->agent->local;
    bool is = false;

    for (size_t i = 0; i < local->service_count && !is; i++) {
        struct buf name;

        is = str_eq(name_of(&local->services[i], &name), text);
        buf_done(&name);
    }
    return is;
}

/* Does the service take the place of one that callers use, at its port or as another instance? */
static bool replaces_used(const struct health *h, const struct watched *w, const struct node *all)
{
    for (const struct node *n = all ? all->first : NULL; n; n = n->next) {
        const struct service_name name = service_name_read(n->key);
        uint64_t port;

        if (!str_eq(node_text(n, "state"), str_from(state_names[HEALTH_BAD])) &&
            (str_uint(node_text(n, "port"), w->port, w->port, &port) ||
             (str_eq(name.ns, w->ns) && str_eq(name.service, w->service))) &&
            !is_declared(h, n->key))
            return true;
    }
    return false;
}

/* Restore the state that the service had before an edit, or under the previous agent. */
static void restore(const struct health *h, struct watched *w)
{
    struct state_json saved;
    const struct node *all, *was;

    if (h->agent->settings.standalone_dir)
        return;
    all = state_file_load(h->agent->files, &file, &saved);
    was = all ? node_get(all, w->name) : NULL;
    if (was) {
        const struct str state = node_text(was, "state");
        const bool was_standby = instance_state_of(node_text(was, "reason")) == INSTANCE_STANDBY;

        if (str_eq(state, STR(IN_USE)))
            advance(w, INSTANCE_REPLACES);
        else if (str_eq(state, str_from(state_names[HEALTH_GOOD])))
            set_state(w, INSTANCE_SERVING);
        else if (str_eq(state, str_from(state_names[HEALTH_BAD])))
            set_state(w, was_standby ? INSTANCE_STANDBY : INSTANCE_UNHEALTHY);
        if (!str_int(node_text(was, "since"), 0, INT64_MAX, &w->since_ms))
            w->since_ms = loop_wall_ms(h->agent->loop);
        str_fit(w->reason, sizeof(w->reason), node_text(was, "reason"));
        str_fit(w->adapted.passed, sizeof(w->adapted.passed), node_text(was, "site"));
        if (str_int(node_text(was, "promotedAt"), 0, INT64_MAX, &w->role.promoted_ms)) {
            w->role.listeners = node_uint(was, "listeners");
            w->role.seen = ROLE_SEEN_HOLDER;
        }
    } else if (!w->is_container && replaces_used(h, w, all)) {
        advance(w, INSTANCE_REPLACES);
    }
    state_json_done(&saved);
}

/* ---- connections ---- */

/* Return the service in the form that drains.h, check_adapter.h and withdrawals.h expect. */
static struct local_service service_of(const struct watched *w)
{
    return (struct local_service){.ns = w->ns,
                                  .name = w->service,
                                  .instance = w->instance,
                                  .port = w->port,
                                  .service_port = w->service_port,
                                  .app = w->app};
}

/* A service may fail its check while it is drained, or while a deploy restarts it. */
static bool is_drained(const struct watched *w)
{
    const struct local_service s = service_of(w);

    return drains_has(w->health->drains, &s) ||
           agent_effect_on(w->health->agent, &s) >= EFFECT_RESTARTS;
}

static bool is_standby(const struct watched *w)
{
    return w->state == INSTANCE_STANDBY;
}

/* check_closes_connections gives the label of a role too, but that alone selects none. */
static bool selects_role(const struct watched *w)
{
    bool has_other_names = false;

    for (const struct watched *o = w->health->first; o; o = o->next)
        has_other_names |= o->port == w->port && !str_eq(o->name, w->name);
    return has_role(w) && (!w->check.is_role_implied || has_other_names);
}

/* Return why it fails its check. */
static struct str reason_of(const struct watched *w)
{
    if (is_standby(w) && *w->failure)
        return str_from(w->failure);
    return str_from(is_standby(w) && !selects_role(w) ? WITHDRAWN_UNHEALTHY : reason_text(w));
}

static bool must_close(const struct watched *w)
{
    return is_standby(w) || (w->check.closes_connections && w->run.state == HEALTH_BAD);
}

static void schedule_closing(struct watched *w)
{
    if (must_close(w))
        timer_in(&w->close_timer, CLOSE_GAP_MS);
}

/* Callers close their own connections, but not if they lack a server.
 * A drain has its own deadline, and an agent that was replaced no longer follows the health. */
static void close_connections(struct watched *w)
{
    const struct agent_state *a = w->health->agent;
    const struct local_service s = service_of(w);
    const struct str fqdn = withdrawals_fqdn(&a->self, &s);

    if (must_close(w) && !is_drained(w) && !a->is_replaced && fqdn.n > 0)
        agent_end_named(a, refusals_key(w->port, fqdn), w->check.closes_connections);
    schedule_closing(w);
}

/* ---- roles ---- */

/* Has its port other names, and does it pass the check of none? Then it is no standby of any. */
static bool fails_all_names(const struct watched *w)
{
    bool has_others = false;

    for (const struct watched *o = w->health->first; o; o = o->next) {
        if (o == w || o->port != w->port)
            continue;
        if (o->run.state != HEALTH_BAD)
            return false;
        has_others = true;
    }
    return has_others;
}

static bool is_idle_colour(const struct watched *w)
{
    for (const struct watched *o = w->health->first; has_role(w) && o; o = o->next) {
        if (str_eq(o->ns, w->ns) && str_eq(o->service, w->service) && o->run.state == HEALTH_GOOD)
            return w->run.state == HEALTH_BAD;
    }
    return false;
}

static bool has_other_role(const struct watched *w)
{
    for (const struct watched *o = w->health->first; o; o = o->next) {
        if (o != w && o->port == w->port && o->run.state == HEALTH_GOOD)
            return true;
    }
    return false;
}

/* Does it fail its check only for lack of the role? The idle one of two instances on this host may
 * even be stopped. */
static bool is_healthy_standby(const struct watched *w)
{
    return !*w->of_runtime.reason && selects_role(w) &&
           ((is_standby(w) && !fails_all_names(w)) || is_idle_colour(w));
}

/* A holder that fails its check may only be unable to answer, as at its limit of connections. If
 * its port has other names, it is no standby until it has passed one of their checks since. So this
 * also makes those due. */
static bool doubt_demotion(const struct watched *w)
{
    bool has_others = false;

    if (!is_exclusive(w) || w->role.seen != ROLE_SEEN_HOLDER)
        return false;
    for (struct watched *o = w->health->first; o; o = o->next) {
        if (o == w || o->port != w->port)
            continue;
        if (o->run.last == HEALTH_GOOD && o->passed_ms >= w->failing_ms)
            return false;
        if (!o->probe && !is_exclusive(o) && o->check.kind != CHECK_HEARTBEAT)
            timer_in(&o->timer, 0);
        has_others = true;
    }
    return has_others;
}

/* The holder of an exclusive role stays in use until it is a standby or its process has ended.
 * Otherwise an instance that has merely restarted, perhaps without data, would get the role. */
static bool keeps_role(const struct watched *w)
{
    return is_exclusive(w) && w->run.state == HEALTH_BAD && !must_close(w) &&
           w->role.seen == ROLE_SEEN_HOLDER &&
           (w->role.listeners != LISTENERS_UNKNOWN || w->reply == PROBE_DECLINED);
}

/* ---- registration ---- */

static void publish_now(struct health *h)
{
    const int64_t now_ms = loop_now_ms(h->agent->loop);

    h->paced_ms = MIN(MAX(h->paced_ms, now_ms) + PUBLISH_GAP_MS,
                      now_ms + (int64_t)PUBLISH_GAP_MS * PUBLISH_BURST);
    h->has_unpublished = false;
    timer_stop(&h->publish_timer);
    save(h);
    agent_notify(h->agent, AGENT_OFFER_CHANGED);
}

static void publish_late(struct task *t, unsigned notes)
{
    (void)notes; /* only the timer */
    publish_now(CONTAINER(t, struct health, task));
}

/* A role never waits, and neither does the command that brings a heartbeat. */
static void publish(const struct watched *w)
{
    struct health *h = w->health;
    const int64_t due_ms = h->paced_ms - (int64_t)PUBLISH_GAP_MS * (PUBLISH_BURST - 1);

    if (due_ms <= loop_now_ms(h->agent->loop) || has_role(w) || w->check.kind == CHECK_HEARTBEAT) {
        publish_now(h);
        return;
    }
    h->has_unpublished = true;
    timer_set(&h->publish_timer, due_ms);
}

static void report_change(struct watched *w)
{
    const struct agent_state *a = w->health->agent;
    bool is_bad = w->run.state == HEALTH_BAD;

    w->since_ms = loop_wall_ms(a->loop);
    (void)snprintf(w->reason, sizeof(w->reason), "%s", is_bad ? w->failure : "");
    if (is_standby(w) && selects_role(w))
        log_info("service is a standby name=%.*s: %s", STR_ARG(w->name), w->failure);
    else if (is_bad)
        log_warn("service is unhealthy name=%.*s: %s", STR_ARG(w->name), w->reason);
    else
        log_info("service is healthy name=%.*s", STR_ARG(w->name));
    if (is_standby(w) && !w->check.closes_connections)
        timer_in(&w->close_timer, 0);
    else
        schedule_closing(w);
    publish(w);
}

/* ---- results ---- */

struct listener_sum {
    uint16_t port;
    uint64_t inodes;
    bool is_of_root;
};

static void add_listener(const struct sockdiag_socket *s, void *arg)
{
    struct listener_sum *sum = arg;

    if (s->local.port != sum->port)
        return;
    sum->inodes += s->inode;
    sum->is_of_root |= s->uid == 0;
}

/* Return a number that changes when the application restarts, 0 if it does not listen, or
 * LISTENERS_UNKNOWN. The kernel is asked, because databases log or count empty connections. A check
 * of a unit or a heartbeat may describe a standby that does not listen. A socket of root may be
 * one that systemd keeps open. */
static uint64_t find_listeners(struct watched *w)
{
    struct listener_sum sum = {.port = w->app.port};
    struct err ignored;

    w->hides_restart = true;
    if (w->is_container || w->check.kind == CHECK_UNIT || w->check.kind == CHECK_HEARTBEAT ||
        !local_address_exists(&w->app) ||
        sockdiag_list(&w->health->sockets, SOCKDIAG_STATE(LISTEN), add_listener, &sum, &ignored))
        return LISTENERS_UNKNOWN;
    w->hides_restart = sum.is_of_root && file_exists("/run/systemd/system");
    return sum.inodes;
}

/* Follow the role after a result. Returns true if the service is a standby. */
static bool record_role(struct watched *w, bool has_passed, bool is_answered)
{
    const struct health_check *c = &w->check;
    const struct local_service s = service_of(w);
    const bool is_direct = c->kind != CHECK_EXEC && c->at.port == w->app.port;
    const bool is_alive = has_passed || is_answered ||
                          (w->reply == PROBE_DECLINED && w->role.seen == ROLE_SEEN_HOLDER);
    const bool is_current = role_run_follow(&w->role, find_listeners(w), is_alive);
    const bool lacks_role =
        !has_passed && is_answered && (is_direct || w->role.listeners != 0) && !doubt_demotion(w);
    const int64_t wall_ms = loop_wall_ms(w->health->agent->loop);
    bool is_now_standby;

    (void)health_run_record(&w->answers, c, has_passed || lacks_role); /* read below */
    is_now_standby =
        w->run.state == HEALTH_BAD &&
        (w->answers.state == HEALTH_STARTING ? is_standby(w) : w->answers.state == HEALTH_GOOD);
    if (w->hides_restart && agent_effect_on(w->health->agent, &s) >= EFFECT_RESTARTS &&
        w->role.seen == ROLE_SEEN_STANDBY)
        w->role.seen = ROLE_SEEN_NONE;
    if (is_current && has_passed && w->run.state == HEALTH_GOOD)
        role_run_record(&w->role, ROLE_SEEN_HOLDER, wall_ms);
    else if (is_current && lacks_role && is_now_standby)
        role_run_record(&w->role, ROLE_SEEN_STANDBY, wall_ms);
    if (!is_drained(w) || w->role.promoted_ms)
        w->was_holder = w->run.state == HEALTH_GOOD || w->role.seen == ROLE_SEEN_HOLDER;
    return is_now_standby;
}

static void record_result(struct watched *w, const char *failure, enum probe_reply reply)
{
    const bool kept_role = keeps_role(w), held_role = w->role.seen == ROLE_SEEN_HOLDER;
    const enum instance_state before = w->state;
    bool has_changed;

    assert(w->run.state == result_of(w->state));
    w->reply = reply;
    if (failure) {
        w->bad++;
        if (w->run.last != HEALTH_BAD)
            w->failing_ms = loop_now_ms(w->health->agent->loop);
        w->failed_ms = loop_wall_ms(w->health->agent->loop);
        (void)snprintf(w->failure, sizeof(w->failure), "%s", failure);
    } else {
        w->good++;
        w->passed_ms = loop_now_ms(w->health->agent->loop);
    }
    has_changed = health_run_record(&w->run, &w->check, !failure);
    if (has_role(w) && record_role(w, !failure, reply == PROBE_ANSWERED))
        advance(w, INSTANCE_LACKS_ROLE);
    else if (has_changed || is_standby(w))
        advance(w, w->run.state == HEALTH_GOOD ? INSTANCE_PASSES : INSTANCE_FAILS);
    if (w->state != before)
        report_change(w);
    else if (kept_role != keeps_role(w) || held_role != (w->role.seen == ROLE_SEEN_HOLDER))
        publish(w);
}

/* Add jitter, so that hosts that start together do not stay in step. */
static int64_t add_jitter(int64_t ms)
{
    return ms + ms * ((int64_t)(random_u64() % (2 * JITTER + 1)) - JITTER) / 100;
}

static void schedule_next(struct watched *w)
{
    const struct health_check *c = &w->check;
    int64_t ms = c->interval_ms;

    assert(!w->probe && c->kind != CHECK_HEARTBEAT);
    if (health_run_is_open(&w->run) && !c->is_steady)
        ms = MIN(ms, MAX(ms / 4, FAST_INTERVAL_MIN_MS));
    ms = add_jitter(ms);
    if (has_role(w)) /* the probe of a standby may wait for its timeout, which delays a promotion */
        ms = MAX(ms - (loop_now_ms(w->health->agent->loop) - w->probed_ms), 0);
    timer_in(&w->timer, ms);
}

static void on_probe_done(void *arg, const char *failure, const char *output)
{
    struct watched *w = arg;
    enum check_step step = CHECK_STEP_DONE;
    enum probe_reply reply;

    assert(w->probe && !w->timer.at_ms);
    reply = probe_reply(w->probe);
    if (w->health->adapter)
        step = w->health->adapter->on_result(&w->adapted, probe_status(w->probe), &failure);
    w->probe = NULL;
    w->has_timed_out =
        failure && loop_now_ms(w->health->agent->loop) - w->probed_ms >= w->check.timeout_ms;
    if (step == CHECK_STEP_REPEAT) {
        timer_in(&w->timer, 0);
        return;
    }
    if (step == CHECK_STEP_RENAMED)
        save(w->health);
    if (failure)
        str_fit(w->output, sizeof(w->output), str_from(output));
    record_result(w, failure, reply);
    schedule_next(w);
}

static void run_watched(struct task *t, unsigned notes)
{
    struct watched *w = CONTAINER(t, struct watched, task);
    char text[REASON_MAX];

    if (notes & NOTE_CLOSE)
        close_connections(w);
    /* A restart or a heartbeat may have set the timer again since it fired. */
    if (!(notes & NOTE_DUE) || w->timer.at_ms)
        return;
    assert(!w->probe);
    if (w->check.kind != CHECK_HEARTBEAT) {
        const struct local_service s = service_of(w);
        const struct health_check *form = &w->check;

        if (w->health->adapter)
            form = w->health->adapter->adapt(&w->adapted, w->health->agent, &s, form);
        w->probed_ms = loop_now_ms(t->loop);
        w->probe = probe_start(&w->health->tools, form, &w->backlog, on_probe_done, w);
        return;
    }
    (void)snprintf(text, sizeof(text), "no heartbeat for %lld s",
                   (long long)(w->check.timeout_ms / 1000));
    record_result(w, text, PROBE_SILENT);
}

/* ---- the set of services ---- */

static struct watched *find(const struct health *h, const struct local_service *s)
{
    struct buf b;
    const struct str name = name_of(s, &b);
    struct watched *w = h ? map_get(&h->by_name, name) : NULL;

    buf_done(&b);
    return w;
}

static void free_watched(struct reap *r)
{
    struct watched *w = CONTAINER(r, struct watched, reap);

    arena_done(&w->arena);
    mem_free(w);
}

static void stop(struct watched *w)
{
    probe_cancel(w->probe);
    timer_stop(&w->timer);
    timer_stop(&w->close_timer);
    task_forget(&w->task);
    loop_reap(w->health->agent->loop, &w->reap, free_watched);
}

static void copy_check(struct watched *w, const struct health_check *c, const struct addr *app)
{
    struct arena *a = &w->arena;

    w->check = *c;
    w->check.target = arena_str(a, c->target);
    w->check.send = arena_str(a, c->send);
    w->check.expect = arena_str(a, c->expect);
    w->check.host = arena_str(a, c->host);
    w->check.server = arena_str(a, c->server);
    w->check.command = ARENA_ARRAY(a, c->command_count, struct str);
    w->check.fields = ARENA_ARRAY(a, c->field_count, struct check_field);
    for (size_t i = 0; i < c->command_count; i++)
        w->check.command[i] = arena_str(a, c->command[i]);
    for (size_t i = 0; i < c->field_count; i++)
        w->check.fields[i] =
            (struct check_field){arena_str(a, c->fields[i].name), arena_str(a, c->fields[i].value)};
    if (!c->at.family && !c->server.n) {
        w->check.at = *app;
        w->check.at.port = c->at.port ? c->at.port : app->port;
    }
}

static struct str describe(const struct health_check *c, struct arena *a)
{
    struct str text;
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    health_check_print(c, &b);
    buf_printf(&b, " every %lld ms, %lld ms, after %lld ms, %u and %u, %.*s",
               (long long)c->interval_ms, (long long)c->timeout_ms, (long long)c->delay_ms,
               c->failures, c->successes, STR_ARG(c->host));
    if (c->closes_connections)
        buf_adds(&b, c->is_role_implied ? ", closes connections" : ", role closes connections");
    for (size_t i = 0; i < c->field_count; i++)
        buf_printf(&b, "\n%.*s: %.*s", STR_ARG(c->fields[i].name), STR_ARG(c->fields[i].value));
    text = arena_str(a, buf_str(&b));
    buf_done(&b);
    return text;
}

static struct watched *watch_service(struct health *h, const struct local_service *s)
{
    struct watched *w = MEM_NEW(struct watched);
    struct buf b;

    w->health = h;
    arena_init(&w->arena);
    w->name = arena_str(&w->arena, name_of(s, &b));
    buf_done(&b);
    w->ns = arena_str(&w->arena, s->ns);
    w->service = arena_str(&w->arena, s->name);
    w->instance = arena_str(&w->arena, s->instance);
    w->port = s->port;
    w->service_port = s->service_port;
    w->app = s->app;
    if (role_is_set(&s->labels))
        w->selection = role_is_exclusive(&s->labels) ? SELECTS_EXCLUSIVE_ROLE : SELECTS_SHARED_ROLE;
    w->hides_restart = true; /* until the first result */
    w->is_container = container_port_of(&s->labels) != 0;
    if (h->adapter)
        w->adapted.own = arena_array(&w->arena, 1, h->adapter->bytes);
    copy_check(w, s->check, &s->app);
    w->text = describe(&w->check, &w->arena);
    w->since_ms = loop_wall_ms(h->agent->loop);
    task_init(&w->task, h->agent->loop, run_watched);
    timer_init(&w->timer, &w->task, NOTE_DUE);
    timer_init(&w->close_timer, &w->task, NOTE_CLOSE);
    return w;
}

/* A changed check continues from the current state. */
static void inherit_state(struct watched *w, const struct watched *old)
{
    set_state(w, old->state);
    w->was_holder = old->was_holder;
    w->role = old->role;
    w->reply = old->reply;
    str_fit(w->adapted.passed, sizeof(w->adapted.passed), str_from(old->adapted.passed));
    w->since_ms = old->since_ms;
    w->failed_ms = old->failed_ms;
    w->good = old->good;
    w->bad = old->bad;
    (void)snprintf(w->reason, sizeof(w->reason), "%s", old->reason);
    (void)snprintf(w->failure, sizeof(w->failure), "%s", old->failure);
    if (old->check.at.port != w->check.at.port && w->check.kind != CHECK_HEARTBEAT)
        advance(w, INSTANCE_MOVES);
    if (w->state != old->state) {
        w->failed_ms = 0;
        w->since_ms = loop_wall_ms(w->health->agent->loop);
    }
}

static void follow_runtime(struct watched *w, struct str unready)
{
    struct verdict *v = &w->of_runtime;

    if (str_eq(str_from(v->reason), unready))
        return;
    v->state = instance_state_of(unready) == INSTANCE_STARTING ? HEALTH_STARTING : HEALTH_BAD;
    v->since_ms = loop_wall_ms(w->health->agent->loop);
    str_fit(v->reason, sizeof(v->reason), unready);
}

static void follow(struct health *h, const struct local_service *s)
{
    struct watched *old = find(h, s), *w = watch_service(h, s);

    if (old && str_eq(old->text, w->text) && has_role(old) == has_role(w)) {
        old->is_wanted = true;
        old->port = w->port;
        old->service_port = w->service_port;
        old->app = w->app;
        old->selection = w->selection;
        follow_runtime(old, s->withdrawn);
        stop(w);
        return;
    }
    if (old)
        inherit_state(w, old);
    else if (!h->has_started || !w->is_container) /* a container starts anew */
        restore(h, w);
    follow_runtime(w, s->withdrawn);
    schedule_closing(w);
    w->is_wanted = true;
    w->next = h->first;
    h->first = w; /* the new entry shadows the old one, which is then removed */
    map_put(&h->by_name, w->name, w);
    timer_in(&w->timer, w->check.kind == CHECK_HEARTBEAT ? w->check.timeout_ms : w->check.delay_ms);
}

void health_follow(struct health *h)
{
    const struct local_set *local;
    struct watched **at, *w;

    if (!h)
        return;
    local = &h->agent->local;
    for (size_t i = 0; i < local->service_count; i++) {
        if (local->services[i].check)
            follow(h, &local->services[i]);
    }
    for (at = &h->first; (w = *at);) {
        if (w->is_wanted) {
            w->is_wanted = false;
            at = &w->next;
            continue;
        }
        *at = w->next;
        if (map_get(&h->by_name, w->name) == w)
            map_del(&h->by_name, w->name);
        stop(w);
    }
    withdrawals_follow(h->agent->withdrawals);
    if (h->has_started && !h->agent->is_replaced)
        save(h);
}

/* ---- interface ---- */

void health_reload(struct health *h)
{
    for (struct watched *w = h ? h->first : NULL; w; w = w->next) {
        restore(h, w);
        schedule_closing(w);
    }
}

struct str health_withdrawn(const struct health *h, const struct local_service *s)
{
    const struct watched *w = h && s->check ? find(h, s) : NULL;

    if (h && drains_has(h->drains, s) && instance_state_of(s->withdrawn) != INSTANCE_DEREGISTERED)
        return STR(WITHDRAWN_DRAINED);
    /* A deploy must not make a standby claim the role. */
    if (h && agent_effect_on(h->agent, s) == EFFECT_HIDES_HEALTH &&
        (!w || !has_role(w) || (w->was_holder && !is_standby(w))))
        return STR_NONE;
    if (s->withdrawn.n) /* by the runtime of its container, or by another source */
        return s->withdrawn;
    if (!w || w->state == INSTANCE_SERVING || w->state == INSTANCE_PRESUMED || keeps_role(w))
        return STR_NONE;
    if (w->state == INSTANCE_UNCHECKED)
        return STR(WITHDRAWN_UNCHECKED);
    if (is_standby(w))
        return selects_role(w) ? STR(WITHDRAWN_STANDBY) : reason_of(w);
    return *w->reason ? str_from(w->reason) : STR(WITHDRAWN_UNHEALTHY);
}

bool health_offer(struct health *h, struct local_service *s, struct promotion *out)
{
    struct watched *w = s->check ? find(h, s) : NULL;

    s->withdrawn = health_withdrawn(h, s);
    if (!w || !is_exclusive(w))
        return false;
    *out = role_holder_promotion(w->role.promoted_ms, loop_wall_ms(h->agent->loop));
    /* Agents return to a server in any order, so a hello may come after a later promotion. */
    out->is_recent = out->is_recent && uplink_is_up(h->agent->uplink);
    return true;
}

bool health_is_standby(const struct health *h, const struct local_service *s)
{
    const struct watched *w = s->check ? find(h, s) : NULL;

    return w && is_standby(w);
}

bool health_is_down(struct health *h, const struct local_service *s)
{
    const struct watched *w = s->check ? find(h, s) : NULL;
    struct listener_sum sum = {.port = s->app.port};
    struct err ignored;

    if (s->withdrawn.n)
        return true;
    if (w && w->run.state != HEALTH_GOOD && !is_healthy_standby(w) &&
        (w->run.state == HEALTH_BAD || w->run.last == HEALTH_BAD ||
         w->check.kind == CHECK_HEARTBEAT))
        return true;
    return !s->is_gateway && s->app.family > ADDR_SOCKET && local_address_exists(&s->app) &&
           !sockdiag_list(&h->sockets, SOCKDIAG_STATE(LISTEN), add_listener, &sum, &ignored) &&
           sum.inodes == 0;
}

bool health_has_timed_out(const struct health *h, const struct local_service *s)
{
    const struct watched *w = s->check ? find(h, s) : NULL;

    return w && w->has_timed_out;
}

int64_t health_promoted_ms(const struct health *h, const struct local_service *s)
{
    const struct watched *w = s->check ? find(h, s) : NULL;

    return w && is_exclusive(w) ? w->role.promoted_ms : 0;
}

void health_restart(struct health *h, const struct local_service *s)
{
    struct watched *w = s->check ? find(h, s) : NULL;

    if (!w)
        return;
    probe_cancel(w->probe);
    w->probe = NULL;
    w->run = w->answers = (struct health_run){0};
    w->adapted.index = 0;
    if (w->hides_restart)
        w->role = (struct role_run){0};
    advance(w, INSTANCE_RESTARTS);
    w->since_ms = loop_wall_ms(h->agent->loop);
    w->reason[0] = '\0';
    timer_in(&w->timer, w->check.kind == CHECK_HEARTBEAT ? w->check.timeout_ms : 0);
    save(h);
}

struct str health_hurry(struct health *h, const struct local_service *s)
{
    struct watched *w = s->check ? find(h, s) : NULL;

    if (!w || w->run.state == HEALTH_GOOD)
        return STR_NONE;
    /* A holder of a shared role has to regain it. An exclusive one may have passed to another. */
    if (is_standby(w) &&
        (has_other_role(w) || ((is_exclusive(w) || !w->was_holder) && !fails_all_names(w))))
        return STR_NONE;
    if (w->check.kind != CHECK_HEARTBEAT &&
        w->timer.at_ms > loop_now_ms(h->agent->loop) + FAST_INTERVAL_MIN_MS)
        timer_in(&w->timer, FAST_INTERVAL_MIN_MS);
    return w->run.last == HEALTH_BAD ? str_from(w->failure) : STR(WITHDRAWN_UNCHECKED);
}

static bool has_name(const struct watched *w, struct str text)
{
    const struct service_name name = service_name_read(text);
    const struct local_service s = service_of(w);

    return service_name_is(&name, &s);
}

int health_beat(struct health *h, struct str name, struct str failure, struct err *err)
{
    struct watched *w = h ? h->first : NULL;
    char text[REASON_MAX];

    while (w && (w->check.kind != CHECK_HEARTBEAT || !has_name(w, name)))
        w = w->next;
    if (!w)
        return err_set(err, ERR_MISSING, "no service %.*s of this host has check = heartbeat",
                       STR_ARG(name));
    str_fit(text, sizeof(text), failure);
    for (char *p = text; *p; p++)
        *p = (unsigned char)*p < ' ' || *p == 0x7f ? ' ' : *p;
    timer_in(&w->timer, w->check.timeout_ms);
    record_result(w, failure.n ? text : NULL, PROBE_ANSWERED);
    return 0;
}

/* The runtime of a container takes it out of use whatever the check finds. */
static struct verdict verdict_of(const struct watched *w)
{
    struct verdict own = {.state = w->run.state, .since_ms = w->since_ms};

    if (*w->of_runtime.reason)
        return w->of_runtime;
    own.since_ms = MAX(own.since_ms, w->of_runtime.since_ms);
    if (is_healthy_standby(w))
        own.state = HEALTH_GOOD;
    else
        str_fit(own.reason, sizeof(own.reason), reason_of(w));
    return own;
}

void health_json(const struct health *h, const struct local_service *s, bool with_output,
                 struct json_writer *json)
{
    const struct watched *w = s->check ? find(h, s) : NULL;
    struct verdict v;
    struct buf check;

    if (!w)
        return;
    v = verdict_of(w);
    buf_init(&check, LIMIT_API_BODY_BYTES);
    health_check_show(&w->check, &check);
    json_object(json, "health");
    json_cstr(json, "state", state_names[v.state]);
    json_time(json, "since", v.since_ms);
    json_str(json, "check", buf_str(&check));
    json_str_if(json, "site", str_from(w->adapted.passed));
    json_cstr(json, "reason", v.reason);
    json_flag(json, "standby", is_healthy_standby(w));
    if (w->failed_ms) {
        json_object(json, "lastFailure");
        json_time(json, "at", w->failed_ms);
        json_cstr(json, "reason", w->failure);
        json_str_if(json, "output", with_output ? str_from(w->output) : STR_NONE);
        json_end(json);
    }
    json_end(json);
    buf_done(&check);
}

void health_problems(const struct health *h, struct problems *p)
{
    for (const struct watched *w = h ? h->first : NULL; w; w = w->next) {
        const struct verdict v = verdict_of(w);
        struct buf since;

        if (is_drained(w) || instance_state_of(str_from(v.reason)) == INSTANCE_STOPPING)
            continue;
        if (h->adapter)
            h->adapter->problems(&w->adapted, w->name, p);
        buf_init(&since, 64);
        time_format(&since, v.since_ms, false);
        if (keeps_role(w) && !*w->of_runtime.reason)
            problems_add(p, PROBLEM_SERVICE_UNHEALTHY,
                         "service %.*s is unhealthy since %.*s, and keeps its role until it stops "
                         "or another instance is promoted: %s",
                         STR_ARG(w->name), STR_ARG(buf_str(&since)), v.reason);
        else if (v.state == HEALTH_BAD && has_role(w))
            problems_add(p, PROBLEM_SERVICE_UNHEALTHY,
                         "service %.*s is unhealthy since %.*s, and gets no calls by name: %s",
                         STR_ARG(w->name), STR_ARG(buf_str(&since)), v.reason);
        else if (v.state == HEALTH_BAD)
            problems_add(p, PROBLEM_SERVICE_UNHEALTHY,
                         "service %.*s is unhealthy since %.*s, and gets no calls by name unless "
                         "minHealthPercent applies: %s",
                         STR_ARG(w->name), STR_ARG(buf_str(&since)), v.reason);
        else if (w->state == INSTANCE_UNCHECKED && w->run.last == HEALTH_BAD && !*v.reason)
            problems_add(p, PROBLEM_SERVICE_UNHEALTHY,
                         "service %.*s has not been healthy yet, and gets no calls by name: %s",
                         STR_ARG(w->name), w->failure);
        buf_done(&since);
    }
}

static void print_labels(const struct watched *w, struct buf *out)
{
    /* All three are DNS labels, and need no escaping. */
    buf_printf(out, "namespace=\"%.*s\",service=\"%.*s\"", STR_ARG(w->ns), STR_ARG(w->service));
    if (w->instance.n)
        buf_printf(out, ",service_instance=\"%.*s\"", STR_ARG(w->instance));
}

void health_metrics(const struct health *h, struct buf *out)
{
    if (!h || !h->first)
        return;
    metric_head(out, "weft_service_healthy", "gauge",
                "1 if a service of this host passes its health check, or is a standby.");
    for (const struct watched *w = h->first; w; w = w->next) {
        buf_adds(out, "weft_service_healthy{");
        print_labels(w, out);
        buf_printf(out, "} %d\n", verdict_of(w).state == HEALTH_GOOD);
    }
    metric_head(out, "weft_health_checks_total", "counter",
                "Health checks by result: passed or failed.");
    for (const struct watched *w = h->first; w; w = w->next) {
        for (int is_bad = 0; is_bad < 2; is_bad++) {
            buf_adds(out, "weft_health_checks_total{");
            print_labels(w, out);
            buf_printf(out, ",result=\"%s\"} %llu\n", is_bad ? "failed" : "passed",
                       (unsigned long long)(is_bad ? w->bad : w->good));
        }
    }
}

bool health_is_deciding(const struct health *h)
{
    for (const struct watched *w = h ? h->first : NULL; w; w = w->next) {
        const bool may_be_standby = has_role(w) && w->answers.last == HEALTH_GOOD;

        if (w->run.state == HEALTH_STARTING && (w->failed_ms == 0 || may_be_standby) &&
            w->check.kind != CHECK_HEARTBEAT && w->check.delay_ms == 0 &&
            loop_wall_ms(h->agent->loop) - w->since_ms < DECIDING_MS)
            return true;
    }
    return h && h->has_unpublished;
}

const struct probe_tools *health_tools(const struct health *h)
{
    assert(h);
    return &h->tools;
}

/* For HTTPS. Without it those checks fail with a reason. */
static struct tls_context *make_tls(void)
{
    static const struct tls_options o = {
        .peer = TLS_PEER_ANY, .min_version = 12, .max_version = 13};
    struct err err;
    struct creds *anonymous = creds_new(STR_NONE, STR_NONE, STR_NONE, &err);
    struct tls_context *tls = anonymous ? tls_client_context(anonymous, &o, &err) : NULL;

    if (!tls)
        log_error("health checks by https do not work: %s", err.text);
    creds_unref(anonymous);
    return tls;
}

struct health *health_new(struct agent_state *a, struct drains *drains)
{
    struct health *h = MEM_NEW(struct health);

    h->agent = a;
    h->drains = drains;
    task_init(&h->task, a->loop, publish_late);
    timer_init(&h->publish_timer, &h->task, NOTE_DUE);
    EACH_MODULE (m, a, checks)
        h->adapter = h->adapter ? h->adapter : m->hooks->checks;
    h->tools =
        (struct probe_tools){.loop = a->loop, .mark = a->settings.marks.own, .https = make_tls()};
    h->tools.resolver = resolver_new(a->loop, a->settings.resolv_conf, h->tools.mark);
    health_follow(h);
    h->has_started = true;
    a->readiness = readiness_new(a, h);
    a->withdrawals = withdrawals_new(a, h, drains);
    return h;
}

void health_free(struct health *h)
{
    if (!h)
        return;
    if (h->has_unpublished && !h->agent->is_replaced)
        save(h);
    timer_stop(&h->publish_timer);
    task_forget(&h->task);
    map_done(&h->by_name);
    readiness_free(h->agent->readiness);
    withdrawals_free(h->agent->withdrawals);
    h->agent->withdrawals = NULL;
    h->agent->readiness = NULL;
    while (h->first) {
        struct watched *w = h->first;

        h->first = w->next;
        stop(w);
    }
    tls_context_unref(h->tools.https);
    resolver_free(h->tools.resolver);
    sockdiag_close(&h->sockets);
    mem_free(h);
}
