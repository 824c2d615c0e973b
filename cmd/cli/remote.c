#include "cmd/cli/remote.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cmd/cli/server_choice.h"
#include "cmd/cli/token_file.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "proxy/wire/tls.h"

#define TRIES 3 /* of a request, each with a new choice of the server */

/* ---- choosing ---- */

static const char *variable(const char *name)
{
    const char *value = getenv(name);

    return value && *value ? value : NULL;
}

/* An empty $WEFT_TOKEN counts: a CI job whose secret is missing must not reach another server. */
static bool has_token_variable(void)
{
    return getenv("WEFT_TOKEN") || variable("WEFT_TOKEN_FILE") || variable("WEFT_SERVER");
}

/* *name is NULL for the token of the environment. */
static int choose(const struct args *a, struct arena *arena, const char **name, struct err *err)
{
    *name = args_text(a, "context", NULL);
    if (*name || has_token_variable())
        return 0;
    *name = variable("WEFT_CONTEXT");
    if (!*name && variable("WEFT_SOCKET"))
        *name = CONTEXT_LOCAL;
    return *name ? 0 : context_current(arena, name, err);
}

void remote_warn_of_override(const char *current)
{
    const char *context = variable("WEFT_CONTEXT"), *name = NULL;

    if (has_token_variable())
        name = getenv("WEFT_TOKEN")          ? "WEFT_TOKEN"
               : variable("WEFT_TOKEN_FILE") ? "WEFT_TOKEN_FILE"
                                             : "WEFT_SERVER";
    else if (context)
        name = strcmp(context, current) != 0 ? "WEFT_CONTEXT" : NULL;
    else if (variable("WEFT_SOCKET") && strcmp(current, CONTEXT_LOCAL) != 0)
        name = "WEFT_SOCKET";
    if (name)
        fprintf(stderr,
                "weft: warning: $%s overrides the context; unset it, or pass --context %s\n", name,
                current);
}

bool remote_is_chosen(const struct args *a, const char *socket_flag)
{
    struct arena arena;
    struct err later; /* remote_context reports it */
    const char *name;
    bool is_chosen;

    if (args_has(a, socket_flag))
        return false;
    arena_init(&arena);
    is_chosen = choose(a, &arena, &name, &later) || !name || strcmp(name, CONTEXT_LOCAL) != 0;
    arena_done(&arena);
    return is_chosen;
}

static int context_of_environment(struct arena *arena, struct context *out, struct err *err)
{
    const char *token = variable("WEFT_TOKEN"), *file = variable("WEFT_TOKEN_FILE");
    struct buf text;
    int rc;

    if (token && file)
        return err_set(err, ERR_INVALID, "set $WEFT_TOKEN or $WEFT_TOKEN_FILE, not both");
    if (!token && !file)
        return err_set(err, ERR_DENIED, "$WEFT_TOKEN is empty; set it to an operator's token");
    buf_init(&text, 2 * TOKEN_MAX);
    rc = file ? file_read_input(file, &text, err) : 0;
    token_file_clean(&text);
    if (rc == 0)
        rc = context_of_token(file ? buf_str(&text) : str_from(token),
                              str_from(variable("WEFT_SERVER")), arena, out, err);
    buf_done(&text);
    return rc ? err_wrap(err, "%s", file ? "$WEFT_TOKEN_FILE" : "$WEFT_TOKEN") : 0;
}

int remote_context(const struct args *a, struct arena *arena, struct context *out, struct err *err)
{
    const char *name;

    if (choose(a, arena, &name, err))
        return -1;
    return name ? context_load(name, arena, out, err) : context_of_environment(arena, out, err);
}

/* ---- calling ---- */

struct attempt {
    struct server_choice to;
    struct loop *loop;
    struct buf *body;
    void (*on_head)(const struct http_head *answer); /* of the request */
    unsigned status;
    struct context_roots roots; /* none if the response names none */
    char servers[TOKEN_MAX];    /* empty if it names none */
    bool is_sent, has_failed;
    struct err err;
};

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct attempt *t = arg;
    struct str roots, servers;

    loop_stop(t->loop);
    t->has_failed = err != NULL;
    if (err) {
        t->err = *err;
        return;
    }
    if (t->on_head)
        t->on_head(answer->head);
    t->status = answer->status;
    buf_add(t->body, answer->body);
    if (!http_get(answer->head, STR("weft-roots"), &roots) ||
        !context_parse_roots(roots, &t->roots))
        t->roots.count = 0;
    if (http_get(answer->head, STR("weft-servers"), &servers) && servers.n < sizeof(t->servers))
        str_fit(t->servers, sizeof(t->servers), servers);
}

static int attempt(struct attempt *t, struct fetch_request r)
{
    r.server = (struct fetch_server){.name = t->to.endpoint};
    r.host = str_from(t->to.endpoint);
    r.is_sent = &t->is_sent;
    r.tls = server_choice_tls(t->to.pin, &t->err);
    t->loop = r.tls ? loop_new(&t->err) : NULL;
    t->has_failed = true;
    if (t->loop) {
        fetch_start(t->loop, &r, on_answer, t);
        loop_run(t->loop);
        loop_free(t->loop);
    }
    tls_context_unref(r.tls);
    return t->has_failed ? -1 : 0;
}

static bool is_read(const struct fetch_request *r)
{
    return r->method.n == 0 || str_eq(r->method, STR("GET"));
}

static int send_to_any(const struct context *x, struct attempt *t, const struct fetch_request *r)
{
    for (int i = 0; i < TRIES; i++) {
        t->is_sent = false;
        if (server_choose(x, &t->to, &t->err))
            return -1;
        if (attempt(t, *r) == 0)
            return 0;
        if (!t->to.has_others || (t->is_sent && !is_read(r)))
            return -1;
    }
    return -1;
}

static bool has_pin(const struct context_roots *roots, const uint8_t pin[HASH_BYTES])
{
    for (size_t i = 0; i < roots->count; i++) {
        if (hash_eq(roots->pins[i], pin))
            return true;
    }
    return false;
}

static void follow_roots(struct context *x, const struct context_roots *roots)
{
    static _Atomic bool has_warned;
    struct err err;

    if (roots->count == 0 || (roots->count == x->roots.count &&
                              memcmp(roots->pins, x->roots.pins, roots->count * HASH_BYTES) == 0))
        return;
    x->roots = *roots;
    if (has_warned)
        return;
    if (x->name && context_save(x, &err)) {
        fprintf(stderr, "weft: warning: the mesh's new root was not saved: %s\n", err.text);
        has_warned = true;
    } else if (!x->name && !has_pin(roots, x->token.pin)) {
        fprintf(stderr, "weft: warning: the token names a root that was replaced, and ends with "
                        "the next rotation; create a new one\n");
        has_warned = true;
    }
}

static bool has_all(struct str list, struct str of)
{
    for (struct str wanted, one; str_next(&of, ',', &wanted);) {
        bool has = false;

        for (struct str rest = list; !has && str_next(&rest, ',', &one);)
            has = str_eq(one, wanted);
        if (!has)
            return false;
    }
    return true;
}

/* Each server names itself first, which is no reason to save the context again. */
static void follow_servers(struct context *x, struct str servers)
{
    struct err err;

    if (servers.n == 0 ||
        (has_all(servers, str_from(x->learned)) && has_all(str_from(x->learned), servers)))
        return;
    str_fit(x->learned, sizeof(x->learned), servers);
    if (x->name && context_save(x, &err))
        log_debug("the addresses of the servers were not saved: %s", err.text);
}

int remote_send(struct context *x, const struct fetch_request *r, unsigned *status,
                struct buf *body, struct err *err)
{
    struct attempt t = {.body = body, .on_head = r->on_head};
    struct fetch_request with_token = *r;
    struct http_field *fields;
    struct arena a;
    int rc;

    arena_init(&a);
    fields = ARENA_ARRAY(&a, r->field_count + 1, struct http_field);
    for (size_t i = 0; i < r->field_count; i++)
        fields[i] = r->fields[i];
    if (x->token_text.n > 0)
        fields[with_token.field_count++] = (struct http_field){
            STR("authorization"), arena_printf(&a, "Bearer %.*s", STR_ARG(x->token_text))};
    with_token.fields = fields;
    rc = send_to_any(x, &t, &with_token);
    arena_done(&a);
    if (rc && t.is_sent && !is_read(r))
        return err_set(err, ERR_UNKNOWN, "%s", t.err.text);
    if (rc && t.err.code == ERR_DENIED)
        return err_set(err, ERR_DENIED,
                       "%s; if the mesh's root was replaced, log in with a new token or address",
                       t.err.text);
    if (rc)
        return err_set(err, ERR_IO, "no answer from the server of %s%s: %s",
                       x->name           ? "context "
                       : x->token_text.n ? "the token"
                                         : "the address",
                       x->name ? x->name : "", t.err.text);
    *status = t.status;
    follow_roots(x, &t.roots);
    follow_servers(x, str_from(t.servers));
    return 0;
}
