/* The subset of CEL that weft evaluates: literals, attributes, operators and the functions below.
 * Precedence is as in the language definition, from the lowest: ?: then
 *
 * then && then comparisons and `in`, then + and -, then * / and %, then unary ! and -.
 */
#include "mesh/expr/cel.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/buf.h"
#include "mesh/expr/cel_names.h"
#include "mesh/expr/match.h"

/* Limit (Documents): Size of a string in a CEL expression. If exceeded: The document is refused. */
#define TEXT_MAX 4096u
/* Limit (Documents): Elements of a list in a CEL expression.
 * If exceeded: The document is refused. */
#define LIST_MAX 64u
/* Limit (Documents): Operators and operands of a CEL expression.
 * If exceeded: The document is refused. */
#define PARTS_MAX 256u /* nodes in all; evaluating and freeing recurse */

struct reader {
    struct arena *arena;
    const char *at, *end;
    size_t parts;
    struct err *err;
};

/* These return false with r->err set. cel_check() has already rejected bad syntax. */
static bool read_choice(struct reader *r, struct expression *out);

static bool fail(struct reader *r, struct str what)
{
    (void)err_set(r->err, ERR_UNSUPPORTED, "%.*s in an expression", STR_ARG(what));
    return false;
}

static void skip(struct reader *r)
{
    while (r->at < r->end && (*r->at == ' ' || *r->at == '\t' || *r->at == '\n' || *r->at == '\r'))
        r->at++;
}

static struct str rest(const struct reader *r)
{
    return (struct str){r->at, (size_t)(r->end - r->at)};
}

static bool is_word_char(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_';
}

/* Consume a punctuation token or a whole word, if it comes next. */
static bool accept_token(struct reader *r, const char *what)
{
    struct str s = str_from(what);

    skip(r);
    if (!str_starts(rest(r), s) ||
        (is_word_char(what[s.n - 1]) && r->at + s.n < r->end && is_word_char(r->at[s.n])))
        return false;
    r->at += s.n;
    return true;
}

static struct str read_word(struct reader *r)
{
    struct str s;

    skip(r);
    s = (struct str){r->at, 0};
    while (s.p + s.n < r->end && is_word_char(s.p[s.n]))
        s.n++;
    r->at += s.n;
    return s;
}

static struct expression *operands(struct reader *r, struct expression *e, enum cel_op op,
                                   size_t count)
{
    *e = (struct expression){
        .op = op, .operands = ARENA_ARRAY(r->arena, count, struct expression), .count = count};
    return e->operands;
}

/* ---- literals ---- */

static bool add_escape(struct reader *r, struct buf *b)
{
    static const char marks[] = "abfnrtv\\?\"'`", meant[] = "\a\b\f\n\r\t\v\\?\"'`";
    char c = *r->at++;
    const char *mark = c ? strchr(marks, c) : NULL;
    uint64_t code;
    size_t digits = c == 'x' ? 2 : c == 'u' ? 4 : 0;
    char text[4];

    if (mark) {
        buf_addc(b, meant[mark - marks]);
        return true;
    }
    if (digits == 0 || !str_hex(str_sub(rest(r), 0, digits), UINT32_MAX, &code))
        return fail(r, STR("such an escape"));
    r->at += digits;
    buf_add(b, (struct str){text, str_of_character((unsigned)code, text)});
    return true;
}

static bool read_text(struct reader *r, struct expression *out)
{
    bool is_raw = accept_token(r, "r\"") || accept_token(r, "r'"), ok = true;
    char quote;
    struct buf b;

    if (is_raw)
        r->at--;
    quote = *r->at++;
    if (r->end - r->at >= 2 && r->at[0] == quote && r->at[1] == quote)
        return fail(r, STR("a text in triple quotes"));
    buf_init(&b, TEXT_MAX);
    while (ok && r->at < r->end && *r->at != quote) {
        if (*r->at == '\\' && !is_raw) {
            r->at++;
            ok = add_escape(r, &b);
        } else {
            buf_addc(&b, *r->at++);
        }
    }
    r->at++;
    if (ok && b.failed)
        ok = fail(r, STR("so long a text"));
    *out = (struct expression){.op = CEL_TEXT, .text = arena_str(r->arena, buf_str(&b))};
    buf_done(&b);
    return ok;
}

static bool read_number(struct reader *r, struct expression *out)
{
    struct str s = {r->at, 0};
    int64_t number;
    double real;

    while (s.p + s.n < r->end &&
           (is_word_char(s.p[s.n]) || s.p[s.n] == '.' ||
            ((s.p[s.n] == '-' || s.p[s.n] == '+') && (s.p[s.n - 1] | 0x20) == 'e')))
        s.n++;
    r->at += s.n;
    if (str_ends(s, STR("u")))
        s.n--;
    if (str_int(s, 0, INT64_MAX, &number))
        *out = (struct expression){.op = CEL_INT, .number = number};
    else if (str_double(s, &real))
        *out = (struct expression){.op = CEL_REAL, .real = real};
    else
        return fail(r, s);
    return true;
}

/* ---- names ---- */

static bool resolve_path(struct reader *r, struct expression *e)
{
    struct str path = e->text;
    size_t at;

    if (e->op != CEL_PATH)
        return true;
    if (cel_attribute(r->arena, path, &e->attribute)) {
        e->op = CEL_ATTRIBUTE;
        return true;
    }
    if (str_find(path, STR("_peer"), &at) && str_find(path, STR("labels"), &at))
        path = arena_printf(r->arena, "%.*s (of a peer's labels, app and version are known)",
                            STR_ARG(path));
    else if (!str_has(path, '.') && !str_has(path, '['))
        path = arena_printf(r->arena, "%.*s (a text stands in quotes)", STR_ARG(path));
    return fail(r, path);
}

/* Arguments up to the ')'; a target, if any, is the first operand. */
static bool read_arguments(struct reader *r, struct expression *args, size_t from, size_t want,
                           struct str name)
{
    for (size_t i = from; i < want; i++) {
        if ((i > from && !accept_token(r, ",")) || !read_choice(r, &args[i]))
            return r->err->code ? false : fail(r, name);
    }
    return accept_token(r, ")") ? true : fail(r, name);
}

static const struct {
    const char *name;
    enum cel_op op;
    size_t count; /* of operands, with what the function is called on */
    bool is_method, is_function;
} functions[] = {
    {"startsWith", CEL_STARTS, 2, true, false}, {"endsWith", CEL_ENDS, 2, true, false},
    {"contains", CEL_CONTAINS, 2, true, false}, {"matches", CEL_MATCHES, 2, true, true},
    {"size", CEL_SIZE, 1, true, true},          {"string", CEL_TO_TEXT, 1, false, true},
    {"int", CEL_TO_INT, 1, false, true},        {"has", CEL_HAS, 1, false, true},
    {"duration", CEL_DURATION, 1, false, true},
};

/* Some calls are evaluated at compile time. */
static bool finish_call(struct reader *r, struct expression *e)
{
    struct expression *args = e->operands;
    int64_t ns;

    if (e->op == CEL_HAS) {
        if (args[0].op != CEL_ATTRIBUTE)
            return fail(r, STR("has() of what is no attribute"));
        *e = (struct expression){.op = CEL_HAS, .attribute = args[0].attribute};
    } else if (e->op == CEL_DURATION) {
        if (args[0].op != CEL_TEXT || !str_duration(args[0].text, &ns))
            return fail(r, STR("duration() of what is none, such as \"1.5s\","));
        *e = (struct expression){.op = CEL_DURATION, .number = ns / 1000000};
    } else if (e->op == CEL_MATCHES) {
        if (args[1].op != CEL_TEXT)
            return fail(r, STR("matches() with a pattern that is not fixed"));
        e->regex = regex_new_search(args[1].text, r->err);
        return e->regex != NULL;
    }
    return true;
}

static bool read_call(struct reader *r, struct str name, const struct expression *target,
                      struct expression *out)
{
    for (size_t i = 0; i < COUNT(functions); i++) {
        struct expression *args;

        if (!str_eq(str_from(functions[i].name), name) ||
            !(target ? functions[i].is_method : functions[i].is_function))
            continue;
        args = operands(r, out, functions[i].op, functions[i].count);
        if (target)
            args[0] = *target;
        return read_arguments(r, args, target != NULL, functions[i].count, name) &&
               finish_call(r, out);
    }
    return fail(r, arena_printf(r->arena, "%.*s()", STR_ARG(name)));
}

static bool read_list(struct reader *r, struct expression *out)
{
    struct expression *items = operands(r, out, CEL_LIST, LIST_MAX);

    for (out->count = 0; !accept_token(r, "]"); out->count++) {
        if (out->count == LIST_MAX)
            return fail(r, STR("so long a list"));
        if ((out->count > 0 && !accept_token(r, ",")) || !read_choice(r, &items[out->count]))
            return r->err->code ? false : fail(r, STR("such a list"));
    }
    return true;
}

static bool read_primary(struct reader *r, struct expression *out)
{
    struct str name;

    skip(r);
    if (accept_token(r, "("))
        return read_choice(r, out) && (accept_token(r, ")") || fail(r, STR("such an expression")));
    if (accept_token(r, "["))
        return read_list(r, out);
    if (r->at < r->end && (*r->at == '"' || *r->at == '\'' || str_starts(rest(r), STR("r\"")) ||
                           str_starts(rest(r), STR("r'"))))
        return read_text(r, out);
    if (r->at < r->end && *r->at >= '0' && *r->at <= '9')
        return read_number(r, out);
    if (accept_token(r, "true") || accept_token(r, "false")) {
        *out = (struct expression){.op = CEL_BOOL, .number = r->at[-2] == 'u'};
        return true;
    }
    name = read_word(r);
    if (name.n == 0)
        return fail(r, str_sub(rest(r), 0, 1));
    if (accept_token(r, "("))
        return read_call(r, name, NULL, out);
    *out = (struct expression){.op = CEL_PATH, .text = name};
    return true;
}

/* Members make a path longer, until a function is called on it. */
static bool read_member(struct reader *r, struct expression *out)
{
    struct expression target;
    struct str name;

    if (!read_primary(r, out))
        return false;
    for (;;) {
        bool is_index = accept_token(r, "[");

        if (!is_index && !accept_token(r, "."))
            return true;
        if (is_index) {
            target = (struct expression){0};
            if (out->op != CEL_PATH || !read_choice(r, &target) || target.op != CEL_TEXT ||
                !accept_token(r, "]")) {
                cel_free(&target);
                return r->err->code ? false : fail(r, STR("an index that is no fixed text"));
            }
            out->text =
                arena_printf(r->arena, "%.*s[%.*s]", STR_ARG(out->text), STR_ARG(target.text));
            continue;
        }
        name = read_word(r);
        if (accept_token(r, "(")) {
            target = *out;
            if (!resolve_path(r, &target) || !read_call(r, name, &target, out))
                return false;
        } else if (out->op == CEL_PATH) {
            out->text = arena_printf(r->arena, "%.*s.%.*s", STR_ARG(out->text), STR_ARG(name));
        } else {
            return fail(r, name);
        }
    }
}

/* ---- operators ---- */

static bool read_unary(struct reader *r, struct expression *out)
{
    enum cel_op op = accept_token(r, "!") ? CEL_NOT : accept_token(r, "-") ? CEL_MINUS : CEL_TEXT;

    if (r->parts++ == PARTS_MAX)
        return fail(r, STR("so many parts"));
    if (op == CEL_TEXT)
        return read_member(r, out);
    return read_unary(r, operands(r, out, op, 1)) && resolve_path(r, out->operands);
}

/* A longer token comes before its prefix. */
static const struct {
    const char *mark;
    enum cel_op op;
    unsigned level; /* higher binds tighter */
} operators[] = {
    {"||", CEL_OR, 0}, {"&&", CEL_AND, 1}, {"==", CEL_EQ, 2}, {"!=", CEL_NE, 2}, {"<=", CEL_LE, 2},
    {">=", CEL_GE, 2}, {"<", CEL_LT, 2},   {">", CEL_GT, 2},  {"in", CEL_IN, 2}, {"+", CEL_ADD, 3},
    {"-", CEL_SUB, 3}, {"*", CEL_MUL, 4},  {"/", CEL_DIV, 4}, {"%", CEL_MOD, 4},
};

#define LEVELS 5u

/* "x-user" in request.headers */
static bool finish_in(struct reader *r, struct expression *e)
{
    struct expression *x = e->operands;

    if (x[1].op == CEL_LIST)
        return resolve_path(r, &x[0]);
    if (x[1].op != CEL_PATH || x[0].op != CEL_TEXT)
        return fail(r, STR("`in` with what is neither a list nor the headers"));
    x[1].text = arena_printf(r->arena, "%.*s[%.*s]", STR_ARG(x[1].text), STR_ARG(x[0].text));
    if (!resolve_path(r, &x[1]))
        return false;
    *e = (struct expression){.op = CEL_HAS, .attribute = x[1].attribute};
    return true;
}

static bool read_operator(struct reader *r, unsigned level, enum cel_op *op)
{
    for (size_t i = 0; i < COUNT(operators); i++) {
        if (operators[i].level == level && accept_token(r, operators[i].mark)) {
            *op = operators[i].op;
            return true;
        }
    }
    return false;
}

static bool read_level(struct reader *r, unsigned level, struct expression *out)
{
    enum cel_op op;

    if (level == LEVELS)
        return read_unary(r, out);
    if (!read_level(r, level + 1, out))
        return false;
    while (read_operator(r, level, &op)) {
        struct expression first = *out, *x = operands(r, out, op, 2);

        x[0] = first;
        if (!read_level(r, level + 1, &x[1]) ||
            !(op == CEL_IN ? finish_in(r, out) : resolve_path(r, &x[0]) && resolve_path(r, &x[1])))
            return false;
    }
    return true;
}

static bool read_choice(struct reader *r, struct expression *out)
{
    struct expression first, *x;

    if (!read_level(r, 0, out))
        return false;
    if (!accept_token(r, "?"))
        return resolve_path(r, out);
    first = *out;
    x = operands(r, out, CEL_CHOOSE, 3);
    x[0] = first;
    if (!resolve_path(r, &x[0]) || !read_level(r, 0, &x[1]) || !resolve_path(r, &x[1]))
        return false;
    return accept_token(r, ":") ? read_choice(r, &x[2]) : fail(r, STR("such a choice"));
}

struct expression *cel_compile(struct arena *a, struct str text, struct err *err)
{
    const char *start = text.p ? text.p : "";
    struct reader r = {.arena = a, .at = start, .end = start + text.n, .err = err};
    struct expression *e = ARENA_NEW(a, struct expression);

    if (cel_check(text, err))
        return NULL;
    err->code = ERR_NONE;
    if (read_choice(&r, e)) {
        skip(&r);
        if (r.at == r.end)
            return e;
        (void)fail(&r, rest(&r));
    }
    cel_free(e);
    return NULL;
}

void cel_free(const struct expression *e)
{
    if (!e)
        return;
    regex_free(e->regex);
    for (size_t i = 0; i < e->count; i++)
        cel_free(&e->operands[i]);
}

int cel_check_whole(struct str text, struct err *err)
{
    struct arena a;
    struct expression *e;

    arena_init(&a);
    e = cel_compile(&a, text, err);
    cel_free(e);
    arena_done(&a);
    return e ? 0 : -1;
}
