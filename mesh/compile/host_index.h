/* Values under host names and wildcards, found by the names that they have in common with a host.
 *
 * Ownership: it starts zeroed. Hosts are copied, and values borrowed.
 * Threads:   one.
 */
#pragma once

#include "mesh/base/multimap.h"

struct host_index {
    struct multimap by_host;
    struct multimap by_suffix; /* ".b.c", ".c" and "" -> the map entries of `by_host` that end so */
    bool has_wildcards;
};

typedef void host_index_fn(void *arg, void *value);

/* Hosts are in lower case. All are added before the first search. */
void host_index_add(struct host_index *x, struct str host, void *value);
/* Call `fn` for each value whose host covers this one or is covered by it, in no order. */
void host_index_each(struct host_index *x, struct str host, host_index_fn *fn, void *arg);
void host_index_done(struct host_index *x);

/* Step through "*.b.c", "*b.c", "*.c", "*c" and "*" of "a.b.c". It starts with `host` and zeros. */
struct host_wildcards {
    struct str host;
    size_t next;
    char text[256];
};

bool host_wildcards_next(struct host_wildcards *w, struct str *out);
