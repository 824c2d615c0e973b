#include "cmd/modules/consul/agent/checks.h"

#include <assert.h>

#include "cmd/modules/consul/agent/http_check.h"
#include "mesh/base/mem.h"

/* A task starts after its service is registered. For a while, it is checked at short intervals. */
#define STARTING_MS       30000
#define STARTING_CHECK_MS 1000
#define HURRIED_CHECK_MS  250
/* Limit (Hosts): TTL of a check by Consul's API, if a deploy or weft undrain is to wait for a new
 * report. If exceeded: The last report counts. */
#define AWAITED_TTL_MS 60000

enum { NOTE_DUE = 1, NOTE_EXPIRED = 2 };

static void follow_expiry(struct consul_check *c)
{
    if (c->status == CONSUL_CRITICAL && c->definition.deregister_ms)
        timer_in(&c->expiry, c->definition.deregister_ms);
    else
        timer_stop(&c->expiry);
}

/* The caller must not use the check afterwards. */
static void set_status(struct consul_check *c, enum consul_status status, struct str output)
{
    str_fit(c->output, sizeof(c->output), output);
    if (status == c->status)
        return;
    c->status = status;
    c->has_passed |= status != CONSUL_CRITICAL;
    c->since_ms = loop_now_ms(c->task.loop);
    follow_expiry(c);
    c->hooks->changed(c->arg);
}

static enum consul_status status_of_run(const struct consul_check *c)
{
    const uint32_t warning_failures = c->definition.warning_failures;

    if (c->run.state != HEALTH_GOOD)
        return CONSUL_CRITICAL;
    if (warning_failures && c->run.last == HEALTH_BAD && c->run.in_row >= warning_failures)
        return CONSUL_WARNING;
    return CONSUL_PASSING;
}

/* A warning counts as a success. */
static void on_result(void *arg, enum consul_status result, struct str why)
{
    struct consul_check *c = arg;
    const struct health_check *check = &c->definition.check;
    const bool is_starting = result == CONSUL_CRITICAL && !c->has_passed &&
                             loop_now_ms(c->task.loop) - c->since_ms < STARTING_MS;

    c->probe = NULL;
    c->request = NULL;
    c->is_outdated &= result == CONSUL_CRITICAL;
    timer_in(&c->timer, is_starting ? STARTING_CHECK_MS : check->interval_ms);
    (void)health_run_record(&c->run, check,
                            result != CONSUL_CRITICAL); /* its state is read below */
    set_status(c, result == CONSUL_WARNING ? MIN(result, status_of_run(c)) : status_of_run(c), why);
}

static void on_probe_done(void *arg, const char *failure, const char *output)
{
    (void)output; /* it is empty for the kinds that Consul's API accepts */
    on_result(arg, failure ? CONSUL_CRITICAL : CONSUL_PASSING, str_from(failure));
}

static void run(struct task *t, unsigned notes)
{
    struct consul_check *c = CONTAINER(t, struct consul_check, task);

    assert(!(notes & NOTE_DUE) || (!c->probe && !c->request));
    if (notes & NOTE_EXPIRED)
        c->hooks->expired(c->arg);
    else if (c->definition.check.kind == CHECK_HEARTBEAT)
        set_status(c, CONSUL_CRITICAL, STR("TTL expired"));
    else if (c->definition.check.kind == CHECK_HTTP || c->definition.check.kind == CHECK_HTTPS)
        c->request = http_check_start(c->tools, &c->definition, on_result, c);
    else
        c->probe = probe_start(c->tools, &c->definition.check, &c->backlog, on_probe_done, c);
}

struct consul_check *consul_check_new(struct loop *l, const struct check_definition *d,
                                      const struct consul_check_hooks *hooks, void *arg)
{
    struct consul_check *c = MEM_NEW(struct consul_check);
    struct err err;
    int rc;

    arena_init(&c->arena);
    rc = check_definition_read(node_copy(&c->arena, d->node), arena_str(&c->arena, d->id),
                               &c->arena, &c->definition, &err);
    assert(rc == 0);
    c->status = d->initial;
    c->has_passed = d->initial != CONSUL_CRITICAL;
    c->since_ms = loop_now_ms(l);
    c->hooks = hooks;
    c->arg = arg;
    list_init(&c->link);
    task_init(&c->task, l, run);
    timer_init(&c->timer, &c->task, NOTE_DUE);
    timer_init(&c->expiry, &c->task, NOTE_EXPIRED);
    return c;
}

void consul_check_start(struct consul_check *c, const struct probe_tools *tools)
{
    const struct health_check *check = &c->definition.check;

    c->tools = tools;
    c->run.state = c->status == CONSUL_CRITICAL ? HEALTH_BAD : HEALTH_GOOD;
    follow_expiry(c);
    if (check->kind == CHECK_HEARTBEAT)
        timer_in(&c->timer, check->timeout_ms);
    else /* an initial status that passes is there to cover the start */
        timer_in(&c->timer, c->definition.initial == CONSUL_CRITICAL ? 0 : check->interval_ms);
}

static void free_check(struct reap *r)
{
    struct consul_check *c = CONTAINER(r, struct consul_check, reap);

    arena_done(&c->arena);
    mem_free(c);
}

void consul_check_free(struct consul_check *c)
{
    list_remove(&c->link);
    probe_cancel(c->probe);
    http_check_cancel(c->request);
    timer_stop(&c->timer);
    timer_stop(&c->expiry);
    task_forget(&c->task);
    loop_reap(c->task.loop, &c->reap, free_check);
}

void consul_check_report(struct consul_check *c, enum consul_status status, struct str output)
{
    assert(c->definition.check.kind == CHECK_HEARTBEAT);
    timer_in(&c->timer, c->definition.check.timeout_ms);
    c->is_outdated &= status == CONSUL_CRITICAL;
    set_status(c, status, output);
}

void consul_check_restart(struct consul_check *c)
{
    if (c->definition.check.kind == CHECK_HEARTBEAT) {
        c->is_outdated = c->definition.check.timeout_ms <= AWAITED_TTL_MS;
        return;
    }
    c->is_outdated = true;
    probe_cancel(c->probe);
    http_check_cancel(c->request);
    c->probe = NULL;
    c->request = NULL;
    timer_stop(&c->timer);
    task_wake(&c->task, NOTE_DUE);
}

struct str consul_check_hurry(struct consul_check *c)
{
    if (!c->is_outdated && c->status != CONSUL_CRITICAL)
        return STR_NONE;
    if (c->definition.check.kind != CHECK_HEARTBEAT && !c->probe && !c->request &&
        c->timer.at_ms > loop_now_ms(c->task.loop) + HURRIED_CHECK_MS)
        timer_in(&c->timer, HURRIED_CHECK_MS);
    return STR("a check of its registration has not passed");
}
