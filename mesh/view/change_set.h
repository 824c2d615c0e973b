/* Change sets: find the agents that a change affects.
 *
 * Flow:      while view.c builds an agent's view, it records every name that it looks up, found or
 *            not. publish.c collects the names that a change affects. An agent with none of these
 *            names needs no new view and gets no message.
 * Names:     32-bit hashes. A collision costs only a view that is rebuilt needlessly.
 * Ownership: the _done functions free. All structs may start zeroed.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "mesh/base/multimap.h"
#include "mesh/catalog/catalog.h"

enum view_name {
    VIEW_HOST,       /* a completed host name: its services, endpoints and rules */
    VIEW_OBJECT,     /* NAMESPACE, NAME of a document that others refer to */
    VIEW_NAMESPACE,  /* policies of all its workloads, and those that name services */
    VIEW_LABEL,      /* KEY, VALUE of a workload: policies that select it */
    VIEW_REFUSALS,   /* NAMESPACE of policies that refuse by identity */
    VIEW_HOST_CLASS, /* the shared view of a host class (view_cache.h) */
    VIEW_GATEWAYS,   /* any Gateway */
    VIEW_BOUND,      /* NAMESPACE/NAME of a Gateway: the rules that are bound to it */
    VIEW_SELECTORS,  /* the value of `app` in selectors that are listed (selectors.h) */
    VIEW_SERVICES,   /* any service, for views that search all of them */
    VIEW_SITES,      /* a completed host name: the sites that lead to it */
    VIEW_ANYTHING,   /* for readers that every change affects */
    VIEW_EVERYBODY,  /* each reader has it */
};

struct view_names {
    uint32_t *items;
    size_t count, cap;
};

void view_names_init(struct view_names *n);
void view_names_done(struct view_names *n);
void view_names_add(struct view_names *n, enum view_name kind, struct str a, struct str b);

struct change_set {
    bool all;         /* every agent is affected */
    struct map names; /* their bytes -> non-NULL */
    /* Host classes that differ only in their list of services. Hosts that call one of these
     * services are also found by `names`, so the others can be told later. */
    struct map announced;
    bool affects_reserves; /* of catalog_view_reserve(); `all` implies it */
};

void change_set_clear(struct change_set *t); /* frees, too */
void change_set_add(struct change_set *t, enum view_name kind, struct str a, struct str b);
void change_set_announce(struct change_set *t, struct str host_class);
void change_set_hasten(struct change_set *t); /* moves `announced` to `names` */
bool change_set_affects(const struct change_set *t, const struct view_names *n);
bool change_set_is_empty(const struct change_set *t);

/* The holder of a view. Readers are indexed by their names, in a struct multimap of their own. */
struct view_reader {
    struct view_names names; /* its keys in the index: sorted, without duplicates */
    uint64_t digest;         /* of what it was last set to */
};

void view_reader_set(struct multimap *readers, struct view_reader *r,
                     const struct view_names *names, bool wants_anything);
/* Remove a reader from the index, if it is there. */
void view_reader_drop(struct multimap *readers, struct view_reader *r);
/* Call `fn` for each affected name of each reader. It must not change the index. */
void view_readers_each(const struct multimap *readers, const struct change_set *t,
                       void (*fn)(struct view_reader *r));
/* The same for `announced`, which the function above leaves out. */
void view_readers_each_announced(const struct multimap *readers, const struct change_set *t,
                                 void (*fn)(struct view_reader *r));

/* Documents that are in one set and not in the other. A changed one is in both lists, as it was and
 * as it is. */
struct object_change {
    struct object **gone, **come;
    size_t gone_count, come_count;
};

/* Compare two lists of documents. This is fast if they have the same order. */
void object_change_find(struct object *const *from, size_t from_count, struct object *const *to,
                        size_t to_count, struct arena *a, struct object_change *out);
bool change_set_is_rule(const struct object *o); /* it does not affect services or endpoints */
/* Report whether a document may affect some services, which registrations_part() can find. */
bool change_set_affects_services(const struct object *o);
/* Add the names that the documents affect directly, without those of the services that change with
 * them. Returns true if the catalog must be rebuilt; every agent is then affected. */
bool change_set_add_objects(struct change_set *t, const struct catalog *c,
                            const struct object_change *change);
