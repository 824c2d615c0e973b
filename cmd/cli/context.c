#include "cmd/cli/context.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "pki/key.h"

#define FILE_BYTES_MAX (16u << 10)
/* Limit (Hosts): Size of the name of a context. If exceeded: It is refused. */
#define NAME_BYTES_MAX 100u
#define SUFFIX         ".json"

/* NULL if the user has no home directory, as in a unit of systemd. */
static const char *config_path(struct arena *a, const char *name)
{
    const char *config = getenv("XDG_CONFIG_HOME"), *home = getenv("HOME");

    if (config && *config)
        return arena_printf(a, "%s/weft/%s", config, name).p;
    return home && *home ? arena_printf(a, "%s/.config/weft/%s", home, name).p : NULL;
}

static const char *file_of(struct arena *a, const char *name)
{
    return config_path(a, arena_printf(a, "contexts/%s" SUFFIX, name).p);
}

static int read_text(const char *path, struct arena *a, struct str *out, struct err *err)
{
    struct secret text;
    int rc;

    secret_init(&text, FILE_BYTES_MAX);
    rc = file_read(path, &text.buf, err);
    *out = arena_str(a, str_trim(secret_str(&text)));
    secret_done(&text);
    return rc;
}

static int write_text(const char *path, struct str text, struct arena *a, struct err *err)
{
    if (!path)
        return err_set(err, ERR_INVALID, "neither $HOME nor $XDG_CONFIG_HOME is set");
    if (file_mkdirs(config_path(a, "contexts"), 0700, err))
        return -1;
    return file_write(path, text, 0600, err);
}

bool context_parse_roots(struct str text, struct context_roots *out)
{
    struct context_roots roots = {0};
    struct str one;

    while (str_next(&text, ',', &one)) {
        if (roots.count == CONTEXT_ROOTS_MAX ||
            !hex_decode(one, roots.pins[roots.count++], HASH_BYTES))
            return false;
    }
    if (roots.count > 0)
        *out = roots;
    return roots.count > 0;
}

int context_set_server(struct context *x, struct str server, struct arena *a, struct err *err)
{
    if (str_starts(server, STR("https://")))
        server = str_sub(server, strlen("https://"), server.n);
    if (server.n && !token_is_endpoint(server))
        return err_set(err, ERR_INVALID, "the server's address is HOST:PORT, not \"%.*s\"",
                       STR_ARG(str_sub(server, 0, 100)));
    x->server = arena_str(a, server);
    return 0;
}

int context_of_token(struct str token, struct str server, struct arena *a, struct context *out,
                     struct err *err)
{
    struct context x = {.token_text = arena_str(a, str_trim(token)), .roots.count = 1};

    if (token_parse_of_operator(token, &x.token, err))
        return -1;
    memcpy(x.roots.pins[0], x.token.pin, HASH_BYTES);
    if (context_set_server(&x, server, a, err))
        return -1;
    *out = x;
    return 0;
}

int context_check_name(const char *name, struct err *err)
{
    static const char allowed[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:@-";
    size_t n = strlen(name);

    if (n == 0 || n > NAME_BYTES_MAX || name[0] == '.' || strspn(name, allowed) != n)
        return err_set(err, ERR_INVALID,
                       "the name of a context has up to %u letters, digits and the characters "
                       "._:@-, and does not begin with a dot",
                       NAME_BYTES_MAX);
    return 0;
}

static int find_file(const char *name, struct arena *a, const char **path, struct err *err)
{
    if (context_check_name(name, err))
        return -1;
    *path = file_of(a, name);
    if (!*path || !file_exists(*path))
        return err_set(err, ERR_MISSING, "there is no context \"%s\": weft context list", name);
    return 0;
}

int context_load(const char *name, struct arena *a, struct context *out, struct err *err)
{
    const char *path;
    struct node *root;
    struct str text;
    uint64_t port;

    if (find_file(name, a, &path, err) || read_text(path, a, &text, err))
        return -1;
    if (json_read(text, a, &root, err) ||
        context_of_token(node_text(root, "token"), node_text(root, "server"), a, out, err))
        return err_wrap(err, "%s is damaged; repeat weft login", path);
    if (!context_parse_roots(node_text(root, "roots"), &out->roots))
        return err_set(err, ERR_INVALID, "%s names no root; repeat weft login", path);
    str_fit(out->learned, sizeof(out->learned), node_text(root, "servers"));
    out->provider = node_text(root, "provider");
    out->is_device = node_is_true(root, "device");
    if (str_uint(node_text(root, "port"), 1, UINT16_MAX, &port))
        out->port = (uint16_t)port;
    out->name = arena_str(a, str_from(name)).p;
    return 0;
}

int context_save(const struct context *x, struct err *err)
{
    struct secret text;
    struct buf roots;
    struct json_writer w = json_writer(&text.buf);
    struct arena a;
    int rc;

    arena_init(&a);
    secret_init(&text, FILE_BYTES_MAX);
    buf_init(&roots, FILE_BYTES_MAX);
    for (size_t i = 0; i < x->roots.count; i++) {
        buf_adds(&roots, i ? "," : "");
        hex_encode(&roots, x->roots.pins[i], HASH_BYTES);
    }
    json_object(&w, NULL);
    json_str(&w, "token", x->token_text);
    json_str_if(&w, "server", x->server);
    json_str_if(&w, "servers", str_from(x->learned));
    json_str_if(&w, "provider", x->provider);
    json_flag(&w, "device", x->is_device);
    if (x->port)
        json_uint(&w, "port", x->port);
    json_str(&w, "roots", buf_str(&roots));
    json_end(&w);
    buf_addc(&text.buf, '\n');
    rc = write_text(file_of(&a, x->name), secret_str(&text), &a, err);
    secret_done(&text);
    buf_done(&roots);
    arena_done(&a);
    return rc;
}

int context_delete(const char *name, struct err *err)
{
    const char *path;
    struct arena a;
    int rc;

    arena_init(&a);
    rc = find_file(name, &a, &path, err);
    if (rc == 0 && unlink(path))
        rc = err_errno(err, ERR_IO, "%s", path);
    arena_done(&a);
    return rc;
}

int context_list(struct arena *a, const char ***names, size_t *count, struct err *err)
{
    static const char *const suffixes[] = {SUFFIX, NULL};
    const char *dir = config_path(a, "contexts");
    char **files = NULL;
    size_t n = 0;

    if (dir && file_exists(dir) && file_list(dir, suffixes, &files, &n, err))
        return -1;
    *names = ARENA_ARRAY(a, n + 1, const char *);
    for (size_t i = 0; i < n; i++)
        (*names)[i] = arena_str(a, (struct str){files[i], strlen(files[i]) - strlen(SUFFIX)}).p;
    *count = n;
    file_list_free(files, n);
    return 0;
}

int context_current(struct arena *a, const char **name, struct err *err)
{
    const char *path = config_path(a, "context");
    struct str text = STR(CONTEXT_LOCAL);

    if (path && file_exists(path) && read_text(path, a, &text, err))
        return -1;
    *name = text.p;
    return 0;
}

int context_set_current(const char *name, struct err *err)
{
    struct arena a;
    int rc;

    arena_init(&a);
    rc = write_text(config_path(&a, "context"), arena_printf(&a, "%s\n", name), &a, err);
    arena_done(&a);
    return rc;
}
