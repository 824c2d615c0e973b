#include "cmd/agent/local/server_tunnel.h"

#include <stdio.h>

#include "cmd/agent/dns/resolved.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/os/dial.h"
#include "mesh/os/log.h"
#include "mesh/os/resolver.h"
#include "mesh/os/server_account.h"
#include "proxy/rpc/destination.h"
#include "proxy/rpc/fetch.h"
#include "proxy/rpc/serve.h"
#include "proxy/wire/io.h"

#define LIFETIME_MS 120000 /* longer than any request of the server */
#define PART_BYTES  16384u
#define TARGET_MAX  320u

enum { NOTE_LATE = 1, SERVER_SHIFT = 1, TARGET_SHIFT = 1 + IO_NOTE_BITS };

struct server_tunnels {
    struct agent_state *agent;
    struct list_node list;
};

struct server_tunnel {
    struct list_node link;
    struct agent_state *agent;
    struct serve_request *request; /* NULL once it is answered */
    char to[TARGET_MAX];
    struct resolver *resolver, *upstream; /* the second is behind systemd-resolved */
    struct dial *dial;
    struct io server, target;
    struct bytes up, down;
    struct task task;
    struct timer timer;
    struct reap reap;
};

static void reap_tunnel(struct reap *r)
{
    mem_free(CONTAINER(r, struct server_tunnel, reap));
}

static void end(struct server_tunnel *t, const char *why)
{
    if (t->request) {
        t->request->on_gone = NULL;
        serve_answer(t->request, 502, "text/plain", str_from(why));
    }
    resolver_free(t->resolver);
    resolver_free(t->upstream);
    if (t->dial)
        dial_cancel(t->dial);
    io_close(&t->server);
    io_close(&t->target);
    bytes_done(&t->up);
    bytes_done(&t->down);
    timer_stop(&t->timer);
    task_forget(&t->task);
    list_remove(&t->link);
    loop_reap(t->agent->loop, &t->reap, reap_tunnel);
}

/* Returns false once `from` has ended and all of its bytes are sent, or after a failure. */
static bool relay(struct io *from, struct bytes *held, struct io *to)
{
    enum io_step step = IO_OK;
    size_t n;

    while (step == IO_OK && io_pending(to) < PART_BYTES) {
        step = io_read(from, held, PART_BYTES, &n);
        if (io_write(to, held) == IO_FAILED)
            return false;
    }
    io_want_read(from, step == IO_AGAIN || io_pending(to) == 0);
    return step == IO_AGAIN || io_pending(to) > 0;
}

static void run(struct task *task, unsigned notes)
{
    struct server_tunnel *t = CONTAINER(task, struct server_tunnel, task);

    if ((notes & NOTE_LATE) || !relay(&t->server, &t->up, &t->target) ||
        !relay(&t->target, &t->down, &t->server))
        end(t, "no connection in time");
}

static void on_dialled(void *arg, int fd, const struct addr *to, const struct err *err)
{
    struct server_tunnel *t = arg;

    (void)to;
    t->dial = NULL;
    if (err) {
        end(t, err->text);
        return;
    }
    log_info("connecting for the server, past the rules of the mesh to=%s", t->to);
    io_init(&t->target, &t->task, TARGET_SHIFT, fd);
    t->request->on_gone = NULL;
    serve_upgrade(t->request, FETCH_TUNNEL_PROTOCOL, &t->server, &t->task, SERVER_SHIFT, &t->up);
    t->request = NULL;
    task_wake(&t->task, 1u << SERVER_SHIFT);
}

static void on_resolved(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct server_tunnel *t = arg;
    const struct agent_settings *settings = &t->agent->settings;
    struct addr addrs[DIAL_ADDRS_MAX];
    size_t count = 0;

    for (size_t i = 0; !err && i < answer->count && count < COUNT(addrs); i++) {
        if (destination_is_allowed(&answer->addrs[i]) && !addr_is_virtual(&answer->addrs[i]))
            addrs[count++] = answer->addrs[i];
    }
    if (count > 0) {
        t->dial = dial_start(t->agent->loop, addrs, count, settings->marks.own, on_dialled, t);
    } else if (!t->upstream && resolved_is_in_front(settings->resolv_conf)) {
        t->upstream = resolver_new(t->agent->loop, RESOLVED_CONF, settings->marks.own);
        (void)resolver_find(t->upstream, t->to, on_resolved, t); /* ends with the resolver */
    } else {
        end(t, err ? err->text : "the name has no address that may be called");
    }
}

static void on_gone(struct serve_request *r)
{
    struct server_tunnel *t = r->user;

    t->request = NULL;
    end(t, "");
}

void server_tunnels_open(struct server_tunnels *all, struct serve_request *r, struct str to)
{
    struct agent_state *a = all->agent;
    struct server_tunnel *t;

    if (r->uid != 0 && r->uid != (int64_t)agent_own_user(a) &&
        r->uid != (int64_t)server_account_uid()) {
        serve_answer(r, 403, "text/plain",
                     STR("only root and the accounts of weft may ask this\n"));
        return;
    }
    if (to.n == 0 || to.n >= TARGET_MAX || !str_eq(r->head->upgrade, STR(FETCH_TUNNEL_PROTOCOL))) {
        serve_answer(r, 400, "text/plain",
                     STR("send to=HOST:PORT and Upgrade: " FETCH_TUNNEL_PROTOCOL "\n"));
        return;
    }
    t = MEM_NEW(struct server_tunnel);
    t->agent = a;
    t->request = r;
    r->user = t;
    r->on_gone = on_gone;
    (void)snprintf(t->to, sizeof(t->to), "%.*s", STR_ARG(to));
    bytes_init(&t->up);
    bytes_init(&t->down);
    list_push(&all->list, &t->link);
    task_init(&t->task, a->loop, run);
    timer_init(&t->timer, &t->task, NOTE_LATE);
    timer_in(&t->timer, LIFETIME_MS);
    t->resolver = resolver_new(a->loop, a->settings.resolv_conf, a->settings.marks.own);
    (void)resolver_find(t->resolver, t->to, on_resolved, t); /* ends with the resolver */
}

struct server_tunnels *server_tunnels_new(struct agent_state *a)
{
    struct server_tunnels *all = MEM_NEW(struct server_tunnels);

    all->agent = a;
    list_init(&all->list);
    return all;
}

void server_tunnels_free(struct server_tunnels *all)
{
    while (!list_is_empty(&all->list))
        end(CONTAINER(all->list.next, struct server_tunnel, link), "the agent stops");
    mem_free(all);
}
