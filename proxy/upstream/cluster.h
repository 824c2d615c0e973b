/* What is known about clusters and endpoints at run time: it outlives snapshots and is keyed by
 * name.
 *
 * Flow:      pick.c asks for a worker's view of a cluster, balance.c picks in it; proxy_clusters
 *            prints.
 * Endpoints: a snapshot has the set of each cluster as it was when it was compiled. A newer one
 *            comes by proxy_set_endpoints: into the table, and by a message to every worker, whose
 *            views show it from then on. The next snapshot has it as well, so then the table
 *            forgets it.
 * Ownership: endpoint blocks are refcounted (atomic) and shared by the workers; a table, one per
 *            proxy, finds them by cluster name and address. A view belongs to its worker. Its
 *            endpoint set is refcounted (not atomic), so a picked endpoint stays valid even after
 *            the view has changed to other endpoints.
 * Threads:   the table has a mutex, taken only when a set changes or is printed; counters are
 *            relaxed atomics. Choices take no lock.
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/base/addr.h"
#include "mesh/base/buf.h"
#include "mesh/base/list.h"
#include "mesh/base/map.h"
#include "proxy/upstream/balance/adaptive.h"
#include "proxy/upstream/balance_levels.h"
#include "proxy/upstream/breaker.h"
#include "proxy/upstream/health/endpoint_health.h"
#include "proxy/upstream/health/found_holders.h"
#include "proxy/upstream/health/unreachable.h"
#include "proxy/upstream/health/withdrawn.h"
#include "proxy/upstream/outlier.h"

struct cluster;
struct endpoint_set;
struct snapshot;

struct endpoint_block {
    _Alignas(64) atomic_uint refs;
    atomic_uint active;  /* requests and tunnels under way */
    atomic_ullong total; /* begun */
    atomic_ullong connect_failures;
    atomic_ullong errors;  /* 5xx answers, resets, timeouts */
    atomic_llong since_ms; /* when a view first had the endpoint; 0: never */
    /* outlier.c's */
    atomic_llong out_since_ms; /* set until the return is logged; 0: not ejected */
    atomic_uint run_errors, run_gateway, run_local; /* failures in a row */
    unsigned ejection_count;                        /* under the outlier_detector's lock */
    struct endpoint_health health;
    struct adaptive_record adaptive;
    struct reach_state reach;
    struct withdrawn_state withdrawn;
    struct addr addr; /* constant */
};

struct cluster_table {
    pthread_mutex_t lock;
    struct addr *away; /* hosts that are reported dead: sorted, without ports */
    size_t away_count;
    struct map blocks;    /* "cluster\naddress" -> struct endpoint_block * */
    struct map breakers;  /* cluster -> struct breaker * */
    struct map detectors; /* cluster -> struct outlier_detector * */
    struct map sets;      /* cluster -> struct endpoint_set *, newer than the snapshot's */
    struct unreachable_hosts unreachable;
    struct found_holders holders;
    atomic_bool has_server; /* if false, the sets may be out of date */
    atomic_llong server_since_ms;
    atomic_llong awaited_until_ms; /* the latest of any struct withdrawn_state */
};

/* The endpoints of a cluster in one worker. */
struct shown_set {
    unsigned refs;            /* one for the view, and one for each pick that is still in use */
    struct endpoint_set *set; /* referenced */
    struct endpoint_block **blocks; /* one per endpoint, withdrawn ones included; referenced */
};

/* Whether an endpoint may be picked. In panic mode ejected endpoints are used too. */
enum endpoint_use {
    ENDPOINT_USED,
    ENDPOINT_LAST, /* only where no other endpoint of the cluster can be used */
    ENDPOINT_EJECTED,
};

struct cluster_view {
    struct cluster_table *table;
    struct breaker *breaker;        /* referenced */
    struct shown_set *listed;       /* as sent by the server; NULL: the cluster has no endpoints */
    struct shown_set *shown;        /* the same, corrected by withdrawn.h */
    struct endpoint_set *set;       /* that of `shown`, or NULL */
    struct endpoint_block **blocks; /* likewise */
    struct outlier_detector *outlier_detector; /* referenced */
    uint8_t *use;                              /* enum endpoint_use, for each endpoint */
    unsigned min_health_percent;               /* panic threshold of a priority */
    unsigned generation;                       /* of the outlier_detector at the last refresh */
    int64_t refresh_ms;                        /* when the next ejection ends */
    bool left_out_is_known, shows_outliers;
    bool has_failed_connects;    /* a successful connect has failures to clear */
    bool has_unreachable;        /* some endpoints need probes */
    int64_t next_scan_ms;        /* for those that are due */
    struct endpoint_block *here; /* of CLUSTER_LOCAL's address; NULL until first used */
    struct addr here_addr;
    int64_t now_ms;               /* time of the last use */
    struct balance_levels levels; /* of `set`; see balance_levels_now */
    uint64_t cursor;              /* round robin, randomly seeded */
    /* adaptive.c's */
    struct list_node young_calls; /* struct adaptive_call, the oldest first */
    int64_t reviewed_ms;
    /* upstream_queue.c's, for this worker's connections */
    unsigned users;   /* connections and waiters that refer to this view */
    unsigned waiting; /* requests in `queue` */
    bool served_own;  /* the last free connection went to one of these, not to another worker */
    struct list_node queue;            /* struct upstream_wait: no connection could be had */
    struct list_node idle;             /* struct upstream: of all pools, the longest idle first */
    struct list_node waiting_clusters; /* in struct upstream_slot while `queue` is not empty */
    unsigned dials;                    /* waiters whose new connection is not ready yet */
    /* struct upstream_wait: waiters for plain TCP connections, deferred for lack of memory */
    struct list_node deferred;
    struct list_node deferring_clusters; /* in struct upstream_slot while that is not empty */
};

void cluster_table_init(struct cluster_table *t);
void cluster_table_done(struct cluster_table *t);
/* Drop blocks and breakers that only the table holds. */
void cluster_table_trim(struct cluster_table *t);
/* Have all views look at their endpoints again before the next pick. Call under the lock. */
void cluster_table_refresh_views(struct cluster_table *t);
/* A reference to the block of that address, made if new. */
struct endpoint_block *cluster_block(struct cluster_table *t, struct str cluster,
                                     const struct addr *a);
/* The same for all endpoints of a set. */
void cluster_blocks(struct cluster_table *t, struct str cluster, const struct endpoint_set *set,
                    struct endpoint_block **out);

/* Endpoints of one cluster that are newer than the snapshot's, until the next snapshot comes. */
void cluster_set_endpoints(struct cluster_table *t, struct endpoint_set *set);
void cluster_forget_endpoints(struct cluster_table *t);
/* A reference to the newest; NULL: it is a cluster without endpoints. */
struct endpoint_set *cluster_endpoints_now(struct cluster_table *t, const struct cluster *c);
struct endpoint_block *endpoint_block_ref(struct endpoint_block *b);
void endpoint_block_unref(struct endpoint_block *b); /* NULL is fine */
void endpoint_block_begin(struct endpoint_block *b); /* one more request or tunnel */
void endpoint_block_end(struct endpoint_block *b);

/* Return a reference to the cluster's counters, creating them if needed. */
struct breaker *cluster_breaker(struct cluster_table *t, struct str cluster);
struct outlier_detector *cluster_detector(struct cluster_table *t, struct str cluster);

/* one reference */
struct shown_set *shown_set_new(struct cluster_table *t, struct str cluster,
                                struct endpoint_set *set);
void shown_set_unref(struct shown_set *s); /* NULL is fine */

/* A worker's view of `c`, in its map `views`, made if new. */
struct cluster_view *cluster_view_get(struct map *views, struct cluster_table *t,
                                      const struct cluster *c, uint64_t seed, int64_t now_ms);
/* The block of `c`, a CLUSTER_LOCAL. Not a new reference: the view holds it. */
struct endpoint_block *cluster_view_here(struct cluster_view *v, struct cluster_table *t,
                                         const struct cluster *c);
/* Replace the endpoints of the view. */
void cluster_view_show(struct cluster_view *v, struct cluster_table *t, struct endpoint_set *set,
                       int64_t now_ms);
/* Update `shown` from `listed`, corrected by what the endpoints' own agents have answered
 * (withdrawn.h). */
void cluster_view_correct(struct cluster_view *v, int64_t now_ms);
/* After a swap, update the endpoints and drop unused views of clusters that are gone. */
void cluster_views_apply(struct map *views, struct cluster_table *t, const struct snapshot *s,
                         int64_t now_ms);
/* End ejections that have expired. Called periodically, since there may be no picks. */
void cluster_views_refresh(struct map *views, const struct snapshot *s, int64_t now_ms);
void cluster_views_done(struct map *views);

/* Append the metrics of outlier detection and circuit breaking. */
void cluster_metrics(struct cluster_table *t, const struct snapshot *s, int64_t now_ms,
                     struct buf *out);
void cluster_print(struct cluster_table *t, const struct snapshot *s, int64_t now_ms,
                   struct buf *json);
