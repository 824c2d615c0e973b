#include "pki/password.h"

#include <assert.h>

#include "mesh/base/bounded.h"
#include "mesh/base/hash.h"
#include "mesh/base/random.h"
#include "pki/key.h"
#include "pki/library_parts.h"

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

struct str password_hash(struct str password, struct arena *a)
{
    char key[PASSWORD_BYTES_MAX + 1], hash[LIBRARY_BCRYPT_MAX];
    uint8_t salt[LIBRARY_BLOCK_BYTES];
    bool is_made;

    random_bytes(salt, sizeof(salt));
    str_fit(key, sizeof(key), password);
    is_made = library_bcrypt_hash(key, COST, salt, hash);
    key_wipe(key, sizeof(key));
    assert(is_made);
    return arena_str(a, str_from(hash));
}

/* ---- Apache's variant of MD5-crypt, which is only verified ---- */

#define APR1           "$apr1$"
#define APR1_ROUNDS    1000u
#define APR1_DIGITS    22u
#define APR1_KEY_BYTES 255u /* htpasswd takes no longer password */
#define MD5_BYTES      16u

static void apr1_digest(struct str password, struct str salt, uint8_t out[MD5_BYTES])
{
    const struct str last = {(const char *)out, MD5_BYTES};
    /* Three, then one for each 16 bytes of the password, and one for each bit of its length. */
    struct str parts[3 + (APR1_KEY_BYTES + 1) / MD5_BYTES + 8] = {password, STR(APR1), salt};
    size_t n = 3;

    hash_digest(HASH_MD5, (const struct str[]){password, salt, password}, 3, out);
    for (size_t at = 0; at < password.n; at += last.n)
        NEXT_IN(parts, n) = str_sub(last, 0, password.n - at);
    for (size_t bits = password.n; bits > 0; bits >>= 1)
        NEXT_IN(parts, n) = bits & 1 ? STR("\0") : str_sub(password, 0, 1);
    hash_digest(HASH_MD5, parts, n, out);
    for (unsigned round = 0; round < APR1_ROUNDS; round++) {
        parts[0] = round % 2 ? password : last;
        parts[1] = round % 3 ? salt : STR_NONE;
        parts[2] = round % 7 ? password : STR_NONE;
        parts[3] = round % 2 ? last : password;
        hash_digest(HASH_MD5, parts, 4, out);
    }
}

/* `hash` is SALT$DIGEST. Each digit has six bits of the reordered bytes, the lowest first. */
static bool apr1_verify(struct str password, struct str hash)
{
    static const char digits[] = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    static const uint8_t order[] = {12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11, 16};
    uint8_t digest[MD5_BYTES + 1] = {0};
    char text[APR1_DIGITS];
    struct str salt;

    if (!str_cut(&hash, '$', &salt) || hash.n != APR1_DIGITS || password.n > APR1_KEY_BYTES)
        return false;
    apr1_digest(password, salt, digest);
    for (unsigned bit = 0; bit < 6 * APR1_DIGITS; bit += 6) {
        const unsigned pair = digest[order[bit / 8]] | (unsigned)digest[order[bit / 8 + 1]] << 8;

        text[bit / 6] = digits[pair >> bit % 8 & 63];
    }
    return hash_bytes_eq(text, hash.p, APR1_DIGITS);
}

bool password_verify(struct str password, struct str hash)
{
    char key[PASSWORD_BYTES_MAX + 1];
    bool is_right;

    if (password.n == 0 || has_control_character(password))
        return false;
    if (str_starts(hash, STR(APR1)))
        return apr1_verify(password, str_sub(hash, strlen(APR1), hash.n));
    str_fit(key, sizeof(key), password);
    is_right = library_bcrypt_verify(key, hash);
    key_wipe(key, sizeof(key));
    return is_right;
}
