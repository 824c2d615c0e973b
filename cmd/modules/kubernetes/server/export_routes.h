/* The routes of the Gateway API in the form that the pods of a cluster obey. There, the services of
 * this mesh are ServiceEntries, so parents name the entry and backends name its host. */
#pragma once

#include "mesh/base/map.h"
#include "mesh/format/node.h"

#define EXPORT_PREFIX "weft-" /* of the names of exported documents */

struct api_call;

/* Add the routes of namespace `ns` (empty: all) to the list `routes`, and to `problems` a text for
 * each that is left out. `exported` has the struct service of each entry, by its host. */
void export_routes(struct api_call *c, const struct map *exported, struct str ns,
                   struct node *routes, struct node *problems);
