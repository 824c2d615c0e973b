/* On the writer: the verdicts on hosts as time passes, their rows, and the removal of hosts. */
#include "cmd/server/publish/presence_parts.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/records/absence.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

#define START_MS     20000 /* grace after a start of a single server: agents reconnect within 13 s */
#define GONE_MS      1000 /* without a session at a stop, after which no start waits for the host */
#define CHECK_MIN_MS 100  /* between two checks */
#define RECOUNT_MS   1000 /* after a host has returned, while clocks are stopped */
/* Verdicts within this time share their commits. A single server publishes before it stores. */
#define SAVE_SHARED_MS 10
#define SAVE_ALONE_MS  1000
#define SAVE_RETRY_MS  2000
#define SAVE_ROWS      500u /* in one turn of the loop */
/* How long a host may wait for approval, by the wall clock. */
/* Limit (Hosts): Time that a host waits for approval.
 * If exceeded: The host must ask to join again. */
#define APPROVAL_MS (24ll * 3600 * 1000)

enum { NOTE_CHECK = 1, NOTE_SAVE = 2 };

int64_t judge_away_ms(const struct presences *p, const struct presence_member *m)
{
    return m->claims ? 0 : m->before_ms + MAX(loop_now_ms(p->server->loop) - m->since_ms, 0);
}

struct presence_member *judge_member(struct presences *p, struct str host_id)
{
    struct presence_member *m = map_get(&p->judge.members, host_id);

    if (!m) {
        m = MEM_NEW(struct presence_member);
        m->since_ms = loop_now_ms(p->server->loop);
        m->is_new = true;
        map_put(&p->judge.members, host_id, m);
    }
    return m;
}

/* ---- in the store ---- */

void judge_save_soon(struct presences *p, struct str host_id)
{
    map_put(&p->judge.unsaved, host_id, p);
    if (p->judge.save_timer.at_ms == 0)
        timer_in(&p->judge.save_timer,
                 store_is_shared(p->server->store) ? SAVE_SHARED_MS : SAVE_ALONE_MS);
}

void judge_check_row(struct presences *p, struct str host_id)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);
    const struct verdict *v = map_get(&p->verdicts, host_id);
    enum presence judged = m ? MIN(m->state, PRESENCE_WITHDRAWN) : PRESENCE_IN_USE;

    if (p->judge.job.is_running && judged != (v ? v->state : PRESENCE_IN_USE))
        judge_save_soon(p, host_id);
}

/* Does the host lack a session with a single server, although it is still in use? */
static bool is_away_at_stop(const struct presences *p, const struct presence_member *m)
{
    return !store_is_shared(p->server->store) && (!m->is_unseen || m->before_ms) &&
           (m->is_new || judge_away_ms(p, m) >= GONE_MS);
}

static struct absence_row row_of(const struct presences *p, struct str host_id, bool is_full)
{
    const struct presence_member *m = map_get(&p->judge.members, host_id);

    if (!m || (m->state == PRESENCE_IN_USE && !(is_full && is_away_at_stop(p, m))))
        return (struct absence_row){.host = host_id, .is_over = true};
    return (struct absence_row){.host = host_id,
                                .away_ms = MAX(judge_away_ms(p, m), 1), /* 0: it is expected */
                                .held_ms = m->held_ms,
                                .is_missing = m->is_missing,
                                .is_reached = m->is_reached,
                                .written_ms = loop_wall_ms(p->server->loop),
                                .has_left = m->has_left,
                                .how = m->how,
                                .is_withdrawn = m->state >= PRESENCE_WITHDRAWN};
}

static int write_rows(struct presences *p, const struct map *hosts, bool is_full, struct err *err)
{
    const struct map_entry *e;
    struct absence_row *rows;
    size_t count = 0;
    struct arena a;
    int rc;

    arena_init(&a);
    rows = ARENA_ARRAY(&a, hosts->count + 1, struct absence_row);
    for (size_t i = 0; (e = map_each(hosts, &i));)
        NEXT_SLOT(rows, count, hosts->count) = row_of(p, arena_str(&a, e->key), is_full);
    rc = absence_write(p->server->store, rows, count, err);
    arena_done(&a);
    return rc;
}

static void take_unsaved(struct presence_judge *j, size_t max)
{
    const struct map_entry *e;

    for (size_t i = 0; j->saving.count < max && (e = map_each(&j->unsaved, &i));) {
        map_put(&j->saving, e->key, j);
        map_del(&j->unsaved, e->key);
    }
}

static void end_save(struct store_receipt *receipt, const struct err *err)
{
    struct presence_judge *j = CONTAINER(receipt, struct presence_judge, receipt);
    const struct map_entry *e;

    if (!err) {
        problem_clear(&j->problem);
    } else {
        for (size_t i = 0; (e = map_each(&j->saving, &i));)
            map_put(&j->unsaved, e->key, j);
        if (!j->problem)
            log_warn("which hosts are away is not stored, will try again: %s", err->text);
        problem_raise(&j->problem, PROBLEM_PRESENCE_NOT_STORED,
                      "which hosts are away cannot be stored: %s; check the disk of the server, "
                      "or etcd",
                      err->text);
    }
    map_done(&j->saving);
    j->is_saving = false;
    if (j->unsaved.count > 0)
        timer_in(&j->save_timer, err ? SAVE_RETRY_MS : 0);
}

/* A verdict that changes meanwhile is found when its row arrives (judge_check_row). */
static void begin_save(struct store_wait *turn, bool has_turn)
{
    struct presences *p = CONTAINER(turn, struct presences, judge.turn);
    struct store *store = p->server->store;
    struct presence_judge *j = &p->judge;
    struct err err;

    (void)has_turn; /* always */
    take_unsaved(j, SAVE_ROWS);
    store_defer_begin(store);
    if (write_rows(p, &j->saving, false, &err))
        end_save(&j->receipt, &err);
    else if (store_confirm(store, &j->receipt, end_save))
        end_save(&j->receipt, NULL);
    store_defer_end(store);
}

static void save(struct presences *p)
{
    struct presence_judge *j = &p->judge;

    if (j->is_saving)
        return;
    j->is_saving = true;
    if (store_take_turn(p->server->store, true, &j->turn, begin_save))
        begin_save(&j->turn, true);
}

static void cancel_save(struct presence_judge *j)
{
    store_wait_cancel(&j->turn);
    store_receipt_cancel(&j->receipt);
    j->is_saving = false;
}

void presence_save(struct presences *p)
{
    struct presence_judge *j = &p->judge;
    const struct registry_host *h;
    const struct map_entry *e;
    struct err err;

    if (!j->job.is_running)
        return;
    cancel_save(j);
    take_unsaved(j, SIZE_MAX);
    for (size_t i = 0; (e = map_each(&p->verdicts, &i));)
        map_put(&j->saving, e->key, j);
    for (size_t i = 0; (h = registry_host_each(p->server->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && is_away_at_stop(p, judge_member(p, h->id)))
            map_put(&j->saving, h->id, j);
    }
    end_save(&j->receipt, write_rows(p, &j->saving, true, &err) ? &err : NULL);
}

/* ---- timeouts ---- */

static void remove_host(struct presences *p, struct str id)
{
    const struct registry_host *h = registry_host(p->server->registry, id);
    struct ledger_audit audit = {.now_ms = loop_wall_ms(p->server->loop),
                                 .actor = STR("server"),
                                 .source = STR("local"),
                                 .action = STR("host.remove")};
    struct arena a;
    struct err err;

    if (!h)
        return;
    arena_init(&a);
    audit.message = h->state == REGISTRY_PENDING ? STR("nobody has approved it within a day")
                                                 : STR("no session for longer than remove_after");
    audit.object = arena_printf(&a, "host %.*s (%.*s)", STR_ARG(h->name), STR_ARG(id));
    if (registry_host_delete(p->server->registry, id, &audit, &err))
        log_error("%.*s is not removed, will try again: %s", STR_ARG(audit.object), err.text);
    else
        log_warn("host removed: %.*s: %.*s", STR_ARG(audit.object), STR_ARG(audit.message));
    arena_done(&a);
}

/* The delay until the state of an absent host may change. */
static int64_t next_ms(const struct absence *a, bool is_held, int64_t withdraw_ms,
                       int64_t remove_ms)
{
    const int64_t left[] = {PRESENCE_LOST_MS - a->away_ms,
                            is_held ? 0 : withdraw_ms - (a->away_ms - a->held_ms),
                            is_held ? 0 : remove_ms - (a->away_ms - a->held_ms)};
    int64_t next = CLOCKS_CHECK_MS;

    for (size_t i = 0; i < COUNT(left); i++) {
        if (left[i] > 0)
            next = MIN(next, left[i]);
    }
    return MAX(next, CHECK_MIN_MS);
}

static void update_host(struct presences *p, const struct registry_host *h,
                        struct presence_member *m, int64_t *next)
{
    const struct server_settings *s = &p->server->settings;
    const struct absence a = {judge_away_ms(p, m), m->has_left, m->how, m->held_ms};
    int64_t withdraw_ms = s->withdraw_ns / 1000000, respite_ms;
    int64_t remove_ms = h->remove_after_ms ? h->remove_after_ms : s->remove_ns / 1000000;
    int64_t grace_ms = m->grace_ms - loop_now_ms(p->server->loop);
    bool may_be_elsewhere = !m->claims && claims_lack_a_server(p);
    enum presence was = m->state;

    if (grace_ms <= 0 && may_be_elsewhere && m->is_unseen) {
        grace_ms = PRESENCE_GRACE_MS;
        m->grace_ms = loop_now_ms(p->server->loop) + grace_ms;
    }
    if (grace_ms > 0) {
        *next = MIN(*next, MAX(grace_ms, CHECK_MIN_MS));
        return;
    }
    m->state = presence_classify(&a, withdraw_ms, remove_ms);
    respite_ms = m->state == PRESENCE_GONE ? clocks_respite_ms(p, m, remove_ms) : 0;
    if (respite_ms > 0) {
        m->state = presence_classify(&a, withdraw_ms, INT64_MAX);
        *next = MIN(*next, MAX(respite_ms, CHECK_MIN_MS));
    }
    if (may_be_elsewhere) /* its session has ended, but it may have a new one at that server */
        m->state = MIN(m->state, MAX(was, PRESENCE_LAST_RESORT));
    if (!m->claims)
        *next = MIN(*next, next_ms(&a, clocks_are_stopped(p, m), withdraw_ms, remove_ms));
    if (m->state == was)
        return;
    judge_check_row(p, h->id);
    if (!store_is_shared(p->server->store))
        publish_host_soon(p->server->publish, h->id);
    if (m->state != PRESENCE_GONE)
        log_info("endpoints are %s host=%.*s%s", presence_name(m->state), STR_ARG(h->name),
                 m->has_left ? " (it stopped)"
                 : m->claims ? ""
                             : " (no session)");
}

static void drop_removed_hosts(struct presences *p)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&p->judge.members, &i));) {
        if (registry_host(p->server->registry, e->key) ||
            ((struct presence_member *)e->value)->claims)
            continue;
        if (map_get(&p->verdicts, e->key))
            judge_save_soon(p, e->key);
        mem_free(map_del(&p->judge.members, e->key));
    }
}

static void update_all(struct presences *p)
{
    const struct registry_host *h;
    int64_t next = CLOCKS_CHECK_MS;
    struct arena a;
    struct str *gone;
    size_t gone_count = 0;

    clocks_advance(p);
    arena_init(&a);
    gone = ARENA_ARRAY(&a, registry_host_count(p->server->registry) + 1, struct str);
    for (size_t i = 0; (h = registry_host_each(p->server->registry, &i));) {
        struct presence_member *m = judge_member(p, h->id);

        if (h->state == REGISTRY_PENDING &&
            loop_wall_ms(p->server->loop) - h->last_join_ms > APPROVAL_MS)
            gone[gone_count++] = arena_str(&a, h->id);
        if (h->state != REGISTRY_ACTIVE)
            continue;
        update_host(p, h, m, &next);
        if (m->state == PRESENCE_GONE)
            gone[gone_count++] = arena_str(&a, h->id);
    }
    if (gone_count > 0)
        store_settle(p->server->store); /* a queued certificate must be revoked too */
    for (size_t i = 0; i < gone_count; i++)
        remove_host(p, gone[i]);
    arena_done(&a);
    drop_removed_hosts(p);
    timer_in(&p->judge.timer, next);
}

/* All hosts are checked only when a timeout expires or a host is to be removed. */
void judge_host(struct presences *p, struct str host_id, struct presence_member *m)
{
    const struct registry_host *h = registry_host(p->server->registry, host_id);
    bool is_member = h && h->state == REGISTRY_ACTIVE;
    struct timer *timer = &p->judge.timer;
    int64_t next = p->judge.clocks.is_unsure ? RECOUNT_MS : CLOCKS_CHECK_MS;

    if (is_member)
        update_host(p, h, m, &next);
    if (!is_member || m->state == PRESENCE_GONE)
        next = 1;
    if (timer->at_ms == 0 || loop_now_ms(p->server->loop) + next < timer->at_ms)
        timer_in(timer, next);
}

static void run(struct task *t, unsigned notes)
{
    struct presences *p = CONTAINER(t, struct presences, judge.task);

    if (p->judge.job.is_running && (notes & NOTE_CHECK))
        update_all(p);
    if (p->judge.job.is_running && (notes & NOTE_SAVE))
        save(p);
}

/* ---- the job ---- */

static void adopt(struct presences *p, struct str host_id)
{
    const struct verdict *v = map_get(&p->verdicts, host_id);
    struct presence_member *m = judge_member(p, host_id);

    m->is_unseen = true;
    m->unseen_ms = p->judge.started_ms;
    m->is_new = false;
    m->is_missing = !v || v->is_missing;
    if (v) {
        m->before_ms = v->absence.away_ms;
        m->held_ms = v->absence.held_ms;
        m->is_reached = v->is_reached;
        m->has_left = v->absence.has_left;
        m->how = v->absence.how;
        m->state = v->state;
    }
    if (store_is_shared(p->server->store)) {
        m->grace_ms = m->since_ms + PRESENCE_GRACE_MS;
    } else if (!v) {
        m->since_ms += START_MS;
    } else { /* withdraw_after may have changed, and earlier releases stored no verdict */
        m->state =
            presence_classify(&v->absence, p->server->settings.withdraw_ns / 1000000, INT64_MAX);
        judge_check_row(p, host_id);
    }
}

static void start(void *arg)
{
    struct presences *p = arg;
    const struct registry_host *h;
    const struct map_entry *e;

    p->judge.started_ms = loop_now_ms(p->server->loop);
    p->judge.clocks = (struct clocks){.checked_ms = p->judge.started_ms};
    timer_in(&p->judge.timer, PRESENCE_LOST_MS);
    for (size_t i = 0; (h = registry_host_each(p->server->registry, &i));)
        adopt(p, h->id);
    for (size_t i = 0; (e = map_each(&p->verdicts, &i));)
        judge_check_row(p, e->key); /* its host may have been removed */
    for (size_t i = 0; (e = map_each(&p->reporter.sessions, &i));)
        claims_take(p, &p->claims.self, e->key, e->value);
    reporter_follow_writer(p);
}

static void stop(void *arg)
{
    struct presences *p = arg;
    struct presence_judge *j = &p->judge;
    const struct map_entry *e;

    claims_clear(p);
    for (size_t i = 0; (e = map_each(&j->members, &i));)
        mem_free(e->value);
    map_done(&j->members);
    map_done(&j->unsaved);
    map_done(&j->saving);
    cancel_save(j);
    timer_stop(&j->timer);
    timer_stop(&j->save_timer);
    problem_clear(&j->problem);
    reporter_follow_writer(p);
}

void judge_init(struct presences *p)
{
    struct presence_judge *j = &p->judge;

    map_init(&j->members);
    map_init(&j->unsaved);
    map_init(&j->saving);
    task_init(&j->task, p->server->loop, run);
    timer_init(&j->timer, &j->task, NOTE_CHECK);
    timer_init(&j->save_timer, &j->task, NOTE_SAVE);
    j->job = (struct job){.start = start, .stop = stop, .arg = p};
    jobs_add(&p->server->jobs, &j->job);
}

void judge_done(struct presences *p)
{
    jobs_remove(&p->server->jobs, &p->judge.job);
    task_forget(&p->judge.task);
}
