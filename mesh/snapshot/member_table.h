/* The addresses at which mesh hosts accept mutual TLS, so that direct calls to them use it too.
 * There may be tens of thousands, and a host calls few, so each is a row of 32 bytes that becomes
 * an endpoint when it is dialled (endpoint_set_find).
 *
 * Flow:      the catalog fills it from the resources "members/..."; MembersCluster refers to it.
 * Floating:  an address that may move between hosts is listed a second time, with MEMBER_FLOATING
 *            as its identity. Sealing turns that row into a flag. Older agents keep the row, but
 *            never use it, because it sorts behind every SPIFFE URI.
 * Ownership: a part.
 * Threads:   any may read it once it is sealed.
 */
#pragma once

#include "mesh/snapshot/snapshot.h"

#define MEMBER_FLOATING "unpinned"

struct member_address {
    struct addr at;
    struct str identity; /* SPIFFE URI */
    struct str service;  /* its key */
    bool is_selected;    /* the instance is registered under another name */
    bool is_strict;      /* plaintext is refused there */
    bool is_floating;    /* set by the table */
};

struct member_table *member_table_new(void);
void member_table_add(struct member_table *t, const struct member_address *m); /* copies */
/* Seal the table after adding and before searching. */
void member_table_seal(struct member_table *t);

/* Rows are sorted by address. Several services, or hosts of separate networks, may share one; the
 * name under which an instance is registered comes first. NULL is an empty table. */
size_t member_table_count(const struct member_table *t);
struct member_address member_table_at(const struct member_table *t, size_t row);
/* Return the first row at or after this address. */
size_t member_table_seek(const struct member_table *t, const struct addr *at);
bool member_table_find(const struct member_table *t, const struct addr *at,
                       struct member_address *out) MUST_USE;
/* Does this identity serve the port at any address? It reads the whole table. */
bool member_table_serves(const struct member_table *t, struct str identity, uint16_t port);
bool member_table_equal(const struct member_table *a, const struct member_table *b);

struct endpoint member_endpoint(const struct member_address *m); /* borrows its texts */
/* Is it an address of this host? The port does not count. */
bool endpoint_set_is_own(const struct endpoint_set *set, const struct addr *at);
