/* Sends the user and the result of each deploy to the audit log. A record is opened when a deploy
 * begins, and closed at its first result. Closed records go to a server in order, and wait in
 * deploy-audit.json while none accepts them. One whose response is lost is sent again. A server
 * before release 0.7.0 has no such log. */
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/health/deploy_parts.h"
#include "cmd/agent/state/uplink.h"
#include "cmd/cli/command.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/account.h"
#include "mesh/os/log.h"

/* Limit (Hosts): Deploys whose audit rows wait for a server. If exceeded: The oldest is dropped,
 * and stays only in the agent's log. */
#define RECORDS_MAX 200u
#define RETRY_MS    5000
#define SUDO_BYTES  64u

enum { NOTE_SEND = 1 };

struct record {
    struct record *next; /* the later one */
    struct arena arena;
    struct node *row; /* the body of its request, which has "result" once it is closed */
};

struct deploy_audit {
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
    .if_unusable = "deploys that no server has recorded yet will be missing from the audit log",
    .if_unsaved = "a restart of the agent may keep deploys out of the audit log",
};

/* ---- the list ---- */

static struct record *find(const struct deploy *d)
{
    struct record *r = d->all->audit->first;

    while (r && !str_eq(node_text(r->row, "id"), d->id))
        r = r->next;
    return r;
}

static bool is_closed(const struct record *r)
{
    return node_text(r->row, "result").n > 0;
}

static void cancel(struct deploy_audit *all)
{
    if (all->fetch)
        fetch_cancel(all->fetch);
    all->fetch = NULL;
}

static void drop(struct deploy_audit *all, struct record *r)
{
    struct record **at = &all->first;

    if (r == all->sent)
        cancel(all);
    while (*at != r)
        at = &(*at)->next;
    *at = r->next;
    all->count--;
    arena_done(&r->arena);
    mem_free(r);
}

/* `row` is copied; with NULL, the record is empty. */
static struct record *append(struct deploy_audit *all, const struct node *row)
{
    struct record *r = MEM_NEW(struct record), **at = &all->first;

    if (all->count == RECORDS_MAX)
        drop(all, all->first);
    while (*at)
        at = &(*at)->next;
    arena_init(&r->arena);
    r->row = row ? node_copy(&r->arena, row) : node_new(&r->arena, NODE_MAP);
    all->count++;
    return *at = r;
}

static void set_text(struct record *r, const char *name, struct str text)
{
    node_set(r->row, str_from(name), node_string(&r->arena, arena_str(&r->arena, text)));
}

static void save(const struct deploy_audit *all)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, file.max_bytes);
    json_array(&w, NULL);
    for (const struct record *r = all->first; r; r = r->next)
        json_node(&w, NULL, r->row);
    json_end(&w);
    (void)state_file_save(all->agent->files, &file, &b, NULL); /* it reports a failure */
    buf_done(&b);
}

void deploy_audit_reload(struct deploy_audit *all)
{
    struct state_json saved;
    const struct node *list;

    while (all->first)
        drop(all, all->first);
    list = state_file_load(all->agent->files, &file, &saved);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (n->kind == NODE_MAP)
            (void)append(all, n);
    }
    state_json_done(&saved);
    task_wake(&all->task, NOTE_SEND);
}

/* ---- sending ---- */

/* A record that the server cannot take would hold up the later ones. */
static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct deploy_audit *all = arg;
    struct record *r = all->sent;

    assert(r && all->fetch);
    all->fetch = NULL;
    all->has_failed = err || answer->status >= 500 || answer->status == 429;
    if (all->has_failed)
        return;
    if (answer->status != 200)
        log_warn("the audit log does not take a deploy service=%.*s status=%u",
                 STR_ARG(node_text(r->row, "service")), answer->status);
    drop(all, r);
    save(all);
    task_wake(&all->task, NOTE_SEND);
}

/* The timer limits a request, and begins the next after a failure. */
static void run(struct task *t, unsigned notes)
{
    struct deploy_audit *all = CONTAINER(t, struct deploy_audit, task);
    struct uplink *u = all->agent->uplink;
    struct record *r = all->first;
    struct buf body;

    (void)notes; /* there is only one */
    if (all->fetch && all->timer.at_ms)
        return;
    all->has_failed |= all->fetch != NULL;
    cancel(all);
    while (r && !is_closed(r))
        r = r->next;
    if (!r)
        return;
    timer_in(&all->timer, RETRY_MS);
    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_write(r->row, 0, &body);
    if (uplink_is_up(u) && all->agent->is_ready)
        all->fetch =
            u->call(u, true, "POST", "/v1/agent/deploy/result", buf_str(&body), on_answer, all);
    all->sent = r;
    all->has_failed |= !all->fetch;
    buf_done(&body);
}

/* ---- interface ---- */

void deploy_audit_open(const struct deploy *d, const struct deploy_user *user, struct str sudo)
{
    struct deploy_audit *all = d->all->audit;
    struct account account;
    struct record *r;
    struct err unknown;

    if (all->agent->settings.standalone_dir)
        return;
    if (account_local_uid((uint32_t)user->uid, &account, &unknown))
        str_fit(account.name, sizeof(account.name), STR("?"));
    sudo = user->uid == 0 ? str_sub(sudo, 0, SUDO_BYTES) : STR_NONE;
    r = append(all, NULL);
    set_text(r, "id", d->id);
    set_text(r, "service", d->text);
    set_text(r, "user",
             arena_printf(&r->arena, "uid %lld (%s) pid %lld%s%.*s", (long long)user->uid,
                          account.name, (long long)user->pid, sudo.n ? ", sudo by " : "",
                          STR_ARG(sudo)));
    save(all);
}

static const char *result_of(const struct deploy *d)
{
    if (d->state.exit_code == EXIT_DONE)
        return d->has_command_ended ? "ok" : "interrupted";
    if (d->state.exit_code >= EXIT_COMMAND_FAILED)
        return "failed";
    return d->command_ms || d->has_command_ended ? "replaced" : "not run";
}

void deploy_audit_close(const struct deploy *d)
{
    struct deploy_audit *all = d->all->audit;
    struct record *r = find(d);

    if (!r || is_closed(r))
        return;
    set_text(r, "result", str_from(result_of(d)));
    if (d->state.exit_code != EXIT_DONE)
        set_text(r, "detail",
                 arena_printf(&r->arena, "exit code %d: %s", d->state.exit_code, d->detail));
    node_set(r->row, STR("endedAtMs"), node_number(&r->arena, loop_wall_ms(all->agent->loop)));
    log_info("deploy has ended service=%.*s result=%s: by %.*s", STR_ARG(d->text), result_of(d),
             STR_ARG(node_text(r->row, "user")));
    save(all);
    all->has_failed = false;
    task_wake(&all->task, NOTE_SEND);
}

bool deploy_audit_is_pending(const struct deploy *d)
{
    const struct record *r = find(d);

    return r && (!is_closed(r) || !d->all->audit->has_failed);
}

struct deploy_audit *deploy_audit_new(struct agent_state *a)
{
    struct deploy_audit *all = MEM_NEW(struct deploy_audit);

    all->agent = a;
    task_init(&all->task, a->loop, run);
    timer_init(&all->timer, &all->task, NOTE_SEND);
    return all;
}

void deploy_audit_free(struct deploy_audit *all)
{
    while (all->first)
        drop(all, all->first);
    timer_stop(&all->timer);
    task_forget(&all->task);
    mem_free(all);
}
