#include "cmd/server/certs/authority_row.h"

#include "cmd/server/certs/key_row.h"
#include "cmd/server/state/module.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "store/store.h"

#define KEPT_DIR SERVER_CA ".before-3" /* the files of store format 2 */
#define RETRY_MS 2000

static const struct key_row ca_row = {.name = AUTHORITY_ROW,
                                      .waiting_file = "ca.waiting",
                                      .route = "authority.store",
                                      .object = "certificate authority",
                                      .command = "weft ca status",
                                      .protect = ca_protect_record};

struct authority_follower {
    struct server_state *server;
    void (*on_change)(void *arg);
    void *arg;
    struct key_row_follower *row;
    struct task task;
    struct timer timer;
    struct problem *unreadable, *folder_failure;
};

/* ---- the row ---- */

int authority_row_read(struct store *s, const char *ca_dir, struct buf *record, struct err *err)
{
    if (s && key_row_read(&ca_row, s, record, err))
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

int authority_row_write(struct store *s, struct str before, struct str record,
                        const struct ledger_audit *audit, struct err *err)
{
    return key_row_write(&ca_row, s, before, record, audit, err);
}

/* ---- a server that starts, or is stopped ---- */

/* The row is written only if the folder's parts fit each other. */
static int migrate(struct store *s, const char *state_dir, struct arena *a, struct err *err)
{
    const char *dir = server_path(a, state_dir, SERVER_CA),
               *kept = server_path(a, state_dir, KEPT_DIR);
    struct ca *ca = NULL;
    struct secret record;
    int rc;

    if (!ca_can_import(dir))
        return 0;
    secret_init(&record, CA_RECORD_MAX);
    rc = key_row_read(&ca_row, s, &record.buf, err);
    if (rc == 0 && record.buf.n == 0) {
        if (ca_import(dir, &record.buf, err) == 0)
            ca = ca_look(dir, secret_str(&record), STR_NONE, err);
        rc = ca ? authority_row_write(s, STR_NONE, secret_str(&record), NULL, err) : -1;
    }
    ca_close(ca);
    secret_done(&record);
    if (rc || ca_import_finish(dir, kept, err))
        return err_wrap(err, "moving %s to the database", dir);
    log_info("the certificate authority is in the database; its former files are in %s", kept);
    return 0;
}

static int protect_row(const struct key_row *row, struct store *s, const char *state_dir,
                       struct str from, struct str to, size_t *changed, struct err *err)
{
    struct secret value;
    int rc;

    secret_init(&value, CA_RECORD_MAX);
    rc = key_row_read(row, s, &value.buf, err) ||
         key_row_protect(row, s, state_dir, secret_str(&value), from, to, changed, err);
    secret_done(&value);
    return rc;
}

static int protect_rows(struct store *s, const char *state_dir, struct str from, struct str to,
                        size_t *changed, struct arena *a, struct err *err)
{
    struct secret authority;
    int rc;

    secret_init(&authority, CA_RECORD_MAX);
    rc = authority_row_read(s, server_path(a, state_dir, SERVER_CA), &authority.buf, err);
    for (const struct server_module *const *m = server_modules; rc == 0 && *m; m++) {
        if ((*m)->key_row)
            rc = protect_row((*m)->key_row, s, state_dir, from, to, changed, err);
    }
    if (rc == 0)
        rc = key_row_protect(&ca_row, s, state_dir, secret_str(&authority), from, to, changed, err);
    secret_done(&authority);
    return rc ? -1 : 0;
}

int authority_row_protect(struct store *s, const char *state_dir, struct str from, struct str to,
                          struct ca_protected *done, struct err *err)
{
    struct arena a;
    int rc = 0;

    arena_init(&a);
    if (migrate(s, state_dir, &a, err) ||
        protect_rows(s, state_dir, from, to, &done->changed, &a, err) ||
        ca_protect_folder(server_path(&a, state_dir, SERVER_CA), from, to, done, err) ||
        ca_protect_folder(server_path(&a, state_dir, KEPT_DIR), from, to, done, err))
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
    struct secret row;

    arena_init(&a);
    secret_init(&row, CA_RECORD_MAX);
    dir = server_path(&a, state_dir, SERVER_CA);
    if (migrate(s, state_dir, &a, err) == 0 && authority_row_read(s, dir, &row.buf, err) == 0) {
        struct str record = secret_str(&row);

        if (key_row_latest(&ca_row, state_dir, &a, &record, err) == 0)
            ca = ca_open(dir, record, passphrase, err);
    }
    secret_done(&row);
    arena_done(&a);
    return ca;
}

/* ---- a running server ---- */

struct peer_call *authority_hand_in(struct server_state *s, struct str record,
                                    const struct ledger_audit *audit, peer_done_fn *done, void *arg)
{
    return key_row_hand_in(&ca_row, s, ca_record(s->ca), record, audit, done, arg);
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

static void retry_folder(struct task *t, unsigned notes)
{
    (void)notes; /* there is one timer */
    write_folder(CONTAINER(t, struct authority_follower, task));
}

static void load(void *arg, struct str record)
{
    struct authority_follower *f = arg;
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

struct authority_follower *authority_follower_new(struct server_state *s, void (*on_change)(void *),
                                                  void *arg, struct err *err)
{
    struct authority_follower *f = MEM_NEW(struct authority_follower);
    struct ca_view v;

    f->server = s;
    f->on_change = on_change;
    f->arg = arg;
    task_init(&f->task, s->loop, retry_folder);
    timer_init(&f->timer, &f->task, 1);
    f->row = key_row_follower_new(&ca_row, s, load, f, err);
    if (!f->row) {
        authority_follower_free(f);
        return NULL;
    }
    ca_view(s->ca, &v);
    if (v.offline_ms)
        key_row_erase_past(f->row);
    write_folder(f);
    return f;
}

void authority_follower_free(struct authority_follower *f)
{
    if (!f)
        return;
    key_row_follower_free(f->row);
    timer_stop(&f->timer);
    task_forget(&f->task);
    problem_clear(&f->unreadable);
    problem_clear(&f->folder_failure);
    mem_free(f);
}
