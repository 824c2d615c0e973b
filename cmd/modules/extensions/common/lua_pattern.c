#include "cmd/modules/extensions/common/lua_pattern.h"

#include <ctype.h>

/* Limit (Lua): Nested backtracking points in the match of a pattern.
 * If exceeded: The error "pattern too complex". */
#define DEPTH_MAX 200

/* The rest of a match is tried by calls that give its end, or NULL. `p` is a place in the pattern,
 * `s` one in the text. */
static const char *match_rest(struct lua_match *m, const char *s, const char *p);

static const char *text_end(const struct lua_match *m)
{
    return m->text.p + m->text.n;
}

static const char *pattern_end(const struct lua_match *m)
{
    return m->pattern.p + m->pattern.n;
}

static const char *fail(struct lua_match *m, const char *why)
{
    if (!m->wrong)
        m->wrong = why;
    return NULL;
}

static bool step(struct lua_match *m)
{
    if (m->steps == 0) {
        fail(m, "a pattern takes too long for this text");
        return false;
    }
    m->steps--;
    return !m->wrong;
}

/* ---- one character ---- */

/* Behind the item at `p`: a character, an escaped one, or a set. NULL: it does not end. */
static const char *item_end(struct lua_match *m, const char *p)
{
    const char *end = pattern_end(m);

    if (*p == '%')
        return p + 1 < end ? p + 2 : fail(m, "malformed pattern (ends with '%')");
    if (*p++ != '[')
        return p;
    if (p < end && *p == '^')
        p++;
    do { /* a ']' that comes first is one of the set */
        if (p >= end)
            return fail(m, "malformed pattern (missing ']')");
        if (*p++ == '%')
            p++;
    } while (p >= end || *p != ']');
    return p + 1;
}

static bool is_of_class(unsigned char c, unsigned char class)
{
    bool is_one;

    switch (tolower(class)) {
    case 'a':
        is_one = isalpha(c);
        break;
    case 'c':
        is_one = iscntrl(c);
        break;
    case 'd':
        is_one = isdigit(c);
        break;
    case 'g':
        is_one = isgraph(c);
        break;
    case 'l':
        is_one = islower(c);
        break;
    case 'p':
        is_one = ispunct(c);
        break;
    case 's':
        is_one = isspace(c);
        break;
    case 'u':
        is_one = isupper(c);
        break;
    case 'w':
        is_one = isalnum(c);
        break;
    case 'x':
        is_one = isxdigit(c);
        break;
    case 'z':
        is_one = c == 0;
        break;
    default:
        return class == c;
    }
    return isupper(class) ? !is_one : is_one;
}

/* `p` is behind the '[', `last` at the ']'. */
static bool is_in_set(unsigned char c, const char *p, const char *last)
{
    bool found = false, is_negated = *p == '^';

    for (p += is_negated; p < last && !found; p++) {
        if (*p == '%') {
            found = is_of_class(c, (unsigned char)*++p);
        } else if (p + 2 < last && p[1] == '-') {
            found = (unsigned char)*p <= c && c <= (unsigned char)p[2];
            p += 2;
        } else {
            found = (unsigned char)*p == c;
        }
    }
    return found != is_negated;
}

static bool matches_one(const struct lua_match *m, const char *s, const char *p, const char *end)
{
    if (s >= text_end(m))
        return false;
    if (*p == '.')
        return true;
    if (*p == '%')
        return is_of_class((unsigned char)*s, (unsigned char)p[1]);
    return *p == '[' ? is_in_set((unsigned char)*s, p + 1, end - 1) : *p == *s;
}

/* ---- repetitions ---- */

static const char *match_longest(struct lua_match *m, const char *s, const char *p, const char *end)
{
    size_t n = 0;

    while (step(m) && matches_one(m, s + n, p, end))
        n++;
    for (;; n--) {
        const char *found = match_rest(m, s + n, end + 1);

        if (found || n == 0 || m->wrong)
            return found;
    }
}

static const char *match_shortest(struct lua_match *m, const char *s, const char *p,
                                  const char *end)
{
    for (;; s++) {
        const char *found = match_rest(m, s, end + 1);

        if (found || !step(m) || !matches_one(m, s, p, end))
            return found;
    }
}

/* ---- captures, and what is balanced or said before ---- */

static const char *open_capture(struct lua_match *m, const char *s, const char *p, bool is_position)
{
    struct lua_capture *c = &m->captures[m->capture_count];
    const char *found;

    if (m->capture_count == LUA_CAPTURES)
        return fail(m, "too many captures");
    *c = (struct lua_capture){.text = {s, 0}, .is_position = is_position, .is_open = !is_position};
    m->capture_count++;
    found = match_rest(m, s, p);
    if (!found)
        m->capture_count--;
    return found;
}

static const char *close_capture(struct lua_match *m, const char *s, const char *p)
{
    size_t i = m->capture_count;
    const char *found;

    while (i > 0 && !m->captures[i - 1].is_open)
        i--;
    if (i == 0)
        return fail(m, "invalid pattern capture");
    m->captures[i - 1].is_open = false;
    m->captures[i - 1].text.n = (size_t)(s - m->captures[i - 1].text.p);
    found = match_rest(m, s, p);
    if (!found)
        m->captures[i - 1].is_open = true;
    return found;
}

/* "%b()" */
static const char *match_balanced(struct lua_match *m, const char *s, const char *p)
{
    int open = 1;

    if (pattern_end(m) - p < 2)
        return fail(m, "missing arguments to '%b'");
    if (s >= text_end(m) || *s != p[0])
        return NULL;
    for (s++; s < text_end(m) && step(m); s++) {
        if (*s == p[1] && --open == 0)
            return match_rest(m, s + 1, p + 2);
        if (*s == p[0] && *s != p[1])
            open++;
    }
    return NULL;
}

/* "%f[set]": here a run of the set's characters begins. */
static const char *match_frontier(struct lua_match *m, const char *s, const char *p)
{
    const char *end;
    char before = s == m->text.p ? '\0' : s[-1], after = s < text_end(m) ? *s : '\0';

    if (p >= pattern_end(m) || *p != '[')
        return fail(m, "missing '[' after '%f' in pattern");
    end = item_end(m, p);
    if (!end || is_in_set((unsigned char)before, p + 1, end - 1) ||
        !is_in_set((unsigned char)after, p + 1, end - 1))
        return NULL;
    return match_rest(m, s, end);
}

/* "%1" */
static const char *match_again(struct lua_match *m, const char *s, const char *p)
{
    size_t i = (size_t)(*p - '1');
    struct str before;

    if (*p == '0' || i >= m->capture_count || m->captures[i].is_open)
        return fail(m, "invalid capture index");
    before = m->captures[i].text;
    if (m->captures[i].is_position || (size_t)(text_end(m) - s) < before.n ||
        (before.n > 0 && memcmp(s, before.p, before.n) != 0))
        return NULL;
    return match_rest(m, s + before.n, p + 1);
}

/* ---- the whole ---- */

/* An item that is repeated, as `suffix` says. */
static const char *match_repeated(struct lua_match *m, const char *s, const char *p,
                                  const char *end, char suffix)
{
    const char *found;

    if (suffix == '*')
        return match_longest(m, s, p, end);
    if (suffix == '-')
        return match_shortest(m, s, p, end);
    if (suffix == '+')
        return matches_one(m, s, p, end) ? match_longest(m, s + 1, p, end) : NULL;
    found = matches_one(m, s, p, end) ? match_rest(m, s + 1, end + 1) : NULL;
    return found || m->wrong ? found : match_rest(m, s, end + 1);
}

/* Match a special construct. Returns false for an ordinary item. */
static bool match_special(struct lua_match *m, const char *s, const char *p, const char **found)
{
    const char *end = pattern_end(m);
    char next = p + 1 < end ? p[1] : '\0';

    if (*p == '(')
        *found = next == ')' ? open_capture(m, s, p + 2, true) : open_capture(m, s, p + 1, false);
    else if (*p == ')')
        *found = close_capture(m, s, p + 1);
    else if (*p == '$' && p + 1 == end)
        *found = s == text_end(m) ? s : NULL;
    else if (*p == '%' && next == 'b')
        *found = match_balanced(m, s, p + 2);
    else if (*p == '%' && next == 'f')
        *found = match_frontier(m, s, p + 2);
    else if (*p == '%' && isdigit((unsigned char)next))
        *found = match_again(m, s, p + 1);
    else
        return false;
    return true;
}

/* Items without repetition are matched in a loop, without recursion. */
static const char *match_items(struct lua_match *m, const char *s, const char *p)
{
    const char *end = pattern_end(m), *next, *found;

    for (; p < end; p = next, s++) {
        if (!step(m))
            return NULL;
        if (match_special(m, s, p, &found))
            return found;
        next = item_end(m, p);
        if (!next)
            return NULL;
        if (next < end && *next != '\0' && strchr("*+?-", *next))
            return match_repeated(m, s, p, next, *next);
        if (!matches_one(m, s, p, next))
            return NULL;
    }
    return s;
}

static const char *match_rest(struct lua_match *m, const char *s, const char *p)
{
    const char *found;

    if (!step(m))
        return NULL;
    if (m->depth == DEPTH_MAX)
        return fail(m, "pattern too complex");
    m->depth++;
    found = match_items(m, s, p);
    m->depth--;
    return found;
}

bool lua_match_at(struct lua_match *m, size_t at)
{
    const char *from = m->text.p + at, *end;

    m->capture_count = 0;
    m->depth = 0;
    end = match_rest(m, from, m->pattern.p); /* not a C string */
    if (end)
        m->whole = (struct str){from, (size_t)(end - from)};
    return end != NULL;
}
