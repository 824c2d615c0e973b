/* What a joining host says of its way to a server, so that the server can tell the address of the
 * host from that of a load balancer (cmd/server/hosts/join_address.h). */
#pragma once

struct json_writer;

/* Add "dialled", the addresses of this HOST:PORT, and "localAddress", the source of a connection to
 * it. It blocks for a name, and adds nothing if that has no address. */
void own_address_write(const char *endpoint, struct json_writer *w);
