/* The routes of Consul's discovery API, and their answers as JSON. These functions are pure.
 *
 * Flow:      reader.c reads a query, and writes its answer again whenever the listings change.
 * Ownership: a query points into the arena that it was read with.
 */
#pragma once

#include "mesh/catalog/listing.h"

/* Limit (Hosts): Size of an answer of Consul's discovery API. If exceeded: 500. */
#define ANSWER_BYTES_MAX (64u << 20)

struct answer_route;
struct json_writer;

struct consul_query {
    const struct answer_route *route;
    struct str subject; /* the service, node or state in the path */
    struct str *tags;   /* an instance needs all of them */
    size_t tag_count;
    bool wants_passing;
    bool hides_check_details; /* the output, notes and definition of Consul's checks */
    uint64_t index;           /* of the answer that the client has; 0: none */
    int64_t wait_ms;          /* 0: not given */
    struct str datacenter;
    struct listed_instance self; /* this host, which is a node even without a service */
};

/* Read a request's path with its query string. Returns ERR_MISSING for a path without a route, and
 * ERR_INVALID for a parameter that is wrong or not supported. */
int answers_read_query(struct str path, struct str datacenter, struct arena *a,
                       struct consul_query *out, struct err *err) MUST_USE;

/* Write the answer. Returns false if it is not known, for which `all` may be NULL. */
bool answers_write(const struct consul_query *q, const struct listings *all, struct buf *out);

/* Write a check of the instance `one`, or of the node if that is NULL. */
void answers_write_check(struct json_writer *w, struct str node, const struct listed_instance *one,
                         const struct listed_check *check);

/* Write Consul's answer `theirs`, and add what only `ours` has. An instance passes only if it does
 * so in both, so they must have been made without `passing`. Returns false if `theirs` is no answer
 * to this query. *is_ours_short says whether only Consul has some instances of a service. */
bool answers_merge(const struct consul_query *q, struct str theirs, struct str ours,
                   struct buf *out, bool *is_ours_short);
