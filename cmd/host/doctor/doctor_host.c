/* weft doctor: checks of the machine. They read /proc, /sys and /etc, or ask the agent. */
#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/timex.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "cmd/agent/dns/resolved.h"
#include "cmd/agent/host/conntrack.h"
#include "cmd/host/doctor/doctor.h"
#include "cmd/host/install/installation.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/sockdiag.h"
#include "mesh/os/unix_socket.h"
#include "proxy/rpc/fetch.h"
#include "proxy/worker/owner.h"

#define FILE_BYTES     (256u << 10)
#define DISK_LOW_BYTES (100ull << 20)
#define PORTS_LOW      20000u /* ephemeral ports; a proxy needs two for each call */
#define MTU_MIN        1280u  /* RFC 8200 */
#define FILES_HIGH     80u    /* percent */
#define ANSWER_MS      5000
#define TEST_POLLS     300u
#define TEST_POLL_MS   50u

/* Returns an empty text if the file is absent or unreadable. */
static struct str read_file(struct doctor *d, const char *path)
{
    struct str text = STR_NONE;
    struct err ignored;
    struct buf b;

    buf_init(&b, FILE_BYTES);
    if (file_read(path, &b, &ignored) == 0)
        text = arena_str(&d->arena, buf_str(&b));
    buf_done(&b);
    return text;
}

static bool read_number(struct doctor *d, const char *path, uint64_t *out)
{
    return str_uint(str_trim(read_file(d, path)), 0, UINT64_MAX, out);
}

/* ---- kernel ---- */

/* The version says little, because distributions backport features. doctor_capture tries the rest.
 */
void doctor_kernel(struct doctor *d)
{
    struct sockdiag_features sockets = sockdiag_features();
    const char *no_units = owner_why_no_units();
    struct utsname u = {0};

    (void)uname(&u); /* it fails only for a bad pointer */
    if (!sockets.has_sockets) {
        doctor_report(d, DOCTOR_WARNING, "kernel",
                      "Linux %s does not list sockets, so run_as, unit and containers do not work, "
                      "and STRICT does not reset older connections",
                      u.release);
        doctor_remedy(d, "modprobe tcp_diag, or install a kernel that has it");
        return;
    }
    doctor_report(d, DOCTOR_FINE, "kernel", "Linux %s lists sockets with their users", u.release);
    if (no_units)
        doctor_report(d, DOCTOR_SKIPPED, "units",
                      "callers cannot be identified by unit, because %s", no_units);
    else
        doctor_report(d, DOCTOR_FINE, "units", "callers can be identified by unit");
}

void doctor_installation(struct doctor *d)
{
    const char *hiding = installation_hiding_file(&d->arena);

    if (!hiding) {
        doctor_report(d, DOCTOR_FINE, "installation", "no second installation hides this one");
        return;
    }
    doctor_report(d, DOCTOR_ERROR, "installation", "%s hides the installation below /usr", hiding);
    doctor_remedy(d, INSTALLATION_REMEDY);
}

/* ---- libraries ---- */

/* The process that listens at a socket; 0 if there is none, or if this user may not connect. */
static pid_t listener_of(const char *socket)
{
    struct ucred peer = {0};
    struct err ignored;
    const int fd = unix_connect(str_from(socket), SOCK_STREAM | SOCK_NONBLOCK, &ignored);

    if (fd < 0)
        return 0;
    if (unix_peer(fd, &peer, &ignored))
        peer.pid = 0;
    (void)close(fd);
    return peer.pid;
}

/* Lists the shared libraries in /proc/PID/maps whose files have been replaced or removed. */
static void list_replaced(FILE *maps, struct buf *out)
{
    const struct str mark = STR(" (deleted)\n");
    char text[PATH_MAX + 128];

    while (fgets(text, sizeof(text), maps)) {
        struct str name = str_from(strrchr(text, '/'));

        if (!strstr(text, " r-xp ") || !str_ends(name, mark) || !str_contains(name, ".so"))
            continue;
        name = str_sub(name, 1, name.n - mark.n - 1);
        buf_printf(out, "%s%.*s", out->n ? ", " : "", STR_ARG(name));
    }
}

/* An agent inherits its socket in a restart, and the kernel then still names the first one. */
static pid_t serving_agent(const struct doctor *d)
{
    const struct node *list = d->running ? node_path(d->running, "processes") : NULL;

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (str_eq(node_text(n, "name"), STR("agent")))
            return (pid_t)node_uint(n, "pid");
    }
    return 0;
}

static void check_libraries(struct doctor *d, const char *daemon, pid_t pid)
{
    FILE *maps = pid ? fopen(arena_printf(&d->arena, "/proc/%d/maps", pid).p, "re") : NULL;
    struct buf replaced;

    if (!maps) {
        if (pid) {
            doctor_report(d, DOCTOR_SKIPPED, "libraries",
                          "this user cannot see the libraries of the %s", daemon);
            doctor_remedy(d, "run weft doctor as root");
        }
        return;
    }
    buf_init(&replaced, FILE_BYTES);
    list_replaced(maps, &replaced);
    (void)fclose(maps);
    if (replaced.n > 0) {
        doctor_report(d, DOCTOR_WARNING, "libraries",
                      "the %s still runs with libraries that have been replaced: %.*s", daemon,
                      STR_ARG(buf_str(&replaced)));
        doctor_remedy(d, "their fixes apply after a restart: systemctl restart weft-%s", daemon);
    } else {
        doctor_report(d, DOCTOR_FINE, "libraries", "the %s runs with the installed libraries",
                      daemon);
    }
    buf_done(&replaced);
}

void doctor_libraries(struct doctor *d)
{
    check_libraries(d, "agent", serving_agent(d));
    check_libraries(d, "server", listener_of(d->server_socket));
}

/* ---- clock ---- */

void doctor_clock(struct doctor *d)
{
    struct timex t = {0}; /* without modes, adjtimex only reads */
    int64_t released_ms = 0;

    if (time_parse(STR(WEFT_RELEASED "T00:00:00Z"), &released_ms) &&
        clock_wall_ms() < released_ms) {
        doctor_report(d, DOCTOR_ERROR, "clock",
                      "the clock shows a day before the release of this program: no certificate is "
                      "valid yet");
        doctor_remedy(d, "%s chrony, or timedatectl set-time", doctor_installer());
    } else if (adjtimex(&t) == TIME_ERROR || (t.status & STA_UNSYNC)) {
        doctor_report(d, DOCTOR_WARNING, "clock",
                      "no time server synchronizes the clock, on which certificates depend");
        doctor_remedy(d, "%s chrony, or start the time service that this host has",
                      doctor_installer());
    } else {
        doctor_report(d, DOCTOR_FINE, "clock", "a time server synchronizes the clock");
    }
}

/* ---- names ---- */

/* Return the rest of the line that begins with `key`. */
static struct str find_line(struct str text, struct str key)
{
    struct str line;

    while (str_next(&text, '\n', &line)) {
        line = str_trim(line);
        if (str_starts(line, key))
            return str_trim(str_sub(line, key.n, line.n));
    }
    return STR_NONE;
}

void doctor_names(struct doctor *d)
{
    const char *resolv_conf =
        d->settings.resolv_conf ? d->settings.resolv_conf : "/etc/resolv.conf";
    struct str hosts = find_line(read_file(d, "/etc/nsswitch.conf"), STR("hosts:"));

    if (hosts.n > 0 && !str_has_word(hosts, STR("dns")) && !str_has_word(hosts, STR("resolve"))) {
        doctor_report(
            d, DOCTOR_ERROR, "nsswitch",
            "programs ask no nameserver, so they do not find services by name: hosts: %.*s",
            STR_ARG(hosts));
        doctor_remedy(d, "add dns to the line \"hosts:\" of /etc/nsswitch.conf");
    } else if (resolved_is_too_old()) {
        doctor_report(d, DOCTOR_ERROR, "nsswitch", RESOLVED_TOO_OLD);
        doctor_remedy(d, RESOLVED_TOO_OLD_REMEDY);
    } else {
        doctor_report(d, DOCTOR_FINE, "nsswitch", "programs ask nameservers");
    }
    if (find_line(read_file(d, resolv_conf), STR("nameserver ")).n == 0) {
        doctor_report(d, DOCTOR_ERROR, "nameserver",
                      "%s names no nameserver: the agent answers for services in its place",
                      resolv_conf);
        doctor_remedy(d, "add one: nameserver 10.0.0.2");
    } else {
        doctor_report(d, DOCTOR_FINE, "nameserver", "%s names a nameserver", resolv_conf);
    }
}

/* ---- connection tracking ---- */

void doctor_conntrack(struct doctor *d)
{
    enum doctor_severity severity = DOCTOR_FINE;
    struct conntrack_use use;

    if (!conntrack_read(CONNTRACK_PROC, &use)) {
        doctor_report(d, DOCTOR_SKIPPED, "conntrack",
                      d->proxy ? "connections are not tracked"
                               : "connections are not tracked yet: the agent's rules begin it");
        return;
    }
    if (use.entries >= use.limit)
        severity = DOCTOR_ERROR;
    else if (use.entries * 100 >= use.limit * CONNTRACK_HIGH_PERCENT)
        severity = DOCTOR_WARNING;
    doctor_report(d, severity, "conntrack", "%llu of %llu entries are in use",
                  (unsigned long long)use.entries, (unsigned long long)use.limit);
    if (severity != DOCTOR_FINE)
        doctor_remedy(d, "when the table is full, new connections fail: " CONNTRACK_REMEDY,
                      (unsigned long long)conntrack_advised_limit(&use));
}

/* ---- files and ports ---- */

/* Check the state folder, or the parent in which it will be created. */
static void check_disk(struct doctor *d)
{
    char path[4096];
    struct statvfs fs;
    uint64_t free_bytes;

    (void)snprintf(path, sizeof(path), "%s",
                   d->settings.state_dir ? d->settings.state_dir : "/var/lib");
    while (statvfs(path, &fs) && errno == ENOENT && strrchr(path, '/') > path)
        *strrchr(path, '/') = 0;
    if (statvfs(path, &fs))
        return; /* this user may lack access */
    free_bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
    doctor_report(d,
                  free_bytes == 0               ? DOCTOR_ERROR
                  : free_bytes < DISK_LOW_BYTES ? DOCTOR_WARNING
                                                : DOCTOR_FINE,
                  "disk", "%llu MB are free at %s", (unsigned long long)(free_bytes >> 20), path);
    if (d->last->severity != DOCTOR_FINE)
        doctor_remedy(
            d, "make room: without it, configuration and certificates are gone after a restart");
}

/* The kernel's file has the allocated, free and maximum counts, separated by tabs. */
static void check_descriptors(struct doctor *d)
{
    struct str text = str_trim(read_file(d, "/proc/sys/fs/file-nr")), field;
    uint64_t used, max;

    if (!str_cut(&text, '\t', &field) || !str_uint(field, 0, UINT64_MAX, &used) ||
        !str_cut(&text, '\t', &field) || !str_uint(str_trim(text), 1, UINT64_MAX, &max))
        return; /* an unknown format */
    doctor_report(d, used / (max / 100 + 1) >= FILES_HIGH ? DOCTOR_WARNING : DOCTOR_FINE,
                  "open-files", "all programs together have %llu open files",
                  (unsigned long long)used);
    if (d->last->severity != DOCTOR_FINE)
        doctor_remedy(d,
                      "more than %llu may not be opened: find who has them (lsof), or sysctl -w "
                      "fs.file-max=%llu, and the same line in /etc/sysctl.d/",
                      (unsigned long long)max, (unsigned long long)max * 2);
}

void doctor_files(struct doctor *d)
{
    struct str range = str_trim(read_file(d, "/proc/sys/net/ipv4/ip_local_port_range")), first;
    uint64_t from, to;

    check_disk(d);
    check_descriptors(d);
    if (!str_cut(&range, '\t', &first) || !str_uint(first, 0, UINT16_MAX, &from) ||
        !str_uint(str_trim(range), from, UINT16_MAX, &to))
        return; /* an unknown format */
    doctor_report(d, to - from < PORTS_LOW ? DOCTOR_WARNING : DOCTOR_FINE, "local-ports",
                  "%llu ports for outgoing connections", (unsigned long long)to - from + 1);
    if (d->last->severity != DOCTOR_FINE)
        doctor_remedy(d, "sysctl -w net.ipv4.ip_local_port_range='16384 60999', and the same line "
                         "in /etc/sysctl.d/");
}

/* ---- MTU ---- */

void doctor_mtu(struct doctor *d)
{
    DIR *all = opendir("/sys/class/net");
    const struct dirent *e;
    bool is_fine = true;

    while (all && (e = readdir(all))) {
        char path[512];
        uint64_t mtu;

        (void)snprintf(path, sizeof(path), "/sys/class/net/%s/mtu", e->d_name);
        if (e->d_name[0] == '.' || !read_number(d, path, &mtu) || mtu >= MTU_MIN || mtu == 0)
            continue;
        is_fine = false;
        doctor_report(d, DOCTOR_WARNING, "mtu",
                      "%s has an MTU of %llu: IPv6 needs %u, and handshakes take more packets",
                      e->d_name, (unsigned long long)mtu, MTU_MIN);
        doctor_remedy(d, "ip link set dev %s mtu %u, if the network carries that", e->d_name,
                      MTU_MIN);
    }
    if (all)
        (void)closedir(all);
    if (is_fine)
        doctor_report(d, DOCTOR_FINE, "mtu", "no interface has a small MTU");
}

/* ---- other meshes ---- */

static const struct {
    const char *program, *mesh;
} others[] = {
    {"pilot-agent", "Istio"},
    {"ztunnel", "Istio"},
    {"envoy", "a mesh of Envoy proxies"},
    {"linkerd2-proxy", "Linkerd"},
    {"kuma-dp", "Kuma"},
    {"consul", "Consul"},
    {"cilium-agent", "Cilium"},
    {"kube-proxy", "Kubernetes"},
    {"kubelet", "Kubernetes"},
};

static bool runs(struct doctor *d, const char *program)
{
    DIR *all = opendir("/proc");
    const struct dirent *e;
    bool found = false;
    uint64_t id;

    while (all && !found && (e = readdir(all))) {
        char path[300];

        (void)snprintf(path, sizeof(path), "/proc/%s/comm", e->d_name);
        found = str_uint(str_from(e->d_name), 1, INT32_MAX, &id) &&
                str_eq(str_trim(read_file(d, path)), str_from(program));
    }
    if (all)
        (void)closedir(all);
    return found;
}

void doctor_meshes(struct doctor *d)
{
    bool is_alone = true;

    for (size_t i = 0; i < COUNT(others); i++) {
        if (!runs(d, others[i].program))
            continue;
        is_alone = false;
        doctor_report(d, DOCTOR_WARNING, "other-mesh",
                      "%s runs here: %s may redirect the same connections", others[i].program,
                      others[i].mesh);
        doctor_remedy(d, "let one of them redirect: capture = off in agent.ini, and calls go to "
                         "listeners (docs/explanations/capture.md)");
    }
    if (is_alone)
        doctor_report(d, DOCTOR_FINE, "other-mesh", "no other mesh runs here");
}

/* ---- the paths through the kernel ---- */

/* Returns the agent's answer if it has the wanted status, else NULL. */
static struct node *ask_agent(struct doctor *d, const char *method, const char *path,
                              unsigned wanted, struct arena *arena)
{
    const struct fetch_request r = {.server = {.unix_path = d->settings.socket_path},
                                    .method = str_from(method),
                                    .path = str_from(path),
                                    .host = STR("weft"),
                                    .answer_max = LIMIT_APPLY_BYTES,
                                    .timeout_ms = ANSWER_MS};
    struct node *root = NULL;
    struct err ignored;
    unsigned status;
    struct buf body;

    buf_init(&body, LIMIT_APPLY_BYTES);
    if (fetch_wait(&r, &status, &body, &ignored) || status != wanted ||
        json_read(arena_str(arena, buf_str(&body)), arena, &root, &ignored))
        root = NULL;
    buf_done(&body);
    return root;
}

static uint64_t count_of(const struct node *n, const char *name)
{
    uint64_t count;

    return n && str_uint(node_text(n, name), 0, UINT64_MAX, &count) ? count : 0;
}

static bool wait_for_test(struct doctor *d, uint64_t runs)
{
    bool has_ended = false, has_answered = true;

    for (unsigned i = 0; i < TEST_POLLS && has_answered && !has_ended; i++) {
        const struct node *status;
        struct arena arena;

        (void)usleep(TEST_POLL_MS * 1000); /* woken early is fine */
        arena_init(&arena);
        status = ask_agent(d, "GET", "/status", 200, &arena);
        has_answered = status != NULL;
        has_ended = status && count_of(node_get(status, STR("captureTest")), "runs") >= runs;
        arena_done(&arena);
    }
    return has_ended;
}

/* What fails is a problem or a note of the agent, which doctor_agent reports. */
void doctor_paths(struct doctor *d)
{
    const struct node *test;
    struct node *status;
    uint64_t runs, paths, failed;

    if (!d->running || !node_get(d->running, STR("captureTest")))
        return; /* capture is off */
    runs = count_of(ask_agent(d, "POST", "/capture/test", 202, &d->arena), "runs");
    status = runs && wait_for_test(d, runs) ? ask_agent(d, "GET", "/status", 200, &d->arena) : NULL;
    if (!status) {
        doctor_report(d, DOCTOR_SKIPPED, "capture-test", "the agent cannot test capture now");
        doctor_remedy(d, "run weft doctor as root, when the agent has its configuration");
        return;
    }
    d->running = status;
    test = node_get(status, STR("captureTest"));
    paths = count_of(test, "paths");
    failed = count_of(test, "failed");
    doctor_report(d, failed > 0 ? DOCTOR_WARNING : DOCTOR_FINE, "capture-test",
                  "%llu of %llu probes through the kernel pass",
                  (unsigned long long)(paths - failed), (unsigned long long)paths);
    if (failed > 0)
        doctor_remedy(d, "see what the agent reports below");
}
