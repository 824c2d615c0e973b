/* CEL, the expression language of Telemetry: a syntax check, and a compiler for expressions over
 * the attributes of requests and connections (attribute.def).
 *
 * Flow:      the kinds validate with cel_check() and cel_compile(). The snapshot keeps the compiled
 *            expression, and proxy/telemetry/evaluate.c evaluates it.
 * Errors:    ERR_INVALID for bad syntax; ERR_UNSUPPORTED names a construct that weft cannot
 *            evaluate.
 * Ownership: the arena; cel_free() frees the regular expressions.
 * Threads:   any; an expression is immutable.
 * Limits:    nesting to CEL_DEPTH_MAX.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/err.h"
#include "mesh/expr/attribute.h"

/* Limit (Documents): Nesting depth of a CEL expression. If exceeded: The document is refused. */
#define CEL_DEPTH_MAX 64

enum cel_op {
    CEL_TEXT,
    CEL_INT,
    CEL_REAL,
    CEL_BOOL,
    CEL_DURATION, /* ms */
    CEL_ATTRIBUTE,
    CEL_HAS, /* is the attribute there? */
    CEL_LIST,
    /* of one operand */
    CEL_NOT,
    CEL_MINUS,
    CEL_SIZE,
    CEL_TO_TEXT,
    CEL_TO_INT,
    CEL_MATCHES, /* `regex` */
    /* of two */
    CEL_AND,
    CEL_OR,
    CEL_EQ,
    CEL_NE,
    CEL_LT,
    CEL_LE,
    CEL_GT,
    CEL_GE,
    CEL_IN, /* the second is a list */
    CEL_ADD,
    CEL_SUB,
    CEL_MUL,
    CEL_DIV,
    CEL_MOD,
    CEL_STARTS,
    CEL_ENDS,
    CEL_CONTAINS,
    /* of three */
    CEL_CHOOSE,
    CEL_PATH, /* while it is read: a name that is no attribute by itself */
};

struct expression {
    enum cel_op op;
    struct str text;
    int64_t number;
    double real;
    struct attribute_ref attribute;
    struct regex *regex;
    struct expression *operands;
    size_t count;
};

/* A field_check for the syntax. The error names the position. */
int cel_check(struct str text, struct err *err);
struct expression *cel_compile(struct arena *a, struct str text, struct err *err) MUST_USE;
/* A field_check that also compiles the expression. */
int cel_check_whole(struct str text, struct err *err);
void cel_free(const struct expression *e); /* NULL is fine */
