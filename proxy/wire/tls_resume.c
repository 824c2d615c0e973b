/* Sessions that are taken up again: tickets of a server, kept sessions of a client.
 *
 * A resumed handshake shows no certificates: the ticket's own is judged here (a stale one becomes a full handshake), and a
 * session whose peer would not be accepted any more is not offered.
 *
 * TLS 1.3 is resumed by clients that show no certificate alone: mbedTLS 3.6 loses the peer's there, and with it who the peer is.
 */
#include <stdlib.h>

#include "mesh/base/clock.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "pki/cert.h"
#include "pki/key.h"
#include "pki/library.h"
#include "pki/mbed.h"
#include "proxy/wire/tls_parts.h"

#define TICKET_LIFE_S (4u * 3600) /* a ticket key seals this long and opens twice as long */
#define TICKET_KEY_MS ((int64_t)(TICKET_LIFE_S - 60) * 1000)
#define SESSIONS_MAX  1024u       /* of a client context; the oldest goes */
#define SESSION_BYTES (32u << 10) /* a longer one is not kept */

/* Ours, not mbedTLS's own, which nobody can read: the next process opens what this one sealed. */
struct ticket_key {
    uint8_t name[MBEDTLS_SSL_TICKET_KEY_NAME_BYTES], key[MBEDTLS_SSL_TICKET_MAX_KEY_BYTES];
    int64_t made_ms; /* 0: there is none */
};

struct tls_tickets {
    atomic_uint refs;
    pthread_mutex_t lock; /* for all below */
    mbedtls_ssl_ticket_context keys;
    struct ticket_key before, now;
};

/* A session that may be resumed. */
struct slot {
    uint8_t *bytes; /* mbedTLS's form; holds the master secret */
    size_t n;
    char *peer_uri;
    struct tls_proof *proof;
};

static _Thread_local struct tls *current;

bool tls_resumes_13(const struct tls_context *c)
{
    return c->is_server && c->peer == TLS_PEER_NONE;
}

void tls_tickets_of(struct tls *t)
{
    current = t;
}

/* --- tickets (server) --- */

static void use_key(struct tls_tickets *t, const struct ticket_key *k)
{
    t->before = t->now;
    t->now = *k;
    /* Fails only without memory. */
    if (mbedtls_ssl_ticket_rotate(&t->keys, k->name, sizeof(k->name), k->key, sizeof(k->key), TICKET_LIFE_S) != 0)
        abort();
}

/* Before mbedTLS would do it. */
static void renew_key(struct tls_tickets *t)
{
    struct ticket_key k = {.made_ms = clock_wall_ms()};

    if (t->now.made_ms && k.made_ms >= t->now.made_ms && k.made_ms - t->now.made_ms < TICKET_KEY_MS)
        return;
    if (key_random(NULL, k.name, sizeof(k.name)) != 0 || key_random(NULL, k.key, sizeof(k.key)) != 0)
        abort();
    use_key(t, &k);
    key_wipe(&k, sizeof(k));
}

void tls_tickets_save(struct tls_tickets *t, struct buf *out)
{
    const struct ticket_key *const keys[] = {&t->before, &t->now};

    pthread_mutex_lock(&t->lock);
    for (size_t i = 0; i < COUNT(keys); i++) {
        if (!keys[i]->made_ms)
            continue;
        hex_encode(out, keys[i]->name, sizeof(keys[i]->name));
        buf_addc(out, ' ');
        hex_encode(out, keys[i]->key, sizeof(keys[i]->key));
        buf_printf(out, " %lld ", (long long)keys[i]->made_ms);
    }
    pthread_mutex_unlock(&t->lock);
}

static bool read_hex(struct str *text, uint8_t *out, size_t n)
{
    struct str word;

    return str_next(text, ' ', &word) && hex_decode(word, out, n);
}

struct tls_tickets *tls_tickets_load(struct str text)
{
    struct tls_tickets *t = tls_tickets_new();
    struct ticket_key k = {0};
    struct str made;
    uint64_t ms;

    while (read_hex(&text, k.name, sizeof(k.name)) && read_hex(&text, k.key, sizeof(k.key)) && str_next(&text, ' ', &made) &&
           str_uint(made, 1, INT64_MAX, &ms)) {
        k.made_ms = (int64_t)ms;
        use_key(t, &k);
    }
    key_wipe(&k, sizeof(k));
    return t;
}

struct tls_tickets *tls_tickets_new(void)
{
    struct tls_tickets *t;

    (void)pki_library_start(); /* if it fails, making a context says so */
    t = MEM_NEW(struct tls_tickets);
    atomic_init(&t->refs, 1);
    (void)pthread_mutex_init(&t->lock, NULL); /* cannot fail on Linux */
    mbedtls_ssl_ticket_init(&t->keys);
    /* Fails only without memory or a random source. */
    if (mbedtls_ssl_ticket_setup(&t->keys, MBED_TICKET_CIPHER, TICKET_LIFE_S) != 0)
        abort();
    return t;
}

struct tls_tickets *tls_tickets_ref(struct tls_tickets *t)
{
    atomic_fetch_add_explicit(&t->refs, 1, memory_order_relaxed);
    return t;
}

struct tls_tickets *tls_tickets_unref(struct tls_tickets *t)
{
    if (t && atomic_fetch_sub_explicit(&t->refs, 1, memory_order_acq_rel) == 1) {
        mbedtls_ssl_ticket_free(&t->keys); /* wipes */
        key_wipe(&t->before, sizeof(t->before));
        key_wipe(&t->now, sizeof(t->now));
        (void)pthread_mutex_destroy(&t->lock); /* nobody has it */
        mem_free(t);
    }
    return NULL;
}

static int make_ticket(void *arg, const mbedtls_ssl_session *session, unsigned char *start,
                       const unsigned char *end, size_t *n, uint32_t *lifetime)
{
    struct tls_tickets *t = arg;
    int rc;

    if (session->MBEDTLS_PRIVATE(tls_version) != MBEDTLS_SSL_VERSION_TLS1_2 && !tls_resumes_13(current->context))
        return MBEDTLS_ERR_SSL_FEATURE_UNAVAILABLE;
    pthread_mutex_lock(&t->lock);
    renew_key(t);
    rc = mbedtls_ssl_ticket_write(&t->keys, session, start, end, n, lifetime);
    pthread_mutex_unlock(&t->lock);
    return rc;
}

/* A ticket that no longer holds is refused here, which makes a full handshake of it. */
static int take_ticket(void *arg, mbedtls_ssl_session *session, unsigned char *buf, size_t n)
{
    struct tls_tickets *keys = arg;
    struct tls *t = current;
    const mbedtls_x509_crt *x;
    struct cert_info info;
    struct err err;
    int rc;

    pthread_mutex_lock(&keys->lock);
    renew_key(keys);
    rc = mbedtls_ssl_ticket_parse(&keys->keys, session, buf, n);
    pthread_mutex_unlock(&keys->lock);
    if (rc != 0)
        return rc;
    x = session->MBEDTLS_PRIVATE(peer_cert);
    if ((session->MBEDTLS_PRIVATE(tls_version) != MBEDTLS_SSL_VERSION_TLS1_2 && !tls_resumes_13(t->context)) ||
        ((t->context->peer == TLS_PEER_REQUIRED || t->context->peer == TLS_PEER_CLIENT) && !x) ||
        (t->context->peer == TLS_PEER_NONE && x) ||
        (x && (tls_judge_leaf(t, x, &info, &err) != 0 || !tls_prove_ticket(t, x, &info)))) {
        mbedtls_ssl_session_free(session);
        return MBEDTLS_ERR_SSL_SESSION_TICKET_EXPIRED;
    }
    t->resumed = true;
    return 0;
}
void tls_tickets_use(mbedtls_ssl_config *conf, struct tls_tickets *t)
{
    mbedtls_ssl_conf_session_tickets_cb(conf, make_ticket, take_ticket, t);
}

/* --- sessions to resume (client) --- */

static void slot_free(struct slot *s)
{
    if (!s)
        return;
    key_wipe(s->bytes, s->n);
    mem_free(s->bytes);
    mem_free(s->peer_uri);
    tls_proof_unref(s->proof);
    mem_free(s);
}

void tls_forget_session(struct tls *t)
{
    if (!t->session_key[0])
        return;
    pthread_mutex_lock(&t->context->lock);
    slot_free(map_del(&t->context->sessions, str_from(t->session_key)));
    pthread_mutex_unlock(&t->context->lock);
}

static void drop_oldest(struct map *m)
{
    size_t i = 0;
    struct map_entry *e = map_each(m, &i);

    if (e)
        slot_free(map_del(m, e->key));
}

static bool slot_holds(const struct tls *t, const struct slot *s)
{
    struct err err;

    if (clock_wall_ms() > tls_proof_until_ms(s->proof))
        return false;
    return t->context->peer != TLS_PEER_REQUIRED || tls_judge_uri(t, str_from(s->peer_uri), &err) == 0;
}

void tls_offer_session(struct tls *t)
{
    mbedtls_ssl_session session;
    const struct slot *s;

    if (t->context->is_server || !t->session_key[0])
        return;
    mbedtls_ssl_session_init(&session);
    pthread_mutex_lock(&t->context->lock);
    s = map_get(&t->context->sessions, str_from(t->session_key));
    if (s && slot_holds(t, s) && mbedtls_ssl_session_load(&session, s->bytes, s->n) == 0 &&
        mbedtls_ssl_set_session(&t->ssl, &session) == 0) {
        t->offered = true;
        t->proof = tls_proof_ref(s->proof);
    }
    pthread_mutex_unlock(&t->context->lock);
    mbedtls_ssl_session_free(&session);
}

void tls_keep_session(struct tls *t)
{
    mbedtls_ssl_session session;
    struct slot *s;
    size_t n = 0;

    if (t->context->is_server || !t->session_key[0] || t->resumed ||
        mbedtls_ssl_get_version_number(&t->ssl) != MBEDTLS_SSL_VERSION_TLS1_2)
        return;
    mbedtls_ssl_session_init(&session);
    if (mbedtls_ssl_get_session(&t->ssl, &session) != 0)
        goto out;
    if (mbedtls_ssl_session_save(&session, NULL, 0, &n) != MBEDTLS_ERR_SSL_BUFFER_TOO_SMALL ||
        n == 0 || n > SESSION_BYTES)
        goto out;
    s = MEM_NEW(struct slot);
    s->bytes = mem_zalloc(n);
    s->peer_uri = str_dup(str_from(t->peer_uri));
    s->proof = tls_proof_ref(t->proof);
    if (mbedtls_ssl_session_save(&session, s->bytes, n, &s->n) != 0) {
        slot_free(s);
        goto out;
    }
    pthread_mutex_lock(&t->context->lock);
    slot_free(map_del(&t->context->sessions, str_from(t->session_key)));
    if (t->context->sessions.count >= SESSIONS_MAX)
        drop_oldest(&t->context->sessions);
    (void)map_put(&t->context->sessions, str_from(t->session_key), s); /* deleted above */
    pthread_mutex_unlock(&t->context->lock);
out:
    mbedtls_ssl_session_free(&session);
}
void tls_drop_sessions(struct tls_context *c)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&c->sessions, &i));)
        slot_free(e->value);
    map_done(&c->sessions);
}
