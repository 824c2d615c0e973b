#include "cmd/cli/call.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/cli/machine.h"
#include "cmd/cli/output.h"
#include "cmd/cli/remote.h"
#include "cmd/cli/screen.h"
#include "mesh/base/limits.h"
#include "mesh/format/findings.h"
#include "mesh/os/file.h"
#include "mesh/os/server_account.h"
#include "proxy/rpc/fetch.h"

#define CHECK_MS         60000
#define SMALL_BODY_BYTES (8u << 10)

const char call_remote[] = "the server of the context";

const char *call_server_socket(const struct args *a, const char *flag)
{
    return remote_is_chosen(a, flag) ? call_remote
                                     : args_path(a, flag, "WEFT_SOCKET", server_account_socket());
}

static const struct args *args_of(const struct api_user *user)
{
    return CONTAINER((uintptr_t)user, struct args, user);
}

static void choose_server(struct call *c)
{
    c->args = args_of(c->user);
    c->socket = call_server_socket(c->args, "socket");
}

void call_init(struct call *c, const struct args *a)
{
    call_init_for(c, &a->user);
}

bool call_choose(struct call *c, const struct args *a)
{
    if (!args_has(a, "agent") &&
        (args_has(a, "socket") || c->socket == call_remote || file_exists(c->socket)))
        return false;
    c->socket = args_path(a, "agent", "WEFT_AGENT_SOCKET", CALL_AGENT_SOCKET);
    return true;
}

static int send_remote(struct call *c, const struct fetch_request *r, struct err *err)
{
    struct context chosen, *x = c->context ? c->context : &chosen;
    struct fetch_request check = {
        .path = STR("/v1/whoami"), .answer_max = r->answer_max, .timeout_ms = CHECK_MS};

    if (!c->context && remote_context(c->args, &c->arena, x, err))
        return -1;
    /* The server takes no large body with a bad token, and that error would be about the size. */
    if (r->body.n > SMALL_BODY_BYTES && x->token_text.n > 0) {
        if (remote_send(x, &check, &c->status, &c->body, err))
            return -1;
        if (c->status != 200)
            return 0;
        buf_clear(&c->body);
    }
    return remote_send(x, r, &c->status, &c->body, err);
}

/* The field is `299 - "TEXT"`. A command that polls prints it once. */
static void print_warning(const struct http_head *answer)
{
    static atomic_bool has_warned;
    struct str field, before, text;

    if (has_warned || !http_get(answer, STR("warning"), &field) || !str_cut(&field, '"', &before) ||
        !str_cut(&field, '"', &text))
        return;
    has_warned = true;
    fprintf(stderr, "weft: warning: %.*s\n", STR_ARG(text));
}

static int explain_lost_response(struct err *err)
{
    const struct err cause = *err;

    return err_set(err, ERR_UNKNOWN,
                   "%s; it is unknown whether the request was carried out: before you repeat a "
                   "change, look for it with weft history or weft get audit",
                   cause.text);
}

static int explain_absent_server(const struct call *c, struct err *err)
{
    if (machine_has_no_mesh(c->args))
        return machine_explain_no_mesh(false, err);
    if (strcmp(c->socket, call_server_socket(c->args, CALL_NO_FLAG)) == 0 &&
        machine_is_only_host(c->args))
        return err_set(err, ERR_IO,
                       "no server runs on this host: run this command on the server, or use weft "
                       "login to call one from here");
    (void)err_wrap(err,
                   "no server answers at %s (start it with weft server run, or choose another with "
                   "--socket PATH or weft login)",
                   c->socket);
    err->code = ERR_IO;
    return -1;
}

static int send_request(struct call *c, const char *method, struct str path, const char *accept,
                        const char *type, struct str body, struct err *err)
{
    struct str user = str_from(getenv("SUDO_USER")); /* for the history and the audit log */
    struct http_field fields[3] = {{STR("accept"), str_from(accept)}};
    bool is_sent = false;
    struct fetch_request r = {.server = {.unix_path = c->socket},
                              .method = str_from(method),
                              .path = path,
                              .host = STR("weft"),
                              .fields = fields,
                              .field_count = 1,
                              .body = body,
                              .content_type = str_from(type),
                              .answer_max = c->body.max,
                              .timeout_ms = c->timeout_ms,
                              .on_head = print_warning,
                              .is_sent = &is_sent};

    if (user.n > 0 && http_is_value(user) && c->socket != call_remote)
        fields[r.field_count++] = (struct http_field){STR("weft-sudo-user"), user};
    if (c->if_match.n)
        fields[r.field_count++] = (struct http_field){STR("if-match"), c->if_match};
    if (c->socket == call_remote) {
        if (send_remote(c, &r, err))
            return err->code == ERR_UNKNOWN ? explain_lost_response(err) : -1;
    } else if (fetch_wait(&r, &c->status, &c->body, err)) {
        if (is_sent && strcmp(method, "GET") != 0)
            return explain_lost_response(err);
        return explain_absent_server(c, err);
    }
    return 0;
}

/* ---- error responses ---- */

static unsigned number_of(const struct node *n, const char *name)
{
    uint64_t value = 0;

    return str_uint(node_text(n, name), 0, UINT32_MAX, &value) ? (unsigned)value : 0;
}

/* A finding as findings_json() wrote it. */
static struct finding read_finding(const struct node *n)
{
    struct str code = node_text(n, "code");
    uint64_t number = 0;

    if (str_starts(code, STR("WEFT")))
        code = str_sub(code, 4, code.n);
    return (struct finding){
        .code = str_uint(code, 0, INT32_MAX, &number) ? (enum finding_code)number : FIND_VALUE,
        .severity =
            str_eq(node_text(n, "severity"), STR("warning")) ? SEVERITY_WARNING : SEVERITY_ERROR,
        .file = node_text(n, "file"),
        .line = number_of(n, "line"),
        .column = number_of(n, "column"),
        .object = node_text(n, "object"),
        .pointer = node_text(n, "pointer"),
        .detail = node_text(n, "detail"),
        .hint = node_text(n, "hint"),
    };
}

void call_print_findings(const struct node *list)
{
    call_print_findings_to(stderr, list);
}

void call_print_findings_to(FILE *to, const struct node *list)
{
    struct buf b;

    buf_init(&b, LIMIT_API_BODY_BYTES);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        struct finding f = read_finding(n);

        if (f.file.n)
            finding_print(&f, &b);
        else
            finding_print_text(&f, &b);
        buf_addc(&b, '\n');
    }
    fprintf(to, "%.*s", STR_ARG(buf_str(&b)));
    buf_done(&b);
}

static void print_refusal(const struct call *c)
{
    struct str detail = node_text(c->root, "detail"), title = node_text(c->root, "title");

    if (!c->root)
        fprintf(stderr, "weft: the server answered %u: %.*s\n", c->status,
                STR_ARG(buf_str(&c->body)));
    else {
        call_print_findings(node_get(c->root, STR("errors")));
        fprintf(stderr, "weft: %.*s\n", STR_ARG(detail.n ? detail : title));
    }
    if (c->status == 504 && call_cause(c) != CAUSE_NOT_COPIED)
        fprintf(stderr, "weft: it is unknown whether the change was made. When weft status shows a "
                        "writer, look for it with weft history or weft get audit before you repeat "
                        "it\n");
}

/* ---- the user ---- */

static void print_message(const struct api_user *user, enum tell_kind kind, struct str text)
{
    static const char *const prefixes[] = {[TELL_ERROR] = "weft: ",
                                           [TELL_DETAIL] = "  ",
                                           [TELL_WARNING] = "weft: warning: ",
                                           [TELL_NOTE] = "weft: note: ",
                                           [TELL_FACT] = "weft: "};

    output_progress_clear();
    (void)fflush(stdout); /* it only orders the two streams */
    if (kind != TELL_RESULT)
        fprintf(stderr, "%s%.*s\n", prefixes[kind], STR_ARG(text));
    else if (!output_is_json(args_of(user)))
        printf("%.*s\n", STR_ARG(text));
}

static void print_retry(const struct api_user *user)
{
    print_message(user, TELL_FACT, STR("trying again"));
}

static void print_progress(struct str line)
{
    if (line.n)
        output_progress("%.*s", STR_ARG(line));
    else
        output_progress_clear();
}

static bool pause_for(const struct api_user *user, int64_t ms)
{
    (void)user;                                  /* who leaves ends the process */
    (void)usleep((useconds_t)MAX(ms, 0) * 1000); /* a signal only shortens it */
    return true;
}

const struct api_user call_user = {.prepare = choose_server,
                                   .send = send_request,
                                   .refused = print_refusal,
                                   .pause = pause_for,
                                   .tell = print_message,
                                   .retry = print_retry,
                                   .progress = print_progress};

int call_and_print(const struct args *a, const char *method, struct str path, struct str body,
                   void (*print)(const struct node *response))
{
    struct call c;
    int code;

    call_init(&c, a);
    code = call_ask(&c, method, path, "application/json", "application/json", body);
    if (code < 0 && output_is_json(a))
        screen_print_json(buf_str(&c.body));
    else if (code < 0)
        print(c.root);
    return call_done(&c, code < 0 ? EXIT_DONE : code);
}
