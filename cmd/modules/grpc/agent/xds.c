/* Proxyless gRPC in the agent: serves xDS to the gRPC programs of this host, by which they find
 * services and balance load, and gives them their certificates.
 *
 * Flow:      the xDS server requests resources, which are built from the snapshot.
 * Access:    every local program may connect. It gets the rules of its service
 *            (mesh/schema/caller_key.h), by the user at the other end of the socket. Only the user
 *            of a service with direct_grpc gets keys (grpc_files.h).
 */
#include "cmd/modules/grpc/agent/xds.h"

#include <sys/socket.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/user_folder.h"
#include "cmd/agent/local/page_input.h"
#include "cmd/agent/local/parts.h"
#include "cmd/modules/grpc/agent/grpc_files.h"
#include "cmd/modules/grpc/agent/xds_grpc.h"
#include "cmd/modules/xds/xds_server.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/document/settings.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "proxy/rpc/serve.h"
#include "proxy/worker/owner.h"

#define SOCKET_MODE 0666                                 /* every user of this host */
#define REREAD_MS   (GRPC_FILES_REFRESH_S * 1000 + 5000) /* with a margin */

struct xds {
    struct agent_state *agent;
    const struct certs *certs;
    struct xds_server *servers[2]; /* at the socket, and at the address if there is one */
    struct grpc_files *files;
    struct problem *no_socket;
    struct owners *owners;
    struct map sets; /* cluster -> struct endpoint_set *, those that are newer than the snapshot */
};

extern const struct agent_module grpc_agent;

/* ---- settings ---- */

struct grpc_keys {
    struct addr xds; /* family 0: off */
};

/* clang-format off */
static const struct field rows[] = {
    {"xds", FIELD_ADDRESS, SCHEMA_AT(grpc_keys, xds), .flags = FIELD_MAY_BE_OFF,
     .meaning = "Loopback address for gRPC programs that cannot use the socket /run/weft/xds.sock, "
                "such as 127.0.0.1:15010. By default off."},
};
/* clang-format on */

static SCHEMA(schema, "[agent]", grpc_keys, rows);

static int check_settings(struct agent_settings *s, struct err *err)
{
    const struct grpc_keys *keys = agent_module_settings(s, &grpc_agent);

    if (keys->xds.family && !addr_is_loopback(&keys->xds))
        return err_set(err, ERR_INVALID,
                       "xds: programs of this host alone may use it, so it is a loopback address, "
                       "such as 127.0.0.1:15010");
    agent_settings_add_listener(s, &keys->xds);
    return 0;
}

static void check_service(const struct agent_settings *settings, const struct local_set *before,
                          const struct local_service *s, struct str file,
                          const struct settings_section *at, struct findings *f)
{
    const struct node *keys = *(const struct node *const *)at->values;

    (void)before;
    if (s->connects && (!node_text(keys, "run_as").n || node_text(keys, "unit").n ||
                        node_text(keys, "containers").n))
        settings_report(f, file, at, "direct_grpc", FIND_CONFLICT,
                        "service %.*s: direct_grpc needs run_as, without unit or containers, "
                        "because the key is given to a user",
                        STR_ARG(s->name));
    if (s->connects && settings->standalone_dir)
        settings_report(f, file, at, "direct_grpc", FIND_VALUE,
                        "service %.*s: direct_grpc needs a server", STR_ARG(s->name));
}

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

static void page_xds(struct agent_parts *a, struct serve_request *r)
{
    struct xds *x = agent_module_state(a->state, &grpc_agent);
    struct buf b;
    struct listing l = {.xds = x, .json = json_writer(&b)};

    buf_init(&b, LIMIT_APPLY_BYTES);
    json_array(&l.json, NULL);
    for (size_t i = 0; x && i < COUNT(x->servers); i++) {
        if (x->servers[i])
            xds_server_each(x->servers[i], list, &l);
    }
    json_end(&l.json);
    buf_addc(&b, '\n');
    serve_answer(r, 200, "application/json", buf_str(&b));
    buf_done(&b);
}

static const struct page pages[] = {
    {"/xds", ON(SOCKET) | ON(ADMIN), page_xds,
     .what = "The services that gRPC programs resolve by xDS, and whether they connect directly."},
    {0},
};

/* ---- updates ---- */

static void notify_clients(struct xds *x)
{
    for (size_t i = 0; i < COUNT(x->servers); i++) {
        if (x->servers[i])
            xds_server_invalidate(x->servers[i], XDS_ALL_TYPES);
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

static void set_endpoints(void *self, struct endpoint_set *set)
{
    struct xds *x = self;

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

static int64_t reread_ms(const void *self)
{
    const struct xds *x = self;

    for (size_t i = 0; i < x->agent->self.service_count; i++) {
        if (x->agent->self.services[i].connects)
            return REREAD_MS;
    }
    return 0;
}

static void follow_snapshot(struct xds *x)
{
    forget_sets(x);
    grpc_files_prune(x->files, &x->agent->self);
    (void)write_files(x); /* all clients are updated in any case */
    notify_clients(x);
}

static void on_event(void *self, enum module_event event)
{
    const bool is_for_files = event == MODULE_CERTS || event == MODULE_PERIOD;

    if (event == MODULE_SNAPSHOT)
        follow_snapshot(self);
    else if (event == MODULE_ENDPOINTS || (is_for_files && write_files(self)))
        notify_clients(self);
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

static void close_module(void *self)
{
    struct xds *x = self;

    for (size_t i = 0; i < COUNT(x->servers); i++)
        xds_server_free(x->servers[i]);
    grpc_files_free(x->files);
    problem_clear(&x->no_socket);
    owners_free(x->owners);
    forget_sets(x);
    map_done(&x->sets);
    mem_free(x);
}

static void *open_module(struct agent_parts *parts, struct err *err)
{
    struct agent_state *a = parts->state;
    const struct grpc_keys *keys = agent_module_settings(&a->settings, &grpc_agent);
    struct xds *x = MEM_NEW(struct xds);
    const struct xds_server_options o = {.clients = "a gRPC program", .find = find, .arg = x};
    struct arena paths;

    x->agent = a;
    x->certs = parts->certs;
    x->owners = owners_new();
    map_init(&x->sets);
    arena_init(&paths);
    x->files = grpc_files_new(user_folder_beside(a->settings.socket_path, XDS_FILES, &paths));
    open_socket(x, user_folder_beside(a->settings.socket_path, XDS_SOCKET, &paths), &o);
    arena_done(&paths);
    if (open_address(x, &keys->xds, &o, err)) {
        close_module(x);
        return NULL;
    }
    follow_snapshot(x);
    return x;
}

static void note_client(void *has, const struct xds_peer *who, struct str name)
{
    (void)who;
    (void)name;
    *(bool *)has = true;
}

static bool has_clients(const void *self)
{
    const struct xds *x = self;
    bool has = false;

    for (size_t i = 0; i < COUNT(x->servers); i++) {
        if (x->servers[i])
            xds_server_each(x->servers[i], note_client, &has);
    }
    return has;
}

const struct agent_module grpc_agent = {
    .stage = MODULE_WITH_LINK,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .settings = &schema,
    .check_settings = check_settings,
    .check_service = check_service,
    .set_endpoints = set_endpoints,
    .needs_subscriptions = has_clients,
    .reread_ms = reread_ms,
    .pages = pages,
};
