/* What the views of many agents have in common, made once for all of them.
 *
 * Flow:      publish.c makes one for each catalog, out of the former; view.c fills it as agents ask for their views.
 * Texts:     a service or document is encoded for the first agent that sees it. One that reads as before is the same resource
 *            as before, so that comparing pointers tells what changed.
 * Audiences: agents of the same namespaces and network, with the same Sidecar for their calls, see the same services. A host
 *            holds a reference to that list and only what is its own besides.
 * Ownership: shared views and resources are counted and outlive the cache. It borrows the catalog.
 * Threads:   one.
 */
#pragma once

#include "mesh/catalog/resource_sum.h"
#include "mesh/catalog/scope.h"
#include "mesh/catalog/touched.h"
#include "mesh/kinds/kinds.h"

struct shared_change {
    struct resource *one; /* a reference */
    bool is_gone;
};

/* What differs from the view that hosts had before: one after another they go from that to this. */
struct shared_step {
    struct resource_sum from; /* says which one that is */
    struct shared_change *changes;
    size_t count, cap;
    bool is_known;
};

/* Sorted by key, never changed. */
struct shared_view {
    unsigned refs;
    struct resource_sum sum;
    struct shared_step step;
    size_t count;
    struct resource *items[];
};

/* In the order in which they were put there. */
struct resource_list {
    struct resource **items; /* borrowed */
    size_t count, cap;
};

struct shared_view *shared_view_ref(struct shared_view *s);
bool shared_view_has(const struct shared_view *s, struct str key);

/* All resources of one agent. */
struct view {
    struct view_names names;    /* what it was made from; first, for it is read more often than the rest */
    struct shared_view *shared; /* NULL: nothing */
    struct resources own;       /* none of them is among the shared ones */
};
void view_init(struct view *v);
void view_done(struct view *v);
void view_list(const struct view *v, struct resources *out); /* adds all to `out` */
void view_sum(const struct view *v, struct resource_sum *out);
void view_digest(const struct view *v, struct buf *hex); /* resources_digest of all */
/* What `to` has and `from` has not, or not so; `one` is NULL for what `to` lacks. */
typedef void view_change(void *arg, struct str key, const struct resource *one);
void view_compare(const struct view *from, const struct view *to, view_change *change, void *arg);

struct audience {
    struct str key, network;
    const struct str *namespaces; /* of the calls and services of its hosts */
    size_t namespace_count;
    struct scope scope; /* of their calls */
    struct shared_view *view;
    struct resource_list order; /* what is in it, before it was sorted */
    const struct object **nobodys; /* rules of hosts that no service has; on the heap */
    size_t nobody_count;
};

struct view_text {
    struct resource *resource;
    uint64_t revision;
};

struct view_cache {
    struct view_cache *former; /* of the catalog before, for what did not change; NULL: none */
    struct map texts;          /* key -> struct view_text * */
    struct map audiences;      /* what they have in common -> struct audience * */
    struct arena arena;
    struct arena index;                  /* by_kind lies there */
    struct object **by_kind[KIND_COUNT]; /* the documents, oldest first */
    size_t kind_counts[KIND_COUNT];
    bool has_networks; /* hosts may see one service in different ways */
};
struct view_cache *view_cache_new(const struct catalog *c, struct view_cache *former); /* takes `former`, which may be NULL */
void view_cache_free(struct view_cache *x);                                            /* NULL is fine */

void audience_done(struct audience *a);
void view_cache_index(struct view_cache *x, const struct catalog *c);                  /* its documents are others now */

/* view_follow.c: add to `t` what has changed for agents, and keep what did not. Services or endpoints have, and the catalog is new; or
 * rules alone, and services are as they were. Where `t` has everybody before, the first does nothing. */
void view_cache_renew(struct view_cache *x, const struct catalog *all, struct touched *t);
void view_cache_take_rules(struct view_cache *x, const struct catalog *all, const struct object_change *change, struct touched *t);

/* A service that was replaced in the catalog, where all others are as they were. */
struct service_change {
    const struct service *service;
    bool has_other_members;
};
void view_cache_take_services(struct view_cache *x, const struct catalog *all, const struct service_change *changes, size_t count,
                              struct touched *t);

/* A resource by its id, borrowed: that is its key, with more behind it where not all see it alike. NULL: it was not encoded yet.
 * `revision` is that of a document, 0 for what has none: one of the same revision reads as before. */
struct resource *view_cache_get(struct view_cache *x, struct str id, uint64_t revision);
struct resource *view_cache_put(struct view_cache *x, struct str id, uint64_t revision, struct str key, struct str json);

/* Make a shared view of what `a->order` has: the one that the audience had before if nothing changed. */
struct shared_view *view_cache_share(struct view_cache *x, const struct audience *a);
