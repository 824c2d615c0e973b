/* The wait after a start, in which the hosts can show that the server has gone back (hold.h).
 *
 * With etcd, hosts can report only once there is a writer, so the wait begins anew then. It is not
 * needed if another server is past its own. */
#include "cmd/server/session/session_parts.h"
#include "store/records/registry.h"

#define POLL_MS        50
#define WRITER_POLL_MS 250
#define REPORT_MS      1000 /* with etcd, from the connection of a host to its stored report */

bool hold_is_starting(const struct server_state *s)
{
    return s->sessions->hold.start.is_waiting;
}

bool hold_has_started(const struct server_state *s)
{
    return s->sessions->hold.start.is_over;
}

void hold_await_start(struct server_state *s, struct hold_wait *w)
{
    list_push(&s->sessions->hold.start.waiting, &w->link);
}

void hold_expect_report(struct server_state *s, int64_t within_ms)
{
    struct hold_start *t = &s->sessions->hold.start;

    t->reports_ms = MAX(t->reports_ms, loop_now_ms(s->loop) + within_ms);
}

/* During a hold, the registrations of the hosts that are still missing may be outdated. */
bool hold_delays_welcome(const struct session *x)
{
    const struct hold *h = &x->server->sessions->hold;

    return (x->report.is_unstored && !x->report.has_failed) ||
           (h->start.is_waiting &&
            (h->is_on || !x->hello.epoch[0] || x->hello.revision < h->start.revision));
}

static bool has_started_peer(const struct server_state *s)
{
    for (size_t i = 1; i < peers_count(s->peers); i++) {
        const struct peer_server *x = peers_at(s->peers, i);

        if (x->is_reachable && x->status.is_well && !x->status.is_starting)
            return true;
    }
    return false;
}

/* Only the writer knows which hosts have connected. */
static bool awaits_hosts(struct hold *h)
{
    struct server_state *s = h->server;
    size_t first = 0;

    if (store_is_shared(s->store)) {
        if (!registry_host_each(s->registry, &first) || has_started_peer(s))
            return false;
        if (!h->job.is_running || sessions_await_host(s))
            hold_expect_report(s, REPORT_MS);
    }
    return sessions_await_host(s) || loop_now_ms(s->loop) < h->start.reports_ms ||
           hold_has_unread_report(h);
}

static void set_waiting(struct hold *h, bool is_waiting)
{
    struct hold_start *t = &h->start;

    if (t->is_waiting == is_waiting)
        return;
    t->is_waiting = is_waiting;
    hold_tell_hosts(h);
    while (!is_waiting && !list_is_empty(&t->waiting)) {
        struct hold_wait *w = CONTAINER(t->waiting.next, struct hold_wait, link);

        list_remove(&w->link);
        w->resume(w);
    }
}

static void check(struct task *task, unsigned notes)
{
    struct hold *h = CONTAINER(task, struct hold, start.task);
    struct hold_start *t = &h->start;
    const int64_t now_ms = loop_now_ms(h->server->loop);

    (void)notes; /* there is one timer */
    if (!t->has_writer && peers_reach_writer(h->server->peers)) {
        t->has_writer = true;
        t->end_ms = now_ms + HOLD_RETURN_MS;
        hold_expect_report(h->server, REPORT_MS);
    }
    set_waiting(h, now_ms < t->end_ms && awaits_hosts(h));
    t->is_over = t->has_writer && !t->is_waiting;
    if (!t->is_over)
        timer_in(&t->timer, t->is_waiting ? POLL_MS : WRITER_POLL_MS);
}

void hold_start_init(struct hold *h)
{
    const struct server_state *s = h->server;
    struct hold_start *t = &h->start;

    list_init(&t->waiting);
    task_init(&t->task, s->loop, check);
    timer_init(&t->timer, &t->task, 1);
    t->revision = (uint64_t)revision_current(s->revisions);
    t->end_ms = loop_now_ms(s->loop) + HOLD_RETURN_MS;
    t->has_writer = !store_is_shared(s->store);
    t->is_waiting = true;
    timer_in(&t->timer, 0);
}

void hold_start_done(struct hold_start *t)
{
    while (!list_is_empty(&t->waiting))
        list_remove(t->waiting.next);
    timer_stop(&t->timer);
    task_forget(&t->task);
}
