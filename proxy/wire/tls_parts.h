/* What the files of TLS share, with those of the library; everybody else wants proxy/wire/tls.h.
 *
 * Flow:      tls.c is the session: its handshake and its bytes. tls_context.c makes what sessions share; tls_verify.c says
 *            who is acceptable; tls_resume.c keeps and takes up sessions and tickets; tls_keys.c keeps to the limits of
 *            keys; tls_failure.c has the sentences. They reach the library through tls_library.h.
 * Threads:   as in tls.h.
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/base/hash.h"
#include "mesh/base/map.h"
#include "pki/holder.h"
#include "proxy/wire/tls.h"
#include "proxy/wire/tls_algorithms.h"
#include "proxy/wire/tls_library.h"
#include "proxy/wire/tls_trust.h"

struct cert_info;
struct cert_path;
struct tls_proof;
struct x509;

#define TLS_FINGERPRINT_MAX (2 * HASH_BYTES + 1)
#define TLS_SNI_MAX         256

#define TLS_TICKET_LIFE_S (4u * 3600) /* a ticket key seals this long and opens twice as long */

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

/* Ours, not the library's own, which nobody can read: the next process opens what this one sealed. */
struct tls_ticket_key {
    uint8_t name[4], key[32];
    int64_t made_ms; /* 0: there is none */
};

struct tls_tickets {
    atomic_uint refs;
    pthread_mutex_t lock; /* for the keys, also the library's */
    struct tls_ticket_key before, now;
};

struct tls_context {
    atomic_uint refs;
    struct creds *creds;
    uint64_t hidden; /* as in struct tls_options */
    struct tls_tickets *tickets; /* server; NULL for none */
    enum tls_peer peer;
    bool is_server;
    bool is_short_lived;
    uint8_t pin[HASH_BYTES];
    int64_t clock_stop_ms;
    struct tls_algorithms algorithms;
    const char *const *alpn;
    bool names_authorities; /* a server tells its clients the subjects of the creds' roots */
    char *trust_domain;   /* of our own identity, or "" */
    struct tls_domains domains;
    uint8_t trust[HASH_BYTES]; /* equal for contexts that accept the same chains */
    struct revoked *revoked; /* or NULL */
    pthread_mutex_t lock; /* sessions */
    struct map sessions;  /* client: key -> struct slot, oldest first */
};

struct tls {
    struct tls_context *context;
    struct tls_input in; /* during a call: what is left of the caller's */
    tls_sink_fn *sink;
    void *sink_arg;
    char *expect;
    char *pins; /* NULL: none */
    char *session_key; /* "" for no resumption */
    unsigned version;  /* 12 or 13 */
    const struct tls_suite_row *suite;
    uint16_t group;   /* IANA's number; 0: there was no key exchange */
    const char *alpn; /* one of the context's, or NULL */
    bool started, established, failed, verified, resumed, offered;
    bool peer_resumes_13; /* it has said so in the handshake */
    bool offers_only_12, is_version_refused;
    bool transport_eof, peer_closed, closed;
    bool has_heard, was_greeted; /* the server has sent something; its first bytes were no TLS */
    bool is_name_refused;        /* they were TLS_UNRECOGNIZED_NAME */
    bool has_read;               /* data has come */
    uint8_t refusal;             /* see tls_refusal */
    bool awaits_key_update; /* we asked for one */
    bool has_key_limit; /* the cipher is AES-GCM */
    uint64_t blocks_sent, blocks_received; /* with the present keys; 0 without a limit */
    const struct x509 *anchor;      /* during a full handshake: the root that the peer's chain led to */
    int64_t path_until_ms;          /* with `anchor`: the first expiry on the path to it */
    struct tls_proof *proof;        /* the peer's chain; NULL: it showed none */
    struct tls_context *verifier;   /* that has verified it last; NULL: `context` */
    enum tls_trust trust;
    char *peer_uri;
    char peer_fingerprint[TLS_FINGERPRINT_MAX];
    int64_t peer_not_before_ms, peer_not_after_ms;
    uint8_t peer_pin[HASH_BYTES]; /* of its key; zeros: it showed none */
    struct holder_pins holder;
    bool tells; /* of the peer's certificate: */
    unsigned told_parts;
    struct str told; /* owned */
    bool shows; /* the whole of it too: */
    struct str shown; /* owned */
    bool may_be_time; /* the failure: see tls_failure_cause */
    char *sni, *failure; /* NULL: none. A client has `sni` only with TLS_PEER_WEB */
};

/* ---- for the library's callbacks ---- */

size_t tls_take_input(struct tls *t, void *out, size_t max); /* 0: none is at hand */
bool tls_note_sni(struct tls *t, struct str name);           /* false: it is no name */
void tls_note_key_update(struct tls *t, bool is_ours);

/* ---- why a session failed; the first reason is the true one ---- */

enum tls_fault {
    TLS_FAULT_CUT,
    TLS_FAULT_CLOSED, /* during the handshake */
    TLS_FAULT_NO_TLS,
    TLS_FAULT_VERSION,
    TLS_FAULT_ALPN,
    TLS_FAULT_NOTHING_COMMON,
    TLS_FAULT_NO_CERTIFICATE,
    TLS_FAULT_UNREADABLE,
    TLS_FAULT_LONG_OWN_CHAIN,
    TLS_FAULT_LONG_MESSAGE,
    TLS_FAULT_UNEXPECTED,
    TLS_FAULT_BAD_RECORD,
};

#define TLS_ALERT_PROTOCOL_VERSION     70
#define TLS_ALERT_CERTIFICATE_REQUIRED 116 /* RFC 8446, 6 */

void tls_fail_text(struct tls *t, const char *text);
void tls_fail_fault(struct tls *t, enum tls_fault fault);
void tls_fail_alert(struct tls *t, unsigned alert); /* that the peer sent */

/* ---- who is acceptable ---- */

/* Somebody outside of the mesh who calls a gateway. */
bool tls_is_foreign_client(enum tls_peer peer);
bool tls_may_be_absent(enum tls_peer peer);
bool tls_must_have_uri(enum tls_peer peer);
bool tls_has_expected_names(const struct tls *t);
/* The name rules for a peer of the mesh. */
int tls_judge_uri(const struct tls *t, struct str uri, struct err *err);
/* Everything that can be said about a peer's leaf without its chain. */
int tls_judge_leaf(const struct tls *t, const struct cert_chain *x, struct cert_info *info, struct err *err);
/* The same as context `c` would, with the session's names and pins, and at any time. */
int tls_judge_leaf_again(const struct tls *t, struct tls_context *c, const struct cert_chain *x,
                         struct cert_info *info, struct err *err);
/* Finds a valid path to one of the context's roots, and sets `anchor` and `path_until_ms`. */
int tls_check_chain(struct tls *t, const struct cert_chain *chain, struct cert_path *path, int64_t wall_ms,
                    struct err *err);
#define TLS_REVOKED "its host was ejected from the mesh"
/* The library calls this with the chain of a full handshake, NULL if that is unreadable. Returns 0, or the flags of
 * pki/cert_path.h for its alert; the failure is then set. */
uint32_t tls_verify(struct tls *t, const struct cert_chain *chain);

/* ---- chains that are kept for tls_trust.h ---- */

void tls_digest_trust(struct tls_context *c, const struct tls_options *o); /* sets c->trust */
void tls_keep_proof(struct tls *t, const struct cert_chain *chain, const struct cert_info *leaf);
/* Gives a server's session the proof for the leaf of a ticket. False: there is none. */
bool tls_prove_ticket(struct tls *t, const struct cert_chain *leaf, const struct cert_info *info);
int64_t tls_proof_until_ms(const struct tls_proof *p); /* INT64_MAX for NULL */
struct tls_proof *tls_proof_ref(struct tls_proof *p);  /* NULL is fine */
void tls_proof_unref(struct tls_proof *p);             /* NULL is fine */

/* ---- of which trust domain ---- */

int tls_domains_set(struct tls_context *c, const struct tls_options *o, struct err *err);
void tls_domains_done(struct tls_context *c);
const struct cert_chain *tls_roots(const struct tls_context *c); /* of all domains; NULL: none, as with a pin */
bool tls_domain_may_be(const struct tls_context *c, struct str domain);
bool tls_domain_is_alias(const struct tls_context *c, struct str domain);
/* Does the root that the chain led to speak for this name? */
int tls_domain_judge(const struct tls *t, struct str uri, struct err *err);

/* ---- the limits of keys ---- */

/* As tls_library_read and tls_library_write. */
enum tls_step tls_take_record(struct tls *t, void *out, size_t max, size_t *n);
enum tls_step tls_write_record(struct tls *t, const void *plain, size_t n);

/* ---- sessions that are taken up again ---- */

/* The server's. */
bool tls_resumes(const struct tls_context *c, unsigned version);
void tls_tickets_lock(struct tls_tickets *t); /* replaces a key that is too old */
void tls_tickets_unlock(struct tls_tickets *t);
/* May the session of a ticket be resumed? `leaf` is the client's certificate in it, or NULL. */
bool tls_accepts_ticket(struct tls *t, unsigned version, unsigned suite, const struct cert_chain *leaf);
/* The client's. */
void tls_offer_session(struct tls *t);
void tls_keep_session(struct tls *t); /* after the handshake */
void tls_keep_ticket(struct tls *t);  /* the library calls this when one of TLS 1.3 has come */
void tls_note_failed_handshake(struct tls *t);
void tls_forget_session(struct tls *t);
void tls_drop_sessions(struct tls_context *c);
