/* Ports that are captured at all addresses for ServiceEntries (mesh/compile/any_address.c).
 *
 * A connection to such a port names its target only after the TCP handshake. The handshake can wait
 * for the destination (predial.h) if no rule of the port could need another one.
 */
#pragma once

#include "mesh/base/addr.h"

struct map;
struct snapshot;

/* True if every connection to `to` is forwarded to that address, whoever makes it and whichever
 * ServiceEntry it names. False for other ports, and while the rules of an entry are not known.
 * `judged` keeps the verdict on each port, and must be empty for another snapshot. */
bool entry_port_keeps_destination(const struct snapshot *s, const struct addr *to,
                                  struct map *judged);
