/* Private keys that a passphrase protects on the disk: PKCS #8 (RFC 5958) with PBES2,
 * PBKDF2-HMAC-SHA512 and AES-256-CBC, as `openssl pkcs8 -topk8 -v2 aes-256-cbc -v2prf
 * hmacWithSHA512` writes them. Any tool that knows these reads them.
 *
 * Ownership: texts are the caller's.
 * Errors:    ERR_DENIED: a passphrase is missing or wrong.
 * Limits:    KEY_LOCK_PEM_MAX bytes of PEM.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/secret.h"
#include "mesh/base/str.h"

struct key;

#define KEY_LOCK_PEM_MAX    16384u  /* RSA of 8192 bits */
#define KEY_LOCK_ITERATIONS 210000u /* OWASP's advice for SHA-512: a quarter of a second */

bool key_is_locked(struct str pem);
/* Any kind of key, plain or encrypted; `passphrase` may be empty. */
struct key *key_unlock(struct str pem, struct str passphrase, struct err *err) MUST_USE;
/* Append it without a passphrase, as PKCS #8 in DER. */
int key_pkcs8(const struct key *k, struct secret *der, struct err *err) MUST_USE;
/* Append it as PEM: encrypted, or plain if the passphrase is empty. */
int key_lock(const struct key *k, struct str passphrase, struct secret *pem,
             struct err *err) MUST_USE;
