/* The messages of etcd's API about its members and their databases.
 *
 * Ownership: requests are appended to the caller's buffer. Texts that are read live in the arena.
 * Threads:   any; the functions are pure.
 * Source:    etcd, "API reference" (the services Cluster and Maintenance).
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"

/* Limit (Servers): Members of etcd. If exceeded: weft cannot read their list. */
#define ETCD_MEMBERS_MAX 16u

#define ETCD_MEMBER_ADD     "/etcdserverpb.Cluster/MemberAdd"
#define ETCD_MEMBER_PROMOTE "/etcdserverpb.Cluster/MemberPromote"
#define ETCD_MEMBER_REMOVE  "/etcdserverpb.Cluster/MemberRemove"
#define ETCD_COMPACT        "/etcdserverpb.KV/Compact"
#define ETCD_ALARM          "/etcdserverpb.Maintenance/Alarm"
#define ETCD_DEFRAGMENT     "/etcdserverpb.Maintenance/Defragment" /* its request is empty */
#define ETCD_STATUS         "/etcdserverpb.Maintenance/Status"     /* the same */

void etcd_write_learner(struct buf *b, struct str peer_url); /* to add it */
void etcd_write_member(struct buf *b, uint64_t id);          /* to promote or to remove it */
void etcd_write_compact(struct buf *b, int64_t revision);    /* answered once the space is free */
void etcd_write_disarm(struct buf *b, uint64_t member);      /* of the alarm NOSPACE */

struct etcd_member {
    uint64_t id;
    struct str name;                   /* empty until it has run */
    struct str peer_urls, client_urls; /* URL[,...] */
    bool is_learner;
};

struct etcd_members {
    struct etcd_member all[ETCD_MEMBERS_MAX];
    size_t count;
};

struct etcd_member_status {
    int64_t bytes, used_bytes; /* of its database */
    int64_t quota_bytes;       /* 0 before etcd 3.6 */
    int64_t revision;
    bool is_leader;
    char version[32];
    uint64_t full_member, corrupt_member; /* one that has raised NOSPACE or CORRUPT; 0: none */
};

/* These return false if the reply is malformed. */
bool etcd_read_members(struct str reply, struct arena *a, struct etcd_members *out) MUST_USE;
bool etcd_read_added(struct str reply, struct arena *a, struct etcd_members *out) MUST_USE;
bool etcd_read_status(struct str reply, struct etcd_member_status *out) MUST_USE;
