/* The parts that the views of many agents share, built once.
 *
 * A service or document is encoded for the first agent that sees it. If its text is unchanged it
 * stays the same resource, so comparing pointers finds the changes. Agents with the same
 * namespaces, network and Sidecar form a host class and see the same services. A host holds a
 * reference to its host class's list, and only its own resources besides.
 *
 * Flow:      publish.c makes a cache for each catalog from the previous one; view.c fills it as
 *            views are requested.
 * Ownership: shared views and resources are reference-counted and outlive the cache. The cache
 *            borrows the catalog.
 * Threads:   one.
 */
#pragma once

#include "mesh/catalog/scope.h"
#include "mesh/kinds/kinds.h"
#include "mesh/view/view_set.h"

struct host_class {
    struct str key, network;
    const struct str *namespaces; /* of the calls and services of its hosts */
    size_t namespace_count;
    bool wants_listings;
    struct scope scope; /* of their calls */
    uint64_t serial;    /* tells it from every other, also from a former one with its key */
    struct shared_view *view;
    const struct object **orphan_rules; /* rules for hosts without a service; on the heap */
    size_t orphan_rule_count;
};

struct view_text {
    struct resource *resource;
    uint64_t revision;
};

struct view_cache {
    struct view_cache *former; /* of the catalog before, for what did not change; NULL: none */
    struct map texts;          /* key -> struct view_text * */
    struct map host_classes;   /* host class key -> struct host_class * */
    struct arena arena;
    struct multimap documents; /* see view_cache_documents */
    struct multimap bound;     /* each of view_gateways_of() -> VirtualServices */
    struct object **sidecars;  /* on the heap, in any order */
    size_t sidecar_count;
    bool has_variants; /* hosts may see one service in different ways */
    /* Changes are counted. Each name has the number of its last one; names may share a slot. */
    uint32_t changes, all_changed_at, *changed_at;
};
/* takes `former`, which may be NULL */
struct view_cache *view_cache_new(const struct catalog *c, struct view_cache *former);
void view_cache_free(struct view_cache *x); /* NULL is fine */

/* Count a change, which has affected the names of `t`. */
void view_cache_note_change(struct view_cache *x, const struct change_set *t);
bool view_cache_has_changed(const struct view_cache *x, uint32_t name, uint32_t since);

void host_class_done(struct host_class *a);

/* Documents are indexed by what they may apply to, so that a view need not scan them all. Keys are
 * hashed, so a list may contain other documents too. */
enum document_list {
    LIST_GATEWAYS,
    LIST_VIRTUAL_SERVICES,
    LIST_CLIENT_CREDENTIALS, /* DestinationRules with a credentialName */
    LIST_NAMESPACE, /* policies without a target, and ServiceEntries, that select all workloads */
    /* policies, Services and ServiceEntries by the first KEY, VALUE of their selector */
    LIST_LABEL,
    LIST_GIVING_LABEL, /* by each KEY, VALUE of view_giving_selector() */
    LIST_TARGET,       /* policies by the NAME of each of their targets */
    /* access policies with a target or a listed selector (selectors.h), by its `app` */
    LIST_SELECTORS,
    LIST_SITE_ROUTES, /* VirtualServices of sites, by the first label of each destination */
    LIST_REFUSALS,    /* policies that refuse by identity (mesh/catalog/refusals.h) */
};
struct multimap_list view_cache_documents(const struct view_cache *x, enum document_list list,
                                          struct str ns, struct str a, struct str b);
/* Return the labels by which a document selects workloads, or NULL. */
const struct labels *view_selector_of(const struct object *o);
/* The same for a document that may give ports, calls or secrets. Without a selector, that of a
 * Gateway or DestinationRule is the role of a gateway. */
const struct labels *view_giving_selector(const struct object *o);
/* Add NAMESPACE/NAME of each Gateway that a VirtualService or one of its matches names to a set. */
void view_gateways_of(const struct object *o, struct map *out);
void view_cache_index(struct view_cache *x, struct object *o, bool is_added);

/* These are in view_follow.c. They record in `t` what has changed for agents, and keep the rest.
 * view_cache_renew() follows a full rebuild, and does nothing if `t` already affects every agent.
 * view_cache_update_documents() follows a change of documents that has not yet changed a service.
 */
void view_cache_renew(struct view_cache *x, const struct catalog *all, struct change_set *t);
void view_cache_update_documents(struct view_cache *x, const struct catalog *all,
                                 const struct object_change *change, struct change_set *t);

/* A service that was added to the catalog, replaced or removed, where all others are as they were.
 */
struct service_change {
    const struct service *service;
    bool is_gone, has_other_members;
};
void view_cache_update_services(struct view_cache *x, const struct catalog *all,
                                struct service_change *changes, size_t count,
                                struct change_set *t); /* reorders `changes` */

/* Find an encoded resource, or return NULL. The result is borrowed. The id is the key, with a
 * suffix if hosts see different variants. A document with an unchanged `revision` is reused; other
 * resources pass 0. */
struct resource *view_cache_get(struct view_cache *x, struct str id, uint64_t revision);
struct resource *view_cache_put(struct view_cache *x, struct str id, uint64_t revision,
                                struct str key, struct str json);

/* Return a shared view of `all` for a host class: its previous view, if nothing has changed. */
struct shared_view *view_cache_share(struct view_cache *x, struct str host_class,
                                     const struct resource_list *all);
