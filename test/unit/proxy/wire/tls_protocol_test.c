/* Messages after the handshake, and the limits of keys. For the latter, the tests set a session's
 * counters to just below a limit. */
#define MBEDTLS_ALLOW_PRIVATE_ACCESS
#include <mbedtls/library/ssl_misc.h>

#include "mesh/os/problems.h"
#include "proxy/wire/tls_parts.h"
#include "test/unit/fixtures/tls_world.h"

#define RECORD_BYTES  16384u
#define RECORD_BLOCKS (RECORD_BYTES / 16)

/* 2^24.5 records of 1,024 blocks, rounded down */
_Static_assert(TLS_KEY_BLOCKS_MAX + 2 * RECORD_BLOCKS < UINT64_C(23726566) * 1024, "RFC 8446, 5.5");

static void open_pair(struct pair *p, unsigned version, const char *ciphers)
{
    const struct tls_options options = {
        .peer = TLS_PEER_REQUIRED, .min_version = version, .ciphers = str_from(ciphers)};
    struct tls_context *client, *server;
    struct pki_world w;
    struct creds *creds;
    struct err err;

    pki_world_init(&w, "cluster.local");
    creds = pki_world_creds(&w, WEB_URI, w.now_ms);
    client = tls_client_context(creds, &options, &err);
    server = tls_server_context(creds, NULL, &options, &err);
    pair_init(p, client, server, "", "");
    CHECK(pair_shake(p));
    tls_context_unref(client);
    tls_context_unref(server);
    creds_unref(creds);
    pki_world_done(&w);
}

static enum tls_step send_records(struct tls *t, size_t count)
{
    static const uint8_t plain[4 * RECORD_BYTES];

    return tls_write(t, plain, count * RECORD_BYTES);
}

/* Returns the number of records that arrive, and the step that follows them. */
static size_t receive_records(struct tls *t, struct pipe *from, enum tls_step *step)
{
    static uint8_t plain[RECORD_BYTES];
    struct tls_input in = take(from, SIZE_MAX);
    size_t total = 0, n;

    from->at += in.n;
    while ((*step = tls_read(t, &in, plain, sizeof(plain), &n)) == TLS_OK)
        total += n;
    return total / RECORD_BYTES;
}

static void transfer(struct tls *from, struct tls *to, struct pipe *through, size_t count)
{
    enum tls_step step;

    CHECK_INT(send_records(from, count), TLS_OK);
    CHECK_INT(receive_records(to, through, &step), count);
    CHECK_INT(step, TLS_AGAIN);
}

TEST(a_client_of_tls_13_can_write_after_it_has_read_only_a_ticket)
{
    const struct tls_options verifies = {.peer = TLS_PEER_REQUIRED, .min_version = 13};
    const struct tls_options admits_all = {.peer = TLS_PEER_NONE, .min_version = 13};
    struct tls_tickets *tickets = tls_tickets_new();
    struct tls_context *client, *server;
    struct pki_world w;
    struct creds *creds;
    enum tls_step step;
    struct err err;
    struct pair p;

    pki_world_init(&w, "cluster.local");
    creds = pki_world_creds(&w, WEB_URI, w.now_ms);
    client = tls_client_context(creds, &verifies, &err);
    server = tls_server_context(creds, tickets, &admits_all, &err);
    pair_init(&p, client, server, "", "");
    CHECK(pair_shake(&p));
    CHECK(p.down.at < p.down.b.n); /* the ticket */
    CHECK_INT(receive_records(p.client, &p.down, &step), 0);
    CHECK_INT(step, TLS_AGAIN);
    transfer(p.client, p.server, &p.up, 1);
    transfer(p.server, p.client, &p.down, 1);
    pair_done(&p);
    tls_context_unref(client);
    tls_context_unref(server);
    tls_tickets_unref(tickets);
    creds_unref(creds);
    pki_world_done(&w);
}

TEST(tls_13_updates_its_key_in_the_middle_of_a_write)
{
    struct pair p;

    open_pair(&p, 13, "");
    p.client->has_key_limit = p.server->has_key_limit = true; /* also without AES instructions */
    p.client->blocks_sent = p.server->blocks_received = TLS_KEY_BLOCKS_RENEW - 1;
    transfer(p.client, p.server, &p.up, 4);
    CHECK_INT(p.client->blocks_sent / RECORD_BLOCKS, 3);
    CHECK_INT(p.server->blocks_received / RECORD_BLOCKS, 3);
    CHECK(!p.server->owes_key_update);
    transfer(p.server, p.client, &p.down, 1);
    pair_done(&p);
}

static void send_fragment(struct tls *t, struct str fragment)
{
    tls_lean_take(&t->lean, &t->ssl);
    memcpy(t->ssl.out_msg, fragment.p, fragment.n);
    t->ssl.out_msglen = fragment.n;
    t->ssl.out_msgtype = MBEDTLS_SSL_MSG_HANDSHAKE;
    CHECK_INT(mbedtls_ssl_write_record(&t->ssl, true), 0);
    tls_lean_give(&t->lean, &t->ssl);
}

TEST(a_session_keeps_its_buffer_between_the_fragments_of_a_message)
{
    struct pair p, other;

    open_pair(&p, 13, "");
    open_pair(&other, 13, "");
    send_fragment(p.client, STR("\x18\0\0\1")); /* a KeyUpdate */
    transfer(p.client, p.server, &p.up, 0);
    transfer(other.client, other.server, &other.up, 1);
    send_fragment(p.client, STR("\1"));
    transfer(p.client, p.server, &p.up, 0);
    CHECK(p.server->owes_key_update);
    CHECK(p.server->lean.is_away);
    pair_done(&other);
    pair_done(&p);
}

TEST(tls_13_asks_a_peer_once_to_update_its_key)
{
    struct pair p;

    open_pair(&p, 13, "");
    p.client->has_key_limit = true;
    p.client->blocks_received = TLS_KEY_BLOCKS_MAX;
    CHECK(!tls_is_near_key_limit(p.client));
    transfer(p.client, p.server, &p.up, 3);
    CHECK_INT(p.client->blocks_sent / RECORD_BLOCKS, 3);
    transfer(p.server, p.client, &p.down, 1);
    CHECK_INT(p.client->blocks_received / RECORD_BLOCKS, 1);
    CHECK(!p.client->awaits_key_update);
    pair_done(&p);
}

TEST(tls_12_says_when_it_is_near_its_limit)
{
    struct pair p;

    open_pair(&p, 12, "ECDHE-ECDSA-AES256-GCM-SHA384");
    p.client->blocks_sent = p.server->blocks_received = TLS_KEY_BLOCKS_RENEW - 1;
    CHECK(!tls_is_near_key_limit(p.client) && !tls_is_near_key_limit(p.server));
    transfer(p.client, p.server, &p.up, 2);
    CHECK(tls_is_near_key_limit(p.client) && tls_is_near_key_limit(p.server));
    pair_done(&p);
}

TEST(tls_12_sends_nothing_beyond_its_limit_and_the_peer_sees_no_clean_end)
{
    struct problems raised = {0};
    enum tls_step step;
    struct pair p;

    open_pair(&p, 12, "ECDHE-ECDSA-AES128-GCM-SHA256");
    p.client->blocks_sent = TLS_KEY_BLOCKS_MAX - 1;
    CHECK_INT(send_records(p.client, 4), TLS_FAILED);
    CHECK(str_ends(tls_failure(p.client), STR("use TLS 1.3")));
    problems_add_raised(&raised);
    CHECK_INT(raised.problems.count, 1);
    CHECK_STR(raised.problems.codes[0], "key-limit");
    CHECK(strstr(raised.problems.items[0].p, "mesh_tls = 1.3"));
    problems_done(&raised);
    tls_close(p.client);
    tls_transport_eof(p.server);
    CHECK_INT(receive_records(p.server, &p.up, &step), 1);
    CHECK_INT(step, TLS_FAILED);
    pair_done(&p);
}

TEST(tls_12_receives_nothing_beyond_its_limit)
{
    enum tls_step step;
    struct pair p;

    open_pair(&p, 12, "ECDHE-ECDSA-AES128-GCM-SHA256");
    p.server->blocks_received = TLS_KEY_BLOCKS_MAX - 1;
    CHECK_INT(send_records(p.client, 4), TLS_OK);
    CHECK_INT(receive_records(p.server, &p.up, &step), 1);
    CHECK_INT(step, TLS_FAILED);
    CHECK(str_ends(tls_failure(p.server), STR("use TLS 1.3")));
    pair_done(&p);
}

TEST(chacha20_has_no_limit)
{
    struct pair p;

    open_pair(&p, 12, "ECDHE-ECDSA-CHACHA20-POLY1305");
    transfer(p.client, p.server, &p.up, 1);
    CHECK_INT(p.client->blocks_sent + p.server->blocks_received, 0);
    pair_done(&p);
}
