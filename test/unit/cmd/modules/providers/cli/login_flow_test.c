/* The code flow, with a thread that plays both the provider and the browser. */
#include "cmd/modules/providers/cli/login_flow.h"

#include <netinet/in.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/text.h"
#include "mesh/format/json.h"
#include "test/test.h"

TESTS_USE_SYSTEM_CLOCK() /* the login runs a loop of its own, which a timer ends */

#define TEXT_MAX 4096

struct provider {
    const char *nonce, *iss; /* in place of the right ones, or NULL */
    int fd;
    unsigned port;
    char pipe[64];   /* to which the browser writes its URL */
    char forged[16]; /* the status line's start, for a callback with another state */
};

/* Returns false if the login has ended without this request. */
static bool answer(const struct provider *p, const char *body)
{
    char request[TEXT_MAX];
    int fd = accept(p->fd, NULL, NULL);

    if (fd < 0 || read(fd, request, sizeof(request)) <= 0)
        return false;
    dprintf(fd, "HTTP/1.1 200 OK\r\ncontent-length: %zu\r\n\r\n%s", strlen(body), body);
    while (read(fd, request, sizeof(request)) > 0)
        continue;
    close(fd);
    return true;
}

static void call_back(unsigned port, const char *state, const char *iss, char status[16])
{
    struct sockaddr_in at = {AF_INET, htons((uint16_t)port), {htonl(INADDR_LOOPBACK)}, {0}};
    int fd = socket(AF_INET, SOCK_STREAM, 0);

    memset(status, 0, 16);
    if (connect(fd, (struct sockaddr *)&at, sizeof(at)) == 0) {
        dprintf(fd, "GET /callback?code=c&state=%s&iss=%s HTTP/1.1\r\nhost: a\r\n\r\n", state, iss);
        if (read(fd, status, strlen("HTTP/1.1 200")) < 0)
            status[0] = 0;
    }
    close(fd);
}

static void *play(void *arg)
{
    struct provider *p = arg;
    char text[TEXT_MAX], issuer[64], state[64] = "", nonce[64] = "", status[16];
    unsigned long port = 0;
    struct buf claims;
    FILE *browser;

    (void)snprintf(issuer, sizeof(issuer), "http://127.0.0.1:%u", p->port);
    (void)snprintf(text, sizeof(text),
                   "{\"issuer\":\"%s\",\"jwks_uri\":\"%s/k\",\"authorization_endpoint\":\"%s/a\","
                   "\"token_endpoint\":\"%s/t\"}",
                   issuer, issuer, issuer, issuer);
    if (!answer(p, text) || !(browser = fopen(p->pipe, "r")))
        return NULL;
    if (fgets(text, sizeof(text), browser)) {
        port = strtoul(strstr(text, "127.0.0.1%3A") + strlen("127.0.0.1%3A"), NULL, 10);
        (void)sscanf(strstr(text, "&state="), "&state=%63[^&]&nonce=%63[^&]", state, nonce);
    }
    (void)fclose(browser);
    call_back((unsigned)port, "other", issuer, p->forged);
    call_back((unsigned)port, state, p->iss ? p->iss : issuer, status);
    (void)snprintf(text, sizeof(text), "{\"nonce\":\"%s\"}", p->nonce ? p->nonce : nonce);
    buf_init(&claims, TEXT_MAX);
    base64url_encode(&claims, (const uint8_t *)text, strlen(text));
    (void)snprintf(text, sizeof(text), "{\"id_token\":\"eyJhbGciOiJFUzI1NiJ9.%.*s.AAAA\"}",
                   STR_ARG(buf_str(&claims)));
    buf_done(&claims);
    (void)answer(p, text);
    return NULL;
}

static int log_in(struct provider *p, struct err *err)
{
    struct sockaddr_in at = {AF_INET, 0, {htonl(INADDR_LOOPBACK)}, {0}};
    char folder[] = "/tmp/weft-login-XXXXXX", browser[64];
    struct login_flow flow = {0};
    socklen_t size = sizeof(at);
    struct node *provider;
    pthread_t thread;
    struct arena a;
    FILE *script;
    int rc;

    p->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    CHECK(bind(p->fd, (struct sockaddr *)&at, size) == 0 && listen(p->fd, 4) == 0 &&
          getsockname(p->fd, (struct sockaddr *)&at, &size) == 0 && mkdtemp(folder));
    p->port = ntohs(at.sin_port);
    (void)snprintf(p->pipe, sizeof(p->pipe), "%s/url", folder);
    (void)snprintf(browser, sizeof(browser), "%s/browser", folder);
    script = fopen(browser, "w");
    CHECK(script && fprintf(script, "#!/bin/sh\necho \"$1\" >%s\n", p->pipe) > 0 &&
          fclose(script) == 0 && chmod(browser, 0700) == 0 && mkfifo(p->pipe, 0600) == 0);
    CHECK_INT(setenv("BROWSER", browser, 1), 0);
    arena_init(&a);
    CHECK_INT(json_read(arena_printf(&a, "{\"issuer\":\"http://127.0.0.1:%u\",\"clientId\":\"w\"}",
                                     p->port),
                        &a, &provider, err),
              0);
    flow.provider = provider;
    CHECK_INT(pthread_create(&thread, NULL, play, p), 0);
    rc = login_flow_run(&flow, &a, err);
    shutdown(p->fd, SHUT_RDWR);
    pthread_join(thread, NULL);
    close(p->fd);
    arena_done(&a);
    CHECK(unlink(browser) == 0 && unlink(p->pipe) == 0 && rmdir(folder) == 0);
    return rc;
}

TEST(a_callback_with_another_state_is_refused_and_the_login_goes_on)
{
    struct provider p = {0};
    struct err err;

    CHECK_INT(log_in(&p, &err), 0);
    CHECK_STR(str_from(p.forged), "HTTP/1.1 400");
}

TEST(a_token_for_another_login_is_refused)
{
    struct provider p = {.nonce = "other"};
    struct err err;

    CHECK_INT(log_in(&p, &err), -1);
    CHECK(strstr(err.text, "wrong nonce"));
}

TEST(a_callback_from_another_issuer_is_refused)
{
    struct provider p = {.iss = "https://other.test"};
    struct err err;

    CHECK_INT(log_in(&p, &err), -1);
    CHECK(strstr(err.text, "another issuer"));
}
