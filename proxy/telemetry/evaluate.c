#include "proxy/telemetry/evaluate.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/uninitialized.h"
#include "mesh/expr/match.h"
#include "proxy/telemetry/facts.h"

#define IGNORED __attribute__((unused))

enum value_kind { NOTHING, BOOL, INT, REAL, TEXT, DURATION };

/* Computed strings are in the expression's scratch. A string that does not fit has no value. */
struct value {
    enum value_kind kind;
    union {
        int64_t number; /* BOOL, INT, DURATION */
        double real;
        struct str text;
    };
    const struct node *source; /* of a number or boolean in metadata; else NULL */
};

struct evaluator {
    const struct stream_info *s;
    char *at, *end; /* free scratch */
};

static const struct value nothing;

static struct value evaluate(struct evaluator *w, const struct expression *e);

static struct value of_bool(bool is_true)
{
    return (struct value){.kind = BOOL, .number = is_true};
}

static struct value of_int(int64_t number)
{
    return (struct value){.kind = INT, .number = number};
}

static struct value of_text(struct str text)
{
    return (struct value){.kind = TEXT, .text = text};
}

static struct value of_real(double real)
{
    return (struct value){.kind = REAL, .real = real};
}

static struct value first(struct evaluator *w, const struct expression *e)
{
    return evaluate(w, &e->operands[0]);
}

static struct value second(struct evaluator *w, const struct expression *e)
{
    return evaluate(w, &e->operands[1]);
}

/* A copy that outlives the scratch of an attribute. */
static struct value keep(struct evaluator *w, struct str text)
{
    char *to = w->at;

    if (text.n > (size_t)(w->end - w->at))
        return nothing;
    if (text.n > 0)
        memcpy(to, text.p, text.n);
    w->at += text.n;
    return of_text((struct str){to, text.n});
}

static struct value join(struct evaluator *w, struct str a, struct str b)
{
    struct value before = keep(w, a), behind = keep(w, b);

    if (before.kind == NOTHING || behind.kind == NOTHING)
        return nothing;
    return of_text((struct str){before.text.p, a.n + b.n});
}

/* Metadata keeps the type that a script gave it. */
static struct value metadata(const struct stream_info *s, struct str path, struct str text)
{
    const struct node *n = facts_metadata(s, path);
    struct value v = {.source = n};

    if (n && n->kind == NODE_BOOL) {
        v.kind = BOOL;
        v.number = str_eq(text, STR("true"));
    } else if (n && n->kind == NODE_NUMBER && str_int(text, INT64_MIN, INT64_MAX, &v.number)) {
        v.kind = INT;
    } else if (n && n->kind == NODE_NUMBER && str_double(text, &v.real)) {
        v.kind = REAL;
    }
    return v.kind == NOTHING ? of_text(text) : v;
}

static struct value attribute(struct evaluator *w, const struct expression *e)
{
    const struct attribute_ref *a = &e->attribute;
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct attribute_value v = attribute_get(w->s, a, scratch);
    struct str text;

    if (!v.is_there)
        return nothing;
    if (a->id == ATTRIBUTE_METADATA)
        return metadata(w->s, a->name, v.text);
    switch (attribute_kind(a->id)) {
    case VALUE_NUMBER:
        return of_int(v.number);
    case VALUE_MS:
    case VALUE_SPAN:
        return (struct value){.kind = DURATION, .number = v.number};
    case VALUE_BOOL:
        return of_bool(v.number != 0);
    case VALUE_PORT:
        return of_int(v.address->port);
    case VALUE_TEXT:
    case VALUE_FIELD:
    case VALUE_ITEMS:
    case VALUE_ADDRESS:
    case VALUE_IP:
    case VALUE_TIME:
    case VALUE_ACCOUNT:
    case VALUE_DOMAIN:
    case VALUE_WORD:
    case VALUE_CLAIM:
    case VALUE_KINDS:
        break;
    }
    text = attribute_text(w->s, a, scratch);
    return text.p >= scratch && text.p < scratch + sizeof(scratch) ? keep(w, text) : of_text(text);
}

/* ---- comparisons ---- */

static bool is_number(struct value v)
{
    return v.kind == INT || v.kind == REAL;
}

static double real_of(struct value v)
{
    return v.kind == REAL ? v.real : (double)v.number;
}

/* False: they cannot be compared. */
static bool compare(struct value a, struct value b, int *out)
{
    /* Expressions for earlier releases compare all metadata with strings. */
    if (a.source && b.kind == TEXT)
        a = of_text(a.source->text);
    if (b.source && a.kind == TEXT)
        b = of_text(b.source->text);
    if (a.kind == TEXT && b.kind == TEXT) {
        *out = str_cmp(a.text, b.text);
    } else if (a.kind == b.kind && a.kind != NOTHING && a.kind != REAL) {
        *out = (a.number > b.number) - (a.number < b.number);
    } else if (is_number(a) && is_number(b)) {
        *out = (real_of(a) > real_of(b)) - (real_of(a) < real_of(b));
    } else {
        return false;
    }
    return true;
}

static struct value relation(struct evaluator *w, const struct expression *e)
{
    struct value a = first(w, e), b = second(w, e);
    enum cel_op op = e->op;
    int order;

    if (!compare(a, b, &order))
        return nothing;
    return of_bool(op == CEL_EQ   ? order == 0
                   : op == CEL_NE ? order != 0
                   : op == CEL_LT ? order < 0
                   : op == CEL_LE ? order <= 0
                   : op == CEL_GT ? order > 0
                                  : order >= 0);
}

static struct value is_in(struct evaluator *w, const struct expression *e)
{
    const struct expression *list = &e->operands[1];
    struct value v = first(w, e);
    int order;

    for (size_t i = 0; i < list->count; i++) {
        if (compare(v, evaluate(w, &list->operands[i]), &order) && order == 0)
            return of_bool(true);
    }
    return v.kind == NOTHING ? nothing : of_bool(false);
}

/* ---- logic: one side decides where the other has no value ---- */

static struct value logic(struct evaluator *w, const struct expression *e)
{
    bool decisive = e->op == CEL_OR;
    struct value a = first(w, e), b;

    if (a.kind == BOOL && (a.number != 0) == decisive)
        return a;
    b = second(w, e);
    if (b.kind == BOOL && (b.number != 0) == decisive)
        return b;
    return a.kind == BOOL && b.kind == BOOL ? a : nothing;
}

static struct value not(struct evaluator * w, const struct expression *e)
{
    struct value v = first(w, e);

    return v.kind == BOOL ? of_bool(!v.number) : nothing;
}

static struct value choose(struct evaluator *w, const struct expression *e)
{
    struct value v = first(w, e);

    return v.kind == BOOL ? evaluate(w, &e->operands[v.number ? 1 : 2]) : nothing;
}

/* ---- numbers ---- */

static struct value minus(struct evaluator *w, const struct expression *e)
{
    struct value v = first(w, e);

    if (v.kind == REAL)
        return of_real(-v.real);
    return v.kind == INT && v.number != INT64_MIN ? of_int(-v.number) : nothing;
}

static struct value arithmetic(struct evaluator *w, const struct expression *e)
{
    struct value a = first(w, e), b = second(w, e), out = {.kind = a.kind};
    enum cel_op op = e->op;
    bool is_over;

    if (op == CEL_ADD && a.kind == TEXT && b.kind == TEXT)
        return join(w, a.text, b.text);
    if (a.kind != b.kind || !(is_number(a) || (a.kind == DURATION && op <= CEL_SUB)))
        return nothing;
    if (a.kind == REAL) {
        if (op == CEL_MOD)
            return nothing;
        return of_real(op == CEL_ADD   ? a.real + b.real
                       : op == CEL_SUB ? a.real - b.real
                       : op == CEL_MUL ? a.real * b.real
                                       : a.real / b.real);
    }
    if (op == CEL_DIV || op == CEL_MOD) {
        if (b.number == 0 || (a.number == INT64_MIN && b.number == -1))
            return nothing;
        return of_int(op == CEL_DIV ? a.number / b.number : a.number % b.number);
    }
    is_over = op == CEL_ADD   ? __builtin_add_overflow(a.number, b.number, &out.number)
              : op == CEL_SUB ? __builtin_sub_overflow(a.number, b.number, &out.number)
                              : __builtin_mul_overflow(a.number, b.number, &out.number);
    return is_over ? nothing : out;
}

static struct value to_int(struct evaluator *w, const struct expression *e)
{
    struct value v = first(w, e);
    int64_t number;

    if (v.kind == TEXT)
        return str_int(v.text, INT64_MIN, INT64_MAX, &number) ? of_int(number) : nothing;
    if (v.kind == REAL)
        return fabs(v.real) < 9e18 ? of_int((int64_t)v.real) : nothing;
    return v.kind == INT ? v : nothing;
}

/* ---- texts ---- */

static struct value size(struct evaluator *w, const struct expression *e)
{
    struct value v = first(w, e);

    return v.kind == TEXT ? of_int((int64_t)v.text.n) : nothing;
}

static struct value part(struct evaluator *w, const struct expression *e)
{
    struct value a = first(w, e), b = second(w, e);
    size_t at;

    if (a.kind != TEXT || b.kind != TEXT)
        return nothing;
    return of_bool(e->op == CEL_STARTS ? str_starts(a.text, b.text)
                   : e->op == CEL_ENDS ? str_ends(a.text, b.text)
                                       : str_find(a.text, b.text, &at));
}

static struct value matches(struct evaluator *w, const struct expression *e)
{
    struct value v = first(w, e);

    return v.kind == TEXT ? of_bool(regex_match(e->regex, v.text) == MATCH_YES) : nothing;
}

static struct value format_value(struct evaluator *w, struct value v)
{
    char text[64];

    switch (v.kind) {
    case NOTHING:
    case TEXT:
        break;
    case BOOL:
        return of_text(v.number ? STR("true") : STR("false"));
    case INT:
        (void)snprintf(text, sizeof(text), "%lld", (long long)v.number);
        return keep(w, str_from(text));
    case REAL:
        (void)snprintf(text, sizeof(text), "%.15g", v.real);
        return keep(w, str_from(text));
    case DURATION:
        (void)snprintf(text, sizeof(text), "%gs", (double)v.number / 1000);
        return keep(w, str_from(text));
    }
    return v;
}

static struct value to_text(struct evaluator *w, const struct expression *e)
{
    return format_value(w, first(w, e));
}

/* ---- the whole ---- */

static struct value literal(IGNORED struct evaluator *w, const struct expression *e)
{
    static const enum value_kind kinds[] = {[CEL_TEXT] = TEXT,
                                            [CEL_INT] = INT,
                                            [CEL_REAL] = REAL,
                                            [CEL_BOOL] = BOOL,
                                            [CEL_DURATION] = DURATION};

    if (e->op == CEL_TEXT)
        return of_text(e->text);
    return e->op == CEL_REAL ? of_real(e->real)
                             : (struct value){.kind = kinds[e->op], .number = e->number};
}

/* Without a response, response.code is not set, and reads as 0 like an unset field of a message. */
static struct value has(struct evaluator *w, const struct expression *e)
{
    if (e->attribute.id == ATTRIBUTE_RESPONSE_CODE)
        return of_bool(w->s->status != 0);
    return of_bool(attribute(w, e).kind != NOTHING);
}

typedef struct value operation(struct evaluator *w, const struct expression *e);

static operation *const operations[] = {
    [CEL_TEXT] = literal,    [CEL_INT] = literal,      [CEL_REAL] = literal,
    [CEL_BOOL] = literal,    [CEL_DURATION] = literal, [CEL_ATTRIBUTE] = attribute,
    [CEL_HAS] = has,         [CEL_NOT] = not,          [CEL_MINUS] = minus,
    [CEL_SIZE] = size,       [CEL_TO_TEXT] = to_text,  [CEL_TO_INT] = to_int,
    [CEL_MATCHES] = matches, [CEL_AND] = logic,        [CEL_OR] = logic,
    [CEL_EQ] = relation,     [CEL_NE] = relation,      [CEL_LT] = relation,
    [CEL_LE] = relation,     [CEL_GT] = relation,      [CEL_GE] = relation,
    [CEL_IN] = is_in,        [CEL_ADD] = arithmetic,   [CEL_SUB] = arithmetic,
    [CEL_MUL] = arithmetic,  [CEL_DIV] = arithmetic,   [CEL_MOD] = arithmetic,
    [CEL_STARTS] = part,     [CEL_ENDS] = part,        [CEL_CONTAINS] = part,
    [CEL_CHOOSE] = choose,
};

/* A list by itself has no value. */
static struct value evaluate(struct evaluator *w, const struct expression *e)
{
    return e->op < COUNT(operations) && operations[e->op] ? operations[e->op](w, e) : nothing;
}

bool expression_is_true(const struct expression *e, const struct stream_info *s)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    struct evaluator w = {s, scratch, scratch + sizeof(scratch)};
    struct value v = evaluate(&w, e);

    return v.kind == BOOL && v.number;
}

struct str expression_text(const struct expression *e, const struct stream_info *s,
                           char scratch[ATTRIBUTE_TEXT_MAX])
{
    struct evaluator w = {s, scratch, scratch + ATTRIBUTE_TEXT_MAX};
    struct value v = format_value(&w, evaluate(&w, e));

    return v.kind == TEXT ? v.text : STR_NONE;
}

/* ---- whose rules ---- */

const struct telemetry_rules *telemetry_of(const struct stream_info *s)
{
    const struct listener *l = s->listener ? s->listener : s->client->listener;

    if (!s->rules)
        return NULL;
    /* A connection that found no listener goes by the rules of the host. */
    return l ? snapshot_telemetry(s->rules, l) : s->rules->telemetry.caller;
}

int64_t telemetry_report_ms(const struct stream_info *s)
{
    const struct telemetry_rules *r = telemetry_of(s);

    return r ? r->report_ms : LIMIT_REPORT_MS;
}

struct str telemetry_environment(const struct stream_info *s, struct str name)
{
    struct str value;

    return telemetry_variable(telemetry_of(s), name, &value) ? value
                                                             : str_from(getenv(str_cstr(name)));
}
