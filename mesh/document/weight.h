/* Estimates of the memory that agents need for the parts of documents.
 *
 * A rule is compiled once for each match, host and port, so a small document can stand for a very
 * large configuration. The *excess* of a document is what it takes beyond twice its parts, each
 * counted once. Ordinary documents, such as a site on two ports, have none, so a mesh can have any
 * number of them. mesh/analysis/repetition.c and gateway_api/derive/repetition.c add up the rest.
 *
 * Units:     bytes, as measured in an agent. They are doubles, so that no product overflows.
 */
#pragma once

#include "mesh/schema/schema.h"

/* Limit (Documents): Size of what all documents of a mesh repeat, by an estimate of the agents'
 * memory. A rule is repeated for each of its matches, hosts and ports, at about 5 KiB. So are the
 * endpoints of a service for each host, port and subset, and a policy's values for each alias
 * of the trust domain. The first two copies are not counted.
 * If exceeded: WEFT1002 for a change that adds to it. */
#define LIMIT_REPEATED_BYTES (256u << 20)

#define WEIGHT_OF_HOST  2048.0 /* on one port, without its routes */
#define WEIGHT_OF_ROUTE 3072.0 /* without its match and its action */
#define WEIGHT_OF_ENTRY 256.0  /* of a list or map, without its text */

double weight_of_message(const struct schema *s, const void *message);
/* The same for some entries of the list `name`, whose entries are messages. */
double weight_of_entries(const struct schema *s, const char *name, const void *entries,
                         size_t count);

static inline double weight_excess(double repeated, double once)
{
    return MAX(repeated - 2 * once, 0);
}
