#include "proxy/upstream/predial.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/syn_queue.h"
#include "proxy/upstream/balance/pick.h"
#include "proxy/upstream/entry_port.h"

#define OPEN_AGAIN_MS  100   /* while another process has the queue */
#define CONNECT_MS     10000 /* after the caller's last SYN */
#define UNCLAIMED_MS   2000  /* for the tunnel to take the socket */
#define SYNS_PER_TURN  64
#define KEY_HALF_BYTES 19u /* family, address and port */

enum { N_READY = 1, N_TIMER = 2 };

struct key {
    char bytes[2 * KEY_HALF_BYTES];
};

struct predial {
    struct predials *all;
    struct key key;
    struct addr caller, to;
    int64_t started_ms;
    struct addr alias; /* that is only tried; family 0: the tunnel takes the socket */
    struct task task;
    struct timer timer;
    struct reap reap;
    struct watch watch; /* while it connects */
    uint32_t packet;    /* the SYN that waits meanwhile */
    int connected;      /* under the lock; -1: not yet, or taken */
};

struct predials {
    struct worker *worker;
    predial_failure_fn *on_failure;
    struct syn_queue queue;
    struct task task;
    struct timer timer;
    struct watch watch;
    pthread_mutex_t lock;
    struct map by_key; /* changed under the lock */
    atomic_uint socket_count;
    struct map entry_ports; /* of the current snapshot; see entry_port.h */
};

static void put_half(char *out, const struct addr *a)
{
    out[0] = (char)a->family;
    memcpy(out + 1, &a->port, sizeof(a->port));
    memcpy(out + 3, a->ip, a->family == 4 ? 4 : sizeof(a->ip));
}

static struct key key_of(const struct addr *from, const struct addr *to)
{
    struct key k = {{0}};

    put_half(k.bytes, from);
    put_half(k.bytes + KEY_HALF_BYTES, to);
    return k;
}

static struct str text_of(const struct key *k)
{
    return (struct str){k->bytes, sizeof(k->bytes)};
}

static void answer(const struct predials *all, uint32_t packet, enum syn_verdict v)
{
    syn_queue_answer(&all->queue, packet, v, all->worker->proxy->mark);
}

/* ---- one connection ---- */

static void free_predial(struct reap *r)
{
    mem_free(CONTAINER(r, struct predial, reap));
}

/* `v` is for a SYN that still waits. */
static void finish(struct predial *d, enum syn_verdict v)
{
    struct predials *all = d->all;

    (void)pthread_mutex_lock(&all->lock);
    map_del(&all->by_key, text_of(&d->key));
    (void)pthread_mutex_unlock(&all->lock);
    if (d->watch.fd >= 0 || d->connected >= 0)
        atomic_fetch_sub_explicit(&all->socket_count, 1, memory_order_relaxed);
    if (d->watch.fd >= 0)
        answer(all, d->packet, v);
    if (d->connected >= 0)
        (void)close(d->connected); /* it carried nothing */
    watch_close(&d->watch);
    timer_stop(&d->timer);
    task_forget(&d->task);
    loop_reap(all->worker->loop, &d->reap, free_predial);
}

/* An error of this host is left to the tunnel, which reports it. So is the refusal of a container's
 * call: with br_netfilter, the kernel sends the reset of a rule to the wrong Ethernet address. A
 * container that calls an alias waits instead, because it may be testing whether that has started.
 */
static enum syn_verdict verdict_for(int error, const struct addr *caller, bool is_to_alias)
{
    if (error != ECONNREFUSED && error != EHOSTUNREACH && error != ENETUNREACH && error != EACCES)
        return error == ETIMEDOUT ? SYN_DROP : SYN_PASS;
    if (local_address_exists(caller))
        return SYN_MARK;
    return is_to_alias ? SYN_DROP : SYN_PASS;
}

/* Return the verdict, and report the failure unless a tunnel will. */
static enum syn_verdict fail(const struct predials *all, const struct predial_failure *f,
                             bool is_to_alias)
{
    const enum syn_verdict v = verdict_for(f->error, &f->from, is_to_alias);

    if (v != SYN_PASS && !is_to_alias)
        all->on_failure(all->worker, f);
    return v;
}

static void run_one(struct task *t, unsigned notes)
{
    struct predial *d = CONTAINER(t, struct predial, task);
    int error = ETIMEDOUT, fd;
    socklen_t size = sizeof(error);

    if (d->watch.fd < 0) { /* the tunnel has had its time to take the socket */
        finish(d, SYN_PASS);
        return;
    }
    if ((notes & N_READY) && getsockopt(d->watch.fd, SOL_SOCKET, SO_ERROR, &error, &size) < 0)
        error = errno;
    if (error) {
        const struct predial_failure f = {d->caller, d->to, error, d->started_ms};

        finish(d, fail(d->all, &f, d->alias.family));
        return;
    }
    if (d->alias.family) {
        aliases_note_accepted(&d->all->worker->proxy->aliases, &d->alias);
        finish(d, SYN_PASS);
        return;
    }
    fd = watch_detach(&d->watch);
    (void)pthread_mutex_lock(&d->all->lock);
    d->connected = fd;
    (void)pthread_mutex_unlock(&d->all->lock);
    timer_in(&d->timer, UNCLAIMED_MS);
    answer(d->all, d->packet, SYN_PASS);
}

static void start(struct predials *all, const struct syn *s, const struct key *key,
                  bool is_to_alias)
{
    struct proxy_shared *p = all->worker->proxy;
    int error, fd = callers_dial_out(&p->callers, &s->from, true, &s->to, p->mark, &error);
    const int64_t now_ms = loop_now_ms(all->worker->loop);
    struct predial *d;

    if (error != 0 && error != EINPROGRESS) {
        const struct predial_failure f = {s->from, s->to, error, now_ms};

        if (fd >= 0)
            (void)close(fd); /* it never connected */
        answer(all, s->id, fail(all, &f, is_to_alias));
        return;
    }
    d = MEM_NEW(struct predial);
    *d = (struct predial){.all = all,
                          .key = *key,
                          .caller = s->from,
                          .to = s->to,
                          .started_ms = now_ms,
                          .packet = s->id,
                          .connected = -1};
    if (is_to_alias)
        d->alias = s->to;
    task_init(&d->task, all->worker->loop, run_one);
    timer_init(&d->timer, &d->task, N_TIMER);
    timer_in(&d->timer, CONNECT_MS);
    watch_init(&d->watch, &d->task, fd, 0, N_READY);
    watch_want(&d->watch, false, true);
    atomic_fetch_add_explicit(&all->socket_count, 1, memory_order_relaxed);
    (void)pthread_mutex_lock(&all->lock);
    map_put(&all->by_key, text_of(&d->key), d);
    (void)pthread_mutex_unlock(&all->lock);
}

int predial_take(struct worker *w, const struct addr *from, const struct addr *to)
{
    struct predials *all = w->proxy->workers[0].slots[SLOT_PREDIAL];
    struct key key = key_of(from, to);
    struct predial *d;
    int fd = -1;

    if (!all)
        return -1;
    (void)pthread_mutex_lock(&all->lock);
    d = map_get(&all->by_key, text_of(&key));
    if (d && d->connected >= 0) {
        fd = d->connected;
        d->connected = -1;
        atomic_fetch_sub_explicit(&all->socket_count, 1, memory_order_relaxed);
    }
    (void)pthread_mutex_unlock(&all->lock);
    return fd;
}

void predial_discard(struct worker *w, const struct addr *from, const struct addr *to)
{
    int fd = predial_take(w, from, to);

    if (fd >= 0)
        (void)close(fd); /* it carried nothing */
}

/* ---- the queue ---- */

/* A listener for the address itself, as that of a ServiceEntry, may send the call elsewhere. */
static bool is_member(struct worker *w, const struct addr *to)
{
    const struct snapshot *s = w->snap ? w->snap->root : NULL;
    const struct listener *members = s ? snapshot_members(s) : NULL, *l;

    if (!members || addr_is_virtual(to))
        return false;
    l = snapshot_outbound(s, to);
    return !(l && addr_same_ip(&l->at, to)) &&
           pick_has_dialled(w, snapshot_cluster(s, members->tcp[0].clusters[0].cluster), to);
}

/* Is it routed for any caller of this host? */
static bool is_routed(const struct worker *w, const struct addr *to)
{
    const struct snapshot *s = w->snap ? w->snap->root : NULL;
    bool is = s && snapshot_address_route(s, to);

    for (size_t i = 0; s && i < s->caller_count && !is; i++)
        is = snapshot_address_route(s->callers[i].rules, to);
    return is;
}

static bool is_relayed(struct predials *all, const struct addr *to)
{
    struct worker *w = all->worker;
    struct alias alias;

    return w->snap && entry_port_keeps_destination(w->snap->root, to, &all->entry_ports) &&
           !aliases_find(&w->proxy->aliases, to, &alias);
}

/* Is it a guarded container whose application has not been seen to listen yet? */
static bool is_untried_alias(struct worker *w, const struct addr *to)
{
    struct alias alias;

    return aliases_find(&w->proxy->aliases, to, &alias) && alias.kind == ALIAS_CONTAINER &&
           alias.is_guarded && !alias.has_accepted;
}

static void take_syn(struct predials *all, const struct syn *s)
{
    struct key key = key_of(&s->from, &s->to);
    struct predial *d = map_get(&all->by_key, text_of(&key));
    const bool is_to_alias = s->to.family && is_untried_alias(all->worker, &s->to);

    if (d && d->watch.fd >= 0) { /* a retransmission */
        answer(all, d->packet, SYN_DROP);
        d->packet = s->id;
        timer_in(&d->timer, CONNECT_MS);
        return;
    }
    if (d)
        finish(d, SYN_PASS);
    if (s->to.family && !is_routed(all->worker, &s->to) &&
        (is_to_alias || is_member(all->worker, &s->to) || is_relayed(all, &s->to)) &&
        atomic_load_explicit(&all->socket_count, memory_order_relaxed) <
            MIN(LIMIT_PREDIALS, all->worker->proxy->admission.per_worker / 4))
        start(all, s, &key, is_to_alias);
    else
        answer(all, s->id, SYN_PASS);
}

static void open_queue(struct predials *all)
{
    struct err err;

    if (!all->worker->holding &&
        syn_queue_open(&all->queue, all->worker->proxy->syn_queue, &err) == 0) {
        watch_init(&all->watch, &all->task, all->queue.fd, N_READY, 0);
        watch_want(&all->watch, true, false);
    } else if (all->worker->holding || err.code == ERR_CONFLICT) {
        timer_in(&all->timer, OPEN_AGAIN_MS);
    } else {
        log_warn("calls by address to a stopped application are reset instead of refused: %s; "
                 "load the module nfnetlink_queue and restart the agent",
                 err.text);
    }
}

static void run_queue(struct task *t, unsigned notes)
{
    struct predials *all = CONTAINER(t, struct predials, task);
    struct syn s;

    if (notes & N_TIMER)
        open_queue(all);
    for (int i = 0; i < SYNS_PER_TURN && all->watch.fd >= 0 && syn_queue_read(&all->queue, &s); i++)
        take_syn(all, &s);
}

void predial_init(struct worker *w, predial_failure_fn *on_failure)
{
    struct predials *all;

    if (w->index != 0 || w->proxy->syn_queue == 0)
        return;
    all = w->slots[SLOT_PREDIAL] = MEM_NEW(struct predials);
    all->worker = w;
    all->on_failure = on_failure;
    (void)pthread_mutex_init(&all->lock, NULL);
    map_init(&all->by_key);
    task_init(&all->task, w->loop, run_queue);
    timer_init(&all->timer, &all->task, N_TIMER);
    watch_init(&all->watch, &all->task, -1, N_READY, 0);
    task_wake(&all->task, N_TIMER);
}

void predial_apply(struct worker *w)
{
    struct predials *all = w->slots[SLOT_PREDIAL];

    if (all)
        map_done(&all->entry_ports);
}

/* Closing the queue drops what it holds, so every SYN is passed first. */
void predial_stop(struct worker *w)
{
    struct predials *all = w->slots[SLOT_PREDIAL];
    const struct map_entry *e;
    struct syn s;

    if (!all)
        return;
    for (size_t i = 0; (e = map_each(&all->by_key, &i));)
        finish(e->value, SYN_PASS);
    while (all->watch.fd >= 0 && syn_queue_read(&all->queue, &s))
        answer(all, s.id, SYN_PASS);
    watch_close(&all->watch);
    timer_stop(&all->timer);
    task_forget(&all->task);
}

void predial_done(struct worker *w)
{
    struct predials *all = w->slots[SLOT_PREDIAL];

    if (!all)
        return;
    map_done(&all->by_key);
    map_done(&all->entry_ports);
    (void)pthread_mutex_destroy(&all->lock);
    mem_free(all);
    w->slots[SLOT_PREDIAL] = NULL;
}
