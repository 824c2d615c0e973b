#include "cmd/modules/workload/server/jwt_signer.h"

#include <assert.h>

#include "cmd/modules/workload/common/service_jwt.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/session/session.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/os/log.h"
#include "mesh/os/offload.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "pki/key_lock.h"
#include "store/records/ledger.h"

#define RETRY_MS 10000

enum { NOTE_CREATE = 1, NOTE_ANNOUNCE = 2 };

const struct key_row jwt_keys_row = {.name = JWT_KEYS_ROW,
                                     .waiting_file = "jwt.waiting",
                                     .route = "jwt-keys.store",
                                     .object = "key set for JWTs",
                                     .command = "weft ca jwks",
                                     .protect = jwt_keys_protect};

struct jwt_signer {
    struct server_state *server;
    struct key_row_follower *follower;
    struct session_handler handler;
    struct task task;
    struct timer create_timer, announce_timer;
    struct jwt_change *change; /* NULL: none is under way */
    struct arena arena;        /* of `record` and `keys` */
    struct str record;         /* empty: there is no row */
    struct jwt_keys keys;
    struct key *key; /* the signing one; NULL if there is none that this server can decrypt */
    struct problem *problem;
};

struct jwt_change {
    struct jwt_signer *signer;
    struct arena arena;
    struct ledger_audit audit;
    void (*done)(void *arg, const struct err *err);
    void *arg;
    struct offload *work;   /* while the record is made */
    struct peer_call *call; /* while it is stored */
};

/* What the thread of a change works on. */
struct job_data {
    jwt_keys_change_fn *change;
    struct secret before, passphrase, record;
    int64_t now_ms;
    struct err err;
    int rc;
};

/* ---- agents ---- */

static void send_keys(void *arg, struct session *x)
{
    const struct jwt_signer *j = arg;
    struct json_writer w;
    struct buf b;

    if (j->keys.count == 0)
        return;
    buf_init(&b, JWT_KEYS_RECORD_MAX);
    w = message_begin(&b, MESSAGE_JWT_KEYS);
    json_str_if(&w, "issuer", str_from(j->server->settings.service_jwt_issuer));
    jwt_keys_write_public(&j->keys, loop_wall_ms(j->server->loop), &w);
    json_end(&w);
    session_send(x, &b);
}

/* Send the keys to all agents now, and again when the next former key leaves the list. */
static void announce(struct jwt_signer *j)
{
    const int64_t now_ms = loop_wall_ms(j->server->loop);
    int64_t next_ms = INT64_MAX;

    for (struct session *x = session_each(j->server, NULL); x; x = session_each(j->server, x))
        send_keys(j, x);
    for (size_t i = 0; i < j->keys.count; i++) {
        int64_t until_ms = jwt_key_until_ms(&j->keys.items[i]);

        if (until_ms > now_ms)
            next_ms = MIN(next_ms, until_ms);
    }
    if (next_ms != INT64_MAX)
        timer_in(&j->announce_timer, next_ms - now_ms);
}

/* ---- the row ---- */

static void forget_record(struct jwt_signer *j)
{
    jwt_keys_wipe(&j->keys);
    key_wipe((char *)(uintptr_t)j->record.p, j->record.n);
    arena_done(&j->arena);
}

/* Put the signing key of `keys` into use. A key that has only got another passphrase stays. */
static int unlock(struct jwt_signer *j, const struct jwt_keys *keys, struct err *err)
{
    const struct jwt_key *had = jwt_keys_find(&j->keys, JWT_KEY_SIGNING);
    const struct jwt_key *signing = jwt_keys_find(keys, JWT_KEY_SIGNING);

    if (j->key && had && signing && str_eq(had->id, signing->id))
        return 0;
    j->key = key_free(j->key);
    if (!signing)
        return 0;
    j->key = key_unlock(signing->pem, ca_passphrase(j->server->ca), err);
    return j->key ? 0 : -1;
}

static void load(void *arg, struct str record)
{
    struct jwt_signer *j = arg;
    struct jwt_keys keys = {0};
    struct arena a;
    struct err err;

    arena_init(&a);
    problem_clear(&j->problem);
    if (jwt_keys_decode(record, &a, &keys, &err)) {
        j->key = key_free(j->key);
        problem_raise(&j->problem, PROBLEM_JWT_KEY_UNUSABLE, "%s cannot read the keys for JWTs: %s",
                      j->server->name, err.text);
    } else if (unlock(j, &keys, &err)) {
        log_error("this server signs no JWTs: %s", err.text);
        problem_raise(&j->problem, PROBLEM_JWT_KEY_UNUSABLE,
                      "%s signs no JWTs: %s; repeat the last weft ca passphrase with this "
                      "release, or replace the key with weft ca jwks --new-key",
                      j->server->name, err.text);
    }
    forget_record(j);
    j->record = arena_str(&a, record);
    j->arena = a;
    j->keys = keys;
    task_wake(&j->task, NOTE_ANNOUNCE);
}

static int load_latest(struct jwt_signer *j, struct err *err)
{
    const struct server_state *s = j->server;
    struct secret stored;
    struct str record;
    struct arena a;
    int rc;

    arena_init(&a);
    secret_init(&stored, JWT_KEYS_RECORD_MAX);
    rc = key_row_read(&jwt_keys_row, s->store, &stored.buf, err);
    record = secret_str(&stored);
    if (rc == 0)
        rc = key_row_latest(&jwt_keys_row, s->settings.state_dir, &a, &record, err);
    if (rc == 0)
        load(j, record);
    secret_done(&stored);
    arena_done(&a);
    return rc;
}

/* ---- changes ---- */

static void make_record(void *data)
{
    struct job_data *d = data;
    struct jwt_keys keys = {0};
    struct arena a;

    arena_init(&a);
    d->rc = jwt_keys_decode(secret_str(&d->before), &a, &keys, &d->err);
    if (d->rc == 0)
        d->rc = d->change(&keys, secret_str(&d->passphrase), d->now_ms, &d->record.buf, &d->err);
    jwt_keys_wipe(&keys);
    arena_done(&a);
}

static void release_job(void *data)
{
    struct job_data *d = data;

    secret_done(&d->before);
    secret_done(&d->passphrase);
    secret_done(&d->record);
    mem_free(d);
}

void jwt_change_cancel(struct jwt_change *c)
{
    if (!c)
        return;
    offload_cancel(c->work);
    peers_cancel(c->call);
    c->signer->change = NULL;
    arena_done(&c->arena);
    mem_free(c);
}

static void finish(struct jwt_change *c, const struct err *err)
{
    const struct jwt_change ended = *c;

    jwt_change_cancel(c);
    ended.done(ended.arg, err);
}

static void on_stored(void *arg, const struct peer_answer *answer)
{
    struct jwt_change *c = arg;

    c->call = NULL;
    finish(c, answer->err);
}

static void on_made(void *owner, void *data, const struct err *failure)
{
    struct jwt_change *c = owner;
    const struct job_data *d = data;

    c->work = NULL;
    if (failure)
        finish(c, failure);
    else if (d->rc)
        finish(c, &d->err);
    else
        c->call = key_row_hand_in(&jwt_keys_row, c->signer->server, secret_str(&d->before),
                                  secret_str(&d->record), &c->audit, on_stored, c);
}

static struct offload *start_job(struct jwt_change *c, jwt_keys_change_fn *change)
{
    const struct server_state *s = c->signer->server;
    struct job_data *d = MEM_NEW(struct job_data);
    const struct offload_job job = {.subject = STR("the keys for JWTs"),
                                    .data = d,
                                    .work = make_record,
                                    .release = release_job};

    d->change = change;
    d->now_ms = loop_wall_ms(s->loop);
    secret_init(&d->before, JWT_KEYS_RECORD_MAX);
    secret_init(&d->passphrase, CA_PASSPHRASE_MAX);
    secret_init(&d->record, JWT_KEYS_RECORD_MAX);
    buf_add(&d->before.buf, c->signer->record);
    buf_add(&d->passphrase.buf, ca_passphrase(s->ca));
    return offload_start(s->loop, &job, 0, on_made, c);
}

static void on_created(void *arg, const struct err *err);

struct jwt_change *jwt_signer_change(struct jwt_signer *j, jwt_keys_change_fn *change,
                                     const struct ledger_audit *audit,
                                     void (*done)(void *arg, const struct err *err), void *arg,
                                     struct err *err)
{
    struct jwt_change *c;

    /* This server may still be making a first key, although another has stored one. */
    if (j->change && j->change->done == on_created && j->record.n)
        jwt_change_cancel(j->change);
    if (j->change) {
        (void)err_set(err, ERR_CONFLICT, "the keys for JWTs are being changed: try again");
        return NULL;
    }
    c = j->change = MEM_NEW(struct jwt_change);
    c->signer = j;
    c->done = done;
    c->arg = arg;
    arena_init(&c->arena);
    c->audit = (struct ledger_audit){.actor = arena_str(&c->arena, audit->actor),
                                     .source = arena_str(&c->arena, audit->source),
                                     .action = arena_str(&c->arena, audit->action)};
    c->work = start_job(c, change);
    return c;
}

/* ---- the first key ---- */

static void fail_to_create(struct jwt_signer *j, const struct err *err)
{
    log_warn("the key for JWTs is not stored yet: %s", err->text);
    problem_raise(&j->problem, PROBLEM_JWT_KEY_UNUSABLE,
                  "%s cannot store a key for JWTs: %s; see weft server list, and upgrade all "
                  "servers",
                  j->server->name, err->text);
    timer_in(&j->create_timer, RETRY_MS);
}

static void on_created(void *arg, const struct err *err)
{
    struct jwt_signer *j = arg;

    if (err && j->record.n == 0) /* else another server was first */
        fail_to_create(j, err);
}

static void create(struct jwt_signer *j)
{
    const struct ledger_audit audit = {
        .actor = STR("server"), .source = STR("local"), .action = STR("jwks.create")};
    struct err err;

    if (j->record.n == 0 && !jwt_signer_change(j, jwt_keys_add, &audit, on_created, j, &err))
        fail_to_create(j, &err);
}

static void run(struct task *t, unsigned notes)
{
    struct jwt_signer *j = CONTAINER(t, struct jwt_signer, task);

    if (notes & NOTE_CREATE)
        create(j);
    if (notes & NOTE_ANNOUNCE)
        announce(j);
}

/* ---- interface ---- */

void *jwt_signer_new(struct api *api, struct err *err)
{
    struct server_state *s = api->server;
    struct jwt_signer *j = MEM_NEW(struct jwt_signer);

    j->server = s;
    arena_init(&j->arena);
    task_init(&j->task, s->loop, run);
    timer_init(&j->create_timer, &j->task, NOTE_CREATE);
    timer_init(&j->announce_timer, &j->task, NOTE_ANNOUNCE);
    j->handler = (struct session_handler){.on_welcome = send_keys, .arg = j};
    sessions_add_handler(s, &j->handler);
    j->follower = key_row_follower_new(&jwt_keys_row, s, load, j, err);
    if (!j->follower || load_latest(j, err)) {
        jwt_signer_free(j);
        return NULL;
    }
    if (s->settings.service_jwt_issuer)
        task_wake(&j->task, NOTE_CREATE);
    return j;
}

void jwt_signer_free(void *state)
{
    struct jwt_signer *j = state;

    key_row_follower_free(j->follower);
    list_remove(&j->handler.link);
    jwt_change_cancel(j->change);
    timer_stop(&j->create_timer);
    timer_stop(&j->announce_timer);
    task_forget(&j->task);
    problem_clear(&j->problem);
    key_free(j->key);
    forget_record(j);
    mem_free(j);
}

const struct jwt_keys *jwt_signer_keys(const struct jwt_signer *j)
{
    return &j->keys;
}

int jwt_signer_check(const struct jwt_signer *j, struct err *err)
{
    const struct server_state *s = j->server;

    if (!s->settings.service_jwt_issuer)
        return err_set(err, ERR_CONFLICT,
                       "the server %s signs no JWTs: set service_jwt_issuer in its server.ini, and "
                       "restart it",
                       s->name);
    if (!j->key)
        return err_set(err, ERR_IO, "the server %s has no usable key for JWTs: see weft status",
                       s->name);
    return 0;
}

int jwt_signer_sign(const struct jwt_signer *j, const struct service_jwt *claims, struct buf *out,
                    struct err *err)
{
    const struct jwt_key *signing = jwt_keys_find(&j->keys, JWT_KEY_SIGNING);

    assert(j->key && signing);
    return service_jwt_sign(claims, j->key, signing->id, out, err);
}

/* ---- a restore ---- */

/* Are the keys of `old` to replace `own`? Not if the restored server could not decrypt them, unless
 * it has no others: a backup is the remedy for a lost passphrase. */
static bool supersedes(struct str old, struct str own, bool has_same_passphrase)
{
    struct jwt_keys theirs = {0}, ours = {0};
    const struct jwt_key *signing;
    struct err unreadable;
    struct arena a;
    bool does;

    arena_init(&a);
    does = jwt_keys_decode(old, &a, &theirs, &unreadable) == 0 &&
           jwt_keys_decode(own, &a, &ours, &unreadable) == 0 && theirs.changed_ms > ours.changed_ms;
    signing = jwt_keys_find(&theirs, JWT_KEY_SIGNING);
    if (signing && own.n && key_is_locked(signing->pem) && !has_same_passphrase)
        does = false;
    jwt_keys_wipe(&theirs);
    jwt_keys_wipe(&ours);
    arena_done(&a);
    return does;
}

int jwt_keys_carry_over(struct store *s, struct store *old, bool has_same_passphrase,
                        struct err *err)
{
    struct secret theirs, own;
    struct err lost;
    int rc;

    secret_init(&own, JWT_KEYS_RECORD_MAX);
    secret_init(&theirs, JWT_KEYS_RECORD_MAX);
    rc = key_row_read(&jwt_keys_row, s, &own.buf, err);
    if (rc == 0 && key_row_read(&jwt_keys_row, old, &theirs.buf, &lost) == 0 &&
        supersedes(secret_str(&theirs), secret_str(&own), has_same_passphrase))
        rc = key_row_write(&jwt_keys_row, s, secret_str(&own), secret_str(&theirs), NULL, err);
    secret_done(&own);
    secret_done(&theirs);
    return rc;
}
