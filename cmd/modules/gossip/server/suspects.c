#include "cmd/modules/gossip/server/suspects.h"

#include "cmd/modules/gossip/server/gossip_zones.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/session_parts.h"
#include "cmd/server/state/state.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/tcp_info.h"

struct probe {
    int64_t due_ms, sent_ms; /* on the loop's clock */
    uint64_t acked;          /* bytes that the host had acknowledged before the probe */
    bool has_response;
};

struct suspects {
    struct server_state *server;
    struct gossip_zones *zones;
    struct map probes; /* id of the host -> struct probe * */
    struct task task;
    struct timer timer;
};

/* True if the probe is over. */
static bool check_probe(struct suspects *all, struct str host_id, struct probe *q)
{
    struct session *x = session_of(all->server, host_id);
    uint64_t acked;

    if (!x)
        return true;
    if (q->has_response) {
        gossip_zones_announce_alive(all->zones, host_id);
        return true;
    }
    if (tcp_acked_bytes(session_fd(x), &acked) && acked > q->acked &&
        loop_now_ms(all->server->loop) - q->sent_ms < SUSPECTS_HANG_MS) {
        q->due_ms = loop_now_ms(all->server->loop) + SUSPECTS_WAIT_MS;
        return false;
    }
    log_warn("host answers neither its neighbours nor the server host=%s", session_host_name(x));
    presence_left(all->server->presences, host_id, DEPARTURE_FAILURE);
    session_close(x, "it does not answer"); /* if it lives after all, it connects again */
    return true;
}

static void run(struct task *t, unsigned notes)
{
    struct suspects *all = CONTAINER(t, struct suspects, task);
    const struct map_entry *e;
    int64_t next_ms = 0;

    (void)notes;
    for (size_t i = 0; (e = map_each(&all->probes, &i));) {
        struct probe *q = e->value;

        if (q->due_ms <= loop_now_ms(all->server->loop) && check_probe(all, e->key, q)) {
            (void)map_del(&all->probes, e->key);
            mem_free(q);
        } else {
            next_ms = next_ms ? MIN(next_ms, q->due_ms) : q->due_ms;
        }
    }
    if (next_ms)
        timer_set(&all->timer, next_ms);
}

void suspects_probe(struct suspects *all, struct str host_id)
{
    struct session *x = session_of(all->server, host_id);
    struct probe *q;
    uint64_t acked = 0;

    if (!x || map_get(&all->probes, host_id))
        return;
    if (!tcp_acked_bytes(session_fd(x), &acked))
        acked = 0; /* the connection is broken, so the probe will fail */
    q = MEM_NEW(struct probe);
    *q = (struct probe){.sent_ms = loop_now_ms(all->server->loop), .acked = acked};
    q->due_ms = q->sent_ms + SUSPECTS_WAIT_MS;
    (void)map_put(&all->probes, host_id, q);
    gossip_zones_ping(x);
    if (all->timer.at_ms == 0 || all->timer.at_ms > q->due_ms)
        timer_set(&all->timer, q->due_ms);
}

void suspects_responded(struct suspects *all, struct str host_id)
{
    struct probe *q = map_get(&all->probes, host_id);

    if (q)
        q->has_response = true;
}

struct suspects *suspects_new(struct server_state *s, struct gossip_zones *zones)
{
    struct suspects *all = MEM_NEW(struct suspects);

    all->server = s;
    all->zones = zones;
    map_init(&all->probes);
    task_init(&all->task, s->loop, run);
    timer_init(&all->timer, &all->task, 1);
    return all;
}

void suspects_free(struct suspects *all)
{
    const struct map_entry *e;

    if (!all)
        return;
    for (size_t i = 0; (e = map_each(&all->probes, &i));)
        mem_free(e->value);
    map_done(&all->probes);
    timer_stop(&all->timer);
    task_forget(&all->task);
    mem_free(all);
}
