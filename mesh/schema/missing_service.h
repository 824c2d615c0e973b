/* The message for a typed name that no service has, in the same words for every command.
 *
 * Flow:      the caller passes each service that the reader may see to missing_service_compare(),
 *            and then gets the message, which suggests the most similar one.
 * Ownership: `name` is borrowed; all other texts are in the arena.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/str.h"

struct missing_service {
    struct arena *arena;
    struct str name;    /* as it was typed: NAME, NAMESPACE/NAME or a host name */
    struct str nearest; /* empty: no service is similar */
    size_t distance;
};

/* Compare the typed name with that of a service, apart from their namespaces. `spelling` is what
 * the reader must type for that service; if it is empty, the name without the namespace. */
void missing_service_compare(struct missing_service *m, struct str name, struct str spelling);
/* `where` follows the name, and is empty or begins with a space. */
struct str missing_service_text(const struct missing_service *m, struct str where);
