/* weft doctor: checks of the agent's requirements, of its status, and of the path to its server. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/ports/app_address.h"
#include "cmd/agent/state/clock.h"
#include "cmd/agent/state/learned_servers.h"
#include "cmd/cli/command.h"
#include "cmd/host/doctor/doctor.h"
#include "mesh/base/limits.h"
#include "mesh/os/file.h"
#include "mesh/os/listening.h"
#include "mesh/os/local_address.h"
#include "mesh/os/port_holder.h"
#include "mesh/os/problems.h"
#include "mesh/os/spawn.h"
#include "pki/creds.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/tls.h"

#define SYSTEMCTL_MS 5000

#define SERVER_MS    5000
#define PADDING      6000u /* bytes of a request that takes several packets */
#define ANSWER_BYTES (64u << 10)

/* ---- capture ---- */

void doctor_capture(struct doctor *d)
{
    struct capture *c;
    struct err err;

    if (d->running) {
        doctor_report(d, DOCTOR_FINE, "capture", "the agent redirects by %.*s",
                      STR_ARG(node_text(d->running, "captureBackend")));
        return;
    }
    if (d->settings.capture == CAPTURE_OFF) {
        doctor_report(d, DOCTOR_FINE, "capture",
                      "capture = off in agent.ini: nothing is redirected");
        return;
    }
    c = capture_open(d->settings.capture, &err);
    if (c) {
        doctor_report(d, DOCTOR_FINE, "capture", "capture is possible by %s: %.*s",
                      capture_backend(c), STR_ARG(capture_why(c)));
        capture_close(c, false);
        return;
    }
    doctor_report(d, err.code == ERR_DENIED && geteuid() ? DOCTOR_SKIPPED : DOCTOR_ERROR, "capture",
                  "%s", err.text);
    if (geteuid())
        doctor_remedy(d, "run weft doctor as root");
    else
        doctor_remedy(
            d,
            "%s iptables, or use Linux 5.12 or later with nf_tables; or set capture = off "
            "in agent.ini",
            doctor_installer());
}

/* ---- confinement ---- */

void doctor_confinement(struct doctor *d)
{
    const struct node *all = node_get(d->running, STR("confinement"));
    const struct node *admin = node_get(all, STR("netAdmin")),
                      *filter = node_get(all, STR("filter"));
    const struct str state = node_text(admin, "state");

    if (!d->running)
        return;
    if (!all) {
        doctor_report(d, DOCTOR_WARNING, "confinement", "an agent of release %.*s is not confined",
                      STR_ARG(node_text(d->running, "version")));
        doctor_remedy(d, "systemctl restart weft-agent");
        return;
    }
    if (str_eq(state, STR("kept")))
        doctor_report(d, DOCTOR_WARNING, "confinement",
                      "the agent keeps CAP_NET_ADMIN, because %.*s",
                      STR_ARG(node_text(admin, "because")));
    else
        doctor_report(d, DOCTOR_FINE, "confinement", "the agent has no CAP_NET_ADMIN%s; %s",
                      node_is_true(all, "root") ? ", but runs as root" : "",
                      str_eq(state, STR("deputy")) ? "its deputy changes the rules"
                                                   : "it needs none with capture = off");
    if (str_eq(node_text(filter, "state"), STR("on")))
        doctor_report(d, DOCTOR_FINE, "system-calls", "the agent filters its system calls%s",
                      node_is_true(all, "launcher") ? ", but not those of its exec checks" : "");
    else
        doctor_report(d, DOCTOR_WARNING, "system-calls",
                      "the agent does not filter its system calls: %.*s",
                      STR_ARG(node_text(filter, "because")));
}

/* ---- ports ---- */

static bool check_port(struct doctor *d, const struct addr *at, const char *key)
{
    struct listening listening = {0};
    const bool is_taken = at->family != 0 && port_is_open(&listening, at);
    char text[ADDR_TEXT_MAX];
    struct buf holder;

    listening_done(&listening);
    if (!is_taken)
        return true;
    buf_init(&holder, 1024);
    port_holder(at, &holder);
    doctor_report(d, DOCTOR_ERROR, "port", "%s, which the agent needs, is taken by %.*s",
                  addr_format(at, text), STR_ARG(buf_str(&holder)));
    doctor_remedy(d, "stop that program, or set %s in agent.ini", key);
    buf_done(&holder);
    return false;
}

void doctor_ports(struct doctor *d)
{
    const struct agent_settings *s = &d->settings;
    bool is_fine;

    if (d->running) {
        doctor_report(d, DOCTOR_FINE, "port", "the agent has its ports");
        return;
    }
    if (d->is_denied) {
        doctor_report(d, DOCTOR_SKIPPED, "port", "it is not known whether the agent has its ports");
        doctor_remedy(d, "run weft doctor as root");
        return;
    }
    is_fine = check_port(d, &s->outbound, "outbound");
    is_fine = check_port(d, &s->inbound, "inbound") && is_fine;
    is_fine = check_port(d, &s->admin, "admin") && is_fine;
    is_fine = check_port(d, &s->metrics, "metrics") && is_fine;
    is_fine = check_port(d, &s->health, "health") && is_fine;
    if (is_fine)
        doctor_report(d, DOCTOR_FINE, "port", "the agent's ports are free");
}

/* ---- the server ---- */

/* The server is not authenticated here; the agent reports problems with certificates. */
static int probe_server(const char *server, size_t padding, struct err *err)
{
    const struct tls_options o = {.peer = TLS_PEER_ANY, .min_version = 12, .max_version = 13};
    char text[PADDING];
    const struct http_field field = {.name = STR("x-padding"), .value = {text, padding}};
    struct fetch_request r = {.server = {.name = server},
                              .path = STR("/healthz"),
                              .host = STR("weft-server"),
                              .fields = &field,
                              .field_count = padding > 0,
                              .answer_max = ANSWER_BYTES,
                              .timeout_ms = SERVER_MS};
    struct creds *none = creds_new(STR_NONE, STR_NONE, STR_NONE, err);
    unsigned status = 0;
    struct buf body;
    int rc = -1;

    memset(text, 'x', sizeof(text));
    if (none)
        r.tls = tls_client_context(none, &o, err);
    buf_init(&body, ANSWER_BYTES);
    if (r.tls)
        rc = fetch_wait(&r, &status, &body, err);
    buf_done(&body);
    tls_context_unref(r.tls);
    creds_unref(none);
    return rc;
}

static void compare_clocks(struct doctor *d, const char *server)
{
    const struct fetch_server at = {.name = server};
    struct buf difference;

    buf_init(&difference, 1024);
    clock_compare_wait(&at, &difference);
    if (difference.n > 0) {
        doctor_report(d, DOCTOR_ERROR, "server-clock", "%.*s", STR_ARG(buf_str(&difference)));
        doctor_remedy(d, "run a time service on both machines: %s chrony", doctor_installer());
    }
    buf_done(&difference);
}

static void check_server(struct doctor *d, const char *server)
{
    struct err err;

    if (probe_server(server, 0, &err)) {
        doctor_report(d, DOCTOR_ERROR, "server", "%s does not answer: %s", server, err.text);
        doctor_remedy(d, "on its machine: systemctl status weft-server; between them: let this "
                         "host reach that port. Traffic goes on without it");
        return;
    }
    doctor_report(d, DOCTOR_FINE, "server", "%s answers", server);
    compare_clocks(d, server);
    if (probe_server(server, PADDING, &err)) {
        doctor_report(
            d, DOCTOR_ERROR, "path-mtu",
            "%s answers to small requests and not to large ones: packets of full size are "
            "lost on the way",
            server);
        doctor_remedy(d, "sysctl -w net.ipv4.tcp_mtu_probing=1, or a smaller MTU for the "
                         "interface: ip link set dev IF mtu 1400");
    }
}

void doctor_server(struct doctor *d)
{
    struct learned_servers learned;
    struct state_dir *files;

    if (!d->is_member && !d->is_denied)
        doctor_report(d, DOCTOR_SKIPPED, "server",
                      "this host has joined no mesh yet: weft join TOKEN");
    if (!d->is_member)
        return;
    files = state_dir_new(d->settings.state_dir);
    learned_servers_load(files, d->member.host_id, &learned);
    state_dir_free(files);
    for (size_t i = 0; i < learned.count; i++)
        check_server(d, learned.addresses[i]);
    for (size_t i = 0; learned.count == 0 && i < d->member.server_count; i++)
        check_server(d, d->member.servers[i]);
}

/* ---- the agent ---- */

/* Each sentence ends with its remedy. */
static void report_problems(struct doctor *d, const struct node *status, const char *problem_id,
                            const char *note_id)
{
    const struct node *problems = node_get(status, STR("problems")),
                      *notes = node_get(status, STR("notes")),
                      *codes = node_get(status, STR("problemCodes")),
                      *code = codes ? codes->first : NULL;

    for (const struct node *n = problems ? problems->first : NULL; n; n = n->next) {
        doctor_report(d, DOCTOR_ERROR, problem_id, "%.*s", STR_ARG(n->text));
        d->last->code = code ? code->text : STR_NONE;
        code = code ? code->next : NULL;
    }
    for (const struct node *n = notes ? notes->first : NULL; n; n = n->next)
        doctor_report(d, DOCTOR_WARNING, note_id, "%.*s", STR_ARG(n->text));
}

/* A unit that is not enabled does not start after the next boot. */
static void check_boot(struct doctor *d)
{
    static const char *const units[] = {"/usr/lib/systemd/system/weft-agent.service",
                                        "/lib/systemd/system/weft-agent.service",
                                        "/usr/local/lib/systemd/system/weft-agent.service",
                                        "/etc/systemd/system/weft-agent.service"};
    bool is_installed = false;

    for (size_t i = 0; i < COUNT(units) && !is_installed; i++)
        is_installed = file_exists(units[i]);
    if (!d->is_member || !is_installed || !file_exists("/run/systemd/system") ||
        file_exists("/etc/systemd/system/multi-user.target.wants/weft-agent.service"))
        return;
    doctor_report(d, DOCTOR_WARNING, "agent-boot", "the agent is not started at boot");
    doctor_remedy(d, "systemctl enable weft-agent");
}

static void check_boot_guard(struct doctor *d)
{
    const char *const argv[] = {"systemctl", "--quiet", "is-failed", "weft-guard-boot", NULL};
    struct spawn systemctl = spawn_command(argv);
    struct err ignored; /* there may be no systemd */
    int status;

    systemctl.in = systemctl.errors = SPAWN_NULL;
    if (!d->is_member || !file_exists("/run/systemd/system") ||
        spawn_run(&systemctl, SYSTEMCTL_MS, NULL, NULL, &status, &ignored) || status != 0)
        return;
    doctor_report(d, DOCTOR_ERROR, "agent-boot",
                  "weft-guard-boot has failed, so guarded ports are open at a boot until the agent "
                  "starts");
    doctor_remedy(d, "correct what journalctl -u weft-guard-boot shows, and restart that unit");
}

/* An agent starts without a user or unit that is missing, but with no other error. */
static void check_service_files(struct doctor *d)
{
    const struct agent_settings *s = &d->settings;
    const struct addr any_host = {.family = 4, .ip = {192, 0, 2, 1}};
    struct local_set local;
    struct findings f;
    struct err err;

    findings_init(&f, &d->arena);
    if (!s->config_dir || /* agent.ini has an error */
        services_read(s->config_dir, s, s->address.family ? &s->address : &any_host, &d->arena,
                      &local, &f) == 0 ||
        (!d->proxy && findings_errors_besides(&f, FIND_REFERENCE) == 0))
        return;
    (void)findings_err(&f, &err);
    doctor_report(d, DOCTOR_ERROR, "settings", "%s", err.text);
    doctor_remedy(d, "correct or remove the file: %s with it",
                  d->proxy ? "the certificate is not renewed" : "the agent does not start");
}

/* The agent notes this only after some kinds of calls have failed. */
static void check_applications(struct doctor *d)
{
    const struct agent_settings *s = &d->settings;
    struct addr own = s->address;
    struct listening listening = {0};
    char at[ADDR_TEXT_MAX];
    struct local_set local;
    struct findings f;

    findings_init(&f, &d->arena);
    if (!s->config_dir || (!own.family && !addr_parse_ip(str_from(d->member.address), &own)) ||
        services_read(s->config_dir, s, &own, &d->arena, &local, &f))
        return;
    for (size_t i = 0; i < local.service_count; i++) {
        const struct local_service *one = &local.services[i];

        if (one->is_gateway || !(addr_is_loopback(&one->app) || local_address_exists(&one->app)) ||
            port_is_open(&listening, &one->app) ||
            (one->finds_address && app_address_is_loopback(&listening, one)))
            continue;
        doctor_report(d, DOCTOR_WARNING, "application",
                      "nothing listens at %s, where service %.*s/%.*s is called",
                      addr_format(&one->app, at), STR_ARG(one->ns), STR_ARG(one->name));
        doctor_remedy(d, "start the application, unless a container's published port leads to it");
    }
    listening_done(&listening);
}

/* A server may answer and still give the agent no session. */
static void check_session(struct doctor *d)
{
    struct str why = node_text(d->running, "link.problem");

    if (why.n > 0 && !node_is_true(d->running, "link.connected"))
        doctor_report(d, DOCTOR_WARNING, "agent-note", "the agent has no server: %.*s",
                      STR_ARG(why));
}

void doctor_agent(struct doctor *d)
{
    check_boot(d);
    check_boot_guard(d);
    if (d->running) {
        doctor_report(d, DOCTOR_FINE, "agent", "weft %.*s runs",
                      STR_ARG(node_text(d->running, "version")));
        report_problems(d, d->running, "agent-problem", "agent-note");
        check_session(d);
        check_applications(d);
    } else if (d->is_denied) {
        doctor_report(d, DOCTOR_SKIPPED, "agent", "its socket is for root and the group weft");
        doctor_remedy(d, "run weft doctor as root");
    } else if (d->is_member) {
        check_service_files(d);
        doctor_report(d, DOCTOR_ERROR, "agent",
                      "this host is a member of a mesh, and no agent runs");
        doctor_remedy(d, "%s", command_start_hint("weft-agent", "weft agent run"));
    }
}

void doctor_other_proxy(struct doctor *d)
{
    check_service_files(d);
    d->proxy->doctor(d);
    check_applications(d);
}

/* ---- the server of this machine ---- */

static void check_server_problems(struct doctor *d)
{
    struct err err;
    const struct node *status = doctor_fetch(d, d->server_socket, "/v1/status", &err);

    if (status) {
        report_problems(d, status, "server-problem", "server-note");
        return;
    }
    doctor_report(d, DOCTOR_SKIPPED, "server-problem", "its problems are not known: %s", err.text);
    doctor_remedy(d, "run weft status as root");
}

void doctor_control_plane(struct doctor *d)
{
    const struct fetch_request r = {.server = {.unix_path = d->server_socket},
                                    .path = STR("/healthz"),
                                    .host = STR("weft"),
                                    .answer_max = ANSWER_BYTES,
                                    .timeout_ms = SERVER_MS};
    struct str settings = arena_printf(&d->arena, "%s/server.ini", d->config_dir);
    unsigned status;
    struct buf body;
    struct err err;

    if (!file_exists(settings.p))
        return;
    buf_init(&body, ANSWER_BYTES);
    if (fetch_wait(&r, &status, &body, &err)) {
        doctor_report(d, DOCTOR_ERROR, "control-plane",
                      "this machine has a server, which does not answer at %s", d->server_socket);
        doctor_remedy(d,
                      "%s; weft server check looks at its database and CA. If it was removed from "
                      "the mesh, delete %s",
                      command_start_hint("weft-server", "weft server run"), settings.p);
    } else {
        doctor_report(d, DOCTOR_FINE, "control-plane", "the server of this machine answers");
        check_server_problems(d);
    }
    buf_done(&body);
}
