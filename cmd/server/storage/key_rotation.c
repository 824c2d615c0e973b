/* Replaces store.key, and then the authority of an etcd that weft runs.
 *
 * The server that was asked goes through the table of steps. A step is a call that may be repeated,
 * to the writer or to one server after the other. The new key travels only on the links between the
 * servers, and the new authority is stored only when no other key opens it. After an interruption
 * everything works, and a new rotation begins from the start.
 */
#include "cmd/server/storage/etcd_authority.h"
#include "cmd/server/storage/grpc_transport.h"
#include "cmd/server/storage/managed_etcd.h"
#include "cmd/server/storage/storage_parts.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/key.h"
#include "store/etcd/etcd_reseal.h"
#include "store/records/ledger.h"

#define CALL_MS    10000
#define STEP_MS    30000 /* for one server's part of a step, with all its tries */
#define AGAIN_MS   250
#define BODY_BYTES (128u << 10)

enum action { ADVANCE_KEY, RECORD, RELOAD, RESEAL };
enum trust { TRUST_NEW_TOO, SIGN_WITH_NEW, TRUST_NEW_ONLY, NO_AUTHORITY };

static const struct step {
    enum action action;
    unsigned stage; /* enum etcd_key_stage, or enum trust */
} steps[] = {
    {ADVANCE_KEY, ETCD_KEY_ACCEPT}, {RECORD, NO_AUTHORITY},
    {ADVANCE_KEY, ETCD_KEY_SEAL},   {RESEAL, 0},
    {ADVANCE_KEY, ETCD_KEY_FORGET}, {RECORD, TRUST_NEW_TOO},
    {RELOAD, TRUST_NEW_TOO},        {RECORD, SIGN_WITH_NEW},
    {RELOAD, SIGN_WITH_NEW},        {RECORD, TRUST_NEW_ONLY},
    {RELOAD, TRUST_NEW_ONLY},
};

#define KEY_STEPS 5u /* the others are for an etcd that weft runs */

struct key_rotation {
    struct storage *storage;
    struct peer_route routes[RESEAL]; /* by action */
    struct task task;
    struct timer timer;
    /* The rotation that this server leads. */
    storage_moved_fn *done; /* NULL: none */
    void *arg;
    struct arena arena;
    struct str actor, job, source;
    struct aead_key key;
    struct etcd_authority authorities[NO_AUTHORITY];
    struct str servers[PEERS_MAX];
    size_t server_count, server, step;
    int64_t deadline_ms;
    struct peer_call *call;
    struct etcd_reseal *reseal;
    struct err failure; /* that ends it; ERR_NONE: none */
};

/* ---- what each server does ---- */

static int advance_key(struct storage *st, const struct node *body, struct err *err)
{
    struct aead_key next = {.size = AEAD_KEY_MAX};
    struct etcd_key key = st->key;
    uint64_t stage;

    if (!hex_decode(node_text(body, "key"), next.bytes, next.size) ||
        !str_uint(node_text(body, "stage"), 0, ETCD_KEY_FORGET, &stage))
        return err_set(err, ERR_CONFLICT, "the call is malformed");
    if (etcd_key_advance(&key, (enum etcd_key_stage)stage, &next, err) ||
        storage_use_key(st, &key, err))
        return -1;
    return store_is_stale(st->server->store) ? err_set(err, ERR_IO, "its copy is stale") : 0;
}

static int record(struct storage *st, const struct node *body, struct err *err)
{
    const struct node *given = node_get(body, STR("authority"));
    const struct ledger_audit audit = {.now_ms = loop_wall_ms(st->server->loop),
                                       .actor = node_text(body, "actor"),
                                       .job = node_text(body, "job"),
                                       .source = node_text(body, "source"),
                                       .action = STR("server.rotate-key"),
                                       .object = STR(STORAGE_KEY_FILE)};
    struct etcd_authority authority;

    if (!given)
        return ledger_audit_write(st->server->store, &audit, err);
    return etcd_authority_read(given, &authority, err)
               ? -1
               : etcd_authority_store(st->server->store, &authority, err);
}

static int reload(struct storage *st, const struct node *body, struct arena *a, struct err *err)
{
    struct etcd_authority own;

    if (!st->managed || etcd_authority_load(st->server->store, a, &own, err) ||
        !str_eq(own.trusted, node_text(body, "trusted")) ||
        !str_eq(own.signer.cert, node_text(body, "signer")))
        return err_set(err, ERR_IO, "its copy lacks the new authority of etcd");
    return managed_etcd_reload(st->managed, st->checks, err);
}

static void serve(struct peer_request *q, enum action action)
{
    struct storage *st = q->owner;
    struct node *body;
    struct arena a;
    struct err err;
    int rc;

    arena_init(&a);
    rc = storage_settings(st) ? json_read(q->body, &a, &body, &err)
                              : err_set(&err, ERR_CONFLICT, "it does not use etcd");
    if (rc == 0)
        rc = action == ADVANCE_KEY ? advance_key(st, body, &err)
             : action == RECORD    ? record(st, body, &err)
                                   : reload(st, body, &a, &err);
    if (rc)
        peer_refuse(q, &err);
    else
        peer_answer(q, STR_NONE);
    arena_done(&a);
}

static void serve_key(struct peer_request *q)
{
    serve(q, ADVANCE_KEY);
}

static void serve_record(struct peer_request *q)
{
    serve(q, RECORD);
}

static void serve_reload(struct peer_request *q)
{
    serve(q, RELOAD);
}

/* ---- the server that leads ---- */

static void go_on(struct key_rotation *r, bool is_for_each)
{
    if (!is_for_each || ++r->server == r->server_count) {
        r->server = 0;
        r->step++;
    }
    r->deadline_ms = loop_now_ms(r->task.loop) + STEP_MS;
    task_wake(&r->task, 1);
}

static void on_answer(void *arg, const struct peer_answer *answer)
{
    struct key_rotation *r = arg;

    r->call = NULL;
    if (!answer->err) {
        go_on(r, steps[r->step].action != RECORD);
        return;
    }
    if (answer->err->code == ERR_CONFLICT || loop_now_ms(r->task.loop) > r->deadline_ms)
        (void)err_set(&r->failure, ERR_CONFLICT, "server %.*s: %s", STR_ARG(answer->name),
                      answer->err->text);
    timer_in(&r->timer, AGAIN_MS);
}

static void on_resealed(void *arg, const struct err *err)
{
    struct key_rotation *r = arg;

    if (err)
        r->failure = *err;
    go_on(r, false);
}

static void write_body(const struct key_rotation *r, const struct step *s, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_object(&w, NULL);
    if (s->action == ADVANCE_KEY) {
        json_uint(&w, "stage", s->stage);
        json_hex(&w, "key", r->key.bytes, r->key.size);
    } else if (s->action == RELOAD) {
        json_str(&w, "trusted", r->authorities[s->stage].trusted);
        json_str(&w, "signer", r->authorities[s->stage].signer.cert);
    } else if (s->stage == NO_AUTHORITY) {
        json_str(&w, "actor", r->actor);
        json_str_if(&w, "job", r->job);
        json_str(&w, "source", r->source);
    } else {
        etcd_authority_write(&r->authorities[s->stage], "authority", &w);
    }
    json_end(&w);
}

static void take_step(struct key_rotation *r, const struct step *s)
{
    struct storage *st = r->storage;
    struct peer_question q = {.timeout_ms = CALL_MS};
    struct secret body;

    if (s->action == RESEAL) {
        r->reseal = etcd_reseal_start(&(struct etcd_reseal_options){r->task.loop, &grpc_transport,
                                                                    *storage_settings(st), st->key,
                                                                    on_resealed, r},
                                      &r->failure);
        if (!r->reseal)
            task_wake(&r->task, 1);
        return;
    }
    secret_init(&body, BODY_BYTES);
    write_body(r, s, &body.buf);
    q.route = r->routes[s->action].name;
    q.body = secret_str(&body);
    r->call = s->action == RECORD
                  ? peers_call_writer(st->server->peers, &q, on_answer, r)
                  : peers_call(st->server->peers, r->servers[r->server], &q, on_answer, r);
    secret_done(&body);
}

static void finish(struct key_rotation *r)
{
    storage_moved_fn *done = r->done;

    r->done = NULL;
    key_wipe(&r->key, sizeof(r->key));
    arena_done(&r->arena);
    arena_init(&r->arena);
    if (r->failure.code) {
        (void)err_wrap(&r->failure, "the rotation is unfinished; repeat it when this is mended");
        log_warn("%s", r->failure.text);
    } else {
        log_info("the key of the store is replaced");
    }
    done(r->arg, r->failure.code ? &r->failure : NULL);
}

static void run(struct task *t, unsigned notes)
{
    struct key_rotation *r = CONTAINER(t, struct key_rotation, task);
    const struct storage *st = r->storage;

    (void)notes; /* each means that a call or the resealing has ended */
    etcd_reseal_free(r->reseal);
    r->reseal = NULL;
    if (!storage_settings(st))
        (void)err_set(&r->failure, ERR_CONFLICT, "the mesh has left etcd");
    if (r->failure.code || r->step == (st->managed ? COUNT(steps) : KEY_STEPS))
        finish(r);
    else
        take_step(r, &steps[r->step]);
}

static int plan_authorities(struct key_rotation *r, struct err *err)
{
    struct etcd_authority old, *fresh = &r->authorities[TRUST_NEW_ONLY];
    struct str both;

    if (etcd_authority_load(r->storage->server->store, &r->arena, &old, err) ||
        etcd_authority_create(&r->arena, fresh, err))
        return -1;
    both = arena_printf(&r->arena, "%.*s%.*s", STR_ARG(old.trusted), STR_ARG(fresh->trusted));
    r->authorities[TRUST_NEW_TOO] = (struct etcd_authority){old.signer, both};
    r->authorities[SIGN_WITH_NEW] = (struct etcd_authority){fresh->signer, both};
    return 0;
}

static int check_servers(struct key_rotation *r, struct err *err)
{
    const struct peers *peers = r->storage->server->peers;

    r->server_count = peers_count(peers);
    for (size_t i = 0; i < r->server_count; i++) {
        const struct peer_server *x = peers_at(peers, i);

        if (!x->is_reachable)
            return err_set(err, ERR_CONFLICT,
                           "server %.*s cannot be reached, so it would not get the new key: see "
                           "weft status",
                           STR_ARG(x->name));
        r->servers[i] = arena_str(&r->arena, x->id);
    }
    return 0;
}

int storage_rotate_key(struct storage *st, const struct ledger_audit *audit, storage_moved_fn *done,
                       void *arg, struct err *err)
{
    struct key_rotation *r = st->rotation;

    if (!storage_settings(st))
        return err_set(err, ERR_CONFLICT, "this server does not use etcd, so it has no store.key");
    if (r->done || st->moved)
        return err_set(err, ERR_CONFLICT, "a rotation or a move is under way: wait for its end");
    if (store_is_stale(st->server->store))
        return err_set(err, ERR_IO, "this server has no contact with etcd: see weft status");
    if (storage_check_all_live(st->server->store, "it would not get the new key", err) ||
        check_servers(r, err) || (st->managed && plan_authorities(r, err)))
        return -1;
    r->actor = arena_str(&r->arena, audit->actor);
    r->job = arena_str(&r->arena, audit->job);
    r->source = arena_str(&r->arena, audit->source);
    r->key.size = AEAD_KEY_MAX;
    random_bytes(r->key.bytes, r->key.size);
    r->done = done;
    r->arg = arg;
    r->failure.code = ERR_NONE;
    r->server = r->step = 0;
    r->deadline_ms = loop_now_ms(r->task.loop) + STEP_MS;
    task_wake(&r->task, 1);
    return 0;
}

bool storage_is_rotating(const struct storage *st)
{
    struct etcd_authority x;
    struct err unread;
    struct arena a;
    bool is;

    arena_init(&a);
    is = st && (st->key.count > 0 ||
                (st->managed && etcd_authority_load(st->server->store, &a, &x, &unread) == 0 &&
                 !str_eq(x.trusted, x.signer.cert)));
    arena_done(&a);
    return is;
}

void key_rotation_problems(const struct key_rotation *r, struct problems *p)
{
    struct storage *st = r->storage;
    const struct own_member *own = st->managed ? managed_etcd_member(st->managed) : NULL;

    if (storage_is_rotating(st) || (own && own_member_pid(own) && own_member_has_old_trust(own)))
        problems_add(p, PROBLEM_ETCD_ROTATION,
                     "the former keys of the store are still accepted: unless a rotation is under "
                     "way, run weft server rotate-key");
}

struct key_rotation *key_rotation_new(struct storage *st)
{
    struct key_rotation *r = MEM_NEW(struct key_rotation);

    r->storage = st;
    r->routes[ADVANCE_KEY] = (struct peer_route){.name = "store.key", .run = serve_key};
    r->routes[RECORD] =
        (struct peer_route){.name = "store.record", .run = serve_record, .needs_writer = true};
    r->routes[RELOAD] = (struct peer_route){.name = "store.reload", .run = serve_reload};
    for (size_t i = 0; i < COUNT(r->routes); i++) {
        r->routes[i].owner = st;
        peers_add_route(st->server->peers, &r->routes[i]);
    }
    arena_init(&r->arena);
    task_init(&r->task, st->server->loop, run);
    timer_init(&r->timer, &r->task, 1);
    return r;
}

void key_rotation_free(struct key_rotation *r)
{
    if (!r)
        return;
    (void)err_set(&r->failure, ERR_IO, "the server has stopped");
    if (r->done)
        finish(r);
    peers_cancel(r->call);
    etcd_reseal_free(r->reseal);
    for (size_t i = 0; i < COUNT(r->routes); i++)
        peers_remove_route(&r->routes[i]);
    timer_stop(&r->timer);
    task_forget(&r->task);
    arena_done(&r->arena);
    mem_free(r);
}
