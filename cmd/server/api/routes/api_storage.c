/* /v1/storage: moving the truth to etcd and back, its key, and the format of its rows. */
#include "cmd/server/api/routes/api_servers.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/storage/storage.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "pki/ca.h"
#include "store/etcd/etcd_settings.h"
#include "store/records/ledger.h"
#include "store/store.h"

struct move_body {
    struct str to, endpoints, prefix, ca, cert, key;
    bool force;
};

const struct request_member api_move_body[] = {
    {"to", REQUEST_TEXT, offsetof(struct move_body, to), .is_required = true},
    {"endpoints", REQUEST_LIST, .offset = offsetof(struct move_body, endpoints)},
    {"prefix", REQUEST_TEXT, .offset = offsetof(struct move_body, prefix)},
    {"ca", REQUEST_TEXT, .offset = offsetof(struct move_body, ca)},
    {"cert", REQUEST_TEXT, .offset = offsetof(struct move_body, cert)},
    {"key", REQUEST_TEXT, .offset = offsetof(struct move_body, key)},
    {"force", REQUEST_BOOL, .offset = offsetof(struct move_body, force)},
    {0},
};

/* A move, or a rotation of the key, goes on if its caller leaves after it has begun. */
struct move {
    struct api *api;
    struct serve_request *r; /* NULL: the caller has left */
    struct arena arena;
    struct ledger_audit audit;
    struct str stopped[PEERS_MAX]; /* the names of the servers that a move back ends */
    size_t stopped_count;
    struct peer_call *election; /* that a move back waits for */
};

static void on_gone(struct serve_request *r)
{
    ((struct move *)r->user)->r = NULL;
}

static void answer(struct move *m)
{
    struct buf body;
    struct json_writer w = json_writer(&body);
    struct ca_view ca;

    buf_init(&body, 1u << 16);
    json_object(&w, NULL);
    storage_write_status(m->api->storage, &w);
    if (m->stopped_count > 0) {
        ca_view(m->api->server->ca, &ca);
        json_strs(&w, "stoppedServers", m->stopped, m->stopped_count);
        json_bool(&w, "rootKey", ca.has_root_key);
    }
    json_end(&w);
    reply_json(m->r, 200, &body);
    buf_done(&body);
}

static void free_move(struct move *m)
{
    arena_done(&m->arena);
    mem_free(m);
}

static void on_ended(void *arg, const struct err *failure)
{
    struct move *m = arg;

    if (m->r && failure)
        reply_err(m->r, failure);
    else if (m->r)
        answer(m);
    free_move(m);
}

static void on_moved(void *arg, const struct err *failure)
{
    struct move *m = arg;
    struct store *store = m->api->server->store;
    struct err err;

    /* New settings of a server that is not the writer change nothing of the mesh. */
    if (!failure && store_is_writer(store) && ledger_audit_write(store, &m->audit, &err))
        log_warn("the move is not in the audit log: %s", err.text);
    on_ended(m, failure);
}

static const char *text_or(struct api_call *c, struct str given, const char *otherwise)
{
    return given.n > 0 ? arena_str(&c->arena, given).p : otherwise;
}

static bool has_settings(const struct move_body *b)
{
    return b->endpoints.n || b->prefix.n || b->ca.n || b->cert.n || b->key.n;
}

/* What is not given stays as it is on a server that uses etcd. */
static int start_move(struct api_call *c, const struct move_body *b, struct move *m,
                      struct err *err)
{
    struct etcd_settings s = {.prefix = ETCD_PREFIX_DEFAULT};

    if (!store_is_shared(c->server->store) && !has_settings(b)) {
        m->audit.object = STR("etcd");
        return storage_move_to_own_etcd(c->api->storage, on_moved, m, err);
    }
    if (store_is_shared(c->server->store) &&
        etcd_settings_load(c->server->store, &c->arena, &s, err))
        return -1;
    s = (struct etcd_settings){.endpoints = text_or(c, b->endpoints, s.endpoints),
                               .prefix = text_or(c, b->prefix, s.prefix),
                               .ca_file = text_or(c, b->ca, s.ca_file),
                               .cert_file = text_or(c, b->cert, s.cert_file),
                               .key_file = text_or(c, b->key, s.key_file)};
    m->audit.object =
        arena_printf(&m->arena, "etcd %.*s %s", STR_ARG(str_from(s.endpoints)), s.prefix);
    return storage_move_to_etcd(c->api->storage, &s, on_moved, m, err);
}

static void go_on_alone(struct move *m)
{
    const struct peers *peers = m->api->server->peers;
    struct err err;

    for (size_t i = 1; i < peers_count(peers); i++)
        m->stopped[m->stopped_count++] = arena_str(&m->arena, peers_at(peers, i)->name);
    on_moved(m, storage_move_to_sqlite(m->api->storage, &err) ? &err : NULL);
}

static void on_elected(void *arg, const struct peer_answer *unused)
{
    (void)unused; /* the move says who the writer is, or that there is none */
    go_on_alone(arg);
}

static void cancel_wait(struct serve_request *r)
{
    struct move *m = r->user;

    peers_cancel(m->election);
    free_move(m);
}

/* Without a writer, this server may become the next one. */
static void move_back(struct api_call *c, const struct move_body *b, struct move *m)
{
    const bool has_writer = peers_reach_writer(c->server->peers);
    struct err err;

    if (!b->force && (!has_writer || store_is_writer(c->server->store)) &&
        api_check_going_alone(c, &err)) {
        on_ended(m, &err);
    } else if (has_writer) {
        go_on_alone(m);
    } else {
        m->election = peers_await_writer(c->server->peers, on_elected, m);
        c->r->user = m;
        c->r->on_gone = cancel_wait;
    }
}

static int read_move(struct api_call *c, struct move_body *b, struct err *err)
{
    api_read_body(c, b);
    if (str_eq(b->to, STR("etcd")))
        return b->force ? err_set(err, ERR_INVALID, "force is only for a move to sqlite") : 0;
    if (!str_eq(b->to, STR("sqlite")))
        return err_set(err, ERR_INVALID, "to: must be etcd or sqlite");
    if (has_settings(b))
        return err_set(err, ERR_INVALID, "a move to sqlite takes no settings of etcd");
    return 0;
}

void api_move_storage(struct api_call *c)
{
    struct move *m = MEM_NEW(struct move);
    struct move_body b = {0};
    struct err err;
    int rc;

    m->api = c->api;
    m->r = c->r;
    arena_init(&m->arena);
    role_audit(c->server, c->r, "server.move", &m->arena, &m->audit);
    m->audit.actor = arena_str(&m->arena, m->audit.actor);
    m->audit.source = arena_str(&m->arena, m->audit.source);
    m->audit.object = STR("sqlite");
    rc = read_move(c, &b, &err);
    if (rc == 0 && str_eq(b.to, STR("sqlite"))) {
        move_back(c, &b, m);
    } else if (rc == 0 && storage_is_managed(c->api->storage) && !has_settings(&b)) {
        on_ended(m, NULL); /* it is there already */
    } else if (rc || start_move(c, &b, m, &err)) {
        on_moved(m, &err);
    } else {
        c->r->user = m;
        c->r->on_gone = on_gone;
    }
}

void api_rotate_storage_key(struct api_call *c)
{
    struct move *m = MEM_NEW(struct move);
    struct err err;

    m->api = c->api;
    m->r = c->r;
    arena_init(&m->arena);
    role_audit(c->server, c->r, "server.rotate-key", &m->arena, &m->audit);
    if (storage_rotate_key(c->api->storage, &m->audit, on_ended, m, &err)) {
        on_ended(m, &err);
        return;
    }
    c->r->user = m;
    c->r->on_gone = on_gone;
}

void api_upgrade_storage(struct api_call *c)
{
    struct ledger_audit audit;
    struct json_writer *w;
    struct err err;
    int before;

    role_audit(c->server, c->r, "server.upgrade", &c->arena, &audit);
    if (storage_upgrade(c->api->storage, &audit, &before, &err)) {
        reply_err(c->r, &err);
        return;
    }
    w = api_begin(c);
    json_int(w, "previousFormat", before);
    json_int(w, "format", MAX(before, STORAGE_FORMAT));
    api_end(c, 200);
}
