/* The calls that a credential sees if it reads only its own namespaces.
 *
 * It sees a call if one end is its own. An end that belongs to others is named SCOPE_OTHERS, and
 * has no host, instance or version. Such a call has no route either.
 *
 * Ownership: a scope borrows its texts.
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/traffic/server/history/history.h"

#define SCOPE_OTHERS "other namespaces"

struct traffic_scope {
    struct str namespaces;
    struct map hosts;     /* the names of the hosts that it may read */
    struct map own_hosts; /* those of them that call from one of its namespaces */
};

bool scope_owns(const struct traffic_scope *s, const struct party *p);
/* Return the party as it is seen beside an own one. */
struct party scope_party(const struct traffic_scope *s, const struct party *p);
/* Hide what belongs to others. Returns false if the edge is not seen. A NULL scope sees all. */
bool scope_edge(const struct traffic_scope *s, struct edge_name *edge);
/* Return the key or a copy in the arena, or NULL if it is not seen. A NULL scope sees all. */
const struct history_key *scope_key(const struct traffic_scope *s, const struct history_key *k,
                                    struct arena *a);
