/* The wait after a start, in which the hosts can show that the server has gone back (hold.h).
 *
 * With etcd, hosts can report only once there is a writer, so the wait begins anew then. It is not
 * needed if another server is past its own. So a server without a witness waits a little longer,
 * until one that has a witness is past it, or the writer has stored which hosts are awaited. */
#include "cmd/server/publish/presence.h"
#include "cmd/server/session/session_parts.h"
#include "mesh/base/bounded.h"
#include "mesh/os/log.h"
#include "store/records/registry.h"

#define POLL_MS        50
#define WRITER_POLL_MS 250
#define REPORT_MS      1000 /* with etcd, from the connection of a host to its stored report */
#define PEER_MS        3000 /* until the other servers know that one is past its wait */
#define RETRY_MS       1000

bool hold_is_starting(const struct server_state *s)
{
    return s->sessions->hold.start.is_waiting;
}

bool hold_has_started(const struct server_state *s)
{
    return s->sessions->hold.start.is_over;
}

bool hold_passes(struct server_state *s, struct hold_wait *w)
{
    if (!hold_is_starting(s))
        return hold_probe_passes(s, w);
    list_push(&s->sessions->hold.start.waiting, &w->link);
    return false;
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

/* ---- witnesses ---- */

bool hold_is_witness(const struct hold *h, const struct hold_row *report)
{
    return report->is_witness && report->revision >= (int64_t)h->start.revision;
}

void hold_note_witness(struct server_state *s)
{
    s->sessions->hold.start.is_verified = true;
}

bool hold_most_are_back(const struct server_state *s, int64_t start_ms, size_t missing)
{
    const struct registry_host *h;
    size_t back = 0;

    for (size_t i = 0; back <= missing && (h = registry_host_each(s->registry, &i));)
        back += h->created_ms <= start_ms && presence_has_returned(s->presences, h->id);
    return back > missing;
}

static const struct registry_host *next_missing(const struct server_state *s, size_t *i)
{
    const struct registry_host *h;

    while ((h = registry_host_each(s->registry, i)) &&
           !(h->state == REGISTRY_ACTIVE && presence_is_expected(s->presences, h->id)))
        continue;
    return h;
}

/* The rows begin a hold on all servers, which outlasts another restart. */
static int await_missing(struct hold *h, struct err *err)
{
    const struct server_state *s = h->server;
    const size_t room = registry_host_count(s->registry);
    const struct registry_host *host;
    struct arena a = {0};
    struct hold_row *rows = ARENA_ARRAY(&a, room + 1, struct hold_row);
    size_t count = 0;
    int rc = 0;

    for (size_t i = 0; rc == 0 && (host = next_missing(s, &i));) {
        struct hold_row row;

        rc = hold_row_read(s->store, host->id, &a, &row, err);
        if (rc == 0 && row.reason == HOLD_NONE)
            NEXT_SLOT(rows, count, room) = (struct hold_row){
                .host = arena_str(&a, host->id), .reason = HOLD_AWAITED, .at_ms = h->start.wall_ms};
    }
    if (rc == 0 && !hold_most_are_back(s, h->start.wall_ms, count))
        rc = hold_rows_write(s->store, rows, count, err);
    arena_done(&a);
    return rc;
}

/* ---- the wait ---- */

static bool has_started_peer(const struct server_state *s)
{
    for (size_t i = 1; i < peers_count(s->peers); i++) {
        const struct peer_server *x = peers_at(s->peers, i);

        if (x->is_reachable && x->status.is_well && !x->status.is_starting)
            return true;
    }
    return false;
}

/* After a snapshot, a host that the store takes for stopped may be running. */
static bool lacks_stopped_host(const struct hold *h)
{
    const struct server_state *s = h->server;
    const struct registry_host *host;

    for (size_t i = 0; !h->start.is_verified && (host = registry_host_each(s->registry, &i));) {
        if (host->state == REGISTRY_ACTIVE && presence_has_stopped(s->presences, host->id))
            return true;
    }
    return false;
}

/* Only the writer knows which hosts have connected. */
static bool awaits_hosts(struct hold *h)
{
    struct server_state *s = h->server;
    size_t first = 0, next = 0;
    const bool lacks_host = next_missing(s, &next) != NULL || lacks_stopped_host(h);

    if (store_is_shared(s->store)) {
        if (!registry_host_each(s->registry, &first) || has_started_peer(s))
            return false;
        if (!h->job.is_running || lacks_host)
            hold_expect_report(s, REPORT_MS);
    }
    return lacks_host || loop_now_ms(s->loop) < h->start.reports_ms || hold_has_unread_report(h);
}

static int64_t end_of_wait_ms(const struct hold *h)
{
    const struct hold_start *t = &h->start;

    if (t->is_verified || !t->has_writer || !store_is_shared(h->server->store))
        return t->end_ms;
    return t->end_ms + (h->job.is_running ? PEER_MS : 2 * PEER_MS);
}

static int end_wait(struct hold *h, struct err *err)
{
    if (h->start.is_verified || !h->start.has_writer)
        return 0;
    if (h->job.is_running && !has_started_peer(h->server) && await_missing(h, err))
        return -1;
    return hold_refresh(h, err);
}

static void set_waiting(struct hold *h, bool is_waiting)
{
    struct hold_start *t = &h->start;

    if (t->is_waiting == is_waiting)
        return;
    t->is_waiting = is_waiting;
    hold_tell_hosts(h);
    if (!is_waiting)
        hold_resume_all(&t->waiting);
}

static void check(struct task *task, unsigned notes)
{
    struct hold *h = CONTAINER(task, struct hold, start.task);
    struct hold_start *t = &h->start;
    const int64_t now_ms = loop_now_ms(h->server->loop);
    bool is_waiting;
    struct err err;

    (void)notes; /* there is one timer */
    if (!t->has_writer && peers_reach_writer(h->server->peers)) {
        t->has_writer = true;
        t->end_ms = now_ms + HOLD_RETURN_MS;
        hold_expect_report(h->server, REPORT_MS);
    }
    is_waiting = now_ms < end_of_wait_ms(h) && awaits_hosts(h);
    if (!is_waiting && end_wait(h, &err)) {
        log_error("the hosts that are awaited cannot be stored, trying again: %s", err.text);
        timer_in(&t->timer, RETRY_MS);
        return;
    }
    set_waiting(h, is_waiting);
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
    t->wall_ms = loop_wall_ms(s->loop);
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
