/* The input of a request to weft's own APIs. A table describes its JSON body, or its query.
 *
 *     static const struct request_member members[] = {
 *         {"name", REQUEST_TEXT, offsetof(struct rename, name), .is_required = true},
 *         {0},
 *     };
 *
 * A name that has no row is refused: a mistyped limit must not be ignored. So is an empty value
 * unless its row allows it, because it usually comes from a shell variable that is not set. An
 * empty body is an empty object. What is absent keeps the value that the caller has set.
 *
 * Ownership: texts and nodes point into the body and the arena.
 */
#pragma once

#include <stddef.h>

#include "mesh/base/arena.h"
#include "mesh/base/err.h"

struct node;

enum request_type {
    REQUEST_TEXT,     /* struct str, from a string or a number */
    REQUEST_LIST,     /* struct str with commas, from such a string or an array of strings */
    REQUEST_BOOL,     /* bool; in a query, the name alone is true */
    REQUEST_COUNT,    /* int64_t from 1 to `max`, from a number or a string */
    REQUEST_NUMBER,   /* int64_t from 0, likewise */
    REQUEST_DURATION, /* int64_t milliseconds, from a string such as "30s" */
    REQUEST_OBJECT,   /* const struct node * */
    REQUEST_ARRAY,    /* const struct node * */
    REQUEST_TEXTS,    /* the same, of strings; neither they nor the array may be empty */
};

/* A member of a body, or a parameter of a query. */
struct request_member {
    const char *name; /* NULL ends the table */
    enum request_type type;
    size_t offset;
    bool is_required;
    bool may_be_empty; /* "" leaves the value as it is; a switch in a query becomes true */
    /* The same, with the warning "NAME is empty, so IF_EMPTY". It is for what releases send. */
    const char *if_empty;
    bool takes_digits;      /* a switch in a query may also be 1 or 0 */
    bool selects_instances; /* a text NAME[@INSTANCE]; an empty instance gets a warning */
    int64_t max;
    const struct request_member *items; /* for those items of an array that are objects */
    const char *about;                  /* sentences in Markdown, for OpenAPI; may be NULL */
};

struct request_reader {
    struct arena *arena;
    /* The request changes nothing. Its optional texts may be empty, and of its query only the names
     * are checked. */
    bool only_reads;
    /* Returns 0 to ignore a name that has no row. NULL refuses all such names. */
    int (*on_unknown)(struct request_reader *reader, struct str name, struct err *err);
    struct node *warnings; /* a list of sentences; NULL while there is none */
};

/* Check an object or a query against its table, and fill in `out` unless that is NULL. */
int request_check_object(struct request_reader *reader, const struct node *object,
                         const struct request_member *members, void *out, struct err *err) MUST_USE;
int request_check_query(struct request_reader *reader, struct str query,
                        const struct request_member *members, void *out, struct err *err) MUST_USE;
void request_warn(struct request_reader *reader, struct str sentence);

/* Parse a body. A blank one is an empty object. */
int request_parse(struct str body, struct arena *a, struct node **out, struct err *err) MUST_USE;
/* True for a body that says nothing: {}, [], "" or null. */
bool request_is_void(const struct node *body);
/* One parameter of a query, decoded into the arena; false if it is absent. */
bool request_parameter(struct str query, struct str name, struct arena *a, struct str *value);
bool request_accepts_empty(const struct request_member *m);

/* Parse a body, and check it without warnings. */
int request_read(struct str body, const struct request_member *members, struct arena *a, void *out,
                 struct err *err) MUST_USE;
/* The same for an object within a body. */
int request_read_object(const struct node *object, const struct request_member *members,
                        struct arena *a, void *out, struct err *err) MUST_USE;
