/* `weft server init`: makes the CA, the store and the settings of a new mesh.
 *
 * Killed at any moment it can be repeated. server.ini is written last, and without it no server
 * starts: until then a mark in the state folder says that what lies there is init's own unfinished
 * work, which the next init removes. Without the mark nothing that is there is touched.
 */
#include <errno.h>
#include <fcntl.h>
#include <ifaddrs.h>
#include <limits.h>
#include <net/if.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/unit.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/offline/init_parts.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/offline/ownership.h"
#include "cmd/server/offline/passphrase.h"
#include "cmd/server/storage/own_member.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "mesh/os/server_account.h"
#include "mesh/os/unix_socket.h"
#include "mesh/schema/identity.h"
#include "pki/ca.h"
#include "pki/cacerts.h"
#include "pki/key.h"
#include "proxy/wire/http.h"
#include "store/records/ledger.h"
#include "store/store.h"

/* ---- what is wanted ---- */

/* Every address of this machine. The kernel may know IPv6 and have it switched off: then the list of
 * its addresses is empty. */
static const char *listen_default(void)
{
    struct buf addresses;
    struct err ignored;
    bool has_ipv6;

    buf_init(&addresses, LIMIT_API_BODY_BYTES);
    has_ipv6 = file_read("/proc/net/if_inet6", &addresses, &ignored) == 0 && addresses.n > 0;
    buf_done(&addresses);
    return has_ipv6 ? "[::]:15012" : "0.0.0.0:15012";
}

/* The first IPv4 address that another machine could reach. */
static bool find_own_address(struct addr *out)
{
    struct ifaddrs *all;
    bool found = false;

    if (getifaddrs(&all))
        return false;
    for (const struct ifaddrs *i = all; i && !found; i = i->ifa_next) {
        struct sockaddr_in in;

        if (!i->ifa_addr || i->ifa_addr->sa_family != AF_INET || (i->ifa_flags & IFF_LOOPBACK) ||
            !(i->ifa_flags & IFF_RUNNING))
            continue;
        memcpy(&in, i->ifa_addr, sizeof(in));
        *out = (struct addr){.family = 4};
        memcpy(out->ip, &in.sin_addr, sizeof(in.sin_addr));
        found = out->ip[0] != 169 || out->ip[1] != 254; /* link-local */
    }
    freeifaddrs(all);
    return found;
}

/* Debian maps the machine's name to a loopback address, which says nothing about other hosts. */
static bool has_outside_address(const char *name)
{
    const struct addrinfo hints = {.ai_family = AF_INET};
    struct addrinfo *all;
    bool has = false;

    if (getaddrinfo(name, NULL, &hints, &all))
        return false;
    for (const struct addrinfo *i = all; i && !has; i = i->ai_next) {
        struct sockaddr_in in;

        memcpy(&in, i->ai_addr, sizeof(in));
        has = ntohl(in.sin_addr.s_addr) >> IN_CLASSA_NSHIFT != IN_LOOPBACKNET;
    }
    freeaddrinfo(all);
    return has;
}

/* The listening address. For a wildcard, this machine's name if that is of use, and its address. */
static const char *advertise_default(const char *listen, const struct addr *at, struct arena *a)
{
    char name[256] = "", ip[ADDR_TEXT_MAX];
    struct addr own;

    if (!addr_is_any(at) || gethostname(name, sizeof(name) - 1))
        return listen;
    if (!find_own_address(&own))
        return arena_printf(a, "%s:%u", name, at->port).p;
    (void)addr_format_ip(&own, ip);
    if (!has_outside_address(name))
        return arena_printf(a, "%s:%u", ip, at->port).p;
    return arena_printf(a, "%s:%u,%s:%u", name, at->port, ip, at->port).p;
}

/* The server starts in another working directory. */
const char *init_make_absolute(const char *path, struct arena *a)
{
    char here[PATH_MAX];

    return *path == '/' || !getcwd(here, sizeof(here)) ? path : server_path(a, here, path);
}

static bool is_foreign(struct addr at)
{
    struct sockaddr_storage sa;
    int fd = socket(at.family == 6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    bool is;

    if (fd < 0)
        return false;
    at.port = 0;
    is = bind(fd, (struct sockaddr *)&sa, addr_to_sockaddr(&at, &sa)) && errno == EADDRNOTAVAIL;
    (void)close(fd);
    return is;
}

/* Do all addresses of this HOST:PORT belong to this machine? */
static bool leads_here(struct str address, struct arena *a)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct str host = http_host_only(address);
    struct addrinfo *all;
    bool does = true;
    struct addr at;

    if (str_starts(host, STR("[")))
        host = str_sub(host, 1, host.n - 2);
    if (getaddrinfo(arena_str(a, host).p, NULL, &hints, &all))
        return false;
    for (const struct addrinfo *i = all; i && does; i = i->ai_next)
        does = addr_from_sockaddr(i->ai_addr, &at) && !is_foreign(at);
    freeaddrinfo(all);
    return does;
}

void init_link_directly(struct server_settings *s, struct arena *a)
{
    struct addr listen = server_link_listen(s), own = listen;
    char text[ADDR_TEXT_MAX];

    if (s->link_advertise || leads_here(str_from(server_link_address(s, a)), a) ||
        (addr_is_any(&listen) && !find_own_address(&own)))
        return;
    own.port = listen.port;
    s->link_advertise = arena_str(a, str_from(addr_format(&own, text))).p;
}

/* Refuse what a start would refuse. */
int init_check_settings(const struct server_settings *s, struct arena *a, struct err *err)
{
    char at[ADDR_TEXT_MAX];

    if (server_check_domain(str_from(s->domain), err))
        return err_wrap(err, "--domain");
    if (server_check_namespace(str_from(s->root_namespace), err))
        return err_wrap(err, "--root-namespace");
    if (str_from(s->socket_path).n >= UNIX_NAME_MAX)
        return err_set(err, ERR_INVALID, "--socket: the path of a socket has at most %d bytes", UNIX_NAME_MAX - 1);
    if (is_foreign(s->listen))
        return err_set(err, ERR_INVALID,
                       "--listen %s: this machine has no such address; behind NAT or a floating "
                       "address, name that one by --advertise",
                       addr_format(&s->listen, at));
    return server_settings_check(s, a, err);
}

int init_read_settings(const struct args *a, struct server_settings *s, struct arena *arena,
                     struct err *err)
{
    const char *state = args_path(a, "state-dir", "WEFT_STATE_DIR", SERVER_ACCOUNT_HOME);
    const char *socket = args_path(a, "socket", "WEFT_SOCKET", SERVER_SHARED_SOCKET);
    const char *listen = args_text(a, "listen", listen_default());
    const char *advertise = args_text(a, "advertise", NULL);
    const char *link = args_text(a, "link-listen", NULL);

    if (!addr_parse(str_from(listen), &s->listen) || !s->listen.port)
        return err_set(err, ERR_INVALID, "--listen %s: write IP:PORT", listen);
    if (link && (!addr_parse(str_from(link), &s->link_listen) || !s->link_listen.port))
        return err_set(err, ERR_INVALID, "--link-listen %s: write IP:PORT", link);
    s->link_advertise = args_text(a, "link-advertise", NULL);
    s->name = args_text(a, "name", NULL);
    s->state_dir = init_make_absolute(state, arena);
    s->socket_path = init_make_absolute(socket, arena);
    s->advertise = advertise ? advertise : advertise_default(listen, &s->listen, arena);
    s->trust_domain = args_text(a, "trust-domain", "cluster.local");
    s->domain = args_text(a, "domain", "cluster.local");
    s->root_namespace = args_text(a, "root-namespace", "istio-system");
    s->keeps_traffic = true;
    s->keep_revisions = 1000;
    s->keep_audit_rows = 60000;
    s->keep_backups = SERVER_KEEP_BACKUPS;
    s->leaf_ns = 168 * SERVER_HOUR_NS;
    s->withdraw_ns = SERVER_WITHDRAW_NS;
    s->remove_ns = SERVER_REMOVE_NS;
    s->forget_ns = SERVER_FORGET_NS;
    if (!identity_trust_domain_ok(str_from(s->trust_domain)))
        return err_set(err, ERR_INVALID,
                       "--trust-domain %s: lower case letters, digits, '.', '-' and '_' only",
                       s->trust_domain);
    return 0;
}

static int first_token(struct server_state *s, struct str creator, struct buf *join, struct err *err)
{
    const struct enrol_token want = {.uses = 1, .ttl_ms = 3600 * 1000};
    struct ledger_audit audit = {.now_ms = clock_wall_ms(),
                                 .actor = creator,
                                 .source = STR("local"),
                                 .action = STR("token.create")};
    struct buf id;
    int rc;

    buf_init(&id, 64);
    rc = enrol_token_create(s, &want, &audit, join, &id, err);
    buf_done(&id);
    return rc;
}

/* ---- the state folder ---- */

/* One init at a time; the lock goes with the descriptor. */
int init_lock_folder(const char *dir, struct err *err)
{
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0)
        return err_errno(err, ERR_IO, "%s", dir);
    if (flock(fd, LOCK_EX | LOCK_NB) == 0)
        return fd;
    if (errno == EWOULDBLOCK)
        (void)err_set(err, ERR_CONFLICT, "another weft server init is at work in %s: wait for it",
                      dir);
    else
        (void)err_errno(err, ERR_IO, "%s", dir);
    close(fd);
    return -1;
}

/* Removes the files of the folder whose names start so; a folder that is not there has none. */
static int remove_files(const char *dir, struct str prefix, struct arena *a, struct err *err)
{
    static const char *const any[] = {"", NULL};
    char **names = NULL;
    size_t count = 0;
    int rc = 0;

    if (file_is_absent(dir))
        return 0;
    if (file_list(dir, any, &names, &count, err))
        return -1;
    for (size_t i = 0; rc == 0 && i < count; i++) {
        const char *path = server_path(a, dir, names[i]);

        if (str_starts(str_from(names[i]), prefix) && unlink(path))
            rc = err_errno(err, ERR_IO, "%s", path);
    }
    file_list_free(names, count);
    return rc;
}

/* Refuses a folder that holds more than what an init left that was cut short; empties that. */
int init_claim_folder(const char *state, const char *ini, struct arena *a, struct err *err)
{
    const char *mark = server_path(a, state, SERVER_UNFINISHED);
    const char *ca = server_path(a, state, SERVER_CA), *db = server_path(a, state, SERVER_DATABASE);

    if (file_exists(ini) && !file_exists(db))
        return err_set(err, ERR_CONFLICT,
                       "%s is left from a server whose database is gone (%s): to begin anew, move "
                       "it away first; to bring that server back, use weft restore",
                       ini, db);
    if (file_exists(ini)) {
        (void)unlink(mark); /* of an init that was cut short after its last step */
        return err_set(err, ERR_CONFLICT,
                       "there is a server here already (%s): start it with weft server run, create a "
                       "join token with weft token create; to add this machine to a mesh's servers, use "
                       "weft server join --replace; to start over, move %s and %s away first",
                       db, ini, state);
    }
    if (file_exists(mark))
        return remove_files(ca, STR_NONE, a, err) || remove_files(state, STR("weft.db"), a, err)
                   ? -1
                   : 0;
    if (!file_is_absent(db) || !file_is_absent(ca))
        return err_set(err, ERR_CONFLICT,
                       "there is a server here already (%s), but %s is missing: put that back, or "
                       "to begin anew, remove %s first",
                       db, ini, state);
    return file_write(mark, STR("weft server init is at work here, or was cut short: repeat it\n"),
                      0600, err);
}

/* What the operator gives for the authority: read before anything is made. */
struct own_ca {
    struct cacerts files;
    struct authority_texts texts;
    struct secret passphrase;
    bool is_given;
};

static int read_own_ca(const struct args *a, struct server_settings *s, struct own_ca *own, struct err *err)
{
    const char *dir = args_text(a, "ca", NULL);
    const struct secret *t = own->files.texts;

    secret_init(&own->passphrase, CA_PASSPHRASE_MAX);
    s->ca_passphrase_file = args_text(a, "ca-passphrase-file", NULL);
    if (s->ca_passphrase_file && s->ca_passphrase_file[0] != '/')
        return err_set(err, ERR_INVALID, "--ca-passphrase-file %s: write a whole path, /...: the server reads it at each start", s->ca_passphrase_file);
    if (passphrase_find(a, s, &own->passphrase, err))
        return -1;
    if (!dir)
        return 0;
    if (cacerts_read(dir, &own->files, err))
        return err_wrap(err, "--ca");
    own->is_given = true;
    own->texts = (struct authority_texts){.certificate = {cacerts_names[CACERTS_CERTIFICATE], secret_str(&t[CACERTS_CERTIFICATE])},
                                          .key = {cacerts_names[CACERTS_KEY], secret_str(&t[CACERTS_KEY])},
                                          .chain = {cacerts_names[CACERTS_CHAIN], secret_str(&t[CACERTS_CHAIN])},
                                          .roots = {cacerts_names[CACERTS_ROOTS], secret_str(&t[CACERTS_ROOTS])},
                                          .passphrase = secret_str(&own->passphrase)};
    return 0;
}

static void own_ca_done(struct own_ca *own)
{
    if (own->is_given)
        cacerts_done(&own->files);
    secret_done(&own->passphrase);
}

/* As the state folder's owner. */
static int create_state(struct server_state *s, const struct own_ca *own, const char *ini, struct str creator, struct buf *join,
                        struct arena *a, struct err *err)
{
    const char *state = s->settings.state_dir, *ca = server_path(a, state, SERVER_CA);
    const struct ca_source source = {.trust_domain = str_from(s->settings.trust_domain),
                                     .passphrase = secret_str(&own->passphrase),
                                     .shares_root_key = true,
                                     .given = own->is_given ? &own->texts : NULL};
    struct secret record;

    secret_init(&record, CA_RECORD_MAX);
    if (init_claim_folder(state, ini, a, err) == 0 && ca_create(ca, &source, clock_wall_ms(), &record.buf, err) == 0)
        s->ca = ca_look(ca, secret_str(&record), STR_NONE, err); /* for the pin of the first token */
    secret_done(&record);
    s->store = s->ca ? store_create(server_path(a, state, SERVER_DATABASE), err) : NULL;
    if (s->store && (authority_row_write(s->store, STR_NONE, ca_record(s->ca), NULL, err) || ca_write_folder(s->ca, err) ||
                     ledger_secret_make(s->store, err)))
        return -1;
    return s->store ? first_token(s, creator, join, err) : -1;
}

int init_check_readable(const char *flag, const char *path, struct err *err)
{
    if (!path || faccessat(AT_FDCWD, path, R_OK, AT_EACCESS) == 0)
        return 0;
    return err_set(err, ERR_INVALID,
                   "--%s %s: the account of the server (user %u) cannot read it: "
                   "chown %u %s",
                   flag, path, (unsigned)geteuid(), (unsigned)geteuid(), path);
}

static int check_cluster(struct server_settings *s, struct arena *a, struct err *err)
{
    struct own_member member;
    int rc = 0;

    init_link_directly(s, a);
    own_member_init(&member, s->state_dir);
    own_member_plan(&member, s);
    if (!own_member_pid(&member)) /* else there is a server here, which is said later */
        rc = own_member_check_machine(&member, err);
    own_member_done(&member);
    return rc ? err_wrap(err, "--cluster") : 0;
}

static int want_cluster(const char *state, bool is_wanted, struct err *err)
{
    struct own_member member;
    int rc;

    own_member_init(&member, state);
    rc = own_member_set_wanted(&member, is_wanted, err);
    own_member_done(&member);
    return rc;
}

/* A server that fails at it runs alone. */
static int check_created(const char *state, struct err *err)
{
    struct own_member member;
    bool is_still_wanted;

    own_member_init(&member, state);
    is_still_wanted = own_member_is_wanted(&member);
    own_member_done(&member);
    return is_still_wanted ? err_set(err, ERR_IO, "the server runs, but its etcd does not: see weft status") : 0;
}

/* The settings are whose who runs the command. */
static int create(struct server_state *s, bool is_cluster, const struct own_ca *own, const struct owner *owner, const char *ini, struct str creator,
                  struct buf *join, struct arena *a, struct err *err)
{
    const char *state = s->settings.state_dir;

    if (owner_become_with_groups(owner, err) || init_check_readable("ca-passphrase-file", s->settings.ca_passphrase_file, err) ||
        create_state(s, own, ini, creator, join, a, err) || want_cluster(state, is_cluster, err) ||
        owner_return(owner, err) || server_settings_write(ini, &s->settings, err))
        return -1;
    (void)unlink(server_path(a, state, SERVER_UNFINISHED)); /* or at the first start */
    return 0;
}

/* The token is printed even if the start fails, because it cannot be shown again. */
static int start_and_report(const struct args *a, const struct server_state *s, const char *ini,
                            struct str join, struct err *err)
{
    const char *state = s->settings.state_dir;
    const bool starts = args_has(a, "start");
    int rc;

    output_divert(a);
    printf("  created   %s/%s\n  created   root and issuing CA of %s (P-256) in %s/%s\n"
           "  created   %s\n",
           state, SERVER_DATABASE, s->settings.trust_domain, state, SERVER_CA, ini);
    rc = starts ? unit_start(SERVER_UNIT, "start", err) : 0;
    if (starts && rc == 0)
        printf("  started   " SERVER_UNIT ", which also starts at boot\n");
    else
        printf("\n  Start the server:\n    %s\n", command_start_hint(SERVER_UNIT, "weft server run"));
    if (starts && rc == 0 && check_created(state, err))
        rc = -1;
    else if (args_has(a, "cluster"))
        printf("\n  Add two servers, each with a token of its own:\n    weft token create --server\n"
               "    weft server join TOKEN --start\n");
    if (output_is_json(a)) {
        struct output_object o;
        struct json_writer *w = output_begin(&o);

        json_str(w, "token", join);
        json_cstr(w, "stateDir", state);
        json_cstr(w, "settings", ini);
        json_bool(w, "started", starts && rc == 0);
        output_end(&o);
        return rc;
    }
    printf("\n  Add a host (valid 1 h, one use):\n    weft join %.*s%s\n", STR_ARG(join),
           starts ? " --start" : "");
    return rc;
}

/* The machine of a server may be a member of its own mesh; init_claim_folder() refuses that. */
static int refuse_member(const struct args *a, const char *ini, struct arena *arena, struct err *err)
{
    const char *state = args_path(a, "state-dir", "WEFT_STATE_DIR", "/var/lib/weft");

    if (file_exists(ini) || !file_exists(server_path(arena, state, "agent/agent.json")))
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "this host is a member of a mesh already (%s/agent), and this would create another mesh: to add a server to its mesh, use "
                   "weft server join; to begin anew, run weft leave first", state);
}

int server_init(const struct args *a)
{
    struct server_state s = {0};
    struct arena arena;
    struct owner owner;
    struct own_ca own = {.is_given = false};
    struct err err;
    struct secret join;
    const char *ini, *dir = args_path(a, "config-dir", "WEFT_CONFIG_DIR", SERVER_CONFIG_DIR);
    int rc = -1, lock = -1;

    arena_init(&arena);
    secret_init(&join, 4096);
    ini = server_config_path(a, &arena);
    if (refuse_member(a, ini, &arena, &err) == 0 && init_read_settings(a, &s.settings, &arena, &err) == 0 && read_own_ca(a, &s.settings, &own, &err) == 0 &&
        init_check_settings(&s.settings, &arena, &err) == 0 && unit_check(a, SERVER_UNIT, &err) == 0 &&
        (!args_has(a, "cluster") || check_cluster(&s.settings, &arena, &err) == 0) &&
        file_mkdirs(dir, 0755, &err) == 0 &&
        ownership_open(a, &s.settings, s.settings.state_dir, &owner, &err) == 0) {
        (void)umask(077); /* what others may read says so when it is made */
        lock = init_lock_folder(s.settings.state_dir, &err);
        if (lock >= 0)
            rc = create(&s, args_has(a, "cluster"), &own, &owner, ini, arena_printf(&arena, "uid %u", getuid()), &join.buf, &arena, &err);
    }
    store_close(s.store);
    ca_close(s.ca);
    own_ca_done(&own);
    if (lock >= 0)
        close(lock);
    if (rc == 0)
        rc = start_and_report(a, &s, ini, secret_str(&join), &err);
    secret_done(&join);
    arena_done(&arena);
    return rc ? command_failed(&err) : EXIT_DONE;
}
