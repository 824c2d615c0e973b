#include "test/test.h"

#include <ctype.h>

#include "mesh/base/hash.h"
#include "mesh/base/random.h"
#include "mesh/base/text.h"

static struct buf out;

static struct str hex(const void *p, size_t n)
{
    buf_done(&out);
    buf_init(&out, 1000);
    hex_encode(&out, p, n);
    return buf_str(&out);
}

static struct str time_of(int64_t ms, bool with_ms)
{
    buf_done(&out);
    buf_init(&out, 1000);
    time_format(&out, ms, with_ms);
    return buf_str(&out);
}

TEST(hex_goes_there_and_back)
{
    uint8_t bytes[2];

    CHECK_STR(hex("\x00\xAb\xff", 3), "00abff");
    CHECK(hex_decode(STR("A10f"), bytes, 2));
    CHECK(bytes[0] == 0xA1 && bytes[1] == 0x0F);
    CHECK(!hex_decode(STR("A10"), bytes, 2) && !hex_decode(STR("A1 f"), bytes, 2) &&
          !hex_decode(STR("+10f"), bytes, 2));
}

TEST(percents_are_decoded_where_digits_follow)
{
    struct buf b;

    buf_init(&b, 64);
    percent_decode(STR("a%20b%2C+%zz%4"), &b);
    CHECK(str_eq(buf_str(&b), STR("a b,+%zz%4")));
    buf_done(&b);
}

/* RFC 4648 section 10. */
TEST(base64_has_the_rfcs_vectors)
{
    static const struct {
        const char *plain, *coded;
    } rows[] = {
        {"",       ""        },
        {"f",      "Zg=="    },
        {"fo",     "Zm8="    },
        {"foo",    "Zm9v"    },
        {"foob",   "Zm9vYg=="},
        {"fooba",  "Zm9vYmE="},
        {"foobar", "Zm9vYmFy"}
    };
    struct buf b;

    buf_init(&b, 100);
    for (size_t i = 0; i < COUNT(rows); i++) {
        buf_clear(&b);
        base64_encode(&b, str_from(rows[i].plain));
        CHECK_STR(buf_str(&b), rows[i].coded);
        buf_clear(&b);
        CHECK(base64_decode(str_from(rows[i].coded), &b));
        CHECK_STR(buf_str(&b), rows[i].plain);
    }
    buf_done(&b);
}

TEST(loose_base64_is_refused)
{
    static const char *const bad[] = {
        "Zg", "Zg=", "Z===", "====", "Zh==", "Zm9=", "Zm 9v", "Zm-_", "Zg==Zg==", "Zm9v\n"};
    struct buf b;

    for (size_t i = 0; i < COUNT(bad); i++) {
        buf_init(&b, 100);
        CHECK(!base64_decode(str_from(bad[i]), &b));
        buf_done(&b);
    }
    buf_init(&b, 2);
    CHECK(!base64_decode(STR("Zm9v"), &b)); /* no room */
    buf_done(&b);
}

TEST(base64_returns_any_bytes_at_every_length)
{
    uint8_t bytes[600], back[sizeof(bytes)];
    struct buf text, plain;

    for (size_t i = 0; i < sizeof(bytes); i++)
        bytes[i] = (uint8_t)(i * 167 + i / 256);
    buf_init(&text, 2 * sizeof(bytes));
    buf_init(&plain, 2 * sizeof(bytes));
    for (size_t n = 0; n <= sizeof(bytes); n++) {
        const struct str want = {(const char *)bytes, n};

        buf_clear(&text);
        buf_clear(&plain);
        base64_encode(&text, want);
        CHECK_INT(text.n, (n + 2) / 3 * 4);
        CHECK(base64_decode(buf_str(&text), &plain) && str_eq(buf_str(&plain), want));
        buf_clear(&text);
        base64url_encode(&text, bytes, n);
        CHECK(base64url_decode(buf_str(&text), back, n) && memcmp(back, bytes, n) == 0);
    }
    buf_done(&text);
    buf_done(&plain);
}

TEST(base64_takes_only_the_letters_of_its_alphabet)
{
    uint8_t bytes[3];
    struct buf b;

    buf_init(&b, 1024);
    for (int c = 0; c <= UINT8_MAX; c++) {
        const char text[] = {'A', (char)c, 'A', 'A'};
        const struct str four = {text, sizeof(text)};
        const bool is_common = c < 128 && isalnum(c);

        CHECK_INT(base64_decode(four, &b), is_common || c == '+' || c == '/');
        CHECK_INT(base64url_decode(four, bytes, 3), is_common || c == '-' || c == '_');
    }
    buf_done(&b);
}

TEST(base64url_has_no_padding)
{
    uint8_t bytes[4];
    struct buf b;

    buf_init(&b, 100);
    base64url_encode(&b, "\xfb\xff\xbe\x01", 4);
    CHECK_STR(buf_str(&b), "-_--AQ");
    CHECK(base64url_decode(buf_str(&b), bytes, 4));
    CHECK(memcmp(bytes, "\xfb\xff\xbe\x01", 4) == 0);
    CHECK(!base64url_decode(STR("-_--AR"), bytes, 4)); /* bits behind the last byte */
    CHECK(!base64url_decode(STR("-_--AQ=="), bytes, 4) &&
          !base64url_decode(STR("-_--A"), bytes, 4) && !base64url_decode(STR("-_--"), bytes, 4));
    buf_done(&b);
}

TEST(uuids_keep_all_bits_but_those_of_version_and_variant)
{
    char text[TEXT_UUID_BYTES];

    text_uuid((const uint64_t[]){0x0123456789abcdef, 0xfedcba9876543210}, text);
    CHECK_STR(((struct str){text, sizeof(text)}), "01234567-89ab-4def-bedc-ba9876543210");
    text_uuid((const uint64_t[]){0, 0}, text);
    CHECK_STR(((struct str){text, sizeof(text)}), "00000000-0000-4000-8000-000000000000");
}

TEST(ulids_sort_by_time_and_differ)
{
    char a[TEXT_ULID_MAX], b[TEXT_ULID_MAX];

    text_ulid(1469918176385, a);
    CHECK_INT(strlen(a), 26);
    CHECK(strncmp(a, "01ARYZ6S41", 10) == 0); /* the time of the specification's example */
    text_ulid(1469918176385, b);
    CHECK(strcmp(a, b) != 0);
    text_ulid(1469918176386, b);
    CHECK(strcmp(a, b) < 0);
}

TEST(times_go_there_and_back)
{
    int64_t ms = 0;

    CHECK_STR(time_of(1767607872345, true), "2026-01-05T10:11:12.345Z");
    CHECK_STR(time_of(1767607872345, false), "2026-01-05T10:11:12Z");
    CHECK_STR(time_of(-1, true), "1969-12-31T23:59:59.999Z");
    CHECK(time_parse(STR("2026-01-05T10:11:12.345Z"), &ms) && ms == 1767607872345);
    CHECK(time_parse(STR("2026-01-05t12:11:12+02:00"), &ms) && ms == 1767607872000);
    CHECK(time_parse(STR("2026-01-05T04:41:12.3450009-05:30"), &ms) && ms == 1767607872345);
    CHECK(time_parse(STR("2024-02-29T00:00:00Z"), &ms));
}

TEST(other_times_are_refused)
{
    static const char *const bad[] = {"",
                                      "2026-01-05",
                                      "2026-01-05T10:11:12",
                                      "2026-13-05T10:11:12Z",
                                      "2026-00-05T10:11:12Z",
                                      "2026-02-29T10:11:12Z",
                                      "2026-01-05T24:11:12Z",
                                      "2026-01-05T10:11:12.Z",
                                      "2026-01-05T10:11:12Zx",
                                      "2026-01-05T10:11:12+0200",
                                      "2026-1-05T10:11:12Z",
                                      "2026-01-05 10:11:12Z"};
    int64_t ms = 5;

    for (size_t i = 0; i < COUNT(bad); i++)
        CHECK(!time_parse(str_from(bad[i]), &ms));
    CHECK_INT(ms, 5);
}

TEST(random_numbers_are_not_the_same)
{
    uint64_t a, b;

    random_bytes(&a, sizeof(a));
    random_bytes(&b, sizeof(b));
    CHECK(a != b);
    CHECK(random_u64() != random_u64());
}

/* FIPS 180-4 examples. */
TEST(sha256_has_the_known_digests)
{
    uint8_t a[HASH_BYTES], b[HASH_BYTES];

    hash_sha256(STR("abc"), a);
    CHECK_STR(hex(a, sizeof(a)),
              "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    hash_sha256_2(STR("a"), STR("bc"), b);
    CHECK(hash_eq(a, b));
    b[31] ^= 1;
    CHECK(!hash_eq(a, b));
    hash_sha256(STR_NONE, a);
    CHECK_STR(hex(a, sizeof(a)),
              "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
}
