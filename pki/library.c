#include "pki/library.h"

#include <pthread.h>
#include <sys/auxv.h>

#include <mbedtls/build_info.h>
#include <psa/crypto.h>
#include <sodium.h>

static pthread_once_t once = PTHREAD_ONCE_INIT;
static bool is_ready;

/* This also runs the first AES operation, at which mbedTLS examines the processor without a lock.
 */
static void start(void)
{
    is_ready = sodium_init() >= 0 && psa_crypto_init() == PSA_SUCCESS;
}

bool pki_library_start(void)
{
    (void)pthread_once(&once, start); /* cannot fail */
    return is_ready;
}

bool pki_has_aes_instructions(void)
{
#if defined(__x86_64__)
    return __builtin_cpu_supports("aes") && __builtin_cpu_supports("pclmul");
#elif defined(__aarch64__)
    return (getauxval(AT_HWCAP) & HWCAP_AES) && (getauxval(AT_HWCAP) & HWCAP_PMULL);
#else
    return false;
#endif
}

const char *pki_library(void)
{
    return "mbedTLS " MBEDTLS_VERSION_STRING;
}
