/* The messages of etcd's API, version 3, that the store uses.
 *
 * Ownership: requests are appended to the caller's buffer. What is read points into the reply; the
 *            arrays live in the arena.
 * Threads:   any; the functions are pure.
 * Source:    etcd, "API reference" (etcdserverpb and mvccpb).
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"

#define ETCD_MEMBER_LIST "/etcdserverpb.Cluster/MemberList" /* its request is empty */

/* ---- requests ---- */

/* One key, or with `end` all keys from it up to and without that one. */
struct etcd_span {
    struct str key, end;
};

/* `revision` 0 is the present, and `limit` 0 is none. */
void etcd_write_range(struct buf *b, struct etcd_span span, int64_t revision, int64_t limit);
void etcd_write_watch(struct buf *b, struct etcd_span span, int64_t revision);
void etcd_write_grant(struct buf *b, int64_t seconds);
void etcd_write_lease(struct buf *b, int64_t lease); /* to renew or to revoke it */

struct etcd_kv;

/* The parts of a transaction. */
void etcd_if_value(struct buf *b, struct str key, struct str value);
void etcd_if_unmodified(struct buf *b, const struct etcd_kv *kv);
void etcd_if_absent(struct buf *b, struct etcd_span span);
void etcd_if_present(struct buf *b, struct str key);
void etcd_then_put(struct buf *b, struct str key, struct str value, int64_t lease);
void etcd_then_delete(struct buf *b, struct etcd_span span);
void etcd_else_range(struct buf *b, struct etcd_span span, int64_t limit);

/* A key below the prefix that does not exist, and that fills a packet on any network. */
struct str etcd_long_key(const char *prefix, struct arena *a);

/* ---- replies ---- */

struct etcd_kv {
    struct str key, value;
    int64_t create_revision, mod_revision, lease;
    bool is_deleted; /* of an event */
};

struct etcd_reply {
    int64_t revision;    /* of etcd when it answered */
    struct etcd_kv *kvs; /* of a range, of the range in a transaction, or a watch's events */
    size_t count;
    bool has_more;  /* the limit cut a range, or the watch's next reply continues this one */
    bool succeeded; /* a transaction's compares held */
    bool is_cancelled, is_compacted; /* a watch has ended, and why */
    int64_t lease;                   /* that was granted */
};

/* These return false if the reply is malformed. */
bool etcd_read_range(struct str reply, struct arena *a, struct etcd_reply *out) MUST_USE;
bool etcd_read_txn(struct str reply, struct arena *a, struct etcd_reply *out) MUST_USE;
bool etcd_read_watch(struct str reply, struct arena *a, struct etcd_reply *out) MUST_USE;
bool etcd_read_grant(struct str reply, struct etcd_reply *out) MUST_USE;
uint64_t etcd_read_cluster(struct str reply); /* of any reply; 0 if it names none */
