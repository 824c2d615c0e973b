/* The server's live catalog of the whole mesh, with the parts of views that agents share.
 *
 * Flow:      publish.c records what hosts offer in `registrations`, and passes in the current
 *            documents. A change of rules or Sidecars leaves the services as they are. A change of
 *            registrations, Services, ServiceEntries, WorkloadEntries, PeerAuthentications or
 *            Gateways adds, replaces or removes only the affected services. The affected names are
 *            recorded for agents (change_set.h).
 * Ownership: live_catalog_done() frees everything. Documents are borrowed, and must live until they
 *            are replaced.
 * Threads:   one.
 */
#pragma once

#include "mesh/view/registrations.h"
#include "mesh/view/view_cache.h"

struct live_catalog {
    struct catalog catalog; /* without the list of workloads: each service has its own */
    struct view_cache *views;
    /* on the heap: the catalog's documents, in the order of the input */
    struct object **objects;
    struct registrations registrations;
    /* The catalog's size after the last full build, or 0. Replaced services stay in its arena. */
    size_t built_bytes;
    size_t service_room;
};

void live_catalog_init(struct live_catalog *c, struct str domain); /* borrows `domain` */
void live_catalog_done(struct live_catalog *c);

/* Update the catalog in place from the documents of `in` and the changes in `registrations`, and
 * record the affected names in `touched`. Returns false if the change needs a full rebuild; then
 * call live_catalog_build(). */
bool live_catalog_update(struct live_catalog *c, const struct catalog_input *in,
                         struct change_set *touched) MUST_USE;
void live_catalog_build(struct live_catalog *c, const struct catalog_input *in,
                        struct change_set *touched);
