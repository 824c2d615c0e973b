/* Detection of cloned hosts. A host that connects while it has a session from another address is
 * either a clone of its disk, or the same machine after a change of address or a power loss. The
 * server with the existing session probes it. If that machine responds, the newcomer is refused and
 * both are reported, so a live machine never loses its session.
 *
 * The probe is a pong, which every agent ignores and its kernel acknowledges.
 *
 * With several servers, the newcomer's server asks the writer where the host has a session. Without
 * an answer the newcomer is let in; the writer finds the two sessions later (presence_claims.c).
 */
#include <stdio.h>

#include "cmd/server/auth/throttle.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/session_parts.h"
#include "cmd/server/state/reply.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/tcp_info.h"

#define POLL_MS          50
#define PROBE_TIMEOUT_MS 3000 /* without an acknowledgement; then the machine counts as dead */
#define WHERE_MS         500  /* for the writer's answer */
#define TAKEOVERS_MINUTE 5    /* of one host, from one address */

struct contest {
    struct server_state *server;
    struct list_node link;
    /* The newcomer has connected to this server, or to the one that asks. */
    struct serve_request *r;
    struct peer_request *asker;
    struct addr from;
    struct str host_id;     /* owned */
    struct peer_call *call; /* while another server is asked */
    struct task task;
    struct timer timer;
    struct reap reap;
    int64_t probed_ms;
    uint64_t acked; /* bytes acknowledged before the probe */
};

static void reaped(struct reap *r)
{
    struct contest *c = CONTAINER(r, struct contest, reap);

    str_free(c->host_id);
    mem_free(c);
}

/* It stays valid until the end of the turn. */
static void end(struct contest *c)
{
    if (c->r)
        c->r->on_gone = NULL;
    if (c->asker)
        c->asker->on_gone = NULL;
    peers_cancel(c->call);
    timer_stop(&c->timer);
    task_forget(&c->task);
    list_remove(&c->link);
    loop_reap(c->server->loop, &c->reap, reaped);
}

static void refuse(struct contest *c, const struct err *err)
{
    end(c);
    if (c->r)
        reply_problem(c->r, 409, "Conflict", err->text);
    else
        peer_refuse(c->asker, err);
}

static void admit(struct contest *c)
{
    struct session *old = session_of(c->server, c->host_id);

    end(c);
    if (c->r) {
        session_admit(c->server, c->r, c->host_id);
        return;
    }
    if (old)
        session_close(old, "the same host connected to another server");
    session_evict_agentless(c->server, c->host_id, "an agent takes its place");
    presence_report(c->server->presences);
    peer_answer(c->asker, STR_NONE);
}

/* ---- the session is here ---- */

static void refuse_clone(struct contest *c, struct session *old)
{
    char first[ADDR_TEXT_MAX], second[ADDR_TEXT_MAX];
    struct err err;

    (void)err_set(
        &err, ERR_CONFLICT,
        "two machines have the identity of host %s: %s, which is connected, and %s, which is "
        "not let in. If one is a copy of the other's disk, delete agent/ in its state folder "
        "and join it with a new token",
        session_host_name(old), addr_format_ip(session_peer(old), first),
        addr_format_ip(&c->from, second));
    if (session_note_rival(old, &c->from))
        log_error("%s", err.text);
    refuse(c, &err);
}

static void run(struct task *t, unsigned notes)
{
    struct contest *c = CONTAINER(t, struct contest, task);
    struct session *old = session_of(c->server, c->host_id);
    uint64_t acked = 0;
    bool is_connected = old && tcp_acked_bytes(session_fd(old), &acked);

    (void)notes; /* only the timer wakes the task */
    if (is_connected && acked > c->acked)
        refuse_clone(c, old);
    else if (is_connected && loop_now_ms(c->server->loop) - c->probed_ms < PROBE_TIMEOUT_MS)
        timer_in(&c->timer, POLL_MS);
    else
        admit(c); /* the old session has ended or is dead */
}

/* From its own address a host takes over at once: its agent was restarted. Not again and again:
 * behind one address there may be two machines. */
static bool is_contested(const struct contest *c, const struct session *old)
{
    char who[64];

    if (!addr_same_ip(&old->peer, &c->from))
        return true;
    (void)snprintf(who, sizeof(who), "take over %s", old->host_id);
    return !throttle_take(c->server->throttle, str_from(who), 1, TAKEOVERS_MINUTE,
                          loop_now_ms(c->server->loop));
}

static void probe(struct contest *c)
{
    struct session *old = session_of(c->server, c->host_id);

    if (!old || !is_contested(c, old) || !tcp_acked_bytes(session_fd(old), &c->acked)) {
        admit(c);
        return;
    }
    c->probed_ms = loop_now_ms(c->server->loop);
    timer_in(&c->timer, POLL_MS);
    session_send_empty(old, MESSAGE_PONG);
}

/* ---- it may be at another server ---- */

static void on_probed(void *arg, const struct peer_answer *answer)
{
    struct contest *c = arg;

    c->call = NULL;
    if (answer->err && answer->err->code == ERR_CONFLICT)
        refuse(c, answer->err);
    else
        probe(c);
}

static void ask_server(struct contest *c, struct str id)
{
    const struct peer_server *peer = id.n ? peers_find(c->server->peers, id) : NULL;
    char from[ADDR_TEXT_MAX];
    struct buf b;
    struct json_writer w = json_writer(&b);

    if (!peer || peer->is_self || !peer->is_live || !peer->is_reachable) {
        probe(c);
        return;
    }
    buf_init(&b, 1024);
    json_object(&w, NULL);
    json_str(&w, "host", c->host_id);
    json_cstr(&w, "address", addr_format_ip(&c->from, from));
    json_end(&w);
    c->call = peers_call(c->server->peers, id,
                         &(struct peer_question){.route = PRESENCE_CONTEST_ROUTE,
                                                 .body = buf_str(&b),
                                                 .timeout_ms = PRESENCE_CONTEST_MS},
                         on_probed, c);
    buf_done(&b);
}

static void on_located(void *arg, const struct peer_answer *answer)
{
    struct contest *c = arg;

    c->call = NULL;
    ask_server(c, answer->err ? STR_NONE : answer->body);
}

static void locate(struct contest *c)
{
    struct server_state *s = c->server;

    if (store_is_writer(s->store) || !store_writer(s->store) || store_is_stale(s->store)) {
        ask_server(c, presence_server_of(s->presences, c->host_id));
        return;
    }
    c->call = peers_call_writer(s->peers,
                                &(struct peer_question){.route = PRESENCE_WHERE_ROUTE,
                                                        .body = c->host_id,
                                                        .timeout_ms = WHERE_MS},
                                on_located, c);
}

/* ---- beginning ---- */

static struct contest *contest_new(struct server_state *s, struct str host_id,
                                   const struct addr *from)
{
    struct contest *c = MEM_NEW(struct contest);

    c->server = s;
    c->host_id = str_copy(host_id);
    c->from = *from;
    list_push(&s->sessions->contests.all, &c->link);
    task_init(&c->task, s->loop, run);
    timer_init(&c->timer, &c->task, 1);
    return c;
}

static void on_newcomer_gone(struct serve_request *r)
{
    end(r->user);
}

void contest_begin(struct server_state *s, struct serve_request *r, struct str host_id)
{
    struct contest *c = contest_new(s, host_id, &r->peer);

    c->r = r;
    r->user = c;
    r->on_gone = on_newcomer_gone;
    if (session_of(s, host_id))
        probe(c);
    else
        locate(c);
}

/* The address of an Envoy has the family 0. False if the request was refused. */
static bool read_question(struct peer_request *r, struct arena *a, struct str *host_id,
                          struct addr *from)
{
    struct node *body;
    struct err err;

    if (json_read(arena_str(a, r->body), a, &body, &err)) {
        peer_refuse(r, &err);
        return false;
    }
    *host_id = node_text(body, "host");
    if (!addr_parse_ip(node_text(body, "address"), from))
        *from = (struct addr){0};
    return true;
}

static void on_asker_gone(struct peer_request *r)
{
    end(r->user);
}

static void on_contest(struct peer_request *r)
{
    struct str host_id;
    struct addr from;
    struct arena a;

    arena_init(&a);
    if (read_question(r, &a, &host_id, &from)) {
        struct contest *c = contest_new(r->owner, host_id, &from);

        c->asker = r;
        r->user = c;
        r->on_gone = on_asker_gone;
        probe(c);
    }
    arena_done(&a);
}

static void on_evict(struct peer_request *r)
{
    struct server_state *s = r->owner;
    struct str host_id;
    struct addr from;
    struct arena a;

    arena_init(&a);
    if (read_question(r, &a, &host_id, &from)) {
        struct session *x = session_of(s, host_id);

        if (from.family == 0)
            session_evict_agentless(s, host_id, "an agent takes its place");
        else if (x && addr_same_ip(&x->peer, &from))
            session_close(x, "another machine with its identity is connected to another server");
        peer_answer(r, STR_NONE);
    }
    arena_done(&a);
}

void contests_init(struct contests *all, struct server_state *s)
{
    list_init(&all->all);
    all->contest_route =
        (struct peer_route){.name = PRESENCE_CONTEST_ROUTE, .run = on_contest, .owner = s};
    all->evict_route =
        (struct peer_route){.name = PRESENCE_EVICT_ROUTE, .run = on_evict, .owner = s};
    peers_add_route(s->peers, &all->contest_route);
    peers_add_route(s->peers, &all->evict_route);
}

void contests_done(struct contests *all)
{
    struct err err;

    (void)err_set(&err, ERR_IO, "the server stops");
    peers_remove_route(&all->contest_route);
    peers_remove_route(&all->evict_route);
    while (!list_is_empty(&all->all)) {
        struct contest *c = CONTAINER(all->all.next, struct contest, link);

        end(c);
        if (c->asker)
            peer_refuse(c->asker, &err);
    }
}
