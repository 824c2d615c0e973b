#include "mesh/format/encoding.h"

#include <string.h>

struct form {
    const char *name;
    size_t unit; /* bytes */
    bool is_big; /* big-endian */
    size_t mark; /* bytes of the byte-order mark */
};

/* Detect the encoding from the first bytes, in this order. Without a mark, the first character is
 * assumed to be ASCII ('x' below). */
static struct form form_of(struct str s)
{
    static const struct {
        const char first[4];
        size_t n;
        struct form form;
    } rows[] = {
        {{0, 0, '\xFE', '\xFF'}, 4, {"UTF-32", 4, true, 4}},
        {{0, 0, 0, 'x'}, 4, {"UTF-32", 4, true, 0}},
        {{'\xFF', '\xFE', 0, 0}, 4, {"UTF-32", 4, false, 4}},
        {{'x', 0, 0, 0}, 4, {"UTF-32", 4, false, 0}},
        {{'\xFE', '\xFF'}, 2, {"UTF-16", 2, true, 2}},
        {{0, 'x'}, 2, {"UTF-16", 2, true, 0}},
        {{'\xFF', '\xFE'}, 2, {"UTF-16", 2, false, 2}},
        {{'x', 0}, 2, {"UTF-16", 2, false, 0}},
        {{'\xEF', '\xBB', '\xBF'}, 3, {"UTF-8", 1, true, 3}},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        bool fits = s.n >= rows[i].n;

        for (size_t k = 0; fits && k < rows[i].n; k++) {
            char want = rows[i].first[k], have = s.p[k];

            fits = want == 'x' ? have != 0 && (unsigned char)have < 0x80 : have == want;
        }
        if (fits)
            return rows[i].form;
    }
    return (struct form){"UTF-8", 1, true, 0};
}

/* Consume one code unit. Returns false if it is truncated. */
static bool read_unit(const struct form *form, struct str *s, unsigned *out)
{
    unsigned value = 0;

    if (s->n < form->unit)
        return false;
    for (size_t i = 0; i < form->unit; i++) {
        size_t at = form->is_big ? i : form->unit - 1 - i;

        value = value << 8 | (unsigned char)s->p[at];
    }
    *s = str_sub(*s, form->unit, s->n);
    *out = value;
    return true;
}

static bool read_character(const struct form *form, struct str *s, unsigned *out)
{
    unsigned c, low;

    if (!read_unit(form, s, &c))
        return false;
    if (form->unit == 2 && c >= 0xD800 && c < 0xDC00) {
        if (!read_unit(form, s, &low) || low < 0xDC00 || low > 0xDFFF)
            return false;
        c = 0x10000 + ((c - 0xD800) << 10) + (low - 0xDC00);
    }
    *out = c;
    return c <= 0x10FFFF && (c < 0xD800 || c > 0xDFFF);
}

/* Add a finding at the position after the valid prefix `good`. */
static struct finding *report_behind(struct str good, struct str file, struct findings *f,
                                     enum severity severity, const char *why)
{
    struct finding *x = findings_add(f, severity == SEVERITY_ERROR ? FIND_PARSE : FIND_WARNING,
                                     severity, "%s", why);

    x->file = file;
    x->document = x->line = x->column = 1;
    for (size_t i = 0; i < good.n; i++) {
        x->column += ((unsigned char)good.p[i] & 0xC0) != 0x80;
        if (good.p[i] == '\n') {
            x->line++;
            x->column = 1;
        }
    }
    return x;
}

static int convert(const struct form *form, struct str rest, struct str file, struct arena *a,
                   struct str *out, struct findings *f)
{
    struct buf text;
    char utf8[4];
    unsigned c;
    int rc = 0;

    buf_init(&text, 2 * rest.n + 4); /* two bytes of UTF-16 are three of UTF-8 at most */
    while (rc == 0 && rest.n > 0) {
        if (read_character(form, &rest, &c)) {
            buf_add(&text, (struct str){utf8, str_of_character(c, utf8)});
            continue;
        }
        report_behind(
            buf_str(&text), file, f, SEVERITY_ERROR,
            arena_printf(a, "the text is %s and has half of a character here", form->name).p)
            ->hint = STR("save the file as UTF-8");
        rc = -1;
    }
    if (rc == 0)
        *out = arena_str(a, buf_str(&text));
    buf_done(&text);
    return rc;
}

/* The place of the first byte that is not UTF-8, if there is no character of UTF-8 beyond ASCII,
 * and no NUL. A text with both kinds is damaged, and not of another encoding. */
static bool find_code_page(struct str s, size_t *at)
{
    *at = s.n;
    for (size_t i = 0; i < s.n; i++) {
        size_t n = (unsigned char)s.p[i] < 0x80 ? 1 : str_utf8(str_sub(s, i, 4));

        if (n > 1 || s.p[i] == '\0')
            return false;
        if (n == 0)
            *at = MIN(*at, i);
    }
    return *at < s.n;
}

/* Five bytes have no character in this code page, and become U+FFFD. */
static struct str from_windows_1252(struct str s, struct arena *a)
{
    static const uint16_t from_0x80[32] = {
        0x20AC, 0xFFFD, 0x201A, 0x0192, 0x201E, 0x2026, 0x2020, 0x2021, 0x02C6, 0x2030, 0x0160,
        0x2039, 0x0152, 0xFFFD, 0x017D, 0xFFFD, 0xFFFD, 0x2018, 0x2019, 0x201C, 0x201D, 0x2022,
        0x2013, 0x2014, 0x02DC, 0x2122, 0x0161, 0x203A, 0x0153, 0xFFFD, 0x017E, 0x0178};
    char *p = arena_alloc(a, 3 * s.n + 4);
    size_t n = 0;

    for (size_t i = 0; i < s.n; i++) {
        unsigned c = (unsigned char)s.p[i];

        n += str_of_character(c >= 0x80 && c < 0xA0 ? from_0x80[c - 0x80] : c, p + n);
    }
    p[n] = '\0';
    return (struct str){p, n};
}

static struct str with_line_feeds(struct str s, struct arena *a)
{
    char *p = arena_alloc(a, s.n + 1);

    for (size_t i = 0; i < s.n; i++)
        p[i] = s.p[i] == '\r' ? '\n' : s.p[i];
    p[s.n] = '\0';
    return (struct str){p, s.n};
}

int encoding_read(struct str bytes, struct str file, struct arena *a, struct str *out,
                  struct findings *f)
{
    struct form form = form_of(bytes);
    struct str text = str_sub(bytes, form.mark, bytes.n);
    size_t at;

    if (form.unit > 1 && convert(&form, text, file, a, &text, f))
        return -1;
    if (form.unit == 1 && form.mark == 0 && find_code_page(text, &at)) {
        report_behind(str_sub(text, 0, at), file, f, SEVERITY_WARNING,
                      "the text is not UTF-8, and is read as Windows-1252")
            ->hint = STR("if that is wrong, save the file as UTF-8");
        text = from_windows_1252(text, a);
    }
    *out = str_has(text, '\r') && !str_has(text, '\n') ? with_line_feeds(text, a) : text;
    return 0;
}

void encoding_convert(struct buf *b)
{
    const struct form form = form_of(buf_str(b));
    struct findings ignored;
    struct arena a;
    struct str text;

    if (form.mark == 0 && form.unit == 1)
        return;
    arena_init(&a);
    findings_init(&ignored, &a);
    if (encoding_read(buf_str(b), STR_NONE, &a, &text, &ignored) == 0 && text.n <= b->n) {
        if (text.n > 0)
            memmove(b->p, text.p, text.n);
        memset(b->p + text.n, 0, b->n - text.n);
        buf_truncate(b, text.n);
    }
    arena_done(&a);
}

int encoding_check(struct str text, struct str file, struct findings *f)
{
    for (size_t i = 0, n; i < text.n; i += n) {
        n = str_utf8(str_sub(text, i, 4));
        if (n == 0) {
            report_behind(str_sub(text, 0, i), file, f, SEVERITY_ERROR, "the text is not UTF-8")
                ->hint = STR("save the file as UTF-8");
            return -1;
        }
        if (text.p[i] == '\0') {
            report_behind(str_sub(text, 0, i), file, f, SEVERITY_ERROR,
                          "there is a NUL here, so this is no text");
            return -1;
        }
    }
    return 0;
}
