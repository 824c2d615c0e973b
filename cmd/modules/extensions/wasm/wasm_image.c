#include "cmd/modules/extensions/wasm/wasm_image.h"

#include <zlib.h>

#include "mesh/base/addr.h"
#include "mesh/format/json.h"

#define DOCKER_HUB "index.docker.io"

/* ---- names of images ---- */

static bool is_this_host(struct str registry)
{
    struct str name, port = registry;
    struct addr ip;

    if (!str_cut(&port, ':', &name))
        name = registry;
    return str_eq(name, STR("localhost")) || (addr_parse_ip(name, &ip) && addr_is_loopback(&ip));
}

int wasm_read_reference(struct str url, struct arena *a, struct wasm_reference *out,
                        struct err *err)
{
    struct str name = str_starts_nocase(url, STR("oci://")) ? str_sub(url, 6, url.n) : url,
               path = name, host, digest;
    struct wasm_reference r = {.registry = STR(DOCKER_HUB), .version = STR("latest")};

    if (str_cut(&path, '/', &host) &&
        (str_has(host, '.') || str_has(host, ':') || str_eq(host, STR("localhost"))))
        r.registry = str_eq(host, STR("docker.io")) ? STR(DOCKER_HUB) : host;
    else
        path = name;
    if (str_eq(r.registry, STR(DOCKER_HUB)) && path.n > 0 && !str_has(path, '/'))
        path = arena_printf(a, "library/%.*s", STR_ARG(path));
    digest = path;
    if (str_cut(&digest, '@', &r.repository)) {
        r.version = digest;
        path = r.repository;
    }
    if (!str_cut(&path, ':', &r.repository))
        r.repository = path;
    else if (r.version.p != digest.p) /* a tag before a digest says nothing more */
        r.version = path;
    if (r.registry.n == 0 || r.repository.n == 0 || r.version.n == 0)
        return err_set(err, ERR_INVALID, "\"%.*s\" names no image", STR_ARG(url));
    r.is_plain = is_this_host(r.registry);
    *out = r;
    return 0;
}

/* ---- manifests ---- */

static bool has_type(const struct node *layer, struct str end)
{
    return str_ends(node_text(layer, "mediaType"), end);
}

/* Choose from an index as Istio does: linux/amd64, which is also the default of an entry. Failing
 * that, any platform will do, but "unknown" marks an attestation. */
static const struct node *choose_manifest(const struct node *manifests)
{
    const struct node *other = NULL;

    for (const struct node *n = manifests->first; n; n = n->next) {
        struct str os = node_text(n, "platform.os");

        if (os.n == 0 || (str_eq(os, STR("linux")) &&
                          str_eq(node_text(n, "platform.architecture"), STR("amd64"))))
            return n;
        if (!other && !str_eq(os, STR("unknown")))
            other = n;
    }
    return other ? other : manifests->first;
}

static const struct node *choose_layer(const struct node *layers)
{
    const struct node *n = layers->first;

    while (n->next && !has_type(n, STR("wasm")))
        n = n->next;
    return n;
}

int wasm_read_manifest(struct str json, struct arena *a, struct wasm_layer *out, struct err *err)
{
    const struct node *layers, *l;
    struct wasm_layer found = {0};
    struct node *root;

    if (json_read(json, a, &root, err))
        return err_wrap(err, "the manifest of the image");
    layers = node_get(root, STR("manifests"));
    found.is_manifest = layers != NULL;
    if (!layers)
        layers = node_get(root, STR("layers"));
    if (!layers || layers->kind != NODE_LIST || !layers->first)
        return err_set(err, ERR_INVALID, "the image has no layers");
    l = found.is_manifest ? choose_manifest(layers) : choose_layer(layers);
    if (!found.is_manifest && !has_type(l, STR("wasm")) && !has_type(l, STR("gzip")) &&
        !has_type(l, STR("tar")))
        return err_set(err, ERR_UNSUPPORTED,
                       "the image is no WebAssembly module: its last layer is of type \"%.*s\"",
                       STR_ARG(node_text(l, "mediaType")));
    found.digest = node_text(l, "digest");
    if (found.digest.n != 71 || !str_starts(found.digest, STR("sha256:")))
        return err_set(err, ERR_UNSUPPORTED, "a layer of the image has no digest of SHA-256");
    *out = found;
    return 0;
}

struct str wasm_challenge(struct str header, struct str name)
{
    struct str item, value;

    if (!str_starts_nocase(header, STR("Bearer ")))
        return STR_NONE;
    header = str_sub(header, 7, header.n);
    while (header.n > 0) {
        header = str_trim(header);
        if (!str_cut(&header, '=', &item) || !str_starts(header, STR("\"")))
            return STR_NONE;
        header = str_sub(header, 1, header.n);
        if (!str_cut(&header, '"', &value))
            return STR_NONE;
        if (str_eq_nocase(str_trim(item), name))
            return value;
        header = str_trim(header);
        if (str_starts(header, STR(",")))
            header = str_sub(header, 1, header.n);
    }
    return STR_NONE;
}

/* ---- archives ---- */

#define TAR_BLOCK 512u
/* Limit (Wasm): Layers of gzip and tar around a module. If exceeded: The module is refused. */
#define WRAPPINGS_MAX 4u

static bool is_module(struct str s)
{
    return str_starts(s, STR("\0asm"));
}

static bool is_gzip(struct str s)
{
    return str_starts(s, STR("\x1f\x8b"));
}

static bool octal(struct str digits, size_t *out)
{
    size_t v = 0;

    digits = str_trim(digits);
    for (size_t i = 0; i < digits.n && digits.p[i]; i++) {
        if (digits.p[i] == ' ')
            break;
        if (digits.p[i] < '0' || digits.p[i] > '7' || v > WASM_MODULE_MAX)
            return false;
        v = v * 8 + (size_t)(digits.p[i] - '0');
    }
    *out = v;
    return true;
}

/* Source: POSIX, pax, "ustar Interchange Format". */
static int find_in_archive(struct str tar, struct str *out, struct err *err)
{
    struct str first = STR_NONE;
    size_t size;

    for (size_t at = 0; at + TAR_BLOCK <= tar.n && tar.p[at];
         at += TAR_BLOCK + (size + TAR_BLOCK - 1) / TAR_BLOCK * TAR_BLOCK) {
        struct str name = str_sub(tar, at, strnlen(tar.p + at, 100));
        struct str file;
        char type = tar.p[at + 156];

        if (!octal(str_sub(tar, at + 124, 12), &size) || size > tar.n - at - TAR_BLOCK)
            break;
        if (type != '0' && type != 0)
            continue;
        file = str_sub(tar, at + TAR_BLOCK, size);
        if (str_eq(name, STR("plugin.wasm")) || str_ends(name, STR("/plugin.wasm"))) {
            *out = file;
            return 0;
        }
        if (first.n == 0 && (is_module(file) || (is_gzip(file) && str_ends(name, STR(".wasm.gz")))))
            first = file;
    }
    *out = first;
    if (first.n > 0)
        return 0;
    return err_set(err, ERR_INVALID,
                   "it is neither a WebAssembly module nor an archive with one, such as "
                   "plugin.wasm");
}

static int inflate_all(struct str packed, struct buf *out, struct err *err)
{
    char some[16384];
    z_stream z = {0};
    int rc;

    if (inflateInit2(&z, 16 + MAX_WBITS) != Z_OK) /* with the head of gzip */
        return err_set(err, ERR_LIMIT, "no memory to unpack the archive");
    z.next_in = (Bytef *)(uintptr_t)packed.p; /* zlib does not write there */
    z.avail_in = (uInt)packed.n;
    do {
        z.next_out = (Bytef *)some;
        z.avail_out = sizeof(some);
        rc = inflate(&z, Z_NO_FLUSH);
        if (rc == Z_OK || rc == Z_STREAM_END)
            buf_add(out, (struct str){some, sizeof(some) - z.avail_out});
        if (rc == Z_STREAM_END && is_gzip((struct str){(const char *)z.next_in, z.avail_in}))
            rc = inflateReset(&z); /* a file may have several members */
    } while (rc == Z_OK && !out->failed);
    (void)inflateEnd(&z); /* frees */
    if (out->failed)
        return err_set(err, ERR_LIMIT, "the archive has more than %u MB", WASM_MODULE_MAX >> 20);
    return rc == Z_STREAM_END ? 0 : err_set(err, ERR_INVALID, "the archive is damaged");
}

int wasm_unpack(struct str packed, struct buf *out, struct err *err)
{
    struct buf inflated[WRAPPINGS_MAX];
    size_t count = 0;
    int rc = 0;

    for (unsigned depth = 0; rc == 0 && !is_module(packed); depth++) {
        if (depth == WRAPPINGS_MAX) {
            rc = err_set(err, ERR_INVALID, "it has archives within archives");
        } else if (is_gzip(packed)) {
            buf_init(&inflated[count], WASM_MODULE_MAX);
            rc = inflate_all(packed, &inflated[count], err);
            packed = buf_str(&inflated[count++]);
        } else {
            rc = find_in_archive(packed, &packed, err);
        }
    }
    if (rc == 0)
        buf_add(out, packed);
    while (count > 0)
        buf_done(&inflated[--count]);
    return rc;
}
