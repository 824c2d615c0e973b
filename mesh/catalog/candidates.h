/* An index of the documents that may apply to a workload: policies, PeerAuthentications, Sidecars,
 * Services and ServiceEntries. It only shortens the list that the usual rules then search, so that
 * a host does not compare each of its services with each of its documents.
 *
 * Ownership: it borrows the catalog, whose documents must not change meanwhile.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/catalog/catalog.h"
#include "mesh/document/decode.h"

struct candidate_index {
    const struct catalog *catalog;
    struct multimap places; /* a hashed label -> elements of catalog.objects */
};

void candidates_init(struct candidate_index *x, const struct catalog *c);
void candidates_done(struct candidate_index *x); /* all zero is fine */
/* Return those for any of the services, in the order of the catalog. */
struct object_list candidates_for(const struct candidate_index *x,
                                  const struct local_service *const *services, size_t count,
                                  struct arena *a);
