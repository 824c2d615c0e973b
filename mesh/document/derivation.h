/* The documents of the core's kinds that a module derives from those of its own, the originals.
 *
 * Flow:      the server stores the originals as they were written. The analysis and the catalog
 *            read what is derived from them, and findings and explanations name the originals.
 *            Deriving cannot fail. Without a module, nothing is derived.
 * Ownership: a derivation borrows the documents that it has read. A derived document is shared by
 *            all derivations in which it has the same text, and lives as long as one of them. So
 *            two derivations differ in the documents whose pointers differ.
 * Threads:   one.
 */
#pragma once

#include "mesh/kinds/kinds.h"

#define DERIVED_PREFIX "derived-"
#define DERIVED_DIGITS 12u

struct derivation_original {
    const struct object *document;
    double excess; /* what it repeats, see weight.h */
};

/* The module fills in all but the first three members. */
struct derivation {
    struct arena arena;
    struct str domain;
    const struct derivation_hooks *hooks; /* NULL: there is no module */
    struct derivation_state *state;       /* the module's own */
    struct object_list documents;         /* sorted by derivation_compare() */
    struct derivation_original *originals;
    size_t original_count;
    double excess; /* the sum of theirs */
};

int derivation_compare(const struct object_meta *a, const struct object_meta *b);
bool derive_is_reserved(struct str name); /* "derived-" and 12 hexadecimal digits */

/* `objects` may be of any kinds. `domain` is such as "cluster.local". `previous` may be NULL; the
 * documents that it borrows are not read. */
struct derivation *derive(struct object *const *objects, size_t count, struct str domain,
                          const struct derivation *previous);
/* Return the stored document of that kind, namespace and name, or NULL. */
typedef const struct object *derive_find_fn(const void *arg, const struct object_meta *m);
/* Derive for the state after a change, whose last `deletion_count` objects are deleted. A document
 * keeps the age of the one that it replaces, and a new one is the youngest. Without `find`, no
 * stored document is read that the originals only name. */
struct derivation *derive_change(const struct derivation *before, const struct object_list *touched,
                                 size_t deletion_count, derive_find_fn *find, const void *arg);
/* Does writing or deleting that document alter the derivation? `d` may be NULL. */
bool derivation_reads(const struct derivation *d, const struct object_meta *m);
void derivation_free(struct derivation *d); /* NULL is fine */

/* The derived documents, sorted by kind, namespace and name. They have no nodes. */
struct object_list derivation_documents(const struct derivation *d);
/* Return the derived document of that kind, namespace and name, or NULL. */
struct object *derivation_find(const struct derivation *d, const struct object_meta *m);
/* Return what the catalog is built from: `objects` without the translated kinds, and the derived
 * documents. If `objects` are sorted by the kind's name, namespace and name, so is the result. */
struct object_list derivation_rules(const struct derivation *d, struct object *const *objects,
                                    size_t count, struct arena *a);

/* The lists of rules of a VirtualService. */
enum derived_rules { DERIVED_HTTP, DERIVED_TLS, DERIVED_TCP, DERIVED_LISTS };

struct derived_origin {
    const struct object *document; /* NULL: the document is not derived */
    size_t index;                  /* in a route's `rules`, or in a Gateway's `listeners` */
};

/* The listener of a derived Gateway, or the oldest route of a derived VirtualService. One without
 * routes, which answers 404, comes from its listener. Other kinds come from a policy. */
struct derived_origin derivation_origin(const struct derivation *d, const struct object_meta *m);
/* The same for one rule of a derived VirtualService. */
struct derived_origin derivation_rule_origin(const struct derivation *d,
                                             const struct object_meta *m, enum derived_rules list,
                                             size_t rule);
/* Replace the names of derived documents in a text by those of their origins: "VirtualService
 * infra/derived-0123456789ab" becomes "HTTPRoute shop/web". */
struct str derivation_reword(const struct derivation *d, struct str text, struct arena *a);

/* The functions above call these, with their own arguments. All are required. */
struct derivation_hooks {
    void (*derive)(struct derivation *d, struct object *const *objects, size_t count,
                   const struct derivation *previous);
    void (*derive_change)(struct derivation *d, const struct derivation *before,
                          const struct object_list *touched, size_t deletion_count,
                          derive_find_fn *find, const void *arg);
    bool (*reads)(const struct derivation *d, const struct object_meta *m);
    /* `document` is an index in `documents`. A `rule` past the end stands for the whole. */
    struct derived_origin (*origin)(const struct derivation *d, size_t document,
                                    enum derived_rules list, size_t rule);
    void (*free_state)(struct derivation_state *state);
};
