/* Matching is bounded thrice: match limit (time), heap limit and depth limit (the interpreter's
 * memory, where the system allows no JIT), and a JIT stack of at most JIT_STACK_MAX. Whatever is
 * reached, the answer is MATCH_FAILED. */
#define PCRE2_CODE_UNIT_WIDTH 8

#include "mesh/expr/match.h"

#include <pcre2.h>
#include <pthread.h>
#include <string.h>

#include "mesh/base/ascii.h"
#include "mesh/base/buf.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/expr/regex_syntax.h"

/* Limit (HTTP): Steps to match a regular expression. If exceeded: The request is refused. */
#define MATCH_LIMIT 200000u /* some milliseconds at worst */
#define MATCH_DEPTH    20000u
#define MATCH_HEAP_KIB 2048u
#define JIT_STACK_MIN  (32u << 10)
/* Limit (HTTP): Size of the stack to match a regular expression.
 * If exceeded: The request is refused. */
#define JIT_STACK_MAX (2u << 20)
#define GROUPS_MAX     10u   /* \0 to \9 of a substitution */

struct regex {
    pcre2_code *code;
    bool is_anchored;
};

/* ---- compiled expressions ---- */

static pcre2_code *compile(struct str text, uint32_t options, struct err *err)
{
    pcre2_compile_context *context = pcre2_compile_context_create(NULL);
    PCRE2_UCHAR why[160];
    PCRE2_SIZE at = 0;
    pcre2_code *code;
    int status = 0;

    assert(context);
    pcre2_set_newline(context, PCRE2_NEWLINE_LF);
    code = pcre2_compile((PCRE2_SPTR)text.p, text.n,
                         options | PCRE2_DOLLAR_ENDONLY | PCRE2_UTF | PCRE2_MATCH_INVALID_UTF |
                             PCRE2_NEVER_BACKSLASH_C,
                         &status, &at, context);
    pcre2_compile_context_free(context);
    if (code) {
        /* Without executable memory (a hardened unit) matching is interpreted, under the same
         * limits. */
        (void)pcre2_jit_compile(code, PCRE2_JIT_COMPLETE);
        return code;
    }
    pcre2_get_error_message(status, why, sizeof(why));
    err_set(err, ERR_INVALID, "regular expression: %s", (const char *)why);
    return NULL;
}

static struct regex *regex_make(struct str pattern, uint32_t options, struct err *err)
{
    struct buf text;
    struct regex *r = NULL;
    pcre2_code *code = NULL;

    buf_init(&text, REGEX_TRANSLATED_BYTES);
    if (regex_translate(pattern, &text, NULL, NULL, err) == 0)
        code = compile(buf_str(&text), options, err);
    if (code) {
        r = MEM_NEW(struct regex);
        r->code = code;
        r->is_anchored = options & PCRE2_ANCHORED;
    }
    buf_done(&text);
    return r;
}

/* The anchors make a match cover the whole value, trying other alternatives until one does. */
struct regex *regex_new(struct str pattern, struct err *err)
{
    return regex_make(pattern, PCRE2_ANCHORED | PCRE2_ENDANCHORED | PCRE2_NO_AUTO_CAPTURE, err);
}

struct regex *regex_new_nocase(struct str pattern, struct err *err)
{
    return regex_make(pattern, PCRE2_ANCHORED | PCRE2_ENDANCHORED | PCRE2_NO_AUTO_CAPTURE | PCRE2_CASELESS, err);
}

struct regex *regex_new_search(struct str pattern, struct err *err)
{
    return regex_make(pattern, 0, err);
}

void regex_free(struct regex *r)
{
    if (!r)
        return;
    pcre2_code_free(r->code);
    mem_free(r);
}

int match_regex_check(struct str pattern, struct err *err)
{
    struct regex *r = regex_new(pattern, err);

    if (!r)
        return -1;
    regex_free(r);
    return 0;
}

/* What matching needs and may not be shared: one per thread, made at its first match, freed at its
 * end. */
struct matcher {
    pcre2_match_data *match;
    pcre2_match_context *limits;
    pcre2_jit_stack *stack;
};

static pthread_key_t matcher_key;
static pthread_once_t matcher_once = PTHREAD_ONCE_INIT;

static void matcher_free(void *arg)
{
    struct matcher *m = arg;

    pcre2_match_data_free(m->match);
    pcre2_match_context_free(m->limits);
    pcre2_jit_stack_free(m->stack);
    mem_free(m);
}

static void matcher_make_key(void)
{
    int status = pthread_key_create(&matcher_key, matcher_free);

    assert(status == 0);
    (void)status; /* read by assert alone */
}

static struct matcher *matcher(void)
{
    struct matcher *m;

    pthread_once(&matcher_once, matcher_make_key);
    m = pthread_getspecific(matcher_key);
    if (m)
        return m;
    m = MEM_NEW(struct matcher);
    m->match = pcre2_match_data_create(GROUPS_MAX, NULL);
    m->limits = pcre2_match_context_create(NULL);
    m->stack = pcre2_jit_stack_create(JIT_STACK_MIN, JIT_STACK_MAX, NULL);
    assert(m->match && m->limits);
    pcre2_set_match_limit(m->limits, MATCH_LIMIT);
    pcre2_set_depth_limit(m->limits, MATCH_DEPTH);
    pcre2_set_heap_limit(m->limits, MATCH_HEAP_KIB);
    if (m->stack)
        pcre2_jit_stack_assign(m->limits, NULL, m->stack);
    pthread_setspecific(matcher_key, m);
    return m;
}

enum match_result regex_match(const struct regex *r, struct str subject)
{
    struct matcher *m = matcher();
    int status = pcre2_match(r->code, (PCRE2_SPTR)(subject.p ? subject.p : ""), subject.n, 0, 0,
                             m->match, m->limits);
    const PCRE2_SIZE *found = pcre2_get_ovector_pointer(m->match);

    if (status < 0)
        return status == PCRE2_ERROR_NOMATCH ? MATCH_NO : MATCH_FAILED;
    /* The interpreter also anchors an expression at bytes that are no UTF-8. */
    return !r->is_anchored || (found[0] == 0 && found[1] == subject.n) ? MATCH_YES : MATCH_NO;
}

/* ---- substitution ---- */

int regex_check_substitution(const struct regex *r, struct str to, struct err *err)
{
    uint32_t groups = 0;

    pcre2_pattern_info(r->code, PCRE2_INFO_CAPTURECOUNT, &groups);
    for (size_t i = 0; i < to.n; i++) {
        if (to.p[i] != '\\')
            continue;
        i++;
        if (i == to.n || (!ascii_is_digit(to.p[i]) && to.p[i] != '\\'))
            return err_set(err, ERR_INVALID,
                           "in a substitution a backslash stands before a digit or a backslash");
        if (ascii_is_digit(to.p[i]) && (uint32_t)(to.p[i] - '0') > groups)
            return err_set(err, ERR_INVALID, "the expression has no group \\%c", to.p[i]);
    }
    return 0;
}

static void substitute(const struct matcher *m, int pairs, struct str subject, struct str to,
                       struct buf *out)
{
    const PCRE2_SIZE *at = pcre2_get_ovector_pointer(m->match);

    for (size_t i = 0; i < to.n; i++) {
        int group;

        if (to.p[i] != '\\' || i + 1 == to.n || !ascii_is_digit(to.p[i + 1])) {
            if (to.p[i] == '\\' && i + 1 < to.n)
                i++;
            buf_addc(out, to.p[i]);
            continue;
        }
        group = to.p[++i] - '0';
        /* Groups behind the last one that took part have no entry, others may be unset. */
        if (group < pairs && at[2 * group] != PCRE2_UNSET)
            buf_add(out, str_sub(subject, at[2 * group], at[2 * group + 1] - at[2 * group]));
    }
}

/* As RE2's GlobalReplace: an empty match right behind the last one does not count. */
enum match_result regex_replace(const struct regex *r, struct str subject, struct str to,
                                struct buf *out)
{
    struct matcher *m = matcher();
    const PCRE2_SIZE *found = pcre2_get_ovector_pointer(m->match);
    size_t at = 0, last = SIZE_MAX;
    bool any = false;

    while (at <= subject.n) {
        int pairs = pcre2_match(r->code, (PCRE2_SPTR)(subject.p ? subject.p : ""), subject.n, at,
                                0, m->match, m->limits);

        if (pairs == PCRE2_ERROR_NOMATCH)
            break;
        if (pairs < 0)
            return MATCH_FAILED;
        buf_add(out, str_sub(subject, at, found[0] - at));
        at = found[0];
        if (found[1] == at && at == last) {
            size_t one = MAX(str_utf8(str_sub(subject, at, subject.n)), (size_t)1);

            buf_add(out, str_sub(subject, at, one));
            at += one;
            continue;
        }
        substitute(m, pairs == 0 ? (int)GROUPS_MAX : pairs, subject, to, out);
        at = last = found[1];
        any = true;
    }
    if (at < subject.n)
        buf_add(out, str_sub(subject, at, subject.n - at));
    return any ? MATCH_YES : MATCH_NO;
}

/* ---- strings and hosts ---- */

static enum match_result verdict(bool yes)
{
    return yes ? MATCH_YES : MATCH_NO;
}

enum match_result match_string(const struct match_string *m, struct str value, bool nocase)
{
    switch (m->kind) {
    case MATCH_ANY:
    case MATCH_PRESENT:
        return MATCH_YES;
    case MATCH_EXACT:
        return verdict(nocase ? str_eq_nocase(value, m->text) : str_eq(value, m->text));
    case MATCH_PREFIX:
        return verdict(nocase ? str_starts_nocase(value, m->text) : str_starts(value, m->text));
    case MATCH_REGEX:
        return m->regex ? regex_match(m->regex, value) : MATCH_FAILED;
    }
    return MATCH_FAILED;
}

enum match_result match_optional(const struct match_string *m, bool present, struct str value)
{
    if (!present)
        return verdict(m->kind == MATCH_ANY);
    return match_string(m, value, false);
}

static bool is_wildcard(struct str pattern)
{
    return pattern.n > 0 && pattern.p[0] == '*';
}

bool match_host(struct str pattern, struct str host)
{
    if (!is_wildcard(pattern))
        return str_eq_nocase(pattern, host);
    return pattern.n == 1 || str_has_proper_suffix_nocase(host, str_sub(pattern, 1, pattern.n - 1));
}

bool match_host_covers(struct str outer, struct str inner)
{
    if (!is_wildcard(inner))
        return match_host(outer, inner);
    if (!is_wildcard(outer))
        return false;
    if (outer.n == 1)
        return true;
    /* The '*' of `inner` stands for at least one byte, so equal suffixes are covered. */
    return inner.n >= outer.n && str_has_proper_suffix_nocase(inner, str_sub(outer, 1, outer.n - 1));
}
