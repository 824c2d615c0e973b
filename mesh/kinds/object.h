/* A document as an object: its envelope, and how findings name it.
 *
 * Ownership: objects live in the arena that decode was given.
 * Threads:   constant once decoded.
 */
#pragma once

#include <stdarg.h>

#include "mesh/format/findings.h"
#include "mesh/format/node.h"
#include "mesh/schema/model.h"

/* Lists the codes of the warnings that a document does not get, separated by commas. */
#define SUPPRESS_ANNOTATION       "weft/suppress"
#define ISTIO_SUPPRESS_ANNOTATION "galley.istio.io/analyze-suppress"

struct kind; /* mesh/kinds/kinds.h */

struct object_meta {
    const struct kind *kind;
    struct str ns, name;
    struct labels labels, annotations;
    int64_t created_ms; /* creationTimestamp; 0 if it has none yet */
    /* the config revision that wrote it; 0 if unknown. Not part of the document */
    uint64_t revision;
    struct str file; /* where it was written; empty if unknown */
    unsigned line, column, document;
};

/* A decoded document. `spec` is the struct of its kind (struct virtual_service, ...); NULL for a
 * kind without one. */
struct object {
    struct object_meta meta;
    void *spec;
    const struct node *node; /* the whole document, NULL if not read from text */
    uint64_t digest;         /* of the resource that an agent has read it from; else 0 */
};

struct object_list {
    struct object **items;
    size_t count, cap;
};

void object_list_add(struct object_list *list, struct arena *a, struct object *o);

/* A finding about an object, at a node of it (NULL: at the object). The detail is printed; the rest
 * is filled in. */
struct finding *object_report(struct findings *f, const struct object_meta *m,
                              const struct node *at, enum finding_code code, enum severity severity,
                              const char *fmt, ...) PRINTF_LIKE(6, 7);

struct finding *object_report_v(struct findings *f, const struct object_meta *m,
                                const struct node *at, enum finding_code code,
                                enum severity severity, const char *fmt, va_list ap)
    PRINTF_LIKE(6, 0);

/* For sorting, the oldest first: creationTimestamp in whole seconds, then name, then namespace.
 * The server and every agent order rules by this. */
int object_older_first(const struct object *a, const struct object *b);
/* object_older_first for qsort of an array of pointers. */
int object_compare_age(const void *x, const void *y);

/* The namespace to which it belongs. A Namespace belongs to itself. */
struct str object_namespace(const struct object_meta *m);

/* "VirtualService shop/reviews" */
struct str object_label(struct arena *a, const struct object_meta *m);
