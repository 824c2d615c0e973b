/* The reason of a drain, what the drain leaves without an instance, and the warning about that. The
 * commands, the server's API and the agent's API all use these functions.
 *
 * Ownership: results live in the arena, or point into the item.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/format/node.h"

/* Limit (Hosts): Length of the reason of a drain. If exceeded: The drain is refused. */
#define DRAIN_REASON_BYTES 400u

int drain_check_reason(struct str reason, struct err *err) MUST_USE;

struct drain_target {
    struct str host;    /* its name or ID */
    struct str service; /* [NAMESPACE/]NAME; empty: all */
};

/* An `item` is one of /v1/endpoints. */

/* Return a serving instance that the drain takes from this service, or NULL. */
const struct node *drain_taken_instance(const struct drain_target *t, const struct node *item,
                                        struct arena *a);
/* Does another host serve it? */
bool drain_leaves_instance(const struct drain_target *t, const struct node *item);
/* Return the warning for this service, or empty if it keeps an instance. */
struct str drain_warning(const struct drain_target *t, const struct node *item, struct arena *a);

/* The warning on the drained host itself. `name` is NAMESPACE/NAME of the service, and `drained`
 * what the drain names, which is empty for all. */
struct str drain_local_warning(struct str name, bool is_of_version, struct str drained,
                               struct arena *a);
#define DRAIN_UNKNOWN_WARNING "no server has said whether another instance serves"
