/* X.509 certificates: parse, verify a chain and whom it names, check a request.
 *
 * Flow:      creds.c and proxy/wire/tls_verify.c verify peers here; cmd/server/hosts takes requests here (csr.c).
 * Ownership: cert_parse gives a chain with one owner until cert_free; it is immutable.
 *            cert_info is a value.
 * Errors:    for people, through struct err; they say which certificate and what is wrong.
 * Threads:   a chain may be read by many.
 * Limits:    CERT_BYTES_MAX of DER per certificate, CERT_CHAIN_MAX in a peer's chain,
 *            CERT_ROOTS_MAX roots, CERT_CSR_MAX bytes of request.
 * Units:     *_ms are wall milliseconds since 1970.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "pki/holder.h"
#include "pki/key.h"

struct arena;
struct cert_chain;
struct x509;

/* Limit (Certificates): Size of a certificate. If exceeded: It is refused. */
#define CERT_BYTES_MAX (16u << 10)
/* Limit (Certificates): Certificates in a chain that weft presents.
 * If exceeded: The chain is refused; leave out the root. */
#define CERT_CHAIN_MAX 6u /* the longest is the server's: see ca_sign_server() */
/* Limit (Certificates): Certificates in a bundle of trusted authorities.
 * If exceeded: The bundle is refused. */
#define CERT_ROOTS_MAX 512u /* a whole operating system's bundle */
#define CERT_OID_ACME  "\x2b\x06\x01\x05\x05\x07\x01\x1f" /* id-pe-acmeIdentifier, RFC 8737 */
/* Limit (Certificates): Size of a PEM file of certificates. If exceeded: It is refused. */
#define CERT_TEXT_MAX (1u << 20)
/* Limit (Certificates): Size of a certificate request. If exceeded: It is refused. */
#define CERT_CSR_MAX (16u << 10)
#define CERT_URI_MAX    2049 /* SPIFFE's 2048 and the NUL */
#define CERT_NAME_MAX   256
#define CERT_UNREADABLE "is malformed or uses an unsupported algorithm, such as Ed25519"
#define CERT_FORWARD_MAX (40u << 10)
#define CERT_SERIAL_MAX 41 /* 20 bytes in hex and the NUL */

/* What a leaf is used for: its extended key usage must allow it, if it has one. */
enum cert_role { CERT_CLIENT, CERT_SERVER, CERT_EITHER };

#define CERT_ANY_TIME INT64_MIN /* as wall_ms: leave time out; the caller asks for it later */

struct cert_info {
    char uri[CERT_URI_MAX];          /* the only URI name, or "" */
    size_t uri_count;                /* SPIFFE allows exactly one */
    char subject[CERT_NAME_MAX];     /* for people; cut if long */
    char serial[CERT_SERIAL_MAX];    /* lower-case hex */
    uint8_t fingerprint[HASH_BYTES]; /* SHA-256 of the DER */
    uint8_t pin[HASH_BYTES];         /* SHA-256 of the SPKI */
    struct holder_pins holder;
    int64_t not_before_ms;
    int64_t not_after_ms;
    bool is_ca;
};

/* One DER certificate, or PEM with one or more; text around PEM blocks is ignored. */
struct cert_chain *cert_parse(struct str pem_or_der, struct err *err);
/* The same for a chain that a person has put together. If it starts with an issuer of another of
 * its certificates, it is sorted, the leaf first. */
struct cert_chain *cert_parse_chain(struct str s, struct err *err);
/* The same for authorities, of which others may have more kinds than weft accepts (Ed25519, say): those are left out, and
 * their names listed in `unread`. It is an error only if none is left. */
struct cert_chain *cert_parse_roots(struct str pem_or_der, struct buf *unread, struct err *err);
/* The certificates of a peer, each in DER, as a handshake reads them: one after the first that cannot be read is left out.
 * NULL if the first cannot be read. */
struct cert_chain *cert_parse_peer(const struct str *ders, size_t count);
struct cert_chain *cert_free(struct cert_chain *c); /* NULL is fine; returns NULL */

size_t cert_count(const struct cert_chain *c);
const struct x509 *cert_at(const struct cert_chain *c, size_t i); /* NULL after the last; lives as long as the chain */
struct str cert_der(const struct cert_chain *c, size_t i);  /* lives as long as the chain */
void cert_pem(const struct cert_chain *c, struct buf *out); /* all of them */
void cert_digest(const struct cert_chain *c, uint8_t out[HASH_BYTES]); /* SHA-256 of them all, whatever the text looked like */
int cert_describe(const struct cert_chain *c, size_t i, struct cert_info *out, struct err *err);
void cert_format_subject(const struct cert_chain *c, struct buf *out); /* of the first, as in RFC 2253 */
/* The chain in what cert_forward has written with CERT_PART_CHAIN; empty if it is only the leaf. */
struct str cert_forwarded_chain(struct str forwarded);
/* Has the first of `c` every subject alternative name of the first of `other`? */
bool cert_has_names_of(const struct cert_chain *c, const struct cert_chain *other);
void cert_format_dns_names(const struct cert_chain *c, struct buf *out); /* of the first, with commas */
/* The server names for which a proxy may choose a certificate, in lower case and with commas: its
 * DNS names, or else its common names. Empty if it cannot be read. */
struct str cert_hosts(struct str pem, struct arena *a);
void cert_format_issuer(const struct cert_chain *c, struct buf *out); /* of the first, as in RFC 2253 */

/* The chain's first certificate leads over the others to one of the roots, every one of them is
 * valid at wall_ms, the leaf is no CA, fits the role and has exactly one URI name. *out, if not
 * NULL, tells what it is. Whether that name is the expected one is the caller's question. */
int cert_verify(const struct cert_chain *c, const struct cert_chain *roots, int64_t wall_ms,
                enum cert_role role, struct cert_info *out, struct err *err);
/* Is it valid at that time? For sessions that skipped cert_verify. */
int cert_check_time(const struct cert_info *info, int64_t wall_ms, struct err *err);

/* The certificate of `chain` whose public key has this pin, as roots of its own; NULL if none has.
 * A host that joins trusts nothing but the pin. The caller frees. */
struct cert_chain *cert_find_pin(const struct cert_chain *chain, const uint8_t pin[HASH_BYTES],
                                 struct err *err);

/* The public key of a request (PEM or DER), whose signature proves possession of the private one.
 * Nothing else in the request counts: names and extensions are the CA's to give. P-256 only. */
int cert_csr_key(struct str pem_or_der, struct key_pub *out, struct err *err);

/* The public key of the first certificate; fails if it is not P-256. */
int cert_public(const struct cert_chain *c, struct key_pub *out, struct err *err);

/* Is `k` the private key of the first certificate? */
bool cert_has_key(const struct cert_chain *c, const struct key *k);

/* Does a subject alternative name of the first certificate say `name`: a DNS name (RFC 6125: "*." stands for one label), a
 * URI or an IP address? */
bool cert_has_name(const struct cert_chain *c, struct str name);
/* Is the first certificate for this web server? Without subject alternative names, its common name counts. */
bool cert_is_for_host(const struct cert_chain *c, struct str host);
/* The rules for a leaf of the mesh: no CA, usage fits, exactly one URI name. */
int cert_check_leaf(const struct cert_chain *c, const struct cert_info *info, enum cert_role role, struct err *err);
int cert_describe_x509(const struct x509 *x, struct cert_info *out, struct err *err);
/* The element of x-forwarded-client-cert about a certificate: "Hash=...;Subject=...;URI=...", with these parts (enum cert_part). The hash
 * alone, if the rest takes more than CERT_FORWARD_MAX bytes. */
void cert_forward(const struct cert_chain *c, const uint8_t hash[HASH_BYTES], unsigned parts, struct buf *out);
