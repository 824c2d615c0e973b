/* P-256, P-384 and P-521 by Nettle's hogweed, and X25519 by libsodium, for mbedTLS. This
 * file only converts numbers and points between the libraries. mbedTLS computes the rest.
 *
 * Flow:    mbedTLS's _ALT options leave ECDH and ECDSA to this file (pki/mbedtls.sh). For
 *          mbedtls_ecp_mul there is no such option, so the linker redirects it (Makefile).
 * Secrets: scalars are converted in loops of fixed length, and both libraries are written to be
 *          constant in time. GMP drops the leading limb of a number if it is zero, which happens
 *          with a probability of 2^-64, or 2^-9 for a key of P-521. Verification handles only
 *          public values.
 * Errors:  mbedTLS's codes.
 */
#define MBEDTLS_ALLOW_PRIVATE_ACCESS /* the coordinates of a point */
#include <stdbool.h>
#include <string.h>

#include <mbedtls/build_info.h>
/* These options hide the prototypes of mbedTLS's own ECDSA, which pki/mbedtls.sh has kept. */
#undef MBEDTLS_ECDSA_SIGN_ALT
#undef MBEDTLS_ECDSA_VERIFY_ALT
#include <mbedtls/ecdh.h>
#include <mbedtls/ecdsa.h>
#include <mbedtls/ecp.h>
#include <nettle/dsa.h>
#include <nettle/ecc-curve.h>
#include <nettle/ecc.h>
#include <nettle/ecdsa.h>
#include <sodium.h>

/* ---- numbers and points between the two libraries ---- */

#define LIMB_BYTES (GMP_NUMB_BITS / 8)
#define P521_BYTES 72 /* in whole limbs; the longest number */

/* In these functions `n` is the size of a number in bytes, and a multiple of LIMB_BYTES. */
static void number_load(mpz_t z, const uint8_t *b, size_t n)
{
    const size_t count = n / LIMB_BYTES;
    mp_limb_t *limbs = mpz_limbs_write(z, (mp_size_t)count);

    for (size_t i = 0; i < count; i++) {
        mp_limb_t limb = 0;

        for (size_t k = 0; k < LIMB_BYTES; k++)
            limb = limb << 8 | b[n - (i + 1) * LIMB_BYTES + k];
        limbs[i] = limb;
    }
    mpz_limbs_finish(z, (mp_size_t)count);
}

static void number_store(uint8_t *b, size_t n, const mpz_t z)
{
    for (size_t i = 0; i < n; i++)
        b[n - 1 - i] =
            (uint8_t)(mpz_getlimbn(z, (mp_size_t)(i / LIMB_BYTES)) >> (i % LIMB_BYTES * 8));
}

static void number_wipe(mpz_t z, size_t n)
{
    explicit_bzero(mpz_limbs_write(z, (mp_size_t)(n / LIMB_BYTES)), n);
    mpz_limbs_finish(z, 0);
    mpz_clear(z);
}

/* mbedTLS's number as nettle's; one of more than `n` bytes is refused. The caller clears. */
static int number_in(mpz_t z, const mbedtls_mpi *m, size_t n)
{
    uint8_t b[P521_BYTES];
    int rc = mbedtls_mpi_write_binary(m, b, n);

    mpz_init2(z, n * 8);
    if (rc == 0 && mbedtls_mpi_cmp_int(m, 0) < 0)
        rc = MBEDTLS_ERR_MPI_BAD_INPUT_DATA;
    if (rc == 0)
        number_load(z, b, n);
    explicit_bzero(b, sizeof(b));
    return rc;
}

static int number_out(mbedtls_mpi *m, const mpz_t z, size_t n)
{
    uint8_t b[P521_BYTES];
    int rc;

    number_store(b, n, z);
    rc = mbedtls_mpi_read_binary(m, b, n);
    explicit_bzero(b, sizeof(b));
    return rc;
}

static size_t number_bytes(const struct ecc_curve *curve)
{
    return (size_t)ecc_size(curve) * LIMB_BYTES;
}

/* hogweed frees a scalar without wiping it. */
static void scalar_wipe(struct ecc_scalar *s)
{
    explicit_bzero(s->p, number_bytes(s->ecc));
    ecc_scalar_clear(s);
}

/* 1 to order - 1, or MBEDTLS_ERR_ECP_INVALID_KEY. The caller clears. */
static int scalar_in(struct ecc_scalar *s, const struct ecc_curve *curve, const mbedtls_mpi *m)
{
    mpz_t z;
    int rc = number_in(z, m, number_bytes(curve));

    ecc_scalar_init(s, curve);
    if (rc || !ecc_scalar_set(s, z))
        rc = MBEDTLS_ERR_ECP_INVALID_KEY;
    number_wipe(z, number_bytes(curve));
    return rc;
}

/* A point of the curve, not infinity, or MBEDTLS_ERR_ECP_INVALID_KEY. The caller clears. */
static int point_in(struct ecc_point *p, const struct ecc_curve *curve, const mbedtls_ecp_point *q)
{
    mpz_t x, y;
    const int bad_x = number_in(x, &q->X, number_bytes(curve)),
              bad_y = number_in(y, &q->Y, number_bytes(curve));
    bool is_valid;

    ecc_point_init(p, curve);
    is_valid = !bad_x && !bad_y && mbedtls_mpi_cmp_int(&q->Z, 1) == 0 && ecc_point_set(p, x, y);
    mpz_clear(x);
    mpz_clear(y);
    return is_valid ? 0 : MBEDTLS_ERR_ECP_INVALID_KEY;
}

/* Returns NULL for the curves of which pki accepts no keys. */
static const struct ecc_curve *curve_of(const mbedtls_ecp_group *grp)
{
    if (grp->id == MBEDTLS_ECP_DP_SECP256R1)
        return nettle_get_secp_256r1();
    if (grp->id == MBEDTLS_ECP_DP_SECP384R1)
        return nettle_get_secp_384r1();
    return grp->id == MBEDTLS_ECP_DP_SECP521R1 ? nettle_get_secp_521r1() : NULL;
}

/* ---- multiplication of a point ---- */

static int multiply_generator(const struct ecc_curve *curve, mbedtls_ecp_point *q,
                              const mbedtls_mpi *d)
{
    struct ecc_scalar s;
    struct ecc_point p;
    mpz_t x, y;
    int rc = scalar_in(&s, curve, d);

    if (rc == 0) {
        ecc_point_init(&p, curve);
        ecc_point_mul_g(&p, &s);
        mpz_init(x);
        mpz_init(y);
        ecc_point_get(&p, x, y);
        rc = number_out(&q->X, x, number_bytes(curve));
        rc = rc ? rc : number_out(&q->Y, y, number_bytes(curve));
        rc = rc ? rc : mbedtls_mpi_lset(&q->Z, 1);
        mpz_clear(x);
        mpz_clear(y);
        ecc_point_clear(&p);
    }
    scalar_wipe(&s);
    return rc;
}

/* RFC 7748. A point of small order, whose product is 0, is refused (6.1). */
static int multiply_x25519(mbedtls_ecp_group *grp, mbedtls_ecp_point *r, const mbedtls_mpi *m,
                           const mbedtls_ecp_point *p)
{
    uint8_t n[crypto_scalarmult_SCALARBYTES], u[crypto_scalarmult_BYTES],
        out[crypto_scalarmult_BYTES];
    int rc = mbedtls_ecp_check_privkey(grp, m);

    rc = rc ? rc : mbedtls_ecp_check_pubkey(grp, p);
    rc = rc ? rc : mbedtls_mpi_write_binary_le(m, n, sizeof(n));
    rc = rc ? rc : mbedtls_mpi_write_binary_le(&p->X, u, sizeof(u));
    if (rc == 0 &&
        (p == &grp->G ? crypto_scalarmult_base(out, n) : crypto_scalarmult(out, n, u)) != 0)
        rc = MBEDTLS_ERR_ECP_INVALID_KEY;
    rc = rc ? rc : mbedtls_ecp_point_read_binary(grp, r, out, sizeof(out));
    explicit_bzero(n, sizeof(n));
    explicit_bzero(out, sizeof(out));
    return rc;
}

__typeof__(mbedtls_ecp_mul) __real_mbedtls_ecp_mul, __wrap_mbedtls_ecp_mul;

int __wrap_mbedtls_ecp_mul(mbedtls_ecp_group *grp, mbedtls_ecp_point *r, const mbedtls_mpi *m,
                           const mbedtls_ecp_point *p,
                           int (*f_rng)(void *, unsigned char *, size_t), void *p_rng)
{
    if (grp->id == MBEDTLS_ECP_DP_CURVE25519)
        return multiply_x25519(grp, r, m, p);
    if (curve_of(grp) && p == &grp->G)
        return multiply_generator(curve_of(grp), r, m);
    return __real_mbedtls_ecp_mul(grp, r, m, p, f_rng, p_rng);
}

/* ---- ECDH ---- */

int mbedtls_ecdh_gen_public(mbedtls_ecp_group *grp, mbedtls_mpi *d, mbedtls_ecp_point *q,
                            int (*f_rng)(void *, unsigned char *, size_t), void *p_rng)
{
    int rc = mbedtls_ecp_gen_privkey(grp, d, f_rng, p_rng);

    return rc ? rc : mbedtls_ecp_mul(grp, q, d, &grp->G, f_rng, p_rng);
}

static int shared_by_ecp_mul(mbedtls_ecp_group *grp, mbedtls_mpi *z, const mbedtls_ecp_point *q,
                             const mbedtls_mpi *d, int (*f_rng)(void *, unsigned char *, size_t),
                             void *p_rng)
{
    mbedtls_ecp_point p;
    int rc;

    mbedtls_ecp_point_init(&p);
    rc = mbedtls_ecp_mul(grp, &p, d, q, f_rng, p_rng);
    if (rc == 0 && mbedtls_ecp_is_zero(&p))
        rc = MBEDTLS_ERR_ECP_BAD_INPUT_DATA;
    if (rc == 0)
        rc = mbedtls_mpi_copy(z, &p.X);
    mbedtls_ecp_point_free(&p);
    return rc;
}

int mbedtls_ecdh_compute_shared(mbedtls_ecp_group *grp, mbedtls_mpi *z, const mbedtls_ecp_point *q,
                                const mbedtls_mpi *d, int (*f_rng)(void *, unsigned char *, size_t),
                                void *p_rng)
{
    const struct ecc_curve *curve = curve_of(grp);
    struct ecc_scalar s;
    struct ecc_point p;
    mpz_t x;
    int rc, bad;

    if (!curve)
        return shared_by_ecp_mul(grp, z, q, d, f_rng, p_rng);
    rc = scalar_in(&s, curve, d);
    bad = point_in(&p, curve, q);
    if (rc == 0)
        rc = bad;
    if (rc == 0) {
        /* The order is prime and the point is on the curve: the product is never infinity. */
        ecc_point_mul(&p, &s, &p);
        mpz_init2(x, number_bytes(curve) * 8);
        ecc_point_get(&p, x, NULL);
        rc = number_out(z, x, number_bytes(curve));
        number_wipe(x, number_bytes(curve));
    }
    ecc_point_clear(&p);
    scalar_wipe(&s);
    return rc;
}

/* ---- ECDSA, SEC1 4.1 ---- */

struct draw {
    int (*f_rng)(void *, unsigned char *, size_t);
    void *p_rng;
    int rc; /* the first failure: what was made from it must not leave */
};

static void draw_bytes(void *arg, size_t n, uint8_t *to)
{
    struct draw *d = arg;

    if (d->rc == 0)
        d->rc = d->f_rng(d->p_rng, to, n);
    if (d->rc)
        memset(to, 1, n); /* any number but 0, which would be drawn again forever */
}

/* Nettle signs on every curve, because mbedTLS 3.6.7 has a side channel (CVE-2026-93835). */
int mbedtls_ecdsa_sign(mbedtls_ecp_group *grp, mbedtls_mpi *r, mbedtls_mpi *s, const mbedtls_mpi *d,
                       const unsigned char *hash, size_t n,
                       int (*f_rng)(void *, unsigned char *, size_t), void *p_rng)
{
    const struct ecc_curve *curve = curve_of(grp);
    struct draw draw = {.f_rng = f_rng, .p_rng = p_rng};
    struct dsa_signature sig;
    struct ecc_scalar key;
    int rc;

    if (!curve)
        return MBEDTLS_ERR_ECP_FEATURE_UNAVAILABLE;
    rc = scalar_in(&key, curve, d);
    if (rc == 0) {
        dsa_signature_init(&sig);
        ecdsa_sign(&key, &draw, draw_bytes, n, hash, &sig);
        rc = draw.rc;
        rc = rc ? rc : number_out(r, sig.r, number_bytes(curve));
        rc = rc ? rc : number_out(s, sig.s, number_bytes(curve));
        dsa_signature_clear(&sig);
    }
    scalar_wipe(&key);
    return rc;
}

static bool hogweed_accepts(const struct ecc_curve *curve, const uint8_t *hash, size_t n,
                            const mbedtls_ecp_point *q, const mbedtls_mpi *r, const mbedtls_mpi *s)
{
    struct dsa_signature sig;
    struct ecc_point p;
    int bad_q = point_in(&p, curve, q);
    int bad_r = number_in(sig.r, r, number_bytes(curve)),
        bad_s = number_in(sig.s, s, number_bytes(curve));
    bool accepts = !bad_q && !bad_r && !bad_s && ecdsa_verify(&p, n, hash, &sig);

    dsa_signature_clear(&sig);
    ecc_point_clear(&p);
    return accepts;
}

static bool is_below_order(const mbedtls_ecp_group *grp, const mbedtls_mpi *m)
{
    return mbedtls_mpi_cmp_int(m, 1) >= 0 && mbedtls_mpi_cmp_mpi(m, &grp->N) < 0;
}

/* mbedTLS decides whatever hogweed does not accept: hogweed 3.8 refuses a valid signature if its
 * verification adds a point to itself. */
int mbedtls_ecdsa_verify(mbedtls_ecp_group *grp, const unsigned char *hash, size_t n,
                         const mbedtls_ecp_point *q, const mbedtls_mpi *r, const mbedtls_mpi *s)
{
    if (curve_of(grp) && is_below_order(grp, r) && is_below_order(grp, s) &&
        hogweed_accepts(curve_of(grp), hash, n, q, r, s))
        return 0;
    return mbedtls_ecdsa_verify_restartable(grp, hash, n, q, r, s, NULL);
}
