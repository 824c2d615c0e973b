#include "cmd/host/leave_question.h"

#include <stdio.h>
#include <unistd.h>

#include "cmd/agent/config/settings.h"
#include "cmd/cli/output.h"
#include "cmd/cli/terminal.h"
#include "mesh/base/limits.h"
#include "mesh/base/map.h"
#include "mesh/format/json.h"
#include "proxy/rpc/fetch.h"

#define QUESTION      "This host has the last instance of a service in use. Leave anyway?"
#define AGENT_MS      5000
#define CALLERS_SHOWN 3u

const struct node *leave_question_counts(const struct args *a, struct arena *arena)
{
    struct fetch_request r = {
        .server = {.unix_path = args_path(a, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH)},
        .method = STR("POST"),
        .path = STR("/requests"),
        .host = STR("weft"),
        .answer_max = LIMIT_APPLY_BYTES,
        .timeout_ms = AGENT_MS};
    struct node *root = NULL;
    struct buf query, answer;
    struct json_writer w = json_writer(&query);
    struct err ignored;
    unsigned status;

    buf_init(&query, LIMIT_API_BODY_BYTES);
    buf_init(&answer, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    json_bool(&w, "summary", true);
    json_bool(&w, "edges", true);
    json_end(&w);
    r.body = buf_str(&query);
    if (fetch_wait(&r, &status, &answer, &ignored) ||
        json_read(arena_str(arena, buf_str(&answer)), arena, &root, &ignored))
        root = NULL;
    buf_done(&answer);
    buf_done(&query);
    return root;
}

/* Return the full name of a service, or the address and port that a program has dialled. */
static struct str destination_of(const struct node *row, struct arena *a)
{
    char text[ADDR_TEXT_MAX];
    struct addr at;

    if (str_contains(node_text(row, "service"), ".svc."))
        return node_text(row, "service");
    if (!addr_parse_ip(node_text(row, "endpoint"), &at))
        return STR_NONE;
    at.port = (uint16_t)node_uint(row, "port");
    return arena_str(a, str_from(addr_format(&at, text)));
}

struct str leave_question_body(const struct node *counts, struct arena *arena)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct map called = {0};
    struct str body;

    buf_init(&text, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_array(&w, "calls");
    for (const struct node *n = node_first(counts, "services"); n; n = n->next) {
        const struct str service = destination_of(n, arena);

        if (str_eq(node_text(n, "reporter"), STR("source")) && service.n > 0 &&
            !map_put(&called, service, &called))
            json_str(&w, NULL, service);
    }
    json_end(&w);
    json_end(&w);
    body = called.count > 0 && !text.failed ? arena_str(arena, buf_str(&text)) : STR_NONE;
    map_done(&called);
    buf_done(&text);
    return body;
}

/* Return who has used the service by this row of counts, or nothing if the row is about another. A
 * gateway is in use if it has passed calls on. */
static struct str user_of(const struct node *row, const struct node *service, struct arena *a)
{
    const struct str name = node_text(service, "name"), caller = node_text(row, "caller"),
                     address = node_text(row, "address");
    const bool is_inbound = str_eq(node_text(row, "reporter"), STR("destination"));

    if (node_is_true(service, "gateway"))
        return !is_inbound && str_eq(caller, name) ? STR("its clients") : STR_NONE;
    if (!is_inbound || !str_starts(node_text(row, "service"),
                                   arena_printf(a, "%.*s.%.*s.", STR_ARG(name),
                                                STR_ARG(node_text(service, "namespace")))))
        return STR_NONE;
    if (caller.n && !str_starts(caller, STR("host-"))) /* that is an ID */
        return caller;
    return address.n ? address : STR("clients outside the mesh");
}

/* Returns whether the service is in use. */
static bool warn_if_in_use(const struct node *service, const struct node *counts, struct arena *a)
{
    const struct map_entry *e;
    struct map users = {0};
    size_t shown = 0;

    for (const struct node *n = node_first(service, "callers"); n; n = n->next)
        map_put(&users, n->text, &users);
    for (const struct node *n = node_first(counts, "services"); n; n = n->next) {
        const struct str user = user_of(n, service, a);

        if (user.n)
            map_put(&users, user, &users);
    }
    for (size_t i = 0; shown < CALLERS_SHOWN && (e = map_each(&users, &i)); shown++) {
        if (shown == 0)
            fprintf(stderr, "weft: warning: no other host serves %.*s/%.*s, which is used by ",
                    STR_ARG(node_text(service, "namespace")), STR_ARG(node_text(service, "name")));
        fprintf(stderr, "%s%.*s", shown ? ", " : "", STR_ARG(e->key));
    }
    if (users.count > shown)
        fprintf(stderr, " and %zu more", users.count - shown);
    if (shown > 0)
        fputc('\n', stderr);
    map_done(&users);
    return shown > 0;
}

static bool is_attended(const struct args *a)
{
    return !args_has(a, "yes") && !args_has(a, "force") && !output_is_json(a) &&
           isatty(STDIN_FILENO);
}

int leave_question_ask(const struct args *a, const struct node *preview, const struct node *counts,
                       struct arena *arena, struct err *err)
{
    bool is_in_use = false;

    for (const struct node *n = node_first(preview, "refusingServices"); n; n = n->next)
        fprintf(stderr,
                "weft: warning: %.*s/%.*s will refuse this host's calls, which then come from %.*s "
                "without an identity: %.*s\n",
                STR_ARG(node_text(n, "namespace")), STR_ARG(node_text(n, "name")),
                STR_ARG(node_text(n, "address")), STR_ARG(node_text(n, "reason")));
    for (const struct node *n = node_first(preview, "lastInstances"); n; n = n->next)
        is_in_use |= warn_if_in_use(n, counts, arena);
    if (!is_in_use || !is_attended(a) || terminal_confirm(QUESTION))
        return 0;
    return err_set(err, ERR_CONFLICT, "nothing was changed");
}
