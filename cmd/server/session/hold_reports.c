/* What sessions tell the writer about the hold: the verdict on a host's stamp, and then what the
 * server's rules would change there. Only the verdict decides anything. */
#include "cmd/server/session/session_parts.h"
#include "mesh/base/bounded.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "store/records/registry.h"

#define ROUTE       "hold.report"
#define STAMP_ROUTE "hold.stamp"
#define RETRY_MS    1000
#define EXAMINE_MS  50 /* between two hosts, each of which costs a catalog */
/* Limit (Servers): Size of the documents that a host reports to a server that is behind.
 * If exceeded: `weft status` says that the host's rules were not compared. */
#define KEPT_BYTES_MAX (1u << 20)

enum { NOTE_EXAMINE = 1, NOTE_RETRY = 2 };

/* ---- on the writer ---- */

/* A signed stamp stays evidence, whatever its host says later. */
static bool replaces(const struct hold_row *new, const struct hold_row *old)
{
    if (old->reason == HOLD_PROVEN)
        return new->reason == HOLD_PROVEN &&new->at_ms >= old->at_ms;
    return new->reason != HOLD_NONE || (old->reason != HOLD_NONE && old->revoked_ms == 0);
}

/* A host without a stamp says nothing about the mesh. Only an agent's first report can be that of a
 * witness, because it may have had its last session with this server. */
static int store_report(const struct server_state *s, const struct hold_row *report, bool is_agent,
                        struct arena *a, struct err *err)
{
    struct hold_row rows[2], old, any;
    size_t count = 0;

    if (hold_row_read(s->store, report->host, a, &old, err) ||
        hold_row_read(s->store, STR(HOLD_ANY_HOST), a, &any, err))
        return -1;
    if (replaces(report, &old) || report->revoked_ms > old.revoked_ms) {
        struct hold_row kept = replaces(report, &old) ? *report : old;

        kept.revoked_ms = MAX(report->revoked_ms, old.revoked_ms);
        NEXT_IN(rows, count) = kept;
    }
    if (any.reason != HOLD_NONE && report->revision >= 0)
        NEXT_IN(rows, count) = (struct hold_row){.host = any.host};
    if (hold_rows_write(s->store, rows, count, err))
        return -1;
    if (hold_is_witness(&s->sessions->hold, report) &&
        (!is_agent || old.reason == HOLD_AWAITED || any.reason != HOLD_NONE))
        hold_limit_wait(&s->sessions->hold);
    return 0;
}

static void run_route(struct peer_request *r)
{
    struct hold_row report;
    struct arena a;
    struct err err;

    arena_init(&a);
    if (hold_row_decode(arena_str(&a, r->body), &a, &report, &err) ||
        store_report(r->owner, &report, true, &a, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR("{}"));
    arena_done(&a);
}

/* The body is the id of the host, a blank and the stamp. */
static void run_stamp_route(struct peer_request *r)
{
    struct str stamp = r->body, host_id = STR_NONE;
    struct hold_row report;
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    (void)str_cut(&stamp, ' ', &host_id); /* the body then has no signed stamp */
    rc = session_check_stamp(r->owner, stamp, &report, &err);
    report.host = host_id;
    if (rc || store_report(r->owner, &report, false, &a, &err))
        peer_refuse(r, &err);
    else
        peer_answer(r, STR("{}"));
    arena_done(&a);
}

/* ---- on the server of the session ---- */

static void on_stored(void *arg, const struct peer_answer *answer);

static void send_report(struct session *x)
{
    struct host_report *r = &x->report;
    struct peer_question q = {.route = ROUTE, .follows = true};
    struct arena a;

    arena_init(&a);
    q.body = hold_row_encode(&r->row, &a);
    peers_cancel(r->call);
    r->call = peers_call_writer(x->server->peers, &q, on_stored, x);
    r->is_unstored = true;
    arena_done(&a);
}

static void on_stored(void *arg, const struct peer_answer *answer)
{
    struct session *x = arg;
    struct hold *h = &x->server->sessions->hold;

    x->report.call = NULL;
    x->report.is_unstored = x->report.has_failed = answer->err != NULL;
    if (answer->err) {
        log_warn("the report of a host is not stored yet host=%s: %s", x->host_name,
                 answer->err->text);
        timer_in(&h->reports.retry_timer, RETRY_MS);
    }
    hold_refresh_soon(h);
    task_wake(&x->task, SESSION_PUSH);
}

/* A host hears of a revision only at its next ping, unless its rules change. So a host that lacks
 * the last revisions was cut off only if the store says so. */
void hold_report_hello(struct session *x)
{
    struct hold *h = &x->server->sessions->hold;
    const struct hold_row *row = &x->report.row;
    const struct str epoch = str_from(store_epoch(x->server->store));

    if (hold_is_witness(h, row) || (row->is_witness && row->revision >= 0 && x->report.was_in_use))
        hold_note_witness(x->server);
    if (h->row_count == 0 && row->revoked_ms == 0 &&
        (row->reason == HOLD_NONE || hold_agreement_covers(&h->agreement, row, epoch)))
        return;
    if (store_is_stale(x->server->store)) {
        session_close(x, "this server cannot tell whether it is behind the agent");
        return;
    }
    send_report(x);
    hold_note_claim(h, row);
}

struct peer_call *hold_report_stamp(struct server_state *s, struct str host_id, struct str stamp,
                                    peer_done_fn *done, void *arg)
{
    struct peer_question q = {.route = STAMP_ROUTE, .follows = true};
    struct peer_call *call;
    struct arena a;

    arena_init(&a);
    q.body = arena_printf(&a, "%.*s %.*s", STR_ARG(host_id), STR_ARG(stamp));
    call = peers_call_writer(s->peers, &q, done, arg);
    arena_done(&a);
    return call;
}

void hold_take_kept(struct session *x, const struct node *msg)
{
    struct hold_reports *all = &x->server->sessions->hold.reports;
    const struct node *items = node_get(msg, STR("items"));
    struct buf text;

    if (!x->is_held || x->report.row.reason == HOLD_NONE || !items)
        return;
    buf_init(&text, KEPT_BYTES_MAX);
    json_write(items, 0, &text);
    str_free(x->report.kept);
    x->report.kept = text.failed ? STR_NONE : str_copy(buf_str(&text));
    buf_done(&text);
    if (list_is_empty(&x->report.waiting))
        list_push(&all->waiting, &x->report.waiting);
    if (all->timer.at_ms == 0)
        timer_in(&all->timer, 0);
}

static void examine(struct hold_reports *all, struct session *x)
{
    const struct registry_host *h = registry_host(all->server->registry, str_from(x->host_id));
    struct host_report *r = &x->report;
    struct err ignored; /* the host counts as not compared */
    struct node *items;
    struct arena a;

    list_remove(&r->waiting);
    r->row.changes = r->row.openings = NULL;
    arena_done(&r->findings);
    arena_init(&a);
    if (h && all->examine && json_read(r->kept, &a, &items, &ignored) == 0)
        all->examine(all->server, h, items, &r->findings, &r->row);
    arena_done(&a);
    str_free(r->kept);
    r->kept = STR_NONE;
    if (hold_counts(&all->server->sessions->hold, &r->row))
        send_report(x);
}

static void run(struct task *t, unsigned notes)
{
    struct hold_reports *all = CONTAINER(t, struct hold_reports, task);

    for (struct session *x = all->server->sessions->first; x && (notes & NOTE_RETRY); x = x->next) {
        if (x->report.is_unstored && !x->report.call)
            send_report(x);
    }
    if (!(notes & NOTE_EXAMINE) || list_is_empty(&all->waiting))
        return;
    examine(all, CONTAINER(all->waiting.next, struct session, report.waiting));
    timer_in(&all->timer, EXAMINE_MS);
}

void hold_set_examiner(struct server_state *s, hold_examine_fn *fn)
{
    s->sessions->hold.reports.examine = fn;
}

void host_report_init(struct host_report *r)
{
    list_init(&r->waiting);
    arena_init(&r->findings);
}

/* The report of a closed session is still delivered. */
void host_report_done(struct session *x)
{
    struct host_report *r = &x->report;
    struct peer_question q = {.route = ROUTE};

    peers_cancel(r->call);
    if (r->is_unstored) {
        q.body = hold_row_encode(&r->row, &r->findings);
        (void)peers_call_writer(x->server->peers, &q, NULL, NULL); /* there is no handle */
    }
    list_remove(&r->waiting);
    str_free(r->kept);
    arena_done(&r->findings);
}

void hold_reports_init(struct hold_reports *all, struct server_state *s)
{
    all->server = s;
    list_init(&all->waiting);
    task_init(&all->task, s->loop, run);
    timer_init(&all->timer, &all->task, NOTE_EXAMINE);
    timer_init(&all->retry_timer, &all->task, NOTE_RETRY);
    all->route =
        (struct peer_route){.name = ROUTE, .run = run_route, .owner = s, .needs_writer = true};
    peers_add_route(s->peers, &all->route);
    all->stamp_route = (struct peer_route){
        .name = STAMP_ROUTE, .run = run_stamp_route, .owner = s, .needs_writer = true};
    peers_add_route(s->peers, &all->stamp_route);
}

void hold_reports_done(struct hold_reports *all)
{
    peers_remove_route(&all->route);
    peers_remove_route(&all->stamp_route);
    timer_stop(&all->timer);
    timer_stop(&all->retry_timer);
    task_forget(&all->task);
}
