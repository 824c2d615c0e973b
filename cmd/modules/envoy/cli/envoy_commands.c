/* `weft envoy-bootstrap` and `weft export xds`: files for an Envoy that takes the agent's place on
 * this host. No process of weft runs there, so these commands also renew the host's certificate. */

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "cmd/agent/certs/recovery.h"
#include "cmd/agent/config/services.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/host/join.h"
#include "cmd/host/member_call.h"
#include "cmd/modules/envoy/cli/envoy_unit.h"
#include "cmd/modules/envoy/cli/local_envoy.h"
#include "cmd/modules/envoy/translate/bootstrap.h"
#include "cmd/modules/envoy/translate/node.h"
#include "mesh/base/bounded.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/spawn.h"
#include "mesh/schema/identity.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "pki/lifetime.h"

#define FILE_MODE         0640 /* Envoy reads through the group of the folder */
#define ADMIN_FOLDER      "admin"
#define ADMIN_FOLDER_MODE 0770 /* Envoy makes its sockets there */
#define ADMIN_SOCKET      "admin.sock"
#define WARMING_US        1000000 /* for Envoy to resolve the names in new clusters */

static const char *const api_names[] = {
    [ENVOY_GRPC] = "grpc", [ENVOY_DELTA] = "delta", [ENVOY_REST] = "rest", [ENVOY_FILES] = "files"};

struct envoy_host {
    struct arena arena;
    struct agent_settings settings;
    struct agent_member member;
    struct key *key;
    char key_text[KEY_PEM_MAX];
    struct envoy_node node;
    struct envoy_bootstrap bootstrap;
    bool has_bad_services, is_state_open;
};

/* ---- the state of the host ---- */

static const char *state_path(struct envoy_host *h, const char *name)
{
    return arena_printf(&h->arena, "%s/%s", h->settings.state_dir, name).p;
}

static int read_text(struct envoy_host *h, const char *path, struct str *out, struct err *err)
{
    struct buf text;
    int rc;

    buf_init(&text, LIMIT_APPLY_BYTES);
    rc = file_read_input(path, &text, err);
    *out = arena_str(&h->arena, buf_str(&text));
    buf_done(&text);
    return rc;
}

static int read_services(struct envoy_host *h, struct err *err)
{
    struct envoy_node node = {.network = h->settings.network, .locality = h->settings.locality};
    struct local_set local;
    struct findings f;

    findings_init(&f, &h->arena);
    h->settings.other_proxy = "Envoy";
    if (services_read(h->settings.config_dir, &h->settings, &(struct addr){0}, &h->arena, &local,
                      &f))
        return command_findings(&f, err);
    node.has_ipv6 = local_address_exists(&(struct addr){.family = 6, .ip[15] = 1}); /* ::1 */
    node.has_private_admin = true;
    node.services = local.services;
    node.service_count = local.service_count;
    node.listeners = local.listeners;
    node.listener_count = local.listener_count;
    h->node = node;
    h->bootstrap.cluster = local.service_count == 1 ? arena_printf(&h->arena, "%.*s.%.*s",
                                                                   STR_ARG(local.services[0].name),
                                                                   STR_ARG(local.services[0].ns))
                                                    : str_from(h->member.name);
    /* validate as the server will */
    return envoy_node_read(envoy_node_write(&node, &h->arena), &h->arena, &node, err);
}

static int read_host(struct envoy_host *h, const struct args *args, struct err *err)
{
    const char *state = arena_printf(&h->arena, "%s/agent",
                                     args_path(args, "state-dir", "WEFT_STATE_DIR", STATE_DIR))
                            .p;
    struct envoy_bootstrap *b = &h->bootstrap;
    char folder[PATH_MAX];
    struct buf uri;
    struct err second;

    if (agent_settings_read(args_path(args, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR), state,
                            SOCKET_PATH, NULL, &h->settings, err) ||
        agent_member_read(state, &h->member, err))
        return -1;
    h->has_bad_services = read_services(h, err) != 0;
    h->is_state_open = join_open_state(args, h->has_bad_services ? &second : err) == 0;
    if (h->has_bad_services || !h->is_state_open)
        return -1;
    if (!realpath(args->rest[0], folder) || euidaccess(folder, W_OK | X_OK))
        return err_errno(
            err, ERR_INVALID,
            "cannot write to %s (make it with: install -d -m 2750 -o weft -g envoy %s)",
            args->rest[0], args->rest[0]);
    h->key = key_load(state_path(h, "host.key"), err);
    if (!h->key)
        return -1;
    buf_init(&uri, ERR_TEXT_MAX);
    identity_server(&uri, str_from(h->member.trust_domain));
    b->server_identity = arena_str(&h->arena, buf_str(&uri));
    buf_done(&uri);
    b->source.directory = arena_str(&h->arena, str_from(folder));
    b->host = str_from(h->member.name);
    b->admin = h->settings.admin;
    b->servers = h->member.servers;
    b->server_count = h->member.server_count;
    b->key = (struct str){h->key_text, key_pem(h->key, h->key_text)};
    return read_text(h, state_path(h, "host.crt"), &b->chain, err) ||
                   read_text(h, state_path(h, "roots.pem"), &b->roots, err)
               ? -1
               : 0;
}

/* ---- the server ---- */

static int call(struct envoy_host *h, bool with_certificate, const char *path, struct str body,
                struct node **out, struct err *err)
{
    const struct envoy_bootstrap *b = &h->bootstrap;
    struct member_caller caller = {.member = &h->member,
                                   .roots = b->roots,
                                   .chain = with_certificate ? b->chain : STR_NONE,
                                   .key = with_certificate ? b->key : STR_NONE};

    return member_call(&caller, path, body, &h->arena, out, err);
}

/* Store the new addresses of the list. The known ones have worked, so they stay if they fit. */
static int learn_servers(struct envoy_host *h, struct str list, struct err *err)
{
    struct agent_member *m = &h->member;
    bool has_new = false;
    struct str name;

    while (str_next(&list, ',', &name)) {
        size_t at = 0;

        while (at < m->server_count && !str_eq(name, str_from(m->servers[at])))
            at++;
        if (at < m->server_count)
            continue;
        if (m->server_count == COUNT(m->servers)) {
            mem_free(m->servers[0]);
            m->server_count--;
            memmove(m->servers, m->servers + 1, m->server_count * sizeof(*m->servers));
        }
        NEXT_SLOT(m->servers, m->server_count, COUNT(m->servers)) = str_dup(name);
        has_new = true;
    }
    h->bootstrap.server_count = m->server_count;
    return has_new ? agent_member_write(h->settings.state_dir, m, err) : 0;
}

/* Only the host's key is used, so that renewal works after the certificate has expired. */
static int renew(struct envoy_host *h, struct err *err)
{
    struct envoy_bootstrap *b = &h->bootstrap;
    struct node *answer = NULL;
    struct buf body;
    int rc;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    rc = recovery_write_request(str_from(h->member.host_id), h->key, &body, err) ||
         call(h, false, "/v1/agent/recover", buf_str(&body), &answer, err);
    buf_done(&body);
    if (rc)
        return -1;
    b->chain = node_text(answer, "certificate");
    b->roots = node_text(answer, "roots");
    return file_write(state_path(h, "roots.pem"), b->roots, 0644, err) ||
                   file_write(state_path(h, "host.crt"), b->chain, 0644, err) ||
                   learn_servers(h, node_text(answer, "servers"), err)
               ? -1
               : 0;
}

static bool is_renewal_due(const struct envoy_bootstrap *b)
{
    struct err unusable;
    struct creds *c = creds_new(b->chain, b->key, b->roots, &unusable);
    bool is_due =
        !c || lifetime_renew_ms(creds_not_before_ms(c), creds_not_after_ms(c)) <= clock_wall_ms();

    creds_unref(c);
    return is_due;
}

static const char *output_path(struct envoy_host *h, struct str name)
{
    return arena_printf(&h->arena, "%s/%.*s", str_cstr(h->bootstrap.source.directory),
                        STR_ARG(name))
        .p;
}

/* That of the last export, which tells a server that it has gone back. */
static struct str exported_stamp(struct envoy_host *h)
{
    struct err absent;
    struct node *root;
    struct str text;

    if (read_text(h, output_path(h, STR("stamp")), &text, &absent) ||
        json_read(text, &h->arena, &root, &absent))
        return STR_NONE;
    return node_text(root, "version_info");
}

/* With `can_renew`, the answer may have the member "renew". */
static int fetch_resources(struct envoy_host *h, bool can_renew, struct node **files,
                           struct err *err)
{
    struct json_writer w;
    struct buf body;
    int rc;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    w = json_writer(&body);
    json_object(&w, NULL);
    json_str(&w, "directory", h->bootstrap.source.directory);
    json_str(&w, "metadata", envoy_node_write(&h->node, &h->arena));
    json_flag(&w, "canRenew", can_renew);
    json_str_if(&w, "stamp", exported_stamp(h));
    json_end(&w);
    rc = call(h, true, "/v1/agent/xds", buf_str(&body), files, err);
    buf_done(&body);
    return rc;
}

/* ---- files ---- */

/* Write only the files that have changed, because Envoy reloads each one that is replaced. */
static int write_files(struct envoy_host *h, const struct node *files, struct err *err)
{
    bool is_warming = false;
    struct buf text;
    int rc = 0;

    buf_init(&text, SIZE_MAX / 2);
    for (const struct node *n = files->first; rc == 0 && n; n = n->next) {
        const char *path = output_path(h, n->key);
        struct err absent;
        struct str old;

        buf_clear(&text);
        json_write(n, 2, &text);
        if (str_has(n->key, '/')) {
            rc = err_set(err, ERR_INVALID, "the server names a file outside of the folder: %s",
                         path);
        } else if (read_text(h, path, &old, &absent) || !str_eq(old, buf_str(&text))) {
            if (is_warming) /* routes and listeners follow */
                (void)usleep(WARMING_US);
            is_warming = old.n && str_eq(n->key, envoy_file_name(&h->arena, XDS_CLUSTER, STR_NONE));
            rc = file_write(path, buf_str(&text), FILE_MODE, err);
        }
    }
    buf_done(&text);
    return rc;
}

static int remove_old_files(struct envoy_host *h, const struct node *files, struct err *err)
{
    static const char *const suffixes[] = {".json", NULL};
    char **names;
    size_t count;
    int rc = 0;

    if (file_list(str_cstr(h->bootstrap.source.directory), suffixes, &names, &count, err))
        return -1;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        struct str name = str_from(names[i]);

        if (envoy_is_resource_file(name) && !node_get(files, name) && unlink(output_path(h, name)))
            rc = err_errno(err, ERR_IO, "cannot remove %s", names[i]);
    }
    file_list_free(names, count);
    return rc;
}

static int export_resources(struct envoy_host *h, struct err *err)
{
    struct node *files;

    h->node.has_short_drain =
        local_envoy_has_short_drain(output_path(h, STR(ENVOY_BOOTSTRAP_FILE)));
    if ((is_renewal_due(&h->bootstrap) && renew(h, err)) || fetch_resources(h, true, &files, err))
        return -1;
    if (node_is_true(files, "renew") && (renew(h, err) || fetch_resources(h, false, &files, err)))
        return -1;
    return write_files(h, files, err) || remove_old_files(h, files, err) ? -1 : 0;
}

static int make_admin_folder(struct envoy_host *h, struct err *err)
{
    const char *folder = output_path(h, STR(ADMIN_FOLDER));
    struct str socket = arena_printf(&h->arena, "%s/" ADMIN_SOCKET, folder);

    _Static_assert(sizeof(ADMIN_SOCKET) > ENVOY_SOCKET_NAME_BYTES, "the other sockets fit too");
    if (socket.n >= sizeof(((struct sockaddr_un *)NULL)->sun_path)) {
        (void)fprintf(
            stderr,
            "weft: warning: Envoy gets no admin pages, because %s is too long for a socket\n",
            socket.p);
        return 0;
    }
    h->bootstrap.admin_socket = socket;
    h->node.socket_folder = str_from(folder);
    if (!file_is_absent(folder))
        return 0;
    if (file_mkdirs(folder, ADMIN_FOLDER_MODE, err))
        return -1;
    /* regardless of the umask */
    return chmod(folder, ADMIN_FOLDER_MODE)
               ? err_errno(err, ERR_IO, "cannot set the mode of %s", folder)
               : 0;
}

static int prepare(struct envoy_host *h, struct err *err)
{
    if (make_admin_folder(h, err))
        return -1;
    h->bootstrap.metadata = envoy_node_write(&h->node, &h->arena);
    return h->bootstrap.source.api == ENVOY_FILES ? export_resources(h, err) : renew(h, err);
}

static int write_record(struct envoy_host *h, struct err *err)
{
    const struct envoy_source *s = &h->bootstrap.source;
    const char *api = api_names[s->api];
    const char *words = s->api == ENVOY_FILES ? "export xds"
                        : s->api == ENVOY_GRPC
                            ? "envoy-bootstrap"
                            : arena_printf(&h->arena, "envoy-bootstrap --api %s", api).p;
    const struct local_envoy_record r = {
        .api = str_from(api),
        .bootstrap = str_from(output_path(h, STR(ENVOY_BOOTSTRAP_FILE))),
        .admin_socket = h->bootstrap.admin_socket,
        .command = arena_printf(&h->arena, "weft %s %.*s", words, STR_ARG(s->directory))};

    return local_envoy_write_record(h->settings.state_dir, &r, err);
}

/* A timer runs the command, so `weft status` has to tell of a failure. `err` may be NULL. */
static void record_failure(struct envoy_host *h, const struct err *err)
{
    struct err ignored; /* the command has an error to report already */

    if (!err)
        (void)unlink(state_path(h, LOCAL_ENVOY_FAILURE)); /* usually there is none */
    else if (h->is_state_open && (h->has_bad_services || err->code == ERR_DENIED))
        (void)file_write(state_path(h, LOCAL_ENVOY_FAILURE), str_from(err->text), 0644, &ignored);
}

/* ---- commands ---- */

static int run(const struct args *args, enum envoy_api api)
{
    struct envoy_host h = {.bootstrap.source.api = api};
    struct err err;
    int rc;

    arena_init(&h.arena);
    rc = read_host(&h, args, &err) || prepare(&h, &err) ||
         write_files(&h, envoy_bootstrap_files(&h.bootstrap, &h.arena), &err) ||
         write_record(&h, &err);
    record_failure(&h, rc ? &err : NULL);
    if (rc == 0) {
        const char *file = output_path(&h, STR(ENVOY_BOOTSTRAP_FILE));

        if (!output_members(args, OUTPUT_MEMBERS("bootstrap", file)))
            printf("Start Envoy with: " LOCAL_ENVOY_COMMAND "\n", file);
    }
    key_wipe(h.key_text, sizeof(h.key_text));
    key_free(h.key);
    agent_member_done(&h.member);
    agent_settings_done(&h.settings);
    arena_done(&h.arena);
    return rc ? command_failed(&err) : EXIT_DONE;
}

static int bootstrap_run(const struct args *args)
{
    const char *api = args_text(args, "api", api_names[ENVOY_GRPC]);

    for (size_t i = 0; i < ENVOY_FILES; i++) {
        if (strcmp(api, api_names[i]) == 0)
            return run(args, (enum envoy_api)i);
    }
    (void)fprintf(stderr, "weft: --api %s is not grpc, delta or rest\n", api);
    return EXIT_USAGE;
}

static int export_run(const struct args *args)
{
    return run(args, ENVOY_FILES);
}

/* The last flag belongs only to envoy-bootstrap. */
static const struct flag flags[] = {
    {"config-dir", 0, FLAG_TEXT, "DIR",
     "agent.ini and services.d/ (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"state-dir", 0, FLAG_TEXT, "DIR",
     "Key and certificate of the host (default /var/lib/weft, or $WEFT_STATE_DIR)."},
    JSON_FLAG,
    {"api", 0, FLAG_TEXT, "API",
     "How Envoy gets its configuration: grpc (default), delta or rest."},
};

static const struct command envoy_commands[] = {
    {"envoy-bootstrap", "[flags] DIR",
     "Write the files with which an Envoy takes the agent's place.",
     "The host must have joined. Envoy then gets what services.d describes from the server, by "
     "xDS. Run the command every hour,\n"
     "since it renews the host's certificate, and after a change of services.d, which also needs a "
     "restart of Envoy.\n"
     "The files include a private key, and the group of DIR can read them. Envoy makes its admin "
     "socket in DIR/admin.\n"
     "docs/guides/envoy.md has units for systemd.\n\n"
     "  install -d -m 2750 -o weft -g envoy /var/lib/weft-envoy\n  weft envoy-bootstrap "
     "/var/lib/weft-envoy",
     flags, COUNT(flags), 1, 1, bootstrap_run},
    {"export xds", "[flags] DIR", "Write the configuration of this host's Envoy to files.",
     "As envoy-bootstrap, for an Envoy that does not connect to the server. Run it every minute: "
     "Envoy reads the files that have\n"
     "changed, and after five minutes without an export the host counts as away.\n\n"
     "  weft export xds /var/lib/weft-envoy",
     flags, COUNT(flags) - 1, 1, 1, export_run},
};

static const char *const install_command[] = {SPAWN_SELF, "agent", "setup", "--envoy", NULL};

const struct cli_module envoy_cli = {
    .commands = envoy_commands,
    .command_count = COUNT(envoy_commands),
    .follows = "grpc-bootstrap",
    .group = "services",
    .additions = envoy_unit_additions,
    .print_status = envoy_print_status,
    .proxy = &envoy_proxy,
    .install_command = install_command,
};
