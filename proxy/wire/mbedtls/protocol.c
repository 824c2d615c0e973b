/* The parts of TLS that mbedTLS lacks: KeyUpdate, handshake messages longer than a record, a check
 * of the ServerHello's version, and the authorities and alerts of client authentication.
 *
 * This file uses mbedTLS's private fields and internal functions, and the linker redirects two of
 * mbedTLS's calls to it (Makefile). test/unit/proxy/wire/tls_openssl_test.c checks the parts
 * against OpenSSL, and mbedtls/versions_test.c beside it checks the version.
 */
#define MBEDTLS_ALLOW_PRIVATE_ACCESS
#include <string.h>

#include <mbedtls/library/ssl_misc.h>
#include <mbedtls/library/ssl_tls13_keys.h>

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "proxy/wire/mbedtls/parts.h"

#define in_hsfraglen badmac_seen_or_in_hsfraglen

#define KEY_UPDATE       24 /* RFC 8446, 4 */
#define KEY_UPDATE_BYTES 5
#define NONCE_BYTES      12 /* of every cipher suite: RFC 8446, 5.3 */

__typeof__(mbedtls_ssl_read_record) __real_mbedtls_ssl_read_record, __wrap_mbedtls_ssl_read_record;
__typeof__(mbedtls_ssl_write_sig_alg_ext) __real_mbedtls_ssl_write_sig_alg_ext,
    __wrap_mbedtls_ssl_write_sig_alg_ext;

static bool is_tls13(const mbedtls_ssl_context *ssl)
{
    return ssl->tls_version == MBEDTLS_SSL_VERSION_TLS1_3;
}

/* ---- KeyUpdate (RFC 8446, 4.6.3 and 7.2) ---- */

/* Advances the secret of one direction. One transform has the keys of both. */
static int next_keys(struct tls *t, bool of_server)
{
    static const unsigned char label[] = "traffic upd";
    mbedtls_ssl_context *ssl = &mbed_of(t)->ssl;
    const mbedtls_ssl_ciphersuite_t *suite =
        mbedtls_ssl_ciphersuite_from_id(ssl->session->ciphersuite);
    unsigned char *client = ssl->session->app_secrets.client_application_traffic_secret_N;
    unsigned char *server = ssl->session->app_secrets.server_application_traffic_secret_N;
    unsigned char *secret = of_server ? server : client, next[PSA_HASH_MAX_SIZE];
    psa_algorithm_t hash = suite->mac == MBEDTLS_MD_SHA384 ? PSA_ALG_SHA_384 : PSA_ALG_SHA_256;
    size_t n = PSA_HASH_LENGTH(hash);
    size_t key_bytes = mbedtls_ssl_ciphersuite_get_cipher_key_bitlen(suite) / 8;
    mbedtls_ssl_key_set keys;
    int rc = mbedtls_ssl_tls13_hkdf_expand_label(hash, secret, n, label, sizeof(label) - 1, NULL, 0,
                                                 next, n);

    if (rc == 0) {
        memcpy(secret, next, n);
        rc = mbedtls_ssl_tls13_make_traffic_keys(hash, client, server, n, key_bytes, NONCE_BYTES,
                                                 &keys);
    }
    if (rc == 0) {
        mbedtls_ssl_transform_free(ssl->transform_application); /* leaves it cleared */
        rc = mbedtls_ssl_tls13_populate_transform(ssl->transform_application, ssl->conf->endpoint,
                                                  suite->id, &keys, ssl);
    }
    explicit_bzero(next, sizeof(next));
    explicit_bzero(&keys, sizeof(keys));
    return rc;
}

int mbed_receive_key_update(struct tls *t)
{
    mbedtls_ssl_context *ssl = &mbed_of(t)->ssl;
    int rc;

    /* A message before a change of keys must end its record (5.1). */
    if (!is_tls13(ssl) || ssl->in_msgtype != MBEDTLS_SSL_MSG_HANDSHAKE ||
        ssl->in_hslen != KEY_UPDATE_BYTES || ssl->in_msglen != KEY_UPDATE_BYTES ||
        ssl->in_msg[0] != KEY_UPDATE || ssl->in_msg[4] > 1)
        return MBEDTLS_ERR_SSL_UNEXPECTED_MESSAGE;
    mbed_of(t)->owes_key_update = mbed_of(t)->owes_key_update || ssl->in_msg[4] == 1;
    tls_note_key_update(t, false);
    rc = next_keys(t, !t->context->is_server);
    mbedtls_ssl_set_inbound_transform(ssl, ssl->transform_application);
    return rc ? rc : MBEDTLS_ERR_SSL_WANT_READ;
}

int mbed_send_key_update(struct tls *t, bool asks_peer)
{
    const unsigned char message[KEY_UPDATE_BYTES] = {KEY_UPDATE, 0, 0, 1, asks_peer};
    mbedtls_ssl_context *ssl = &mbed_of(t)->ssl;
    int rc;

    mbed_of(t)->owes_key_update = false;
    tls_note_key_update(t, true);
    memcpy(ssl->out_msg, message, sizeof(message));
    ssl->out_msglen = sizeof(message);
    ssl->out_msgtype = MBEDTLS_SSL_MSG_HANDSHAKE;
    rc = mbedtls_ssl_write_record(ssl, true);
    rc = rc ? rc : next_keys(t, t->context->is_server);
    if (rc == 0)
        mbedtls_ssl_set_outbound_transform(ssl, ssl->transform_application);
    return rc;
}

/* ---- long handshake messages ---- */

/* mbedTLS joins the fragments of a message in a buffer of one record. When that is full, its
 * content moves here, and mbedTLS continues as if the message were shorter. */
struct tls_long_message {
    size_t n; /* moved so far; 0 once the message is complete */
    unsigned char bytes[TLS_MESSAGE_MAX + MBEDTLS_SSL_IN_BUFFER_LEN];
};

/* One byte stays, because mbedTLS would take an empty buffer for the start of a new message. */
static bool make_room(struct tls *t)
{
    mbedtls_ssl_context *ssl = &mbed_of(t)->ssl;
    unsigned char *payload = ssl->in_buf + MBEDTLS_SSL_HEADER_LEN;
    size_t have = ssl->in_hsfraglen, moved = have - 1;
    struct tls_long_message *m = mbed_of(t)->long_message;

    if (have <= 1 || ssl->in_hdr != payload + have)
        return false;
    if ((m ? m->n : 0) + ssl->in_hslen > TLS_MESSAGE_MAX) {
        tls_fail_fault(t, TLS_FAULT_LONG_MESSAGE);
        return false;
    }
    if (!m)
        m = mbed_of(t)->long_message = MEM_NEW(struct tls_long_message);
    bounded_check(moved, sizeof(m->bytes) - m->n);
    memcpy(m->bytes + m->n, payload, moved);
    m->n += moved;
    memmove(payload, payload + moved, 1 + ssl->in_left); /* with the next record's header */
    ssl->in_hslen -= moved;
    ssl->in_hsfraglen = 1;
    ssl->in_hdr = payload + 1;
    mbedtls_ssl_update_in_pointers(ssl);
    return true;
}

static int read_message(struct tls *t)
{
    mbedtls_ssl_context *ssl = &mbed_of(t)->ssl;
    struct tls_long_message *m;
    int rc;

    do
        rc = __real_mbedtls_ssl_read_record(ssl, false);
    while (rc == MBEDTLS_ERR_SSL_BAD_INPUT_DATA && make_room(t));
    m = mbed_of(t)->long_message;
    if (rc != 0 || !m || m->n == 0)
        return rc;
    if (ssl->in_msgtype != MBEDTLS_SSL_MSG_HANDSHAKE || ssl->in_msglen > sizeof(m->bytes) - m->n ||
        m->bytes[0] == MBEDTLS_SSL_HS_FINISHED) /* the last message must be in mbedTLS's buffer */
        return MBEDTLS_ERR_SSL_UNEXPECTED_MESSAGE;
    memcpy(m->bytes + m->n, ssl->in_msg, ssl->in_msglen);
    ssl->in_msg = m->bytes; /* until mbedTLS turns to the next message */
    ssl->in_hslen += m->n;
    ssl->in_msglen += m->n;
    m->n = 0;
    return 0;
}

/* ---- the version of a ServerHello ---- */

/* This field names TLS 1.2 in both versions (RFC 8446, 4.1.3). If it names TLS 1.3, mbedTLS 3.6.7
 * continues in that version without a key exchange (CVE-2026-115490). */
static int check_server_version(mbedtls_ssl_context *ssl)
{
    const size_t at = mbedtls_ssl_hs_hdr_len(ssl);

    if (ssl->in_msg[0] != MBEDTLS_SSL_HS_SERVER_HELLO || ssl->in_hslen < at + 2 ||
        MBEDTLS_GET_UINT16_BE(ssl->in_msg, at) == MBEDTLS_SSL_VERSION_TLS1_2)
        return 0;
    (void)mbedtls_ssl_send_alert_message(ssl, MBEDTLS_SSL_ALERT_LEVEL_FATAL,
                                         MBEDTLS_SSL_ALERT_MSG_PROTOCOL_VERSION);
    return MBEDTLS_ERR_SSL_BAD_PROTOCOL_VERSION;
}

/* ---- client authentication ---- */

/* After its Finished a server writes with the application keys (RFC 8446, 4.4.4). mbedTLS changes
 * keys later, so a client could not decrypt the alert that refuses its certificate. Only a fatal
 * alert can be sent before mbedTLS resets the sequence number, so no nonce is used twice. */
static void use_application_keys(mbedtls_ssl_context *ssl)
{
    if (ssl->transform_application && ssl->transform_out != ssl->transform_application)
        mbedtls_ssl_set_outbound_transform(ssl, ssl->transform_application);
}

/* mbedTLS sends no alert in TLS 1.2, and one of SSL 3 in TLS 1.3. */
static int require_certificate(struct tls *t)
{
    mbedtls_ssl_context *ssl = &mbed_of(t)->ssl;
    size_t empty_bytes = is_tls13(ssl) ? 8 : 7;

    if (ssl->conf->authmode != MBEDTLS_SSL_VERIFY_REQUIRED ||
        ssl->state != MBEDTLS_SSL_CLIENT_CERTIFICATE ||
        ssl->in_msg[0] != MBEDTLS_SSL_HS_CERTIFICATE || ssl->in_hslen != empty_bytes)
        return 0;
    (void)mbedtls_ssl_send_alert_message(ssl, MBEDTLS_SSL_ALERT_LEVEL_FATAL,
                                         is_tls13(ssl) ? TLS_ALERT_CERTIFICATE_REQUIRED
                                                       : MBEDTLS_SSL_ALERT_MSG_HANDSHAKE_FAILURE);
    return MBEDTLS_ERR_SSL_NO_CLIENT_CERTIFICATE;
}

int __wrap_mbedtls_ssl_read_record(mbedtls_ssl_context *ssl, unsigned update_digest)
{
    struct tls *t = mbedtls_ssl_get_user_data_p(ssl);
    int rc;

    if (!t || t->established || ssl->keep_current_message)
        return __real_mbedtls_ssl_read_record(ssl, update_digest);
    if (t->context->is_server && is_tls13(ssl))
        use_application_keys(ssl);
    rc = read_message(t);
    if (rc != 0 || ssl->in_msgtype != MBEDTLS_SSL_MSG_HANDSHAKE)
        return rc;
    if (update_digest)
        rc = mbedtls_ssl_update_handshake_status(ssl);
    if (rc != 0)
        return rc;
    return t->context->is_server ? require_certificate(t) : check_server_version(ssl);
}

static size_t authority_names_bytes(const mbedtls_x509_crt *roots)
{
    size_t n = 0;

    for (; roots; roots = roots->next)
        n += 2 + roots->subject_raw.len;
    return n;
}

static unsigned char *put_u16(unsigned char *p, size_t n)
{
    p[0] = (unsigned char)(n >> 8);
    p[1] = (unsigned char)n;
    return p + 2;
}

/* A server calls this for the CertificateRequest of TLS 1.3 only. The extension
 * certificate_authorities (RFC 8446, 4.2.4) is appended. */
int __wrap_mbedtls_ssl_write_sig_alg_ext(mbedtls_ssl_context *ssl, unsigned char *out,
                                         const unsigned char *end, size_t *n)
{
    int rc = __real_mbedtls_ssl_write_sig_alg_ext(ssl, out, end, n);
    size_t bytes;

    if (rc != 0 || ssl->conf->endpoint != MBEDTLS_SSL_IS_SERVER ||
        ssl->conf->cert_req_ca_list != MBEDTLS_SSL_CERT_REQ_CA_LIST_ENABLED)
        return rc;
    out += *n;
    bytes = authority_names_bytes(ssl->conf->ca_chain);
    if (6 + bytes > (size_t)(end - out))
        return MBEDTLS_ERR_SSL_BUFFER_TOO_SMALL;
    out = put_u16(put_u16(put_u16(out, MBEDTLS_TLS_EXT_CERT_AUTH), 2 + bytes), bytes);
    for (const mbedtls_x509_crt *x = ssl->conf->ca_chain; x; x = x->next)
        out = mempcpy(put_u16(out, x->subject_raw.len), x->subject_raw.p, x->subject_raw.len);
    *n += 6 + bytes;
    return 0;
}

/* ---- the group of the key exchange ---- */

static uint16_t group_of(const mbedtls_ssl_context *ssl)
{
    if (ssl->tls_version == MBEDTLS_SSL_VERSION_TLS1_3)
        return ssl->handshake->offered_group_id;
    return mbedtls_ssl_get_tls_id_from_ecp_group_id(
        mbedtls_ecdh_get_grp_id(&ssl->handshake->ecdh_ctx));
}

/* The last step forgets the group. */
int mbed_handshake(struct tls *t)
{
    mbedtls_ssl_context *ssl = &mbed_of(t)->ssl;
    int rc = 0;

    while (rc == 0 && ssl->state != MBEDTLS_SSL_HANDSHAKE_OVER) {
        if (ssl->state == MBEDTLS_SSL_HANDSHAKE_WRAPUP)
            t->group = group_of(ssl);
        rc = mbedtls_ssl_handshake_step(ssl);
    }
    return rc;
}
