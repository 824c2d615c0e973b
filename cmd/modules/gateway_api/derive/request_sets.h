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
