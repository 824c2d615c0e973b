#include "cmd/host/doctor/doctor.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cmd/agent/config/settings.h"
#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/host/doctor/readable.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/server_account.h"
#include "mesh/os/spawn.h"
#include "proxy/rpc/fetch.h"

#define ANSWER_MS   3000 /* for a response at a socket */
#define TEXT_COLUMN 28u

enum { WITH_AGENT = 1, WITH_OTHER = 2, ALWAYS = WITH_AGENT | WITH_OTHER };

static const struct {
    void (*run)(struct doctor *d);
    unsigned when;
} checks[] = {
    {doctor_kernel, WITH_AGENT},    {doctor_installation, ALWAYS}, {doctor_capture, WITH_AGENT},
    {doctor_clock, ALWAYS},         {doctor_names, WITH_AGENT},    {doctor_firewall, ALWAYS},
    {doctor_conntrack, ALWAYS},     {doctor_ports, WITH_AGENT},    {doctor_files, ALWAYS},
    {doctor_mtu, ALWAYS},           {doctor_meshes, WITH_AGENT},   {doctor_server, ALWAYS},
    {doctor_paths, WITH_AGENT},     {doctor_agent, WITH_AGENT},    {doctor_other_proxy, WITH_OTHER},
    {doctor_control_plane, ALWAYS}, {doctor_libraries, ALWAYS},    {doctor_confinement, WITH_AGENT},
};

/* ---- findings ---- */

PRINTF_LIKE(2, 0) static struct str format(struct doctor *d, const char *fmt, va_list ap)
{
    struct str text;
    struct buf b;

    buf_init(&b, 8192);
    buf_vprintf(&b, fmt, ap);
    text = arena_str(&d->arena, buf_str(&b));
    buf_done(&b);
    return text;
}

void doctor_report(struct doctor *d, enum doctor_severity severity, const char *id, const char *fmt,
                   ...)
{
    struct doctor_finding *f = ARENA_NEW(&d->arena, struct doctor_finding);
    va_list ap;

    f->severity = severity;
    f->id = id;
    va_start(ap, fmt);
    f->text = format(d, fmt, ap);
    va_end(ap);
    if (d->last)
        d->last->next = f;
    else
        d->first = f;
    d->last = f;
}

void doctor_remedy(struct doctor *d, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    d->last->remedy = format(d, fmt, ap);
    va_end(ap);
}

const char *doctor_installer(void)
{
    static const struct {
        const char *program, *command;
    } managers[] = {{"apt", "apt install"},
                    {"dnf", "dnf install"},
                    {"yum", "yum install"},
                    {"zypper", "zypper install"},
                    {"pacman", "pacman -S"}};

    for (size_t i = 0; i < COUNT(managers); i++) {
        if (spawn_finds(managers[i].program))
            return managers[i].command;
    }
    return "install the package";
}

/* ---- the state of the host ---- */

struct node *doctor_fetch(struct doctor *d, const char *socket, const char *path, struct err *err)
{
    const struct fetch_request r = {.server = {.unix_path = socket},
                                    .path = str_from(path),
                                    .host = STR("weft"),
                                    .answer_max = LIMIT_APPLY_BYTES,
                                    .timeout_ms = ANSWER_MS};
    struct node *root = NULL;
    unsigned status;
    struct buf body;
    int rc;

    buf_init(&body, LIMIT_APPLY_BYTES);
    rc = fetch_wait(&r, &status, &body, err);
    if (rc == 0 && status != 200)
        rc = err_set(err, status == 401 || status == 403 ? ERR_DENIED : ERR_IO,
                     "the response has status %u", status);
    if (rc == 0)
        rc = json_read(arena_str(&d->arena, buf_str(&body)), &d->arena, &root, err);
    buf_done(&body);
    return rc ? NULL : root;
}

static void read_host(struct doctor *d, const struct args *a)
{
    const char *state = args_path(a, "state-dir", "WEFT_STATE_DIR", STATE_DIR),
               *config = args_path(a, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR);
    const char *dir = arena_printf(&d->arena, "%s/agent", state).p;
    const char *agent_socket = args_path(a, "agent", "WEFT_AGENT_SOCKET", SOCKET_PATH);
    struct err err;

    d->config_dir = config;
    d->server_socket = args_path(a, "socket", "WEFT_SOCKET", server_account_socket());
    if (agent_settings_read(config, dir, agent_socket, NULL, &d->settings, &err)) {
        bool is_hidden =
            access(arena_printf(&d->arena, "%s/agent.ini", config).p, R_OK) && errno == EACCES;

        d->settings.socket_path = agent_socket; /* an agent may run with its earlier settings */
        doctor_report(d, is_hidden ? DOCTOR_SKIPPED : DOCTOR_ERROR, "settings", "%s", err.text);
        if (is_hidden)
            doctor_remedy(d, "run weft doctor as root");
        else
            doctor_remedy(d, "correct %s/agent.ini: %s with it", config,
                          other_proxy_here(a) ? "the certificate is not renewed"
                                              : "the agent does not start");
    }
    d->is_member = agent_member_read(dir, &d->member, &err) == 0;
    if (!d->is_member && err.code != ERR_MISSING) {
        doctor_report(d, geteuid() ? DOCTOR_SKIPPED : DOCTOR_ERROR, "membership", "%s", err.text);
        doctor_remedy(d, "%s",
                      geteuid() ? "run weft doctor as root"
                                : "weft join --again TOKEN makes it anew");
    }
    if (readable_check(config, dir, &err))
        doctor_report(d, DOCTOR_ERROR, "permissions", "%s", err.text);
    d->running = doctor_fetch(d, d->settings.socket_path, "/status", &err);
    d->is_denied = !d->running && err.code == ERR_DENIED;
    d->proxy = d->running ? NULL : other_proxy_here(a);
    d->settings.other_proxy = d->proxy ? d->proxy->name : NULL;
}

/* ---- output ---- */

static const char *const severities[] = {[DOCTOR_FINE] = "ok",
                                         [DOCTOR_SKIPPED] = "skipped",
                                         [DOCTOR_WARNING] = "warning",
                                         [DOCTOR_ERROR] = "error"};

/* Findings can contain program names that other users chose. */
static void print_text(const struct doctor *d)
{
    struct screen_page page;

    screen_page_begin(&page, false);
    for (const struct doctor_finding *f = d->first; f; f = f->next) {
        printf("%-8s %-18s ", severities[f->severity], f->id);
        screen_print(f->text);
        if (f->remedy.n > 0) {
            printf("\n%-8s %-18s -> ", "", "");
            screen_print(f->remedy);
        }
        putchar('\n');
    }
    screen_page_end(&page, TEXT_COLUMN);
}

static void print_json(const struct doctor *d)
{
    struct json_writer w;
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    w = json_writer(&b);
    json_object(&w, NULL);
    json_array(&w, "findings");
    for (const struct doctor_finding *f = d->first; f; f = f->next) {
        json_object(&w, NULL);
        json_cstr(&w, "id", f->id);
        json_str_if(&w, "code", f->code);
        json_cstr(&w, "severity", severities[f->severity]);
        json_str(&w, "text", f->text);
        json_str(&w, "remedy", f->remedy);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
    printf("%.*s\n", STR_ARG(buf_str(&b)));
    buf_done(&b);
}

static bool has_error(const struct doctor *d)
{
    for (const struct doctor_finding *f = d->first; f; f = f->next) {
        if (f->severity == DOCTOR_ERROR)
            return true;
    }
    return false;
}

static int doctor_run(const struct args *a)
{
    bool is_json = output_is_json(a);
    struct doctor d = {.args = a};
    int code;

    log_level = LOG_ERROR; /* the findings replace the warnings of the agent's parts */
    arena_init(&d.arena);
    read_host(&d, a);
    for (size_t i = 0; i < COUNT(checks); i++) {
        if (checks[i].when & (d.proxy ? WITH_OTHER : WITH_AGENT))
            checks[i].run(&d);
    }
    if (is_json)
        print_json(&d);
    else
        print_text(&d);
    code = has_error(&d) ? EXIT_FINDINGS : EXIT_DONE;
    agent_member_done(&d.member);
    agent_settings_done(&d.settings);
    arena_done(&d.arena);
    return code;
}

static const struct flag flags[] = {
    {"output", 'o', FLAG_TEXT, "text|json", "Output format (default text)."},
    {"config-dir", 0, FLAG_TEXT, "DIR",
     "agent.ini and services.d/ (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"state-dir", 0, FLAG_TEXT, "DIR",
     "Where the agent keeps its state (default /var/lib/weft, or $WEFT_STATE_DIR)."},
    {"agent", 'a', FLAG_TEXT, "PATH",
     "Socket of this host's agent (default /run/weft/agent.sock, or $WEFT_AGENT_SOCKET)."},
    {"socket", 's', FLAG_TEXT, "PATH",
     "Socket of a server on this machine (default /run/weft-server/api.sock, or $WEFT_SOCKET)."},
};

const struct command doctor_command = {
    "doctor",
    "[flags]",
    "Check this host before and after the installation, and say what to do.",
    "Tries what weft needs of the kernel, and looks at the installed files, clock, name "
    "resolution, firewall, connection tracking, ports, open "
    "files, disk, MTU and other meshes; on a\n"
    "member of a mesh also at the connection to its server and at the agent or Envoy. It needs no "
    "configuration and changes nothing; as root it\n"
    "sees more. Exit code 1: there is an error. Warnings do not change it. The ids of findings "
    "never change.\n\n"
    "  weft doctor\n  weft doctor -o json",
    flags,
    COUNT(flags),
    0,
    0,
    doctor_run};
