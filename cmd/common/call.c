#include "cmd/common/call.h"

#include <stdatomic.h>
#include <string.h>

#include "cmd/common/tell.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"

#define CALL_MS 60000

void call_init_for(struct call *c, const struct api_user *user)
{
    *c = (struct call){.user = user, .timeout_ms = CALL_MS};
    buf_init(&c->body, LIMIT_APPLY_BYTES * 2u);
    buf_init(&c->request, LIMIT_APPLY_BYTES);
    arena_init(&c->arena);
    if (user->prepare)
        user->prepare(c);
}

int call_done(struct call *c, int code)
{
    buf_done(&c->body);
    buf_done(&c->request);
    arena_done(&c->arena);
    return code;
}

bool call_pause(const struct api_user *user, int64_t ms)
{
    return user->pause(user, ms);
}

/* A command that polls prints it once. */
static void warn_of_silent_servers(const struct api_user *user, const struct node *root)
{
    static atomic_bool has_warned;
    const struct node *silent = node_get(root, STR("silentServers"));

    if (!silent || (user->progress && atomic_exchange(&has_warned, true)))
        return;
    for (const struct node *n = silent->first; n; n = n->next)
        tell(user, TELL_WARNING, "server %.*s does not answer; its hosts are unknown",
             STR_ARG(n->text));
}

int call_send(struct call *c, const char *method, struct str path, const char *accept,
              const char *type, struct str body, struct err *err)
{
    struct err ignored;

    buf_clear(&c->body);
    if (c->user->send(c, method, path, accept, type, body, err))
        return -1;
    c->root = NULL;
    if (json_read(arena_str(&c->arena, buf_str(&c->body)), &c->arena, &c->root, &ignored))
        c->root = NULL; /* YAML or text: printed as it is */
    warn_of_silent_servers(c->user, c->root);
    return 0;
}

static int exit_of(unsigned status)
{
    switch (status) {
    case 401:
    case 403:
        return EXIT_DENIED;
    case 404:
        return EXIT_NOT_FOUND;
    case 409:
    case 412:
        return EXIT_CONFLICT;
    case 502:
    case 503:
        return EXIT_UNREACHABLE;
    case 504:
        return EXIT_TIMEOUT;
    default:
        return EXIT_REFUSED;
    }
}

enum err_cause call_cause(const struct call *c)
{
    struct str code = node_text(c->root, "code");

    return err_cause_named(code.p, code.n);
}

int call_refused(const struct call *c)
{
    c->user->refused(c);
    return exit_of(c->status);
}

int call_ask(struct call *c, const char *method, struct str path, const char *accept,
             const char *type, struct str body)
{
    struct err err;

    if (call_send(c, method, path, accept, type, body, &err))
        return tell_failure(c->user, &err);
    return c->status >= 300 ? call_refused(c) : -1;
}

struct json_writer *call_object(struct call *c)
{
    c->writer = json_writer(&c->request);
    json_object(&c->writer, NULL);
    return &c->writer;
}

int call_send_json(struct call *c, const char *method, struct str path, struct err *err)
{
    int rc;

    if (c->writer.depth > 0)
        json_end(&c->writer);
    rc = call_send(c, method, path, "application/json", "application/json", buf_str(&c->request),
                   err);
    buf_clear(&c->request);
    return rc;
}

int call_ask_json(struct call *c, const char *method, struct str path)
{
    struct err err;

    if (call_send_json(c, method, path, &err))
        return tell_failure(c->user, &err);
    return c->status >= 300 ? call_refused(c) : -1;
}

const struct node *call_try_json(struct call *c, const char *method, struct str path)
{
    struct err ignored;

    return call_send_json(c, method, path, &ignored) == 0 && c->status == 200 ? c->root : NULL;
}

void call_escape(struct buf *out, struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        unsigned char b = (unsigned char)s.p[i];

        if ((b >= 'a' && b <= 'z') || (b >= 'A' && b <= 'Z') || (b >= '0' && b <= '9') ||
            strchr("-._~", b))
            buf_addc(out, (char)b);
        else
            buf_printf(out, "%%%02X", b);
    }
}

const char *call_escaped(struct arena *a, struct str s)
{
    struct buf b;

    buf_init(&b, SIZE_MAX);
    call_escape(&b, s);
    s = arena_str(a, buf_str(&b));
    buf_done(&b);
    return str_cstr(s);
}

void get_add_query(struct buf *path, const char *name, struct str value)
{
    buf_printf(path, "%c%s=", str_has(buf_str(path), '?') ? '&' : '?', name);
    call_escape(path, value);
}
