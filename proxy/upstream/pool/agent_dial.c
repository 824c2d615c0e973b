#include "proxy/upstream/pool/agent_dial.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/upstream/upstream_parts.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"

enum { N_TIMER = 1 << IO_NOTE_BITS };

static void free_dial(struct reap *r)
{
    mem_free(CONTAINER(r, struct agent_dial, reap));
}

void agent_dial_close(struct agent_dial *d)
{
    if (list_is_empty(&d->link))
        return;
    io_close(&d->io);
    timer_stop(&d->timer);
    task_forget(&d->task);
    list_remove(&d->link);
    loop_reap(d->worker->loop, &d->reap, free_dial);
}

static bool is_quiet(struct agent_dial *d)
{
    struct bytes heard = {0};
    size_t n;
    enum io_step step = io_read(&d->io, &heard, 1, &n);

    bytes_done(&heard);
    return step == IO_AGAIN;
}

/* The number comes in one TLS record. */
static enum io_step read_promotion(struct agent_dial *d)
{
    struct bytes heard = {0};
    char text[24];
    size_t n;
    const enum io_step step = io_read(&d->io, &heard, sizeof(text), &n);

    n = bytes_copy_out(&heard, 0, text, sizeof(text));
    bytes_done(&heard);
    if (!str_int((struct str){text, n}, 0, INT64_MAX, &d->promoted_ms))
        d->promoted_ms = 0;
    return step;
}

static void run(struct task *t, unsigned notes)
{
    struct agent_dial *d = CONTAINER(t, struct agent_dial, task);
    enum io_step step;

    if (d->is_established) {
        if (!d->is_held && ((notes & N_TIMER) || !is_quiet(d)))
            agent_dial_close(d);
        return;
    }
    step = notes & N_TIMER ? IO_FAILED : io_connected(&d->io);
    if (step == IO_OK)
        step = io_handshake(&d->io);
    if (step == IO_OK && str_eq(tls_alpn(d->io.tls), STR(ALPN_PROMOTION)))
        step = read_promotion(d);
    if (step == IO_AGAIN)
        return;
    d->is_established = step == IO_OK;
    if (d->is_established) {
        worker_count_handshake(d->worker, d->io.tls);
        timer_in(&d->timer, AGENT_DIAL_IDLE_MS);
        task_wake(&d->task, IO_NOTE_READ);
    }
    if (d->on_done)
        d->on_done(d);
    if (!d->on_done || !d->is_established)
        agent_dial_close(d);
}

struct agent_dial *agent_dial_start(struct worker *w, struct list_node *list, const struct addr *to,
                                    const struct tcp_probes *probes, struct tls *tls)
{
    struct agent_dial *d = MEM_NEW(struct agent_dial);
    int error, fd = callers_dial_agent(to, w->proxy->mark, &error);

    d->worker = w;
    list_push(list, &d->link);
    task_init(&d->task, w->loop, run);
    timer_init(&d->timer, &d->task, N_TIMER);
    timer_in(&d->timer, LIMIT_CONNECT_MS);
    (void)io_connecting(&d->io, &d->task, 0, fd, error); /* asked for in run */
    limits_probe(&d->io, probes, to);
    io_start_tls(&d->io, tls, NULL);
    task_wake(&d->task, IO_NOTE_WRITE);
    return d;
}

void agent_dial_hold(struct agent_dial *d)
{
    d->is_held = true;
}

void agent_dials_close(struct list_node *list)
{
    while (!list_is_empty(list))
        agent_dial_close(CONTAINER(list->next, struct agent_dial, link));
}

size_t agent_dials_count(const struct list_node *list)
{
    size_t count = 0;

    for (const struct list_node *at = list->next; at != list; at = at->next)
        count++;
    return count;
}
