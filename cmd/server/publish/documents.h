/* The documents of the latest revision (the head), decoded once for each revision of a document.
 *
 * Flow:      publish.c follows the head, builds the catalog, and then sweeps replaced documents.
 * Ownership: an object that was replaced or deleted stays until documents_sweep.
 */
#pragma once

#include "mesh/analysis/validate_set.h"
#include "mesh/base/err.h"
#include "mesh/kinds/object.h"

struct derivation;
struct documents;
struct revision_object;
struct revisions;

struct documents *documents_new(struct str domain);
void documents_free(struct documents *d);

/* If a stored document no longer decodes, nothing changes and the error names it. An upgrade thus
 * cannot drop a policy. */
int documents_follow(struct documents *d, const struct revisions *r, struct err *err) MUST_USE;
void documents_sweep(struct documents *d);
/* Decode a document that is about to be committed, so that following a large commit is quick. */
int documents_prepare(struct documents *d, struct str key, const struct revision_object *row,
                      struct err *err) MUST_USE;
void documents_drop_prepared(struct documents *d);
/* Sorted by kind, namespace and name. */
struct object *const *documents_all(const struct documents *d, size_t *count);
/* The same, with derived documents in place of those of the Kubernetes Gateway API. */
struct object *const *documents_rules(const struct documents *d, size_t *count);
/* Visit those that are unsafe whatever the others say. The findings have no texts. */
void documents_find_unsafe(const struct documents *d, validate_unsafe_fn *found, void *arg);
const struct derivation *documents_derivation(const struct documents *d);
struct validate_index *documents_index(const struct documents *d);
