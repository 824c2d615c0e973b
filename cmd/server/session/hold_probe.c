/* The probe, which finds out whether the machine was resumed from a snapshot of its memory.
 *
 * Such a server has no start, and its clocks may show nothing. But its hosts have given up the
 * connections that it remembers, so they acknowledge nothing there. Before a token or a request for
 * credentials counts, sessions therefore get a pong, which every agent ignores. The request goes on
 *
 *   - when a session acknowledges it that is older than the time in which agents connect again;
 *   - when all sessions do, and no host is missing whose connection broke within that time;
 *   - or after that time.
 *
 * In each case the running hosts have either lost nothing or have shown their stamps (hold.h).
 * An agent on the same machine is resumed with the server, so it proves nothing. */
#include <linux/tcp.h>

#include "cmd/server/session/session_parts.h"
#include "mesh/base/limits.h"
#include "mesh/os/tcp_info.h"

#define VALID_MS     500 /* after a result, requests cause no other probe */
#define POLL_MAX_MS  100
#define PONGS_PER_MS 3 /* of the time between two checks, which doubles up to POLL_MAX_MS */

static struct hold_probe *probe_of(const struct server_state *s)
{
    return &s->sessions->hold.probe;
}

static bool is_probed(const struct session *x)
{
    struct tcp_info info;

    return !x->ejected && !x->is_local && tcp_read_info(session_fd(x), &info);
}

static struct session *oldest_session(const struct server_state *s)
{
    struct session *x = s->sessions->first;

    while (x && x->next)
        x = x->next;
    return x;
}

static bool lacks_broken_host(const struct server_state *s, int64_t now_ms)
{
    const struct hold_probe *p = probe_of(s);
    const struct map_entry *e;

    for (size_t i = 0; now_ms < p->broken_ms + HOLD_RETURN_MS && (e = map_each(&p->broken, &i));) {
        if (!session_of(s, e->key))
            return true;
    }
    return false;
}

/* Sends further pongs, to the oldest sessions first. */
static bool is_answered(const struct server_state *s, int64_t now_ms)
{
    const struct hold_probe *p = probe_of(s);
    int64_t pongs = p->poll_ms * PONGS_PER_MS;
    bool have_all = true;

    for (struct session *x = oldest_session(s); x && pongs > 0; x = x->prev) {
        uint64_t acked = 0;

        if (!is_probed(x))
            continue;
        if (!x->said_hello || !tcp_acked_bytes(session_fd(x), &acked)) {
            have_all = false;
        } else if (x->probe.number != p->number) {
            x->probe.number = p->number;
            x->probe.acked = acked;
            session_send_empty(x, MESSAGE_PONG);
            pongs--;
            have_all = false;
        } else if (acked > x->probe.acked && now_ms - x->admitted_ms >= HOLD_RETURN_MS) {
            return true;
        } else {
            have_all = have_all && acked > x->probe.acked;
        }
    }
    return have_all && !lacks_broken_host(s, now_ms);
}

static void run(struct task *t, unsigned notes)
{
    struct hold *h = CONTAINER(t, struct hold, probe.task);
    struct hold_probe *p = &h->probe;
    const int64_t now_ms = loop_now_ms(h->server->loop);

    (void)notes; /* there is one timer */
    if (now_ms < p->end_ms && !is_answered(h->server, now_ms)) {
        timer_in(&p->timer, p->poll_ms);
        p->poll_ms = MIN(2 * p->poll_ms, POLL_MAX_MS);
        return;
    }
    p->valid_ms = now_ms + VALID_MS;
    hold_resume_all(&p->waiting);
}

bool hold_probe_passes(struct server_state *s, struct hold_wait *w)
{
    struct hold_probe *p = probe_of(s);
    const int64_t now_ms = loop_now_ms(s->loop);

    if (now_ms < p->valid_ms)
        return true;
    if (list_is_empty(&p->waiting)) {
        p->number++;
        p->poll_ms = 1;
        p->end_ms = now_ms + HOLD_RETURN_MS;
        if (is_answered(s, now_ms))
            return true;
        timer_in(&p->timer, p->poll_ms);
    }
    list_push(&p->waiting, &w->link);
    return false;
}

/* A connection breaks by a reset or by silence. With several servers, the host may have gone to
 * another. */
void hold_probe_note_close(const struct session *x)
{
    struct hold_probe *p = probe_of(x->server);
    const int64_t now_ms = loop_now_ms(x->server->loop);
    const bool is_broken = x->io.error || x->io.write_error || x->silence.at_ms == 0;

    if (!is_broken || x->is_leaving || !is_probed(x) || store_is_shared(x->server->store)) {
        (void)map_del(&p->broken, str_from(x->host_id)); /* it has been back */
        return;
    }
    if (now_ms >= p->broken_ms + HOLD_RETURN_MS || p->broken.count >= LIMIT_HOSTS)
        map_done(&p->broken);
    p->broken_ms = now_ms;
    map_put(&p->broken, str_from(x->host_id), p);
}

void hold_probe_init(struct hold *h)
{
    list_init(&h->probe.waiting);
    task_init(&h->probe.task, h->server->loop, run);
    timer_init(&h->probe.timer, &h->probe.task, 1);
}

void hold_probe_done(struct hold_probe *p)
{
    while (!list_is_empty(&p->waiting))
        list_remove(p->waiting.next);
    timer_stop(&p->timer);
    task_forget(&p->task);
    map_done(&p->broken);
}
