#include "pki/password.h"

#include "mesh/kinds/credential.h"
#include "test/test.h"

#define X8  "xxxxxxxx"
#define X72 X8 X8 X8 X8 X8 X8 X8 X8 X8

TEST(hashes_of_libxcrypt_and_openssl_are_verified)
{
    static const struct {
        const char *password, *hash;
    } rows[] = {
        {"open sesame", "$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy"},
        {"p\xc3\xa4ss:word", "$2a$04$ABCDEFGHIJKLMNOPQRSTUu0oaRh4fcm39TtBe.aTiD35H2Xb1LuRi"},
        {"pw", "$apr1$abcdefgh$5VEbMkemELfbhC5ck.U.z1"},
        {"a password of more than thirty-two bytes", "$apr1$x$n6wdXBuFQWzyeIPTmDLLW."},
        {X72, "$2b$04$ABCDEFGHIJKLMNOPQRSTUuuPMGVdMuE6yqNwaDAANxW.7cK/ZbrX6"},
    };
    struct err err;

    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct str password = str_from(rows[i].password), hash = str_from(rows[i].hash);

        CHECK_INT(credential_check_password_hash(hash, &err), 0);
        CHECK(password_verify(password, hash));
        CHECK(!password_verify(str_sub(password, 0, password.n - 1), hash));
    }
    CHECK(!password_verify(STR("open sesame\0open sesame"), str_from(rows[0].hash)));
}

TEST(a_new_hash_has_a_salt_of_its_own)
{
    struct str first, second;
    struct arena a;
    struct err err;

    arena_init(&a);
    first = password_hash(STR("secret"), &a);
    second = password_hash(STR("secret"), &a);
    CHECK(!str_eq(first, second));
    CHECK_INT(credential_check_password_hash(first, &err), 0);
    CHECK(password_verify(STR("secret"), first));
    arena_done(&a);
}

TEST(unusable_passwords_are_refused)
{
    struct err err;

    CHECK_INT(password_check_new(STR(X72), &err), 0);
    CHECK_INT(password_check_new(STR(X72 "x"), &err), -1);
    CHECK_INT(password_check_new(STR(""), &err), -1);
    CHECK_INT(password_check_new(STR("a\nb"), &err), -1);
}

TEST(only_a_whole_hash_of_a_bounded_cost_is_accepted)
{
#define TAIL X8 X8 X8 X8 X8 X8 "xxxxx"
    static const char *const wrong[] = {"secret",
                                        "$apr1$abcdefgh$012345678901234567890",
                                        "$2b$15$" TAIL,
                                        "$2b$03$" TAIL,
                                        "$2x$10$" TAIL,
                                        "$2b$10$" TAIL "x",
                                        "$2b$10$!" X8 X8 X8 X8 X8 X8 "xxxx"};
    struct err err;

    CHECK_INT(credential_check_password_hash(STR("$2b$14$" TAIL), &err), 0);
    for (size_t i = 0; i < COUNT(wrong); i++)
        CHECK_INT(credential_check_password_hash(str_from(wrong[i]), &err), -1);
}
