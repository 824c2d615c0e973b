/* The modular exponentiation of RSA for mbedTLS, by GMP. The linker redirects the call (Makefile).
 *
 * Secrets: mpn_sec_powm is GMP's function for secret operands; its time depends only on their
 *          sizes. Blinding and the check of the result remain mbedTLS's.
 * Errors:  mbedTLS's codes.
 */
#define MBEDTLS_ALLOW_PRIVATE_ACCESS /* the limbs of a number */
#include <stdlib.h>
#include <string.h>

#include <gmp.h>
#include <mbedtls/bignum.h>

_Static_assert(sizeof(mbedtls_mpi_uint) == sizeof(mp_limb_t), "numbers are passed as they are");

__typeof__(mbedtls_mpi_exp_mod) __real_mbedtls_mpi_exp_mod, __wrap_mbedtls_mpi_exp_mod;

/* x = a ^ e mod n */
int __wrap_mbedtls_mpi_exp_mod(mbedtls_mpi *x, const mbedtls_mpi *a, const mbedtls_mpi *e,
                               const mbedtls_mpi *n, mbedtls_mpi *rr)
{
    size_t limbs = (mbedtls_mpi_size(n) + sizeof(mp_limb_t) - 1) / sizeof(mp_limb_t), room;
    /* Only a public exponent fits into one limb, so its length may show in the time. */
    mp_bitcnt_t bits = e->n == 1 ? mbedtls_mpi_bitlen(e) : (mp_bitcnt_t)e->n * GMP_NUMB_BITS;
    mp_limb_t *result;
    int rc;

    if (mbedtls_mpi_cmp_int(a, 0) <= 0 || mbedtls_mpi_cmp_int(e, 0) <= 0 ||
        mbedtls_mpi_cmp_int(n, 1) <= 0 || mbedtls_mpi_get_bit(n, 0) == 0 ||
        mbedtls_mpi_bitlen(n) > MBEDTLS_MPI_MAX_BITS ||
        mbedtls_mpi_bitlen(e) > MBEDTLS_MPI_MAX_BITS)
        return __real_mbedtls_mpi_exp_mod(x, a, e, n, rr);
    room = limbs + (size_t)mpn_sec_powm_itch(a->n, bits, (mp_size_t)limbs);
    result = calloc(room, sizeof(*result));
    if (!result)
        return MBEDTLS_ERR_MPI_ALLOC_FAILED;
    mpn_sec_powm(result, (const mp_limb_t *)a->p, a->n, (const mp_limb_t *)e->p, bits,
                 (const mp_limb_t *)n->p, (mp_size_t)limbs, result + limbs);
    rc = mbedtls_mpi_lset(x, 0); /* it may be one of the others */
    rc = rc ? rc : mbedtls_mpi_grow(x, limbs);
    if (rc == 0)
        memcpy(x->p, result, limbs * sizeof(*result));
    explicit_bzero(result, room * sizeof(*result));
    free(result);
    return rc;
}
