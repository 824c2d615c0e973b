#include "cmd/server/storage/leader_check.h"

#include "cmd/server/peers/peers.h"
#include "cmd/server/storage/member_call.h"
#include "cmd/server/storage/member_steps.h"
#include "cmd/server/storage/own_member.h"
#include "mesh/base/mem.h"
#include "store/etcd/transport.h"
#include "store/etcd/wire.h"
#include "store/etcd/wire_members.h"

#define LOOK_MS       250
#define AGAIN_MS      500
#define CALL_MS       1500
#define REQUEST_BYTES (16u << 10)

struct leader_check {
    struct server_state *server;
    const struct own_member *own;
    void (*on_stuck)(void *arg);
    void *arg;
    struct task task;
    struct timer timer;
    struct member_call *call;
    enum leader_step step;
    struct buf endpoints; /* URL[,...] of all members */
    unsigned turn;        /* counts the rounds that went through another member */
};

static void on_answer(void *arg, int status, struct str text);

/* The other members take turns, since one may be down. Returns `own` if none is known. */
static struct str other_endpoint(const struct leader_check *c, struct str own)
{
    struct str rest = buf_str(&c->endpoints), url, others[ETCD_ENDPOINTS_MAX];
    size_t count = 0;

    while (count < COUNT(others) && str_next(&rest, ',', &url)) {
        if (!str_eq(url, own))
            others[count++] = url;
    }
    return count > 0 ? others[c->turn % count] : own;
}

static void call_member(struct leader_check *c, enum leader_step step)
{
    struct member_request r = {.method = ETCD_STATUS, .timeout_ms = CALL_MS};
    struct etcd_settings settings;
    struct buf body;
    struct arena a;

    arena_init(&a);
    buf_init(&body, REQUEST_BYTES);
    settings = own_member_settings(c->own, &a);
    if (step == LEADER_WRITE || step == LEADER_WRITE_AT_OTHER) {
        r.method = "/etcdserverpb.KV/Txn";
        etcd_then_delete(&body, (struct etcd_span){.key = etcd_long_key(settings.prefix, &a)});
    }
    r.settings = &settings;
    r.endpoint = str_from(settings.endpoints);
    if (step == LEADER_ASK_OTHER || step == LEADER_WRITE_AT_OTHER)
        r.endpoint = other_endpoint(c, r.endpoint);
    r.body = buf_str(&body);
    c->step = step;
    c->call = member_call_start(c->server->loop, &r, on_answer, c);
    buf_done(&body);
    arena_done(&a);
}

static enum leader_reply reply_of(enum leader_step call, int status, struct str text)
{
    struct etcd_member_status s;

    if (status != ETCD_OK)
        return status == ETCD_DEADLINE_EXCEEDED ? REPLY_TIMEOUT : REPLY_FAILED;
    if ((call == LEADER_ASK || call == LEADER_ASK_AGAIN) && etcd_read_status(text, &s) &&
        s.is_leader)
        return REPLY_LEADS;
    return REPLY_OK;
}

static void on_answer(void *arg, int status, struct str text)
{
    struct leader_check *c = arg;
    enum leader_step next = member_next_leader_step(c->step, reply_of(c->step, status, text));

    c->call = NULL;
    if (next == LEADER_ASK_OTHER)
        c->turn++;
    if (next == LEADER_KILL)
        c->on_stuck(c->arg);
    else if (next != LEADER_LEAVE_ALONE)
        call_member(c, next);
    if (!c->call)
        timer_in(&c->timer, AGAIN_MS);
}

static size_t count_silent(const struct peers *peers)
{
    size_t silent = 0;

    for (size_t i = 1; i < peers_count(peers); i++)
        silent += peers_at(peers, i)->is_silent;
    return silent;
}

static void run(struct task *t, unsigned notes)
{
    struct leader_check *c = CONTAINER(t, struct leader_check, task);
    const struct peers *peers = c->server->peers;

    (void)notes; /* only the timer wakes it */
    if (peers && member_is_leader_suspect(c->own->votes, count_silent(peers), peers_count(peers)) &&
        own_member_pid(c->own))
        call_member(c, LEADER_ASK);
    else
        timer_in(&c->timer, LOOK_MS);
}

struct leader_check *leader_check_new(struct server_state *s, const struct own_member *own,
                                      void (*on_stuck)(void *arg), void *arg)
{
    struct leader_check *c = MEM_NEW(struct leader_check);

    *c = (struct leader_check){.server = s, .own = own, .on_stuck = on_stuck, .arg = arg};
    buf_init(&c->endpoints, (size_t)ETCD_ENDPOINTS_MAX * (ETCD_ENDPOINT_MAX + 1));
    task_init(&c->task, s->loop, run);
    timer_init(&c->timer, &c->task, 1);
    timer_in(&c->timer, LOOK_MS);
    return c;
}

void leader_check_follow(struct leader_check *c, const char *endpoints)
{
    buf_clear(&c->endpoints);
    buf_adds(&c->endpoints, endpoints);
}

void leader_check_free(struct leader_check *c)
{
    buf_done(&c->endpoints);
    member_call_cancel(c->call);
    timer_stop(&c->timer);
    task_forget(&c->task);
    mem_free(c);
}
