/* The requests that the HTTP rules of a route or VirtualService take, so that those of two
 * documents for one host can be compared.
 *
 * Where a comparison cannot be decided, as for most pairs of regular expressions, a set is not
 * within another, and overlaps with it.
 *
 * Ownership: it borrows the documents. Start with a zeroed struct; request_sets_done() frees it.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/expr/match.h"

struct object;
struct request_set;

/* Limit (Documents): In a change by an editor of some namespaces, the matches of its routes times
 * those of all routes for the same hosts, where several namespaces share a host. If exceeded:
 * WEFT1701. */
#define REQUEST_COMPARISONS_MAX 25000000u

struct request_sets {
    struct arena arena;
    struct request_set *items;
    size_t count, cap;
};

/* Add one set for each match. A VirtualService takes precedence by `created_ms`. */
void request_sets_add(struct request_sets *all, const struct object *document, int64_t created_ms);
void request_sets_done(struct request_sets *all);

/* An editor, during one change. */
struct sharing_editor {
    struct str namespaces; /* separated by commas */
    struct arena *arena;
    size_t comparisons; /* see request_sets_judge() */
};

enum request_verdict {
    REQUESTS_KEPT,
    REQUESTS_NOT_GIVEN, /* a match is within none of `given` */
    REQUESTS_TAKEN,     /* it is, but would newly take precedence over one of `others` */
    REQUESTS_TOO_MANY,  /* see REQUEST_COMPARISONS_MAX */
};

/* Do the matches of `wanted` gain no request, compared with those of `given`? If they do, *path is
 * that of the match, as it was written. `comparisons` is the count so far. */
enum request_verdict request_sets_judge(const struct request_sets *wanted,
                                        const struct request_sets *given,
                                        const struct request_sets *others, size_t *comparisons,
                                        struct str *path);

/* ---- for the kinds of routes, which add their own sets ---- */

#define REQUEST_RANKS 5

/* Those before SUBJECT_CALLER are properties of a request. */
enum request_subject { SUBJECT_HEADER, SUBJECT_QUERY, SUBJECT_ABSENT_HEADER, SUBJECT_CALLER };

struct request_condition {
    enum request_subject subject;
    struct str name;
    enum match_kind kind;
    struct str text;
    const struct request_condition *next;
};

struct request_set {
    const struct object *document;
    enum match_kind kind; /* of the path: MATCH_EXACT, MATCH_PREFIX or MATCH_REGEX */
    struct str path;      /* as written */
    struct str start;     /* of every path in the set */
    bool ignores_case;
    const struct request_condition *conditions;
    size_t condition_count;
    int64_t
        ranks[REQUEST_RANKS]; /* the first that differs decides, and the higher takes precedence */
};

/* A condition of MATCH_ANY, or an empty text, requires nothing. */
void request_set_require(struct request_set *s, struct arena *a, struct request_condition c);
void request_set_require_exact(struct request_set *s, struct arena *a, enum request_subject subject,
                               struct str name, struct str text);
void request_sets_push(struct request_sets *all, struct request_set s);
