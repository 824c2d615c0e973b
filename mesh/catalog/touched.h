/* Which agents does a change concern?
 *
 * Flow:      while view.c makes the view of an agent, it notes each name that it looks for, found or not. publish.c finds out which
 *            names a change touches. An agent with none of them sees what it saw before, and is neither asked about nor told.
 * Names:     hashes of 32 bits; a set of touched ones has a bit for each remainder. Two names that share one cost a view that is
 *            made in vain, no more.
 * Ownership: view_names_done frees; a set of touched ones is a plain struct.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/catalog/catalog.h"

enum view_name {
    VIEW_HOST,      /* a completed host name: its services, endpoints and rules */
    VIEW_OBJECT,    /* NAMESPACE, NAME of a document that others refer to */
    VIEW_NAMESPACE, /* policies of all its workloads, and those that name services */
    VIEW_LABEL,     /* KEY, VALUE of a workload: policies that select it */
    VIEW_AUDIENCE,  /* what many hosts see alike (view_cache.h) */
    VIEW_GATEWAYS,  /* what gateways see: rules that are bound to one, and all services */
    VIEW_ANYTHING,  /* for those who are to be asked at every change */
};

struct view_names {
    uint32_t *items;
    size_t count, cap;
};

void view_names_init(struct view_names *n);
void view_names_done(struct view_names *n);
void view_names_add(struct view_names *n, enum view_name kind, struct str a, struct str b);

#define TOUCHED_BITS (1u << 18)

struct touched {
    bool all; /* everybody */
    bool any;
    uint64_t bits[TOUCHED_BITS / 64];
};

void touched_clear(struct touched *t);
void touched_add(struct touched *t, enum view_name kind, struct str a, struct str b);
bool touched_has(const struct touched *t, const struct view_names *n);

/* The names of many views in one piece of memory: a change looks at those of thousands of agents, one after another. */
struct view_reader {
    void *owner;
    size_t *slot; /* where the owner remembers its place, which may change */
    size_t at, count;
};

struct view_readers {
    uint32_t *names;
    size_t used, cap, live; /* names; some are left of readers that have others now */
    struct view_reader *list;
    size_t count, room;
};

#define VIEW_NO_READER SIZE_MAX

struct view_readers *view_readers_new(void);
void view_readers_free(struct view_readers *r); /* NULL is fine */
/* The names that `owner` has now; *slot is VIEW_NO_READER before the first time. */
void view_readers_set(struct view_readers *r, void *owner, size_t *slot, const struct view_names *names, bool wants_anything);
void view_readers_drop(struct view_readers *r, size_t *slot); /* harmless where there is none */
void view_readers_each(const struct view_readers *r, const struct touched *t, void (*fn)(void *owner)); /* those with a touched one */

/* Documents that are in one set and not in the other. A changed one is in both lists, as it was and as it is. */
struct object_change {
    struct object **gone, **come;
    size_t gone_count, come_count;
};

void object_change_find(struct object *const *from, size_t from_count, struct object *const *to, size_t to_count, struct arena *a,
                        struct object_change *out);
bool touched_is_rule(const struct object *o); /* it has no part in services and their endpoints */
/* Add the names that they touch. True: services or workloads may change with them, so that the catalog is to be built anew, and
 * everybody is touched. */
bool touched_add_objects(struct touched *t, const struct catalog *c, const struct object_change *change);
