#include <string.h>
#include <unistd.h>

#include "cmd/server/state/mesh_settings.h"
#include "cmd/server/storage/clock_check.h"
#include "cmd/server/storage/grpc_transport.h"
#include "cmd/server/storage/managed_etcd.h"
#include "cmd/server/storage/member_checks.h"
#include "cmd/server/storage/storage_parts.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/version.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "store/etcd/etcd_move.h"
#include "store/records/hold_rows.h"
#include "store/records/ledger.h"
#include "store/records/server_rows.h"

#define START_MS    2000 /* the server starts without etcd after so long */
#define MOVED_MS    4000
#define CREATE_MS   20000 /* for a new member to answer */
#define AWAIT_MS    100
#define LOOK_MS     1000
#define HEAR_MS     50
#define HEAR_LOOKS  40 /* a server that starts waits so often for the others, before it stands */
#define LEAVE_BYTES (UINT64_C(4) << 20) /* ample for the transactions that end a move back */

/* The engine of a mesh that has left etcd stays until it has told the observers. */
enum { NOTE_LOOK = 1, NOTE_ROLE = 2, NOTE_CHECKED = 4 };

/* ---- the engine ---- */

static struct member_checks *start_checks(struct storage *st, const struct etcd_settings *settings)
{
    return member_checks_start(st->server->loop, settings, &st->task, NOTE_CHECKED);
}

const struct etcd_settings *storage_settings(const struct storage *st)
{
    struct etcd_status status = {0};

    if (st->etcd && store_is_shared(st->server->store))
        etcd_store_status(st->etcd, &status);
    return status.settings;
}

/* All copies of a state folder agree on the address that its server had first. */
static bool is_original(struct store *store, const char *link, struct arena *a)
{
    struct server_row *rows;
    struct err unread; /* peers.c reports it */
    size_t count;

    if (server_row_list(store, a, &rows, &count, &unread))
        return false;
    for (size_t i = 0; i < count; i++) {
        if (!rows[i].is_removed && str_eq(rows[i].id, etcd_store_id(store, a)))
            return str_eq(rows[i].first_link, str_from(link));
    }
    return false;
}

static int open_engine(struct storage *st, int64_t wait_ms, struct err *err)
{
    const struct server_state *s = st->server;
    struct etcd_status status;
    const char *link;
    struct arena a;

    arena_init(&a);
    link = server_link_address(&s->settings, &a);
    st->etcd = etcd_store_open(
        &(struct etcd_store_options){.store = s->store,
                                     .loop = s->loop,
                                     .transport = &grpc_transport,
                                     .key = st->key,
                                     .name = s->name,
                                     .address = link,
                                     .version = WEFT_VERSION,
                                     .format = STORAGE_FORMAT,
                                     .is_held = st->looks_left > 0,
                                     .is_original = is_original(s->store, link, &a)},
        err);
    arena_done(&a);
    if (!st->etcd)
        return -1;
    (void)etcd_store_catch_up(st->etcd, wait_ms); /* a stale server serves what it has */
    etcd_store_status(st->etcd, &status);
    if (!st->checks) {
        st->checks = st->trial ? st->trial : start_checks(st, status.settings);
        st->trial = NULL;
    }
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

/* A new engine has a new lease, and so seals the keys of this server anew. */
int storage_use_key(struct storage *st, const struct etcd_key *key, struct err *err)
{
    bool seals_alike = etcd_key_eq(&key->seal, &st->key.seal);

    if (store_key_write(st->server->settings.state_dir, key, err))
        return -1;
    st->key = *key;
    if (seals_alike) {
        etcd_store_accept_keys(st->etcd, key);
        return 0;
    }
    etcd_store_close(st->etcd);
    if (open_engine(st, START_MS, err) == 0)
        return 0;
    loop_stop(st->server->loop); /* its service manager starts it again */
    return -1;
}

/* Delete this machine's member, which nothing needs. */
static void drop_member(struct storage *st)
{
    if (st->managed)
        own_member_dissolve(managed_etcd_member(st->managed));
    managed_etcd_free(st->managed);
    st->managed = NULL;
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

/* Only the others can tell a server that was down that etcd was set back meanwhile, or that the
 * mesh was recovered without it. */
static void hear_others(struct storage *st)
{
    const struct peers *peers = st->server->peers;
    struct str name = STR_NONE;
    bool has_heard_all = true;
    int64_t seq = 0;

    for (size_t i = 1; i < peers_count(peers); i++) {
        const struct peer_server *x = peers_at(peers, i);

        has_heard_all &= x->is_reachable || (x->failure && x->was_probed);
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

/* Servers that return from before the move are recognized by its time (session/hold.h). */
static void record_move(struct storage *st)
{
    struct err err;

    st->must_record_move =
        hold_move_write(st->server->store, loop_wall_ms(st->server->loop), &err) != 0;
    if (!st->must_record_move)
        return;
    log_error("the time of the move cannot be stored, trying again: %s", err.text);
    timer_in(&st->timer, LOOK_MS);
}

/* Without the key, nobody can read what remains in etcd. */
static void end_move_back(struct storage *st)
{
    struct arena a;

    record_move(st);
    close_engine(st);
    drop_member(st);
    st->key = (struct etcd_key){0};
    if (st->ports)
        store_ports_update(st->ports);
    arena_init(&a);
    (void)unlink(server_path(&a, st->server->settings.state_dir, STORAGE_KEY_FILE));
    arena_done(&a);
    log_info("the mesh has left etcd: this server's file is the truth");
}

static bool is_local(struct str url)
{
    return str_starts(url, STR("https://127.")) || str_starts(url, STR("https://localhost:")) ||
           str_starts(url, STR("https://[::1]:"));
}

/* One URL of each member that votes; of several, the one that is in use. */
static const char *voters_of(const struct etcd_members *members, const char *endpoints,
                             struct arena *a)
{
    const char *list = "";

    for (size_t i = 0; members && i < members->count; i++) {
        struct str rest = members->all[i].client_urls, url, chosen = STR_NONE;

        while (!members->all[i].is_learner && str_next(&rest, ',', &url)) {
            if (etcd_is_endpoint(url) && (etcd_list_has(endpoints, url) || chosen.n == 0 ||
                                          (!etcd_list_has(endpoints, chosen) && is_local(chosen))))
                chosen = url;
        }
        if (chosen.n > 0)
            list = arena_printf(a, "%s%s%.*s", list, list[0] ? "," : "", STR_ARG(chosen)).p;
    }
    return list;
}

static void follow_members(struct storage *st, bool has_new_round)
{
    const struct etcd_members *members = has_new_round ? member_checks_members(st->checks) : NULL;
    size_t server_count = peers_count(st->server->peers);
    struct arena a;
    struct err err;

    arena_init(&a);
    if (etcd_store_learn(st->etcd, voters_of(members, storage_settings(st)->endpoints, &a), &err))
        problem_raise(&st->not_learned, PROBLEM_ETCD_COPY,
                      "this server cannot store the list of etcd's members (%s): check its disk",
                      err.text);
    else if (has_new_round)
        problem_clear(&st->not_learned);
    arena_done(&a);
    member_checks_follow(st->checks, storage_settings(st));
    if (server_count != st->server_count)
        member_checks_hurry(st->checks, 1);
    st->server_count = server_count;
    if (has_new_round)
        store_ports_update(st->ports);
    if (has_new_round && st->managed && !store_is_stale(st->server->store))
        managed_etcd_decide(st->managed, storage_settings(st), st->checks);
}

static void begin_move(struct storage *st);

static void end_trial(struct storage *st)
{
    bool is_starting = st->move_settings.is_managed &&
                       member_checks_report(st->trial, 0)->bad_rounds > 0 &&
                       loop_now_ms(st->server->loop) < st->trial_until_ms;

    if (is_starting)
        member_checks_hurry(st->trial, AWAIT_MS);
    else
        begin_move(st);
}

static void run(struct task *t, unsigned notes)
{
    struct storage *st = CONTAINER(t, struct storage, task);

    if (st->managed)
        managed_etcd_keep_running(st->managed);
    if (st->moved && !st->move && member_checks_have_run(st->trial))
        end_trial(st);
    if (st->move && !st->moved) {
        etcd_move_free(st->move);
        st->move = NULL;
    }
    if ((notes & NOTE_ROLE) && st->etcd && !store_is_shared(st->server->store))
        end_move_back(st);
    else if (st->must_record_move)
        record_move(st);
    if (!storage_settings(st) || !st->ports)
        return;
    log_changes(st);
    hear_others(st);
    follow_members(st, notes & NOTE_CHECKED);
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

static void on_created(void *arg, const struct err *err)
{
    struct storage *st = arg;

    if (err && !store_is_shared(st->server->store))
        problem_raise(&st->no_cluster, PROBLEM_ETCD_NOT_CREATED,
                      "the cluster of etcd was not created, so this server runs alone (%s): when "
                      "that is mended, run weft server move --to etcd",
                      err->text);
}

/* Before the server is ready, so that others can join as soon as it is. */
static void create_cluster(struct storage *st)
{
    const struct server_state *s = st->server;
    struct str proposal; /* there is none while the file is the truth */
    struct arena a;
    struct err err;

    arena_init(&a);
    if (mesh_settings_open(s->store, &s->settings, &a, &proposal, &err) ||
        server_rows_clear(s->store, &err) || storage_move_to_own_etcd(st, on_created, st, &err))
        on_created(st, &err);
    arena_done(&a);
    while (st->moved)
        loop_turn(st->server->loop, AWAIT_MS);
}

static int start_member(struct storage *st, struct err *err)
{
    struct etcd_settings settings;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = etcd_settings_load(st->server->store, &a, &settings, err);
    if (rc == 0 && settings.is_managed) {
        st->managed = managed_etcd_new(st->server);
        rc = own_member_set_wanted(managed_etcd_member(st->managed), false, err);
        managed_etcd_keep_running(st->managed);
    }
    arena_done(&a);
    return rc;
}

/* A restore, or a move that was cut short, may have left a member behind. */
static void start_alone(struct storage *st)
{
    struct own_member own;

    own_member_init(&own, st->server->settings.state_dir);
    if (own_member_is_wanted(&own))
        create_cluster(st);
    else
        own_member_dissolve(&own);
    own_member_done(&own);
}

/* `advertise` may be changed to a balancer, to which the links must not follow it. */
static void keep_link_address(struct storage *st)
{
    struct server_settings *s = &st->server->settings;
    const struct addr listen = server_link_listen(s);
    struct own_member own;
    struct err unread; /* managed_etcd_new reports it */

    own_member_init(&own, s->state_dir);
    if (!s->link_advertise && (store_is_shared(st->server->store) || own_member_is_wanted(&own)) &&
        own_member_load(&own, &unread) == 0 && addr_eq(&own.listen, &listen) &&
        own_member_has_address(&own) && strcmp(own.link, server_link_address(s, &own.arena)) != 0) {
        s->link_advertise = st->kept_link = str_dup(str_from(own.link));
        log_info("link_advertise is not set, so it is the address of the member of etcd address=%s",
                 own.link);
    }
    own_member_done(&own);
}

struct storage *storage_open(struct server_state *s, struct err *err)
{
    struct storage *st = MEM_NEW(struct storage);

    st->server = s;
    keep_link_address(st);
    if (store_is_shared(s->store) && lists_several_servers(s->store))
        st->looks_left = HEAR_LOOKS;
    arena_init(&st->move_arena);
    task_init(&st->task, s->loop, run);
    timer_init(&st->timer, &st->task, NOTE_LOOK);
    store_observe(s->store, &st->observer, on_role);
    if (check_format(s->store, err) ||
        (store_is_shared(s->store) && (store_key_read(s->settings.state_dir, &st->key, err) ||
                                       start_member(st, err) || open_engine(st, START_MS, err)))) {
        storage_close(st);
        return NULL;
    }
    if (!st->etcd)
        start_alone(st);
    return st;
}

void storage_link(struct storage *st)
{
    if (!st)
        return;
    st->clock_check = clock_check_new(st->server);
    st->rotation = key_rotation_new(st);
    st->ports = store_ports_new(st);
    task_wake(&st->task, NOTE_LOOK);
}

void storage_unlink(struct storage *st)
{
    if (!st || !st->ports)
        return;
    st->was_removed = peers_is_removed(st->server->peers);
    clock_check_free(st->clock_check);
    key_rotation_free(st->rotation);
    store_ports_free(st->ports);
    st->ports = NULL;
}

/* The engine goes first, since it needs etcd to give up its lease. */
static void close_with_member(struct storage *st)
{
    struct etcd_status status = {0};
    struct etcd_settings settings = {0};
    struct arena a;

    arena_init(&a);
    if (st->etcd) {
        etcd_store_status(st->etcd, &status);
        settings = etcd_settings_copy(status.settings, &a);
    }
    close_engine(st);
    if (status.trouble == ETCD_TROUBLE_CLOSED)
        drop_member(st);
    else if (st->managed && st->was_removed)
        managed_etcd_leave(st->managed, &settings);
    managed_etcd_free(st->managed);
    arena_done(&a);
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
    close_with_member(st);
    problem_clear(&st->no_cluster);
    problem_clear(&st->not_learned);
    timer_stop(&st->timer);
    task_forget(&st->task);
    arena_done(&st->move_arena);
    if (st->kept_link)
        st->server->settings.link_advertise = NULL;
    mem_free(st->kept_link);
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

/* ---- moves ---- */

static int keep_key(void *arg, const struct etcd_key *key, struct err *err)
{
    struct storage *st = arg;

    st->key = *key;
    return store_key_write(st->server->settings.state_dir, key, err);
}

static int go_on_with_etcd(struct storage *st, struct err *err)
{
    struct store *store = st->server->store;
    struct etcd_status status;
    struct err left;
    int rc = 0;

    if (st->etcd) {
        close_engine(st);
        rc = etcd_store_point(store, &st->move_settings, err);
    }
    if (rc) { /* the former endpoints stay */
        member_checks_stop(st->trial);
        st->trial = NULL;
    }
    if (st->managed && own_member_set_wanted(managed_etcd_member(st->managed), false, &left))
        log_warn("%s", left.text);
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
        if (st->move_settings.is_managed)
            (void)err_wrap(&err, "the new member has failed (journalctl -u " OWN_MEMBER_UNIT ")");
        (void)err_wrap(&err, "nothing was changed");
        if (!store_is_shared(st->server->store))
            drop_member(st);
    } else if (go_on_with_etcd(st, &err) == 0) {
        problem_clear(&st->no_cluster);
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
        o.key = (struct etcd_key){.seal.size = AEAD_KEY_MAX};
        random_bytes(o.key.seal.bytes, o.key.seal.size);
    }
    if (st->managed)
        o.id = managed_etcd_member(st->managed)->name;
    st->move = etcd_move_start(&o, &err);
    if (!st->move)
        on_moved(st, &err);
}

static bool is_busy(const struct storage *st)
{
    return st->move || st->moved || (st->etcd && !store_is_shared(st->server->store));
}

static void start_move(struct storage *st, const struct etcd_settings *settings,
                       storage_moved_fn *done, void *arg)
{
    arena_done(&st->move_arena);
    arena_init(&st->move_arena);
    st->move_settings = etcd_settings_copy(settings, &st->move_arena);
    st->moved = done;
    st->moved_arg = arg;
    st->trial = start_checks(st, settings);
}

int storage_move_to_etcd(struct storage *st, const struct etcd_settings *settings,
                         storage_moved_fn *done, void *arg, struct err *err)
{
    if (is_busy(st))
        return refuse_second_move(err);
    if (st->managed)
        return err_set(err, ERR_CONFLICT,
                       "weft runs this mesh's etcd, which takes no settings: to use another, run "
                       "weft server move --to sqlite first");
    if (etcd_settings_check(settings, err) || grpc_transport_check(settings, err))
        return -1;
    start_move(st, settings, done, arg);
    return 0;
}

int storage_move_to_own_etcd(struct storage *st, storage_moved_fn *done, void *arg, struct err *err)
{
    struct etcd_settings settings;
    struct own_member *own;

    if (is_busy(st))
        return refuse_second_move(err);
    st->managed = managed_etcd_new(st->server);
    own = managed_etcd_member(st->managed);
    own_member_plan(own, &st->server->settings);
    /* The member of a move that was cut short still has the ports. */
    if ((!own_member_pid(own) && own_member_check_machine(own, err)) ||
        managed_etcd_create(st->managed, err)) {
        drop_member(st);
        return -1;
    }
    settings = own_member_settings(own, &own->arena);
    st->trial_until_ms = loop_now_ms(st->server->loop) + CREATE_MS;
    start_move(st, &settings, done, arg);
    return 0;
}

bool storage_is_managed(const struct storage *st)
{
    return st && st->managed && storage_settings(st);
}

int storage_check_removal(const struct storage *st, struct str server_id, struct err *err)
{
    return storage_is_managed(st) ? managed_etcd_check_removal(st->checks, server_id, err) : 0;
}

struct str storage_oldest_etcd(const struct storage *st)
{
    const struct etcd_member_report *r;
    const char *oldest = "";

    for (size_t i = 0; st && (r = member_checks_report(st->checks, i)); i++) {
        if (r->status.version[0] &&
            (!oldest[0] || version_compare(str_from(r->status.version), str_from(oldest)) < 0))
            oldest = r->status.version;
    }
    return str_from(oldest);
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
    /* The other servers stop as soon as etcd has the move, even if this one cannot store it. */
    if (!storage_has_room(st->server->settings.state_dir, LEAVE_BYTES))
        return err_set(err, ERR_FULL,
                       "nothing was changed: server %s needs %u MiB in %s to go on alone; free "
                       "some space",
                       st->server->name, (unsigned)(LEAVE_BYTES >> 20),
                       st->server->settings.state_dir);
    return etcd_store_leave(st->etcd, err);
}

int storage_check_all_live(struct store *store, const char *consequence, struct err *err)
{
    const struct store_server *live;
    size_t live_count = store_servers(store, &live), count;
    struct server_row *rows;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = server_row_list(store, &a, &rows, &count, err);
    for (size_t i = 0; rc == 0 && store_is_shared(store) && i < count; i++) {
        bool is_awaited = !rows[i].is_removed;

        for (size_t j = 0; j < live_count; j++)
            is_awaited &= !str_eq(rows[i].id, str_from(live[j].id));
        if (is_awaited)
            rc = err_set(err, ERR_CONFLICT,
                         "the server %.*s is not running, so %s: start it, or remove it with weft "
                         "server remove %.*s",
                         STR_ARG(rows[i].name), consequence, STR_ARG(rows[i].name));
    }
    arena_done(&a);
    return rc;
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
    rc = storage_check_all_live(store, "its version is not known", err);
    if (rc == 0 && *before < STORAGE_FORMAT &&
        (ledger_audit_add(store, t, audit, err) ||
         etcd_store_raise_format(store, STORAGE_FORMAT, t, err)))
        rc = -1;
    store_txn_done(t);
    mem_free(t);
    return rc;
}
