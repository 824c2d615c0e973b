#include "cmd/agent/health/audit_queue.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/account.h"
#include "mesh/os/log.h"

/* Limit (Hosts): Deploys and drains whose audit rows wait for a server.
 * If exceeded: Further deploys and drains on the host are refused, except that for a shutdown. */
#define RECORDS_MAX 1000u
#define RETRY_MS    5000
#define REFUSED_MS  60000 /* until a row that a server has refused is sent again */
#define SUDO_BYTES  64u

enum { NOTE_SEND = 1 };

struct record {
    struct record *next; /* the later one */
    struct arena arena;
    struct node *row; /* the body of its request, which has "endedAtMs" once it is closed */
    int64_t due_ms;   /* it is not sent before */
};

struct audit_queue {
    struct agent_state *agent;
    struct record *first;
    size_t count;
    struct record *sent; /* by the last fetch */
    struct fetch *fetch;
    bool has_failed; /* the last request */
    struct task task;
    struct timer timer;
};

static const struct state_file file = {
    .name = "deploy-audit.json",
    .max_bytes = LIMIT_APPLY_BYTES,
    .is_array = true,
    .if_unusable =
        "deploys and drains that no server has recorded yet will not be in the audit log",
    .if_unsaved = "a restart of the agent may keep deploys and drains out of the audit log",
};

/* ---- the list ---- */

static struct record *find(const struct audit_queue *q, struct str id)
{
    struct record *r = q->first;

    while (r && !str_eq(node_text(r->row, "id"), id))
        r = r->next;
    return r;
}

static bool is_closed(const struct record *r)
{
    return node_path(r->row, "endedAtMs") != NULL;
}

static void cancel(struct audit_queue *q)
{
    if (q->fetch)
        fetch_cancel(q->fetch);
    q->fetch = NULL;
}

static void drop(struct audit_queue *q, struct record *r)
{
    struct record **at = &q->first;

    if (r == q->sent)
        cancel(q);
    while (*at != r)
        at = &(*at)->next;
    *at = r->next;
    q->count--;
    arena_done(&r->arena);
    mem_free(r);
}

/* `row` is copied; with NULL, the record is empty. */
static struct record *append(struct audit_queue *q, const struct node *row)
{
    struct record *r = MEM_NEW(struct record), **at = &q->first;

    while (*at)
        at = &(*at)->next;
    arena_init(&r->arena);
    r->row = row ? node_copy(&r->arena, row) : node_new(&r->arena, NODE_MAP);
    q->count++;
    return *at = r;
}

static void set_text(struct record *r, const char *name, struct str text)
{
    node_set(r->row, str_from(name), node_string(&r->arena, arena_str(&r->arena, text)));
}

static void save(const struct audit_queue *q)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, file.max_bytes);
    json_array(&w, NULL);
    for (const struct record *r = q->first; r; r = r->next)
        json_node(&w, NULL, r->row);
    json_end(&w);
    (void)state_file_save(q->agent->files, &file, &b, NULL); /* it reports a failure */
    buf_done(&b);
}

void audit_queue_reload(struct audit_queue *q)
{
    struct state_json saved;
    const struct node *list;

    while (q->first)
        drop(q, q->first);
    if (q->agent->settings.standalone_dir)
        return;
    list = state_file_load(q->agent->files, &file, &saved);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (n->kind == NODE_MAP)
            (void)append(q, n);
    }
    state_json_done(&saved);
    task_wake(&q->task, NOTE_SEND);
}

/* ---- sending ---- */

static bool is_drain(const struct record *r)
{
    return node_path(r->row, "action") != NULL;
}

/* Only a 400 is about this row. Any other status holds for all of its kind, and they keep their
 * order. */
static void defer(struct audit_queue *q, const struct record *refused, unsigned status)
{
    for (struct record *r = q->first; r; r = r->next) {
        if (r == refused || (status != 400 && is_drain(r) == is_drain(refused)))
            r->due_ms = loop_now_ms(q->agent->loop) + REFUSED_MS;
    }
    log_info("a row waits for the audit log service=%.*s status=%u",
             STR_ARG(node_text(refused->row, "service")), status);
}

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct audit_queue *q = arg;
    struct record *r = q->sent;

    assert(r && q->fetch);
    q->fetch = NULL;
    q->has_failed = err || answer->status >= 500;
    if (q->has_failed)
        return;
    if (answer->status == 200) {
        drop(q, r);
        save(q);
    } else {
        defer(q, r, answer->status);
    }
    task_wake(&q->task, NOTE_SEND);
}

/* The timer limits a request, and begins the next after a failure. */
static void run(struct task *t, unsigned notes)
{
    struct audit_queue *q = CONTAINER(t, struct audit_queue, task);
    struct uplink *u = q->agent->uplink;
    struct record *r = q->first;
    struct buf body;

    (void)notes; /* there is only one */
    if (q->fetch && q->timer.at_ms)
        return;
    q->has_failed |= q->fetch != NULL;
    cancel(q);
    if (r)
        timer_in(&q->timer, RETRY_MS);
    while (r && (!is_closed(r) || r->due_ms > loop_now_ms(q->agent->loop)))
        r = r->next;
    if (!r)
        return;
    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_write(r->row, 0, &body);
    if (uplink_is_up(u) && q->agent->is_ready)
        q->fetch = u->call(u, true, "POST",
                           is_drain(r) ? "/v1/agent/drain/record" : "/v1/agent/deploy/result",
                           buf_str(&body), on_answer, q);
    q->sent = r;
    q->has_failed |= !q->fetch;
    buf_done(&body);
}

/* ---- interface ---- */

static struct record *open_record(struct audit_queue *q, struct str id, struct str service,
                                  const struct audit_user *user)
{
    const struct str sudo = user->uid == 0 ? str_sub(user->sudo, 0, SUDO_BYTES) : STR_NONE;
    struct record *r = append(q, NULL);
    const struct str pid =
        user->pid ? arena_printf(&r->arena, " pid %lld", (long long)user->pid) : STR("");
    struct account account;
    struct err unknown;

    if (account_local_uid((uint32_t)user->uid, &account, &unknown))
        str_fit(account.name, sizeof(account.name), STR("?"));
    set_text(r, "id", id);
    if (service.n > 0)
        set_text(r, "service", service);
    set_text(r, "user",
             arena_printf(&r->arena, "uid %lld (%s)%.*s%s%.*s", (long long)user->uid, account.name,
                          STR_ARG(pid), sudo.n ? ", sudo by " : "", STR_ARG(sudo)));
    return r;
}

static void close_record(struct audit_queue *q, struct record *r)
{
    node_set(r->row, STR("endedAtMs"), node_number(&r->arena, loop_wall_ms(q->agent->loop)));
    save(q);
    q->has_failed = false;
    task_wake(&q->task, NOTE_SEND);
}

int audit_queue_check_room(const struct audit_queue *q, struct err *err)
{
    if (q->count < RECORDS_MAX)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "%zu drains and deploys of this host are not in the audit log yet; try again "
                   "when a server has taken some of them",
                   q->count);
}

void audit_queue_add_drain(struct audit_queue *q, const char *action, struct str service,
                           struct str reason, const struct audit_user *user)
{
    char digits[STR_UINT_MAX];
    struct record *r;
    uint64_t id;

    if (q->agent->settings.standalone_dir)
        return;
    random_bytes(&id, sizeof(id));
    r = open_record(q, str_of_uint(id, digits), service, user);
    set_text(r, "action", str_from(action));
    if (reason.n > 0)
        set_text(r, "reason", reason);
    log_info("%s service=%.*s: by %.*s", action, STR_ARG(service.n ? service : STR("*")),
             STR_ARG(node_text(r->row, "user")));
    close_record(q, r);
}

void audit_queue_open(struct audit_queue *q, struct str id, struct str service,
                      const struct audit_user *user)
{
    if (q->agent->settings.standalone_dir)
        return;
    (void)open_record(q, id, service, user);
    save(q);
}

const struct node *audit_queue_close(struct audit_queue *q, struct str id, const char *result,
                                     int exit_code, const char *detail)
{
    struct record *r = find(q, id);

    if (!r || is_closed(r))
        return NULL;
    set_text(r, "result", str_from(result));
    if (exit_code != 0)
        set_text(r, "detail", arena_printf(&r->arena, "exit code %d: %s", exit_code, detail));
    close_record(q, r);
    return r->row;
}

bool audit_queue_is_pending(const struct audit_queue *q, struct str id)
{
    const struct record *r = find(q, id);

    return r && (!is_closed(r) || (!q->has_failed && r->due_ms == 0));
}

struct audit_queue *audit_queue_new(struct agent_state *a)
{
    struct audit_queue *q = MEM_NEW(struct audit_queue);

    q->agent = a;
    task_init(&q->task, a->loop, run);
    timer_init(&q->timer, &q->task, NOTE_SEND);
    audit_queue_reload(q);
    return q;
}

void audit_queue_free(struct audit_queue *q)
{
    while (q->first)
        drop(q, q->first);
    timer_stop(&q->timer);
    task_forget(&q->task);
    mem_free(q);
}
