#include "cmd/modules/grpc/agent/xds.h"

#include <sys/socket.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/user_folder.h"
#include "cmd/agent/state/state.h"
#include "cmd/modules/grpc/agent/grpc_files.h"
#include "cmd/modules/grpc/agent/xds_grpc.h"
#include "cmd/modules/xds/xds_server.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/rpc/serve.h"
#include "proxy/worker/owner.h"

#define SOCKET_MODE 0666 /* every user of this host */

struct xds {
    struct agent_state *agent;
    const struct certs *certs;
    struct xds_server *servers[2]; /* at the socket, and at the address if there is one */
    struct grpc_files *files;
    struct problem *no_socket;
    struct owners *owners;
    struct map sets; /* cluster -> struct endpoint_set *, those that are newer than the snapshot */
};

/* ---- clients ---- */

static struct socket_owner owner_of(struct xds *x, const struct xds_peer *who)
{
    if (who->uid >= 0)
        return (struct socket_owner){.state = OWNER_KNOWN, .user = (uint32_t)who->uid};
    return who->remote.family ? owner_find(x->owners, &who->remote, &who->local)
                              : (struct socket_owner){.state = OWNER_GONE};
}

static const struct caller_rules *find_caller(struct xds *x, const struct xds_peer *who)
{
    const struct snapshot *s = x->agent->snapshot;
    const struct caller_rules *best = NULL;
    struct socket_owner owner;
    unsigned closest = 0;

    if (s->caller_count == 0)
        return NULL;
    owner = owner_of(x, who);
    for (size_t i = 0; i < s->caller_count; i++) {
        const struct owner_match m =
            owner_fits(x->owners, &owner, &who->remote, &s->callers[i].who);

        if (m.rank > closest && m.is_certain) {
            closest = m.rank;
            best = &s->callers[i];
        }
    }
    return best;
}

/* Return true if the client's bootstrap names this service's certificates (grpc_bootstrap.c), and
 * they are written. */
static bool connects_directly(const struct xds *x, const struct caller_rules *caller,
                              struct str node)
{
    const struct self *self = &x->agent->self;

    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];
        struct str rest = node, ns;

        if (s->connects && str_eq(s->key, caller->service) && str_cut(&rest, '.', &ns) &&
            str_eq(ns, s->ns) && str_eq(rest, s->name))
            return grpc_files_has(x->files, s);
    }
    return false;
}

/* ---- resources ---- */

static const struct endpoint_set *endpoints_now(void *arg, const struct cluster *c)
{
    const struct xds *x = arg;
    const struct endpoint_set *newer = map_get(&x->sets, c->name);

    return newer ? newer : c->endpoints;
}

static void on_service_needed(void *arg, struct str service_key)
{
    const struct xds *x = arg;

    agent_subscribe(x->agent, service_key);
}

/* Return the service that the client belongs to, or an empty text. `v->rules` is NULL before the
 * first snapshot. */
static struct str view_of(struct xds *x, const struct xds_peer *who, struct xds_view *v)
{
    const struct caller_rules *caller;

    *v = (struct xds_view){.rules = x->agent->snapshot,
                           .endpoints = endpoints_now,
                           .need = on_service_needed,
                           .arg = x};
    caller = v->rules ? find_caller(x, who) : NULL;
    if (!caller)
        return STR_NONE;
    v->rules = caller->rules;
    v->connects = connects_directly(x, caller, who->node);
    return caller->service;
}

static enum xds_found find(void *arg, const struct xds_peer *who, enum xds_type type,
                           struct str name, struct buf *out)
{
    struct xds_view v;

    (void)view_of(arg, who, &v); /* the name is only for display */
    return v.rules ? xds_grpc_find(&v, type, name, out) : XDS_PENDING;
}

/* ---- status ---- */

struct listing {
    struct xds *xds;
    struct json_writer json;
};

static void list(void *arg, const struct xds_peer *who, struct str name)
{
    struct listing *l = arg;
    struct xds_view v;
    struct str service = view_of(l->xds, who, &v);
    const char *why = v.rules ? xds_grpc_refusal(&v, name) : "the agent has no configuration yet";

    json_object(&l->json, NULL);
    json_str(&l->json, "service", service);
    json_str(&l->json, "calls", name);
    json_bool(&l->json, "connects", !why);
    if (why)
        json_cstr(&l->json, "reason", why);
    json_end(&l->json);
}

void xds_json(struct xds *x, struct buf *out)
{
    struct listing l = {.xds = x, .json = json_writer(out)};

    json_array(&l.json, NULL);
    for (size_t i = 0; x && i < COUNT(x->servers); i++) {
        if (x->servers[i])
            xds_server_each(x->servers[i], list, &l);
    }
    json_end(&l.json);
}

/* ---- updates ---- */

void xds_notify(struct xds *x)
{
    for (size_t i = 0; x && i < COUNT(x->servers); i++) {
        if (x->servers[i])
            xds_server_invalidate(x->servers[i]);
    }
}

static void forget_sets(struct xds *x)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&x->sets, &i));)
        part_unref(e->value);
    map_done(&x->sets);
    map_init(&x->sets);
}

void xds_set_endpoints(struct xds *x, struct endpoint_set *set)
{
    if (x)
        part_unref(map_put(&x->sets, set->cluster, part_ref(set)));
}

/* Write the certificate files. Returns true if a service has received its first certificate. */
static bool write_files(struct xds *x)
{
    const struct self *self = &x->agent->self;
    bool is_news = false;

    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];
        bool had = s->connects && grpc_files_has(x->files, s);

        if (s->connects && grpc_files_write(x->files, s, certs_of(x->certs, s->identity)) && !had)
            is_news = true;
    }
    return is_news;
}

void xds_refresh_files(struct xds *x)
{
    if (x && write_files(x))
        xds_notify(x);
}

void xds_follow(struct xds *x)
{
    if (!x)
        return;
    forget_sets(x);
    grpc_files_prune(x->files, &x->agent->self);
    (void)write_files(x); /* all clients are updated in any case */
    xds_notify(x);
}

/* ---- setup ---- */

/* A failure is only a note, because most programs do not use xDS. */
static void open_socket(struct xds *x, const char *path, const struct xds_server_options *o)
{
    struct agent_state *a = x->agent;
    struct err err;
    int fd = inherit_take_path(&a->inherited, path);

    if (fd < 0)
        fd = serve_listen_unix(path, SOCKET_MODE, &err);
    if (fd >= 0) {
        x->servers[0] = xds_server_new(a->loop, fd, o);
        return;
    }
    log_warn("gRPC programs find no services by xDS: %s", err.text);
    problem_raise_note(
        &x->no_socket,
        "gRPC programs find no services by xDS: %s; correct that, and restart the agent", err.text);
}

static int open_address(struct xds *x, const struct addr *at, const struct xds_server_options *o,
                        struct err *err)
{
    struct agent_state *a = x->agent;
    int fd;

    if (!at->family)
        return 0;
    fd = serve_inherit_tcp(&a->inherited, at, err);
    if (fd < 0)
        return -1;
    x->servers[1] = xds_server_new(a->loop, fd, o);
    return 0;
}

struct xds *xds_new(struct agent_state *a, const struct certs *certs, const struct addr *at,
                    struct err *err)
{
    struct xds *x = MEM_NEW(struct xds);
    const struct xds_server_options o = {.clients = "a gRPC program", .find = find, .arg = x};
    struct arena paths;

    x->agent = a;
    x->certs = certs;
    x->owners = owners_new();
    map_init(&x->sets);
    arena_init(&paths);
    x->files = grpc_files_new(user_folder_beside(a->settings.socket_path, XDS_FILES, &paths));
    open_socket(x, user_folder_beside(a->settings.socket_path, XDS_SOCKET, &paths), &o);
    arena_done(&paths);
    if (open_address(x, at, &o, err)) {
        xds_free(x);
        return NULL;
    }
    xds_follow(x);
    return x;
}

void xds_free(struct xds *x)
{
    if (!x)
        return;
    for (size_t i = 0; i < COUNT(x->servers); i++)
        xds_server_free(x->servers[i]);
    grpc_files_free(x->files);
    problem_clear(&x->no_socket);
    owners_free(x->owners);
    forget_sets(x);
    map_done(&x->sets);
    mem_free(x);
}

static void note_client(void *has_clients, const struct xds_peer *who, struct str name)
{
    (void)who;
    (void)name;
    *(bool *)has_clients = true;
}

bool xds_has_clients(const struct xds *x)
{
    bool has_clients = false;

    for (size_t i = 0; x && i < COUNT(x->servers) && x->servers[i]; i++)
        xds_server_each(x->servers[i], note_client, &has_clients);
    return has_clients;
}
