/* What the servers need to know about this host to explain its traffic: its locality, and the
 * sockets at which its applications listen. An application that restarts gets a new socket.
 *
 * Left out:  applications at a Unix socket, or in a network namespace of their own.
 * Threads:   the control thread. It lists the listening sockets.
 */
#pragma once

#include "mesh/format/json_writer.h"
#include "mesh/schema/model.h"

/* Write the object "facts". It has "locality", and "sockets" with an inode under "NAMESPACE/NAME
 * INSTANCE" of each service whose application listens. "notListening" names the services whose
 * application should have a socket on this host, and has none. */
void host_facts_write(const struct self *self, struct json_writer *w);
