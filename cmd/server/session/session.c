/* One agent's stream: it begins when the host connects, and ends when either side has had enough. What is said in it:
 * session_parts.h. */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "cmd/server/publish/presence.h"
#include "cmd/server/session/removed_hosts.h"
#include "cmd/server/session/session_parts.h"
#include "cmd/server/state/module.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "proxy/rpc/frame.h"
#include "store/records/registry.h"
#include "mesh/base/version.h"
#include "cmd/server/peers/peers.h"

/* Limit (Servers): Silence in an agent's session. Agents ping every 15 s.
 * If exceeded: The session is closed, and the agent reconnects. */
#define SILENCE_MS       45000
/* Limit (Servers): Size of the unread output of an agent's session.
 * If exceeded: The session is closed. */
#define OUT_BYTES_MAX    (64u << 20)
#define EJECT_MS         1000          /* to read why; then it is cut */
#define NO_MEMBER        "this host is no member (any more); join it again with a new token"

void session_send_aside(struct session *x, struct buf *body)
{
    if (!frame_send(&x->io, body))
        log_error("a message is too long, the agent does not get it host=%s", x->host_name);
    buf_done(body);
}

void session_send(struct session *x, struct buf *body)
{
    x->sent_bytes += body->n;
    session_send_aside(x, body);
}

void session_send_empty(struct session *x, enum message_type type)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, 64);
    w = message_begin(&b, type);
    json_end(&w);
    session_send(x, &b);
}

/* A machine without power says nothing: the kernel asks it, and ends the connection after 16 s. */
void session_watch_peer(int fd)
{
    static const struct {
        int level, name, value;
    } options[] = {
        {SOL_SOCKET,  SO_KEEPALIVE,     1    },
        {IPPROTO_TCP, TCP_KEEPIDLE,     10   },
        {IPPROTO_TCP, TCP_KEEPINTVL,    2    },
        {IPPROTO_TCP, TCP_KEEPCNT,      3    },
        {IPPROTO_TCP, TCP_USER_TIMEOUT, 16000},
    };

    for (size_t i = 0; i < COUNT(options); i++) /* without, a dead one is noticed later */
        (void)setsockopt(fd, options[i].level, options[i].name, &options[i].value, sizeof(int));
}

static void reaped(struct reap *r)
{
    struct session *x = CONTAINER(r, struct session, reap);

    held_done(&x->held);
    str_free(x->held_hello);
    str_free(x->address);
    mem_free(x->hello.epoch);
    mem_free(x->hello.sum);
    mem_free(x->hello.sketch);
    map_done(&x->subscriptions);
    registration_done(&x->registration);
    mem_free(x->host_id);
    mem_free(x->host_name);
    mem_free(x->ns);
    mem_free(x->version);
    mem_free(x->tls_library);
    mem_free(x->network);
    mem_free(x->nack);
    mem_free(x->problems);
    mem_free(x->problem_codes);
    mem_free(x->notes);
    mem_free(x->note_codes);
    mem_free(x->drains);
    mem_free(x->taken_ports);
    mem_free(x->absent_binds);
    mem_free(x->open_backends);
    mem_free(x->closed_backends);
    mem_free(x->capture);
    mem_free(x->certificates_end);
    mem_free(x);
}

void session_close(struct session *x, const char *why)
{
    struct server_state *s = x->server;

    if (x->closed)
        return;
    x->closed = true;
    log_info("agent gone host=%s why=\"%s\"", x->host_name, why);
    hold_probe_note_close(x);
    io_close(&x->io);
    bytes_done(&x->in);
    timer_stop(&x->silence);
    task_forget(&x->task);
    list_remove(&x->waiting);
    list_remove(&x->refused);
    session_cancel_reserve(x);
    session_drop_unstored(x);
    host_report_done(x);
    store_wait_cancel(&x->barrier);
    problem_clear(&x->subscription_problem);
    view_reader_drop(&s->sessions->readers, &x->reader);
    if (x->prev)
        x->prev->next = x->next;
    else
        s->sessions->first = x->next;
    if (x->next)
        x->next->prev = x->prev;
    (void)map_del(&s->sessions->by_host, str_from(x->host_id)); /* this one: each host has one at a time */
    if (x->is_present)
        presence_lost(s->presences, str_from(x->host_id));
    if (x->said_hello) {
        for (const struct session_handler *h = NULL; (h = session_next_handler(s, h));) {
            if (h->on_close)
                h->on_close(h->arg, str_from(x->host_id));
        }
    }
    loop_reap(s->loop, &x->reap, reaped);
}

struct sessions *sessions_new(struct server_state *s, struct err *err)
{
    struct sessions *all = MEM_NEW(struct sessions);

    map_init(&all->by_host);
    map_init(&all->removed);
    list_init(&all->refused);
    list_init(&all->waiting);
    list_init(&all->handlers);
    multimap_init(&all->readers);
    sessions_init_pushes(all, s);
    contests_init(&all->contests, s);
    propagation_init(&all->propagation, s);
    reserves_init(&all->reserves, s);
    if (session_news_init(&all->news, s, err) == 0 && hold_init(&all->hold, s, err) == 0)
        return all;
    sessions_free(all);
    return NULL;
}

void sessions_close_all(struct server_state *s)
{
    contests_done(&s->sessions->contests);
    while (s->sessions->first)
        session_close(s->sessions->first, "the server stops");
}

void sessions_free(struct sessions *all)
{
    if (!all)
        return;
    contests_done(&all->contests);
    hold_done(&all->hold);
    session_news_done(&all->news);
    propagation_done(&all->propagation);
    reserves_done(&all->reserves);
    list_remove(&all->listener.link);
    timer_stop(&all->push_timer);
    timer_stop(&all->stamp_timer);
    task_forget(&all->push_task);
    multimap_done(&all->readers);
    map_done(&all->by_host);
    removed_hosts_done(&all->removed);
    mem_free(all);
}

void sessions_note_oldest(const struct server_state *s, struct peer_status *out)
{
    const struct session *oldest = NULL;

    for (const struct session *x = NULL; (x = session_each(s, x));) {
        if (!oldest || version_compare(str_from(x->version), str_from(oldest->version)) < 0)
            oldest = x;
    }
    str_fit(out->oldest_agent, sizeof(out->oldest_agent), oldest ? str_from(oldest->version) : STR_NONE);
    str_fit(out->oldest_agent_host, sizeof(out->oldest_agent_host), oldest ? str_from(session_host_name(oldest)) : STR_NONE);
}

size_t sessions_count(const struct server_state *s)
{
    return s->sessions->by_host.count;
}

void sessions_add_handler(struct server_state *s, struct session_handler *h)
{
    list_push(&s->sessions->handlers, &h->link);
}

const struct session_handler *session_next_handler(const struct server_state *s,
                                                   const struct session_handler *before)
{
    struct list_node *all = &s->sessions->handlers, *at = before ? before->link.next : all->next;

    return at == all ? NULL : CONTAINER(at, struct session_handler, link);
}

void session_evict_agentless(struct server_state *s, struct str host_id, const char *why)
{
    server_modules_tell(s, &(struct server_event){SERVER_HOST_EVICTED, host_id, .why = why});
}

static void take_frames(struct session *x)
{
    struct buf body;
    int rc;

    buf_init(&body, LIMIT_SYNC_FRAME_BYTES);
    while (!x->closed && x->held_hello.n == 0 && (rc = frame_next(&x->in, &body))) {
        if (rc < 0)
            session_close(x, "its message is too long");
        else
            session_handle_message(x, buf_str(&body));
    }
    buf_done(&body);
}

static void read_some(struct session *x)
{
    size_t n = 0;
    enum io_step step = io_read(&x->io, &x->in, LIMIT_TURN_BYTES, &n);

    if (n) {
        x->seen_ms = loop_wall_ms(x->server->loop);
        timer_in(&x->silence, SILENCE_MS);
    }
    take_frames(x);
    if (x->held_hello.n > 0 && x->in.n > LIMIT_SYNC_FRAME_BYTES)
        session_close(x, "it sends too much before its welcome");
    if (x->closed || step == IO_AGAIN)
        return;
    if (step == IO_OK)
        task_wake(&x->task, IO_NOTE_READ); /* the others first */
    else
        session_close(x, x->is_leaving     ? "it stopped in good order"
                         : step == IO_EOF ? "it closed the connection"
                                          : "the connection broke");
}

static void run(struct task *t, unsigned notes)
{
    struct session *x = CONTAINER(t, struct session, task);

    if (notes & SESSION_SILENCE) {
        session_close(x, x->ejected ? "it was ejected" : "nothing heard for 45 s");
        return;
    }
    if (x->ejected)
        return; /* nothing more for it or from it; the timer ends it */
    if (notes & SESSION_IO)
        read_some(x);
    if (!x->closed && (notes & SESSION_RECHECK))
        session_recheck_services(x);
    if (!x->closed && (notes & SESSION_RETRY))
        session_retry_registration(x);
    if (!x->closed && (notes & SESSION_PUSH) && x->said_hello)
        session_push(x);
    if (!x->closed && io_pending(&x->io) > OUT_BYTES_MAX)
        session_close(x, "it does not read");
}

void session_start(struct server_state *s, struct serve_request *r, struct str host_id)
{
    const struct registry_host *h = registry_host(s->registry, host_id);

    if (!h)
        removed_hosts_note(s, host_id, STR_NONE, &r->peer);
    if (!h || h->state != REGISTRY_ACTIVE) {
        reply_problem(r, 403, "Forbidden", NO_MEMBER);
        return;
    }
    if (s->sessions->by_host.count >= LIMIT_HOSTS) {
        serve_header(r, "retry-after", STR("30"));
        reply_problem(r, 503, "Service Unavailable", "too many agents on this server");
        return;
    }
    if (!str_eq_nocase(r->head->upgrade, STR("weft-sync/1"))) {
        serve_header(r, "upgrade", STR("weft-sync/1"));
        reply_problem(r, 426, "Upgrade Required", "this is the stream of agents: weft-sync/1");
        return;
    }
    if (session_of(s, host_id) || store_is_shared(s->store))
        contest_begin(s, r, host_id);
    else
        session_admit(s, r, host_id);
}

void session_admit(struct server_state *s, struct serve_request *r, struct str host_id)
{
    const struct registry_host *h = registry_host(s->registry, host_id);
    struct session *x, *old = session_of(s, host_id);

    if (!h || h->state != REGISTRY_ACTIVE) { /* removed or ejected while it waited */
        reply_problem(r, 403, "Forbidden", NO_MEMBER);
        return;
    }
    if (old)
        session_close(old, "the same host connected again");
    session_evict_agentless(s, host_id, "an agent takes its place");
    x = mem_zalloc(sizeof(*x));
    x->peer = r->peer;
    x->server = s;
    x->host_id = str_dup(host_id);
    x->host_name = str_dup(h->name);
    x->ns = str_dup(registry_host_namespace(h));
    x->version = str_dup(STR("?"));
    x->network = str_dup(STR_NONE);
    x->connected_ms = x->seen_ms = loop_wall_ms(s->loop);
    x->is_local = addr_is_loopback(&r->peer) || addr_same_ip(&r->peer, &r->local);
    x->admitted_ms = loop_now_ms(s->loop);
    host_report_init(&x->report);
    list_init(&x->waiting);
    list_init(&x->refused);
    list_init(&x->reserve_request);
    map_init(&x->subscriptions);
    registration_init(&x->registration);
    bytes_init(&x->in);
    task_init(&x->task, s->loop, run);
    timer_init(&x->silence, &x->task, SESSION_SILENCE);
    timer_init(&x->unstored.timer, &x->task, SESSION_RETRY);
    timer_in(&x->silence, SILENCE_MS);
    x->next = s->sessions->first;
    if (s->sessions->first)
        s->sessions->first->prev = x;
    s->sessions->first = x;
    (void)map_put(&s->sessions->by_host, host_id, x); /* the old one is closed */
    serve_upgrade(r, "weft-sync/1", &x->io, &x->task, 0, &x->in);
    session_watch_peer(x->io.watch.fd);
    io_want_read(&x->io, true);
    task_wake(&x->task, IO_NOTE_READ);
}

void session_eject(struct server_state *s, struct str host_id, const char *why)
{
    struct session *x = session_of(s, host_id);
    struct json_writer w;
    struct buf b;

    session_evict_agentless(s, host_id, why);
    if (!x || x->ejected)
        return;
    buf_init(&b, 4096);
    w = message_begin(&b, MESSAGE_EJECTED);
    json_cstr(&w, "detail", why);
    json_end(&w);
    session_send(x, &b);
    io_shutdown(&x->io);
    io_want_read(&x->io, false);
    x->ejected = true;
    session_drop_unstored(x);
    store_wait_cancel(&x->barrier);
    timer_in(&x->silence, EJECT_MS);
}

struct session *session_of(const struct server_state *s, struct str host_id)
{
    return map_get(&s->sessions->by_host, host_id);
}

struct session *session_each(const struct server_state *s, const struct session *before)
{
    struct session *x = before ? before->next : s->sessions->first;

    while (x && (!x->said_hello || x->ejected))
        x = x->next;
    return x;
}

const char *session_host_id(const struct session *x)
{
    return x->host_id;
}

bool session_has_hybrid_group(const struct session *x)
{
    return x->has_hybrid_group;
}

const char *session_version(const struct session *x)
{
    return x->version;
}

const char *session_host_name(const struct session *x)
{
    return x->host_name;
}

const struct addr *session_peer(const struct session *x)
{
    return &x->peer;
}

int session_fd(const struct session *x)
{
    return x->io.watch.fd;
}
