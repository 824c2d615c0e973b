#include "test/sim/mesh.h"

#include <signal.h>
#include <string.h>
#include <sys/un.h>

#include "test/sim/report.h"
#include "test/sim/system/interfaces.h"

#define WORDS_MAX  24
#define COMMAND_MS 300000
#define START_MS   200 /* until a daemon takes commands */

struct host *hosts[HOSTS];
struct model model;
static struct process *daemons[HOSTS], *last_command;

const char *text(const char *format, ...)
{
    struct buf b;
    va_list ap;

    buf_init(&b, 4096);
    va_start(ap, format);
    buf_vprintf(&b, format, ap);
    va_end(ap);
    assert(!b.failed);
    return buf_cstr(&b);
}

struct process *mesh_start_on(struct host *host, const char *command)
{
    const char *words[WORDS_MAX + 1] = {0};

    for (size_t i = 0; *command; i++) {
        const bool is_quoted = *command == '\'';
        const size_t n = strcspn(command + is_quoted, is_quoted ? "'" : " ");

        assert(i < WORDS_MAX);
        words[i] = text("%.*s", (int)n, command + is_quoted);
        command += is_quoted ? n + 2 : n;
        command += strspn(command, " ");
    }
    return process_start(host, product_main, words);
}

static struct process *start(enum host_id h, const char *command)
{
    return mesh_start_on(hosts[h], command);
}

bool mesh_takes_commands(enum host_id h)
{
    return !model.is_ejected[h] &&
           (model.faults[h] == FAULT_NONE || model.faults[h] == FAULT_CUT_OFF);
}

struct command_result mesh_run(enum host_id h, const char *command)
{
    struct process *p = start(h, command);
    int exit_code;

    last_command = p;
    report_typed("%s# %s", host_names[h], command);
    exit_code = process_wait(p, COMMAND_MS);
    if (exit_code < 0)
        report_finding("command-hangs", "%s", command);
    else if (exit_code > 0)
        report_typed("(exit code %d)", exit_code);
    return (struct command_result){exit_code, process_output(p)};
}

void mesh_kill_command(void)
{
    process_signal(last_command, SIGKILL);
}

const char *mesh_require(enum host_id h, const char *command)
{
    const struct command_result r = mesh_run(h, command);

    if (r.exit_code)
        report_finding("command-fails", "%s", r.output);
    return r.output;
}

const char *mesh_ask(enum host_id h, const char *command)
{
    struct process *p = start(h, command);

    return process_wait(p, COMMAND_MS) == 0 ? process_output(p) : NULL;
}

struct request {
    const char *to, *bytes;
    struct buf response;
    bool has_ended;
};

static void send_request(void *arg)
{
    struct request *r = arg;
    struct sockaddr_storage to = {.ss_family = AF_UNIX};
    socklen_t size = sizeof(struct sockaddr_un);
    struct addr address;
    char part[4096];
    ssize_t n;
    int fd;

    if (addr_parse(str_from(r->to), &address))
        size = addr_to_sockaddr(&address, &to);
    else
        memcpy(((struct sockaddr_un *)&to)->sun_path, r->to, strlen(r->to));
    fd = sim_socket(to.ss_family, SOCK_STREAM, 0);
    sim_connect(fd, (struct sockaddr *)&to, size);
    sim_send(fd, r->bytes, strlen(r->bytes), 0);
    while ((n = sim_read(fd, part, sizeof(part))) > 0)
        buf_add(&r->response, (struct str){part, (size_t)n});
    sim_close(fd);
    r->has_ended = true;
}

const char *mesh_request(enum host_id h, const char *to, const char *request, const char *body)
{
    struct request r = {.to = to,
                        .bytes = text("%s HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
                                      "Content-Length: %zu\r\n\r\n%s",
                                      request, strlen(body), body)};

    buf_init(&r.response, 65536);
    process_run(hosts[h], send_request, &r);
    while (!r.has_ended)
        thread_sleep(2);
    return buf_cstr(&r.response);
}

void mesh_write(enum host_id h, const char *path, const char *content)
{
    report_typed("%s# cat > %s <<EOF\n%sEOF", host_names[h], path, content);
    host_write_file(hosts[h], path, content);
}

void mesh_remove(enum host_id h, const char *path)
{
    report_typed("%s# rm %s", host_names[h], path);
    host_remove_file(hosts[h], path);
}

static const char *daemon_of(enum host_id h)
{
    return h == CONTROL ? "server" : "agent";
}

void mesh_start_daemon(enum host_id h)
{
    report_typed("%s# weft %s run &", host_names[h], daemon_of(h));
    daemons[h] = start(h, text("weft %s run", daemon_of(h)));
    thread_sleep(START_MS);
}

void mesh_signal_daemon(enum host_id h, int number)
{
    static const char *const names[] = {
        [SIGTERM] = "TERM", [SIGKILL] = "KILL", [SIGSTOP] = "STOP", [SIGCONT] = "CONT"};

    report_typed("%s# kill -%s %%weft", host_names[h], names[number]);
    process_signal(daemons[h], number);
    if (number == SIGTERM && process_wait(daemons[h], COMMAND_MS) != 0)
        report_finding("stop-fails", "of the %s on %s", daemon_of(h), host_names[h]);
}

void mesh_check_daemons(void)
{
    for (enum host_id h = WEB1; h < OUTSIDE; h++) {
        if (model.faults[h] != FAULT_DOWN && process_wait(daemons[h], 0) >= 0)
            report_finding("daemon-ends", "the %s on %s", daemon_of(h), host_names[h]);
    }
}

static void join(enum host_id h, const char *grants, const char *flags)
{
    const char *token =
        strstr(mesh_require(CONTROL, text("weft token create --service %s", grants)), "weft1.");

    assert(token);
    mesh_require(h, text("weft join %.*s %s", (int)strcspn(token, " \n"), token, flags));
    mesh_start_daemon(h);
}

void mesh_start(void)
{
    for (enum host_id h = WEB1; h < HOSTS; h++) {
        hosts[h] = host_new(host_names[h], text("10.0.0.%u", h + 1));
        host_write_file(hosts[h], "/etc/resolv.conf", "nameserver " MESH_NAMESERVER "\n");
    }
    mesh_require(CONTROL, text("weft server init --advertise 10.0.0.%u:15012", CONTROL + 1));
    mesh_start_daemon(CONTROL);
    for (enum host_id h = WEB1; h <= CLIENT; h++)
        mesh_write(h, "/etc/weft/agent.ini", "[agent]\nconsul_api = " MESH_CONSUL_API "\n");
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++)
        join(h, "shop,store,wiki,db,cart,worker", "");
    join(CLIENT, "client", "--service client:9000");
    join(EDGE, "gateway --label istio=ingressgateway", "--gateway");
    if (report->finding_count == 0) /* every history begins so */
        report->transcript[0] = '\0';
}
