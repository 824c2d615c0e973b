#include "mesh/format/encoding.h"

#include <string.h>
#include <unistd.h>
#include <unistr.h>

#define MARK_UTF8     STR("\xEF\xBB\xBF")
#define MARK_UTF16_LE STR("\xFF\xFE")
#define MARK_UTF16_BE STR("\xFE\xFF")
#define MARK_UTF16    0xFEFFu

/* Add an error at the position after the valid prefix `good`. Returns -1. */
static int refuse_behind(struct str good, struct str file, struct findings *f, const char *why)
{
    struct finding *x = findings_add(f, FIND_PARSE, SEVERITY_ERROR, "%s", why);

    x->hint = STR("save the file as UTF-8");
    x->file = file;
    x->document = x->line = x->column = 1;
    for (size_t i = 0; i < good.n; i++) {
        x->column += ((unsigned char)good.p[i] & 0xC0) != 0x80;
        if (good.p[i] == '\n') {
            x->line++;
            x->column = 1;
        }
    }
    return -1;
}

/* `bytes` begin with the mark. */
static int read_utf16(struct str bytes, struct str file, struct arena *a, struct str *out,
                      struct findings *f)
{
    const size_t count = bytes.n / 2;
    uint16_t *units = ARENA_ARRAY(a, count, uint16_t);
    size_t n = 3 * count; /* the most that they need */
    char *text = arena_zalloc(a, n + 1);
    const uint16_t *bad;
    struct str good;

    memcpy(units, bytes.p, 2 * count);
    if (units[0] != MARK_UTF16)
        swab(bytes.p, units, (ssize_t)(2 * count));
    bad = u16_check(units, count);
    /* It cannot fail: these units are valid, and there is room. */
    (void)u16_to_u8(units + 1, (bad ? (size_t)(bad - units) : count) - 1, (uint8_t *)text, &n);
    good = (struct str){text, n};
    if (bad || bytes.n % 2)
        return refuse_behind(good, file, f, "the text is UTF-16 and has half of a character here");
    *out = good;
    return 0;
}

int encoding_read(struct str bytes, struct str file, struct arena *a, struct str *out,
                  struct findings *f)
{
    if (str_starts(bytes, MARK_UTF16_LE) || str_starts(bytes, MARK_UTF16_BE))
        return read_utf16(bytes, file, a, out, f);
    *out = str_starts(bytes, MARK_UTF8) ? str_sub(bytes, MARK_UTF8.n, bytes.n) : bytes;
    return 0;
}

void encoding_convert(struct buf *b)
{
    struct findings ignored;
    struct arena a;
    struct str text = buf_str(b);

    arena_init(&a);
    findings_init(&ignored, &a);
    if (encoding_read(buf_str(b), STR_NONE, &a, &text, &ignored) == 0 && text.p != b->p &&
        text.n <= b->n) {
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
        if (n == 0)
            return refuse_behind(
                str_sub(text, 0, i), file, f,
                "the text is not UTF-8; it may be in a code page of Windows or ISO 8859");
        if (text.p[i] == '\0')
            return refuse_behind(
                str_sub(text, 0, i), file, f,
                "there is a NUL here, so this is no text, or it is UTF-32, or UTF-16 "
                "without a byte-order mark");
    }
    return 0;
}
