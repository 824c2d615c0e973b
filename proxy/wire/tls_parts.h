/* What the files of TLS share; everybody else wants proxy/wire/tls.h. Together with tls_lean.c the only place that includes
 * mbedTLS's headers of TLS.
 *
 * Flow:      tls.c is the session: its handshake and its bytes. tls_context.c makes what sessions share; tls_verify.c says
 *            who is acceptable; tls_resume.c keeps and takes up sessions and tickets; tls_protocol.c adds
 *            what mbedTLS lacks.
 * Threads:   as in tls.h.
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include <mbedtls/error.h>
#include <mbedtls/ssl.h>
#include <mbedtls/ssl_ciphersuites.h>
#include <mbedtls/ssl_ticket.h>
#include <psa/crypto.h>

#include "mesh/base/hash.h"
#include "mesh/base/map.h"
#include "proxy/wire/tls.h"
#include "proxy/wire/tls_lean.h"
#include "proxy/wire/tls_trust.h"

struct cert_info;
struct cert_path;
struct tls_proof;

#define TLS_SUITES_MAX      12
#define TLS_FINGERPRINT_MAX (2 * HASH_BYTES + 1)
#define TLS_SNI_MAX         256

#define TLS_GROUPS_MAX 5
#define TLS_ALERT_CERTIFICATE_REQUIRED 116 /* RFC 8446, 6 */

/* Limit (Proxy): Size of a TLS handshake message of a peer. If exceeded: The handshake fails. */
#define TLS_MESSAGE_MAX         (64u << 10)
/* Limit (Certificates): Size of the names of the authorities that a client is told.
 * If exceeded: None is named. */
#define TLS_AUTHORITY_NAMES_MAX (15u << 10) /* so that a CertificateRequest fits one record */

/* A key of AES-GCM may protect 2^24.5 records of 16 KiB, which are 2^34.5 blocks (RFC 8446, 5.5;
 * RFC 9325, 4.4). The bound is on the sum of blocks and records, so short records count less. */
#define TLS_KEY_BLOCKS_RENEW (UINT64_C(4) << 32) /* 256 GiB: update the key, or stop reusing TLS 1.2 */
#define TLS_KEY_BLOCKS_MAX   (UINT64_C(5) << 32) /* 320 GiB: TLS 1.2 fails */

/* An authority of another mesh: how many of `roots` are its own. */
struct tls_vouched {
    char *domains;
    size_t roots;
};

/* Whose names peers may have (tls_domains.c). */
struct tls_domains {
    char *aliases;
    struct cert_chain *roots; /* ours, then those of each authority; NULL: ours alone */
    size_t own;
    struct tls_vouched *list;
    size_t count;
};

struct tls_context {
    atomic_uint refs;
    mbedtls_ssl_config conf;
    struct creds *creds;
    struct tls_tickets *tickets; /* server; NULL for none */
    enum tls_peer peer;
    bool is_server;
    uint8_t pin[HASH_BYTES];
    int64_t clock_stop_ms;
    int suites[TLS_SUITES_MAX];
    uint16_t groups[TLS_GROUPS_MAX];
    char *trust_domain;   /* of our own identity, or "" */
    struct tls_domains domains;
    uint8_t trust[HASH_BYTES]; /* equal for contexts that accept the same chains */
    struct revoked *revoked; /* or NULL */
    pthread_mutex_t lock; /* sessions */
    struct map sessions;  /* client: key -> struct slot, oldest first */
};

struct tls {
    mbedtls_ssl_context ssl;
    struct tls_context *context;
    struct tls_lean lean;
    struct tls_input in; /* during a call: what is left of the caller's */
    tls_sink_fn *sink;
    void *sink_arg;
    char *expect;
    char *pins; /* NULL: none */
    char *session_key; /* "" for no resumption */
    bool has_sni, started, established, failed, verified, resumed, offered;
    bool transport_eof, peer_closed, closed;
    bool has_heard, was_greeted; /* the server has sent something; its first bytes were no TLS */
    bool owes_key_update; /* the peer asked for one; it goes out before the next data */
    bool awaits_key_update; /* we asked for one */
    bool has_key_limit; /* the cipher is AES-GCM */
    uint64_t blocks_sent, blocks_received; /* with the present keys; 0 without a limit */
    struct tls_long_message *long_message; /* owned; NULL after the handshake */
    const mbedtls_x509_crt *anchor; /* during a full handshake: the root that the peer's chain led to */
    int64_t path_until_ms;          /* with `anchor`: the first expiry on the path to it */
    struct tls_proof *proof;        /* the peer's chain; NULL: it showed none */
    struct tls_context *verifier;   /* that has verified it last; NULL: `context` */
    enum tls_trust trust;
    char *peer_uri;
    char peer_fingerprint[TLS_FINGERPRINT_MAX];
    int64_t peer_not_before_ms, peer_not_after_ms;
    uint8_t peer_pin[HASH_BYTES]; /* of its key; zeros: it showed none */
    bool tells; /* of the peer's certificate: */
    unsigned told_parts;
    struct str told; /* owned */
    bool shows; /* the whole of it too: */
    struct str shown; /* owned */
    bool may_be_time; /* the failure: see tls_failure_cause */
    char *sni, *failure; /* NULL: none */
};

/* ---- who is acceptable ---- */

void tls_fail_text(struct tls *t, const char *text); /* the first reason is the true one */
/* Somebody outside of the mesh who calls a gateway. */
bool tls_is_foreign_client(enum tls_peer peer);
bool tls_may_be_absent(enum tls_peer peer);
bool tls_must_have_uri(enum tls_peer peer);
bool tls_has_expected_names(const struct tls *t);
/* The name rules for a peer of the mesh. */
int tls_judge_uri(const struct tls *t, struct str uri, struct err *err);
/* Everything that can be said about a peer's leaf without its chain. */
int tls_judge_leaf(const struct tls *t, const mbedtls_x509_crt *x, struct cert_info *info, struct err *err);
/* The same as context `c` would, with the session's names and pins, and at any time. */
int tls_judge_leaf_again(const struct tls *t, struct tls_context *c, const mbedtls_x509_crt *x,
                         struct cert_info *info, struct err *err);
/* Finds a valid path to one of the context's roots, and sets `anchor` and `path_until_ms`. */
int tls_check_chain(struct tls *t, mbedtls_x509_crt *leaf, struct cert_path *path, int64_t wall_ms,
                    struct err *err);
#define TLS_REVOKED "its host was ejected from the mesh"
/* mbedTLS calls this for each certificate of a chain, the leaf (depth 0) last. */
int tls_verify(void *session, mbedtls_x509_crt *x, int depth, uint32_t *flags);

/* ---- chains that are kept for tls_trust.h ---- */

void tls_digest_trust(struct tls_context *c, const struct tls_options *o); /* sets c->trust */
void tls_keep_proof(struct tls *t, const mbedtls_x509_crt *chain, const struct cert_info *leaf);
/* Gives a server's session the proof for the leaf of a ticket. False: there is none. */
bool tls_prove_ticket(struct tls *t, const mbedtls_x509_crt *leaf, const struct cert_info *info);
int64_t tls_proof_until_ms(const struct tls_proof *p); /* INT64_MAX for NULL */
struct tls_proof *tls_proof_ref(struct tls_proof *p);  /* NULL is fine */
void tls_proof_unref(struct tls_proof *p);             /* NULL is fine */

/* ---- of which trust domain ---- */

int tls_domains_set(struct tls_context *c, const struct tls_options *o, struct err *err);
void tls_domains_done(struct tls_context *c);
bool tls_domain_may_be(const struct tls_context *c, struct str domain);
bool tls_domain_is_alias(const struct tls_context *c, struct str domain);
/* Does the root that the chain led to speak for this name? */
int tls_domain_judge(const struct tls *t, struct str uri, struct err *err);

/* ---- what mbedTLS lacks; these return its codes ---- */

/* As mbedtls_ssl_read and mbedtls_ssl_write, with KeyUpdate and the limits of keys. */
int tls_read_record(struct tls *t, void *out, size_t max);
int tls_write_record(struct tls *t, const void *plain, size_t n);
size_t tls_authority_names_bytes(const struct mbedtls_x509_crt *roots);

/* ---- sessions that are taken up again ---- */

/* The server's. mbedTLS's callbacks do not say whose ticket it is: that of the session whose handshake runs on this thread. */
bool tls_resumes_13(const struct tls_context *c); /* sessions of TLS 1.3 */
void tls_tickets_of(struct tls *t); /* NULL when the handshake is over */
void tls_tickets_use(mbedtls_ssl_config *conf, struct tls_tickets *t);
/* The client's. */
void tls_offer_session(struct tls *t);
void tls_keep_session(struct tls *t);
void tls_forget_session(struct tls *t);
void tls_drop_sessions(struct tls_context *c);
