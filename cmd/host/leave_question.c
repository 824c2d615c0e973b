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

/* Return the agent's counts of the last hour, or NULL. Unlike the server, it also knows calls in
 * plaintext, open connections and the calls of the last seconds. */
static const struct node *fetch_counts(const struct args *a, struct arena *arena)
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

int leave_question_ask(const struct args *a, const struct node *preview, struct arena *arena,
                       struct err *err)
{
    const struct node *first = node_first(preview, "lastInstances");
    const struct node *counts = first ? fetch_counts(a, arena) : NULL;
    bool is_in_use = false;

    for (const struct node *n = first; n; n = n->next)
        is_in_use |= warn_if_in_use(n, counts, arena);
    if (!is_in_use || !is_attended(a) || terminal_confirm(QUESTION))
        return 0;
    return err_set(err, ERR_CONFLICT, "nothing was changed");
}
