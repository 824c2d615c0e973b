/* Names of images, their manifests and layers. */
#include "cmd/modules/extensions/wasm/wasm_image.h"

#include <zlib.h>

#include "test/test.h"

#define DIGEST "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"

TEST(images_are_named_as_by_docker)
{
    static const struct {
        const char *url, *registry, *repository, *version;
        bool is_plain;
    } rows[] = {
        {"oci://ghcr.io/istio-ecosystem/wasm-extensions/basic_auth:1.12.0", "ghcr.io",
         "istio-ecosystem/wasm-extensions/basic_auth", "1.12.0", false},
        {"ghcr.io/a/b", "ghcr.io", "a/b", "latest", false},
        {"oci://localhost:5000/plugin:v1", "localhost:5000", "plugin", "v1", true},
        {"oci://127.0.0.1:5000/plugin", "127.0.0.1:5000", "plugin", "latest", true},
        {"oci://registry:5000/a/b@" DIGEST, "registry:5000", "a/b", DIGEST, false},
        {"oci://ghcr.io/a/b:v1@" DIGEST, "ghcr.io", "a/b", DIGEST,
         /* the tag says nothing more */
         false},
        {"user/plugin:v2", "index.docker.io", "user/plugin", "v2", false},
        {"oci://docker.io/user/plugin:v2", "index.docker.io", "user/plugin", "v2", false},
        {"docker.io/plugin", "index.docker.io", "library/plugin", "latest", false},
        {"plugin", "index.docker.io", "library/plugin", "latest", false},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct wasm_reference r;
        struct err err;

        CHECK_INT(wasm_read_reference(str_from(rows[i].url), &a, &r, &err), 0);
        CHECK_STR(r.registry, rows[i].registry);
        CHECK_STR(r.repository, rows[i].repository);
        CHECK_STR(r.version, rows[i].version);
        CHECK_INT(r.is_plain, rows[i].is_plain);
    }
    arena_done(&a);
}

TEST(a_manifest_says_which_layer_is_the_module)
{
    static const struct {
        const char *json, *error; /* NULL: none */
        bool is_manifest;
    } rows[] = {
        {"{\"layers\":[{\"mediaType\":\"application/"
         "vnd.module.wasm.content.layer.v1+wasm\",\"digest\":\"" DIGEST "\"}]}",
         NULL, false},
        {"{\"layers\":[{\"mediaType\":\"application/"
         "vnd.module.wasm.config.v1+json\",\"digest\":\"x\"},"
         "{\"mediaType\":\"application/vnd.module.wasm.content.layer.v1+wasm\",\"digest\":\"" DIGEST
         "\"}]}",
         NULL, false},
        {"{\"layers\":[{\"mediaType\":\"application/"
         "vnd.docker.image.rootfs.diff.tar.gzip\",\"digest\":\"" DIGEST "\"}]}",
         NULL, false},
        {"{\"manifests\":[{\"digest\":\"" DIGEST "\"}]}", NULL, true},
        {"{\"layers\":[{\"mediaType\":\"a.tar.gzip\"},{\"mediaType\":\"b.tar\",\"digest\":\"" DIGEST
         "\"}]}",
         NULL, false},
        {"{\"manifests\":[{\"platform\":{\"os\":\"linux\",\"architecture\":\"arm64\"}},"
         "{\"platform\":{\"os\":\"linux\",\"architecture\":\"amd64\"},\"digest\":\"" DIGEST "\"}]}",
         NULL, true},
        {"{\"manifests\":[{\"platform\":{\"os\":\"unknown\"}},"
         "{\"platform\":{\"os\":\"wasip1\"},\"digest\":\"" DIGEST "\"}]}",
         NULL, true},
        {"{\"layers\":[{\"mediaType\":\"a.tar+zstd\"}]}", "of type \"a.tar+zstd\"", false},
        {"{\"layers\":[{\"mediaType\":\"a+wasm\",\"digest\":\"md5:1\"}]}", "no digest of SHA-256",
         false},
        {"{}", "no layers", false},
        {"nothing", "manifest", false},
    };
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct wasm_layer l;
        struct err err;
        int rc = wasm_read_manifest(str_from(rows[i].json), &a, &l, &err);

        CHECK_INT(rc, rows[i].error ? -1 : 0);
        if (rc) {
            CHECK(strstr(err.text, rows[i].error) != NULL);
            continue;
        }
        CHECK_STR(l.digest, DIGEST);
        CHECK_INT(l.is_manifest, rows[i].is_manifest);
    }
    arena_done(&a);
}

TEST(the_token_challenge_is_parsed)
{
    const struct str header =
        STR("Bearer realm=\"https://auth.docker.io/token\",service=\"registry.docker.io\", "
            "scope=\"a,b\"");

    CHECK_STR(wasm_challenge(header, STR("realm")), "https://auth.docker.io/token");
    CHECK_STR(wasm_challenge(header, STR("service")), "registry.docker.io");
    CHECK_STR(wasm_challenge(header, STR("error")), "");
    CHECK_STR(wasm_challenge(STR("Basic realm=\"x\""), STR("realm")), "");
}

#define MODULE STR("\0asm one")

static struct str tar_of(struct arena *a, const char *name, struct str content, struct str rest)
{
    size_t size = 512 + (content.n + 511) / 512 * 512;
    char *tar = arena_zalloc(a, size + rest.n);

    memcpy(tar, name, strlen(name) + 1);
    snprintf(tar + 124, 12, "%011o", (unsigned)content.n);
    tar[156] = '0';
    memcpy(tar + 512, content.p, content.n);
    memcpy(tar + size, rest.p, rest.n);
    return (struct str){tar, size + rest.n};
}

static struct str gzip_of(struct arena *a, struct str content, struct str rest)
{
    const uInt room = 4096;
    char *to = arena_zalloc(a, room + rest.n);
    z_stream z = {0};

    CHECK_INT(deflateInit2(&z, 9, Z_DEFLATED, 16 + MAX_WBITS, 8, Z_DEFAULT_STRATEGY), Z_OK);
    z.next_in = (Bytef *)(uintptr_t)content.p;
    z.avail_in = (uInt)content.n;
    z.next_out = (Bytef *)to;
    z.avail_out = room;
    CHECK_INT(deflate(&z, Z_FINISH), Z_STREAM_END);
    CHECK_INT(deflateEnd(&z), Z_OK);
    memcpy(z.next_out, rest.p, rest.n);
    return (struct str){to, room - z.avail_out + rest.n};
}

static void check_unpacks(struct str packed, const char *error)
{
    struct err err;
    struct buf out;

    buf_init(&out, 4096);
    CHECK_INT(wasm_unpack(packed, &out, &err), error ? -1 : 0);
    CHECK(error ? strstr(err.text, error) != NULL : str_eq(buf_str(&out), MODULE));
    buf_done(&out);
}

TEST(a_module_is_found_in_gzip_and_tar)
{
    const struct str end = STR("");
    struct str deep = MODULE, plugin;
    struct arena a;

    arena_init(&a);
    plugin = tar_of(&a, "./plugin.wasm", MODULE, end);
    check_unpacks(MODULE, NULL);
    check_unpacks(plugin, NULL);
    check_unpacks(gzip_of(&a, MODULE, end), NULL);
    check_unpacks(gzip_of(&a, STR("\0as"), gzip_of(&a, STR("m one"), end)), NULL);
    check_unpacks(gzip_of(&a, tar_of(&a, "a.wasm", STR("\0asm two"), plugin), end), NULL);
    check_unpacks(tar_of(&a, "LICENSE", STR("text"), tar_of(&a, "a.wasm", MODULE, end)), NULL);
    check_unpacks(tar_of(&a, "LICENSE", STR("text"), end), "plugin.wasm");
    check_unpacks(STR("<html></html>"), "neither a WebAssembly module");
    check_unpacks(str_sub(gzip_of(&a, plugin, end), 0, 20), "damaged");
    for (int i = 0; i < 5; i++)
        deep = gzip_of(&a, deep, end);
    check_unpacks(deep, "within archives");
    arena_done(&a);
}
