/* The accounts of people on this host that may run a service's application without listening at
 * its port, as behind nginx. They listen elsewhere, or have a connection to the mesh.
 *
 * Ownership: the result is in the arena.
 * Errors:    if the sockets cannot be listed, nobody is named.
 */
#pragma once

#include "mesh/format/node.h"

/* Return a list of objects with a `name`. `facts` has the lists `agent` and `listeners`. */
struct node *upgrade_people_list(const struct node *facts, struct arena *a);
