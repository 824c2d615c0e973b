/* weft console: serves the web console on this machine and relays its requests to the server, or
 * asks the server for a link to its own. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/remote.h"
#include "cmd/cli/screen.h"
#include "cmd/modules/console/cli/relay.h"
#include "cmd/modules/console/common/gate.h"
#include "mesh/base/limits.h"
#include "mesh/os/loop.h"

#define DEFAULT_PORT 15080
#define CONNECTIONS  256u
#define CODE_BYTES   1024u /* what a browser without a session may send */

struct console {
    struct relay relay;
    struct gate *gate;
    struct addr at;
    struct task task;
    struct watch terminal;
};

static void handle(struct serve_request *r)
{
    struct console *c = r->owner;

    if (gate_handle(c->gate, r))
        relay_send(&c->relay, r);
}

static void limit_body(const struct serve_request *r, size_t *max)
{
    const struct console *c = r->owner;
    struct str credential;

    if (gate_admits(c->gate, r, &credential))
        *max = LIMIT_APPLY_BYTES;
}

/* If the default port is taken, as by the console of another mesh, the kernel chooses one. */
static int listen_on_loopback(struct console *c, bool is_port_given, struct err *err)
{
    struct sockaddr_storage bound = {0};
    socklen_t size = sizeof(bound);
    int fd = serve_listen_tcp(&c->at, err);

    if (fd >= 0 || is_port_given || err->code != ERR_CONFLICT)
        return fd;
    c->at.port = 0;
    fd = serve_listen_tcp(&c->at, err);
    if (fd < 0 || (getsockname(fd, (struct sockaddr *)&bound, &size) == 0 &&
                   addr_from_sockaddr((const struct sockaddr *)&bound, &c->at)))
        return fd;
    (void)err_errno(err, ERR_IO, "cannot find the port of the console");
    (void)close(fd);
    return -1;
}

static void print_link(struct console *c)
{
    char at[ADDR_TEXT_MAX];
    struct buf url;
    struct err err;

    buf_init(&url, CODE_BYTES);
    if (gate_link(c->gate, str_from(addr_format(&c->at, at)), STR_NONE, &url, &err)) {
        (void)command_failed(&err);
    } else {
        if (!output_members(c->relay.args, OUTPUT_MEMBERS("url", buf_cstr(&url))))
            printf("%s\n", buf_cstr(&url));
        (void)fflush(stdout); /* whoever reads a pipe finds out that it is broken */
    }
    buf_done(&url);
}

static void on_terminal(struct task *t, unsigned notes)
{
    struct console *c = CONTAINER(t, struct console, task);
    char line[256];

    (void)notes; /* it is readable */
    if (read(STDIN_FILENO, line, sizeof(line)) > 0)
        print_link(c);
    else
        watch_want(&c->terminal, false, false);
}

static void print_hints(const struct console *c, const struct node *who, bool has_terminal)
{
    fprintf(stderr,
            "Open this link within %lld minutes. It works once, with the role %.*s.\n"
            "The console runs until this command is stopped.%s\n",
            GATE_LINK_MS / 60000, STR_ARG(node_text(who, "role")),
            has_terminal ? " Press Enter for another link." : "");
    if (getenv("SSH_CONNECTION"))
        fprintf(stderr, "To reach it from your own machine: ssh -L %u:127.0.0.1:%u THIS-HOST\n",
                c->at.port, c->at.port);
}

/* For the audit log. */
static void announce(const struct console *c, struct context *context)
{
    struct call call;
    struct err err;

    call_init(&call, c->relay.args);
    call.context = context;
    if (call_send_json(&call, "POST", STR("/v1/console/logins"), &err))
        fprintf(stderr, "weft: the sign-in is not recorded in the audit log: %s\n", err.text);
    (void)call_done(&call, EXIT_DONE);
}

/* Returns only if it fails. */
static int serve(struct console *c, const struct node *who, struct err *err)
{
    const struct serve_options options = {.handle = handle,
                                          .owner = c,
                                          .body_max = CODE_BYTES,
                                          .body_limit = limit_body,
                                          .connections_max = CONNECTIONS};
    /* A job in the background is stopped when it reads from the terminal. */
    bool has_terminal = tcgetpgrp(STDIN_FILENO) == getpgrp();
    int fd = listen_on_loopback(c, args_has(c->relay.args, "port"), err);

    if (fd < 0 || !serve_new(c->relay.loop, fd, &options, err))
        return -1;
    c->gate = gate_new(c->relay.loop, false);
    if (has_terminal) {
        task_init(&c->task, c->relay.loop, on_terminal);
        watch_init(&c->terminal, &c->task, STDIN_FILENO, 1, 0);
        watch_want(&c->terminal, true, false);
    }
    loop_turn(c->relay.loop, 0); /* sets its clock */
    print_link(c);
    print_hints(c, who, has_terminal);
    loop_run(c->relay.loop);
    return err_set(err, ERR_IO, "the console has stopped");
}

static int run_on_loopback(const struct args *a, uint16_t port)
{
    struct console c = {.relay.args = a};
    struct call who;
    struct err err;
    int code;

    call_init(&who, a);
    c.relay.socket = who.socket;
    if (who.socket == call_remote) {
        if (remote_context(a, &who.arena, &c.relay.context, &err))
            return call_done(&who, command_failed(&err));
        who.context = &c.relay.context;
    }
    code = call_ask_json(&who, "GET", STR("/v1/whoami"));
    if (code >= 0)
        return call_done(&who, code);
    announce(&c, who.context);
    c.relay.loop = loop_new(&err);
    if (c.relay.loop && addr_parse_ip(STR("127.0.0.1"), &c.at)) {
        c.at.port = port;
        (void)serve(&c, who.root, &err);
        loop_free(c.relay.loop);
    }
    return call_done(&who, command_failed(&err));
}

static void print_direct(const struct node *response)
{
    screen_print(node_text(response, "url"));
    putchar('\n');
    (void)fflush(stdout); /* it only orders the two streams */
    fprintf(stderr,
            "Open this link within %lld minutes. It works once.\n"
            "The browser must trust the mesh's root, ca/root.crt in the server's state folder.\n",
            GATE_LINK_MS / 60000);
}

static int console_run(const struct args *a)
{
    uint64_t port = DEFAULT_PORT;

    if (args_has(a, "direct"))
        return args_refuse(a, "port", "with --direct")
                   ? EXIT_USAGE
                   : call_and_print(a, "POST", STR("/v1/console/links"), STR_NONE, print_direct);
    if (args_has(a, "port") && !str_uint(str_from(args_text(a, "port", "")), 1, 65535, &port)) {
        fprintf(stderr, "weft: --port: write a number from 1 to 65535\n");
        return EXIT_USAGE;
    }
    return run_on_loopback(a, (uint16_t)port);
}

static const struct flag flags[] = {
    {"port", 'p', FLAG_TEXT, "PORT", "The port on 127.0.0.1 (default 15080, or else a free one)."},
    {"direct", 0, FLAG_SWITCH, NULL,
     "Print a link to the server's own port, and end. It needs weft login."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

static const struct command console_command = {
    "console",
    "[flags]",
    "Open the web console.",
    "It serves the console on 127.0.0.1 until it is stopped, and prints a link that works once. "
    "The\n"
    "session has your role and namespaces, and ends with your credential or after 12 hours.\n\n"
    "  weft console\n  weft console --context prod\n  weft console --direct",
    flags,
    COUNT(flags),
    0,
    0,
    console_run};

const struct cli_module console_cli = {
    .commands = &console_command,
    .command_count = 1,
    .follows = "analyze",
    .group = "diagnosis",
};
