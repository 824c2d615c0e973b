/* RE2's syntax on PCRE2. PCRE2 knows more than RE2 (back-references, look-around, verbs, ...) and a
 * few things differently, so a scanner goes over the pattern first: it refuses what RE2 refuses and
 * writes a pattern in which what is left means the same to PCRE2. What it rewrites:
 *
 *   \v        vertical tab to RE2, any vertical space to PCRE2     ->  \x0b
 *   \s        without vertical tab in RE2                          ->  [\t\n\f\r ]
 *   \12 \012  octal to RE2, perhaps a back-reference to PCRE2      ->  \x{0a}
 *   {         literal where it opens no repetition                 ->  \{ */
#include "mesh/expr/regex_syntax.h"

#include <ctype.h>
#include <string.h>

#include "mesh/base/ascii.h"

/* Limit (Documents): Nesting depth of the groups of a regular expression.
 * If exceeded: The document is refused. */
#define NEST_MAX 100u
/* Limit (Documents): Count of a repetition in a regular expression, or product of nested counts.
 * If exceeded: The document is refused. */
#define REPEAT_MAX 1000u /* RE2's bound for nested counted repetitions */

struct scan {
    struct str in;
    size_t at;
    struct buf *out;
    struct err *err;
    bool can_repeat;          /* something stands before that a repetition could repeat */
    uint64_t atom;            /* product of the counts inside the last atom */
    uint64_t inner[NEST_MAX]; /* largest product seen in each open group */
    size_t depth;
};

static bool is_octal(char c)
{
    return c >= '0' && c <= '7';
}

static char peek(const struct scan *s, size_t ahead)
{
    return s->at + ahead < s->in.n ? s->in.p[s->at + ahead] : '\0';
}

static bool ahead_is(const struct scan *s, struct str text)
{
    return str_starts(str_sub(s->in, s->at, s->in.n - s->at), text);
}

static int fail(struct scan *s, const char *what)
{
    return err_set(s->err, ERR_INVALID, "regular expression, byte %zu: %s", s->at + 1, what);
}

static void take(struct scan *s, size_t n)
{
    buf_add(s->out, str_sub(s->in, s->at, n));
    s->at += n;
}

static void atom(struct scan *s)
{
    s->can_repeat = true;
    s->atom = 1;
    if (s->inner[s->depth] == 0)
        s->inner[s->depth] = 1;
}

static int scan_octal(struct scan *s)
{
    unsigned value = 0;

    /* \1 alone is a back-reference everywhere. */
    if (peek(s, 1) != '0' && !is_octal(peek(s, 2)))
        return fail(s, "back-references are not supported");
    s->at++;
    for (unsigned i = 0; i < 3 && is_octal(peek(s, 0)); i++, s->at++)
        value = value * 8 + (unsigned)(peek(s, 0) - '0');
    buf_printf(s->out, "\\x{%02x}", value);
    return 0;
}

static int scan_hex(struct scan *s)
{
    size_t n = 3;

    if (peek(s, 2) == '{') {
        while (isxdigit((unsigned char)peek(s, n)))
            n++;
        if (n == 3 || n > 9 || peek(s, n) != '}')
            return fail(s, "\\x{...} needs one to six hexadecimal digits");
        take(s, n + 1);
        return 0;
    }
    if (!isxdigit((unsigned char)peek(s, 2)) || !isxdigit((unsigned char)peek(s, 3)))
        return fail(s, "\\x needs two hexadecimal digits");
    take(s, 4);
    return 0;
}

static int scan_property(struct scan *s)
{
    size_t n = 3;

    if (peek(s, 2) != '{') {
        if (!isalpha((unsigned char)peek(s, 2)))
            return fail(s, "\\p needs a Unicode class: \\pL or \\p{Greek}");
        take(s, 3);
        return 0;
    }
    if (peek(s, n) == '^')
        n++;
    while (isalnum((unsigned char)peek(s, n)) || peek(s, n) == '_')
        n++;
    if (peek(s, n) != '}')
        return fail(s, "\\p{ needs the name of a Unicode class and a }");
    take(s, n + 1);
    return 0;
}

/* Escapes that mean one character or class, inside brackets too. */
static int scan_escape(struct scan *s, bool in_class)
{
    char c = peek(s, 1);

    if (s->at + 1 >= s->in.n)
        return fail(s, "a pattern may not end in a backslash");
    if (c >= '8' && c <= '9')
        return fail(s, "back-references are not supported");
    if (is_octal(c))
        return scan_octal(s);
    if (c == 'x')
        return scan_hex(s);
    if (c == 'p' || c == 'P')
        return scan_property(s);
    if (c == 'v') {
        buf_adds(s->out, "\\x0b");
    } else if (c == 's') {
        buf_adds(s->out, in_class ? "\\t\\n\\f\\r\\x20" : "[\\t\\n\\f\\r\\x20]");
    } else if (c != '\0' && (strchr("dDwWSaftnr", c) ||
                             ((unsigned char)c < 0x80 && !isalnum((unsigned char)c)))) {
        buf_add(s->out, str_sub(s->in, s->at, 2));
    } else {
        return fail(s, "this escape is not part of RE2's syntax");
    }
    s->at += 2;
    return 0;
}

static int scan_posix(struct scan *s)
{
    static const char *const names[] = {"alnum", "alpha", "ascii", "blank", "cntrl",
                                        "digit", "graph", "lower", "print", "punct",
                                        "space", "upper", "word",  "xdigit"};
    size_t start = peek(s, 2) == '^' ? 3 : 2;

    for (size_t i = 0; i < COUNT(names); i++) {
        struct str rest = str_sub(s->in, s->at + start, s->in.n);
        struct str name = str_from(names[i]);

        if (str_starts(rest, name) && str_starts(str_sub(rest, name.n, rest.n), STR(":]"))) {
            take(s, start + name.n + 2);
            return 0;
        }
    }
    return fail(s, "unknown class: [:alpha:], [:digit:], ... are known");
}

/* Behind a class such as \w a '-' begins no range. */
static void scan_hyphen(struct scan *s)
{
    if (peek(s, 0) != '-')
        return;
    buf_adds(s->out, "\\-");
    s->at++;
}

static bool is_class_escape(char c)
{
    return c != '\0' && strchr("dDwWsSpP", c);
}

static int scan_class(struct scan *s)
{
    take(s, 1);
    if (peek(s, 0) == '^')
        take(s, 1);
    if (peek(s, 0) == ']') { /* literal when it comes first */
        buf_adds(s->out, "\\]");
        s->at++;
    }
    while (s->at < s->in.n && peek(s, 0) != ']') {
        if (peek(s, 0) == '\\') {
            bool is_class = is_class_escape(peek(s, 1));

            if (scan_escape(s, true))
                return -1;
            if (is_class)
                scan_hyphen(s);
        } else if (ahead_is(s, STR("[:"))) {
            if (scan_posix(s))
                return -1;
            scan_hyphen(s);
        } else if (peek(s, 0) == '[') {
            buf_adds(s->out, "\\[");
            s->at++;
        } else {
            take(s, 1);
        }
    }
    if (s->at >= s->in.n)
        return fail(s, "a [ has no ]");
    take(s, 1);
    atom(s);
    return 0;
}

/* \Q...\E is literal; \b \B \A \z match no character. */
static int scan_backslash(struct scan *s)
{
    size_t end;
    struct str rest = str_sub(s->in, s->at, s->in.n);

    if (peek(s, 1) == 'Q') {
        if (!str_find(rest, STR("\\E"), &end)) {
            take(s, rest.n);
            buf_adds(s->out, "\\E");
        } else {
            take(s, end + 2);
        }
        atom(s);
        return 0;
    }
    if (peek(s, 1) != '\0' && strchr("bBAz", peek(s, 1))) {
        take(s, 2);
        atom(s);
        return 0;
    }
    if (scan_escape(s, false))
        return -1;
    atom(s);
    return 0;
}

/* Groups are told apart by number. Names are left out, since PCRE2 refuses long and repeated
 * ones. */
static int scan_group_name(struct scan *s, size_t prefix)
{
    size_t n = prefix;

    while (isalnum((unsigned char)peek(s, n)) || peek(s, n) == '_')
        n++;
    if (n == prefix || peek(s, n) != '>')
        return fail(s, "the name of a group is letters, digits and '_', and ends in '>'");
    buf_adds(s->out, "(");
    s->at += n + 1;
    return 0;
}

/* (?i) (?i-s:...) and (?:...). */
static int scan_flags(struct scan *s)
{
    size_t n = 2;
    bool negated = false;

    for (;; n++) {
        char c = peek(s, n);

        if (c == ':' || c == ')')
            break;
        if (c == '-' && !negated)
            negated = true;
        else if (c == '\0' || !strchr("imsU", c))
            return fail(
                s,
                "look-around, atomic groups, conditions, recursion and comments are not supported; "
                "flags are i, m, s and U");
    }
    if (n == 2 && peek(s, n) == ')')
        return fail(s, "(?) has no flags");
    if (peek(s, n - 1) == '-')
        return fail(s, "flags are missing after '-'");
    if (peek(s, n) == ')') { /* no group: holds to the end of the one around it */
        take(s, n + 1);
        s->can_repeat = false;
        return 1;
    }
    take(s, n + 1);
    return 0;
}

static int scan_open(struct scan *s)
{
    int step = 0;

    if (s->depth + 1 >= NEST_MAX)
        return fail(s, "groups are nested too deeply");
    if (ahead_is(s, STR("(?P<")))
        step = scan_group_name(s, 4);
    else if (ahead_is(s, STR("(?<")) && peek(s, 3) != '=' && peek(s, 3) != '!')
        step = scan_group_name(s, 3);
    else if (ahead_is(s, STR("(?")))
        step = scan_flags(s);
    else
        take(s, 1);
    if (step < 0)
        return -1;
    if (step == 0) {
        s->depth++;
        s->inner[s->depth] = 1;
        s->can_repeat = false;
    }
    return 0;
}

static int scan_close(struct scan *s)
{
    uint64_t inside;

    if (s->depth == 0)
        return fail(s, "a ) has no (");
    inside = s->inner[s->depth--];
    take(s, 1);
    s->can_repeat = true;
    s->atom = inside;
    if (s->inner[s->depth] < inside)
        s->inner[s->depth] = inside;
    return 0;
}

/* "{n}", "{n,}" or "{n,m}" at the front: its length, or 0 if the brace is literal. */
static size_t count_length(const struct scan *s, uint64_t *low, uint64_t *high)
{
    size_t n = 1, start = 1;
    bool ok;

    while (ascii_is_digit(peek(s, n)))
        n++;
    if (n == start)
        return 0;
    ok = str_uint(str_sub(s->in, s->at + start, n - start), 0, REPEAT_MAX, low);
    *high = *low;
    if (peek(s, n) == ',') {
        start = ++n;
        while (ascii_is_digit(peek(s, n)))
            n++;
        if (n > start)
            ok = str_uint(str_sub(s->in, s->at + start, n - start), 0, REPEAT_MAX, high) && ok;
    }
    if (peek(s, n) != '}')
        return 0;
    if (!ok)
        *low = *high = REPEAT_MAX + 1;
    return n + 1;
}

static int scan_repeat(struct scan *s, size_t length, uint64_t count)
{
    uint64_t low, high;

    if (!s->can_repeat)
        return fail(s, "there is nothing to repeat");
    if (count > REPEAT_MAX || s->atom * MAX(count, 1) > REPEAT_MAX)
        return fail(s, "repetition counts, and products of nested ones, may not exceed 1000");
    take(s, length);
    if (peek(s, 0) == '?')
        take(s, 1);
    if ((peek(s, 0) != '\0' && strchr("*+?", peek(s, 0))) ||
        (peek(s, 0) == '{' && count_length(s, &low, &high)))
        return fail(s, "a repetition cannot be repeated, and possessive ones are not supported");
    s->atom *= MAX(count, 1);
    if (s->inner[s->depth] < s->atom)
        s->inner[s->depth] = s->atom;
    s->can_repeat = false;
    return 0;
}

static int scan_brace(struct scan *s)
{
    uint64_t low = 0, high = 0;
    size_t n = count_length(s, &low, &high);

    if (n == 0) {
        buf_adds(s->out, "\\{");
        s->at++;
        atom(s);
        return 0;
    }
    if (low > high)
        return fail(s, "a repetition {n,m} needs n <= m");
    return scan_repeat(s, n, high);
}

static int scan_one(struct scan *s)
{
    switch (peek(s, 0)) {
    case '\\':
        return scan_backslash(s);
    case '[':
        return scan_class(s);
    case '(':
        return scan_open(s);
    case ')':
        return scan_close(s);
    case '*':
    case '+':
    case '?':
        return scan_repeat(s, 1, 1);
    case '{':
        return scan_brace(s);
    case '|':
        take(s, 1);
        s->can_repeat = false;
        return 0;
    default:
        take(s, 1);
        atom(s);
        return 0;
    }
}

int regex_translate(struct str pattern, struct buf *out, regex_token_fn *fn, void *arg,
                    struct err *err)
{
    struct scan s = {.in = pattern, .out = out, .err = err};

    if (pattern.n == 0)
        return err_set(err, ERR_INVALID, "a regular expression must not be empty");
    if (pattern.n > LIMIT_REGEX_BYTES)
        return err_set(err, ERR_LIMIT,
                       "a regular expression has at most %u bytes, this one has %zu",
                       LIMIT_REGEX_BYTES, pattern.n);
    if (memchr(pattern.p, '\0', pattern.n))
        return err_set(err, ERR_INVALID, "a regular expression may not hold a NUL byte");
    while (s.at < pattern.n) {
        const size_t start = s.at;

        if (scan_one(&s))
            return -1;
        if (fn)
            fn(arg, str_sub(pattern, start, s.at - start), s.depth);
    }
    if (s.depth > 0)
        return fail(&s, "a ( has no )");
    return 0;
}
