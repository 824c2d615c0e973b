/* For pki and proxy/wire/tls_*.c: mbedTLS's codes as errors for people, and every difference between
 * mbedTLS 3.6 and 4 but those of proxy/wire/tls_protocol.c. */
#pragma once

#include <string.h>

#include <mbedtls/build_info.h>
#include <mbedtls/error.h>
#include <mbedtls/pk.h>
#include <mbedtls/psa_util.h>

#include "mesh/base/err.h"
#include "pki/key.h"

#if MBEDTLS_VERSION_MAJOR < 4

/* The last arguments of a function that needs random numbers. */
#define MBED_AND_RANDOM           , key_random, NULL
#define MBED_TICKET_CIPHER        key_random, NULL, MBEDTLS_CIPHER_AES_256_GCM
#define MBED_SIGNATURE_KIND(x)    (x)->MBEDTLS_PRIVATE(sig_pk), (x)->MBEDTLS_PRIVATE(sig_opts)
#define MBED_CONFIGURE_RANDOM(c)  mbedtls_ssl_conf_rng(c, key_random, NULL)
#define MBED_IS_RSA(pk)           mbedtls_pk_can_do(pk, MBEDTLS_PK_RSA)

static inline bool mbed_is_pair(const mbedtls_pk_context *public, const mbedtls_pk_context *private)
{
    return mbedtls_pk_check_pair(public, private, key_random, NULL) == 0;
}

#else

#include <mbedtls/private/ecp.h> /* a profile of X.509 still names curves by these numbers */

#if !defined(MBEDTLS_THREADING_C) && !defined(WEFT_PSA_LOCK)
#error "weft needs mbedTLS with MBEDTLS_THREADING_C"
#endif

#define MBED_AND_RANDOM
#define MBED_TICKET_CIPHER        PSA_ALG_GCM, PSA_KEY_TYPE_AES, 256
#define MBED_SIGNATURE_KIND(x)    (x)->MBEDTLS_PRIVATE(sig_pk)
#define MBED_CONFIGURE_RANDOM(c)  (void)(c)
#define MBED_IS_RSA(pk)           PSA_KEY_TYPE_IS_RSA(mbedtls_pk_get_key_type(pk))

/* Only a private header declares it. */
int mbedtls_pk_parse_subpubkey(unsigned char **p, const unsigned char *end, mbedtls_pk_context *pk);

/* mbedtls_pk_check_pair of 4.1.0 refuses every RSA key that was parsed. */
static inline bool mbed_is_pair(const mbedtls_pk_context *public, const mbedtls_pk_context *private)
{
    unsigned char a[2048] = {0}, b[sizeof(a)] = {0};

    return mbedtls_pk_write_pubkey_der(public, a, sizeof(a)) > 0 &&
           mbedtls_pk_write_pubkey_der(private, b, sizeof(b)) > 0 && memcmp(a, b, sizeof(a)) == 0;
}

#endif

/* "what: mbedTLS's sentence". Returns -1. */
static inline int mbed_err(struct err *err, enum err_code code, int rc, const char *what)
{
    char text[160];

    mbedtls_strerror(rc, text, sizeof(text));
    return err_set(err, code, "%s: %s", what, text);
}
