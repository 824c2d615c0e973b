#include "pki/library.h"

#include <pthread.h>

#include <mbedtls/build_info.h>
#include <psa/crypto.h>

static pthread_once_t once = PTHREAD_ONCE_INIT;
static bool is_ready;

/* This also runs the first AES operation, at which mbedTLS examines the processor without a lock.
 */
static void start(void)
{
    is_ready = psa_crypto_init() == PSA_SUCCESS;
}

bool pki_library_start(void)
{
    (void)pthread_once(&once, start); /* cannot fail */
    return is_ready;
}

const char *pki_library(void)
{
    return "mbedTLS " MBEDTLS_VERSION_STRING;
}
