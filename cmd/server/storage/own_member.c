#include "cmd/server/storage/own_member.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/server/state/settings.h"
#include "cmd/server/storage/storage.h"
#include "mesh/base/version.h"
#include "mesh/base/xxh64.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/spawn.h"
#include "proxy/rpc/serve.h"
#include "proxy/wire/http.h"

#define PROGRAM     "etcd"
#define OLDEST      304u
#define VERSION_MS  5000
#define LOG_BYTES   (UINT64_C(128) << 20) /* a new member reserves two files for its log */
#define FILE_BYTES  (64u << 10)
#define DATA_PREFIX "data-"

static const char *path_of(const struct own_member *m, const char *name, char out[PATH_MAX])
{
    (void)snprintf(out, PATH_MAX, "%s/%s", m->dir, name); /* one that is cut does not exist */
    return out;
}

static const char *data_path(const struct own_member *m, const char *below, char out[PATH_MAX])
{
    (void)snprintf(out, PATH_MAX, "%s/" DATA_PREFIX "%llx%s", m->dir, (unsigned long long)m->data,
                   below);
    return out;
}

/* ---- member.json ---- */

void own_member_init(struct own_member *m, const char *state_dir)
{
    *m = (struct own_member){.link = "", .name = "", .initial = ""};
    arena_init(&m->arena);
    m->dir = server_path(&m->arena, state_dir, SERVER_ETCD);
    m->ca_file = server_path(&m->arena, m->dir, "ca.pem");
    m->cert_file = server_path(&m->arena, m->dir, "cert.pem");
    m->key_file = server_path(&m->arena, m->dir, "key.pem");
}

void own_member_done(struct own_member *m)
{
    arena_done(&m->arena);
}

void own_member_plan(struct own_member *m, const struct server_settings *s)
{
    m->link = arena_str(&m->arena, str_from(server_link_address(s, &m->arena))).p;
    m->listen = server_link_listen(s);
}

static int read_member(struct own_member *m, const struct node *root, struct err *err)
{
    uint64_t id, data;

    if (!addr_parse(node_text(root, "listen"), &m->listen) ||
        !str_hex(node_text(root, "id"), UINT64_MAX, &id) ||
        !str_hex(node_text(root, "data"), UINT64_MAX, &data))
        return err_set(err, ERR_INVALID, "it is damaged");
    m->link = arena_str(&m->arena, node_text(root, "link")).p;
    m->name = arena_str(&m->arena, node_text(root, "name")).p;
    m->initial = arena_str(&m->arena, node_text(root, "initial")).p;
    m->id = id;
    m->data = data;
    m->votes = node_is_true(root, "votes");
    m->is_local = node_is_true(root, "local");
    return 0;
}

int own_member_load(struct own_member *m, struct err *err)
{
    char path[PATH_MAX];
    struct node *root;
    struct buf text;
    int rc = 0;

    if (file_is_absent(path_of(m, "member.json", path)))
        return err_set(err, ERR_MISSING, "this machine has no member of etcd that weft runs");
    buf_init(&text, FILE_BYTES);
    if (file_read(path, &text, err) || json_read(buf_str(&text), &m->arena, &root, err) ||
        read_member(m, root, err))
        rc = err_wrap(err, "%s", path);
    buf_done(&text);
    return rc;
}

int own_member_save(const struct own_member *m, struct err *err)
{
    char path[PATH_MAX], listen[ADDR_TEXT_MAX];
    struct buf text;
    struct json_writer w = json_writer(&text);
    int rc;

    buf_init(&text, FILE_BYTES);
    json_object(&w, NULL);
    json_cstr(&w, "link", m->link);
    json_cstr(&w, "listen", addr_format(&m->listen, listen));
    json_cstr(&w, "name", m->name);
    json_cstr(&w, "initial", m->initial);
    json_strf(&w, "id", "%llx", (unsigned long long)m->id);
    json_strf(&w, "data", "%llx", (unsigned long long)m->data);
    json_bool(&w, "votes", m->votes);
    json_bool(&w, "local", m->is_local);
    json_end(&w);
    rc = file_write(path_of(m, "member.json", path), buf_str(&text), 0600, err);
    buf_done(&text);
    return rc;
}

/* ---- addresses ---- */

struct str own_member_host(const struct own_member *m)
{
    struct str host = http_host_only(str_from(m->link));

    return str_starts(host, STR("[")) ? str_sub(host, 1, host.n - 2) : host;
}

struct str own_member_address(struct str link, unsigned distance, struct arena *a)
{
    struct str host = http_host_only(link);
    uint64_t port;

    if (!str_uint(str_sub(link, host.n + 1, link.n), 1, UINT16_MAX, &port))
        port = SERVER_LINK_PORT;
    return arena_printf(a, "%.*s:%u", STR_ARG(host), (unsigned)port + distance);
}

struct str own_member_url(const struct own_member *m, unsigned distance, struct arena *a)
{
    return arena_printf(a, "https://%s",
                        str_cstr(own_member_address(str_from(m->link), distance, a)));
}

struct etcd_settings own_member_settings(const struct own_member *m, struct arena *a)
{
    return (struct etcd_settings){.endpoints = own_member_url(m, OWN_MEMBER_CLIENT_PORT, a).p,
                                  .prefix = ETCD_PREFIX_DEFAULT,
                                  .ca_file = m->ca_file,
                                  .cert_file = m->cert_file,
                                  .key_file = m->key_file,
                                  .is_managed = true};
}

bool own_member_has_address(const struct own_member *m)
{
    struct addr at;

    return addr_parse_ip(own_member_host(m), &at) && local_address_exists(&at);
}

static struct addr listen_address(const struct own_member *m, unsigned distance)
{
    struct addr at = m->listen;

    at.port = (uint16_t)(at.port + distance);
    return at;
}

/* ---- checks before a member is made ---- */

unsigned own_member_version(struct str text)
{
    uint64_t major, minor;
    struct str part;

    if (!str_cut(&text, '.', &part) || !str_uint(part, 1, 99, &major) ||
        !str_cut(&text, '.', &part) || !str_uint(part, 0, 99, &minor))
        return 0;
    return (unsigned)(100 * major + minor);
}

int own_member_check_program(char version[OWN_MEMBER_VERSION_BYTES], struct err *err)
{
    static const char *const argv[] = {PROGRAM, "--version", NULL};
    struct spawn s = spawn_command(argv);
    struct str rest, label, number;
    struct buf out;
    int status, rc;

    s.in = s.errors = SPAWN_NULL;
    buf_init(&out, FILE_BYTES);
    rc = spawn_run(&s, VERSION_MS, &out, NULL, &status, err);
    rest = buf_str(&out);
    if (rc || !str_cut(&rest, ':', &label) || !str_next(&rest, '\n', &number))
        number = STR("");
    str_fit(version, OWN_MEMBER_VERSION_BYTES, str_trim(number));
    buf_done(&out);
    if (own_member_version(str_from(version)) >= OLDEST)
        return 0;
    return err_set(err, ERR_INVALID,
                   "this machine needs etcd 3.4 or later in its PATH: " OWN_MEMBER_INSTALL);
}

/* Before 3.5.20, etcd records in only one of two places that a learner was promoted, and 3.6 reads
 * the other. All members but the first have been learners. */
int own_member_check_upgrade(struct str from, struct str to, struct err *err)
{
    if (!own_member_version(from) || own_member_version(to) < 306 ||
        version_compare(from, STR("3.5.20")) >= 0)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "etcd %.*s cannot follow %.*s: first run all members with the latest 3.5, which "
                   "must be 3.5.20 or later",
                   STR_ARG(to), STR_ARG(from));
}

bool own_member_was_refused(const struct own_member *m, struct buf *why)
{
    char path[PATH_MAX];
    struct err absent;

    return file_read(path_of(m, "refused", path), why, &absent) == 0;
}

int own_member_listen(const struct own_member *m, unsigned distance, struct err *err)
{
    struct addr at = listen_address(m, distance);
    int fd;

    if (m->listen.port + distance > UINT16_MAX)
        return err_set(err, ERR_INVALID,
                       "etcd needs the ports above %u: choose a lower link_listen", m->listen.port);
    fd = serve_listen_tcp(&at, err);
    return fd >= 0 ? fd : err_wrap(err, "the servers and their etcd need port %u", at.port);
}

int own_member_check_machine(const struct own_member *m, struct err *err)
{
    char version[OWN_MEMBER_VERSION_BYTES];

    if (own_member_check_program(version, err))
        return -1;
    for (unsigned port = OWN_MEMBER_CLIENT_PORT; port <= OWN_MEMBER_PEER_PORT; port++) {
        int fd = own_member_listen(m, port, err);

        if (fd < 0)
            return -1;
        close(fd);
    }
    return 0;
}

int own_member_check_disk(const char *state_dir, struct err *err)
{
    if (storage_has_room(state_dir, LOG_BYTES))
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "a member of etcd needs %u MiB at once, and %s has no space for that: free "
                   "some, for example by deleting the etcd in any folders replaced-TIME there",
                   (unsigned)(LOG_BYTES >> 20), state_dir);
}

/* ---- the folder ---- */

bool own_member_is_wanted(const struct own_member *m)
{
    char path[PATH_MAX];

    return file_exists(path_of(m, "wanted", path));
}

int own_member_set_wanted(const struct own_member *m, bool is_wanted, struct err *err)
{
    char path[PATH_MAX];

    (void)path_of(m, "wanted", path);
    if (!is_wanted)
        return unlink(path) && errno != ENOENT ? err_errno(err, ERR_IO, "%s", path) : 0;
    if (file_mkdirs(m->dir, 0700, err))
        return -1;
    return file_write(path, STR("the server creates a cluster of etcd at its next start\n"), 0600,
                      err);
}

bool own_member_has_data(const struct own_member *m)
{
    char path[PATH_MAX];

    return !file_is_absent(data_path(m, "/member/wal", path));
}

/* A member that has run and starts without its data would break its promises to the others. */
bool own_member_can_start(const struct own_member *m)
{
    return m->data && (m->initial[0] || own_member_has_data(m));
}

void own_member_remove_old_data(const struct own_member *m)
{
    static const char *const any[] = {"", NULL};
    char path[PATH_MAX], own[PATH_MAX], **names;
    struct err ignored; /* the next call tries again */
    size_t count;

    if (file_list(m->dir, any, &names, &count, &ignored))
        return;
    for (size_t i = 0; i < count; i++) {
        if (str_starts(str_from(names[i]), STR(DATA_PREFIX)) &&
            strcmp(path_of(m, names[i], path), data_path(m, "", own)) != 0)
            (void)file_remove_tree(path, &ignored);
    }
    file_list_free(names, count);
}

void own_member_dissolve(struct own_member *m)
{
    char path[PATH_MAX];

    (void)unlink(path_of(m, "member.json", path)); /* there may be none */
    own_member_signal(m, SIGKILL);
    m->id = m->data = 0;
    m->initial = "";
    m->votes = false;
    own_member_remove_old_data(m);
}

/* ---- the process ---- */

pid_t own_member_pid(const struct own_member *m)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    char path[PATH_MAX];
    int fd = open(path_of(m, "lock", path), O_RDONLY | O_CLOEXEC);
    bool is_held = fd >= 0 && fcntl(fd, F_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;

    if (fd >= 0)
        close(fd);
    return is_held ? MAX(lock.l_pid, 0) : 0;
}

/* Every start writes the lock. */
int64_t own_member_started_ns(const struct own_member *m)
{
    char path[PATH_MAX];
    struct stat st;

    if (stat(path_of(m, "lock", path), &st))
        return 0;
    return (int64_t)st.st_mtim.tv_sec * 1000000000 + st.st_mtim.tv_nsec;
}

void own_member_signal(const struct own_member *m, int signal_number)
{
    pid_t pid = own_member_pid(m);

    if (pid > 0)
        (void)kill(pid, signal_number); /* it may have ended meanwhile */
}

static uint64_t trust_hash(const struct own_member *m)
{
    struct err unread; /* etcd reports it */
    struct buf pem;
    uint64_t hash;

    buf_init(&pem, FILE_BYTES);
    hash = file_read(m->ca_file, &pem, &unread) ? 0 : xxh64(buf_str(&pem), 0);
    buf_done(&pem);
    return hash;
}

bool own_member_has_old_trust(const struct own_member *m)
{
    char path[PATH_MAX];
    struct err unread;
    struct buf text;
    uint64_t hash;
    bool is_old;

    buf_init(&text, FILE_BYTES);
    is_old = file_read(path_of(m, "lock", path), &text, &unread) ||
             !str_hex(buf_str(&text), UINT64_MAX, &hash) || hash != trust_hash(m);
    buf_done(&text);
    return is_old;
}

/* The descriptor stays open in etcd, which thereby holds the lock. */
static int take_lock(const struct own_member *m, struct err *err)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    char path[PATH_MAX];
    int fd = open(path_of(m, "lock", path), O_RDWR | O_CREAT, 0600);

    if (fd < 0)
        return err_errno(err, errno == ENOENT ? ERR_MISSING : ERR_IO, "%s", path);
    if (fcntl(fd, F_SETLK, &lock)) {
        close(fd);
        return err_set(err, ERR_CONFLICT, "the member of etcd runs already");
    }
    if (dprintf(fd, "%016llx", (unsigned long long)trust_hash(m)) < 0)
        return err_errno(err, ERR_IO, "%s", path);
    return 0;
}

static const char *listen_url(struct own_member *m, unsigned distance, bool is_alone)
{
    struct addr at = listen_address(m, distance);
    char text[ADDR_TEXT_MAX];

    if (is_alone)
        return arena_printf(&m->arena, "https://127.0.0.1:%u", at.port).p;
    return arena_printf(&m->arena, "https://%s", addr_format(&at, text)).p;
}

/* etcd 3.5 knows only the first name, 3.7 only the second, and 3.6 refuses both together. */
static const char *skip_san_variable(const char *version)
{
    if (own_member_version(str_from(version)) < 306)
        return "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION";
    return "ETCD_PEER_SKIP_CLIENT_SAN_VERIFICATION";
}

/* Variables, because etcd refuses a flag that its version lacks, and only warns of a variable. The
 * address from which a peer connects need not be the one in its certificate. */
static int set_environment(struct own_member *m, const char *version, bool is_alone,
                           struct err *err)
{
    static const char *const defaults[][2] = {
        {"ETCD_AUTO_COMPACTION_MODE", "periodic"}, {"ETCD_AUTO_COMPACTION_RETENTION", "10m"},
        {"ETCD_SNAPSHOT_COUNT", "10000"},          {"ETCD_LOG_LEVEL", "warn"},
        {"ETCD_ENABLE_GRPC_GATEWAY", "false"},     {"ETCD_LOG_OUTPUTS", "stderr"},
    };
    struct arena *a = &m->arena;
    const char *peer_url = own_member_url(m, OWN_MEMBER_PEER_PORT, a).p;
    char data[PATH_MAX];
    const char *const fixed[][2] = {
        {"ETCD_NAME", m->name},
        {"ETCD_DATA_DIR", data_path(m, "", data)},
        {"ETCD_LISTEN_CLIENT_URLS", listen_url(m, OWN_MEMBER_CLIENT_PORT, is_alone)},
        {"ETCD_LISTEN_PEER_URLS", listen_url(m, OWN_MEMBER_PEER_PORT, is_alone)},
        {"ETCD_ADVERTISE_CLIENT_URLS", own_member_url(m, OWN_MEMBER_CLIENT_PORT, a).p},
        {"ETCD_INITIAL_ADVERTISE_PEER_URLS", peer_url},
        {"ETCD_INITIAL_CLUSTER",
         m->initial[0] ? m->initial : arena_printf(a, "%s=%s", m->name, peer_url).p},
        {"ETCD_INITIAL_CLUSTER_STATE", m->id ? "existing" : "new"},
        {"ETCD_INITIAL_CLUSTER_TOKEN", m->name},
        {"ETCD_FORCE_NEW_CLUSTER", is_alone ? "true" : "false"},
        {"ETCD_TRUSTED_CA_FILE", m->ca_file},
        {"ETCD_CERT_FILE", m->cert_file},
        {"ETCD_KEY_FILE", m->key_file},
        {"ETCD_CLIENT_CERT_AUTH", "true"},
        {"ETCD_PEER_TRUSTED_CA_FILE", m->ca_file},
        {"ETCD_PEER_CERT_FILE", m->cert_file},
        {"ETCD_PEER_KEY_FILE", m->key_file},
        {"ETCD_PEER_CLIENT_CERT_AUTH", "true"},
        {skip_san_variable(version), "true"},
        {"ETCD_PRE_VOTE", "true"},
        {"NO_PROXY", "*"},
    };
    int rc = unsetenv("NOTIFY_SOCKET") | unsetenv("ETCD_CONFIG_FILE");

    for (size_t i = 0; i < COUNT(defaults); i++)
        rc |= setenv(defaults[i][0], defaults[i][1], false);
    for (size_t i = 0; i < COUNT(fixed); i++)
        rc |= setenv(fixed[i][0], fixed[i][1], true);
    return rc ? err_errno(err, ERR_IO, "the environment of etcd") : 0;
}

/* On a clone, the member would vote in the name of the original, whose log then falls behind what
 * the leader knows of it. */
static int check_address(const struct own_member *m, struct err *err)
{
    if (!m->is_local || own_member_has_address(m))
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "the member of etcd belongs to %.*s, which is not an address of this machine "
                   "now: add this machine with weft server join --replace, and unless it is a "
                   "clone, first run weft server remove on another server",
                   STR_ARG(own_member_host(m)));
}

/* Refuse an installed etcd that cannot take over the member's data, and leave the reason for the
 * server. Otherwise note its version. */
static int check_installed(const struct own_member *m, const char *version, struct err *err)
{
    char path[PATH_MAX];
    struct err ignored; /* without these files, the member runs as it would without the check */
    struct buf last;
    int rc = 0;

    buf_init(&last, OWN_MEMBER_VERSION_BYTES);
    if (file_read(path_of(m, "version", path), &last, &ignored) == 0 && own_member_has_data(m))
        rc = own_member_check_upgrade(buf_str(&last), str_from(version), err);
    if (rc == 0 && !str_eq(buf_str(&last), str_from(version)))
        (void)file_write(path, str_from(version), 0600, &ignored);
    buf_done(&last);
    if (rc)
        (void)file_write(path_of(m, "refused", path), str_from(err->text), 0600, &ignored);
    else
        (void)unlink(path_of(m, "refused", path)); /* usually there is none */
    return rc;
}

/* The lock comes before the load that counts: the server changes member.json, and then ends
 * whoever has the lock. */
int own_member_exec(struct own_member *m, bool is_alone, struct err *err)
{
    char version[OWN_MEMBER_VERSION_BYTES] = "";

    /* Before the lock, so that a refusal is not taken for a crash. */
    if (own_member_load(m, err) == 0) {
        if (!is_alone && check_address(m, err))
            return -1;
        if (own_member_check_program(version, err) == 0 && check_installed(m, version, err))
            return -1;
    }
    if (take_lock(m, err) || own_member_load(m, err))
        return -1;
    if (!own_member_can_start(m))
        return err_set(err, ERR_MISSING,
                       "the data of this machine's member of etcd is gone: weft-server makes a new "
                       "member if the others have a majority; see weft status");
    if (set_environment(m, version, is_alone, err))
        return -1;
    (void)execlp(PROGRAM, PROGRAM, (char *)NULL); /* it returns only on failure */
    return err_errno(err, ERR_IO, "etcd cannot be started (" OWN_MEMBER_INSTALL ")");
}
