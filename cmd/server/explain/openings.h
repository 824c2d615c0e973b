/* The ports at which a change would admit callers that are refused now.
 *
 * Flow:      impact.c passes each host whose configuration changes. Its rules are compiled as they
 *            are and as they would be, and compared port by port. Hosts with the same services
 *            share one comparison. No traffic is needed, so a caller that has never tried counts
 *            too.
 * Ownership: it starts zeroed, but for `reader`. The results live in the arena that is passed.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/format/json_writer.h"

struct api_caller;
struct catalog;
struct registry_host;

struct openings {
    const struct api_caller *reader; /* only services that it may read are compared */
    struct node *items;              /* NULL: none */
    struct map by_text;              /* of an item -> its list of hosts */
    struct map by_offer; /* the services of a host -> the lists of hosts of their items */
    size_t skipped;      /* hosts that were not examined */
};

/* Can a document of this kind open a port? */
bool openings_depend_on(enum kind_id kind);
void openings_examine(struct openings *o, struct server_state *s, const struct catalog *before,
                      const struct catalog *after, const struct registry_host *h, struct arena *a);
/* Does the change take this port from the WorkloadGroup of that name? */
bool openings_group_drops(const struct catalog *before, const struct catalog *after, struct str ns,
                          struct str name, uint16_t port);
void openings_done(struct openings *o); /* the results stay */
/* Writes the member "ports". */
void openings_write(const struct openings *o, struct json_writer *w);
