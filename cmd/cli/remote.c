#include "cmd/cli/remote.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/os/file.h"
#include "mesh/os/loop.h"
#include "pki/creds.h"
#include "proxy/wire/tls.h"

#define PROBE_MS 10000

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
    rc = file ? file_read(file, &text, err) : 0;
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
    const char *endpoint;
    const uint8_t *pin;
    struct loop *loop;
    struct buf *body;
    void (*on_head)(const struct http_head *answer); /* of the request */
    unsigned status;
    struct context_roots roots; /* none if the response names none */
    bool has_failed;
    struct err err;
};

static void on_answer(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct attempt *t = arg;
    struct str roots;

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
}

static int attempt(struct attempt *t, struct fetch_request r)
{
    struct tls_options options = {.peer = TLS_PEER_PINNED, .min_version = 12, .max_version = 12};
    struct creds *none = creds_new(STR_NONE, STR_NONE, STR_NONE, &t->err);

    memcpy(options.pin, t->pin, sizeof(options.pin));
    r.server = (struct fetch_server){.name = t->endpoint};
    r.host = str_from(t->endpoint);
    r.tls = none ? tls_client_context(none, &options, &t->err) : NULL;
    t->loop = r.tls ? loop_new(&t->err) : NULL;
    t->has_failed = true;
    if (t->loop) {
        fetch_start(t->loop, &r, on_answer, t);
        loop_run(t->loop);
        loop_free(t->loop);
    }
    tls_context_unref(r.tls);
    creds_unref(none);
    return t->has_failed ? -1 : 0;
}

/* A request that may have arrived must not be repeated. So if there is a choice of addresses or
 * roots, it is made with a request that changes nothing. */
static int find_server(const struct context *x, struct attempt *t)
{
    static size_t last; /* commands that poll begin with the address that answered */
    const struct fetch_request probe = {
        .path = STR("/healthz"), .answer_max = 4096, .timeout_ms = PROBE_MS};
    size_t count = x->server.n ? 1 : x->token.endpoint_count;

    for (size_t i = 0; i < count; i++) {
        size_t at = (last + i) % count;

        t->endpoint = x->server.n ? x->server.p : x->token.endpoints[at];
        for (size_t k = 0; k < x->roots.count; k++) {
            t->pin = x->roots.pins[k];
            if ((count == 1 && x->roots.count == 1) || attempt(t, probe) == 0) {
                last = at;
                buf_clear(t->body);
                return 0;
            }
            if (t->err.code != ERR_DENIED)
                break;
        }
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
    static bool has_warned;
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
    fields[with_token.field_count++] = (struct http_field){
        STR("authorization"), arena_printf(&a, "Bearer %.*s", STR_ARG(x->token_text))};
    with_token.fields = fields;
    rc = find_server(x, &t) ? -1 : attempt(&t, with_token);
    arena_done(&a);
    if (rc && t.err.code == ERR_DENIED)
        return err_set(err, ERR_DENIED,
                       "%s; if the mesh's root was replaced, log in with a new token", t.err.text);
    if (rc)
        return err_set(err, ERR_IO, "no answer from the server of %s%s: %s",
                       x->name ? "context " : "the token", x->name ? x->name : "", t.err.text);
    *status = t.status;
    follow_roots(x, &t.roots);
    return 0;
}
