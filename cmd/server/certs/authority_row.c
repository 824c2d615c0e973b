#include "cmd/server/certs/authority_row.h"

#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "pki/cacerts.h"
#include "store/records/ledger.h"
#include "store/records/row.h"

#define KEPT_DIR     SERVER_CA ".before-3" /* the files of store format 2 */
#define WAITING_FILE "ca.waiting"          /* a proposal for the writer */
#define ROUTE        "authority.store"
#define RETRY_MS     2000

struct authority_follower {
    struct server_state *server;
    void (*on_change)(void *arg);
    void *arg;
    struct store_watch *watch;
    struct peer_route route;
    struct task task;
    struct timer timer;
    struct peer_call *call;
    int64_t replaced_seq; /* the store's log has former keys up to here; 0: it has none */
    struct problem *unreadable, *folder_failure;
};

/* ---- the row ---- */

static int read_row(struct store *s, struct buf *record, struct err *err)
{
    struct store_kv kv;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = store_get(s, STR(AUTHORITY_ROW), &a, &kv, err);
    if (rc == 0 && kv.mod_seq) {
        buf_add(record, kv.value);
        key_wipe((char *)(uintptr_t)kv.value.p, kv.value.n);
    }
    arena_done(&a);
    return rc;
}

int authority_row_read(struct store *s, const char *ca_dir, struct buf *record, struct err *err)
{
    if (s && read_row(s, record, err))
        return -1;
    if (record->n)
        return 0;
    if (ca_can_import(ca_dir))
        return ca_import(ca_dir, record, err);
    return err_set(err, ERR_MISSING,
                   "the database has no certificate authority, and %s/issuer.key is missing: "
                   "restore a backup",
                   ca_dir);
}

static int refuse_outdated(struct err *err)
{
    return err_set(err, ERR_CONFLICT,
                   "the certificate authority was changed in the meantime: see weft ca status, and "
                   "try again");
}

int authority_row_write(struct store *s, struct str before, struct str record,
                        const struct ledger_audit *audit, struct err *err)
{
    struct store_result result;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    if (before.n)
        store_txn_if_value(&t, STR(AUTHORITY_ROW), before);
    else
        store_txn_if(&t, STORE_ABSENT, STR(AUTHORITY_ROW));
    if (!str_eq(before, record))
        store_txn_put(&t, STR(AUTHORITY_ROW), record);
    rc = audit && ledger_audit_add(s, &t, audit, err) ? -1 : store_commit(s, &t, &result, err);
    store_txn_done(&t);
    return rc == 0 && !result.succeeded ? refuse_outdated(err) : rc;
}

/* ---- proposals: a record, the hash of the one that it replaces, and who asks ---- */

static void write_proposal(struct str before, struct str record, const struct ledger_audit *audit,
                           struct buf *out)
{
    struct json_writer w = json_writer(out);
    uint8_t hash[HASH_BYTES];

    hash_sha256(before, hash);
    json_object(&w, NULL);
    json_hex(&w, "before", hash, sizeof(hash));
    json_str(&w, "record", record);
    json_str(&w, "actor", audit->actor);
    json_str(&w, "source", audit->source);
    json_str(&w, "action", audit->action);
    json_end(&w);
}

static bool replaces(const struct node *proposal, struct str row)
{
    uint8_t hash[HASH_BYTES], before[HASH_BYTES];

    hash_sha256(row, hash);
    return hex_decode(node_text(proposal, "before"), before, sizeof(before)) &&
           hash_eq(hash, before) && node_text(proposal, "record").n;
}

/* *text is that of the file, and *record is replaced, if the proposal still applies to `row`.
 * Otherwise the file is removed. */
static int read_waiting(const char *state_dir, struct str row, struct arena *a, struct str *text,
                        struct str *record, struct err *err)
{
    const char *path = server_path(a, state_dir, WAITING_FILE);
    struct node *proposal;
    struct err damaged;
    struct buf b;
    int rc;

    *text = STR_NONE;
    if (file_is_absent(path))
        return 0;
    buf_init(&b, 2 * (size_t)CA_RECORD_MAX);
    rc = file_read(path, &b, err);
    if (rc == 0) {
        *text = arena_str(a, buf_str(&b));
        if (json_read(*text, a, &proposal, &damaged) == 0 && replaces(proposal, row)) {
            *record = node_text(proposal, "record");
        } else {
            *text = STR_NONE;
            (void)unlink(path);
        }
    }
    cacerts_wipe(&b);
    return rc;
}

static int write_waiting(const char *state_dir, struct str row, struct str record, struct arena *a,
                         struct err *err)
{
    const struct ledger_audit audit = {
        .actor = STR("server"), .source = STR("local"), .action = STR("authority.passphrase")};
    struct buf b;
    int rc;

    buf_init(&b, 2 * (size_t)CA_RECORD_MAX);
    write_proposal(row, record, &audit, &b);
    rc = file_write(server_path(a, state_dir, WAITING_FILE), buf_str(&b), 0600, err);
    cacerts_wipe(&b);
    return rc;
}

/* ---- a server that starts, or is stopped ---- */

/* The row is written only if the folder's parts fit each other. */
static int migrate(struct store *s, const char *state_dir, struct arena *a, struct err *err)
{
    const char *dir = server_path(a, state_dir, SERVER_CA),
               *kept = server_path(a, state_dir, KEPT_DIR);
    struct ca *ca = NULL;
    struct buf record;
    int rc;

    if (!ca_can_import(dir))
        return 0;
    buf_init(&record, CA_RECORD_MAX);
    rc = read_row(s, &record, err);
    if (rc == 0 && record.n == 0) {
        if (ca_import(dir, &record, err) == 0)
            ca = ca_look(dir, buf_str(&record), STR_NONE, err);
        rc = ca ? authority_row_write(s, STR_NONE, buf_str(&record), NULL, err) : -1;
    }
    ca_close(ca);
    cacerts_wipe(&record);
    if (rc || ca_import_finish(dir, kept, err))
        return err_wrap(err, "moving %s to the database", dir);
    log_info("the certificate authority is in the database; its former files are in %s", kept);
    return 0;
}

static int protect_row(struct store *s, const char *state_dir, struct str from, struct str to,
                       size_t *changed, struct arena *a, struct err *err)
{
    struct buf row, record;
    struct str latest;
    int rc;

    buf_init(&row, CA_RECORD_MAX);
    buf_init(&record, CA_RECORD_MAX);
    rc = authority_row_read(s, server_path(a, state_dir, SERVER_CA), &row, err);
    latest = buf_str(&row);
    if (rc == 0)
        rc = read_waiting(state_dir, buf_str(&row), a, &(struct str){0}, &latest, err);
    if (rc == 0)
        rc = ca_protect_record(latest, from, to, &record, changed, err);
    if (rc == 0 && *changed && store_is_shared(s))
        rc = write_waiting(state_dir, buf_str(&row), buf_str(&record), a, err);
    else if (rc == 0 && *changed) /* the store's log has the keys as they were */
        rc = authority_row_write(s, buf_str(&row), buf_str(&record), NULL, err)
                 ? -1
                 : store_compact(s, store_seq(s), err);
    cacerts_wipe(&row);
    cacerts_wipe(&record);
    return rc;
}

int authority_row_protect(struct store *s, const char *state_dir, struct str from, struct str to,
                          size_t *changed, struct err *err)
{
    struct arena a;
    int rc = 0;

    arena_init(&a);
    *changed = 0;
    if (migrate(s, state_dir, &a, err) || protect_row(s, state_dir, from, to, changed, &a, err) ||
        ca_protect_folder(server_path(&a, state_dir, SERVER_CA), from, to, changed, err) ||
        ca_protect_folder(server_path(&a, state_dir, KEPT_DIR), from, to, changed, err))
        rc = -1;
    arena_done(&a);
    return rc;
}

struct ca *authority_row_open(struct store *s, const char *state_dir, struct str passphrase,
                              struct err *err)
{
    struct ca *ca = NULL;
    const char *dir;
    struct arena a;
    struct buf row;

    arena_init(&a);
    buf_init(&row, CA_RECORD_MAX);
    dir = server_path(&a, state_dir, SERVER_CA);
    if (migrate(s, state_dir, &a, err) == 0 && authority_row_read(s, dir, &row, err) == 0) {
        struct str record = buf_str(&row);

        if (read_waiting(state_dir, buf_str(&row), &a, &(struct str){0}, &record, err) == 0)
            ca = ca_open(dir, record, passphrase, err);
    }
    cacerts_wipe(&row);
    arena_done(&a);
    return ca;
}

/* ---- a running server ---- */

static void store_proposal(struct peer_request *r)
{
    struct server_state *s = ((struct authority_follower *)r->owner)->server;
    struct node *proposal;
    struct arena a;
    struct buf row;
    struct err err;
    int rc = -1;

    arena_init(&a);
    buf_init(&row, CA_RECORD_MAX);
    if (json_read(r->body, &a, &proposal, &err) == 0 && read_row(s->store, &row, &err) == 0) {
        const struct ledger_audit audit = {.now_ms = loop_wall_ms(s->loop),
                                           .actor = node_text(proposal, "actor"),
                                           .source = node_text(proposal, "source"),
                                           .action = node_text(proposal, "action"),
                                           .object = STR("certificate authority")};

        rc = replaces(proposal, buf_str(&row))
                 ? authority_row_write(s->store, buf_str(&row), node_text(proposal, "record"),
                                       &audit, &err)
                 : refuse_outdated(&err);
    }
    if (rc)
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
    cacerts_wipe(&row);
    arena_done(&a);
}

static struct peer_call *propose(struct server_state *s, struct str proposal, peer_done_fn *done,
                                 void *arg)
{
    const struct peer_question q = {.route = ROUTE, .body = proposal, .follows = true};

    return peers_call_writer(s->peers, &q, done, arg);
}

struct peer_call *authority_hand_in(struct server_state *s, struct str record,
                                    const struct ledger_audit *audit, peer_done_fn *done, void *arg)
{
    struct peer_call *call;
    struct buf b;

    buf_init(&b, 2 * (size_t)CA_RECORD_MAX);
    write_proposal(ca_record(s->ca), record, audit, &b);
    call = propose(s, buf_str(&b), done, arg);
    cacerts_wipe(&b);
    return call;
}

static void on_proposed(void *arg, const struct peer_answer *answer)
{
    struct authority_follower *f = arg;

    f->call = NULL;
    if (answer->err)
        log_warn("the new passphrase of the authority is not stored yet: %s", answer->err->text);
    else
        log_info("the keys of the authority are stored with their new passphrase");
    timer_in(&f->timer, answer->err ? RETRY_MS : 0);
}

static void write_folder(struct authority_follower *f)
{
    struct err err;

    if (ca_write_folder(f->server->ca, &err) == 0) {
        problem_clear(&f->folder_failure);
        return;
    }
    problem_raise(&f->folder_failure, PROBLEM_AUTHORITY_FILES_OUTDATED,
                  "the files of the certificate authority on %s are out of date: %s; check its "
                  "disk",
                  f->server->name, err.text);
    timer_in(&f->timer, RETRY_MS);
}

/* What the start or a change has left to do. */
static void catch_up(struct task *t, unsigned notes)
{
    struct authority_follower *f = CONTAINER(t, struct authority_follower, task);
    struct server_state *s = f->server;
    struct str proposal = STR_NONE, record;
    struct arena a;
    struct buf row;
    struct err err;

    (void)notes;
    write_folder(f);
    if (f->replaced_seq && store_erase_past(s->store, f->replaced_seq, &err)) {
        log_debug("former keys of the authority stay in the database for now: %s", err.text);
        timer_in(&f->timer, RETRY_MS);
    } else {
        f->replaced_seq = 0;
    }
    arena_init(&a);
    buf_init(&row, CA_RECORD_MAX);
    if (read_row(s->store, &row, &err) ||
        read_waiting(s->settings.state_dir, buf_str(&row), &a, &proposal, &record, &err))
        timer_in(&f->timer, RETRY_MS);
    if (proposal.n && !f->call)
        f->call = propose(s, proposal, on_proposed, f);
    cacerts_wipe(&row);
    arena_done(&a);
}

static void load(struct authority_follower *f, struct str record)
{
    struct server_state *s = f->server;
    struct err err;

    if (!str_eq(record, ca_record(s->ca)) && ca_load(s->ca, record, &err)) {
        log_error("the previous state of the authority stays in use: %s", err.text);
        problem_raise(&f->unreadable, PROBLEM_AUTHORITY_UNREADABLE,
                      "%s cannot use the changed certificate authority: %s; give it the passphrase "
                      "of the other servers, and restart it",
                      s->name, err.text);
        return;
    }
    problem_clear(&f->unreadable);
    write_folder(f);
    f->on_change(f->arg);
}

static void on_events(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct authority_follower *f = arg;

    for (size_t i = 0; i < count; i++) {
        if (!str_eq(events[i].key, STR(AUTHORITY_ROW)))
            continue;
        load(f, events[i].value);
        f->replaced_seq = seq;
        timer_in(&f->timer, 0);
    }
}

struct authority_follower *authority_follower_new(struct server_state *s, void (*on_change)(void *),
                                                  void *arg, struct err *err)
{
    struct authority_follower *f = MEM_NEW(struct authority_follower);
    struct ca_view v;

    ca_view(s->ca, &v);
    if (v.offline_ms) /* the server may have stopped before the key was erased */
        f->replaced_seq = store_seq(s->store);
    f->server = s;
    f->on_change = on_change;
    f->arg = arg;
    f->route =
        (struct peer_route){.name = ROUTE, .run = store_proposal, .owner = f, .needs_writer = true};
    peers_add_route(s->peers, &f->route);
    task_init(&f->task, s->loop, catch_up);
    timer_init(&f->timer, &f->task, 1);
    f->watch = store_watch_open(s->store, STR(AUTHORITY_ROW), 0, on_events, f, err);
    if (!f->watch) {
        authority_follower_free(f);
        return NULL;
    }
    write_folder(f);
    timer_in(&f->timer, 0);
    return f;
}

void authority_follower_free(struct authority_follower *f)
{
    if (!f)
        return;
    store_watch_close(f->watch);
    peers_cancel(f->call);
    peers_remove_route(&f->route);
    timer_stop(&f->timer);
    task_forget(&f->task);
    problem_clear(&f->unreadable);
    problem_clear(&f->folder_failure);
    mem_free(f);
}
