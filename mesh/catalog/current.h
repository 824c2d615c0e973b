/* The whole mesh as it is now: the catalog, and what agents have in common of it.
 *
 * Flow:      publish.c gives the documents as they are, and then what hosts offer if that has changed. Where rules alone have
 *            changed, services and workloads stay as they were built; where a few registrations have, the services that they touch
 *            are replaced. `touched` gets what a change means for agents: touched.h.
 * Ownership: current_done frees; documents are borrowed, and have to live until they were replaced.
 * Threads:   one.
 */
#pragma once

#include "mesh/catalog/registrations.h"
#include "mesh/catalog/view_cache.h"

struct current {
    struct catalog catalog;
    struct view_cache *views;
    struct arena index; /* of the documents, where they came after the catalog was built */
    struct registrations registrations;
    size_t built_bytes; /* of the catalog, 0: there is none yet. What was replaced stays in its arena */
    size_t workload_room;
};

void current_init(struct current *c);
void current_done(struct current *c);

/* Take the documents of `in`, of which nothing else is looked at. False: services or endpoints may be others with them, and
 * current_build has to follow. */
bool current_take_documents(struct current *c, const struct catalog_input *in, struct touched *touched);
/* Take what hosts offer, with documents that were taken before. False likewise. */
bool current_take_registrations(struct current *c, const struct catalog_input *in, struct touched *touched);
void current_build(struct current *c, const struct catalog_input *in, struct touched *touched);
