/* Tokens and key sets: the vectors that OpenSSL signs in vectors.py, and malformed input. */
#include "mesh/base/text.h"
#include "pki/jwk.h"
#include "pki/jwt.h"
#include "pki/key.h"
#include "test/test.h"
#include "test/unit/fixtures/vectors.h"

static bool is_good(struct jwk_set *s, struct str token)
{
    struct arena a;
    struct jwt t;
    bool good;

    arena_init(&a);
    good =
        jwt_read(token, &a, &t) && jwk_set_verify(s, t.alg, t.kid, t.text, t.signature) == JWK_GOOD;
    arena_done(&a);
    return good;
}

static bool jws_accepts(const struct str *v)
{
    struct err err;
    struct jwk_set *s = jwk_set_new(v[0], &err);
    bool accepted;

    CHECK(s);
    accepted = is_good(s, v[1]);
    jwk_set_free(s);
    return accepted;
}

/* The set includes r, s and RSA signatures that begin with a zero byte, with and without it. */
TEST(only_valid_signatures_by_a_fitting_key_are_accepted)
{
    run_vectors("pki/vectors.py jws", jws_accepts, 2000);
}

/* RFC 8037, A.4 */
#define ED25519_KEY                                                                                \
    "{\"kty\":\"OKP\",\"crv\":\"Ed25519\",\"x\":\"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo\"}"
#define ED25519_TOKEN "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc."
#define ED25519_SIGNATURE                                                                          \
    "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg"

TEST(edwards_curves_are_known)
{
    struct err err;
    struct jwk_set *s = jwk_set_new(STR(ED25519_KEY), &err);

    CHECK_INT(jwk_set_count(s), 1);
    CHECK(is_good(s, STR(ED25519_TOKEN ED25519_SIGNATURE)));
    CHECK(!is_good(s, STR(ED25519_TOKEN "A" ED25519_SIGNATURE)));
    CHECK(!is_good(
        s, STR("eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmcu." ED25519_SIGNATURE)));
    jwk_set_free(s);
}

TEST(malformed_tokens_are_refused)
{
    static const char *const wrong[] = {
        "",
        ".",
        "..",
        "a.b",
        "e30.e30.e30.e30",
        "e30.e30.AA",                                      /* no algorithm */
        "eyJhbGciOjF9.e30.AA",                             /* it is a number */
        "eyJhbGciOiJFUzI1NiIsImFsZyI6Im5vbmUifQ.e30.AA",   /* it is repeated */
        "eyJhbGciOiJFUzI1NiIsImNyaXQiOlsiYjY0Il19.e30.AA", /* crit */
        "eyJhbGciOiJFUzI1NiJ9.e30.A",
        "eyJhbGciOiJFUzI1NiJ9=.e30.AA",
        "eyJhbGciOiJFUzI1NiJ9.e30==.AA",
        "eyJhbGciOiJFUzI1NiJ9.e30.AA=",
        "eyJhbGciOiJFUzI1NiJ9.e30.====",
    };
    struct arena a;
    struct jwt t;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(wrong); i++) {
        if (jwt_read(str_from(wrong[i]), &a, &t))
            fail_msg("%s", wrong[i]);
    }
    CHECK(jwt_read(STR("eyJhbGciOiJFUzI1NiJ9.e30.AA"), &a, &t) && t.claims && t.claims->count == 0);
    CHECK_STR(t.alg, "ES256");
    arena_done(&a);
}

TEST(malformed_key_sets_are_refused)
{
    static const char *const wrong[] = {"", "1", "[]", "{}", "{\"keys\":{}}", "{\"keys\":[]"};
    static const char *const empty[] = {
        "{\"keys\":[]}",
        "{\"keys\":[1,{}]}",
        "{\"kty\":\"RSA\",\"n\":\"AQAB\",\"e\":\"AQAB\"}",
        "{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"AA\",\"y\":\"AA\"}",
        "{\"kty\":\"OKP\",\"crv\":\"X25519\",\"x\":\"AA\"}",
    };
    struct err err;

    for (size_t i = 0; i < COUNT(wrong); i++)
        CHECK(!jwk_set_new(str_from(wrong[i]), &err));
    for (size_t i = 0; i < COUNT(empty); i++) {
        struct jwk_set *s = jwk_set_new(str_from(empty[i]), &err);

        CHECK(s && jwk_set_count(s) == 0);
        jwk_set_free(s);
    }
}

static enum jwk_verdict verify_without_kid(struct jwk_set *set, struct key *key, struct str text)
{
    uint8_t signature[KEY_SIGNATURE_BYTES];
    struct err err;

    CHECK_INT(key_sign(key, STR("text"), signature, &err), 0);
    return jwk_set_verify(set, STR("ES256"), STR_NONE, text,
                          (struct str){(const char *)signature, sizeof(signature)});
}

TEST(forged_tokens_without_kid_do_not_have_every_key_tried)
{
    struct key *keys[25];
    struct jwk_set *set;
    struct key_pub pub;
    struct err err;
    struct buf b;

    buf_init(&b, 8192);
    for (size_t i = 0; i < COUNT(keys); i++) {
        keys[i] = key_new();
        key_public(keys[i], &pub);
        buf_adds(&b, i == 0 ? "{\"keys\":[" : ",");
        buf_adds(&b, "{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"");
        base64url_encode(&b, pub.der + KEY_PUB_BYTES - 64, 32);
        buf_adds(&b, "\",\"y\":\"");
        base64url_encode(&b, pub.der + KEY_PUB_BYTES - 32, 32);
        buf_adds(&b, "\"}");
    }
    buf_adds(&b, "]}");
    set = jwk_set_new(buf_str(&b), &err);
    for (size_t i = 20; i < COUNT(keys); i++)
        CHECK_INT(verify_without_kid(set, keys[i], STR("text")), JWK_GOOD);
    for (size_t spent = 0; spent < JWK_SPARE_TRIES; spent += COUNT(keys) - JWK_TRIES)
        CHECK_INT(verify_without_kid(set, keys[0], STR("forged")), JWK_BAD);
    CHECK_INT(verify_without_kid(set, keys[0], STR("forged")), JWK_TOO_MANY);
    CHECK_INT(verify_without_kid(set, keys[22], STR("text")), JWK_GOOD);
    CHECK_INT(verify_without_kid(set, keys[10], STR("text")), JWK_TOO_MANY);
    jwk_set_advance(set, (int64_t)COUNT(keys) * JWK_SPARE_MS);
    CHECK_INT(verify_without_kid(set, keys[10], STR("text")), JWK_GOOD);
    for (size_t i = 0; i < COUNT(keys); i++)
        key_free(keys[i]);
    jwk_set_free(set);
    buf_done(&b);
}

TEST(signatures_of_our_keys_are_good)
{
    struct key *key = key_new();
    uint8_t signature[KEY_SIGNATURE_BYTES];
    unsigned number = 0;
    struct jwk_set *set;
    struct key_pub pub;
    struct err err;
    struct buf b;

    key_public(key, &pub);
    buf_init(&b, 1024);
    buf_adds(&b, "{\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"");
    base64url_encode(&b, pub.der + KEY_PUB_BYTES - 64, 32);
    buf_adds(&b, "\",\"y\":\"");
    base64url_encode(&b, pub.der + KEY_PUB_BYTES - 32, 32);
    buf_adds(&b, "\"}");
    set = jwk_set_new(buf_str(&b), &err);
    /* Other texts are signed until r and s have each begun with a zero byte. */
    for (bool short_r = false, short_s = false; !short_r || !short_s;) {
        struct str signed_by = {(const char *)signature, sizeof(signature)};
        struct str text = {(const char *)&number, sizeof(number)};

        number++;
        CHECK_INT(key_sign(key, text, signature, &err), 0);
        CHECK_INT(jwk_set_verify(set, STR("ES256"), STR_NONE, text, signed_by), JWK_GOOD);
        short_r = short_r || signature[0] == 0;
        short_s = short_s || signature[KEY_SIGNATURE_BYTES / 2] == 0;
    }
    jwk_set_free(set);
    buf_done(&b);
    key_free(key);
}
