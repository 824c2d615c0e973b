#include "cmd/agent/dns/resolved.h"

#include <net/if.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "cmd/agent/config/settings.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/owner.h"
#include "mesh/os/spawn.h"
#include "mesh/os/unix_socket.h"

#define RESOLV_CONF_MAX (1u << 20)
#define LINK            "weft0"
#define OTHER_END       "weft0-end"    /* the veth peer, if the kernel has no dummy links */
#define ADDRESS         "192.0.0.8/32" /* the dummy address of RFC 7600; a link needs an address */
#define SOCKET          "/run/systemd/resolve/io.systemd.Resolve"
#define MANAGER_DIR     "/run/NetworkManager"
#define MANAGER_CONF    MANAGER_DIR "/conf.d/weft.conf"
#define WORDS_MAX       12
#define TRIES           20 /* until systemd-resolved has noticed the new link */
#define TRY_MS          100
#define NOT_CONFIGURED  "programs that ask systemd-resolved may not find mesh names: %s"

/* ---- programs ---- */

/* Return 0 if the program succeeded. `is_quiet` discards its standard error. */
static int run_program(const char *const *argv, bool is_quiet)
{
    struct spawn s = spawn_command(argv);
    struct err err;
    int status;

    s.errors = is_quiet ? SPAWN_NULL : SPAWN_INHERIT;
    return spawn_run(&s, RESOLVED_RUN_MS, NULL, NULL, &status, &err) || status ? -1 : 0;
}

/* Run a command line whose arguments contain no spaces. */
static int run_line(const char *line, bool is_quiet)
{
    char text[512], *next = text;
    const char *argv[WORDS_MAX + 1] = {0};

    (void)snprintf(text, sizeof(text), "%s", line);
    for (size_t i = 0; i < WORDS_MAX && next; i++) {
        argv[i] = next;
        next = strchr(next, ' ');
        if (next)
            *next++ = 0;
    }
    return run_program(argv, is_quiet);
}

/* ---- the link ---- */

/* The unit's umask would hide NetworkManager's resolv.conf. */
static int make_folder(const char *path, struct err *err)
{
    if (file_exists(path) || (mkdir(path, 0755) == 0 && chmod(path, 0755) == 0))
        return 0;
    return err_errno(err, ERR_IO, "cannot make %s", path);
}

/* `nmcli networking off` would take the link down, and `on` does not bring it back. NetworkManager
 * may start later, so the setting is a file. */
static void exclude_from_network_manager(void)
{
    static const char conf[] = "[device-weft]\n"
                               "match-device=interface-name:" LINK ",interface-name:" OTHER_END "\n"
                               "managed=0\n";
    const bool has_started = file_exists(MANAGER_DIR);
    struct err err;

    if (file_exists(MANAGER_CONF) || !(has_started || file_exists("/etc/NetworkManager")))
        return;
    if (make_folder(MANAGER_DIR, &err) || make_folder(MANAGER_DIR "/conf.d", &err) ||
        file_write(MANAGER_CONF, str_from(conf), 0644, &err)) {
        log_warn("NetworkManager may take down the link " LINK ": %s", err.text);
        return;
    }
    /* The setting does not apply to a link that it has found already. */
    if (has_started && run_line("nmcli general reload conf", true) == 0 && if_nametoindex(LINK)) {
        (void)run_line("nmcli device set " LINK " managed no", false);     /* it prints a failure */
        (void)run_line("nmcli device set " OTHER_END " managed no", true); /* usually absent */
    }
}

static int make_link(struct err *err)
{
    exclude_from_network_manager();
    if (if_nametoindex(LINK) == 0 && run_line("ip link add " LINK " type dummy", true) &&
        (run_line("ip link add " LINK " type veth peer name " OTHER_END, false) ||
         run_line("ip link set " OTHER_END " up", false)))
        return err_set(err, ERR_IO, "cannot make the link " LINK);
    if (run_line("ip address replace " ADDRESS " dev " LINK, false) ||
        run_line("ip link set " LINK " up", false))
        return err_set(err, ERR_IO, "cannot set up the link " LINK);
    return 0;
}

static int remove_link(void)
{
    if (if_nametoindex(LINK) == 0)
        return 0;
    (void)unlink(MANAGER_CONF); /* most hosts have none */
    return run_line("ip link delete " LINK, false);
}

/* It becomes an argument of a program that runs as root, where "." would mean all names. */
static bool is_domain(const char *name)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.";

    return name[0] && name[0] != '.' && name[strspn(name, allowed)] == 0;
}

int resolved_configure(const char *domain, struct str zone_domain, uint16_t dns_port,
                       struct err *err)
{
    static const char *const off[] = {"default-route", "llmnr", "mdns", "dnssec", "dnsovertls"};
    const struct timespec pause = {.tv_nsec = TRY_MS * 1000000L};
    char line[512];
    int rc = -1;

    if (!is_domain(domain))
        return err_set(err, ERR_INVALID,
                       "the domain in agent.json is not a DNS name: join this host again");
    if (make_link(err))
        return -1;
    (void)snprintf(line, sizeof(line), "resolvectl dns " LINK " 127.0.0.1:%u",
                   dns_port + RESOLVED_SLOT);
    for (unsigned i = 0; i < TRIES && rc; i++) {
        rc = run_line(line, i + 1 < TRIES);
        if (rc)
            (void)nanosleep(&pause, NULL); /* an early return is harmless */
    }
    (void)snprintf(line, sizeof(line),
                   "resolvectl domain " LINK " " RESOLVED_DOMAIN " ~mesh ~%s%s%.*s", domain,
                   zone_domain.n ? " ~" : "", STR_ARG(zone_domain));
    if (rc || run_line(line, false))
        return err_set(err, ERR_IO,
                       "systemd-resolved does not take the mesh's domains for the link " LINK);
    for (size_t i = 0; i < COUNT(off); i++) {
        (void)snprintf(line, sizeof(line), "resolvectl %s " LINK " no", off[i]);
        if (run_line(line, false))
            return err_set(err, ERR_IO, "systemd-resolved refuses: %s", line);
    }
    return 0;
}

/* ---- detection ---- */

/* Return true if systemd-resolved runs in this network namespace. An agent in a namespace of its
 * own sees the host's socket, but not the same links. */
static bool is_in_our_namespace(void)
{
    struct err err;
    int fd = unix_connect(STR(SOCKET), SOCK_STREAM, &err);
    struct stat own, its;
    struct ucred who;
    char path[64];
    bool same;

    if (fd < 0)
        return false;
    same = unix_peer(fd, &who, &err) == 0;
    (void)close(fd);
    if (!same)
        return false;
    (void)snprintf(path, sizeof(path), "/proc/%d/ns/net", who.pid);
    return stat(path, &its) == 0 && stat("/proc/self/ns/net", &own) == 0 &&
           own.st_ino == its.st_ino;
}

bool resolved_is_used(const struct dns_resolv_conf *c)
{
    for (size_t i = 0; i < c->server_count; i++) {
        const struct addr *a = &c->servers[i];

        if (a->family == 4 && a->ip[0] == 127 && (a->ip[3] == 53 || a->ip[3] == 54))
            return true;
    }
    return false;
}

bool resolved_is_too_old(void)
{
    struct str rest = STR_NONE, line;
    bool is_asked = false;
    struct buf text;
    struct err err;

    if (!file_exists(RESOLVED_CONF) || file_exists(SOCKET))
        return false;
    buf_init(&text, RESOLV_CONF_MAX);
    if (file_read("/etc/nsswitch.conf", &text, &err) == 0)
        rest = buf_str(&text);
    while (str_next(&rest, '\n', &line))
        is_asked |= str_starts(line, STR("hosts:")) && str_has_word(line, STR("resolve"));
    buf_done(&text);
    return is_asked;
}

static void configure_for(const struct agent_settings *s)
{
    struct agent_member m = {0};
    struct err err;

    if (!s->standalone_dir && agent_member_read(s->state_dir, &m, &err))
        return; /* the agent reports it */
    if (resolved_configure(m.domain ? m.domain : "cluster.local", s->zone_domain, s->dns_port,
                           &err))
        log_warn(NOT_CONFIGURED, err.text);
    agent_member_done(&m);
}

/* A grandchild does the work, so that the agent need not reap it. */
void resolved_configure_async(const struct agent_settings *s)
{
    int status = 0;
    pid_t child;

    if (geteuid() != 0 || !s->capture || !s->dns || !resolved_is_in_front(s->resolv_conf) ||
        !is_in_our_namespace())
        return;
    child = fork();
    if (child == 0) {
        child = fork();
        if (child == 0)
            configure_for(s);
        _exit(child < 0);
    }
    if (child < 0 || (waitpid(child, &status, 0) == child && status != 0))
        log_warn(NOT_CONFIGURED, "no process can be made");
}

/* ---- the command ---- */

/* `m` stays empty if the agent answers no queries. */
static int read_as_agent(const struct args *args, struct agent_settings *s, struct agent_member *m,
                         struct err *err)
{
    const char *state = args_path(args, "state-dir", "WEFT_STATE_DIR", STATE_DIR);
    const struct owner owner = owner_of_agent(state);
    char dir[4096];
    int rc;

    (void)snprintf(dir, sizeof(dir), "%s/agent", state);
    if (owner_become_with_groups(&owner, err))
        return -1;
    rc = agent_settings_read(args_path(args, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR), dir,
                             SOCKET_PATH, NULL, s, err);
    if (rc == 0 && s->dns && s->capture)
        rc = agent_member_read(dir, m, err);
    return owner_return(&owner, err) ? -1 : rc;
}

int resolved_run(const struct args *args)
{
    struct agent_settings s = {0};
    struct agent_member m = {0};
    struct err err = {0};
    int rc = 0;

    if (args_has(args, "remove")) {
        args_warn(args, "config-dir state-dir", "with --remove");
        return remove_link() ? EXIT_DENIED : EXIT_DONE;
    }
    if (!is_in_our_namespace())
        return EXIT_DONE; /* this host does not use systemd-resolved */
    rc = read_as_agent(args, &s, &m, &err);
    if (rc == 0 && m.domain)
        rc = resolved_configure(m.domain, s.zone_domain, s.dns_port, &err);
    agent_member_done(&m);
    agent_settings_done(&s);
    return rc ? command_failed(&err) : EXIT_DONE;
}

bool resolved_is_in_front(const char *resolv_conf)
{
    struct dns_resolv_conf conf;
    struct buf text;
    struct err err;

    buf_init(&text, RESOLV_CONF_MAX);
    if (file_read(resolv_conf, &text, &err))
        buf_clear(&text); /* a missing file counts as empty */
    dns_read_resolv_conf(buf_str(&text), &conf);
    buf_done(&text);
    return resolved_is_used(&conf) && file_exists(RESOLVED_CONF);
}
