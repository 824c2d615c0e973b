#include "proxy/upstream/upstream_parts.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/uninitialized.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "pki/creds.h"
#include "mesh/snapshot/member_table.h"
#include "proxy/upstream/hold.h"
#include "proxy/upstream/balance/pick.h"
#include "proxy/upstream/predial.h"
#include "proxy/wire/path.h"
#include "proxy/wire/tls.h"
#include "proxy/worker/alpn.h"
#include "proxy/worker/refusals.h"

#define RETIRE_POLL_MS 1
#define PAIR_TOLD_MAX  (64u << 10)
#define LAST_RESORT_MS 2000 /* for a connection to an endpoint that may be gone */
/* Limit (Proxy): Requests per second that write, and for which an agent replaces an idle connection to an application. Each leaves
 * a port in TIME_WAIT for a minute.
 * If exceeded: Further ones use idle connections, and a reload of the application may lose them. */
#define RENEWALS_PER_S 300

typedef enum upstream_state step_fn(struct upstream *u);

static step_fn on_connect, on_hello, on_handshake, on_labels, on_open, on_confirm, on_ask, on_ready,
    on_carry, on_closed;

#define TO(state) BIT(UPSTREAM_##state)

/* The deadline of the first seven is one: the cluster's connect timeout. */
/* clang-format off */
static const struct {
    const char *name;
    step_fn *step;
    unsigned to;
} steps[UPSTREAM_STATES] = {
    [UPSTREAM_CONNECT]   = {"connect",   on_connect,   TO(HELLO) | TO(HANDSHAKE) | TO(ASK) | TO(READY) | TO(CLOSED)},
    [UPSTREAM_HELLO]     = {"hello",     on_hello,     TO(READY) | TO(CLOSED)},
    [UPSTREAM_HANDSHAKE] = {"handshake", on_handshake, TO(CONNECT) | TO(LABELS) | TO(STREAM) | TO(ASK) | TO(READY) | TO(CLOSED)},
    [UPSTREAM_LABELS]    = {"labels",    on_labels,    TO(ASK) | TO(READY) | TO(CLOSED)},
    [UPSTREAM_STREAM]    = {"stream",    on_open,      TO(CONNECT) | TO(LABELS) | TO(READY) | TO(CLOSED)},
    [UPSTREAM_CONFIRM]   = {"confirm",   on_confirm,   TO(CONNECT) | TO(LABELS) | TO(READY) | TO(CLOSED)},
    [UPSTREAM_ASK]       = {"ask",       on_ask,       TO(HANDSHAKE) | TO(READY) | TO(CLOSED)},
    [UPSTREAM_READY]     = {"ready",     on_ready,     TO(CARRY) | TO(CLOSED)},
    [UPSTREAM_CARRY]     = {"carry",     on_carry,     TO(CLOSED)},
    [UPSTREAM_CLOSED]    = {"closed",    on_closed,    0},
};
/* clang-format on */

/* ---- closing and waiting ---- */

static void free_upstream(struct reap *r)
{
    mem_free(CONTAINER(r, struct upstream, reap));
}

void upstream_answer(struct upstream_wait *wait, struct upstream *up, enum outcome why,
                     struct str failure)
{
    queue_forget(wait);
    wait->pending = false;
    wait->done = true;
    wait->up = up;
    wait->outcome = why;
    str_fit(wait->failure, sizeof(wait->failure), failure);
    if (!wait->is_asking)
        task_wake(wait->task, wait->note);
}

static void expect(struct upstream *u, struct upstream_wait *wait)
{
    if (u->protocol == UPSTREAM_HTTP2)
        apart_note_client(u, &wait->target.source);
    wait->up = u;
    list_push(&u->waits, &wait->link);
    u->waiting++;
}

static void part(struct upstream *u, struct upstream_wait *wait)
{
    list_remove(&wait->link);
    wait->up = NULL;
    u->waiting--;
}

/* It is ready. Waiters stay in the list until they begin: it may still die before that. */
static void tell_ready(struct upstream *u)
{
    for (struct list_node *at = u->waits.next; at != &u->waits; at = at->next)
        upstream_answer(CONTAINER(at, struct upstream_wait, link), u, OUTCOME_NONE, STR_NONE);
}

static void tell_failed(struct upstream *u, enum outcome why, struct str failure)
{
    while (!list_is_empty(&u->waits)) {
        struct upstream_wait *wait = CONTAINER(u->waits.next, struct upstream_wait, link);

        part(u, wait);
        upstream_answer(wait, NULL, why, failure);
    }
}

void upstream_give(struct upstream *u, struct upstream_wait *wait)
{
    expect(u, wait);
    pool_settle(u);
    if (u->state != UPSTREAM_READY)
        return; /* answered with the one who dials */
    stat_add(&u->worker->live.reused, 1);
    wait->reused = true;
    upstream_answer(wait, u, OUTCOME_NONE, STR_NONE);
}

void upstream_close(struct upstream *u)
{
    struct worker *w = u->worker;

    u->state = UPSTREAM_CLOSED;
    tell_failed(u, OUTCOME_UPSTREAM_CLOSED, STR_NONE);
    if (u->pool) {
        pool_leave(u);
        u->pool->count--;
    }
    post_end(u);
    peer_end_wait(u);
    if (u->codec)
        codec_close(u->codec);
    io_close(&u->io);
    timer_stop(&u->timer);
    task_forget(&u->task);
    list_remove(&u->link);
    str_free(u->peer_uri);
    str_free(u->floating_holder);
    str_free(u->peer_cert);
    str_free(u->labels);
    str_free(u->peer_labels);
    str_free(u->asks);
    tls_destroy(u->tunnel_tls);
    bytes_done(&u->early);
    stat_sub(&w->live.upstreams, 1);
    if (u->view)
        upstream_gone(w, u->view);
    loop_reap(w->loop, &u->reap, free_upstream);
}

static int64_t now(const struct upstream *u)
{
    return loop_now_ms(u->worker->loop);
}

/* The endpoint is withdrawn, as its agent says or as was known. Those who wait go elsewhere. */
static enum upstream_state refused(struct upstream *u, bool has_answered)
{
    /* If it has returned to the set during the dial, that is the later news. */
    if (!u->is_withdrawn || !u->view->set || !endpoint_set_has(u->view->set, &u->addr))
        withdrawn_note_dial(u->worker, u->view, &u->addr, has_answered ? DIAL_REFUSED : DIAL_FAILED);
    tell_failed(u, OUTCOME_NO_ENDPOINT, STR_NONE);
    return UPSTREAM_CLOSED;
}

/* Nothing was sent, so the endpoint's next callers go elsewhere first. With outlierDetection its rule decides on those who
 * refuse at once; nobody waits for the others. */
static enum upstream_state not_reached(struct upstream *u, enum outcome why, struct str failure)
{
    if (u->is_withdrawn)
        return refused(u, why == OUTCOME_CONNECT_FAILED);
    if (why == OUTCOME_CONNECT_TIMEOUT || !u->view->shows_outliers)
        endpoint_connect_failed(u->view, &u->addr, now(u));
    tell_failed(u, why, failure);
    return UPSTREAM_CLOSED;
}

void upstream_abandon(struct upstream *u, struct str failure)
{
    tell_failed(u, OUTCOME_CONNECT_FAILED, failure);
    upstream_close(u);
}

static enum upstream_state fail(struct upstream *u, enum outcome why, struct str failure)
{
    tell_failed(u, why, failure);
    return UPSTREAM_CLOSED;
}

/* ---- the codec's owner ---- */

/* How many may wait for a connection that is being dialled: of HTTP/2 as many as it will carry, as far as we know. */
static size_t room_ahead(const struct upstream *u)
{
    if (u->protocol != UPSTREAM_HTTP2)
        return 1;
    return LIMIT_H2_STREAMS;
}

bool upstream_has_room(const struct upstream *u)
{
    const struct connection_limits *l = &u->limits;
    size_t room = u->codec ? codec_capacity(u->codec) : 0;

    if (u->state != UPSTREAM_READY)
        room = room_ahead(u);
    else if (trust_has_ended(u->worker, &u->trust))
        return false;
    if (l->requests_max > 0)
        room = MIN(room, l->requests_max - MIN(u->codec ? u->codec->requests : 0, l->requests_max));
    if (l->streams_max > 0)
        room = MIN(room, l->streams_max - MIN(u->codec ? u->codec->streams : 0, l->streams_max));
    return room > u->waiting;
}

bool upstream_is_quiet(const struct upstream *u)
{
    return u->codec && u->codec->streams == 0 && u->waiting == 0;
}

/* What is under way ends well, nothing new begins. */
static void retire(struct upstream *u)
{
    u->timed_out = false;
    if (u->waiting > 0) { /* somebody is just about to begin */
        timer_in(&u->timer, RETIRE_POLL_MS);
        return;
    }
    pool_leave(u);
    codec_drain(u->codec);
}

static void on_idle(void *owner)
{
    struct upstream *u = owner;

    if (!upstream_has_room(u)) {
        pool_settle(u);
        return;
    }
    if ((u->worker->draining && !u->pool->client_id) || u->pool->is_gone || !pool_is_current(u->worker, u->pool) || pool_is_full(u)) {
        retire(u);
        return;
    }
    if (queue_claim(u))
        pool_settle(u);
    else
        retire(u);
}

static void on_end(void *owner)
{
    struct upstream *u = owner;

    pool_leave(u);
    task_wake(&u->task, UPSTREAM_NOTE_CODEC);
}

static void on_stream(void *owner, struct stream *s)
{
    (void)owner; /* only servers hear of new streams */
    (void)s;
}

static const struct codec_owner_ops codec_ops = {
    .on_stream = on_stream, .on_idle = on_idle, .on_end = on_end};

/* ---- states ---- */

static enum upstream_state established(struct upstream *u)
{
    /* The handshake may have begun under other rules. */
    if (!upstream_is_trusted(u) || trust_has_ended(u->worker, &u->trust))
        return fail(u, OUTCOME_UPSTREAM_TLS, str_from(outcome_text(OUTCOME_UNTRUSTED)));
    timer_stop(&u->timer);
    endpoint_connect_worked(u->view, &u->addr);
    if (u->shows_service)
        withdrawn_note_call(u->worker, u->view, &u->addr, u->began_ms);
    if (u->pool && u->pool->is_gone && u->view->set && endpoint_set_has(u->view->set, &u->addr))
        u->pool->is_gone = false; /* it serves, although the server has withdrawn it */
    u->opened_ms = u->ready_ms = now(u);
    if (u->pool)
        u->pool->established_ms = u->ready_ms;
    if (!u->io.stream && !io_local_addr(u->codec ? &u->codec->io : &u->io, &u->local))
        u->local = (struct addr){0};
    return UPSTREAM_READY;
}

static enum upstream_state secured(struct upstream *u)
{
    if (u->asks.n == 0)
        return established(u);
    (u->asks_by_post ? post_ask : prelude_ask)(u, u->asks);
    return UPSTREAM_ASK;
}

static enum upstream_state secure_tunnel(struct upstream *u)
{
    io_start_tls(&u->io, u->tunnel_tls, &u->early);
    u->tunnel_tls = NULL;
    return UPSTREAM_HANDSHAKE;
}

static enum upstream_state on_ask(struct upstream *u)
{
    char why[100];

    switch ((u->carry ? post_answered : prelude_answered)(u, why, sizeof(why))) {
    case IO_AGAIN:
        return u->timed_out ? fail(u, OUTCOME_CONNECT_TIMEOUT, STR("the forward proxy does not answer"))
                            : UPSTREAM_ASK;
    case IO_OK:
        return u->tunnel_tls ? secure_tunnel(u) : established(u);
    case IO_EOF:
    case IO_FAILED:
        break;
    }
    return fail(u, OUTCOME_CONNECT_FAILED, str_from(why));
}

static enum upstream_state on_connect(struct upstream *u)
{
    enum io_step step = io_connected(&u->io);

    if (step == IO_AGAIN)
        return u->timed_out ? not_reached(u, OUTCOME_CONNECT_TIMEOUT, STR("connecting took too long"))
                            : UPSTREAM_CONNECT;
    if (step != IO_OK) {
        char why[100];

        snprintf(why, sizeof(why), "delayed connect error: %.*s", STR_ARG(io_failure(&u->io))); /* as Envoy says it */
        return not_reached(u, OUTCOME_CONNECT_FAILED, str_from(why));
    }
    if (u->tunnel_tls)
        return UPSTREAM_ASK;
    if (u->passes_hello)
        return UPSTREAM_HELLO;
    return u->is_tls ? UPSTREAM_HANDSHAKE : secured(u);
}

static enum upstream_state on_hello(struct upstream *u)
{
    char text[sizeof(TLS_UNRECOGNIZED_NAME)];
    size_t n;
    enum io_step step = io_read(&u->io, &u->early, LIMIT_SNIFF_BYTES, &n);

    if (step == IO_OK && tls_refuses_name((struct str){text, bytes_copy_out(&u->early, 0, text, sizeof(text))}))
        return refused(u, true);
    if (step == IO_OK)
        return established(u);
    if (step != IO_AGAIN)
        return not_reached(u, OUTCOME_UPSTREAM_TLS, STR("the endpoint has closed the connection during the handshake"));
    return u->timed_out ? not_reached(u, OUTCOME_CONNECT_TIMEOUT, STR("the TLS handshake took too long")) : UPSTREAM_HELLO;
}

static enum upstream_state greeted(struct upstream *u)
{
    for (struct list_node *at = u->waits.next; at != &u->waits; at = at->next)
        CONTAINER(at, struct upstream_wait, link)->was_greeted = true;
    return fail(u, OUTCOME_UPSTREAM_TLS, io_failure(&u->io));
}

/* Of the one who waits for a connection that may be multiplexed. NULL: it has been answered. */
static struct upstream_wait *find_transport(struct upstream *u, struct transport *transport)
{
    struct upstream_wait *wait = CONTAINER(u->waits.next, struct upstream_wait, link);

    if (transport_find(wait, transport) && transport->is_tls)
        return wait;
    tell_failed(u, OUTCOME_UPSTREAM_TLS, STR("the caller's certificate has gone"));
    return NULL;
}

/* Who calls comes first. After a full handshake of TLS 1.3 a client does not know yet whether its certificate was
 * accepted, so it waits for an answer: to its labels, or to its stream. */
static enum upstream_state introduce(struct upstream *u)
{
    struct alpn agreed = alpn_find(tls_alpn(u->io.tls));
    char text[PEER_LABELS_MAX] = {0, 0};
    size_t n = MAX(u->labels.n, (size_t)2);
    bool asks = agreed.has_labels && !agreed.is_multiplexed && !agreed.is_kept_ready &&
                (u->asks_labels || (strcmp(u->tls_version, "TLSv1.2") != 0 && !tls_is_resumed(u->io.tls)));
    struct upstream_wait *wait = NULL;
    UNINITIALIZED struct transport transport;

    if ((u->offers_mux || u->is_unshared) && !(wait = find_transport(u, &transport)))
        return UPSTREAM_CLOSED;
    bounded_check(n, sizeof(text));
    if (u->labels.n)
        memcpy(text, u->labels.p, u->labels.n);
    if (asks)
        text[0] = (char)(text[0] | PEER_LABELS_ASK);
    if (agreed.has_labels)
        (void)io_write_str(&u->io, (struct str){text, n}); /* a dead io shows in what follows */
    if (wait && peer_note_handshake(u, &wait->target, &transport))
        return UPSTREAM_STREAM;
    return asks ? UPSTREAM_LABELS : secured(u);
}

static bool connect_to(struct upstream *u, const struct upstream_target *t,
                       const struct transport *transport);

static enum upstream_state identify(struct upstream *u);

/* Nothing of a call has been sent on a kept connection that has not answered. That may have been
 * retired or lost meanwhile, which says nothing about the endpoint. `step` is not IO_OK. */
static enum upstream_state await_kept(struct upstream *u, enum io_step step)
{
    bool has_failed = step != IO_AGAIN || u->kept.has_second_failed;
    bool is_overdue = !has_failed && u->kept.is_due && peer_is_overdue(u);
    struct upstream_wait *wait;
    UNINITIALIZED struct transport transport;

    u->kept.is_due = false;
    if (u->timed_out || u->kept.has_second_failed)
        peer_stream_timed_out(u);
    if (u->timed_out)
        return not_reached(u, OUTCOME_CONNECT_TIMEOUT, STR("connecting took too long"));
    if (has_failed && u->is_first_stream)
        return not_reached(u, OUTCOME_UPSTREAM_TLS, io_failure(&u->io));
    if (!has_failed && !is_overdue && !peer_has_second(u))
        return u->state;
    wait = find_transport(u, &transport);
    if (!wait)
        return UPSTREAM_CLOSED;
    if (peer_has_second(u)) {
        peer_take_second(u, &transport);
        return identify(u);
    }
    if (is_overdue) {
        peer_dial_second(u, &wait->target, &transport);
        return u->state;
    }
    io_close(&u->io);
    u->is_retry = true;
    return connect_to(u, &wait->target, &transport) ? UPSTREAM_CONNECT : UPSTREAM_CLOSED;
}

static enum upstream_state on_open(struct upstream *u)
{
    enum io_step step = io_connected(&u->io);

    return step == IO_OK ? established(u) : await_kept(u, step);
}

static enum upstream_state on_confirm(struct upstream *u)
{
    size_t n;
    enum io_step step = io_read(&u->io, &u->early, 1, &n);

    bytes_done(&u->early);
    return step == IO_OK ? identify(u) : await_kept(u, step);
}

/* Not a byte more than these, for what follows is read by others. */
static enum upstream_state on_labels(struct upstream *u)
{
    UNINITIALIZED char text[PEER_LABELS_MAX];
    size_t have, size, n;

    for (;;) {
        enum io_step step;

        have = bytes_copy_out(&u->early, 0, text, sizeof(text));
        size = peer_labels_size(text, have);
        if (size > sizeof(text))
            return fail(u, OUTCOME_UPSTREAM_TLS, STR("the other agent says too much of itself"));
        if (size > 0 && have == size)
            break;
        step = io_read(&u->io, &u->early, (size > 0 ? size : 2) - have, &n);
        if (step == IO_AGAIN)
            return u->timed_out ? not_reached(u, OUTCOME_CONNECT_TIMEOUT, STR("the other agent does not say who answers")) : UPSTREAM_LABELS;
        if (step != IO_OK)
            return not_reached(u, OUTCOME_UPSTREAM_TLS, io_failure(&u->io));
    }
    bytes_done(&u->early);
    if (u->asks_labels)
        u->peer_labels = str_copy((struct str){text, size});
    return secured(u);
}

/* TLS has checked only the trust domain at a floating address. */
static bool is_expected(const struct upstream *u)
{
    const struct endpoint_set *set = u->view->set;

    return !u->floating_holder.n || str_eq(u->peer_uri, u->floating_holder) ||
           (set && member_table_serves(set->members, u->peer_uri, u->addr.port));
}

/* u->io has finished its handshake. */
static enum upstream_state identify(struct upstream *u)
{
    str_free(u->peer_uri);
    str_free(u->peer_cert);
    u->peer_cert = STR_NONE;
    u->peer_uri = str_copy(tls_peer_uri(u->io.tls));
    if (!is_expected(u))
        return not_reached(u, OUTCOME_UPSTREAM_TLS,
                           STR("the host at this address has no service at this port"));
    u->tls_version = tls_version(u->io.tls);
    u->tls_cipher = tls_cipher(u->io.tls);
    u->peer_cert = tls_take_peer(u->io.tls);
    return introduce(u);
}

/* Otherwise the call would fail, or fall back to plaintext. */
static enum upstream_state dial_for_tls13(struct upstream *u)
{
    UNINITIALIZED struct transport transport;
    struct upstream_wait *wait = list_is_empty(&u->waits) ? NULL : find_transport(u, &transport);

    if (!wait)
        return UPSTREAM_CLOSED;
    io_close(&u->io);
    u->needs_tls13 = true;
    return connect_to(u, &wait->target, &transport) ? UPSTREAM_CONNECT : UPSTREAM_CLOSED;
}

static enum upstream_state on_handshake(struct upstream *u)
{
    switch (io_handshake(&u->io)) {
    case IO_AGAIN:
        return u->timed_out
                   ? not_reached(u, OUTCOME_CONNECT_TIMEOUT, STR("the TLS handshake took too long"))
                   : UPSTREAM_HANDSHAKE;
    case IO_OK:
        worker_count_handshake(u->worker, u->io.tls);
        return identify(u);
    case IO_EOF:
    case IO_FAILED:
        if (u->may_be_refused && tls_is_name_refused(u->io.tls))
            return refused(u, true);
        if (!u->needs_tls13 && tls_offered_too_little(u->io.tls))
            return dial_for_tls13(u);
        stat_add(&u->worker->live.handshakes_failed, 1);
        if (tls_was_greeted(u->io.tls))
            return greeted(u);
        return not_reached(u, OUTCOME_UPSTREAM_TLS, io_failure(&u->io));
    }
    return UPSTREAM_CLOSED;
}

static enum upstream_state on_ready(struct upstream *u)
{
    if (u->timed_out && u->codec)
        retire(u); /* its age is reached */
    if (u->codec && u->codec->ended)
        return UPSTREAM_CLOSED;
    return UPSTREAM_READY;
}

static enum upstream_state on_carry(struct upstream *u)
{
    return post_carry(u);
}

static enum upstream_state on_closed(struct upstream *u)
{
    (void)u; /* nothing is left */
    return UPSTREAM_CLOSED;
}

static void speak(struct upstream *u)
{
    if (u->protocol == UPSTREAM_HTTP2) {
        u->http2 = http2_client_new(u->worker->loop, &u->io, 0, &codec_ops, u);
        u->codec = http2_codec(u->http2);
    } else {
        http1_client_init(&u->http1, u->worker->loop, &u->io, &codec_ops, u);
        u->codec = &u->http1.codec;
    }
    u->codec->tunnels = true;
    u->codec->extra_fields = u->peer_uri.n > 0 ? LIMIT_HEADERS_ADDED : 0;
    limits_start(u);
}

static void enter(struct upstream *u, enum upstream_state next)
{
    if (!(steps[u->state].to & BIT(next))) {
        log_error("internal: an upstream may not go from %s to %s", steps[u->state].name,
                  steps[next].name);
        next = UPSTREAM_CLOSED;
    }
    if (next == UPSTREAM_CLOSED) {
        upstream_close(u);
        return;
    }
    if (u->state == UPSTREAM_STREAM || u->state == UPSTREAM_CONFIRM)
        peer_end_wait(u);
    u->state = next;
    if (next != UPSTREAM_READY)
        return;
    if (u->pool)
        speak(u);
    tell_ready(u);
}

static void run(struct task *t, unsigned notes)
{
    struct upstream *u = CONTAINER(t, struct upstream, task);
    enum upstream_state next;

    u->timed_out |= (notes & UPSTREAM_NOTE_TIMER) != 0;
    u->kept.is_due |= (notes & UPSTREAM_NOTE_OVERDUE) != 0;
    next = steps[u->state].step(u);
    while (next != u->state) {
        enter(u, next);
        if (u->state == UPSTREAM_CLOSED)
            return;
        next = steps[u->state].step(u);
    }
}

/* ---- dialling ---- */

bool upstream_shows_cert(const struct worker *w)
{
    const struct telemetry_set *t = &w->snap->root->telemetry;

    for (size_t i = 0; i < t->log_count; i++) {
        if (t->logs[i].wants_server_cert)
            return true;
    }
    return false;
}

/* Of the service on this very host. */
static struct str tell_own(struct worker *w, struct str identity)
{
    struct worker_identity *id = worker_identity(w, identity);
    struct str out;
    struct buf told;

    if (!id)
        return STR_NONE;
    buf_init(&told, PAIR_TOLD_MAX);
    creds_format_xfcc(id->creds, UPSTREAM_CERT_PARTS, &told);
    out = str_copy(buf_str(&told));
    buf_done(&told);
    return out;
}

/* A caller that dialled an address does not know the protocol. */
static enum app_protocol pair_protocol(const struct upstream_target *t)
{
    if (t->protocol != UPSTREAM_TCP)
        return APP_HTTP;
    return t->cluster->balance == BALANCE_DIALLED ? APP_SNIFF : APP_TCP;
}

/* As if the two had met over TLS. transport_is_local(): there is an endpoint. */
static void open_pair(struct upstream *u, const struct upstream_target *t)
{
    struct worker_identity *id = worker_identity(u->worker, t->identity);
    struct str who = t->cluster->tls != CLUSTER_TLS_OFF ? t->identity : STR_NONE;
    struct buf told;

    buf_init(&told, PAIR_TOLD_MAX);
    if (who.n > 0)
        buf_printf(&told, "By=%.*s;", STR_ARG(t->endpoint->identity)); // NOLINT(clang-analyzer-core.NullDereference): there is one
    if (who.n > 0 && id)
        creds_format_xfcc(id->creds, u->worker->snap->root->headers.cert_parts, &told);
    else if (who.n > 0)
        buf_printf(&told, "URI=%.*s", STR_ARG(who)); /* its certificate has not come yet */
    u->worker->proxy->open_pair(u->worker, &u->io, &u->task, 0, &t->shown, &t->addr, &t->container, who, buf_str(&told),
                                who.n ? worker_labels(u->worker, who) : STR_NONE, pair_protocol(t));
    buf_done(&told);
    if (who.n == 0)
        return;
    u->peer_uri = str_copy(t->endpoint->identity);
    if (upstream_shows_cert(u->worker))
        u->peer_cert = tell_own(u->worker, t->endpoint->identity);
}

/* The application sees the caller, as without a mesh. No interface has the public address of a host
 * behind NAT. One container of this host does not see another: it may answer by a network that they
 * share, past the agent, and routing rules for the caller's address may lead elsewhere. */
static void dial_application(struct upstream *u, const struct upstream_target *t)
{
    struct proxy_shared *p = u->worker->proxy;
    struct addr source = t->shown, app = t->addr;
    int error, fd;

    if (t->cluster->keeps_destination && !t->container.family && !addr_eq(&app, &t->cluster->local) &&
        !local_address_exists(&app)) {
        app = t->cluster->local;
        source = callers_routable(&source);
    }
    if (t->is_from_host && source.family && !local_address_exists(&source) &&
        !local_address_exists(&app))
        source = (struct addr){0};
    source.port = t->source.port;
    fd = callers_dial(&p->callers, &source, &t->destination, &app, p->mark, &error);
    (void)io_connecting(&u->io, &u->task, 0, fd, error); /* asked for in on_connect */
}

/* One packet that is too long for the path would stop all calls of such a connection. */
static bool is_shared_with_agent(const struct upstream *u, const struct upstream_target *t)
{
    return u->offers_mux || (t->protocol == UPSTREAM_HTTP2 && u->is_tls && t->endpoint &&
                             t->endpoint->is_mesh && !t->endpoint->is_local && !t->shown.family &&
                             !t->cluster->keeps_clients_apart);
}

/* A gateway joins the short packets of a handshake again, and one of TLS 1.3 then fills whole ones. */
static bool passes_gateway_by_tls13(const struct upstream *u, const struct upstream_target *t)
{
    return u->is_tls && t->endpoint && t->endpoint->is_gateway && !t->shown.family && tls_resumes_mutual_13();
}

/* A connection that serves one caller keeps what that caller chose as its source. Requests from a
 * bound address share connections from that address. */
static void dial_remote(struct upstream *u, const struct upstream_target *t)
{
    struct proxy_shared *p = u->worker->proxy;
    bool is_for_one = t->protocol == UPSTREAM_TCP || t->cluster->keeps_clients_apart;
    int error = 0, fd = -1;

    if (t->cluster->balance == BALANCE_DIALLED ||
        (t->cluster->kind == CLUSTER_ORIGINAL_DST && !is_shared_with_agent(u, t)))
        fd = predial_take(u->worker, &t->source, &t->addr);
    else if (is_shared_with_agent(u, t) || passes_gateway_by_tls13(u, t))
        fd = callers_dial_agent(&t->addr, p->mark, &error);
    if (fd < 0)
        fd = callers_dial_out(&p->callers, is_for_one ? &t->source : &t->shown,
                              t->shown.family || addr_eq(&t->addr, &t->destination), &t->addr,
                              p->mark, &error);
    (void)io_connecting(&u->io, &u->task, 0, fd, error); /* asked for in on_connect */
}

/* To our own inbound port, which needs a socket to read TLS or a PROXY header. A connection that the agent originates may serve
 * several callers, and so comes from the host's address. */
static void dial_inside(struct upstream *u, const struct upstream_target *t)
{
    const bool is_originated = t->endpoint && t->cluster->tls != CLUSTER_TLS_PASSED;
    const struct addr from = is_originated ? addr_with_port(t->addr, 0) : t->source;
    int error, fd = u->worker->proxy->open_inside(u->worker, &from, &t->addr, &error);

    (void)io_connecting(&u->io, &u->task, 0, fd, error); /* asked for in on_connect */
}

static struct addr who_is_shown(const struct worker *w, const struct upstream_target *t)
{
    struct addr none = {0}, caller = t->source;

    if (t->is_from_gateway && transport_is_local(t))
        return (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
    if (t->cluster->local_socket.n || t->is_from_gateway)
        return none;
    if (t->cluster->kind == CLUSTER_LOCAL)
        caller = callers_source(&w->proxy->callers, &t->source, &t->destination, &t->addr);
    else if (addr_is_loopback(&caller) || (!transport_is_local(t) && !t->has_bound_source))
        return none;
    caller.port = caller.family && callers_is_reserved(&t->source) ? CALLERS_RESERVED_MAX : 0;
    return caller;
}

/* A call to this host's own address has no endpoint while the server does not list the service.
 * The agent's sockets pass the guard, so a direct connection would bypass the policies. */
static bool is_for_inbound(const struct worker *w, const struct upstream_target *t)
{
    const struct cluster *c = t->cluster;

    if (t->endpoint)
        return t->endpoint->is_local || transport_names_own_port(w, t);
    return c->balance == BALANCE_DIALLED && c->endpoints &&
           (endpoint_set_is_own(c->endpoints, &t->addr) || local_address_exists(&t->addr));
}

/* The kernel refuses a caller of another host, which then tries another endpoint. A pair would be
 * open before the application has refused it, and a tunnel cannot begin again. */
static bool is_refused_here(struct worker *w, const struct upstream_target *t)
{
    struct err err;

    return t->protocol == UPSTREAM_TCP && listening_has(&w->proxy->listening, t->addr.port) &&
           pick_has_others(w, t->cluster, &t->addr) &&
           sockdiag_has_listener(&w->sockets, &t->addr, &err) == 0 && local_address_exists(&t->addr);
}

static void pass_hello(struct upstream *u, const struct bytes *hello)
{
    struct bytes copy;

    bytes_init(&copy);
    bytes_share(&copy, hello, 0, hello->n);
    (void)io_write(&u->io, &copy); /* a dead io shows in on_connect */
    bytes_done(&copy);
    u->passes_hello = true;
}

static void dial(struct upstream *u, const struct upstream_target *t)
{
    if (transport_is_local(t) && is_refused_here(u->worker, t)) {
        (void)io_connecting(&u->io, &u->task, 0, -1, ECONNREFUSED); /* asked for in on_connect */
    } else if (transport_is_local(t)) {
        open_pair(u, t);
    } else {
        UNINITIALIZED char text[PRELUDE_MAX];

        struct str path = t->endpoint ? t->endpoint->socket : t->cluster->local_socket;

        if (path.n)
            (void)io_connect_socket(&u->io, &u->task, 0, path); /* asked for in on_connect */
        else if (t->cluster->kind == CLUSTER_LOCAL)
            dial_application(u, t);
        else if (is_for_inbound(u->worker, t))
            dial_inside(u, t);
        else
            dial_remote(u, t);
        if (t->tunnel_request.n > 0)
            (void)io_write_str(&u->io, t->tunnel_request); /* a dead io shows in on_connect */
        if (transport_has_header(t))
            (void)io_write_str(&u->io, prelude_proxy_header(t, text)); /* before TLS; likewise */
        if (t->hello)
            pass_hello(u, t->hello);
        limits_probe(&u->io, &t->cluster->probes, &t->addr);
    }
    task_wake(&u->task, IO_NOTE_WRITE);
}

/* False: the waiters were answered. */
static bool connect_to(struct upstream *u, const struct upstream_target *t,
                       const struct transport *transport)
{
    dial(u, t);
    if (!transport->is_tls || u->io.failed)
        return true;
    if (!transport_start_tls(u, t, transport)) {
        tell_failed(u, OUTCOME_UPSTREAM_TLS, STR("TLS cannot be set up"));
        return false;
    }
    return true;
}

int64_t upstream_connect_limit_ms(const struct upstream_target *t)
{
    int64_t limit =
        t->cluster->connect_timeout_ms > 0 ? t->cluster->connect_timeout_ms : LIMIT_CONNECT_MS;

    return t->endpoint && (t->endpoint->is_withdrawn || (t->endpoint->is_last_resort && !t->endpoint->is_deploying)) ? MIN(limit, (int64_t)LAST_RESORT_MS) : limit;
}

static struct upstream *upstream_new(struct upstream_wait *wait, struct pool *pool)
{
    struct upstream *u = MEM_NEW(struct upstream);
    const struct cluster *c = wait->target.cluster;
    struct worker *w = wait->worker;

    u->worker = w;
    u->began_ms = now(u);
    u->protocol = wait->target.protocol;
    u->addr = wait->target.addr;
    u->limits = limits_of(c, pool);
    u->view = wait->view;
    if (u->protocol == UPSTREAM_TCP)
        u->asks = str_copy(c->forward_to);
    u->asks_by_post = c->forwards_by_post;
    bytes_init(&u->early);
    task_init(&u->task, w->loop, run);
    timer_init(&u->timer, &u->task, UPSTREAM_NOTE_TIMER);
    timer_init(&u->kept.overdue, &u->task, UPSTREAM_NOTE_OVERDUE);
    list_init(&u->waits);
    list_init(&u->idle_link);
    list_init(&u->view_link);
    list_push(&w->upstreams, &u->link);
    u->pool = pool;
    if (u->pool)
        u->pool->count++;
    stat_add(&w->live.upstreams, 1);
    expect(u, wait);
    if (u->pool)
        pool_settle(u);
    return u;
}

bool upstream_dial(struct upstream_wait *wait)
{
    struct upstream *u;
    UNINITIALIZED struct transport transport;

    if (!transport_find(wait, &transport))
        return false;
    u = upstream_new(wait, transport.pool);
    u->is_tls = transport.is_tls;
    if (wait->target.endpoint) {
        u->may_be_refused = wait->target.endpoint->is_mesh && refusals_called_name(transport.sni).n > 0 &&
                            (!wait->target.endpoint->is_gateway || transport.asks_refusal);
        u->is_withdrawn = wait->target.endpoint->is_withdrawn;
        u->shows_service = u->is_withdrawn && !wait->target.endpoint->ignores_health;
    }
    u->labels = str_copy(worker_labels(wait->worker, transport.creds));
    u->asks_labels = wait->target.endpoint && wait->target.endpoint->is_mixed;
    if (wait->target.endpoint && wait->target.endpoint->is_floating)
        u->floating_holder = str_copy(wait->target.endpoint->identity);
    stat_add(&u->worker->live.connects, 1);
    timer_in(&u->timer, upstream_connect_limit_ms(&wait->target));
    u->state = peer_choose(u, &wait->target, &transport);
    if (u->state == UPSTREAM_CONNECT && !connect_to(u, &wait->target, &transport))
        upstream_close(u);
    return true;
}

/* False: the waiter was answered. */
static bool find_pool(struct upstream_wait *wait)
{
    UNINITIALIZED struct transport transport;

    wait->pool = pool_recall(wait->worker, &wait->target);
    if (wait->pool)
        return true;
    if (!transport_find(wait, &transport))
        return false;
    wait->pool = transport.pool;
    pool_remember(wait->worker, &wait->target, wait->pool);
    return true;
}

/* Is the idle connection to be replaced for a request that cannot be repeated? A worker of the application that is ending may have
 * stopped reading it, and its close would not show whether the request was carried out. */
static bool takes_renewal(struct worker *w, const struct upstream_target *t)
{
    const struct cluster *c = t->cluster;
    const int64_t second_us = 1000000, now_us = loop_now_ms(w->loop) * 1000;
    long long due_us;

    if (c->kind != CLUSTER_LOCAL || t->protocol != UPSTREAM_HTTP1 || c->keeps_clients_apart)
        return false;
    due_us = RELAXED_GET(w->proxy->renewals_due_us);
    while (due_us < now_us + second_us) {
        if (atomic_compare_exchange_weak(&w->proxy->renewals_due_us, &due_us, MAX(due_us, now_us) + second_us / RENEWALS_PER_S))
            return true;
    }
    return false;
}

void upstream_proceed(struct upstream_wait *wait)
{
    const struct upstream_target *t = &wait->target;
    struct worker *w = wait->worker;
    struct upstream *u;

    if (transport_is_local(t) && withdrawn_is_refused_here(w, t->cluster, t->endpoint)) {
        withdrawn_note_dial(w, worker_view(w, t->cluster), &t->addr, DIAL_REFUSED);
        upstream_answer(wait, NULL, OUTCOME_NO_ENDPOINT, STR_NONE);
        return;
    }
    wait->target.shown = who_is_shown(w, t);
    if (!find_pool(wait))
        return;
    u = wait->pool && !t->fresh ? apart_take(wait->pool, t, true) : NULL;
    if (u && t->cannot_repeat && !t->client_id && (peer_doubts(u) || takes_renewal(w, t))) {
        upstream_close(u); /* a new stream costs a short round trip, which tests the connection */
        u = NULL;
    }
    if (u)
        upstream_give(u, wait);
    else
        queue_start(wait);
}

/* True: the waiter was answered. */
static bool continue_login(struct upstream_wait *wait)
{
    struct upstream *u;

    wait->target.shown = who_is_shown(wait->worker, &wait->target);
    if (!find_pool(wait))
        return true;
    u = pool_take(wait->pool, true);
    if (u)
        upstream_give(u, wait);
    else
        wait->pool = NULL;
    return u != NULL;
}

bool upstream_ask(struct worker *w, struct upstream_wait *wait, struct task *task, unsigned note, const struct upstream_target *t)
{
    *wait = (struct upstream_wait){.task = task, .note = note, .worker = w, .target = *t, .pending = true, .is_asking = true};
    list_init(&wait->link);
    if (!(t->continues_login && !t->fresh && continue_login(wait)) && !withdrawn_delay(wait) &&
        (list_is_empty(&upstream_slot(w)->holds) || !hold_take(wait)))
        upstream_proceed(wait);
    wait->is_asking = false;
    return wait->done;
}

void upstream_get(struct worker *w, struct upstream_wait *wait, struct task *task, unsigned note, const struct upstream_target *t)
{
    if (upstream_ask(w, wait, task, note, t))
        task_wake(task, note);
}

void upstream_cancel(struct upstream_wait *wait)
{
    struct upstream *u = wait->up;

    if (wait->held_until_ms)
        hold_forget(wait);
    if (wait->is_delayed)
        withdrawn_end_delay(wait);
    queue_forget(wait);
    wait->pending = wait->done = false;
    if (!u)
        return;
    part(u, wait);
    if (u->state == UPSTREAM_READY && u->codec && upstream_has_room(u))
        on_idle(u);
    else if (u->waiting == 0 && (!u->codec || u->carry || u->codec->streams == 0))
        upstream_close(u);
}

enum outcome upstream_open(struct upstream_wait *wait, struct task *task, unsigned note_shift,
                           struct stream **stream, struct breaker **counted)
{
    const struct cluster *c = wait->target.cluster;
    struct upstream *u = wait->up;
    struct breaker *b = u->view->breaker;

    *stream = NULL;
    *counted = NULL;
    if (breaker_counts(&c->limits, BREAKER_REQUESTS)) {
        if (!breaker_take(b, BREAKER_REQUESTS, &c->limits)) {
            upstream_cancel(wait);
            return OUTCOME_OVERFLOW;
        }
        *counted = breaker_ref(b);
    }
    part(u, wait);
    wait->pending = wait->done = false;
    u->opened_ms = now(u);
    *stream = codec_open(u->codec, task, note_shift);
    if (!*stream || (u->limits.requests_max > 0 && u->codec->requests >= u->limits.requests_max) ||
        tls_is_near_key_limit(u->codec->io.tls))
        retire(u); /* without a stream it is not idle, whatever it is: nobody may have it */
    else
        pool_settle(u);
    return *stream ? OUTCOME_NONE : OUTCOME_UPSTREAM_REFUSED;
}

/* A stream whose response is complete has left its codec, while other streams may keep that busy. */
static struct upstream *find_carrier(struct worker *w, const struct cluster_view *v,
                                     const struct stream *stream, const struct addr *local)
{
    if (stream->codec != &codec_dead)
        return stream->codec->owner;
    for (struct list_node *at = w->upstreams.prev; at != &w->upstreams; at = at->prev) {
        struct upstream *u = CONTAINER(at, struct upstream, link);

        if (u->view == v && u->state == UPSTREAM_READY && u->codec && addr_eq(&u->local, local))
            return u;
    }
    return NULL;
}

bool upstream_retire(struct worker *w, const struct cluster *c, const struct stream *stream,
                     const struct addr *local)
{
    struct upstream *u = find_carrier(w, worker_view(w, c), stream, local);

    if (!u || u->codec->draining)
        return false;
    retire(u);
    return true;
}

void upstream_request_end(struct breaker **counted)
{
    if (!*counted)
        return;
    breaker_leave(*counted, BREAKER_REQUESTS);
    breaker_unref(*counted);
    *counted = NULL;
}

struct cluster_view *upstream_take(struct upstream_wait *wait, struct io *to, struct bytes *early,
                                   struct task *task, unsigned note_shift)
{
    struct upstream *u = wait->up;
    struct cluster_view *v = u->view;

    part(u, wait);
    wait->pending = wait->done = false;
    u->view = NULL;
    if (u->carry) {
        post_take(u, to, task, note_shift);
        enter(u, UPSTREAM_CARRY);
        return v;
    }
    io_move(to, &u->io, task, note_shift);
    bytes_move(early, &u->early, u->early.n);
    upstream_close(u);
    return v;
}
