#include "cmd/server/storage/port_checks.h"

#include "mesh/base/arena.h"
#include "mesh/base/mem.h"
#include "mesh/os/dial.h"
#include "mesh/os/half_open.h"
#include "mesh/os/loop.h"
#include "mesh/os/resolver.h"

enum { NOTE_NEWS = 1, NOTE_LATE = 2 };

struct probe {
    struct port_checks *checks;
    struct port_result *result;
    struct dial *dial;
};

struct port_checks {
    struct task task;
    struct timer timer;
    struct reap reap;
    struct arena arena;
    struct resolver *resolver;
    struct probe probes[PORT_CHECKS_MAX];
    struct port_result results[PORT_CHECKS_MAX];
    size_t count, ended;
    bool connects;
    port_checks_fn *done;
    void *arg;
};

static void end_probe(struct probe *p, const struct err *err)
{
    p->result->failure = err ? arena_str(&p->checks->arena, str_from(err->text)).p : NULL;
    p->checks->ended++;
    task_wake(&p->checks->task, NOTE_NEWS);
}

static void on_dialled(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct probe *p = arg;

    (void)to; /* the error names it */
    p->dial = NULL;
    if (!err)
        half_open_abort(fd);
    end_probe(p, err);
}

static void on_found(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct probe *p = arg;

    for (size_t i = 0; !err && i < MIN(answer->count, PORT_ADDRS_MAX); i++)
        p->result->addrs[p->result->addr_count++] = answer->addrs[i];
    if (err || !p->checks->connects)
        end_probe(p, err);
    else
        p->dial =
            dial_half_open(p->checks->task.loop, answer->addrs, answer->count, 0, on_dialled, p);
}

static void run(struct task *t, unsigned notes)
{
    struct port_checks *c = CONTAINER(t, struct port_checks, task);

    if (c->ended < c->count && !(notes & NOTE_LATE))
        return;
    port_checks_cancel(c); /* it is freed after this turn */
    c->done(c->arg, c->results, c->count);
}

struct port_checks *port_checks_start(struct loop *l, struct str list, bool connects,
                                      port_checks_fn *done, void *arg)
{
    struct port_checks *c = MEM_NEW(struct port_checks);

    c->connects = connects;
    c->done = done;
    c->arg = arg;
    arena_init(&c->arena);
    task_init(&c->task, l, run);
    timer_init(&c->timer, &c->task, NOTE_LATE);
    timer_in(&c->timer, PORT_CHECKS_MS);
    task_wake(&c->task, NOTE_NEWS);
    c->resolver = resolver_new(l, NULL, 0);
    for (struct str name; c->count < PORT_CHECKS_MAX && str_next(&list, ',', &name); c->count++) {
        struct probe *p = &c->probes[c->count];

        *p = (struct probe){.checks = c, .result = &c->results[c->count]};
        p->result->name = arena_str(&c->arena, name).p;
        p->result->failure = "no answer in time";
        (void)resolver_find(c->resolver, p->result->name, on_found, p); /* ends with the resolver */
    }
    return c;
}

static void reap_checks(struct reap *r)
{
    struct port_checks *c = CONTAINER(r, struct port_checks, reap);

    arena_done(&c->arena);
    mem_free(c);
}

void port_checks_cancel(struct port_checks *c)
{
    if (!c)
        return;
    resolver_free(c->resolver);
    for (size_t i = 0; i < c->count; i++) {
        if (c->probes[i].dial)
            dial_cancel(c->probes[i].dial);
    }
    timer_stop(&c->timer);
    task_forget(&c->task);
    loop_reap(c->task.loop, &c->reap, reap_checks);
}

int port_checks_judge(const struct port_result *results, size_t count, struct err *err)
{
    struct buf text;
    int rc = 0;

    buf_init(&text, ERR_TEXT_MAX / 2); /* the remedy must fit behind it */
    for (size_t i = 0; i < count; i++) {
        if (results[i].failure)
            buf_printf(&text, "%s%s (%s)", text.n ? ", " : "", results[i].name, results[i].failure);
    }
    if (text.n > 0 || text.failed)
        rc = err_set(err, ERR_CONFLICT, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
    return rc;
}

struct verdict {
    struct loop *loop;
    struct err *err;
    int rc;
};

static void keep_verdict(void *arg, const struct port_result *results, size_t count)
{
    struct verdict *v = arg;

    v->rc = port_checks_judge(results, count, v->err);
    loop_stop(v->loop);
}

int port_checks_wait(struct str list, struct err *err)
{
    struct verdict v = {loop_new(err), err, -1};

    if (!v.loop)
        return -1;
    (void)port_checks_start(v.loop, list, true, keep_verdict, &v); /* it ends by its timeout */
    loop_run(v.loop);
    loop_free(v.loop);
    return v.rc;
}
