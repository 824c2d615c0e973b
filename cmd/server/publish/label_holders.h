/* The services that a document gives something by a label: ports, calls or secrets.
 *
 * A service holds a label for as long as the registry knows it, also while no host offers it.
 *
 * Flow:      label_grants.c asks before an unrestricted host takes a label, and reserved_names.c
 *            before it takes a name, since a name brings labels with it.
 * Ownership: results live in the arena of the call, or until the server's next change.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

struct registry_claim;

/* List, as "NAMESPACE/NAME", the other services that get what `svc` would get by the label. */
int label_holders_list(const struct server_state *s, const struct local_service *svc,
                       const struct label *l, struct arena *a, struct str **out, size_t *count,
                       struct err *err) MUST_USE;

/* Find a document that would give the taker of a name what it gives, or gave, to the service of
 * another host. *out is NULL if there is none. */
int label_holders_find_document(const struct server_state *s, const struct registry_claim *c,
                                struct arena *a, const struct object **out,
                                struct err *err) MUST_USE;
