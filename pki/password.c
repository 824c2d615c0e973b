#include "pki/password.h"

#include <assert.h>
#include <nettle/blowfish.h>
#include <nettle/md5.h>
#include <nettle/memops.h>

#include "mesh/base/random.h"
#include "pki/key.h"

#define COST 10 /* 2^10 rounds */

/* RFC 7617 forbids them. To bcrypt, a NUL would also make "a\0a" the same as "a". */
static bool has_control_character(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        if ((uint8_t)s.p[i] < ' ' || s.p[i] == 0x7f)
            return true;
    }
    return false;
}

int password_check_new(struct str password, struct err *err)
{
    if (password.n == 0)
        return err_set(err, ERR_INVALID, "the password is empty");
    if (password.n > PASSWORD_BYTES_MAX)
        return err_set(err, ERR_INVALID, "a password has at most %u bytes", PASSWORD_BYTES_MAX);
    if (has_control_character(password))
        return err_set(err, ERR_INVALID, "a password is one line without control characters");
    return 0;
}

/* Copy the part of a password that counts, and return its length. Nettle also reads the byte after
 * it, which must be a NUL. */
static size_t copy_key(struct str password, uint8_t key[PASSWORD_BYTES_MAX + 1])
{
    const size_t n = MIN(password.n, PASSWORD_BYTES_MAX);

    memcpy(key, password.p, n);
    key[n] = 0;
    return n;
}

struct str password_hash(struct str password, struct arena *a)
{
    uint8_t key[PASSWORD_BYTES_MAX + 1];
    uint8_t salt[BLOWFISH_BCRYPT_BINSALT_SIZE], hash[BLOWFISH_BCRYPT_HASH_SIZE];
    int is_made;

    random_bytes(salt, sizeof(salt));
    is_made = blowfish_bcrypt_hash(hash, copy_key(password, key), key, 2, (const uint8_t *)"2b",
                                   COST, salt);
    key_wipe(key, sizeof(key));
    assert(is_made);
    return arena_str(a, str_from((const char *)hash));
}

/* ---- Apache's variant of MD5-crypt, which is only verified ---- */

#define APR1           "$apr1$"
#define APR1_ROUNDS    1000u
#define APR1_DIGITS    22u
#define APR1_KEY_BYTES 255u /* htpasswd takes no longer password */

static void md5_add(struct md5_ctx *c, struct str s)
{
    md5_update(c, s.n, (const uint8_t *)s.p);
}

static void apr1_digest(struct str password, struct str salt, uint8_t out[MD5_DIGEST_SIZE])
{
    const struct str last = {(const char *)out, MD5_DIGEST_SIZE};
    struct md5_ctx c;

    md5_init(&c);
    md5_add(&c, password);
    md5_add(&c, salt);
    md5_add(&c, password);
    md5_digest(&c, MD5_DIGEST_SIZE, out);
    md5_add(&c, password);
    md5_add(&c, STR(APR1));
    md5_add(&c, salt);
    for (size_t at = 0; at < password.n; at += last.n)
        md5_add(&c, str_sub(last, 0, password.n - at));
    for (size_t bits = password.n; bits > 0; bits >>= 1)
        md5_add(&c, bits & 1 ? STR("\0") : str_sub(password, 0, 1));
    md5_digest(&c, MD5_DIGEST_SIZE, out);
    for (unsigned round = 0; round < APR1_ROUNDS; round++) {
        md5_add(&c, round % 2 ? password : last);
        if (round % 3)
            md5_add(&c, salt);
        if (round % 7)
            md5_add(&c, password);
        md5_add(&c, round % 2 ? last : password);
        md5_digest(&c, MD5_DIGEST_SIZE, out);
    }
    key_wipe(&c, sizeof(c));
}

/* `hash` is SALT$DIGEST. Each digit has six bits of the reordered bytes, the lowest first. */
static bool apr1_verify(struct str password, struct str hash)
{
    static const char digits[] = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    static const uint8_t order[] = {12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11, 16};
    uint8_t digest[MD5_DIGEST_SIZE + 1] = {0};
    char text[APR1_DIGITS];
    struct str salt;

    if (!str_cut(&hash, '$', &salt) || hash.n != APR1_DIGITS || password.n > APR1_KEY_BYTES)
        return false;
    apr1_digest(password, salt, digest);
    for (unsigned bit = 0; bit < 6 * APR1_DIGITS; bit += 6) {
        const unsigned pair = digest[order[bit / 8]] | (unsigned)digest[order[bit / 8 + 1]] << 8;

        text[bit / 6] = digits[pair >> bit % 8 & 63];
    }
    return memeql_sec(text, hash.p, APR1_DIGITS);
}

bool password_verify(struct str password, struct str hash)
{
    uint8_t key[PASSWORD_BYTES_MAX + 1];
    bool is_right;

    if (password.n == 0 || has_control_character(password))
        return false;
    if (str_starts(hash, STR(APR1)))
        return apr1_verify(password, str_sub(hash, strlen(APR1), hash.n));
    is_right =
        blowfish_bcrypt_verify(copy_key(password, key), key, hash.n, (const uint8_t *)hash.p);
    key_wipe(key, sizeof(key));
    return is_right;
}
