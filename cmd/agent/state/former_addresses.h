/* Keeps an address routed after its instance has been removed, while programs of this host dial it
 * (proxy/worker/routed_dials.h). Only the caller's agent knows that. An address that nobody dials
 * is free for other uses at once, and so is one at which another service registers.
 *
 * Flow:      each compilation begins with an update, whose result is self.former_addresses.
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 * Storage:   routed-addresses.json.
 */
#pragma once

#include <stdbool.h>

struct agent_state;
struct catalog;
struct former_addresses;
struct map;

struct former_addresses *former_addresses_new(struct agent_state *a); /* it reads the file */
void former_addresses_free(struct former_addresses *f);               /* NULL is fine */

/* The contents of the result are valid until the next update. */
const struct map *former_addresses_update(struct former_addresses *f, const struct catalog *c);
/* Save what was dialled, and renew the note in the status. Returns true if an update with the
 * agent's catalog would have another result. */
bool former_addresses_review(struct former_addresses *f);
