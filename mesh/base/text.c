#include "mesh/base/text.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "mesh/base/arena.h"
#include "mesh/base/random.h"

#define BASE64_GROUPS ((size_t)64) /* are appended to a buffer at once */

/* The second alphabet is that for URLs. */
static const char *const base64_letters[] = {
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"};

void hex_encode(struct buf *out, const void *bytes, size_t n)
{
    static const char digits[] = "0123456789abcdef";
    const uint8_t *p = bytes;

    for (size_t i = 0; i < n; i++) {
        char pair[2] = {digits[p[i] >> 4], digits[p[i] & 15]};

        buf_add(out, (struct str){pair, 2});
    }
}

struct str arena_hex(struct arena *a, const void *bytes, size_t n)
{
    const uint8_t *p = bytes;
    char *text = arena_alloc(a, 2 * n + 1);

    for (size_t i = 0; i < n; i++) {
        text[2 * i] = "0123456789abcdef"[p[i] >> 4];
        text[2 * i + 1] = "0123456789abcdef"[p[i] & 15];
    }
    text[2 * n] = '\0';
    return (struct str){text, 2 * n};
}

bool hex_decode(struct str s, uint8_t *out, size_t n)
{
    uint64_t v;

    if (s.n != n * 2)
        return false;
    for (size_t i = 0; i < s.n; i++) {
        if (!str_hex(str_sub(s, i, 1), 15, &v))
            return false;
    }
    for (size_t i = 0; i < n && str_hex(str_sub(s, i * 2, 2), 255, &v); i++)
        out[i] = (uint8_t)v;
    return true;
}

void percent_decode(struct str s, struct buf *out)
{
    for (size_t i = 0; i < s.n; i++) {
        uint8_t byte = 0;

        if (s.p[i] == '%' && hex_decode(str_sub(s, i + 1, 2), &byte, 1)) {
            buf_addc(out, (char)byte);
            i += 2;
        } else {
            buf_addc(out, s.p[i]);
        }
    }
}

static void encode64(struct buf *out, const uint8_t *p, size_t n, bool url)
{
    const char *letters = base64_letters[url];
    char text[BASE64_GROUPS * 4];
    size_t at = 0;

    for (size_t i = 0; i < n; i += 3) {
        const size_t have = MIN(n - i, 3);
        unsigned v = (unsigned)p[i] << 16;

        if (have > 1)
            v |= (unsigned)p[i + 1] << 8;
        if (have > 2)
            v |= p[i + 2];
        text[at] = letters[v >> 18];
        text[at + 1] = letters[v >> 12 & 63];
        text[at + 2] = (char)(have > 1 ? letters[v >> 6 & 63] : '=');
        text[at + 3] = (char)(have > 2 ? letters[v & 63] : '=');
        at += url ? have + 1 : 4;
        if (at == sizeof(text) || i + 3 >= n) {
            buf_add(out, (struct str){text, at});
            at = 0;
        }
    }
    explicit_bzero(text, sizeof(text)); /* it may be a key */
}

void base64_encode(struct buf *out, struct str bytes)
{
    const void *p = bytes.p;

    encode64(out, p, bytes.n, false);
}

void base64url_encode(struct buf *out, const void *bytes, size_t n)
{
    encode64(out, bytes, n, true);
}

/* Returns -1 for what is no letter of this alphabet. */
static int base64_value(char c, bool url)
{
    /* clang-format off */
    static const uint8_t values[UINT8_MAX + 1] = {
        ['A'] = 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25,
        ['a'] = 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51,
        ['0'] = 52, 53, 54, 55, 56, 57, 58, 59, 60, 61,
        ['+'] = 62, ['-'] = 62, ['/'] = 63, ['_'] = 63,
    };
    /* clang-format on */
    const uint8_t value = values[(uint8_t)c];

    return base64_letters[url][value] == c ? value : -1;
}

/* Up to four letters into up to three bytes. The bits behind the last byte must be 0, so that one
 * value has one text. Returns the count of bytes, 0 on bad input. */
static size_t decode_group(struct str four, bool url, uint8_t out[3])
{
    unsigned v = 0;
    size_t n = four.n * 6 / 8;

    if (four.n < 2)
        return 0;
    for (size_t i = 0; i < 4; i++) {
        int digit = i < four.n ? base64_value(four.p[i], url) : 0;

        if (digit < 0)
            return 0;
        v = v << 6 | (unsigned)digit;
    }
    for (size_t i = 0; i < 3; i++)
        out[i] = (uint8_t)(v >> (16 - 8 * i));
    for (size_t i = n; i < 3; i++) {
        if (out[i])
            return 0;
    }
    return n;
}

/* The letters, without padding, must give exactly `n` bytes. */
static bool decode64(struct str s, bool url, uint8_t *out, size_t n)
{
    uint8_t three[3];
    size_t at = 0;

    if (s.n % 4 == 1 || s.n * 6 / 8 != n)
        return false;
    for (; s.n - at >= 4; at += 4, out += 3) {
        if (decode_group((struct str){s.p + at, 4}, url, out) == 0)
            return false;
    }
    if (at == s.n)
        return true;
    if (decode_group(str_sub(s, at, 4), url, three) == 0)
        return false;
    memcpy(out, three, n % 3);
    return true;
}

bool base64_decode(struct str s, struct buf *out)
{
    const size_t most = BASE64_GROUPS * 4;
    char bytes[BASE64_GROUPS * 3];
    bool is_valid = true;

    if (s.n % 4)
        return false;
    if (str_ends(s, STR("==")))
        s.n -= 2;
    else if (str_ends(s, STR("=")))
        s.n -= 1;
    for (size_t i = 0; is_valid && i < s.n; i += most) {
        const struct str part = str_sub(s, i, most);
        const size_t n = part.n * 6 / 8;

        is_valid = decode64(part, false, (uint8_t *)bytes, n);
        if (is_valid)
            buf_add(out, (struct str){bytes, n});
    }
    explicit_bzero(bytes, sizeof(bytes)); /* it may be a key */
    return is_valid && !out->failed;
}

bool base64url_decode(struct str s, uint8_t *out, size_t n)
{
    return decode64(s, true, out, n);
}

bool base64url_decode_arena(struct str s, struct arena *a, struct str *out)
{
    uint8_t *bytes;
    size_t n;

    if (s.n > 0 && s.n % 4 == 0 && s.p[s.n - 1] == '=')
        s.n -= s.p[s.n - 2] == '=' ? 2 : 1;
    n = s.n * 6 / 8;
    bytes = arena_alloc(a, n + 1);
    bytes[n] = 0;
    *out = (struct str){(const char *)bytes, n};
    return base64url_decode(s, bytes, n);
}

/* The lowest bits in so many digits. */
static inline char *put_hex(char *at, uint64_t bits, unsigned digits)
{
    for (unsigned i = 0; i < digits; i++)
        at[i] = "0123456789abcdef"[bits >> 4 * (digits - 1 - i) & 15];
    return at + digits;
}

/* Its version is 4; its variant takes the two bits behind that. */
bool text_is_uuid(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        const bool is_gap = i == 8 || i == 13 || i == 18 || i == 23;

        if (is_gap ? s.p[i] != '-' : !str_has(STR("0123456789abcdef"), s.p[i]))
            return false;
    }
    return s.n == TEXT_UUID_BYTES;
}

void text_uuid(const uint64_t random[2], char out[TEXT_UUID_BYTES])
{
    char *at = put_hex(out, random[0] >> 32, 8);

    *at++ = '-';
    at = put_hex(at, random[0] >> 16, 4);
    *at++ = '-';
    at = put_hex(at, (random[0] & 0xfff) | 0x4000, 4);
    *at++ = '-';
    at = put_hex(at, (random[1] >> 48 & 0x3fff) | 0x8000, 4);
    *at++ = '-';
    put_hex(at, random[1], 12);
}

const char *text_ulid(int64_t wall_ms, char out[TEXT_ULID_MAX])
{
    static const char letters[] = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    uint64_t ms = (uint64_t)wall_ms & 0xFFFFFFFFFFFF;
    uint8_t random[16];

    random_bytes(random, sizeof(random));
    for (unsigned i = 0; i < 10; i++)
        out[i] = letters[ms >> (45 - 5 * i) & 31];
    for (unsigned i = 0; i < 16; i++)
        out[10 + i] = letters[random[i] & 31];
    out[26] = '\0';
    return out;
}

void time_format(struct buf *out, int64_t wall_ms, bool with_ms)
{
    int64_t ms = ((wall_ms % 1000) + 1000) % 1000;
    time_t seconds = (time_t)((wall_ms - ms) / 1000);
    struct tm tm;

    if (!gmtime_r(&seconds, &tm)) {
        out->failed = true;
        return;
    }
    buf_printf(out, "%04d-%02d-%02dT%02d:%02d:%02d", tm.tm_year + 1900, tm.tm_mon + 1, tm.tm_mday,
               tm.tm_hour, tm.tm_min, tm.tm_sec);
    if (with_ms)
        buf_printf(out, ".%03d", (int)ms);
    buf_addc(out, 'Z');
}

/* `n` digits and then `end` (0: nothing is taken behind the digits). */
static bool take_number(struct str *s, size_t n, char end, int max, int *out)
{
    uint64_t v;

    if (!str_uint(str_sub(*s, 0, n), 0, (uint64_t)max, &v) || s->n < n + (end != 0) ||
        (end && s->p[n] != end && !(end == 'T' && s->p[n] == 't')))
        return false;
    *s = str_sub(*s, n + (end != 0), s->n);
    *out = (int)v;
    return true;
}

static bool take_fraction(struct str *s, int64_t *ms)
{
    int64_t weight = 100;
    size_t n = 0;

    *ms = 0;
    if (!str_starts(*s, STR(".")))
        return true;
    for (n = 1; n < s->n && s->p[n] >= '0' && s->p[n] <= '9'; n++) {
        *ms += weight * (s->p[n] - '0');
        weight /= 10;
    }
    *s = str_sub(*s, n, s->n);
    return n > 1;
}

static bool take_zone(struct str *s, int64_t *seconds_east)
{
    int hours, minutes;
    bool west = str_starts(*s, STR("-"));

    *seconds_east = 0;
    if (str_eq_nocase(*s, STR("Z"))) {
        *s = STR_NONE;
        return true;
    }
    if (!west && !str_starts(*s, STR("+")))
        return false;
    *s = str_sub(*s, 1, s->n);
    if (!take_number(s, 2, ':', 23, &hours) || !take_number(s, 2, 0, 59, &minutes))
        return false;
    *seconds_east = (hours * 60 + minutes) * 60 * (west ? -1 : 1);
    return true;
}

static bool is_calendar_date(const struct tm *tm)
{
    static const int days[] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    int year = tm->tm_year + 1900;
    bool leap = (year % 4 == 0 && year % 100 != 0) || year % 400 == 0;

    return tm->tm_mon >= 0 && tm->tm_mon < 12 && tm->tm_mday >= 1 &&
           tm->tm_mday <= days[tm->tm_mon] + (leap && tm->tm_mon == 1);
}

bool time_parse(struct str s, int64_t *wall_ms)
{
    struct tm tm = {0};
    int64_t ms, east;

    if (!take_number(&s, 4, '-', 9999, &tm.tm_year) || !take_number(&s, 2, '-', 12, &tm.tm_mon) ||
        !take_number(&s, 2, 'T', 31, &tm.tm_mday) || !take_number(&s, 2, ':', 23, &tm.tm_hour) ||
        !take_number(&s, 2, ':', 59, &tm.tm_min) || !take_number(&s, 2, 0, 60, &tm.tm_sec) ||
        !take_fraction(&s, &ms) || !take_zone(&s, &east) || s.n)
        return false;
    tm.tm_year -= 1900;
    tm.tm_mon -= 1;
    if (!is_calendar_date(&tm))
        return false;
    *wall_ms = ((int64_t)timegm(&tm) - east) * 1000 + ms;
    return true;
}
