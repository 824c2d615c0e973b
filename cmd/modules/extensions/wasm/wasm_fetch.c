#include "cmd/modules/extensions/wasm/wasm_fetch.h"

#include "cmd/modules/extensions/wasm/wasm_image.h"
#include "mesh/base/hash.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/expr/url.h"
#include "mesh/format/json.h"
#include "mesh/os/loop.h"
#include "proxy/rpc/destination.h"
#include "proxy/rpc/fetch.h"

#define MANIFEST_TYPES                                                                             \
    "application/vnd.oci.image.manifest.v1+json, "                                                 \
    "application/vnd.docker.distribution.manifest.v2+json, "                                       \
    "application/vnd.oci.image.index.v1+json, "                                                    \
    "application/vnd.docker.distribution.manifest.list.v2+json"

enum step { STEP_FILE, STEP_MANIFEST, STEP_TOKEN, STEP_LAYER };

struct wasm_fetch {
    struct wasm_fetch_options o;
    wasm_fetch_fn *done;
    void *arg;
    struct arena arena;
    struct fetch *fetch;
    struct task task; /* for failures at the start: `done` is called from the loop */
    struct err early;
    enum step step, before_token;
    struct str url, sha256, authorization;
    struct str basic;    /* the login as a header has it; empty: none */
    struct str last_url; /* the URL under way */
    struct str own_url;  /* the last one that comes from the document, and not from a server */
    bool is_elsewhere;   /* since then, a redirect has led to another server */
    unsigned redirects;
    bool has_answered;
    struct str tls_failure; /* why plain HTTP is tried; empty: it is not */
    struct wasm_reference image;
    struct wasm_layer layer;
};

static void release(struct wasm_fetch *f)
{
    task_forget(&f->task);
    arena_done(&f->arena);
    mem_free(f);
}

void wasm_fetch_cancel(struct wasm_fetch *f)
{
    if (f->fetch)
        fetch_cancel(f->fetch);
    release(f);
}

static void end(struct wasm_fetch *f, struct str module, const struct err *err)
{
    f->done(f->arg, module, err);
    release(f);
}

static void fail(struct wasm_fetch *f, struct err *err)
{
    if (f->tls_failure.n > 0)
        err_wrap(err, "%.*s; without TLS", STR_ARG(f->tls_failure));
    err_wrap(err, "%.*s", STR_ARG(f->url));
    end(f, STR_NONE, err);
}

/* ---- requests ---- */

static fetch_fn on_response;

bool wasm_fetch_may_use_loopback(struct str own_url, struct str url)
{
    struct url own, next;
    struct err ignored;
    struct addr ip;

    if (url_parse(own_url, &own, &ignored) || url_parse(url, &next, &ignored))
        return false;
    return str_eq_nocase(own.host, next.host) || str_eq_nocase(own.host, STR("localhost")) ||
           str_eq(own.host, STR("[::1]")) ||
           (addr_parse_ip(own.host, &ip) && addr_is_loopback(&ip));
}

static bool loses_tls(struct str from, struct str to)
{
    return str_starts_nocase(from, STR("https:")) && !str_starts_nocase(to, STR("https:"));
}

/* Servers choose URLs too, by redirects and by naming their token service. */
static int request_url(struct wasm_fetch *f, struct str url, struct err *err)
{
    struct http_field fields[2] = {
        {STR("accept"), f->step == STEP_MANIFEST ? STR(MANIFEST_TYPES) : STR("*/*")}};
    struct fetch_request r = {.server = {.mark = f->o.mark},
                              .tls = f->o.tls,
                              .fields = fields,
                              .field_count = 1,
                              .answer_max = WASM_MODULE_MAX,
                              .timeout_ms = WASM_FETCH_MS,
                              .takes_redirects = true};
    struct str proof = f->step == STEP_TOKEN ? f->basic : f->authorization;

    r.server.may_ask = wasm_fetch_may_use_loopback(f->own_url, url)
                           ? destination_is_allowed_or_loopback
                           : destination_is_allowed;
    if (f->is_elsewhere)
        proof = STR_NONE;
    if (proof.n > 0 && loses_tls(f->own_url, url))
        return err_set(err, ERR_DENIED, "the login is not sent without TLS to \"%.*s\"",
                       STR_ARG(url));
    if (proof.n > 0)
        fields[r.field_count++] = (struct http_field){STR("authorization"), proof};
    f->last_url = arena_str(&f->arena, url);
    if (fetch_url(&r, f->last_url, &f->arena, err))
        return -1;
    f->fetch = fetch_start(f->o.loop, &r, on_response, f);
    return 0;
}

static int request_from_registry(struct wasm_fetch *f, const char *what, struct str which,
                                 struct err *err)
{
    f->own_url = arena_printf(&f->arena, "%s://%.*s/v2/%.*s/%s/%.*s",
                              f->image.is_plain ? "http" : "https", STR_ARG(f->image.registry),
                              STR_ARG(f->image.repository), what, STR_ARG(which));
    f->is_elsewhere = false;
    return request_url(f, f->own_url, err);
}

/* Repeat the request that needed a token. */
static int repeat_request(struct wasm_fetch *f, struct err *err)
{
    if (f->step == STEP_LAYER)
        return request_from_registry(f, "blobs", f->layer.digest, err);
    return request_from_registry(f, "manifests",
                                 f->layer.digest.n > 0 ? f->layer.digest : f->image.version, err);
}

static void add_escaped(struct buf *b, struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];

        if ((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
            c == '-' || c == '.' || c == '_')
            buf_addc(b, c);
        else
            buf_printf(b, "%%%02X", (unsigned char)c);
    }
}

static struct str basic_of(struct arena *a, struct str login)
{
    struct str made = STR_NONE;
    struct buf b;

    buf_init(&b, 8192);
    buf_adds(&b, "Basic ");
    base64_encode(&b, login);
    if (login.n > 0)
        made = arena_str(a, buf_str(&b));
    buf_done(&b);
    return made;
}

static int request_token(struct wasm_fetch *f, const struct http_head *h, struct err *err)
{
    struct str header = STR_NONE, realm, service;
    struct buf url;
    int rc;

    if (f->authorization.n == 0 && http_get(h, STR("www-authenticate"), &header) &&
        (realm = wasm_challenge(header, STR("realm"))).n > 0) {
        service = wasm_challenge(header, STR("service"));
        buf_init(&url, 8192);
        buf_add(&url, realm);
        buf_adds(&url, str_has(realm, '?') ? "&service=" : "?service=");
        add_escaped(&url, service);
        buf_adds(&url, "&scope=repository%3A");
        add_escaped(&url, f->image.repository);
        buf_adds(&url, "%3Apull");
        f->before_token = f->step;
        f->step = STEP_TOKEN;
        rc = request_url(f, buf_str(&url), err);
        buf_done(&url);
        return rc;
    }
    if (f->authorization.n == 0 && f->basic.n > 0) {
        f->authorization = f->basic;
        return repeat_request(f, err);
    }
    return err_set(
        err, ERR_DENIED,
        f->basic.n > 0
            ? "the registry rejects the login of imagePullSecret"
            : "the registry wants a login: imagePullSecret names a Credential that has one");
}

/* Follow a redirect. Location may be only a path. */
static int follow(struct wasm_fetch *f, const struct http_head *h, struct err *err)
{
    struct str to = STR_NONE;
    struct url from, next;

    if (f->redirects++ == WASM_REDIRECTS || !http_get(h, STR("location"), &to) ||
        url_parse(to, &next, err) || url_parse_request(f->last_url, &from, err))
        return err_set(err, ERR_IO, "the server sends us on without end, or to nowhere");
    if (next.host.n == 0 && str_starts(to, STR("/")))
        to = arena_printf(&f->arena, "%.*s://%.*s%s%.*s%.*s", STR_ARG(from.scheme),
                          STR_ARG(from.host), from.port.n ? ":" : "", STR_ARG(from.port),
                          STR_ARG(to));
    else if (!str_eq(next.host, from.host) || !str_eq(next.port, from.port))
        f->is_elsewhere = true;
    if (loses_tls(f->last_url, to))
        return err_set(err, ERR_DENIED, "the server sends us from https to \"%.*s\"", STR_ARG(to));
    return request_url(f, to, err);
}

/* ---- answers ---- */

static int check_digest(struct str what, struct str digits, const char *name, struct err *err)
{
    uint8_t hash[HASH_BYTES];
    struct buf text;
    bool fits;

    hash_sha256(what, hash);
    buf_init(&text, 2 * HASH_BYTES + 1);
    hex_encode(&text, hash, sizeof(hash));
    fits = digits.n == 0 || str_eq(buf_str(&text), digits);
    if (!fits)
        err_set(err, ERR_DENIED, "%s has the SHA-256 %.*s, not %.*s", name, STR_ARG(buf_str(&text)),
                STR_ARG(digits));
    buf_done(&text);
    return fits ? 0 : -1;
}

static struct str digits_of(struct str digest) /* of "sha256:..." */
{
    return str_sub(digest, 7, digest.n);
}

static int handle_token(struct wasm_fetch *f, struct str body, struct err *err)
{
    struct node *root;
    struct str token;

    if (json_read(body, &f->arena, &root, err))
        return err_wrap(err, "the registry's token");
    token = node_text(root, "token");
    if (token.n == 0)
        token = node_text(root, "access_token");
    if (token.n == 0 || !http_is_value(token))
        return err_set(err, ERR_DENIED, "the registry gives no token");
    f->authorization = arena_printf(&f->arena, "Bearer %.*s", STR_ARG(token));
    f->step = f->before_token;
    return repeat_request(f, err);
}

/* The pinned digest may be that of an index, or of the manifest that is chosen from it. */
static int check_pin(const struct wasm_fetch *f, struct str manifest, struct err *err)
{
    if (str_starts(f->image.version, STR("sha256:")) &&
        check_digest(manifest, digits_of(f->image.version), "the image", err))
        return -1;
    if (f->layer.is_manifest && str_eq(f->sha256, digits_of(f->layer.digest)))
        return 0;
    return check_digest(manifest, f->sha256, "the image", err);
}

static int handle_manifest(struct wasm_fetch *f, struct str body, struct err *err)
{
    bool is_first = f->layer.digest.n == 0;

    if ((!is_first && check_digest(body, digits_of(f->layer.digest), "the image", err)) ||
        wasm_read_manifest(arena_str(&f->arena, body), &f->arena, &f->layer, err) ||
        (is_first && check_pin(f, body, err)))
        return -1;
    if (f->layer.is_manifest && !is_first)
        return err_set(err, ERR_INVALID, "the image has manifests within manifests");
    f->step = f->layer.is_manifest ? STEP_MANIFEST : STEP_LAYER;
    return repeat_request(f, err);
}

/* Finish with the downloaded module. The pinned digest of a file may be that of the download, or of
 * the module in it. */
static int handle_module(struct wasm_fetch *f, struct str body, struct err *err)
{
    struct buf module;
    int rc;

    if (f->step == STEP_LAYER && check_digest(body, digits_of(f->layer.digest), "the layer", err))
        return -1;
    buf_init(&module, WASM_MODULE_MAX);
    rc = wasm_unpack(body, &module, err);
    if (rc == 0 && f->step == STEP_FILE && check_digest(body, f->sha256, "the file", err))
        rc = check_digest(buf_str(&module), f->sha256, "the module", err);
    if (rc == 0)
        end(f, buf_str(&module), NULL);
    buf_done(&module);
    return rc;
}

static int handle_response(struct wasm_fetch *f, const struct fetch_answer *answer, struct err *err)
{
    if (answer->status >= 300 && answer->status < 400)
        return follow(f, answer->head, err);
    if (answer->status == 401 && (f->step == STEP_MANIFEST || f->step == STEP_LAYER))
        return request_token(f, answer->head, err);
    if (answer->status != 200)
        return err_set(err, ERR_IO, "the server answers %u", answer->status);
    switch (f->step) {
    case STEP_MANIFEST:
        return handle_manifest(f, answer->body, err);
    case STEP_TOKEN:
        return handle_token(f, answer->body, err);
    case STEP_FILE:
    case STEP_LAYER:
        break;
    }
    return handle_module(f, answer->body, err);
}

/* Istio falls back to plain HTTP for any registry. That is safe only if a digest pins the image and
 * no login is sent. */
static bool may_use_http(const struct wasm_fetch *f)
{
    return f->step == STEP_MANIFEST && !f->image.is_plain && !f->has_answered && f->basic.n == 0 &&
           (f->sha256.n > 0 || str_starts(f->image.version, STR("sha256:")));
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *failed)
{
    struct wasm_fetch *f = arg;
    struct err err;

    f->fetch = NULL;
    if (failed && may_use_http(f)) {
        f->image.is_plain = true;
        f->tls_failure = arena_str(&f->arena, str_from(failed->text));
        if (repeat_request(f, &err))
            fail(f, &err);
        return;
    }
    if (failed)
        err = *failed;
    f->has_answered |= !failed;
    if (failed || handle_response(f, answer, &err))
        fail(f, &err);
}

static void fail_later(struct task *t, unsigned notes)
{
    struct wasm_fetch *f = CONTAINER(t, struct wasm_fetch, task);

    (void)notes; /* there is one */
    fail(f, &f->early);
}

struct wasm_fetch *wasm_fetch_start(const struct wasm_fetch_options *o, struct str url,
                                    struct str sha256, struct str login, wasm_fetch_fn *done,
                                    void *arg)
{
    struct wasm_fetch *f = MEM_NEW(struct wasm_fetch);
    bool is_web = str_starts_nocase(url, STR("http://")) || str_starts_nocase(url, STR("https://"));
    int rc;

    f->o = *o;
    f->done = done;
    f->arg = arg;
    arena_init(&f->arena);
    task_init(&f->task, o->loop, fail_later);
    f->url = f->own_url = arena_str(&f->arena, url);
    f->sha256 = arena_str(&f->arena, sha256);
    f->basic = basic_of(&f->arena, login);
    f->step = is_web ? STEP_FILE : STEP_MANIFEST;
    rc = is_web ? request_url(f, f->url, &f->early)
                : wasm_read_reference(f->url, &f->arena, &f->image, &f->early);
    if (rc == 0 && !is_web)
        rc = repeat_request(f, &f->early);
    if (rc)
        task_wake(&f->task, 1);
    return f;
}
