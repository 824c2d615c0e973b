/* What a registry, which is a mock here, can make the download of a module do. */
#include "cmd/modules/extensions/wasm/wasm_fetch.h"

#include <sys/socket.h>

#include "proxy/rpc/serve.h"
#include "proxy/wire/tls.h"
#include "test/needs.h"
#include "test/test.h"
#include "test/unit/fixtures/pki_world.h"

#define PATIENCE_MS 60000

struct mock {
    struct serve *serve;
    char address[ADDR_TEXT_MAX];
    const struct mock *token_service; /* the realm of its challenge */
    const struct mock *moved_to;      /* it redirects every request there; NULL: none */
    unsigned requests, logins;
};

static struct loop *loop;
static struct mock registry, tokens, stranger;

static void respond(struct serve_request *r)
{
    struct mock *m = r->owner;
    char text[128];

    m->requests++;
    m->logins += http_count(r->head, STR("authorization")) > 0;
    if (m->moved_to) {
        (void)snprintf(text, sizeof(text), "http://%s/", m->moved_to->address);
        serve_header(r, "location", str_from(text));
    } else {
        (void)snprintf(text, sizeof(text), "Bearer realm=\"http://%s/\"",
                       m->token_service->address);
        serve_header(r, "www-authenticate", str_from(text));
    }
    serve_answer(r, m->moved_to ? 302 : 401, NULL, STR_NONE);
}

static void mock_open(struct mock *m, const char *ip, const struct mock *token_service)
{
    struct sockaddr_storage bound = {0};
    socklen_t size = sizeof(bound);
    struct addr at;
    struct err err;
    int fd;

    CHECK(addr_parse_ip(str_from(ip), &at));
    fd = serve_listen_tcp(&at, &err);
    CHECK(fd >= 0 && getsockname(fd, (struct sockaddr *)&bound, &size) == 0);
    CHECK(addr_from_sockaddr((struct sockaddr *)&bound, &at));
    *m = (struct mock){.token_service = token_service};
    addr_format(&at, m->address);
    m->serve = serve_new(loop, fd, &(struct serve_options){.handle = respond, .owner = m}, &err);
}

static void open_mocks(const char *registry_ip)
{
    struct err err;

    loop = loop_new(&err);
    mock_open(&registry, registry_ip, &tokens);
    mock_open(&tokens, "127.0.0.1", &tokens);
    mock_open(&stranger, "127.0.0.1", &stranger);
}

static void on_done(void *arg, struct str module, const struct err *err)
{
    (void)module;
    *(bool *)arg = err != NULL;
}

/* Try a download with a login, which no mock accepts, and close the mocks. */
static void download(struct tls_context *tls)
{
    const int64_t end_ms = test_real_ms() + PATIENCE_MS;
    bool has_failed = false;
    char url[128];

    (void)snprintf(url, sizeof(url), "oci://%s/a:1", registry.address);
    wasm_fetch_start(&(struct wasm_fetch_options){.loop = loop, .tls = tls}, str_from(url),
                     STR_NONE, STR("ann:secret"), on_done, &has_failed);
    while (!has_failed) {
        CHECK(test_real_ms() < end_ms);
        loop_turn(loop, 5);
    }
    serve_free(registry.serve);
    serve_free(tokens.serve);
    serve_free(stranger.serve);
    loop_turn(loop, 0);
    loop_free(loop);
}

TEST(a_login_does_not_follow_a_redirect)
{
    open_mocks("127.0.0.1");
    tokens.moved_to = &stranger;
    download(NULL);
    CHECK(tokens.logins == 1 && stranger.requests == 1 && stranger.logins == 0);

    open_mocks("127.0.0.1");
    registry.moved_to = &stranger;
    download(NULL);
    CHECK(stranger.requests == 2 && stranger.logins == 0);
}

TEST(a_login_does_not_leave_tls)
{
    struct tls_context *server, *client;
    struct creds *creds;
    struct pki_world w;
    struct err err;

    test_needs("ipv6_loopback");
    pki_world_init(&w, "mesh.test");
    creds = pki_world_creds(&w, "spiffe://mesh.test/ns/a/sa/b", clock_wall_ms());
    server = tls_server_context(creds, NULL, &(struct tls_options){.peer = TLS_PEER_NONE}, &err);
    client = tls_client_context(creds, &(struct tls_options){.peer = TLS_PEER_ANY}, &err);
    open_mocks("::1"); /* a registry at 127.0.0.1 is called without TLS */
    serve_set_tls(registry.serve, server);
    download(client);
    CHECK(registry.requests == 1 && tokens.requests == 0);
    tls_context_unref(server);
    tls_context_unref(client);
    creds_unref(creds);
    pki_world_done(&w);
}

TEST(a_remote_server_does_not_lead_to_loopback)
{
    static const struct {
        const char *own, *next;
        bool may;
    } rows[] = {
        {"https://images.test/a", "https://Images.test:5001/token?a=b", true},
        {"https://images.test/a", "https://other.test/", false},
        {"http://192.0.2.1/a", "http://127.0.0.1/", false},
        {"http://localhost:5000/a", "http://127.0.0.1/", true},
        {"http://127.0.0.1:5000/a", "http://localhost/", true},
        {"http://[::1]:5000/a", "http://localhost/", true},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_INT(wasm_fetch_may_use_loopback(str_from(rows[i].own), str_from(rows[i].next)),
                  rows[i].may);
}
