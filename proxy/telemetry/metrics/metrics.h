/* Istio's standard metrics: counters and histograms by label set.
 *
 * Flow:      exchange.c and tunnel.c report the end of a request or tunnel; metrics_sum_new sums
 *            the workers' tables by label set, for Prometheus.
 * Source:    Istio, "Istio Standard Metrics".
 * Ownership: a table belongs to its worker, and so do its series. Label texts are copied.
 * Threads:   one writer (the worker; relaxed stores). Others may read at the same time: series are
 *            appended with release stores and never move. They are freed by the worker alone, when
 *            nobody reads.
 * Retiring:  a worker drops a series that a change of rules has outdated, or that did not change
 *            for METRICS_IDLE_MS. Its counts go to the retired series, which all workers share.
 *            They stay on the page until each scraper has read them, and a series that returns goes
 *            on from them.
 * Limits:    METRICS_SERIES_MAX per worker; what comes later is counted in less detail
 *            (metric_labels.h). METRICS_RETIRED_MAX, each for METRICS_RETIRED_MS.
 * Units:     durations in milliseconds, sizes in bytes.
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/base/buf.h"
#include "mesh/base/map.h"
#include "mesh/base/str.h"

struct retired_series;
struct snapshot;
struct stream_info;

/* Limit (Telemetry): Metric series of a worker.
 * If exceeded: Further series have the label value `other`, and `weft status` reports it. */
#define METRICS_SERIES_MAX 4000u
#define METRICS_BUCKETS    20u /* the last is +Inf */
#define METRICS_CACHE      1024u
#define METRICS_GROUPS     4u /* of metrics that differ in their labels: a request has four */
#define METRICS_SWEEP_MS   600000
#define METRICS_IDLE_MS    (24ll * 3600 * 1000)
#define METRICS_SPARE      500u /* further series, for each step down in detail */

#define METRICS_RETIRED_MAX 16000u
#define METRICS_RETIRED_MS  (3600ll * 1000)
#define METRICS_SCRAPER_MS  300000 /* one that has not asked for so long is not waited for */

enum series_kind {
    SERIES_HTTP,
    SERIES_MESSAGES, /* gRPC messages: without the response's labels */
    SERIES_TCP,
};

/* A cache key for a label set. It is valid only while these parts live; call metrics_forget() at a
 * swap. */
struct metric_key {
    const void *listener, *cluster, *endpoint;
    uint64_t peer; /* hash of the peer's identity and of what else differs */
    unsigned code, flags;
    int grpc_status;
    enum series_kind kind;
};

#define EXEMPLAR_WORDS 4u /* of a trace's id in hexadecimal digits */

/* The exemplar of a traced request. `changes` is a sequence lock: a read is valid if it is even and
 * unchanged afterwards. */
struct exemplar {
    atomic_uint changes;
    atomic_ullong id[EXEMPLAR_WORDS], value, wall_ms;
};

struct histogram {
    atomic_ullong buckets[METRICS_BUCKETS];
    atomic_ullong sum;
};

struct series {
    struct series *_Atomic next;
    struct str labels; /* `reporter="source",...` */
    uint64_t identity; /* of the labels, as Prometheus tells series apart */
    uint64_t shape;    /* of the rule that made it */
    unsigned metrics;  /* bits of enum standard_metric: those that are shown */
    /* "NAMESPACE/SERVICE SPIFFE-URI" of a call by mutual TLS to a service of this host; else empty
     */
    struct str caller;
    enum series_kind kind;
    bool is_by_address; /* of TCP only; calls by name with the same labels have another series */
    unsigned users;     /* connections that are open: it stays */
    uint64_t seen;      /* its count at the last sweep that found it changed, */
    int64_t changed_ms; /* and when that was */
    union {
        struct {
            atomic_ullong requests;
            struct histogram duration_ms, request_bytes, response_bytes;
            struct exemplar traced; /* the last one, with its duration */
        } http;
        struct {
            atomic_ullong requests, responses;
        } messages;
        struct {
            atomic_ullong opened, closed, sent, received;
        } tcp;
    };
};

/* The series that count one event: several if Telemetry gives metrics different labels. Unused
 * entries are NULL. */
struct series_set {
    struct series *at[METRICS_GROUPS];
};

struct metrics {
    struct series *_Atomic first;
    struct series *last;
    struct map by_labels; /* the writer's own */
    size_t count;
    atomic_size_t made; /* series, since the start */
    struct {
        struct metric_key key;
        struct series_set set;
    } cache[METRICS_CACHE];
    int64_t sweep_ms;        /* the next sweep */
    pthread_mutex_t reading; /* held by readers; series are freed under it */
    struct map callers;      /* of dropped series -> int64_t *: last call; under it, too */
    struct map shapes;       /* those of the rules in force */
    bool has_shapes, has_outdated;
    struct retired_series *retired; /* set by the owner; NULL: dropped counts are forgotten */
    struct problem *full;
};

struct retired_series *retired_series_new(void);
void retired_series_free(struct retired_series *r); /* NULL is fine */

void metrics_init(struct metrics *m);
void metrics_done(struct metrics *m);
void metrics_forget(struct metrics *m); /* clears the cache */
/* These rules are now in force. It clears the cache; the next sweep retires what they outdate. */
void metrics_follow(struct metrics *m, const struct snapshot *s);
/* Retire idle and outdated series. Call it periodically. */
void metrics_sweep(struct metrics *m, int64_t now_ms);

/* The series are cached if `info` points into the rules of the last metrics_follow(). */
struct series_set metrics_series(struct metrics *m, enum series_kind kind,
                                 const struct stream_info *info, bool has_current_rules);
void metrics_request(const struct series_set *s, uint64_t duration_ms, uint64_t request_bytes,
                     uint64_t response_bytes);
/* Record the trace of the request just counted. The id has EXEMPLAR_WORDS * 8 digits. */
void metrics_exemplar(const struct series_set *s, uint64_t duration_ms, struct str trace_id,
                      int64_t wall_ms);
void metrics_messages(const struct series_set *s, uint64_t requests, uint64_t responses);
/* A series is kept from `opened` to `closed`. */
void metrics_tcp(const struct series_set *s, unsigned opened, unsigned closed, uint64_t sent,
                 uint64_t received);

/* series since the start: when it grows, there may be new callers */
size_t metrics_made(struct metrics *const *tables, size_t count);
/* List the callers that reached a service of this host by mutual TLS and were not denied, as in
 * series.caller, once for each series. `last_ms` is the time of the last sweep that found a new
 * call; it is 0 before the first, and while a connection is open. */
typedef void metrics_caller_fn(void *arg, struct str caller, int64_t last_ms);
void metrics_callers(struct metrics *const *tables, size_t count, metrics_caller_fn *fn, void *arg);
/* List the series that have open TCP connections. */
typedef void metrics_open_fn(void *arg, struct str labels, bool is_by_address, uint64_t open);
void metrics_open_connections(struct metrics *const *tables, size_t count, metrics_open_fn *fn,
                              void *arg);
/* The sum of the workers' tables at one moment. It is printed in parts, since it may have hundreds
 * of megabytes. `scraper` is any text that tells readers apart. */
struct metrics_sum;
struct metrics_sum *metrics_sum_new(struct metrics *const *tables, size_t count, struct str scraper,
                                    int64_t now_ms);
/* The scraper has got all of it. */
void metrics_sum_delivered(const struct metrics_sum *m);
void metrics_sum_free(struct metrics_sum *m); /* NULL is fine */
/* Append about `bytes` of OpenMetrics or Prometheus text. Returns false at the end. */
bool metrics_sum_print(struct metrics_sum *m, bool is_open, size_t bytes, struct buf *out);
/* All of it, as Prometheus text. */
void metrics_print(struct metrics *const *tables, size_t count, struct buf *out);
/* One gauge or counter with its HELP and TYPE. `labels` may be empty. */
void metrics_print_one(struct buf *out, const char *name, const char *type, const char *help,
                       const char *labels, uint64_t value);
