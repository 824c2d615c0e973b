/* How a service's workloads become the endpoints of one of its clusters. This is all that is needed
 * of the documents when only endpoints change.
 *
 * Flow:      mesh/compile makes it with the cluster; compile_endpoints() applies it then and at
 *            every later change.
 * Ownership: the cluster's.
 */
#pragma once

#include "mesh/snapshot/ring.h"

struct label;

/* A new endpoint comes to its full weight slowly: after t of `for_ms` it has (t / for_ms) to the
 * power of 1 / `aggression` of it, and never less than `least`. Source: warmup. */
struct warmup_rule {
    int64_t for_ms; /* 0: at once */
    double least;   /* 0 to 1 */
    double aggression;
};

enum locality_use {
    LOCALITY_IGNORED,
    /* each has a fixed part of the traffic; endpoints in none of them leave the set */
    LOCALITY_SHARES,
    LOCALITY_PRIORITIES, /* first the endpoints that have the caller's labels, or are near */
};

struct locality_share {
    struct str within; /* "region/zone/subzone", with '*' */
    uint32_t share;    /* per cent */
};

/* Source: localityLbSetting, as it is for callers of this host. */
struct locality_rule {
    enum locality_use use;
    struct str caller; /* region/zone/subzone */
    struct locality_share *shares;
    size_t share_count;
    struct label *labels; /* an endpoint ranks by how many leading labels it matches */
    size_t label_count;
    bool by_distance;
    bool has_failover;      /* from the caller's region, */
    struct str failover_to; /* to this one before others */
};

struct endpoint_rule {
    struct str service;   /* whose workloads: "namespace/fqdn" */
    struct str port;      /* the port's name, by which workloads set their own */
    uint16_t target_port; /* for workloads that set none */
    struct label *subset; /* only workloads that have these */
    size_t subset_count;
    struct str host_id; /* this host */
    /* The cluster forwards mutual TLS from another network, so plaintext endpoints and those of
     * other networks are excluded. */
    bool is_passed;
    uint32_t min_health_percent; /* below this share of passing checks, failing ones are used too */
    struct locality_rule locality;
    enum ring_kind ring_kind; /* BALANCE_HASH, else RING_NONE */
    uint64_t ring_size;
    struct warmup_rule warmup;
};
