#include "cmd/ctl/diagnose/requests.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/cli/machine.h"
#include "cmd/cli/module.h"
#include "cmd/cli/screen.h"
#include "cmd/ctl/diagnose/left_running.h"
#include "mesh/format/json_writer.h"

bool requests_init(struct requests *r, const struct args *a)
{
    struct call c;

    *r = (struct requests){.args = a};
    call_init(&c, a);
    r->at_agent = call_choose(&c, a);
    r->socket = c.socket;
    (void)call_done(&c, 0);
    if (!r->at_agent || !args_has(a, "host"))
        return true;
    fprintf(stderr, "weft: --host needs a server, which is not on this machine; here there is only "
                    "this host's agent\n");
    return false;
}

static void write_hosts(struct json_writer *w, const struct args *a)
{
    const char *host;

    json_array(w, "hosts");
    for (size_t i = 0; (host = args_nth(a, "host", i)); i++)
        json_cstr(w, NULL, host);
    json_end(w);
}

static void write_query(struct json_writer *w, const struct args *a, const struct requests_query *q)
{
    static const struct {
        const char *flag, *member;
    } filters[] = {{"service", "service"},
                   {"source", "caller"},
                   {"method", "method"},
                   {"path", "path"},
                   {"status", "status"}};
    const struct node *next = q->after ? node_get(q->after->root, STR("next")) : NULL;

    for (size_t i = 0; i < COUNT(filters); i++) {
        if (args_has(a, filters[i].flag))
            json_cstr(w, filters[i].member, args_text(a, filters[i].flag, ""));
    }
    if (args_has(a, "host"))
        write_hosts(w, a);
    if (q->id.p)
        json_str(w, "id", q->id);
    if (q->host.n)
        json_strs(w, "hosts", &q->host, 1);
    if (q->service.n)
        json_str(w, "service", q->service);
    json_flag(w, "paths", q->paths);
    json_flag(w, "avoided", q->avoided);
    if (q->limit)
        json_uint(w, "limit", q->limit);
    if (q->failed || args_has(a, "failed"))
        json_bool(w, "failed", true);
    if (q->waiting)
        json_bool(w, "waiting", true);
    if (q->summary)
        json_bool(w, "summary", true);
    if (next)
        json_node(w, "after", next);
}

static void report_silent_hosts(struct requests *r, const struct call *c)
{
    const struct node *silent = node_get(c->root, STR("silent"));

    if (r->has_reported_silent || !silent || !silent->first)
        return;
    r->has_reported_silent = true;
    fprintf(stderr, "weft: no answer from");
    for (const struct node *n = silent->first; n; n = n->next)
        fprintf(stderr, "%s %.*s", n == silent->first ? "" : ",", STR_ARG(n->text));
    fprintf(stderr, " (not connected, or overloaded)\n");
}

int requests_unreachable(const struct requests *r, const struct err *err)
{
    const bool has_no_mesh = machine_has_no_mesh(r->args);
    const struct other_proxy *proxy = r->at_agent ? other_proxy_here(r->args) : NULL;

    if (!r->at_agent)
        return command_failed(err);
    if (access(r->socket, W_OK) && errno == EACCES) {
        fprintf(stderr, "weft: permission denied: %s is for root and the group weft; use sudo\n",
                r->socket);
        return EXIT_DENIED;
    }
    if (proxy) {
        fprintf(stderr,
                "weft: this host's proxy is an %s, which keeps no requests for this "
                "command; see its access log\n",
                proxy->name);
        return EXIT_UNREACHABLE;
    }
    fprintf(stderr, "weft: %s\n",
            has_no_mesh ? err->text : "neither a server nor an agent answers on this host");
    if (machine_has_agent(r->args))
        fprintf(stderr, "weft: start the agent with systemctl start weft-agent; journalctl -u "
                        "weft-agent says why it has stopped\n");
    else if (!has_no_mesh)
        fprintf(stderr, "weft: weft doctor says what is missing\n");
    left_running_print(args_path(r->args, "state-dir", "WEFT_STATE_DIR", "/var/lib/weft"));
    return EXIT_UNREACHABLE;
}

int requests_send(struct requests *r, struct call *c, struct requests_query q)
{
    struct err err;
    int code;

    call_init(c, r->args);
    c->socket = r->socket;
    write_query(call_object(c), r->args, &q);
    code = call_send_json(c, "POST", r->at_agent ? STR("/requests") : STR("/v1/requests"), &err);
    if (r->is_quiet)
        return code ? EXIT_UNREACHABLE : c->status >= 300 ? EXIT_REFUSED : -1;
    if (code)
        return requests_unreachable(r, &err);
    if (c->status >= 300)
        return call_refused(c);
    report_silent_hosts(r, c);
    return -1;
}

struct str requests_service(const struct node *one)
{
    struct str service = node_text(one, "service");
    size_t at;

    return str_find(service, STR(".svc."), &at) ? str_sub(service, 0, at) : service;
}

void requests_print_result(const struct node *one)
{
    struct str status = node_text(one, "status"), flags = node_text(one, "flags");
    bool has_status = !str_eq(status, STR("0"));

    if (node_is_true(one, "waiting")) {
        printf("waits for %.*s ms: ", STR_ARG(node_text(one, "durationMs")));
        screen_print(node_text(one, "reason"));
        return;
    }
    printf("%.*s in %.*s ms", STR_ARG(has_status ? status : STR("no status")),
           STR_ARG(node_text(one, "durationMs")));
    if (!node_is_true(one, "failed"))
        return;
    printf("%s%.*s: ", str_eq(flags, STR("-")) ? "" : " ",
           STR_ARG(str_eq(flags, STR("-")) ? STR_NONE : flags));
    screen_print(node_text(one, "reason"));
}

void requests_print(const struct node *n)
{
    bool is_source = str_eq(node_text(n, "reporter"), STR("source"));
    struct str time = str_sub(node_text(n, "time"), 11, 12), host = node_text(n, "host"),
               method = node_text(n, "method"), id = node_text(n, "requestId");

    printf("%.*s ", STR_ARG(time));
    if (host.n > 0)
        printf("%.*s ", STR_ARG(host));
    printf("%s ", is_source ? "out" : "in ");
    screen_print(node_text(n, "caller"));
    printf(" -> ");
    screen_print(requests_service(n));
    printf(" %.*s ", STR_ARG(method.n ? method : STR("TCP")));
    screen_print(node_text(n, "path"));
    printf("%s", method.n ? " " : "");
    requests_print_result(n);
    if (id.n > 0) {
        printf(" id=");
        screen_print(id);
    }
    putchar('\n');
}

struct str requests_party(struct arena *a, const struct node *party)
{
    struct str name = node_text(party, "name"), ns = node_text(party, "namespace");

    if (ns.n == 0 || str_has(name, '.'))
        return name;
    return arena_printf(a, "%.*s.%.*s", STR_ARG(name), STR_ARG(ns));
}
