#include "pki/password.h"

#include <assert.h>
#include <nettle/blowfish.h>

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

bool password_verify(struct str password, struct str hash)
{
    uint8_t key[PASSWORD_BYTES_MAX + 1];
    bool is_right;

    if (password.n == 0 || has_control_character(password))
        return false;
    is_right =
        blowfish_bcrypt_verify(copy_key(password, key), key, hash.n, (const uint8_t *)hash.p);
    key_wipe(key, sizeof(key));
    return is_right;
}
