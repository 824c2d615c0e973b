/* The row format of mesh/catalog/service_table.h: resources are encoded as bytes, and decode to the
 * same resources.
 *
 * A key is LABEL NUL NAMESPACE NUL, followed by the rest of the host name unless that is
 * NAMESPACE.svc.DOMAIN. A service has flags, its virtual addresses, its creation time if it comes
 * from a ServiceEntry, and the number, target, name and protocol of each port. Members have, for
 * each identity, its text and two counted lists of addresses, strict and permissive. Numbers are in
 * host byte order, and strings follow a one-byte length. Rows never leave the process.
 *
 * Ownership: decoded values point into the arena or into the row.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "mesh/catalog/service_table.h"

/* Return the key for a service "NAMESPACE/FQDN", or empty if it cannot have a row. */
struct str service_row_key(struct str service, struct str domain, struct arena *a);
bool service_row_has_short_names(struct str key); /* the host is NAME.NAMESPACE.svc.DOMAIN */

/* Returns false if the row would not reproduce the resource exactly. */
bool service_row_encode(enum service_table_part table, struct str key, const struct resource *r,
                        struct str domain, struct arena *a, struct str *value);
/* Append the JSON of a row's resource, and return the resource's key. */
struct str service_row_resource(enum service_table_part table, struct str key, struct str value,
                                struct str domain, struct arena *a, struct buf *json);

struct service *service_row_service(struct str key, struct str value, struct str domain,
                                    struct arena *a);
void service_row_members(struct str key, struct str value, struct str domain,
                         struct member_table *to);
