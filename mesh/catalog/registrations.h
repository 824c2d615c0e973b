/* What hosts offer, as the catalog was built from it: so a change of a few registrations makes only those services anew that it
 * touches.
 *
 * Flow:      current.c compares what the registry says now with what it said before, and builds a small catalog of the part that
 *            registrations_part names. Its services and endpoints then replace those of the whole one.
 * Touched:   the services of registrations that came, went or changed, and of all on hosts with the same addresses, for one's ports
 *            and addresses depend on the others'; by their names, and by the selectors of Services and ServiceEntries.
 * Ownership: copies; they live until registrations_done, or until the next registrations_renew.
 * Threads:   one.
 */
#pragma once

#include "mesh/catalog/catalog.h"

struct registration_row {
    uint64_t hash;         /* of all that counts */
    struct registered row; /* of a known name no more than that and a port */
    struct str key;        /* of its service; empty: a gateway */
    bool is_known;
    uint64_t seen; /* when it was there last */
};

struct registrations {
    struct arena arena;
    struct registration_row **items; /* in the order of the input, known names last; on the heap */
    size_t count;
    uint64_t now; /* counts changes */
};

struct registration_change {
    struct registration_row **items; /* gone and come; a changed one is there twice */
    size_t count;
};

void registrations_init(struct registrations *r);
void registrations_done(struct registrations *r);
void registrations_renew(struct registrations *r, const struct catalog_input *in); /* forget all that was before */
void registrations_follow(struct registrations *r, const struct catalog_input *in, struct arena *a, struct registration_change *out);

/* What the touched services are made from, in `out`, and their keys. The part may have some of other services, too. False: the change
 * may concern more than services. */
bool registrations_part(const struct registrations *r, const struct registration_change *change, const struct catalog_input *in,
                        struct arena *a, struct catalog_input *out, struct map *keys);
