/* TLS: one session over memory, plus what sessions share (contexts, tickets, resumption).
 *
 * Flow:      io.c feeds ciphertext and carries away what the session wants to send; nobody else sees
 *            the library (tls_library.h). A full handshake is CPU of milliseconds: because input is a flat range and output
 *            goes to a sink, a session may be moved to a helper thread for tls_handshake and back.
 * Ownership: tls_context and tls_tickets are refcounted (atomic). A session holds its context.
 * Threads:   a context (its RNG and session cache sit in it) and its sessions belong to one thread at a
 *            time, except that a session may do tls_handshake on a helper while its thread does not touch it:
 *            the context's RNG and cache must therefore be safe for that (mutexes inside).
 *            tls_tickets may be shared by the contexts of all threads.
 * Versions:  TLS 1.2 and 1.3; docs/explanations/agent-connections.md says which agents use.
 * Identity:  a mesh session proves exactly one SPIFFE URI (tls_peer_uri). A resumed session is checked anew:
 *            certificate still valid, identity still allowed.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

struct creds;
struct revoked;
struct tls;
struct tls_context;
struct tls_tickets;

enum tls_step { TLS_OK, TLS_AGAIN, TLS_EOF, TLS_FAILED }; /* TLS_AGAIN: needs more input */

enum tls_peer {
    TLS_PEER_NONE,     /* server: no client certificate asked */
    TLS_PEER_OPTIONAL, /* server: verified if sent */
    TLS_PEER_REQUIRED, /* verified against the creds' roots and must hold one SPIFFE URI of the mesh */
    TLS_PEER_PINNED,   /* client: the chain must end in a root whose SPKI SHA-256 is options.pin, and the leaf
                          must be the server's (spiffe://TD/weft/server); nothing else is trusted */
    TLS_PEER_CLIENT,   /* server: chain to the creds' roots, a name of tls_expect if any are given; no SPIFFE */
    TLS_PEER_CLIENT_OPTIONAL, /* the same, if the client sends one */
    TLS_PEER_WEB,      /* client: chain to the creds' roots; the name is that of tls_expect, or the sni; no SPIFFE */
    TLS_PEER_ANY,      /* client: whoever answers (insecureSkipVerify) */
};

/* Roots besides those of the mesh itself. */
struct tls_authority {
    struct str certificates; /* PEM */
    struct str domains;      /* trust domains that they speak for, space-separated; empty: our own and its aliases */
};

struct tls_options {
    enum tls_peer peer;
    const char *const *alpn; /* NULL-ended, most wanted first; NULL for none. Must outlive the context */
    unsigned min_version, max_version; /* 12 or 13; 0 is 12 and 12 in the mesh default */
    uint8_t pin[32];                   /* TLS_PEER_PINNED */
    struct str ciphers; /* of TLS 1.2, OpenSSL's names, space-separated; unknown ones are left out; empty: ours */
    struct str curves;  /* of the key exchange, space-separated: X25519MLKEM768 P-256 P-384 P-521 X25519; others are left out; empty:
                           ours. Where the other side may show a certificate in TLS 1.2, the rest stays behind them, because the list
                           bounds its key too. X25519MLKEM768 alone means TLS 1.3 alone, and is an error if the library lacks it */
    uint64_t hidden;       /* certificates that are not used, as from creds_hidden() */
    int64_t clock_stop_ms; /* after this moment, peers are verified as of it; 0: never */
    /* For sessions of the mesh: */
    struct str aliases; /* other names of our trust domain, space-separated */
    const struct tls_authority *authorities;
    size_t authority_count;
    bool is_short_lived; /* client: use TLS 1.2 with a server that resumes only that */
    struct revoked *revoked; /* keys that no peer may have; NULL: any. The context takes a reference */
};

bool tls_has_hybrid_group(void); /* does the library have X25519MLKEM768? */
bool tls_resumes_mutual_13(void); /* can it resume TLS 1.3 with a client certificate? */

/* The host's policy, openssl.cnf. A daemon calls tls_start once, before any use of cryptography. That
 * fails unless the policy allows mutual TLS of `min_version` or later. mbedTLS has no policy, and ignores it. */
int tls_start(unsigned min_version, struct err *err) MUST_USE;
unsigned tls_lowest_version(void); /* that the policy allows: 12 or 13 */

/* Ticket keys of one server identity, rotated by age (hours); a ticket is refused under another name. */
struct tls_tickets *tls_tickets_new(void);
struct tls_tickets *tls_tickets_ref(struct tls_tickets *t);
struct tls_tickets *tls_tickets_unref(struct tls_tickets *t);
/* The keys as words, secret ones, for the process that goes on with them. What cannot be read is left out. */
void tls_tickets_save(struct tls_tickets *t, struct buf *out);
struct tls_tickets *tls_tickets_load(struct str text);

struct tls_context *tls_server_context(struct creds *creds, struct tls_tickets *tickets /* may be NULL */,
                                       const struct tls_options *options, struct err *err) MUST_USE;
struct tls_context *tls_client_context(struct creds *creds, const struct tls_options *options,
                                       struct err *err) MUST_USE;
struct tls_context *tls_context_ref(struct tls_context *c);
struct tls_context *tls_context_unref(struct tls_context *c);

/* A session. Client: `sni` may be empty; `session_key` names the resumption slot (own SVID and generation,
 * expected peers, endpoint, SNI, ALPN, settings), empty for no resumption.
 * Server: both are empty. */
struct tls *tls_new(struct tls_context *c, struct str sni, struct str session_key, struct err *err) MUST_USE;
void tls_destroy(struct tls *t); /* NULL is fine */

/* Accepted peers, a space-separated list of SPIFFE URIs; each may end in '*'. Empty: any of the trust domain.
 * For TLS_PEER_WEB: names of which the certificate must have one, a DNS name, an IP address or a URI; "*" is any.
 * Copied. Checked at the end of the handshake, resumed or not; a mismatch is TLS_FAILED. */
void tls_expect(struct tls *t, struct str uris);

/* A peer that shows a certificate must show one of these, "hash:HEX" for the SHA-256 of its DER, "spki:HEX" for that of its
 * public key; space-separated, lower case; empty: any. Copied, and checked as tls_expect is. */
void tls_expect_pins(struct tls *t, struct str pins);

/* Keep what x-forwarded-client-cert says about the peer, for tls_take_peer, with these parts (enum cert_part). */
void tls_tell(struct tls *t, unsigned parts);
void tls_show(struct tls *t); /* the same with all parts, for tls_take_shown */

/* Where input comes from and output goes. `in` is consumed from the front by every call below. */
struct tls_input {
    const uint8_t *p;
    size_t n;
};
typedef void tls_sink_fn(void *arg, const void *bytes, size_t n);
void tls_set_sink(struct tls *t, tls_sink_fn *sink, void *arg);

enum tls_step tls_handshake(struct tls *t, struct tls_input *in); /* TLS_OK once established */
/* Up to `max` plain bytes; *n is 0 unless TLS_OK. TLS_EOF after close_notify; a bare end of the transport is
 * told by tls_transport_eof and then gives TLS_FAILED (truncation) unless close_notify was seen. */
enum tls_step tls_read(struct tls *t, struct tls_input *in, void *out, size_t max, size_t *n);
void tls_transport_eof(struct tls *t); /* the peer's FIN came: no input after what is at hand */
/* The peer is in the middle of a handshake message, such as a ticket. Do not call tls_write or tls_close before
 * tls_handshake or tls_read has taken the rest. */
bool tls_write_needs_input(const struct tls *t);
/* All of `plain` becomes records in the sink; never partial. */
enum tls_step tls_write(struct tls *t, const void *plain, size_t n);
size_t tls_record_bytes(const struct tls *t); /* the most plain bytes in one record */
void tls_close(struct tls *t);         /* close_notify into the sink; reading goes on */
/* TLS 1.2 cannot update its keys, and fails at their limit: start no new request or stream on this
 * session. NULL is fine. */
bool tls_is_near_key_limit(const struct tls *t);
bool tls_is_established(const struct tls *t);
/* The rest of the handshake needs no public-key operation. */
bool tls_awaits_finished(const struct tls *t);
bool tls_was_greeted(const struct tls *t); /* client: the server's first bytes were no TLS */
bool tls_offered_too_little(const struct tls *t); /* client: only TLS 1.2, which the server has refused */
bool tls_requires_certificate(const struct tls *t); /* of its peer */
/* The record of a fatal unrecognized_name (RFC 6066, section 3), in answer to a ClientHello. */
#define TLS_UNRECOGNIZED_NAME "\x15\x03\x03\x00\x02\x02\x70"
bool tls_refuses_name(struct str first_bytes);  /* are they that record? */
bool tls_is_name_refused(const struct tls *t); /* client: the server has answered with it */
/* Client: the alert about our certificate that came before any data, or 0. TLS 1.3 sends it after
 * our side of the handshake is over. */
uint8_t tls_refusal(const struct tls *t);
bool tls_read_pending(const struct tls *t); /* tls_read has data, the end or a failure to give */

struct str tls_peer_uri(const struct tls *t);         /* empty if the peer showed none */
struct str tls_peer_fingerprint(const struct tls *t); /* hex SHA-256 of its leaf */
/* An element of x-forwarded-client-cert, ours to name included ("By=...;Hash=..."); empty if no certificate came, or nothing
 * was to be told. Given away at the first call: the caller frees it by str_free. */
struct str tls_take_peer(struct tls *t);
struct str tls_take_shown(struct tls *t);
int64_t tls_peer_not_before_ms(const struct tls *t);
int64_t tls_peer_not_after_ms(const struct tls *t);
/* Was the peer's key revoked since the handshake (options.revoked)? Then tls_failure says so. */
bool tls_peer_is_revoked(struct tls *t);
struct str tls_alpn(const struct tls *t);             /* chosen protocol or empty */
struct str tls_sni(const struct tls *t);              /* server: what the client asked for */
struct tls_context *tls_context_of(const struct tls *t);
bool tls_is_resumed(const struct tls *t);
const char *tls_version(const struct tls *t);         /* "TLSv1.2" */
const char *tls_cipher(const struct tls *t);
/* The group of the key exchange, as a number below TLS_GROUP_KINDS. A resumed session of TLS 1.2 has "none". */
#define TLS_GROUP_KINDS 6
size_t tls_group(const struct tls *t);
const char *tls_group_name(size_t group);
/* A result of tls_cipher, or NULL, with Envoy's name and IANA's number, which is 0xffff if unknown. */
struct tls_suite {
    struct str name;
    uint16_t id;
};
struct tls_suite tls_suite_find(const char *cipher);
/* Why it failed, for logs and UPSTREAM_TRANSPORT_FAILURE_REASON: one sentence. */
struct str tls_failure(const struct tls *t);
enum err_cause tls_failure_cause(const struct tls *t); /* CAUSE_CERTIFICATE_TIME or none */
/* The same two for an alert of the peer. The text is static. */
const char *tls_alert_text(unsigned alert);
enum err_cause tls_alert_cause(unsigned alert);
