/* Which version of a service a destination stands for, and the destination for another one.
 *
 * A VirtualService names a version by a subset, and any route by a Service that selects it. One
 * that is missing is made as a copy of the one that the destination has.
 *
 * Ownership: all is in the arena, except for the maps, which versions_done() frees.
 * Threads:   pure, any.
 */
#pragma once

#include "cmd/modules/rollout/common/weights.h"
#include "mesh/base/map.h"

struct versions {
    struct arena *arena;
    const struct node *service; /* its description */
    struct str ns, name, fqdn, domain;
    struct node *all_rules, *all_services; /* lists: DestinationRules; the namespace's Services */
    struct node *grants, *tls_policies;    /* lists of the namespace, or NULL */
    struct map subsets;                    /* by name */
    struct map services;                   /* that select a version, by FQDN */
    struct map named;                      /* the subsets and Services that a route may name */
    struct map changed;                    /* the documents to write, by kind, namespace and name */
};

void versions_init(struct versions *v, const struct node *service, const struct node *routes,
                   struct node *rules, struct node *services, struct arena *a);
void versions_done(struct versions *v);

struct str versions_fqdn(const struct versions *v, struct str host, const struct node *document);
/* Does the destination lead to the service? *version is empty if it leads to all versions. */
bool versions_find(const struct versions *v, const struct node *route,
                   const struct node *destination, struct str *version);
/* Let such a destination lead to this version. */
void versions_set(struct versions *v, const struct node *route, struct node *destination,
                  struct str version);
/* Return why the calls of one such destination must not go to another one, or an empty text. */
struct str versions_why_not_moved(const struct versions *v, const struct node *route,
                                  const struct node *from, const struct node *to);
/* Append the documents that versions_set() has made or changed since the last time. */
void versions_take_changes(struct versions *v, struct node *list);
/* Has a rollout made this Service for a version that is gone? */
bool versions_is_left_over(const struct versions *v, const struct node *service);
/* Return a document with a name that no item of `others` has. */
struct node *versions_new_document(const struct versions *v, const char *api, const char *kind,
                                   struct str ns, struct str name, const struct node *others);
