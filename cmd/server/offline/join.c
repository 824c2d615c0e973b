/* `weft server join`: make this machine a further server of a mesh on etcd.
 *
 * A server of the mesh is asked twice. The first request spends nothing, and tells where etcd is,
 * so that a wrong certificate does not cost the token. The second brings the key of the store. The
 * database is then filled from etcd, and server.ini is written last, as by init.c. If weft runs
 * etcd, a request between the two has all servers try this machine's ports. */
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/server_choice.h"
#include "cmd/cli/token_file.h"
#include "cmd/cli/unit.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/offline/init_parts.h"
#include "cmd/server/offline/join_cluster.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/offline/ownership.h"
#include "cmd/server/offline/passphrase.h"
#include "cmd/server/offline/replacement.h"
#include "cmd/server/state/mesh_settings.h"
#include "cmd/server/storage/member_checks.h"
#include "cmd/server/storage/storage.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/secret.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "pki/ca.h"
#include "pki/key.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/tls.h"
#include "store/etcd/etcd_settings.h"
#include "store/store.h"

#define REQUEST_MS 60000
#define REACH_MS   10000 /* a balancer needs some seconds to notice that a server has stopped */
#define AGAIN_MS   500

enum request { REQUEST_CHECK, REQUEST_TRY_PORTS, REQUEST_KEY };

struct joining {
    struct owner owner; /* of the state folder */
    const struct args *args;
    struct arena arena;
    const char *ini;
    struct server_settings settings;
    struct context mesh; /* the token, as the choice of a server takes it */
    struct server_choice server;
    struct etcd_settings etcd;
    struct node *offer; /* the answer to the first request */
    struct own_member member;
    const char *kept; /* the folder with the files of a server that is replaced */
    struct secret passphrase;
    char name[256];
};

/* ---- what is wanted ---- */

static int read_token(struct joining *j, struct err *err)
{
    const char *file = args_text(j->args, "token-file", NULL);
    struct buf text;
    int rc = 0;

    if ((file != NULL) == (j->args->rest_count > 0))
        return err_set(err, ERR_INVALID,
                       "give TOKEN or --token-file; a server makes one with: weft token create "
                       "--server");
    buf_init(&text, 2 * (size_t)TOKEN_MAX);
    if (file)
        rc = file_read_input(file, &text, err);
    else
        buf_adds(&text, j->args->rest[0]);
    token_file_clean(&text);
    if (rc == 0)
        rc = token_parse(buf_str(&text), &j->mesh.token, err);
    memcpy(j->mesh.roots.pins[0], j->mesh.token.pin, HASH_BYTES);
    j->mesh.roots.count = 1;
    buf_done(&text);
    return rc;
}

static int read_settings(struct joining *j, struct err *err)
{
    struct server_settings *s = &j->settings;
    const char *passphrase = args_text(j->args, "ca-passphrase-file", NULL);

    if (init_read_settings(j->args, s, &j->arena, err))
        return -1;
    own_member_init(&j->member, s->state_dir);
    s->ca_passphrase_file = passphrase ? init_make_absolute(passphrase, &j->arena) : NULL;
    if (s->name || gethostname(j->name, sizeof(j->name) - 1))
        str_fit(j->name, sizeof(j->name), str_from(s->name ? s->name : "server"));
    return init_check_settings(s, &j->arena, err) || passphrase_find(NULL, s, &j->passphrase, err)
               ? -1
               : 0;
}

/* ---- asking ---- */

static void write_request(struct joining *j, enum request request, struct buf *out)
{
    struct json_writer w = json_writer(out);
    struct buf secret;

    buf_init(&secret, TOKEN_MAX);
    token_format_secret(j->mesh.token.secret, &secret);
    json_object(&w, NULL);
    json_cstr(&w, "token", j->mesh.token.id);
    json_str(&w, "secret", buf_str(&secret));
    json_cstr(&w, "name", j->name);
    json_cstr(&w, "advertise", j->settings.advertise);
    json_flag(&w, "check", request != REQUEST_KEY);
    if (request == REQUEST_TRY_PORTS)
        json_cstr(&w, "link", j->member.link);
    json_end(&w);
    buf_done(&secret);
}

static int read_response(struct joining *j, unsigned status, struct str text, struct node **out,
                         struct err *err)
{
    if (json_read(arena_str(&j->arena, text), &j->arena, out, err))
        return err_wrap(err, "the response of %s", j->server.endpoint);
    if (status == 200)
        return 0;
    return err_set(err,
                   status == 409   ? ERR_CONFLICT
                   : status == 403 ? ERR_DENIED
                   : status >= 500 ? ERR_IO
                                   : ERR_INVALID,
                   "the server refused (%u): %.*s", status, STR_ARG(node_text(*out, "detail")));
}

/* A request that may have arrived is not repeated, since it may have spent the token. */
static int send_request(struct fetch_request r, unsigned *status, struct buf *response,
                        struct err *err)
{
    int64_t until_ms = clock_wall_ms() + REACH_MS;
    bool is_sent = false;

    r.is_sent = &is_sent;
    while (fetch_wait(&r, status, response, err)) {
        if (is_sent || err->code != ERR_IO || clock_wall_ms() >= until_ms)
            return -1;
        (void)poll(NULL, 0, AGAIN_MS);
    }
    return 0;
}

static int ask(struct joining *j, enum request request, struct node **out, struct err *err)
{
    struct fetch_request r = {.server = {.name = j->server.endpoint},
                              .tls = server_choice_tls(j->server.pin, err),
                              .method = STR("POST"),
                              .path = STR("/v1/servers/join"),
                              .host = STR("weft-server"),
                              .content_type = STR("application/json"),
                              .timeout_ms = REQUEST_MS};
    struct buf body, response;
    unsigned status = 0;
    int rc = -1;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    buf_init(&response, LIMIT_API_BODY_BYTES);
    write_request(j, request, &body);
    r.body = buf_str(&body);
    if (r.tls && send_request(r, &status, &response, err) == 0)
        rc = read_response(j, status, buf_str(&response), out, err);
    tls_context_unref(r.tls);
    buf_done(&body);
    buf_done(&response);
    return rc;
}

/* Without a flag, the file is where the server that answered has it. */
static int choose_file(struct joining *j, const char *flag, const char **path, struct err *err)
{
    const char *given = args_text(j->args, flag, NULL);

    if (given)
        *path = init_make_absolute(given, &j->arena);
    if (owner_return(&j->owner, err))
        return -1;
    ownership_give_file(j->settings.state_dir, *path);
    if (owner_become_with_groups(&j->owner, err))
        return -1;
    if (file_exists(*path))
        return init_check_readable(flag, *path, err);
    return err_set(err, ERR_INVALID,
                   "there is no file %s for the connection to etcd: copy it there, or name another "
                   "with --%s",
                   *path, flag);
}

/* Behind a balancer or one name, all servers advertise the same. */
static bool shares_address(struct joining *j)
{
    struct str own = str_from(server_link_address(&j->settings, &j->arena));

    return etcd_list_has(arena_str(&j->arena, node_text(j->offer, "advertised")).p,
                         http_host_only(own));
}

static int read_offer(struct joining *j, struct err *err)
{
    if (server_choose(&j->mesh, &j->server, err) || ask(j, REQUEST_CHECK, &j->offer, err))
        return -1;
    j->etcd = etcd_settings_read(node_get(j->offer, STR("etcd")), &j->arena);
    if (node_is_true(j->offer, "needsPassphrase") != (j->passphrase.buf.n > 0))
        return err_set(err, ERR_INVALID, "the keys of the certificate authority have %s",
                       j->passphrase.buf.n
                           ? "no passphrase: leave out --ca-passphrase-file"
                           : "a passphrase: name its file with --ca-passphrase-file");
    if (j->etcd.is_managed &&
        (args_has(j->args, "ca") || args_has(j->args, "cert") || args_has(j->args, "key")))
        return err_set(err, ERR_INVALID,
                       "weft runs this mesh's etcd and makes its certificates: leave out --ca, "
                       "--cert and --key");
    if (j->etcd.is_managed || shares_address(j))
        init_link_directly(&j->settings, &j->arena);
    own_member_plan(&j->member, &j->settings);
    return 0;
}

static int check_ports(struct joining *j, struct err *err)
{
    struct held_ports ports = {0};
    struct node *root;
    int rc = own_member_check_disk(j->settings.state_dir, err) ||
             join_cluster_check(&j->member, j->offer, &ports, err) ||
             ask(j, REQUEST_TRY_PORTS, &root, err);

    join_cluster_release(&ports);
    return rc ? -1 : 0;
}

static int check_etcd(struct joining *j, struct err *err)
{
    if (!j->etcd.is_managed && (choose_file(j, "ca", &j->etcd.ca_file, err) ||
                                choose_file(j, "cert", &j->etcd.cert_file, err) ||
                                choose_file(j, "key", &j->etcd.key_file, err)))
        return -1;
    if (j->etcd.is_managed ? check_ports(j, err) : member_checks_try(&j->etcd, err))
        return err_wrap(err, "the token is still valid");
    return init_check_readable("ca-passphrase-file", j->settings.ca_passphrase_file, err);
}

/* ---- a server that is replaced ---- */

static int check_stopped(struct joining *j, struct err *err)
{
    int lock = store_lock(server_path(&j->arena, j->settings.state_dir, SERVER_DATABASE), err);

    if (lock < 0)
        return err_wrap(err, "--replace: stop the server first, or add --start");
    close(lock);
    return 0;
}

/* Otherwise the copies would end, and the next daily backup would delete older ones. */
static void keep_backup_settings(struct joining *j, struct str ini)
{
    struct server_settings former;
    struct err unread;

    if (server_settings_parse(arena_str(&j->arena, ini), j->ini, &j->arena, &former, &unread)) {
        fprintf(stderr, "warning: keep_backups and backup_command are not taken over\n");
        return;
    }
    j->settings.backup_command = former.backup_command;
    if (former.keep_backups)
        j->settings.keep_backups = former.keep_backups;
}

/* As the state folder's owner. The database goes first, so that no server finds it without its log.
 */
static int put_away_state(struct joining *j, struct err *err)
{
    static const char *const names[] = {SERVER_DATABASE,
                                        SERVER_DATABASE "-wal",
                                        SERVER_DATABASE "-shm",
                                        STORAGE_KEY_FILE,
                                        SERVER_CA,
                                        SERVER_ETCD};
    const char *state = j->settings.state_dir;
    struct buf ini;
    int rc = 0;

    if (check_stopped(j, err) || check_etcd(j, err))
        return -1;
    if (file_is_absent(j->ini) && file_is_absent(server_path(&j->arena, state, SERVER_DATABASE)))
        return 0;
    j->kept = replacement_folder(state, &j->arena, err);
    if (!j->kept)
        return -1;
    buf_init(&ini, LIMIT_API_BODY_BYTES);
    if (file_exists(j->ini))
        rc = file_read(j->ini, &ini, err) ||
             file_write(server_path(&j->arena, j->kept, "server.ini"), buf_str(&ini), 0600, err);
    if (rc == 0 && ini.n)
        keep_backup_settings(j, buf_str(&ini));
    buf_done(&ini);
    for (size_t i = 0; rc == 0 && i < COUNT(names); i++)
        rc = replacement_keep(state, names[i], j->kept, &j->arena, err);
    return rc ? -1 : 0;
}

/* Nothing is stopped before the token has proved valid, and nothing is moved before the checks. */
static int put_away_server(struct joining *j, struct err *err)
{
    if (read_offer(j, err) || (args_has(j->args, "start") && replacement_stop_units(err)) ||
        owner_become_with_groups(&j->owner, err) || put_away_state(j, err) ||
        owner_return(&j->owner, err))
        return -1;
    if (j->kept && unlink(j->ini) && errno != ENOENT)
        return err_errno(err, ERR_IO, "%s", j->ini);
    if (j->kept)
        fprintf(stderr, "the files of the former server are in %s\n", j->kept);
    return 0;
}

/* It may be the only copy. */
static void take_root_key(struct joining *j)
{
    const char *dirs[] = {j->kept, j->settings.state_dir};
    const char *key = server_path(&j->arena, j->kept, SERVER_CA "/root.key");
    struct buf roots[COUNT(dirs)];
    struct err unread;
    bool are_read = true;

    for (size_t i = 0; i < COUNT(dirs); i++) {
        buf_init(&roots[i], LIMIT_API_BODY_BYTES);
        are_read &=
            !file_read(server_path(&j->arena, dirs[i], SERVER_CA "/root.crt"), &roots[i], &unread);
    }
    if (file_exists(key) && (!are_read || !str_eq(buf_str(&roots[0]), buf_str(&roots[1])) ||
                             link(key, server_path(&j->arena, dirs[1], SERVER_CA "/root.key"))))
        fprintf(stderr, "warning: %s is not taken over: keep it if this mesh needs it\n", key);
    buf_done(&roots[0]);
    buf_done(&roots[1]);
}

/* ---- the state folder ---- */

static int read_copy(struct joining *j, struct err *err)
{
    const char *state = j->settings.state_dir;
    struct store *store = store_open(server_path(&j->arena, state, SERVER_DATABASE), err);
    struct ca *ca =
        store ? authority_row_open(store, state, secret_str(&j->passphrase), err) : NULL;
    int rc = ca ? mesh_settings_take(store, &j->settings, &j->arena, err) : -1;

    if (rc == 0 && j->kept) /* take_root_key compares the roots */
        rc = ca_write_folder(ca, err);
    ca_close(ca);
    store_close(store);
    return rc;
}

/* As the state folder's owner. */
static int create_state(struct joining *j, struct err *err)
{
    struct node *root;

    if (init_claim_folder(j->settings.state_dir, j->ini, &j->arena, err) ||
        (!j->offer && (read_offer(j, err) || check_etcd(j, err))) ||
        file_remove_tree(j->member.dir, err) || ask(j, REQUEST_KEY, &root, err))
        return -1;
    if ((j->etcd.is_managed && join_cluster_certify(&j->member, root, &j->etcd, err)) ||
        storage_create_copy(j->settings.state_dir, &j->etcd, node_text(root, "storeKey"), err) ||
        read_copy(j, err))
        return err_wrap(err, "the token is used up, so the next attempt needs a new one");
    if (j->kept)
        take_root_key(j);
    return 0;
}

static int create(struct joining *j, struct err *err)
{
    const struct args *a = j->args;
    const char *state = j->settings.state_dir;
    int lock, rc;

    if (file_mkdirs(args_path(a, "config-dir", "WEFT_CONFIG_DIR", SERVER_CONFIG_DIR), 0755, err) ||
        ownership_open(a, &j->settings, state, &j->owner, err))
        return -1;
    (void)umask(077); /* what others may read says so when it is made */
    lock = init_lock_folder(state, err);
    if (lock < 0)
        return -1;
    rc = (args_has(a, "replace") && put_away_server(j, err)) ||
                 owner_become_with_groups(&j->owner, err) || create_state(j, err) ||
                 owner_return(&j->owner, err) || server_settings_write(j->ini, &j->settings, err)
             ? -1
             : 0;
    if (rc == 0)
        (void)unlink(server_path(&j->arena, state, SERVER_UNFINISHED)); /* or at the first start */
    close(lock);
    return rc;
}

static int start_and_report(struct joining *j, struct err *err)
{
    const bool starts = args_has(j->args, "start");
    struct output_object o;
    struct json_writer *w;
    int rc;

    output_divert(j->args);
    printf("  created   %s/%s, a copy of %s at %s\n  created   %s\n", j->settings.state_dir,
           SERVER_DATABASE, j->etcd.prefix, j->etcd.endpoints, j->ini);
    rc = starts ? unit_start(SERVER_UNIT, "start", err) : 0;
    if (starts && rc == 0)
        printf("  started   " SERVER_UNIT ", which also starts at boot\n");
    else
        printf("\n  Start the server:\n    %s\n",
               command_start_hint(SERVER_UNIT, "weft server run"));
    if (starts && rc == 0 && j->etcd.is_managed) {
        rc = join_cluster_await(&j->member, err);
        if (rc == 0)
            printf("  started   " OWN_MEMBER_UNIT ", a voting member of etcd\n");
    }
    if (j->etcd.is_managed && str_eq(node_text(j->offer, "servers"), STR("1")))
        printf("\n  Unless another server is joining too, " STORAGE_TWO_SERVERS ".\n");
    printf("\n  The sections for ACME, the address of metrics and backup_command in server.ini are "
           "each server's own.\n");
    if (!output_is_json(j->args))
        return rc;
    w = output_begin(&o);
    json_cstr(w, "name", j->name);
    json_cstr(w, "stateDir", j->settings.state_dir);
    json_cstr(w, "settings", j->ini);
    json_bool(w, "started", starts && rc == 0);
    output_end(&o);
    return rc;
}

int server_join(const struct args *a)
{
    struct joining j = {.args = a};
    struct err err;
    bool has_failed;

    arena_init(&j.arena);
    secret_init(&j.passphrase, CA_PASSPHRASE_MAX);
    j.ini = server_config_path(a, &j.arena);
    has_failed = read_token(&j, &err) || read_settings(&j, &err) ||
                 unit_check(a, SERVER_UNIT, &err) || create(&j, &err) || start_and_report(&j, &err);
    key_wipe(&j.mesh.token, sizeof(j.mesh.token));
    secret_done(&j.passphrase);
    own_member_done(&j.member);
    arena_done(&j.arena);
    return has_failed ? command_failed(&err) : EXIT_DONE;
}
