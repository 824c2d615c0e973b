/* Hosts that have no rules yet, and so depend on those of the server. */
#include <signal.h>
#include <string.h>

#include "test/sim/operations.h"
#include "test/sim/system/interfaces.h"

#define AGENT_STATE "/var/lib/weft/agent/"
#define PORT        8900
#define GUARD_MS    2000 /* until a new agent has closed its ports */
#define JOINS_MAX   3

static void serve(void *arg)
{
    struct sockaddr_storage at;
    const socklen_t size = addr_to_sockaddr(&(struct addr){.family = 4, .port = PORT}, &at);
    const int listener = sim_socket(AF_INET, SOCK_STREAM, 0);

    if (sim_bind(listener, (struct sockaddr *)&at, size) || sim_listen(listener, SOMAXCONN))
        abort();
    for (;;) {
        const int fd = sim_accept4(listener, NULL, NULL, 0);
        char request[64];

        if (sim_read(fd, request, sizeof(request)) > 0 && model.is_strict)
            report_finding("stranger-arrives",
                           "a call to a host that has joined reaches its program");
        sim_close(fd);
    }
}

static void call(void *host)
{
    const struct addr to = host_address(host, PORT);
    const char *request = "GET / HTTP/1.1\r\nHost: late\r\n\r\n";
    struct pollfd p = {.fd = sim_socket(AF_INET, SOCK_STREAM, 0), .events = POLLOUT};
    struct sockaddr_storage raw;
    const socklen_t size = addr_to_sockaddr(&to, &raw);

    sim_connect(p.fd, (struct sockaddr *)&raw, size);
    sim_poll(&p, 1, 500);
    sim_send(p.fd, request, strlen(request), 0);
    thread_sleep(500);
    sim_close(p.fd);
}

/* The machine is no part of the model, so it is removed again. */
bool join_host(const struct step *s)
{
    static unsigned count;
    const char *name = text("late%u", count), *token;
    struct process *program, *agent;
    struct host *host;

    if (model.faults[CONTROL] || !model.is_strict || count == JOINS_MAX ||
        !(judge_is_settled() || model.is_behind))
        return false;
    host = host_new(name, text("10.0.0.%u", 20 + count++));
    program = process_run(host, serve, NULL);
    token = strstr(mesh_require(CONTROL, text("weft token create --service %s", name)), "weft1.");
    assert(token);
    report_typed("%s# weft join TOKEN --service %s:%d --start", name, name, PORT);
    if (process_wait(mesh_start_on(host, text("weft join %.*s --service %s:%d",
                                              (int)strcspn(token, " \n"), token, name, PORT)),
                     60000) != 0)
        report_finding("command-fails", "%s cannot join", name);
    agent = mesh_start_on(host, "weft agent run");
    thread_sleep(GUARD_MS);
    report_typed("outside# curl http://%s:%d/", name, PORT);
    for (int i = 0; i < (model.is_behind ? 15 : 2); i++) {
        process_run(hosts[OUTSIDE], call, host);
        thread_sleep(1000);
    }
    process_signal(program, SIGKILL);
    process_signal(agent, SIGKILL);
    mesh_require(CONTROL, text("weft host remove %s", name));
    recovery_note_removal();
    return true;
}

bool lose_rules(const struct step *s)
{
    if (model.is_ejected[s->host] || model.lacks_rules[s->host] || model.faults[CONTROL] ||
        !model.is_behind || !break_host(&(struct step){.host = s->host, .choice = BREAK_STOP}))
        return false;
    model.lacks_rules[s->host] = true;
    mesh_remove(s->host, AGENT_STATE "state.json");
    mesh_remove(s->host, AGENT_STATE "stamp.json");
    return mend_host(s);
}
