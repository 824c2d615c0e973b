/* AES-GCM, ECDH and ECDSA as mbedTLS's callers see them, whoever computes them: pki/mbedtls/accel*.c, or mbedTLS itself
 * with ACCEL=0. Known answers, the ways of calling against each other, comparisons with
 * mbedTLS's own arithmetic, and the vectors that OpenSSL computes in vectors.py. */
#include <mbedtls/aes.h>
#include <mbedtls/chachapoly.h>
#include <mbedtls/ecdh.h>
#include <mbedtls/ecdsa.h>
#include <mbedtls/gcm.h>
#include <mbedtls/sha256.h>
#include <sodium.h>
#include <sys/random.h>

#include "mesh/base/arena.h"
#include "test/test.h"
#include "test/unit/fixtures/vectors.h"

static int draw(void *arg, unsigned char *to, size_t n)
{
    (void)arg;
    return getrandom(to, n, 0) == (ssize_t)n ? 0 : -1;
}

static int draw_nothing(void *arg, unsigned char *to, size_t n)
{
    (void)arg, (void)to, (void)n;
    return MBEDTLS_ERR_ECP_RANDOM_FAILED;
}

static struct str unhex(struct arena *a, struct str text)
{
    unsigned char *to = arena_alloc(a, text.n / 2 + 1);

    CHECK_INT(text.n % 2, 0);
    for (size_t i = 0; i < text.n / 2; i++) {
        char two[3] = {text.p[2 * i], text.p[2 * i + 1], 0};

        to[i] = (unsigned char)strtoul(two, NULL, 16);
    }
    return (struct str){(char *)to, text.n / 2};
}

static const unsigned char *bytes(struct str s)
{
    return (const unsigned char *)s.p;
}

/* A reproducible source of random bytes; `arg` points to its state. */
static int draw_seeded(void *arg, unsigned char *to, size_t n)
{
    uint64_t *x = arg;

    for (size_t i = 0; i < n; i++) {
        *x = *x * 6364136223846793005u + 1442695040888963407u;
        to[i] = (unsigned char)(*x >> 56);
    }
    return 0;
}

/* ---- AES-GCM ---- */

struct sealed {
    unsigned char text[1 << 15], tag[16];
};

static void seal(mbedtls_gcm_context *g, struct str iv, struct str aad, struct str text,
                 struct sealed *out)
{
    CHECK_INT(mbedtls_gcm_crypt_and_tag(g, MBEDTLS_GCM_ENCRYPT, text.n, bytes(iv), iv.n, bytes(aad),
                                        aad.n, bytes(text), out->text, 16, out->tag),
              0);
}

/* Test cases 2, 4, 10 and 16 of the GCM specification (McGrew and Viega, appendix B). */
TEST(aes_gcm_gives_the_specifications_answers)
{
    static const struct {
        const char *key, *iv, *aad, *text, *sealed, *tag;
    } rows[] = {
        {"00000000000000000000000000000000", "000000000000000000000000", "",
         "00000000000000000000000000000000", "0388dace60b6a392f328c2b971b2fe78",
         "ab6e47d42cec13bdf53a67b21257bddf"},
        {"feffe9928665731c6d6a8f9467308308", "cafebabefacedbaddecaf888",
         "feedfacedeadbeeffeedfacedeadbeefabaddad2",
         "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a721c3c0c95956809532fcf0e2449a6b525"
         "b16aedf5aa0de657ba637b39",
         "42831ec2217774244b7221b784d0d49ce3aa212f2c02a4e035c17e2329aca12e21d514b25466931c7d8f6a5aac84aa05"
         "1ba30b396a0aac973d58e091",
         "5bc94fbc3221a5db94fae95ae7121a47"},
        {"feffe9928665731c6d6a8f9467308308feffe9928665731c", "cafebabefacedbaddecaf888",
         "feedfacedeadbeeffeedfacedeadbeefabaddad2",
         "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a721c3c0c95956809532fcf0e2449a6b525"
         "b16aedf5aa0de657ba637b39",
         "3980ca0b3c00e841eb06fac4872a2757859e1ceaa6efd984628593b40ca1e19c7d773d00c144c525ac619d18c84a3f47"
         "18e2448b2fe324d9ccda2710",
         "2519498e80f1478f37ba55bd6d27618c"},
        {"feffe9928665731c6d6a8f9467308308feffe9928665731c6d6a8f9467308308", "cafebabefacedbaddecaf888",
         "feedfacedeadbeeffeedfacedeadbeefabaddad2",
         "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a721c3c0c95956809532fcf0e2449a6b525"
         "b16aedf5aa0de657ba637b39",
         "522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa8cb08e48590dbb3da7b08b1056828838"
         "c5f61e6393ba7a0abcc9f662",
         "76fc6ece0f4e1768cddf8853bb2d551b"},
    };
    struct sealed out;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(rows); i++) {
        struct str key = unhex(&a, str_from(rows[i].key));
        mbedtls_gcm_context g;

        mbedtls_gcm_init(&g);
        CHECK_INT(mbedtls_gcm_setkey(&g, MBEDTLS_CIPHER_ID_AES, bytes(key), (unsigned)key.n * 8), 0);
        seal(&g, unhex(&a, str_from(rows[i].iv)), unhex(&a, str_from(rows[i].aad)),
             unhex(&a, str_from(rows[i].text)), &out);
        assert_memory_equal(out.text, unhex(&a, str_from(rows[i].sealed)).p, strlen(rows[i].sealed) / 2);
        assert_memory_equal(out.tag, unhex(&a, str_from(rows[i].tag)).p, 16);
        mbedtls_gcm_free(&g);
    }
    arena_done(&a);
}

/* In pieces of any size, in place, and after the tables were given back: always the same. */
TEST(every_way_of_calling_aes_gcm_agrees)
{
    static unsigned char text[4500], pieces[sizeof(text) + 16], back[sizeof(text)];
    static const size_t sizes[] = {0, 1, 15, 16, 17, 31, 32, 33, 255, 1024, 1500, 4096, 4497};
    static const size_t steps[] = {1, 7, 16, 33, 1000};
    static struct sealed out;
    unsigned char key[32], iv[12], aad[13], tag[16];

    for (size_t i = 0; i < COUNT(sizes); i++) {
        for (size_t bits = 128; bits <= 256; bits += 64) {
            size_t n = sizes[i], at = 0, step = steps[(i + bits / 64) % COUNT(steps)], made;
            mbedtls_gcm_context g;

            draw(NULL, key, sizeof(key));
            draw(NULL, iv, sizeof(iv));
            draw(NULL, aad, sizeof(aad));
            draw(NULL, text, sizeof(text));
            mbedtls_gcm_init(&g);
            CHECK_INT(mbedtls_gcm_setkey(&g, MBEDTLS_CIPHER_ID_AES, key, (unsigned)bits), 0);
            seal(&g, (struct str){(char *)iv, 12}, (struct str){(char *)aad, 13},
                 (struct str){(char *)text, n}, &out);
            CHECK_INT(mbedtls_gcm_starts(&g, MBEDTLS_GCM_ENCRYPT, iv, 12), 0);
            CHECK_INT(mbedtls_gcm_update_ad(&g, aad, 13), 0);
            for (size_t from = 0; from < n; from += step) {
                size_t take = n - from < step ? n - from : step;

                CHECK_INT(mbedtls_gcm_update(&g, text + from, take, pieces + at,
                                             sizeof(pieces) - at, &made),
                          0);
                at += made;
            }
            CHECK_INT(mbedtls_gcm_finish(&g, pieces + at, sizeof(pieces) - at, &made, tag, 16), 0);
            CHECK_INT(at + made, n);
            assert_memory_equal(tag, out.tag, 16);
            if (n > 0)
                assert_memory_equal(pieces, out.text, n);
            CHECK_INT(mbedtls_gcm_auth_decrypt(&g, n, iv, 12, aad, 13, tag, 16, out.text, out.text), 0);
            if (n > 0)
                assert_memory_equal(out.text, text, n);
            tag[i] ^= 1;
            memset(back, 7, sizeof(back));
            CHECK_INT(mbedtls_gcm_auth_decrypt(&g, n, iv, 12, aad, 13, tag, 16, pieces, back),
                      MBEDTLS_ERR_GCM_AUTH_FAILED);
            for (size_t k = 0; k < n; k++)
                CHECK_INT(back[k], 0); /* nothing unauthenticated comes out */
            mbedtls_gcm_free(&g);
        }
    }
}

/* A record in place takes pki/mbedtls/gcm_vector.c, and one that is copied takes nettle. */
TEST(both_implementations_of_aes_gcm_agree_on_records)
{
    static unsigned char plain[16400], in_place[sizeof(plain)];
    static struct sealed copied;
    unsigned char key[16], iv[12], aad[13], tag[16];
    mbedtls_gcm_context keys[7];
    uint64_t seed = 1;

    for (size_t i = 0; i < COUNT(keys); i++) {
        draw_seeded(&seed, key, sizeof(key));
        mbedtls_gcm_init(&keys[i]);
        CHECK_INT(mbedtls_gcm_setkey(&keys[i], MBEDTLS_CIPHER_ID_AES, key, 128), 0);
    }
    for (size_t n = 1; n <= sizeof(plain); n += n < 1100 || n > 16370 ? 1 : 509) {
        mbedtls_gcm_context *g = &keys[(seed >> 40) % COUNT(keys)];
        size_t aad_bytes = n % 2 ? 5 : sizeof(aad);

        draw_seeded(&seed, plain, n);
        draw_seeded(&seed, iv, sizeof(iv));
        draw_seeded(&seed, aad, sizeof(aad));
        seal(g, (struct str){(char *)iv, sizeof(iv)}, (struct str){(char *)aad, aad_bytes},
             (struct str){(char *)plain, n}, &copied);
        memcpy(in_place, plain, n);
        CHECK_INT(mbedtls_gcm_crypt_and_tag(g, MBEDTLS_GCM_ENCRYPT, n, iv, sizeof(iv), aad,
                                            aad_bytes, in_place, in_place, sizeof(tag), tag),
                  0);
        assert_memory_equal(in_place, copied.text, n);
        assert_memory_equal(tag, copied.tag, sizeof(tag));
        CHECK_INT(mbedtls_gcm_auth_decrypt(g, n, iv, sizeof(iv), aad, aad_bytes, tag, sizeof(tag),
                                           in_place, in_place),
                  0);
        assert_memory_equal(in_place, plain, n);
        copied.text[n / 2] ^= 1;
        CHECK_INT(mbedtls_gcm_auth_decrypt(g, n, iv, sizeof(iv), aad, aad_bytes, tag, sizeof(tag),
                                           copied.text, copied.text),
                  MBEDTLS_ERR_GCM_AUTH_FAILED);
    }
    for (size_t i = 0; i < COUNT(keys); i++)
        mbedtls_gcm_free(&keys[i]);
}

TEST(aes_gcm_refuses_what_it_cannot_do)
{
    unsigned char key[32] = {0}, iv[12] = {0}, text[16] = {0}, tag[16];
    mbedtls_gcm_context g;

    mbedtls_gcm_init(&g);
    CHECK(mbedtls_gcm_setkey(&g, MBEDTLS_CIPHER_ID_AES, key, 64) != 0);
    CHECK(mbedtls_gcm_setkey(&g, MBEDTLS_CIPHER_ID_CAMELLIA, key, 64) != 0);
    CHECK_INT(mbedtls_gcm_setkey(&g, MBEDTLS_CIPHER_ID_AES, key, 128), 0);
    CHECK(mbedtls_gcm_crypt_and_tag(&g, MBEDTLS_GCM_ENCRYPT, 16, iv, 0, NULL, 0, text, text, 16, tag) != 0);
    CHECK(mbedtls_gcm_crypt_and_tag(&g, MBEDTLS_GCM_ENCRYPT, 16, iv, 12, NULL, 0, text, text, 3, tag) != 0);
    CHECK(mbedtls_gcm_crypt_and_tag(&g, MBEDTLS_GCM_ENCRYPT, 16, iv, 12, NULL, 0, text, text, 17, tag) != 0);
    mbedtls_gcm_free(&g);
}

static bool gcm_accepts(const struct str *v)
{
    static struct sealed out;
    struct str key = v[0], iv = v[1], aad = v[2], text = v[3], sealed = v[4], tag = v[5];
    mbedtls_gcm_context g;
    bool accepted;

    mbedtls_gcm_init(&g);
    CHECK_INT(mbedtls_gcm_setkey(&g, MBEDTLS_CIPHER_ID_AES, bytes(key), (unsigned)key.n * 8), 0);
    accepted = mbedtls_gcm_auth_decrypt(&g, sealed.n, bytes(iv), iv.n, bytes(aad), aad.n,
                                        bytes(tag), tag.n, bytes(sealed), out.text) == 0;
    if (accepted) {
        CHECK(memcmp(out.text, text.p, text.n) == 0);
        seal(&g, iv, aad, text, &out);
        CHECK(memcmp(out.text, sealed.p, sealed.n) == 0 && memcmp(out.tag, tag.p, tag.n) == 0);
    }
    mbedtls_gcm_free(&g);
    return accepted;
}

TEST(aes_gcm_agrees_with_openssl)
{
    run_vectors("pki/vectors.py gcm", gcm_accepts, 3000);
}

/* The contexts take turns, because all keys of a thread share one key schedule. */
TEST(aes_gcm_encrypts_as_the_counter_mode_of_mbedtls)
{
    static struct sealed out;
    unsigned char keys[6][32], text[100], want[sizeof(text)];
    mbedtls_gcm_context g[COUNT(keys)];
    uint64_t seed = 1;

    draw_seeded(&seed, (unsigned char *)keys, sizeof(keys));
    for (unsigned k = 0; k < COUNT(keys); k++) {
        mbedtls_gcm_init(&g[k]);
        CHECK_INT(mbedtls_gcm_setkey(&g[k], MBEDTLS_CIPHER_ID_AES, keys[k], 128 + k / 2 * 64), 0);
    }
    for (unsigned n = 1; n <= sizeof(text); n++) {
        unsigned char counter[16] = {[15] = 2}, block[16];
        unsigned k = n % COUNT(keys);
        mbedtls_aes_context aes;
        size_t offset = 0;

        draw_seeded(&seed, counter, 12);
        draw_seeded(&seed, text, n);
        seal(&g[k], (struct str){(char *)counter, 12}, STR(""), (struct str){(char *)text, n},
             &out);
        mbedtls_aes_init(&aes);
        CHECK_INT(mbedtls_aes_setkey_enc(&aes, keys[k], 128 + k / 2 * 64), 0);
        CHECK_INT(mbedtls_aes_crypt_ctr(&aes, n, &offset, counter, block, text, want), 0);
        mbedtls_aes_free(&aes);
        assert_memory_equal(out.text, want, n);
    }
    for (size_t k = 0; k < COUNT(keys); k++)
        mbedtls_gcm_free(&g[k]);
}

/* ---- ECDH ---- */

static const mbedtls_ecp_group_id curves[] = {MBEDTLS_ECP_DP_SECP256R1, MBEDTLS_ECP_DP_SECP384R1,
                                              MBEDTLS_ECP_DP_SECP521R1, MBEDTLS_ECP_DP_CURVE25519};

TEST(both_sides_of_ecdh_share_one_secret)
{
    for (size_t i = 0; i < COUNT(curves) * 20; i++) {
        mbedtls_ecp_group g;
        mbedtls_mpi d1, d2, z1, z2;
        mbedtls_ecp_point q1, q2;

        mbedtls_ecp_group_init(&g);
        mbedtls_mpi_init(&d1), mbedtls_mpi_init(&d2), mbedtls_mpi_init(&z1), mbedtls_mpi_init(&z2);
        mbedtls_ecp_point_init(&q1), mbedtls_ecp_point_init(&q2);
        CHECK_INT(mbedtls_ecp_group_load(&g, curves[i % COUNT(curves)]), 0);
        CHECK_INT(mbedtls_ecdh_gen_public(&g, &d1, &q1, draw, NULL), 0);
        CHECK_INT(mbedtls_ecdh_gen_public(&g, &d2, &q2, draw, NULL), 0);
        CHECK_INT(mbedtls_ecp_check_pubkey(&g, &q1), 0);
        CHECK_INT(mbedtls_ecdh_compute_shared(&g, &z1, &q2, &d1, draw, NULL), 0);
        CHECK_INT(mbedtls_ecdh_compute_shared(&g, &z2, &q1, &d2, draw, NULL), 0);
        CHECK_INT(mbedtls_mpi_cmp_mpi(&z1, &z2), 0);
        CHECK(mbedtls_mpi_bitlen(&z1) > 128);
        mbedtls_ecp_point_free(&q1), mbedtls_ecp_point_free(&q2);
        mbedtls_mpi_free(&d1), mbedtls_mpi_free(&d2), mbedtls_mpi_free(&z1), mbedtls_mpi_free(&z2);
        mbedtls_ecp_group_free(&g);
    }
}

/* mbedtls_ecp_mul_restartable is not replaced, so it is mbedTLS's own arithmetic. */
TEST(public_keys_and_secrets_agree_with_the_arithmetic_of_mbedtls)
{
    uint64_t seed = 1;

    for (size_t i = 0; i < 30 * COUNT(curves); i++) {
        mbedtls_ecp_group g;
        mbedtls_ecp_point q, want;
        mbedtls_mpi d, z;

        mbedtls_ecp_group_init(&g);
        mbedtls_mpi_init(&d), mbedtls_mpi_init(&z);
        mbedtls_ecp_point_init(&q), mbedtls_ecp_point_init(&want);
        CHECK_INT(mbedtls_ecp_group_load(&g, curves[i % COUNT(curves)]), 0);
        CHECK_INT(mbedtls_ecdh_gen_public(&g, &d, &q, draw_seeded, &seed), 0);
        CHECK_INT(mbedtls_ecp_mul_restartable(&g, &want, &d, &g.G, draw, NULL, NULL), 0);
        CHECK_INT(mbedtls_ecp_point_cmp(&q, &want), 0);
        CHECK_INT(mbedtls_ecp_gen_privkey(&g, &d, draw_seeded, &seed), 0);
        CHECK_INT(mbedtls_ecdh_compute_shared(&g, &z, &q, &d, draw, NULL), 0);
        CHECK_INT(mbedtls_ecp_mul_restartable(&g, &want, &d, &q, draw, NULL, NULL), 0);
        CHECK_INT(mbedtls_mpi_cmp_mpi(&z, &want.MBEDTLS_PRIVATE(X)), 0);
        mbedtls_ecp_point_free(&q), mbedtls_ecp_point_free(&want);
        mbedtls_mpi_free(&d), mbedtls_mpi_free(&z);
        mbedtls_ecp_group_free(&g);
    }
}

static void load_curve(mbedtls_ecp_group *g, struct str name)
{
    size_t i = str_eq(name, STR("P-256")) ? 0 : str_eq(name, STR("P-384")) ? 1 : 2;

    mbedtls_ecp_group_init(g);
    CHECK_INT(mbedtls_ecp_group_load(g, curves[i]), 0);
}

/* Reading a point does not check that it is on the curve: that is left to the code under test. */
static bool ecdh_accepts(const struct str *v)
{
    struct str private = v[1], peer = v[2], want = v[3];
    unsigned char got[66];
    mbedtls_ecp_group g;
    mbedtls_mpi d, z;
    mbedtls_ecp_point q;
    bool accepted;

    load_curve(&g, v[0]);
    mbedtls_mpi_init(&d), mbedtls_mpi_init(&z);
    mbedtls_ecp_point_init(&q);
    CHECK_INT(mbedtls_ecp_point_read_binary(&g, &q, bytes(peer), peer.n), 0);
    CHECK_INT(mbedtls_mpi_read_binary(&d, bytes(private), private.n), 0);
    accepted = mbedtls_ecdh_compute_shared(&g, &z, &q, &d, draw, NULL) == 0;
    if (accepted && want.n > 0) {
        CHECK_INT(mbedtls_mpi_write_binary(&z, got, want.n), 0);
        assert_memory_equal(got, want.p, want.n);
    }
    mbedtls_ecp_point_free(&q);
    mbedtls_mpi_free(&d), mbedtls_mpi_free(&z);
    mbedtls_ecp_group_free(&g);
    return accepted;
}

TEST(ecdh_agrees_with_openssl)
{
    run_vectors("pki/vectors.py ecdh", ecdh_accepts, 200);
}

/* A secret of all zeros is invalid: RFC 8446 7.4.2. */
static bool x25519_accepts(const struct str *v)
{
    struct str private = v[0], peer = v[1], want = v[2];
    unsigned char got[32], n[32];
    mbedtls_ecp_group g;
    mbedtls_mpi d, z;
    mbedtls_ecp_point q;
    bool accepted;

    mbedtls_ecp_group_init(&g);
    mbedtls_mpi_init(&d), mbedtls_mpi_init(&z);
    mbedtls_ecp_point_init(&q);
    memcpy(n, private.p, 32);
    n[0] &= 248, n[31] = (n[31] & 127) | 64; /* RFC 7748 5 */
    CHECK_INT(mbedtls_ecp_group_load(&g, MBEDTLS_ECP_DP_CURVE25519), 0);
    CHECK_INT(mbedtls_mpi_read_binary_le(&d, n, 32), 0);
    CHECK_INT(mbedtls_ecp_point_read_binary(&g, &q, bytes(peer), peer.n), 0);
    accepted = mbedtls_ecdh_compute_shared(&g, &z, &q, &d, draw, NULL) == 0;
    if (accepted && want.n > 0) {
        CHECK_INT(mbedtls_mpi_write_binary_le(&z, got, 32), 0);
        assert_memory_equal(got, want.p, 32);
    }
    mbedtls_ecp_point_free(&q);
    mbedtls_mpi_free(&d), mbedtls_mpi_free(&z);
    mbedtls_ecp_group_free(&g);
    return accepted;
}

TEST(x25519_agrees_with_openssl)
{
    run_vectors("pki/vectors.py x25519", x25519_accepts, 400);
}

/* ---- ECDSA ---- */

static bool ecdsa_accepts(const struct str *v)
{
    struct str key = v[1], hash = v[2];
    mbedtls_ecp_group g;
    mbedtls_ecp_point q;
    mbedtls_mpi r, s;
    bool accepted;

    load_curve(&g, v[0]);
    mbedtls_ecp_point_init(&q);
    mbedtls_mpi_init(&r), mbedtls_mpi_init(&s);
    CHECK_INT(mbedtls_ecp_point_read_binary(&g, &q, bytes(key), key.n), 0);
    CHECK_INT(mbedtls_mpi_read_binary(&r, bytes(v[3]), v[3].n), 0);
    CHECK_INT(mbedtls_mpi_read_binary(&s, bytes(v[4]), v[4].n), 0);
    accepted = mbedtls_ecdsa_verify(&g, bytes(hash), hash.n, &q, &r, &s) == 0;
    mbedtls_mpi_free(&r), mbedtls_mpi_free(&s);
    mbedtls_ecp_point_free(&q);
    mbedtls_ecp_group_free(&g);
    return accepted;
}

TEST(ecdsa_agrees_with_openssl)
{
    run_vectors("pki/vectors.py ecdsa", ecdsa_accepts, 700);
}

/* Signed by us, verified by us; not when a bit of hash, signature or key is another. */
TEST(a_signature_holds_for_its_hash_and_key_only)
{
    for (size_t i = 0; i < 3 * 20; i++) {
        mbedtls_ecp_group g;
        mbedtls_mpi d, r, s;
        mbedtls_ecp_point q, other;
        unsigned char hash[64];
        size_t n = i % 2 ? 32 : 64;

        draw(NULL, hash, sizeof(hash));
        mbedtls_ecp_group_init(&g);
        mbedtls_mpi_init(&d), mbedtls_mpi_init(&r), mbedtls_mpi_init(&s);
        mbedtls_ecp_point_init(&q), mbedtls_ecp_point_init(&other);
        CHECK_INT(mbedtls_ecp_group_load(&g, curves[i % 3]), 0);
        CHECK_INT(mbedtls_ecp_gen_keypair(&g, &d, &other, draw, NULL), 0);
        CHECK_INT(mbedtls_ecp_gen_keypair(&g, &d, &q, draw, NULL), 0);
        CHECK_INT(mbedtls_ecdsa_sign(&g, &r, &s, &d, hash, n, draw, NULL), 0);
        CHECK_INT(mbedtls_ecdsa_verify(&g, hash, n, &q, &r, &s), 0);
        CHECK(mbedtls_ecdsa_verify(&g, hash, n, &other, &r, &s) != 0);
        hash[0] ^= 1;
        CHECK(mbedtls_ecdsa_verify(&g, hash, n, &q, &r, &s) != 0);
        hash[0] ^= 1;
        CHECK_INT(mbedtls_mpi_add_int(&s, &s, 1), 0);
        CHECK(mbedtls_ecdsa_verify(&g, hash, n, &q, &r, &s) != 0);
        mbedtls_ecp_point_free(&q), mbedtls_ecp_point_free(&other);
        mbedtls_mpi_free(&d), mbedtls_mpi_free(&r), mbedtls_mpi_free(&s);
        mbedtls_ecp_group_free(&g);
    }
}

#ifdef MBEDTLS_ECDSA_SIGN_ALT
/* CVE-2026-93835. mbedTLS's own arithmetic cannot sign with a group that has nothing but its name. */
TEST(nettle_signs_on_every_curve)
{
    for (size_t i = 0; i < 3; i++) {
        mbedtls_ecp_group g, named;
        mbedtls_mpi d, r, s;
        mbedtls_ecp_point q;
        unsigned char hash[64] = {1};

        mbedtls_ecp_group_init(&g), mbedtls_ecp_group_init(&named);
        mbedtls_mpi_init(&d), mbedtls_mpi_init(&r), mbedtls_mpi_init(&s);
        mbedtls_ecp_point_init(&q);
        named.id = curves[i];
        CHECK_INT(mbedtls_ecp_group_load(&g, curves[i]), 0);
        CHECK_INT(mbedtls_ecp_gen_keypair(&g, &d, &q, draw, NULL), 0);
        CHECK_INT(mbedtls_ecdsa_sign(&named, &r, &s, &d, hash, sizeof(hash), draw, NULL), 0);
        CHECK_INT(mbedtls_ecdsa_verify(&g, hash, sizeof(hash), &q, &r, &s), 0);
        mbedtls_ecp_point_free(&q);
        mbedtls_mpi_free(&d), mbedtls_mpi_free(&r), mbedtls_mpi_free(&s);
        mbedtls_ecp_group_free(&g);
    }
}
#endif

TEST(nothing_is_signed_without_randomness_or_a_key)
{
    for (size_t i = 0; i < 3; i++) {
        mbedtls_ecp_group g;
        mbedtls_mpi d, r, s;
        unsigned char hash[32] = {1};

        mbedtls_ecp_group_init(&g);
        mbedtls_mpi_init(&d), mbedtls_mpi_init(&r), mbedtls_mpi_init(&s);
        CHECK_INT(mbedtls_ecp_group_load(&g, curves[i]), 0);
        CHECK_INT(mbedtls_ecdsa_sign(&g, &r, &s, &d, hash, 32, draw, NULL), MBEDTLS_ERR_ECP_INVALID_KEY);
        CHECK_INT(mbedtls_mpi_copy(&d, &g.N), 0);
        CHECK_INT(mbedtls_ecdsa_sign(&g, &r, &s, &d, hash, 32, draw, NULL), MBEDTLS_ERR_ECP_INVALID_KEY);
        CHECK_INT(mbedtls_mpi_lset(&d, 5), 0);
        CHECK(mbedtls_ecdsa_sign(&g, &r, &s, &d, hash, 32, draw_nothing, NULL) != 0);
        CHECK_INT(mbedtls_mpi_cmp_int(&s, 0), 0); /* and nothing came out */
        mbedtls_mpi_free(&d), mbedtls_mpi_free(&r), mbedtls_mpi_free(&s);
        mbedtls_ecp_group_free(&g);
    }
}

/* ---- ChaCha20-Poly1305 ---- */

/* A message in parts is always computed by mbedTLS itself. */
TEST(a_whole_message_of_chacha20_agrees_with_one_in_parts)
{
    static const unsigned char zeros[1 << 15];
    static struct sealed text, whole, parts;
    unsigned char key[32], nonce[12], aad[13];
    uint64_t seed = 1;

    CHECK(sodium_init() >= 0);
    for (size_t n = 0; n < 17000; n += 1 + n / 16) {
        unsigned char *const inputs[] = {nonce, aad, whole.tag, n ? parts.text + n - 1 : whole.tag + 15};
        const size_t aad_bytes = n % 2 ? 5 : sizeof(aad);
        mbedtls_chachapoly_context c;

        CHECK_INT(draw_seeded(&seed, key, sizeof(key)) | draw_seeded(&seed, nonce, sizeof(nonce)), 0);
        CHECK_INT(draw_seeded(&seed, aad, sizeof(aad)) | draw_seeded(&seed, text.text, n), 0);
        mbedtls_chachapoly_init(&c);
        CHECK_INT(mbedtls_chachapoly_setkey(&c, key), 0);
        CHECK_INT(mbedtls_chachapoly_starts(&c, nonce, MBEDTLS_CHACHAPOLY_ENCRYPT), 0);
        CHECK_INT(mbedtls_chachapoly_update_aad(&c, aad, aad_bytes), 0);
        CHECK_INT(mbedtls_chachapoly_update(&c, n, text.text, parts.text), 0);
        CHECK_INT(mbedtls_chachapoly_finish(&c, parts.tag), 0);
        memcpy(whole.text, text.text, n);
        CHECK_INT(mbedtls_chachapoly_encrypt_and_tag(&c, n, nonce, aad, aad_bytes, whole.text, whole.text, whole.tag), 0);
        CHECK(memcmp(whole.text, parts.text, n) == 0 && memcmp(whole.tag, parts.tag, sizeof(whole.tag)) == 0);
        CHECK_INT(mbedtls_chachapoly_auth_decrypt(&c, n, nonce, aad, aad_bytes, whole.tag, whole.text, whole.text), 0);
        CHECK(memcmp(whole.text, text.text, n) == 0);
        for (size_t i = 0; i < COUNT(inputs); i++) {
            *inputs[i] ^= 1;
            CHECK_INT(mbedtls_chachapoly_auth_decrypt(&c, n, nonce, aad, aad_bytes, whole.tag, parts.text, whole.text),
                      MBEDTLS_ERR_CHACHAPOLY_AUTH_FAILED);
            CHECK(memcmp(whole.text, zeros, n) == 0);
            *inputs[i] ^= 1;
        }
        mbedtls_chachapoly_free(&c);
    }
}

/* ---- RSA ---- */

TEST(powers_agree_with_repeated_multiplication)
{
    mbedtls_mpi a, e, n, power, want;
    mbedtls_mpi *const all[] = {&a, &e, &n, &power, &want};
    uint64_t seed = 1;

    for (size_t i = 0; i < COUNT(all); i++)
        mbedtls_mpi_init(all[i]);
    for (size_t bytes = 1; bytes <= 260; bytes += 7) {
        CHECK_INT(mbedtls_mpi_fill_random(&a, bytes % 2 ? 2 * bytes : bytes / 2, draw_seeded, &seed), 0);
        CHECK_INT(mbedtls_mpi_fill_random(&e, 1 + bytes % 20, draw_seeded, &seed), 0);
        CHECK_INT(mbedtls_mpi_fill_random(&n, bytes, draw_seeded, &seed), 0);
        CHECK_INT(mbedtls_mpi_set_bit(&n, 0, 1) | mbedtls_mpi_grow(&n, 40) | mbedtls_mpi_lset(&want, 1), 0);
        for (size_t bit = mbedtls_mpi_bitlen(&e); bit-- > 0;) {
            CHECK_INT(mbedtls_mpi_mul_mpi(&want, &want, &want), 0);
            CHECK_INT(mbedtls_mpi_get_bit(&e, bit) ? mbedtls_mpi_mul_mpi(&want, &want, &a) : 0, 0);
            CHECK_INT(mbedtls_mpi_mod_mpi(&want, &want, &n), 0);
        }
        CHECK_INT(mbedtls_mpi_exp_mod(&power, &a, &e, &n, NULL), 0);
        CHECK_INT(mbedtls_mpi_exp_mod(&a, &a, &e, &n, NULL), 0);
        CHECK_INT(mbedtls_mpi_cmp_mpi(&power, &want), 0);
        CHECK_INT(mbedtls_mpi_cmp_mpi(&a, &want), 0);
    }
    for (size_t i = 0; i < COUNT(all); i++)
        mbedtls_mpi_free(all[i]);
}

/* ---- SHA-256 ---- */

TEST(sha256_agrees_with_libsodium_at_every_length)
{
    unsigned char text[300], ours[32], theirs[32];
    uint64_t seed = 1;

    CHECK_INT(draw_seeded(&seed, text, sizeof(text)), 0);
    for (size_t n = 0; n <= sizeof(text); n++) {
        CHECK_INT(mbedtls_sha256(text, n, ours, 0), 0);
        CHECK_INT(crypto_hash_sha256(theirs, text, n), 0);
        CHECK_INT(memcmp(ours, theirs, sizeof(ours)), 0);
    }
}
