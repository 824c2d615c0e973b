/* The state of the hold, which follows the rows, and the writer's changes of those. */
#include <stdio.h>

#include "cmd/server/publish/presence.h"
#include "cmd/server/session/session_parts.h"
#include "cmd/server/state/module.h"
#include "mesh/base/bounded.h"
#include "mesh/os/log.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

#define REFRESH_MS 20 /* between two readings of the rows, and a millisecond for ten of them */
#define RETRY_MS   1000

static struct hold *hold_of(const struct server_state *s)
{
    return &s->sessions->hold;
}

bool hold_is_on(const struct server_state *s)
{
    return hold_of(s)->is_on;
}

bool hold_is_deciding(const struct server_state *s)
{
    const struct hold *h = hold_of(s);

    return h->is_on && (hold_is_starting(s) || (!h->is_behind && h->await_end_ms));
}

const char *hold_refusal(const struct server_state *s)
{
    return hold_of(s)->is_behind ? "the server is behind its hosts, and holds back its rules"
                                 : NULL;
}

bool hold_has_unread_report(const struct hold *h)
{
    const struct session *x = h->server->sessions->first;

    while (x && !x->report.is_unstored)
        x = x->next;
    return x || h->timer.at_ms;
}

bool hold_is_possible(const struct server_state *s)
{
    return hold_is_on(s) || hold_is_starting(s) || hold_has_unread_report(hold_of(s));
}

static bool has_same_documents(const struct hold *h, const struct hold_row *row)
{
    return row->reason == HOLD_PROVEN && str_eq(row->digest, session_head_digest(h->server));
}

bool hold_lacks_documents(const struct hold *h, const struct hold_row *row)
{
    const struct server_state *s = h->server;
    const struct registry_host *host = registry_host(s->registry, row->host);

    if (row->reason == HOLD_NONE || row->reason == HOLD_EXPIRED || row->reason == HOLD_REVOKED ||
        has_same_documents(h, row) ||
        hold_agreement_covers(&h->agreement, row, str_from(store_epoch(s->store))))
        return false;
    if (row->reason == HOLD_AWAITED && presence_is_agentless(s->presences, row->host))
        return false;
    return row->reason == HOLD_PROVEN || str_eq(row->host, STR(HOLD_ANY_HOST)) ||
           (host && host->state == REGISTRY_ACTIVE);
}

/* 0 unless the row attests a revocation that the server lacks. */
static int64_t lost_revocation(const struct hold *h, const struct hold_row *row)
{
    return hold_revocations_have(&h->revocations, row->revoked_ms) ? 0 : row->revoked_ms;
}

bool hold_counts(const struct hold *h, const struct hold_row *row)
{
    return lost_revocation(h, row) || hold_lacks_documents(h, row);
}

/* ---- servers that have gone on without this one ---- */

void hold_tell_move(const struct server_state *s, struct serve_request *r)
{
    struct str epoch;
    char text[24];

    if (!hold_of(s)->moved_ms || !hold_has_started(s) || hold_is_on(s) ||
        !http_get(r->head, STR(PEERS_EPOCH_FIELD), &epoch) ||
        !str_eq(epoch, str_from(store_epoch(s->store))))
        return;
    (void)snprintf(text, sizeof(text), "%lld", (long long)hold_of(s)->moved_ms); /* it fits */
    serve_header(r, PEERS_MOVED_FIELD, str_from(text));
}

const struct peer_server *hold_find_successor(const struct hold *h)
{
    const struct peer_server *found = NULL;

    for (size_t i = 1; i < peers_count(h->server->peers); i++) {
        const struct peer_server *x = peers_at(h->server->peers, i);

        if (x->moved_ms > (found ? found->moved_ms : h->moved_ms))
            found = x;
    }
    return found;
}

bool hold_follow_successor(struct hold *h)
{
    const bool has_successor = hold_find_successor(h) != NULL;

    if (has_successor != h->has_successor)
        hold_refresh_soon(h);
    return has_successor;
}

/* ---- following the rows ---- */

void hold_tell_hosts(struct hold *h)
{
    struct server_state *s = h->server;

    for (struct session *x = s->sessions->first, *next; x; x = next) {
        next = x->next;
        if (x->hello.epoch)
            task_wake(&x->task, SESSION_PUSH);
        else if (x->said_hello && !x->ejected && x->is_held != h->is_on)
            session_close(x, h->is_on ? "the server holds back its rules"
                                      : "the server gives out its rules again");
    }
    server_modules_tell(s, &(struct server_event){.type = SERVER_HOLD_CHANGED});
}

void hold_resume_all(struct list_node *waiting)
{
    while (!list_is_empty(waiting)) {
        struct hold_wait *w = CONTAINER(waiting->next, struct hold_wait, link);

        list_remove(&w->link);
        w->resume(w);
    }
}

static void set_state(struct hold *h, bool is_on, bool is_behind)
{
    const bool was_on = h->is_on;

    if (is_behind && !h->is_behind)
        log_error("the server is behind its hosts, and gives its rules to none: see weft status");
    else if (was_on && !is_on)
        log_info("the server gives out its rules again");
    h->is_on = h->server->holds_rules = is_on;
    h->is_behind = is_behind;
    if (was_on != is_on)
        hold_tell_hosts(h);
}

static int read_rows(struct hold *h, struct err *err)
{
    struct hold_agreement agreement;
    struct hold_row *rows;
    int64_t revoked_ms, moved_ms;
    struct arena a;
    size_t count;

    arena_init(&a);
    if (hold_agreement_read(h->server->store, &a, &agreement, err) ||
        hold_rows_list(h->server->store, &a, &rows, &count, err) ||
        hold_move_read(h->server->store, &moved_ms, err) ||
        hold_revocations_read(h->server->store, &h->revocations, err)) {
        arena_done(&a);
        return -1;
    }
    revoked_ms = hold_revocations_last(&h->revocations, INT64_MAX);
    if (agreement.at_ms != h->agreement.at_ms || revoked_ms != h->revoked_ms ||
        moved_ms != h->moved_ms) {
        sessions_renew_stamps(CONTAINER(h, struct sessions, hold));
        server_modules_tell(h->server, &(struct server_event){.type = SERVER_STAMP_CHANGED});
    }
    arena_done(&h->arena);
    h->arena = a;
    h->agreement = agreement;
    h->rows = rows;
    h->row_count = count;
    h->revoked_ms = revoked_ms;
    h->moved_ms = moved_ms;
    h->server->lost_revocation_ms = 0;
    for (size_t i = 0; i < count; i++)
        h->server->lost_revocation_ms =
            MAX(h->server->lost_revocation_ms, lost_revocation(h, &rows[i]));
    for (const struct session *x = CONTAINER(h, struct sessions, hold)->first; x; x = x->next)
        h->server->lost_revocation_ms =
            MAX(h->server->lost_revocation_ms, lost_revocation(h, &x->report.row));
    return 0;
}

static int64_t next_agreement_ms(const struct hold *h, int64_t until_ms)
{
    return MAX(loop_wall_ms(h->server->loop), MAX(h->agreement.at_ms, until_ms) + 1);
}

/* The change may have been confirmed in the lost time, and its undo could give access. */
static int keep_unconfirmed(const struct server_state *s, const char *why, struct err *err)
{
    const int64_t revision = revision_unconfirmed(s->revisions);
    char object[32];
    struct ledger_audit audit = {.now_ms = loop_wall_ms(s->loop),
                                 .actor = STR("server"),
                                 .source = STR("local"),
                                 .action = STR("confirm"),
                                 .message = str_from(why),
                                 .revision_before = revision,
                                 .revision = revision};

    if (!revision)
        return 0;
    (void)snprintf(object, sizeof(object), "revision %lld", (long long)revision); /* it fits */
    audit.object = str_from(object);
    return revision_confirm(s->revisions, &audit, err);
}

static bool goes_on(const struct hold *h, const struct hold_row *row)
{
    const bool has_waited = h->await_end_ms && h->await_end_ms <= loop_now_ms(h->server->loop);

    return hold_counts(h, row) && !(has_waited && row->reason == HOLD_AWAITED);
}

/* The documents of a lost revision also settle the lost revisions before it. */
static int settle_rows(struct hold *h, struct err *err)
{
    struct hold_row *over = ARENA_ARRAY(&h->arena, h->row_count + 1, struct hold_row);
    struct hold_agreement next = h->agreement;
    bool stays_on = false;
    size_t count = 0;

    for (size_t i = 0; i < h->row_count; i++) {
        if (has_same_documents(h, &h->rows[i]))
            next.until_ms = MAX(next.until_ms, h->rows[i].at_ms);
    }
    if (next.until_ms > h->agreement.until_ms) {
        next.at_ms = next_agreement_ms(h, next.until_ms);
        if (keep_unconfirmed(h->server, "the hosts have gone on with it", err) ||
            hold_agreement_write(h->server->store, &next, false, NULL, err))
            return -1;
        h->agreement = next;
    }
    for (size_t i = 0; i < h->row_count && !stays_on; i++)
        stays_on = goes_on(h, &h->rows[i]);
    for (size_t i = 0; i < h->row_count; i++) {
        if (h->rows[i].reason == HOLD_EXPIRED ? !stays_on : !goes_on(h, &h->rows[i]))
            NEXT_SLOT(over, count, h->row_count) = (struct hold_row){.host = h->rows[i].host};
    }
    return hold_rows_write(h->server->store, over, count, err);
}

/* A session counts before the writer has stored its row. */
static void judge(struct hold *h)
{
    bool is_on = false, is_behind = false;
    int64_t start_ms = 0;
    size_t missing = 0;

    h->has_moved = h->has_successor = is_behind = hold_find_successor(h) != NULL;
    for (size_t i = 0; i < h->row_count; i++) {
        const bool counts = hold_counts(h, &h->rows[i]);

        is_on |= counts;
        h->has_moved |= counts && h->rows[i].has_moved;
        is_behind |= counts && h->rows[i].reason != HOLD_AWAITED;
        if (counts && h->rows[i].reason == HOLD_AWAITED) {
            start_ms = MAX(start_ms, h->rows[i].at_ms);
            missing++;
        }
    }
    h->server->unverified_ms = start_ms;
    h->awaits_hosts = missing > 0;
    if (start_ms && h->job.is_running && hold_most_are_back(h->server, start_ms, missing))
        hold_limit_wait(h);
    for (const struct session *x = h->server->sessions->first; x && !is_behind; x = x->next)
        is_behind = x->report.is_unstored && hold_counts(h, &x->report.row);
    set_state(h, is_on || is_behind, is_behind);
}

int hold_refresh(struct hold *h, struct err *err)
{
    int rc;

    h->next_ms = loop_now_ms(h->server->loop) + REFRESH_MS + (int64_t)h->row_count / 10;
    if (read_rows(h, err))
        return -1;
    rc = h->job.is_running ? settle_rows(h, err) : 0;
    judge(h);
    hold_update_problems(h);
    return rc;
}

void hold_refresh_soon(struct hold *h)
{
    timer_set(&h->timer, MAX(h->next_ms, loop_now_ms(h->server->loop)));
}

void hold_note_claim(struct hold *h, const struct hold_row *row)
{
    h->server->lost_revocation_ms = MAX(h->server->lost_revocation_ms, lost_revocation(h, row));
    if (hold_counts(h, row))
        set_state(h, true, true);
}

/* The others get the time to show that the witness had been cut off. */
void hold_limit_wait(struct hold *h)
{
    if (h->await_end_ms || h->row_count == 0)
        return;
    h->await_end_ms = loop_now_ms(h->server->loop) + HOLD_RETURN_MS;
    timer_set(&h->await_timer, h->await_end_ms);
}

int hold_follow_report(struct server_state *s, struct err *err)
{
    return hold_of(s)->is_behind ? 0 : hold_refresh(hold_of(s), err);
}

void hold_note_agentless(struct server_state *s)
{
    if (hold_is_on(s))
        hold_refresh_soon(hold_of(s));
}

static void on_rows(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    (void)events;
    (void)count;
    (void)seq;
    hold_refresh_soon(arg);
}

/* Documents may have been applied, or a host removed. */
static void on_published(void *arg, const struct change_set *touched, bool is_check)
{
    struct hold *h = arg;

    (void)touched;
    (void)is_check;
    if (h->is_on)
        hold_refresh_soon(h);
}

static void on_role(void *arg)
{
    hold_refresh_soon(arg);
}

static void run(struct task *t, unsigned notes)
{
    struct hold *h = CONTAINER(t, struct hold, task);
    struct err err;

    (void)notes; /* both timers ask for the same */
    if (hold_refresh(h, &err)) {
        log_error("the reports of hosts cannot be followed, trying again: %s", err.text);
        timer_in(&h->timer, RETRY_MS);
    }
}

/* ---- commands ---- */

void hold_note_change(struct server_state *s)
{
    struct hold *h = hold_of(s);
    struct err ignored; /* the timer tries again, and logs it */

    if (h->is_on && hold_refresh(h, &ignored))
        hold_refresh_soon(h);
}

int hold_note_confirmation(struct server_state *s, struct err *err)
{
    struct hold *h = hold_of(s);
    struct hold_agreement next;

    if (read_rows(h, err))
        return -1;
    next = h->agreement;
    next.at_ms = next_agreement_ms(h, next.until_ms);
    return hold_agreement_write(s->store, &next, false, NULL, err) || read_rows(h, err) ? -1 : 0;
}

/* This also gives up the missing ones. */
static int add_revocation(const struct hold *h, struct err *err)
{
    struct hold_revocations next = h->revocations;

    next.until_ms = MAX(next.until_ms, h->server->lost_revocation_ms);
    hold_revocations_add(&next, MAX(loop_wall_ms(h->server->loop),
                                    MAX(h->revoked_ms, h->server->lost_revocation_ms) + 1));
    return hold_revocations_write(h->server->store, &next, err);
}

/* While some are missing, the agreement will stand for those that are made until then. */
int hold_note_revocation(struct server_state *s, struct err *err)
{
    struct hold *h = hold_of(s);

    if (read_rows(h, err) ||
        (h->server->lost_revocation_ms == 0 && (add_revocation(h, err) || read_rows(h, err))))
        return err_wrap(err, "it is revoked, but the hosts were not told");
    return 0;
}

/* The other database then lacks a move, so its servers and hosts take it for the outdated one. */
static int overrule_move(const struct hold *h, int64_t at_ms, struct err *err)
{
    const struct peer_server *successor = hold_find_successor(h);

    return hold_move_write(h->server->store, MAX(at_ms, successor ? successor->moved_ms + 1 : 0),
                           err);
}

int hold_agree(struct server_state *s, struct ledger_audit *audit, struct err *err)
{
    struct hold *h = hold_of(s);
    struct hold_agreement next;

    if (read_rows(h, err) || keep_unconfirmed(s, "an administrator has agreed to it", err) ||
        (h->server->lost_revocation_ms && add_revocation(h, err)))
        return -1;
    if (audit)
        audit->message = hold_describe_agreement(h, &h->arena);
    next = h->agreement;
    for (size_t i = 0; i < h->row_count; i++) {
        if (h->rows[i].reason == HOLD_PROVEN)
            next.until_ms = MAX(next.until_ms, h->rows[i].at_ms);
    }
    h->start.is_verified = true;
    next.epoch = str_from(store_epoch(s->store));
    next.at_ms = next_agreement_ms(h, next.until_ms);
    if (h->has_moved && overrule_move(h, next.at_ms, err))
        return -1;
    return hold_agreement_write(s->store, &next, true, audit, err) || hold_refresh(h, err) ? -1 : 0;
}

int hold_init(struct hold *h, struct server_state *s, struct err *err)
{
    h->server = s;
    arena_init(&h->arena);
    task_init(&h->task, s->loop, run);
    timer_init(&h->timer, &h->task, 1);
    timer_init(&h->await_timer, &h->task, 1);
    hold_start_init(h);
    hold_probe_init(h);
    hold_reports_init(&h->reports, s);
    h->listener = (struct publish_listener){.on_published = on_published, .arg = h};
    publish_listen(s->publish, &h->listener);
    h->job = (struct job){.start = on_role, .stop = on_role, .arg = h};
    jobs_add(&s->jobs, &h->job);
    h->watch = store_watch_open(s->store, STR(HOLD_PREFIX), 0, on_rows, h, err);
    if (!h->watch || read_rows(h, err))
        return -1;
    h->is_on = h->awaits_hosts = s->holds_rules = h->start.is_verified = h->row_count > 0;
    hold_refresh_soon(h);
    return 0;
}

void hold_done(struct hold *h)
{
    if (!h->server)
        return;
    jobs_remove(&h->server->jobs, &h->job);
    hold_reports_done(&h->reports);
    for (size_t i = 0; i < COUNT(h->problems); i++)
        problem_clear(&h->problems[i]);
    store_watch_close(h->watch);
    list_remove(&h->listener.link);
    timer_stop(&h->timer);
    timer_stop(&h->await_timer);
    hold_start_done(&h->start);
    hold_probe_done(&h->probe);
    task_forget(&h->task);
    arena_done(&h->arena);
}
