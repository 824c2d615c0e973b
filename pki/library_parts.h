/* All that pki asks of the library. pki/mbedtls and pki/openssl each implement it; the Makefile
 * compiles one of them. Everybody else wants the headers above this one.
 *
 * Ownership: what *_new and *_parse return has one owner until *_free, which accepts NULL.
 * Errors:    NULL or false. The callers have the sentences, so that both builds say the same.
 * Threads:   certificates and keys may be used by many; a verifier by one at a time.
 */
#pragma once

#include "mesh/base/secret.h"
#include "pki/cert_path.h"
#include "pki/x509.h"

struct library_key;
struct library_verifier;
struct x509_attribute;

/* ---- certificates ---- */

struct cert_chain {
    struct x509 *certs;
    size_t count;
    bool is_borrowed;   /* the library's objects and the DER are somebody else's */
    bool is_incomplete; /* a certificate of a peer cannot be read, and was left out */
};

/* Takes a certificate that x509_read has accepted, with any extensions. `der` outlives the result.
 * `previous` is the one before it in its chain, or NULL. */
struct library_cert *library_cert_new(struct str der, struct library_cert *previous);
void library_cert_free(struct library_cert *c);

/* Builds a path from the first certificate of `chain` to one of the roots, or with `order` from
 * just those certificates, of which the last is a root. It checks only signatures, path lengths and
 * name constraints. The flags become 0, CERT_NOT_TRUSTED, or CERT_OTHER with `err`. */
void library_find_path(const struct cert_chain *chain, const struct cert_trust *trust,
                       const struct cert_path *order, struct cert_path *out, struct err *err);

/* ---- what cert_path.c has for library_find_path ---- */

/* The tag numbers of GeneralName. */
enum name_form {
    FORM_OTHER = 0,
    FORM_MAIL = 1,
    FORM_DNS = 2,
    FORM_DIR = 4,
    FORM_URI = 6,
    FORM_IP = 7
};

/* Appends the certificate of the chain or the roots that has this object. False: none has. */
bool cert_path_append(struct cert_path *p, const struct cert_chain *chain,
                      const struct cert_trust *trust, const struct library_cert *native) MUST_USE;
/* Says that the constraints do not permit a name, and returns -1. */
int cert_path_refuse_name(int form, struct str name, struct err *err);
/* Whether an attribute of a leaf's subject is bound by constraints on DNS names. */
bool cert_path_is_host_name(const struct x509 *leaf, const struct x509_attribute *a,
                            enum cert_role role);
bool cert_path_is_host_character(char c);

/* ---- private keys ---- */

struct key {
    struct library_key *native;
    struct buf spki; /* with the point uncompressed */
    struct public_key public;
};

/* Appends it as PKCS #1 or SEC 1. The writer of mbedTLS would leave a copy in freed memory. */
bool key_write_pem(const struct key *k, struct secret *pem) MUST_USE;

/* PEM in the strict form with a NUL after it, or DER: PKCS #1, SEC 1 or PKCS #8. */
struct library_key *library_key_parse(struct str text, bool is_pem, struct str passphrase);
void library_key_free(struct library_key *k); /* wipes */
bool library_key_spki(const struct library_key *k, struct buf *out) MUST_USE;
/* By the private numbers, because the public key in a file may be another's. */
bool library_key_fits(const struct library_key *k, const struct x509 *x) MUST_USE;
/* Appends it as PKCS #1 or SEC 1, in DER. */
bool library_key_write(const struct library_key *k, struct secret *out) MUST_USE;
/* Appends a new key with the exponent 65537, as PKCS #1 in DER. */
bool library_key_generate_rsa(unsigned bits, struct secret *der) MUST_USE;
/* Appends a signature of ECDSA in DER, or of PKCS #1 v1.5. */
bool library_key_sign(const struct library_key *k, const uint8_t sha256[HASH_BYTES],
                      struct buf *out) MUST_USE;

/* ---- public keys ---- */

#define LIBRARY_POINT_BYTES 65u

/* Uncompresses the point of a key of P-256 (SEC 1, 2.3.4). */
bool library_point_expand(const struct public_key *k, uint8_t out[LIBRARY_POINT_BYTES]) MUST_USE;

struct library_verifier *library_verifier_new(const struct public_key *k);
void library_verifier_free(struct library_verifier *v);
/* The scheme is of the key's kind. A signature of ECDSA is in DER. */
bool library_verify(struct library_verifier *v, const struct signature_scheme *s, struct str text,
                    struct str signature) MUST_USE;

/* ---- passphrases and passwords ---- */

#define LIBRARY_BLOCK_BYTES 16u
#define LIBRARY_BCRYPT_MAX  61u /* with the NUL */

struct library_lock {
    struct str passphrase;
    uint8_t salt[LIBRARY_BLOCK_BYTES], iv[LIBRARY_BLOCK_BYTES];
    unsigned iterations;
};

/* Encrypts whole blocks in place by AES-256-CBC, with a key from PBKDF2-HMAC-SHA512. */
bool library_encrypt(const struct library_lock *l, uint8_t *blocks, size_t bytes) MUST_USE;

/* A hash of the form $2b$. */
bool library_bcrypt_hash(const char *password, int cost, const uint8_t salt[LIBRARY_BLOCK_BYTES],
                         char out[LIBRARY_BCRYPT_MAX]) MUST_USE;
bool library_bcrypt_verify(const char *password, struct str hash) MUST_USE;
