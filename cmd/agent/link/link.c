/* The connection of the session: it is made over mutual TLS, upgraded to weft-sync/1, kept alive,
 * and made again when it is lost. session.h lists the other parts. */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/revoked_hosts.h"
#include "cmd/agent/link/membership.h"
#include "cmd/agent/link/session.h"
#include "cmd/agent/state/clock.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/reserve.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/news.h"
#include "proxy/proxy.h"
#include "proxy/rpc/frame.h"
#include "proxy/wire/tls.h"

#define PING_MS     15000
#define PONG_MS     5000 /* if there is another server to go to */
#define SILENCE_MS  45000
#define QUIET_MS    15000 /* a server that is back within this time causes no warning */
#define BACKOFF_MIN 250

void link_retry_later(struct link *l, const char *why)
{
    const unsigned long long revision = l->agent->revision;

    if (loop_now_ms(l->agent->loop) < l->quiet_ms) {
        if (l->up)
            log_info("connecting again, serving revision %llu meanwhile: %s", revision, why);
    } else if (l->up || l->quiet_ms ||
               strncmp(l->uplink.problem, why, sizeof(l->uplink.problem) - 1) != 0) {
        log_warn("no server, serving revision %llu and trying again: %s", revision, why);
        l->quiet_ms = 0;
    }
    (void)snprintf(l->uplink.problem, sizeof(l->uplink.problem), "%s", why);
    timer_in(&l->retry, backoff_next_ms(&l->backoff));
    coverage_on_failure(l->agent->coverage);
    reserve_stop_waiting(l->agent->reserve);
    certs_check_clock(l->options.certs);
}

/* The clocks were compared after a session could not be made. */
static void compared(void *arg, const char *difference)
{
    struct link *l = arg;

    l->clock = NULL;
    if (difference && !l->up && strcmp(l->uplink.clock_skew, difference) != 0) {
        log_error("no session with the server: %s", difference);
        (void)snprintf(l->uplink.problem, sizeof(l->uplink.problem), "%s", difference);
    }
    (void)snprintf(l->uplink.clock_skew, sizeof(l->uplink.clock_skew), "%s",
                   difference ? difference : "");
}

static void close_session(struct link *l)
{
    if (l->up) {
        io_close(&l->io);
        bytes_done(&l->in);
        l->up = l->uplink.is_up = l->uplink.is_diverged = l->ack.is_due = false;
        l->hold = (struct link_hold){0};
        proxy_set_has_server(l->agent->proxy, false);
        l->since_ms = loop_wall_ms(l->agent->loop);
        l->uplink.down_ms = loop_now_ms(l->agent->loop);
    }
    timer_stop(&l->ping);
    timer_stop(&l->pong);
    timer_stop(&l->report);
    timer_stop(&l->pace);
    timer_stop(&l->silence);
    timer_stop(&l->propagation.timer);
    l->propagation.number = 0;
}

void link_fail(struct link *l, const char *why)
{
    link_retry_later(l, why);
    close_session(l);
    servers_next(l);
}

void link_move(struct link *l, struct str to)
{
    if (l->withdrawn)
        return;
    log_info("moving to another server, as this one asks server=%s", l->server_name);
    close_session(l);
    servers_prefer(l, to);
    link_connect(l);
}

void link_change_address(struct link *l, bool is_joined)
{
    l->is_back = is_joined;
    if (l->withdrawn)
        return;
    if (l->fetch)
        fetch_cancel(l->fetch);
    l->fetch = NULL;
    close_session(l);
    backoff_reset(&l->backoff);
    timer_in(&l->retry, 1);
}

/* See coverage.h. */
static void renew_session(struct link *l)
{
    if (!l->up || l->withdrawn || !coverage_needs_session(l->agent->coverage))
        return;
    log_info("connecting again, for the rules of a new or changed service");
    close_session(l);
    link_connect(l);
}

void link_send(struct link *l, struct buf *body)
{
    if (l->up && !frame_send(&l->io, body))
        log_error("a message to the server is too long and was not sent");
    buf_done(body);
}

struct json_writer link_begin_message(struct buf *body, enum message_type type)
{
    buf_init(body, LIMIT_SYNC_FRAME_BYTES);
    return message_begin(body, type);
}

void link_end_message(struct link *l, struct json_writer *w)
{
    json_end(w);
    link_send(l, w->out);
}

void link_send_empty(struct link *l, enum message_type type)
{
    struct buf b;
    struct json_writer w = link_begin_message(&b, type);

    link_end_message(l, &w);
}

static void shown(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct link *l = arg;

    l->showing = NULL;
    if (l->up)
        return;
    if (err || (answer->status != 200 && answer->status != 403)) {
        l->has_shown = false;
        return;
    }
    if (answer->status == 403) {
        coverage_on_shut_out(l->agent->coverage);
        return;
    }
    log_info("the server knows this host again");
    backoff_reset(&l->backoff);
    timer_in(&l->retry, 1);
}

/* A server that was restored from a backup may not know it. One that has removed it says so again,
 * each time. A refusal counts once the record has been shown to no avail. */
static void show_membership(struct link *l)
{
    if (l->showing)
        return;
    if (l->has_shown)
        coverage_on_shut_out(l->agent->coverage);
    l->has_shown = true;
    l->showing = membership_present(l->agent, shown, l);
}

/* A machine without power says nothing: the kernel asks it, and ends the connection after 6 s. */
static void watch_server(struct io *io)
{
    const int timeout_ms = 6000;

    io_probe(io, 3, 1, 3);
    /* Keep-alive rests while data is unacknowledged. Without this, a ping finds out later. */
    (void)setsockopt(io->watch.fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof(timeout_ms));
}

static void connected(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct link *l = arg;
    struct fetch_server server = servers_current(l);
    char why[512];

    l->fetch = NULL;
    if (err) {
        if (err->code == ERR_DENIED && !l->clock) /* certificates end, or begin, by a clock */
            l->clock = clock_compare(l->agent->loop, &server, compared, l);
        link_fail(l, uplink_cause(&l->uplink, err));
        return;
    }
    l->uplink.clock_skew[0] = 0;
    servers_reached(l, &answer->at);
    if (answer->status != 101 || !answer->io) {
        (void)snprintf(why, sizeof(why), "the server answered %u: %.*s", answer->status,
                       STR_ARG(str_sub(answer->body, 0, 300)));
        if (answer->status == 403)
            show_membership(l);
        link_fail(l, why);
        return;
    }
    l->has_shown = false;
    bytes_init(&l->in);
    io_move(&l->io, answer->io, &l->task, 0);
    bytes_move(&l->in, answer->first, answer->first->n);
    watch_server(&l->io);
    l->up = true;
    l->since_ms = loop_wall_ms(l->agent->loop);
    resources_done(&l->pending);
    resources_copy(&l->pending, &l->agent->held);
    map_done(&l->refusing); /* of an answer that was cut off */
    io_want_read(&l->io, true);
    timer_in(&l->ping, PING_MS);
    timer_in(&l->silence, SILENCE_MS);
    announce_session(l);
    task_wake(&l->task, IO_NOTE_READ);
}

void link_connect(struct link *l)
{
    struct fetch_request r = {.tls = l->tls,
                              .method = STR("GET"),
                              .path = STR("/v1/agent/stream"),
                              .host = STR("weft-server"),
                              .upgrade = "weft-sync/1",
                              .answer_max = LIMIT_API_BODY_BYTES,
                              .timeout_ms = CONNECT_MS};

    if (l->withdrawn || l->fetch || l->up || !servers_resolve(l))
        return;
    r.server = servers_current(l);
    l->fetch = servers_fetch(l, &r, connected, l);
}

static void take_frames(struct link *l)
{
    struct buf body;
    int rc;

    buf_init(&body, LIMIT_SYNC_FRAME_BYTES);
    while (l->up && (rc = frame_next(&l->in, &body))) {
        if (rc < 0)
            link_fail(l, "the server sent a message that is too long");
        else
            receive_message(l, buf_str(&body));
    }
    buf_done(&body);
}

static void read_some(struct link *l)
{
    size_t n = 0;
    enum io_step step = io_read(&l->io, &l->in, LIMIT_TURN_BYTES, &n);

    if (n) {
        timer_in(&l->silence, SILENCE_MS);
        timer_stop(&l->pong);
    }
    take_frames(l);
    if (!l->up || step == IO_AGAIN)
        return;
    if (step == IO_OK) {
        task_wake(&l->task, IO_NOTE_READ); /* the others first */
        return;
    }
    l->quiet_ms = loop_now_ms(l->agent->loop) + QUIET_MS;
    link_fail(l, step == IO_EOF ? "the server closed the session" : "the session broke");
}

static void send_ping(struct link *l)
{
    link_send_empty(l, MESSAGE_PING);
    timer_in(&l->ping, PING_MS);
    if (l->learned.are_several && l->uplink.is_up)
        timer_in(&l->pong, PONG_MS);
}

/* The pong may have come while this thread was busy. */
static void check_pong(struct link *l)
{
    uint64_t before = l->io.bytes_in;

    read_some(l);
    if (l->up && l->io.bytes_in == before)
        link_fail(l, "the server does not answer a ping");
}

/* If no other server answers, the session is with the same one again. */
static void leave_diverged(struct link *l)
{
    log_info("trying another server, because this one has older state server=%s", l->server_name);
    close_session(l);
    servers_next(l);
}

static void run(struct task *t, unsigned notes)
{
    struct link *l = CONTAINER(t, struct link, task);

    if (notes & NOTE_RENEW)
        renew_session(l);
    if ((notes & NOTE_RETRY) && l->uplink.is_diverged && !l->withdrawn)
        leave_diverged(l);
    if (notes & NOTE_RETRY)
        link_connect(l);
    if (l->up && (notes & NOTE_SILENCE))
        link_fail(l, "nothing heard from the server for 45 s");
    if (l->up && (notes & NOTE_NO_PONG))
        check_pong(l);
    if (l->up && (notes & NOTE_PING))
        send_ping(l);
    if (notes & NOTE_NEWS)
        announce_news(l);
    if (l->up && (notes & NOTE_REPORT)) {
        certs_check_clock(l->options.certs);
        announce_changes(l);
    }
    if (l->up && !l->withdrawn && (notes & NOTE_REGISTER))
        link_register(l);
    if (l->propagation.number > 0 && (notes & NOTE_PROPAGATED))
        link_confirm_propagation(l);
    if (l->up && (notes & NOTE_IO))
        read_some(l);
    link_ask_propagation(l);
}

static void uplink_send(struct uplink *u, struct buf *body)
{
    link_send(CONTAINER(u, struct link, uplink), body);
}

void link_restart(struct link *l)
{
    struct err err;

    if (servers_make_tls(l, &err))
        log_error("the new host certificate cannot be used, keeping the session: %s", err.text);
    else if (!l->up && !l->fetch)
        timer_in(&l->retry, 1);
}

void link_json(const struct link *l, struct json_writer *w, const char *name)
{
    char at[ADDR_TEXT_MAX];

    json_object(w, name);
    json_bool(w, "connected", l->uplink.is_up);
    json_cstr(w, "server", l->server_name);
    json_cstr(w, "address", l->at.family ? addr_format(&l->at, at) : "");
    json_array(w, "servers");
    for (size_t i = 0; i < l->server_count; i++)
        json_cstr(w, NULL, l->servers[i]->name);
    json_end(w);
    json_time(w, "since", l->since_ms);
    json_cstr(w, "problem", l->uplink.problem);
    json_end(w);
}

struct link *link_new(struct agent_state *a, const struct link_options *o, struct err *err)
{
    struct link *l = mem_zalloc(sizeof(*l));

    l->agent = a;
    l->options = *o;
    l->uplink = (struct uplink){.down_ms = loop_now_ms(a->loop),
                                .send = uplink_send,
                                .call = servers_call,
                                .probe = servers_probe,
                                .servers = servers_list,
                                .store = servers_list_store};
    map_init(&l->refusing);
    l->backoff = (struct backoff){.first_ms = BACKOFF_MIN, .max_ms = BACKOFF_OUTAGE_MS};
    l->since_ms = clock_wall_ms();
    bytes_init(&l->in);
    resources_init(&l->pending);
    task_init(&l->task, a->loop, run);
    timer_init(&l->retry, &l->task, NOTE_RETRY);
    timer_init(&l->ping, &l->task, NOTE_PING);
    timer_init(&l->pong, &l->task, NOTE_NO_PONG);
    timer_init(&l->silence, &l->task, NOTE_SILENCE);
    timer_init(&l->report, &l->task, NOTE_REPORT);
    timer_init(&l->pace, &l->task, NOTE_REGISTER);
    timer_init(&l->propagation.timer, &l->task, NOTE_PROPAGATED);
    watch_init(&l->news, &l->task, news_fd(), NOTE_NEWS, 0);
    l->resolver = resolver_new(a->loop, a->settings.resolv_conf, a->settings.marks.own);
    l->revoked_hosts = revoked_hosts_new(a, REVOKED_HOSTS_MAX);
    stamp_load(&l->stamp, a->files);
    servers_init(l);
    if (servers_make_tls(l, err)) {
        link_free(l);
        return NULL;
    }
    a->uplink = &l->uplink;
    timer_in(&l->retry, 1);
    return l;
}

void link_free(struct link *l)
{
    if (!l)
        return;
    l->agent->uplink = NULL;
    map_done(&l->refusing);
    servers_done(l);
    resolver_free(l->resolver);
    if (l->clock)
        clock_cancel(l->clock);
    if (l->fetch)
        fetch_cancel(l->fetch);
    if (l->showing)
        fetch_cancel(l->showing);
    if (l->up)
        io_close(&l->io);
    bytes_done(&l->in);
    timer_stop(&l->retry);
    timer_stop(&l->ping);
    timer_stop(&l->pong);
    timer_stop(&l->report);
    timer_stop(&l->silence);
    timer_stop(&l->pace);
    timer_stop(&l->propagation.timer);
    (void)watch_detach(&l->news);
    task_forget(&l->task);
    receive_clear_withheld(l);
    revoked_hosts_free(l->revoked_hosts);
    resources_done(&l->pending);
    tls_context_unref(l->tls);
    tls_context_unref(l->tls_bare);
    stamp_done(&l->stamp);
    mem_free(l->epoch);
    mem_free(l->told_problems);
    mem_free(l);
}
