#include "cmd/server/certs/key_row.h"

#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "pki/ca.h"
#include "store/records/ledger.h"
#include "store/records/row.h"

#define VALUE_BYTES    CA_RECORD_MAX
#define PROPOSAL_BYTES (2 * (size_t)VALUE_BYTES)
#define RETRY_MS       2000

struct key_row_follower {
    const struct key_row *row;
    struct server_state *server;
    void (*on_value)(void *arg, struct str value);
    void *arg;
    struct store_watch *watch;
    struct peer_route route;
    struct task task;
    struct timer timer;
    struct peer_call *call;
    int64_t replaced_seq; /* the store's log has former keys up to here; 0: it has none */
};

/* ---- the row ---- */

int key_row_read(const struct key_row *row, struct store *s, struct buf *value, struct err *err)
{
    struct store_kv kv;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = store_get(s, str_from(row->name), &a, &kv, err);
    if (rc == 0 && kv.mod_seq) {
        buf_add(value, kv.value);
        key_wipe((char *)(uintptr_t)kv.value.p, kv.value.n);
    }
    arena_done(&a);
    return rc;
}

static int refuse_outdated(const struct key_row *row, struct err *err)
{
    return err_set(err, ERR_CONFLICT, "the %s was changed in the meantime: see %s, and try again",
                   row->object, row->command);
}

int key_row_write(const struct key_row *row, struct store *s, struct str before, struct str value,
                  const struct ledger_audit *audit, struct err *err)
{
    const struct str name = str_from(row->name);
    struct store_result result;
    struct store_txn t;
    int rc;

    store_txn_init(&t);
    if (before.n)
        store_txn_if_value(&t, name, before);
    else
        store_txn_if(&t, STORE_ABSENT, name);
    if (!str_eq(before, value))
        store_txn_put(&t, name, value);
    rc = audit && ledger_audit_add(s, &t, audit, err) ? -1 : store_commit(s, &t, &result, err);
    store_txn_done(&t);
    return rc == 0 && !result.succeeded ? refuse_outdated(row, err) : rc;
}

/* ---- proposals: a value, the hash of the one that it replaces, and who asks ---- */

static void write_proposal(struct str before, struct str value, const struct ledger_audit *audit,
                           struct buf *out)
{
    struct json_writer w = json_writer(out);
    uint8_t hash[HASH_BYTES];

    hash_sha256(before, hash);
    json_object(&w, NULL);
    json_hex(&w, "before", hash, sizeof(hash));
    json_str(&w, "record", value);
    json_str(&w, "actor", audit->actor);
    json_str_if(&w, "job", audit->job);
    json_str(&w, "source", audit->source);
    json_str(&w, "action", audit->action);
    json_end(&w);
}

static bool replaces(const struct node *proposal, struct str stored)
{
    uint8_t hash[HASH_BYTES], before[HASH_BYTES];

    hash_sha256(stored, hash);
    return hex_decode(node_text(proposal, "before"), before, sizeof(before)) &&
           hash_eq(hash, before) && node_text(proposal, "record").n;
}

/* *text is that of the file, and *value is replaced, if the proposal still applies to *value.
 * Otherwise the file is removed. */
static int read_waiting(const struct key_row *row, const char *state_dir, struct arena *a,
                        struct str *text, struct str *value, struct err *err)
{
    const char *path = server_path(a, state_dir, row->waiting_file);
    struct node *proposal;
    struct err damaged;
    struct secret b;
    int rc;

    *text = STR_NONE;
    if (file_is_absent(path))
        return 0;
    secret_init(&b, PROPOSAL_BYTES);
    rc = file_read(path, &b.buf, err);
    if (rc == 0) {
        *text = arena_str(a, secret_str(&b));
        if (json_read(*text, a, &proposal, &damaged) == 0 && replaces(proposal, *value)) {
            *value = node_text(proposal, "record");
        } else {
            *text = STR_NONE;
            (void)unlink(path);
        }
    }
    secret_done(&b);
    return rc;
}

static int write_waiting(const struct key_row *row, const char *state_dir, struct str stored,
                         struct str value, struct arena *a, struct err *err)
{
    const struct ledger_audit audit = {
        .actor = STR("server"), .source = STR("local"), .action = STR("authority.passphrase")};
    struct secret b;
    int rc;

    secret_init(&b, PROPOSAL_BYTES);
    write_proposal(stored, value, &audit, &b.buf);
    rc = file_write(server_path(a, state_dir, row->waiting_file), secret_str(&b), 0600, err);
    secret_done(&b);
    return rc;
}

/* ---- a server that starts, or is stopped ---- */

int key_row_latest(const struct key_row *row, const char *state_dir, struct arena *a,
                   struct str *value, struct err *err)
{
    return read_waiting(row, state_dir, a, &(struct str){0}, value, err);
}

int key_row_protect(const struct key_row *row, struct store *s, const char *state_dir,
                    struct str stored, struct str from, struct str to, size_t *changed,
                    struct err *err)
{
    struct str latest = stored;
    size_t count = 0;
    struct secret value;
    struct arena a;
    int rc;

    arena_init(&a);
    secret_init(&value, VALUE_BYTES);
    rc = key_row_latest(row, state_dir, &a, &latest, err);
    if (rc == 0)
        rc = row->protect(latest, from, to, &value.buf, &count, err);
    if (rc == 0 && count && store_is_shared(s))
        rc = write_waiting(row, state_dir, stored, secret_str(&value), &a, err);
    else if (rc == 0 && count) /* the store's log has the keys as they were */
        rc = key_row_write(row, s, stored, secret_str(&value), NULL, err)
                 ? -1
                 : store_compact(s, store_seq(s), err);
    *changed += count;
    secret_done(&value);
    arena_done(&a);
    return rc;
}

/* ---- a running server ---- */

static void store_proposal(struct peer_request *r)
{
    const struct key_row_follower *f = r->owner;
    struct server_state *s = f->server;
    struct node *proposal;
    struct secret stored;
    struct arena a;
    struct err err;
    int rc = -1;

    arena_init(&a);
    secret_init(&stored, VALUE_BYTES);
    if (json_read(r->body, &a, &proposal, &err) == 0 &&
        key_row_read(f->row, s->store, &stored.buf, &err) == 0) {
        const struct ledger_audit audit = {.now_ms = loop_wall_ms(s->loop),
                                           .actor = node_text(proposal, "actor"),
                                           .job = node_text(proposal, "job"),
                                           .source = node_text(proposal, "source"),
                                           .action = node_text(proposal, "action"),
                                           .object = str_from(f->row->object)};

        rc = replaces(proposal, secret_str(&stored))
                 ? key_row_write(f->row, s->store, secret_str(&stored),
                                 node_text(proposal, "record"), &audit, &err)
                 : refuse_outdated(f->row, &err);
    }
    if (rc)
        peer_refuse(r, &err);
    else
        peer_answer(r, STR_NONE);
    secret_done(&stored);
    arena_done(&a);
}

static struct peer_call *propose(const struct key_row *row, struct server_state *s,
                                 struct str proposal, peer_done_fn *done, void *arg)
{
    const struct peer_question q = {.route = row->route, .body = proposal, .follows = true};

    return peers_call_writer(s->peers, &q, done, arg);
}

struct peer_call *key_row_hand_in(const struct key_row *row, struct server_state *s,
                                  struct str before, struct str value,
                                  const struct ledger_audit *audit, peer_done_fn *done, void *arg)
{
    struct peer_call *call;
    struct secret b;

    secret_init(&b, PROPOSAL_BYTES);
    write_proposal(before, value, audit, &b.buf);
    call = propose(row, s, secret_str(&b), done, arg);
    secret_done(&b);
    return call;
}

static void on_proposed(void *arg, const struct peer_answer *answer)
{
    struct key_row_follower *f = arg;

    f->call = NULL;
    if (answer->err)
        log_warn("the new passphrase of the %s is not stored yet: %s", f->row->object,
                 answer->err->text);
    else
        log_info("the keys of the %s are stored with their new passphrase", f->row->object);
    timer_in(&f->timer, answer->err ? RETRY_MS : 0);
}

/* Do what the start or a change has left to do. */
static void catch_up(struct task *t, unsigned notes)
{
    struct key_row_follower *f = CONTAINER(t, struct key_row_follower, task);
    struct server_state *s = f->server;
    struct str proposal = STR_NONE;
    struct secret stored;
    struct arena a;
    struct err err;

    (void)notes; /* there is one timer */
    if (f->replaced_seq && store_erase_past(s->store, f->replaced_seq, &err)) {
        log_debug("former keys of the %s stay in the database for now: %s", f->row->object,
                  err.text);
        timer_in(&f->timer, RETRY_MS);
    } else {
        f->replaced_seq = 0;
    }
    arena_init(&a);
    secret_init(&stored, VALUE_BYTES);
    if (key_row_read(f->row, s->store, &stored.buf, &err) ||
        read_waiting(f->row, s->settings.state_dir, &a, &proposal,
                     &(struct str){stored.buf.p, stored.buf.n}, &err))
        timer_in(&f->timer, RETRY_MS);
    if (proposal.n && !f->call)
        f->call = propose(f->row, s, proposal, on_proposed, f);
    secret_done(&stored);
    arena_done(&a);
}

static void on_events(void *arg, const struct store_event *events, size_t count, int64_t seq)
{
    struct key_row_follower *f = arg;

    for (size_t i = 0; i < count; i++) {
        if (!str_eq(events[i].key, str_from(f->row->name)))
            continue;
        f->on_value(f->arg, events[i].value);
        f->replaced_seq = seq;
        timer_in(&f->timer, 0);
    }
}

void key_row_erase_past(struct key_row_follower *f)
{
    f->replaced_seq = store_seq(f->server->store);
    timer_in(&f->timer, 0);
}

struct key_row_follower *key_row_follower_new(const struct key_row *row, struct server_state *s,
                                              void (*on_value)(void *arg, struct str value),
                                              void *arg, struct err *err)
{
    struct key_row_follower *f = MEM_NEW(struct key_row_follower);

    f->row = row;
    f->server = s;
    f->on_value = on_value;
    f->arg = arg;
    f->route = (struct peer_route){
        .name = row->route, .run = store_proposal, .owner = f, .needs_writer = true};
    peers_add_route(s->peers, &f->route);
    task_init(&f->task, s->loop, catch_up);
    timer_init(&f->timer, &f->task, 1);
    f->watch = store_watch_open(s->store, str_from(row->name), 0, on_events, f, err);
    if (!f->watch) {
        key_row_follower_free(f);
        return NULL;
    }
    timer_in(&f->timer, 0);
    return f;
}

void key_row_follower_free(struct key_row_follower *f)
{
    if (!f)
        return;
    store_watch_close(f->watch);
    peers_cancel(f->call);
    peers_remove_route(&f->route);
    timer_stop(&f->timer);
    task_forget(&f->task);
    mem_free(f);
}
