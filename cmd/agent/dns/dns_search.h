/* Decides whether a name that a resolver built from its search list belongs to the mesh.
 *
 * With `search corp.test`, a lookup of `web` starts as web.corp.test. If the network has such a
 * host, that host is meant. If the nameserver has no record, fails, or responds from a wildcard
 * record, the mesh's `web` is meant.
 *
 * Flow:      dns.c calls dns_search_find(). While the result is unknown, the caller waits in a
 *            search_wait, and the nameserver is queried for the name and for a nonexistent one.
 * Ownership: the caller owns its waits, and may cancel them.
 * Threads:   that of the loop.
 * Limits:    SEARCH_*. Results are cached briefly, and the cache is flushed when it is full.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/str.h"

#define SEARCH_AGAIN_MS 250   /* between attempts */
#define SEARCH_TRIES    4u    /* then the name counts as nonexistent */
#define SEARCH_KEEP_MS  30000 /* the lifetime of a cached result */
#define SEARCH_SHORT_MS 3000  /* the same after a timeout or failure */
#define SEARCH_MAX      1024u /* cached and pending names; further ones go to the network */

struct dns_search;
struct loop;

enum search_owner { SEARCH_UNKNOWN, SEARCH_MESH, SEARCH_OUTSIDE };

struct search_wait {
    struct search_wait *next, **at; /* at NULL: not waiting */
    void (*done)(struct search_wait *w);
};

struct dns_search *dns_search_new(struct loop *loop, uint32_t mark);
void dns_search_free(struct dns_search *s);  /* no wait may be left; `s` may be NULL */
void dns_search_flush(struct dns_search *s); /* after a change of nameservers */

/* `name` is in lower case. After SEARCH_UNKNOWN, w->done is called later from the loop. */
enum search_owner dns_search_find(struct dns_search *s, struct str name,
                                  const struct addr *nameserver, struct search_wait *w);
void dns_search_enqueue(struct search_wait **list, struct search_wait *w);
void dns_search_cancel(struct search_wait *w);
/* End all waits of a list. Their `done` may enqueue them again. */
void dns_search_resume(struct search_wait **list);
/* Let `to` wait in the place of `from`. */
void dns_search_move(struct search_wait *from, struct search_wait *to);
