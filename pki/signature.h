/* Signatures by a key that the caller names, for scripts. Tokens are verified by jwk.h.
 *
 * Formats: a key is a SubjectPublicKeyInfo in DER. A signature is that of RSA with PKCS #1 v1.5, or
 *          that of ECDSA in DER.
 * Threads: pure.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

bool signature_key_is_valid(struct str key);
/* `hash` is "sha1", "sha224", "sha256", "sha384" or "sha512", in any case. */
int signature_verify(struct str hash, struct str key, struct str signature, struct str text,
                     struct err *err);
