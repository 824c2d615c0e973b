#include "cmd/modules/sites/plan/input.h"

#include <locale.h>
#include <wctype.h>

#include "mesh/base/addr.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/common.h"

#define LABEL_CHARACTERS 63u
#define ASCII_END        0x80u

/* ---- international names ---- */

/* Punycode's parameters. */
enum { BASE = 36, T_MIN = 1, T_MAX = 26, SKEW = 38, DAMP = 700, FIRST_BIAS = 72 };

static void add_delta(struct buf *out, unsigned delta, unsigned bias)
{
    static const char digits[] = "abcdefghijklmnopqrstuvwxyz0123456789";

    for (unsigned k = BASE;; k += BASE) {
        const unsigned t = k <= bias ? T_MIN : MIN(k - bias, (unsigned)T_MAX);

        if (delta < t)
            break;
        buf_addc(out, digits[t + (delta - t) % (BASE - t)]);
        delta = (delta - t) / (BASE - t);
    }
    buf_addc(out, digits[delta]);
}

static unsigned next_bias(unsigned delta, unsigned done, bool is_first)
{
    unsigned k = 0;

    delta /= is_first ? DAMP : 2;
    for (delta += delta / done; delta > (BASE - T_MIN) * T_MAX / 2; k += BASE)
        delta /= BASE - T_MIN;
    return k + BASE * delta / (delta + SKEW);
}

static void add_punycode(struct buf *out, const unsigned *label, unsigned count)
{
    unsigned basic = 0, delta = 0, bias = FIRST_BIAS;

    buf_adds(out, "xn--");
    for (unsigned i = 0; i < count; i++) {
        if (label[i] < ASCII_END) {
            buf_addc(out, (char)label[i]);
            basic++;
        }
    }
    buf_adds(out, basic ? "-" : "");
    for (unsigned done = basic, c = ASCII_END; done < count; c++, delta++) {
        for (unsigned i = 0; i < count; i++) {
            delta += label[i] < c;
            if (label[i] != c)
                continue;
            add_delta(out, delta, bias);
            bias = next_bias(delta, done + 1, done == basic);
            delta = 0;
            done++;
        }
    }
}

/* Take a character in lower case. Returns 0 for what is no letter, and for combining marks,
 * ligatures and wide forms, which a browser would normalize. */
static unsigned take_letter(struct str *text, locale_t unicode)
{
    const size_t n = str_utf8(*text);
    unsigned c = (uint8_t)text->p[0] & (n > 1 ? 0x7fu >> n : 0x7fu);

    for (size_t i = 1; i < n; i++)
        c = c << 6 | ((uint8_t)text->p[i] & 0x3fu);
    *text = str_sub(*text, n, text->n);
    if (n == 1)
        return c;
    if (n == 0 || !unicode || !iswalpha_l(c, unicode) || c < 0xc0 || c == 0x130 ||
        (c >= 0x2b0 && c < 0x370) || (c >= 0x2000 && c < 0x3000) || c >= 0xf900)
        return 0;
    return towlower_l(c, unicode);
}

static bool add_label(struct buf *out, struct str text, locale_t unicode)
{
    unsigned label[LABEL_CHARACTERS] = {0}, count = 0;

    for (struct str rest = text; rest.n > 0; count++) {
        if (count == COUNT(label) || (label[count] = take_letter(&rest, unicode)) == 0)
            return false;
    }
    if (count == text.n)
        buf_add(out, text);
    else
        add_punycode(out, label, count);
    return true;
}

static bool to_ascii(struct str *host, struct arena *a)
{
    struct str rest = *host, label;
    bool is_valid = true;
    locale_t unicode;
    struct buf text;
    size_t ascii = 0;

    while (ascii < rest.n && (uint8_t)rest.p[ascii] < ASCII_END)
        ascii++;
    if (ascii == rest.n)
        return true;
    unicode = newlocale(LC_CTYPE_MASK, "C.UTF-8", NULL);
    buf_init(&text, 8 * rest.n);
    while (is_valid && str_next(&rest, '.', &label)) {
        is_valid = add_label(&text, label, unicode);
        buf_adds(&text, rest.n ? "." : "");
    }
    *host = arena_str(a, buf_str(&text));
    buf_done(&text);
    if (unicode)
        freelocale(unicode);
    return is_valid;
}

/* ---- hosts ---- */

/* Return the host name in a text that may also have a scheme, a port and a path. */
static struct str bare_host(struct str text)
{
    struct str head;
    size_t at;

    if (str_find(text, STR("://"), &at))
        text = str_sub(text, at + strlen("://"), text.n);
    return url_host_of(str_cut(&text, '/', &head) ? head : text);
}

static bool is_address(struct str text)
{
    struct addr ignored;

    return addr_parse_ip(text, &ignored) || str_starts(text, STR("["));
}

int site_read_host(struct str text, struct arena *a, struct str *out, struct err *err)
{
    struct str bare = bare_host(text);
    struct str host = arena_lower(a, str_sub(text, 0, text.n - str_ends(text, STR("."))));

    if (is_address(text) || is_address(bare))
        return err_set(err, ERR_INVALID,
                       "%.*s is an address, but a gateway tells sites apart by name; give it a "
                       "name, with --credential if no public authority certifies that",
                       STR_ARG(text));
    if (bare.n > 0 && bare.n < text.n)
        return err_set(err, ERR_INVALID,
                       "%.*s is not a host name; a site is all of port 443, so write %.*s",
                       STR_ARG(text), STR_ARG(bare));
    if (!str_has(str_starts(host, STR("*.")) ? str_sub(host, 2, host.n) : host, '.'))
        return err_set(
            err, ERR_INVALID,
            "%.*s is not a full name; write one such as %.*s.example.com, or %.*s.internal "
            "with --credential",
            STR_ARG(text), STR_ARG(host), STR_ARG(host));
    if (!to_ascii(&host, a))
        return err_set(
            err, ERR_INVALID,
            "%.*s cannot be converted; write the form with xn--, which the program idn2 prints",
            STR_ARG(text));
    if (str_ends(text, STR("..")))
        return err_set(err, ERR_INVALID, "%.*s has an empty label", STR_ARG(text));
    if (common_check_full_host(host, err))
        return -1;
    *out = host;
    return 0;
}

int site_read_backend(struct str text, struct arena *a, struct site_backend *out, struct err *err)
{
    struct site_backend b = {0};
    struct addr ip;
    size_t at;

    if (str_starts(text, STR("unix:/"))) {
        for (text = str_sub(text, strlen("unix:"), text.n); str_starts(text, STR("//"));)
            text = str_sub(text, 1, text.n);
        *out = (struct site_backend){.host = arena_printf(a, "unix://%.*s", STR_ARG(text)),
                                     .is_address = true};
        return 0;
    }
    text = arena_lower(a, text);
    if (str_find(text, STR("://"), &at)) {
        b.scheme = str_sub(text, 0, at);
        text = str_sub(text, at + strlen("://"), text.n);
        text.n -= str_ends(text, STR("/"));
        if (!str_has_word(STR("http https https+insecure h2c"), b.scheme))
            return err_set(err, ERR_INVALID,
                           "the scheme of a backend is http, https, https+insecure or h2c");
    }
    if (text.n == 0 || (addr_parse_ip(text, &ip) && ip.family == 6))
        return err_set(err, ERR_INVALID,
                       "a backend is written as web, 10.0.0.5:8006 or [2001:db8::5]:8006");
    if (str_has(text, '@'))
        return err_set(
            err, ERR_INVALID,
            "a backend has no login; send one with --request-header 'authorization: Basic ...'");
    b.host = b.port = text;
    if (str_starts(text, STR("[")) && str_cut(&b.port, ']', &b.host)) {
        b.host = str_sub(b.host, 1, b.host.n);
        b.has_port = b.port.n > 0;
        b.port = str_sub(b.port, str_starts(b.port, STR(":")), b.port.n);
    } else {
        b.has_port = str_cut(&b.port, ':', &b.host);
    }
    if (b.host.n == 0 || str_eq(b.host, STR("localhost")) || str_eq(b.host, STR("0.0.0.0")))
        b.host = STR("127.0.0.1");
    b.is_address = addr_parse_ip(b.host, &ip);
    *out = b;
    return 0;
}

/* ---- numbers ---- */

bool site_read_size(struct str text, uint64_t *out)
{
    static const char *const units[][3] = {
        {"", "B", "B"}, {"K", "KB", "KiB"}, {"M", "MB", "MiB"}, {"G", "GB", "GiB"}};
    size_t digits = 0;
    double number;
    struct str unit;

    while (digits < text.n && str_has(STR("0123456789."), text.p[digits]))
        digits++;
    unit = str_trim(str_sub(text, digits, text.n));
    for (text.n = digits; text.n > 1 && text.p[0] == '0' && text.p[1] != '.';)
        text = str_sub(text, 1, text.n);
    if (!str_double(text, &number))
        return false;
    for (size_t i = 0; i < COUNT(units); i++) {
        for (size_t k = 0; k < COUNT(units[i]); k++) {
            if (str_eq_nocase(unit, str_from(units[i][k])) && number >= 1 &&
                number < (double)INT64_MAX) {
                *out = (uint64_t)number;
                return true;
            }
        }
        number *= 1024;
    }
    return false;
}

bool site_read_rate(struct str text, uint64_t *requests, struct str *interval)
{
    static const char *const units[][2] = {
        {"s sec second", "1s"}, {"m min minute", "1m"}, {"h hour", "1h"}, {"d day", "24h"}};
    struct str count;
    int64_t ns;

    if (!str_cut(&text, '/', &count) || text.n == 0)
        return false;
    count.n -= str_ends(count, STR("r")); /* as in nginx */
    for (size_t i = 0; i < COUNT(units); i++) {
        if (str_has_word(str_from(units[i][0]), text))
            text = str_from(units[i][1]);
    }
    *interval = text;
    return str_duration(text, &ns) && ns > 0 && str_uint(count, 1, UINT32_MAX, requests);
}
