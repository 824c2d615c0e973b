#include "proxy/rpc/key_fetch.h"

#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "pki/jwk.h"
#include "proxy/rpc/web_client.h"
#include "proxy/wire/tls.h"

#define DISCOVERY_PATH "/.well-known/openid-configuration"
#define ISSUER_SHOWN   200u /* bytes in a message */

struct str key_fetch_discovery_url(struct str issuer, struct arena *a)
{
    return arena_printf(a, "%.*s%s", STR_ARG(issuer),
                        &DISCOVERY_PATH[str_ends(issuer, STR("/")) ? 1 : 0]);
}

int key_fetch_read_discovery(struct str text, struct str issuer, struct arena *a, struct node **out,
                             struct err *err)
{
    if (json_read(text, a, out, err))
        return err_wrap(err, "its discovery document is not JSON");
    if (!str_eq(node_text(*out, "issuer"), issuer))
        return err_set(err, ERR_INVALID, "its discovery document names another issuer, \"%.*s\"",
                       STR_ARG(str_sub(node_text(*out, "issuer"), 0, ISSUER_SHOWN)));
    if (node_text(*out, "jwks_uri").n == 0)
        return err_set(err, ERR_INVALID, "its discovery document names no jwks_uri");
    return 0;
}

struct fetch *key_fetch_request(struct key_fetch *k, struct str url, struct fetch_request *r,
                                fetch_fn *done, void *arg, struct err *err)
{
    struct tls_context *tls = NULL;
    struct fetch *f = NULL;
    struct arena a;

    if (str_starts_nocase(url, STR("https:"))) {
        tls = web_client_context(k->authorities, err);
        if (!tls) {
            (void)err_wrap(err, "the certificate authorities for the issuer");
            return NULL;
        }
    }
    arena_init(&a);
    r->tls = tls;
    r->timeout_ms = k->timeout_ms;
    if (fetch_url(r, url, &a, err) == 0 && k->prepare(k, r, &a, err) == 0)
        f = fetch_start(k->loop, r, done, arg);
    arena_done(&a);
    tls_context_unref(tls);
    return f;
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err);

static void request(struct key_fetch *k, struct str url)
{
    struct fetch_request r = {.answer_max = JWK_SET_BYTES_MAX};
    struct err err;

    k->fetch = key_fetch_request(k, url, &r, on_response, k, &err);
    if (!k->fetch)
        k->done(k, STR_NONE, err.text);
}

static void request_discovered(struct key_fetch *k)
{
    struct node *root;
    struct arena a;
    struct err err;

    arena_init(&a);
    k->is_discovering = false;
    if (key_fetch_read_discovery(k->discovery, k->uri, &a, &root, &err))
        k->done(k, STR_NONE, err.text);
    else
        request(k, node_text(root, "jwks_uri"));
    arena_done(&a);
}

static void fail(struct key_fetch *k, const char *why)
{
    if (!k->is_discovering || k->discovery.n == 0) {
        k->done(k, STR_NONE, why);
        return;
    }
    log_warn("discovery failed, using the previous address of the keys issuer=%.*s: %s",
             STR_ARG(k->uri), why);
    request_discovered(k);
}

static void on_response(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct key_fetch *k = arg;
    struct node *root;
    struct arena a;
    struct err why;

    k->fetch = NULL;
    arena_init(&a);
    if (err) {
        fail(k, err->text);
    } else if (answer->status != 200) {
        fail(k, arena_printf(&a, "the answer has status %u", answer->status).p);
    } else if (!k->is_discovering) {
        k->done(k, answer->body, NULL);
    } else if (key_fetch_read_discovery(answer->body, k->uri, &a, &root, &why)) {
        fail(k, why.text);
    } else {
        str_free(k->discovery);
        k->discovery = str_copy(answer->body);
        request_discovered(k);
    }
    arena_done(&a);
}

void key_fetch_start(struct key_fetch *k)
{
    struct arena a;

    if (k->fetch)
        return;
    arena_init(&a);
    k->is_discovering = k->is_issuer;
    request(k, k->is_issuer ? key_fetch_discovery_url(k->uri, &a) : k->uri);
    arena_done(&a);
}

bool key_fetch_is_running(const struct key_fetch *k)
{
    return k->fetch != NULL;
}

void key_fetch_done(struct key_fetch *k)
{
    if (k->fetch)
        fetch_cancel(k->fetch);
    str_free(k->discovery);
    k->fetch = NULL;
    k->discovery = STR_NONE;
}
