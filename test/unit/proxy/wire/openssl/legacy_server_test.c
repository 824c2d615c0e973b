/* Servers without secure renegotiation (RFC 5746). */
#include "test/unit/fixtures/tls_world.h"

/* Of TLS 1.2, with ECDHE-ECDSA-AES128-GCM-SHA256 and no extension. */
#define SERVER_HELLO                                                                               \
    "\x16\x03\x03\x00\x2a"                                                                         \
    "\x02\x00\x00\x26\x03\x03"                                                                     \
    "ghijklmnopqrstuvghijklmnopqrstuv"                                                             \
    "\x00\xc0\x2b\x00"

static bool is_refused(void)
{
    const struct tls_options o = {.peer = TLS_PEER_REQUIRED, .max_version = 13};
    struct tls_context *c;
    struct pki_world w;
    struct creds *creds;
    struct err err;
    struct pair p;
    bool has_failed;

    pki_world_init(&w, "cluster.local");
    creds = pki_world_creds(&w, WEB_URI, w.now_ms);
    c = tls_client_context(creds, &o, &err);
    pair_init(&p, c, c, "", "");
    CHECK_INT(shake(p.client, &p.down, SIZE_MAX), TLS_AGAIN);
    to_pipe(&p.down, SERVER_HELLO, sizeof(SERVER_HELLO) - 1);
    has_failed = shake(p.client, &p.down, SIZE_MAX) == TLS_FAILED;
    CHECK(!has_failed || strstr(tls_failure(p.client).p, "legacy renegotiation"));
    pair_done(&p);
    tls_context_unref(c);
    creds_unref(creds);
    pki_world_done(&w);
    return has_failed;
}

TEST(they_are_refused)
{
    CHECK(is_refused());
}
