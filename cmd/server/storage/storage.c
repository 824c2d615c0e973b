#include "cmd/server/storage/storage.h"

#include <string.h>
#include <unistd.h>

#include "cmd/server/peers/peers.h"
#include "cmd/server/state/state.h"
#include "cmd/server/storage/grpc_transport.h"
#include "cmd/server/storage/member_checks.h"
#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/cert.h"
#include "pki/lifetime.h"
#include "store/etcd/etcd_move.h"
#include "store/etcd/etcd_store.h"
#include "store/records/ledger.h"
#include "store/records/server_rows.h"

#define START_MS       2000 /* the server starts without etcd after so long */
#define MOVED_MS       4000
#define JOIN_MS        600000
#define LOOK_MS        1000
#define HEAR_MS        50
#define HEAR_LOOKS     40 /* a server that starts waits so often for the others, before it stands */
#define KEY_FILE_BYTES 256u
#define ROUNDS_TOLD    2u /* a member that fails once may be restarting */

/* The engine of a mesh that has left etcd stays until it has told the observers. */
enum { NOTE_LOOK = 1, NOTE_ROLE = 2, NOTE_TRIED = 4 };

struct storage {
    struct server_state *server;
    struct etcd_store *etcd;      /* NULL: the file is the truth */
    struct member_checks *checks; /* NULL with one endpoint, of which the engine tells */
    struct aead_key key;
    struct task task;
    struct timer timer;
    struct store_observer observer;
    enum etcd_trouble logged_trouble;
    bool logged_as_writer;
    int looks_left; /* while the engine is held */

    struct member_checks *trial; /* of the endpoints of a move, which begins after one round */
    struct etcd_move *move;
    struct arena move_arena;
    struct etcd_settings move_settings;
    storage_moved_fn *moved; /* NULL: the move is over */
    void *moved_arg;
};

/* ---- store.key ---- */

static int parse_key(struct str text, struct aead_key *out, struct err *err)
{
    out->size = AEAD_KEY_MAX;
    if (hex_decode(str_trim(text), out->bytes, out->size))
        return 0;
    return err_set(err, ERR_INVALID, STORAGE_KEY_FILE " must have %u hex digits", 2 * AEAD_KEY_MAX);
}

static int read_key(const char *dir, struct aead_key *out, struct err *err)
{
    struct buf text;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&text, KEY_FILE_BYTES);
    rc = file_read(server_path(&a, dir, STORAGE_KEY_FILE), &text, err);
    if (rc == 0)
        rc = parse_key(buf_str(&text), out, err);
    buf_done(&text);
    arena_done(&a);
    return rc ? err_set(
                    err, err->code,
                    "%s: this server uses etcd, and needs that key; copy it from another server "
                    "of the mesh, or restore a backup",
                    err->text)
              : 0;
}

static int write_key(const char *dir, const struct aead_key *key, struct err *err)
{
    struct buf text;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&text, KEY_FILE_BYTES);
    hex_encode(&text, key->bytes, key->size);
    buf_addc(&text, '\n');
    rc = file_write(server_path(&a, dir, STORAGE_KEY_FILE), buf_str(&text), 0600, err);
    buf_done(&text);
    arena_done(&a);
    return rc;
}

/* ---- the engine ---- */

static struct member_checks *start_checks(struct storage *st, const struct etcd_settings *settings)
{
    return strchr(settings->endpoints, ',')
               ? member_checks_start(st->server->loop, settings, &st->task, NOTE_TRIED)
               : NULL;
}

static int open_engine(struct storage *st, int64_t wait_ms, struct err *err)
{
    const struct server_state *s = st->server;
    struct etcd_status status;
    struct arena a;

    arena_init(&a);
    st->etcd = etcd_store_open(
        &(struct etcd_store_options){.store = s->store,
                                     .loop = s->loop,
                                     .transport = &grpc_transport,
                                     .key = st->key,
                                     .name = s->name,
                                     .address = server_link_address(&s->settings, &a),
                                     .version = WEFT_VERSION,
                                     .format = STORAGE_FORMAT,
                                     .is_held = st->looks_left > 0},
        err);
    arena_done(&a);
    if (!st->etcd)
        return -1;
    (void)etcd_store_catch_up(st->etcd, wait_ms); /* a stale server serves what it has */
    etcd_store_status(st->etcd, &status);
    st->checks = st->trial ? st->trial : start_checks(st, status.settings);
    st->trial = NULL;
    task_wake(&st->task, NOTE_LOOK);
    return 0;
}

static void close_engine(struct storage *st)
{
    etcd_store_close(st->etcd);
    st->etcd = NULL;
    member_checks_stop(st->checks);
    st->checks = NULL;
}

static bool is_final(enum etcd_trouble trouble)
{
    return trouble == ETCD_TROUBLE_CLOSED || trouble == ETCD_TROUBLE_TOO_OLD;
}

static void log_changes(struct storage *st)
{
    bool is_writer = store_is_writer(st->server->store);
    struct etcd_status status;

    etcd_store_status(st->etcd, &status);
    if (is_final(status.trouble))
        loop_stop(st->server->loop);
    else if (status.trouble && status.trouble != st->logged_trouble)
        log_error("%s", status.why.text);
    else if (!status.trouble && st->logged_trouble)
        log_info("etcd is in order again");
    if (is_writer != st->logged_as_writer)
        log_info("this server is %s writer seq=%lld", is_writer ? "the" : "no longer the",
                 (long long)store_seq(st->server->store));
    st->logged_trouble = status.trouble;
    st->logged_as_writer = is_writer;
}

/* Only the others can tell a server that was down that etcd was set back meanwhile. */
static void hear_others(struct storage *st)
{
    const struct peers *peers = st->server->peers;
    struct str name = STR_NONE;
    bool has_heard_all = true;
    int64_t seq = 0;

    for (size_t i = 1; i < peers_count(peers); i++) {
        const struct peer_server *x = peers_at(peers, i);

        has_heard_all &= x->is_reachable || x->failure;
        if (x->is_reachable && x->status.seq > seq) {
            seq = x->status.seq;
            name = x->name;
        }
    }
    etcd_store_hear(st->etcd, name, seq);
    if (st->looks_left > 0 && (has_heard_all || --st->looks_left == 0)) {
        st->looks_left = 0;
        etcd_store_release(st->etcd);
    }
}

/* Without the key, nobody can read what remains in etcd. */
static void end_move_back(struct storage *st)
{
    struct arena a;

    close_engine(st);
    arena_init(&a);
    (void)unlink(server_path(&a, st->server->settings.state_dir, STORAGE_KEY_FILE));
    arena_done(&a);
    log_info("the mesh has left etcd: this server's file is the truth");
}

static void begin_move(struct storage *st);

static void run(struct task *t, unsigned notes)
{
    struct storage *st = CONTAINER(t, struct storage, task);

    if ((notes & NOTE_TRIED) && st->moved && !st->move &&
        (!st->trial || member_checks_have_run(st->trial)))
        begin_move(st);
    if (st->move && !st->moved) {
        etcd_move_free(st->move);
        st->move = NULL;
    }
    if ((notes & NOTE_ROLE) && st->etcd && !store_is_shared(st->server->store)) {
        end_move_back(st);
    }
    if (!store_is_shared(st->server->store) || !st->etcd)
        return;
    log_changes(st);
    hear_others(st);
    timer_in(&st->timer, st->looks_left > 0 ? HEAR_MS : LOOK_MS);
}

static void on_role(struct store_observer *o)
{
    task_wake(&CONTAINER(o, struct storage, observer)->task, NOTE_ROLE);
}

static int check_format(struct store *store, struct err *err)
{
    int format;

    if (etcd_store_format(store, &format, err))
        return -1;
    if (format > STORAGE_FORMAT)
        return err_set(err, ERR_MISSING,
                       "the database has rows of format %d, and this weft reads up to %d: install "
                       "the version that wrote them",
                       format, STORAGE_FORMAT);
    return 0;
}

/* If the list cannot be read, there may be others. */
static bool lists_several_servers(struct store *store)
{
    struct server_row *rows;
    size_t count = 0, listed = 0;
    struct err unread;
    struct arena a;
    bool is_read;

    arena_init(&a);
    is_read = server_row_list(store, &a, &rows, &count, &unread) == 0;
    for (size_t i = 0; is_read && i < count; i++)
        listed += !rows[i].is_removed;
    arena_done(&a);
    return !is_read || listed > 1;
}

struct storage *storage_open(struct server_state *s, struct err *err)
{
    struct storage *st = MEM_NEW(struct storage);

    st->server = s;
    if (store_is_shared(s->store) && lists_several_servers(s->store))
        st->looks_left = HEAR_LOOKS;
    arena_init(&st->move_arena);
    task_init(&st->task, s->loop, run);
    timer_init(&st->timer, &st->task, NOTE_LOOK);
    store_observe(s->store, &st->observer, on_role);
    if (check_format(s->store, err) ||
        (store_is_shared(s->store) &&
         (read_key(s->settings.state_dir, &st->key, err) || open_engine(st, START_MS, err)))) {
        storage_close(st);
        return NULL;
    }
    return st;
}

void storage_close(struct storage *st)
{
    struct err stopped;

    if (!st)
        return;
    (void)err_set(&stopped, ERR_IO, "the server has stopped; nothing was changed");
    if (st->moved)
        st->moved(st->moved_arg, &stopped);
    etcd_move_free(st->move);
    member_checks_stop(st->trial);
    store_unobserve(&st->observer);
    close_engine(st);
    timer_stop(&st->timer);
    task_forget(&st->task);
    arena_done(&st->move_arena);
    mem_free(st);
}

static struct str name_of(struct store *store, struct str id, struct arena *a)
{
    struct server_row *rows;
    struct err unread;
    size_t count;

    if (server_row_list(store, a, &rows, &count, &unread))
        return id;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(rows[i].id, id))
            return rows[i].name;
    }
    return id;
}

static void explain_closing(const struct server_state *s, const char *successor_id, struct err *why)
{
    const char *root_key;
    struct str successor;
    struct arena a;

    arena_init(&a);
    successor = name_of(s->store, str_from(successor_id), &a);
    root_key = server_path(&a, s->settings.state_dir, SERVER_CA "/root.key");
    (void)err_set(why, ERR_MISSING,
                  "the mesh has left etcd, and goes on at server %.*s alone: disable weft-server "
                  "on this machine. %s",
                  STR_ARG(successor),
                  file_exists(root_key)
                      ? arena_printf(&a,
                                     "%s may be the only copy of the root's key: save it, or copy "
                                     "it to the same folder of %.*s, before you delete the state "
                                     "folder",
                                     root_key, STR_ARG(successor))
                            .p
                      : "Its state folder has no root.key, and can be deleted");
    arena_done(&a);
}

bool storage_has_ended(const struct storage *st, struct err *why)
{
    struct etcd_status status = {0};

    if (st && st->etcd)
        etcd_store_status(st->etcd, &status);
    if (status.trouble == ETCD_TROUBLE_CLOSED)
        explain_closing(st->server, status.successor, why);
    else if (is_final(status.trouble))
        (void)err_set(why, ERR_MISSING, "%s", status.why.text);
    return is_final(status.trouble);
}

bool storage_is_superseded(const struct storage *st)
{
    struct etcd_status status = {0};

    if (st->etcd)
        etcd_store_status(st->etcd, &status);
    return status.trouble == ETCD_TROUBLE_SUPERSEDED;
}

/* ---- a new copy ---- */

static int fill(struct etcd_store_options *o, struct err *err)
{
    struct etcd_status status = {0};
    struct etcd_store *e;
    bool is_current = false;

    o->loop = loop_new(err);
    e = o->loop ? etcd_store_open(o, err) : NULL;
    for (int ms = 0; e && !is_current && !status.trouble && ms < JOIN_MS; ms += MOVED_MS) {
        is_current = etcd_store_catch_up(e, MOVED_MS);
        etcd_store_status(e, &status);
    }
    if (status.trouble)
        *err = status.why;
    else if (e && !is_current)
        (void)err_set(err, ERR_IO, "etcd did not send the mesh's rows in time: check its load");
    etcd_store_close(e);
    loop_free(o->loop);
    return is_current && !status.trouble ? 0 : -1;
}

int storage_create_copy(const char *state_dir, const struct etcd_settings *settings, struct str key,
                        struct err *err)
{
    struct etcd_store_options o = {
        .transport = &grpc_transport, .format = STORAGE_FORMAT, .only_follows = true};
    const char *path;
    struct arena a;
    int rc = -1;

    if (parse_key(key, &o.key, err) || etcd_settings_check(settings, err) ||
        grpc_transport_check(settings, err))
        return -1;
    arena_init(&a);
    path = server_path(&a, state_dir, SERVER_DATABASE);
    o.store = store_create(path, err);
    if (o.store && etcd_store_point(o.store, settings, err) == 0 && fill(&o, err) == 0)
        rc = write_key(state_dir, &o.key, err);
    store_close(o.store);
    if (rc && o.store)
        (void)unlink(path); /* else the next try says that it exists */
    arena_done(&a);
    return rc;
}

struct str storage_find_live_server(const struct etcd_settings *settings, struct str key,
                                    struct arena *a)
{
    struct aead_key parsed;
    struct err unusable;

    if (parse_key(key, &parsed, &unusable) || grpc_transport_check(settings, &unusable))
        return STR_NONE;
    return etcd_find_live_server(&grpc_transport, settings, &parsed, a);
}

/* ---- moves ---- */

static int keep_key(void *arg, const struct aead_key *key, struct err *err)
{
    struct storage *st = arg;

    st->key = *key;
    return write_key(st->server->settings.state_dir, key, err);
}

static int go_on_with_etcd(struct storage *st, struct err *err)
{
    struct store *store = st->server->store;
    struct etcd_status status;
    int rc = 0;

    if (st->etcd) {
        close_engine(st);
        rc = etcd_store_point(store, &st->move_settings, err);
    }
    if (rc) { /* the former endpoints stay */
        member_checks_stop(st->trial);
        st->trial = NULL;
    }
    if (open_engine(st, MOVED_MS, err)) {
        log_error("%s", err->text);
        loop_stop(st->server->loop); /* its service manager starts it again */
        return -1;
    }
    if (rc || !store_is_stale(store))
        return rc;
    etcd_store_status(st->etcd, &status);
    return err_set(
        err, ERR_UNKNOWN,
        "the move is noted, and the server ends it by itself as soon as it can (see weft "
        "status)%s%s",
        status.trouble ? ": " : "", status.trouble ? status.why.text : "");
}

static void on_moved(void *arg, const struct err *failure)
{
    struct storage *st = arg;
    storage_moved_fn *moved = st->moved;
    struct err err;

    st->moved = NULL;
    task_wake(&st->task, NOTE_LOOK);
    if (failure) {
        err = *failure;
        (void)err_wrap(&err, "nothing was changed");
    } else if (go_on_with_etcd(st, &err) == 0) {
        log_info("this server uses etcd endpoints=%s prefix=%s", st->move_settings.endpoints,
                 st->move_settings.prefix);
        moved(st->moved_arg, NULL);
        return;
    }
    member_checks_stop(st->trial);
    st->trial = NULL;
    log_warn("the move to etcd has not ended: %s", err.text);
    moved(st->moved_arg, &err);
}

static int refuse_second_move(struct err *err)
{
    return err_set(err, ERR_CONFLICT, "a move is under way: wait for its end (weft status)");
}

static void begin_move(struct storage *st)
{
    struct etcd_move_options o = {.store = st->server->store,
                                  .loop = st->server->loop,
                                  .transport = &grpc_transport,
                                  .settings = st->move_settings,
                                  .key = st->key,
                                  .keep_key = keep_key,
                                  .done = on_moved,
                                  .arg = st};
    struct err err;

    if (!store_is_shared(o.store)) {
        o.key.size = AEAD_KEY_MAX;
        random_bytes(o.key.bytes, o.key.size);
    }
    st->move = etcd_move_start(&o, &err);
    if (!st->move)
        on_moved(st, &err);
}

int storage_move_to_etcd(struct storage *st, const struct etcd_settings *settings,
                         storage_moved_fn *done, void *arg, struct err *err)
{
    if (st->move || st->moved || (st->etcd && !store_is_shared(st->server->store)))
        return refuse_second_move(err);
    if (etcd_settings_check(settings, err) || grpc_transport_check(settings, err))
        return -1;
    arena_done(&st->move_arena);
    arena_init(&st->move_arena);
    st->move_settings = etcd_settings_copy(settings, &st->move_arena);
    st->moved = done;
    st->moved_arg = arg;
    st->trial = start_checks(st, settings);
    if (!st->trial)
        task_wake(&st->task, NOTE_TRIED);
    return 0;
}

int storage_move_to_sqlite(struct storage *st, struct err *err)
{
    const struct store_server *writer = store_writer(st->server->store);

    if (st->moved)
        return refuse_second_move(err);
    if (!store_is_shared(st->server->store))
        return err_set(err, ERR_CONFLICT, "this server does not use etcd");
    if (writer && !writer->is_self)
        return err_set(err, ERR_CONFLICT,
                       "the server that goes on alone must be the writer: run this on %s, or stop "
                       "the other servers first",
                       writer->name);
    return etcd_store_leave(st->etcd, err);
}

/* A server that is down may have any version. */
static int check_all_live(struct store *store, struct arena *a, struct err *err)
{
    const struct store_server *live;
    size_t live_count = store_servers(store, &live), count;
    struct server_row *rows;

    if (server_row_list(store, a, &rows, &count, err))
        return -1;
    for (size_t i = 0; store_is_shared(store) && i < count; i++) {
        bool is_awaited = !rows[i].is_removed;

        for (size_t j = 0; j < live_count; j++)
            is_awaited &= !str_eq(rows[i].id, str_from(live[j].id));
        if (is_awaited)
            return err_set(err, ERR_CONFLICT,
                           "the server %.*s is not running, so its version is not known: start it, "
                           "or remove it with weft server remove",
                           STR_ARG(rows[i].name));
    }
    return 0;
}

int storage_upgrade(struct storage *st, const struct ledger_audit *audit, int *before,
                    struct err *err)
{
    struct store *store = st->server->store;
    struct store_txn *t;
    int rc;

    if (etcd_store_format(store, before, err))
        return -1;
    t = MEM_NEW(struct store_txn);
    store_txn_init(t);
    rc = check_all_live(store, &t->arena, err);
    if (rc == 0 && *before < STORAGE_FORMAT &&
        (ledger_audit_add(store, t, audit, err) ||
         etcd_store_raise_format(store, STORAGE_FORMAT, t, err)))
        rc = -1;
    store_txn_done(t);
    mem_free(t);
    return rc;
}

/* ---- status ---- */

static void write_failed_endpoints(const struct storage *st, struct json_writer *w)
{
    struct member_failure failures[ETCD_ENDPOINTS_MAX];
    size_t count = member_checks_failures(st->checks, 1, failures);

    json_array(w, "failedEndpoints");
    for (size_t i = 0; i < count; i++) {
        json_object(w, NULL);
        json_str(w, "endpoint", failures[i].endpoint);
        json_cstr(w, "detail", failures[i].why);
        json_end(w);
    }
    json_end(w);
}

void storage_write_status(struct storage *st, struct json_writer *w)
{
    struct store *store = st->server->store;
    struct etcd_status status;

    json_cstr(w, "engine", store_is_shared(store) ? "etcd" : "sqlite");
    json_int(w, "seq", store_seq(store));
    json_flag(w, "moving", st->moved != NULL);
    if (!store_is_shared(store))
        return;
    etcd_store_status(st->etcd, &status);
    etcd_settings_write(status.settings, w);
    write_failed_endpoints(st, w);
    json_bool(w, "writer", store_is_writer(store));
    json_bool(w, "stale", store_is_stale(store));
    json_int(w, "etcdRevision", status.revision);
    if (status.current_ms >= 0)
        json_time(w, "currentAt", clock_wall_ms() - status.current_ms);
}

static void add_failed_endpoints(const struct storage *st, struct problems *p)
{
    struct member_failure failures[ETCD_ENDPOINTS_MAX];
    size_t count = member_checks_failures(st->checks, ROUNDS_TOLD, failures);

    for (size_t i = 0; i < count; i++)
        problems_add(p, "etcd-member",
                     "etcd's member %.*s does not answer (%s), so a further failure may stop all "
                     "changes: start it, or correct the list with weft server move --to etcd "
                     "--endpoints",
                     STR_ARG(failures[i].endpoint), failures[i].why);
}

static void add_expiry(const struct etcd_settings *s, struct problems *p)
{
    struct cert_info c;
    struct buf when;

    if (!grpc_transport_certificate(s, &c) ||
        !lifetime_ends_soon(c.not_before_ms, c.not_after_ms, clock_wall_ms()))
        return;
    buf_init(&when, 64);
    time_format(&when, c.not_after_ms, false);
    problems_add(p, "etcd-certificate",
                 "this server's certificate for etcd is valid until %.*s, and nothing can change "
                 "after that: replace %s, and the members' certificates if they end then, too",
                 STR_ARG(buf_str(&when)), s->cert_file);
    buf_done(&when);
}

void storage_problems(struct storage *st, struct problems *p)
{
    struct store *store = st->server->store;
    struct etcd_status status;
    const char *why = status.why.text;

    if (!store_is_shared(store))
        return;
    etcd_store_status(st->etcd, &status);
    add_expiry(status.settings, p);
    if (status.trouble != ETCD_TROUBLE_UNREACHABLE && status.trouble != ETCD_TROUBLE_DENIED)
        add_failed_endpoints(st, p);
    switch (status.trouble) {
    case ETCD_TROUBLE_NONE:
        if (store_is_stale(store))
            problems_add(p, "etcd-behind",
                         "this server's copy has not caught up with etcd: wait, and if that lasts, "
                         "check the load of this machine and of etcd");
        break;
    case ETCD_TROUBLE_UNREACHABLE:
        problems_add(p, "etcd-unreachable", "%s", why);
        break;
    case ETCD_TROUBLE_DENIED:
        problems_add(p, "etcd-denied", "%s", why);
        break;
    case ETCD_TROUBLE_FULL:
        problems_add(p, "etcd-full", "%s", why);
        break;
    case ETCD_TROUBLE_SET_BACK:
    case ETCD_TROUBLE_SUPERSEDED:
        problems_add(p, "etcd-set-back", "%s", why);
        break;
    case ETCD_TROUBLE_FOREIGN:
    case ETCD_TROUBLE_TWIN:
    case ETCD_TROUBLE_CLOSED:
    case ETCD_TROUBLE_TOO_OLD:
        problems_add(p, "etcd-mismatch", "%s", why);
        break;
    case ETCD_TROUBLE_COPY:
        problems_add(p, "etcd-copy", "%s", why);
        break;
    }
}

static void print_metrics(struct store *store, const struct etcd_status *s, struct buf *out)
{
    const struct {
        const char *name, *type, *help;
        double value;
    } rows[] = {
        {"weft_store_writer", "gauge", "1 if this server is the writer.", store_is_writer(store)},
        {"weft_store_stale", "gauge", "1 if this server's copy may be out of date.",
         store_is_stale(store)},
        {"weft_store_seq", "gauge", "Number of the last transaction in the copy.",
         (double)store_seq(store)},
        {"weft_etcd_commits_total", "counter", "Transactions that were sent to etcd.",
         (double)s->commits},
        {"weft_etcd_commit_seconds_total", "counter", "Time spent waiting for them.",
         (double)s->commit_ms / 1000},
        {"weft_etcd_unknown_commits_total", "counter",
         "Transactions that etcd did not answer in time.", (double)s->unknown_commits},
        {"weft_etcd_elections_total", "counter", "Elections in which this server stood.",
         (double)s->elections},
        {"weft_etcd_listings_total", "counter",
         "Times that the copy was compared with all of etcd's rows.", (double)s->listings},
        {"weft_etcd_member_failures_total", "counter",
         "Connections to a member of etcd that failed or were given up.",
         (double)s->member_failures},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        buf_printf(out, "# HELP %s %s\n# TYPE %s %s\n%s %.15g\n", rows[i].name, rows[i].help,
                   rows[i].name, rows[i].type, rows[i].name, rows[i].value);
}

void storage_metrics(struct storage *st, struct buf *out)
{
    struct etcd_status status;

    if (!store_is_shared(st->server->store))
        return;
    etcd_store_status(st->etcd, &status);
    print_metrics(st->server->store, &status, out);
}
