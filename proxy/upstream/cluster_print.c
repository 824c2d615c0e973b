#include "mesh/base/metric_text.h"
#include "proxy/upstream/cluster.h"

#include "mesh/format/json_writer.h"
#include "mesh/snapshot/member_table.h"
#include "proxy/upstream/health/cluster_health.h"

#define IGNORED __attribute__((unused))

/* ---- JSON ---- */

#define LOAD(counter) atomic_load_explicit(&(counter), memory_order_relaxed)

static void print_endpoint(struct cluster_table *t, const struct cluster *c,
                           const struct endpoint *ep, int64_t now_ms, struct json_writer *w)
{
    char addr[ADDR_TEXT_MAX];
    struct endpoint_block *b = cluster_block(t, c->name, &ep->addr);
    unsigned causes = endpoint_causes(b, CAUSES_ALL, now_ms);

    json_object(w, NULL);
    json_cstr(w, "address", addr_format(&ep->addr, addr));
    json_str(w, "workload", ep->workload);
    json_str(w, "host", ep->host);
    json_str(w, "identity", ep->identity);
    json_str(w, "locality", ep->locality);
    json_uint(w, "priority", ep->priority);
    json_bool(w, "mesh", ep->is_mesh);
    json_bool(w, "local", ep->is_local);
    json_uint(w, "weight", ep->weight);
    json_uint(w, "active", LOAD(b->active));
    json_uint(w, "total", LOAD(b->total));
    json_uint(w, "connect_failures", LOAD(b->connect_failures));
    json_uint(w, "errors", LOAD(b->errors));
    json_bool(w, "out", causes & CAUSE_EJECTED);
    json_bool(w, "last", causes & CAUSES_LAST);
    json_bool(w, "avoided", causes & CAUSES_ADAPTIVE);
    json_end(w);
    endpoint_block_unref(b);
}

/* Print the members on other hosts, each address once. */
static void print_members(struct cluster_table *t, const struct cluster *c,
                          const struct endpoint_set *set, int64_t now_ms, struct json_writer *w)
{
    struct addr last = {0};
    struct endpoint e;

    for (size_t i = 0; i < member_table_count(set->members); i++) {
        struct addr at = member_table_at(set->members, i).at;

        if (!addr_eq(&at, &last) && endpoint_set_find(set, &at, &e) && !e.is_local)
            print_endpoint(t, c, &e, now_ms, w);
        last = at;
    }
}

static void print_breaker(struct cluster_table *t, const struct cluster *c, struct json_writer *w)
{
    static const struct {
        const char *name, *overflow_name;
        enum breaker_kind kind;
    } rows[] = {
        {"connections", "connections_overflow", BREAKER_CONNECTIONS},
        {"pending", "pending_overflow", BREAKER_PENDING},
        {"requests", "requests_overflow", BREAKER_REQUESTS},
        {"retries", "retries_overflow", BREAKER_RETRIES},
    };
    struct breaker *b = cluster_breaker(t, c->name);

    for (size_t i = 0; i < COUNT(rows); i++) {
        json_uint(w, rows[i].name, LOAD(b->now[rows[i].kind]));
        json_uint(w, rows[i].overflow_name, LOAD(b->overflows[rows[i].kind]));
    }
    breaker_unref(b);
}

static void print_detector(struct cluster_table *t, const struct cluster *c, struct json_writer *w)
{
    struct outlier_detector *d = cluster_detector(t, c->name);

    json_uint(w, "ejections", LOAD(d->ejections));
    json_uint(w, "ejections_overflow", LOAD(d->overflows));
    outlier_detector_unref(d);
}

void cluster_print(struct cluster_table *t, const struct snapshot *s, int64_t now_ms,
                   struct buf *json)
{
    static const char *const balances[] = {[BALANCE_LEAST_REQUEST] = "LEAST_REQUEST",
                                           [BALANCE_ROUND_ROBIN] = "ROUND_ROBIN",
                                           [BALANCE_RANDOM] = "RANDOM",
                                           [BALANCE_PASSTHROUGH] = "PASSTHROUGH",
                                           [BALANCE_HASH] = "HASH",
                                           [BALANCE_DIALLED] = "DIALLED"};
    struct json_writer w = json_writer(json);

    json_object(&w, NULL);
    json_array(&w, "clusters");
    for (size_t i = 0; s && i < s->cluster_count; i++) {
        const struct cluster *c = s->clusters[i];
        struct endpoint only = {.addr = c->local, .weight = 1};
        struct endpoint_set *set = cluster_endpoints_now(t, c);

        json_object(&w, NULL);
        json_str(&w, "name", c->name);
        json_cstr(&w, "balance", balances[c->balance]);
        print_breaker(t, c, &w);
        if (c->outlier.is_on)
            print_detector(t, c, &w);
        json_array(&w, "endpoints");
        for (size_t k = 0; set && k < set->count; k++)
            print_endpoint(t, c, &set->endpoints[k], now_ms, &w);
        if (set)
            print_members(t, c, set, now_ms, &w);
        part_unref(set);
        if (c->kind == CLUSTER_LOCAL && c->local.family)
            print_endpoint(t, c, &only, now_ms, &w);
        json_end(&w);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
}

/* ---- metrics ---- */

static uint64_t count_active(struct cluster_table *t, const struct cluster *c, int64_t now_ms)
{
    struct endpoint_set *set = cluster_endpoints_now(t, c);
    uint64_t n = 0;

    for (size_t i = 0; set && i < set->count; i++) {
        struct endpoint_block *b = cluster_block(t, c->name, &set->endpoints[i].addr);

        n += endpoint_causes(b, CAUSE_EJECTED, now_ms) != 0;
        endpoint_block_unref(b);
    }
    part_unref(set);
    return n;
}

static uint64_t read_detector(struct cluster_table *t, const struct cluster *c, bool overflows)
{
    struct outlier_detector *d = cluster_detector(t, c->name);
    uint64_t n =
        atomic_load_explicit(overflows ? &d->overflows : &d->ejections, memory_order_relaxed);

    outlier_detector_unref(d);
    return n;
}

static uint64_t count_enforced(struct cluster_table *t, const struct cluster *c,
                               IGNORED int64_t now_ms)
{
    return read_detector(t, c, false);
}

static uint64_t count_overflow(struct cluster_table *t, const struct cluster *c,
                               IGNORED int64_t now_ms)
{
    return read_detector(t, c, true);
}

static uint64_t read_breaker(struct cluster_table *t, const struct cluster *c,
                             enum breaker_kind kind, bool overflows)
{
    struct breaker *b = cluster_breaker(t, c->name);
    uint64_t n = overflows ? atomic_load_explicit(&b->overflows[kind], memory_order_relaxed)
                           : atomic_load_explicit(&b->now[kind], memory_order_relaxed);

    breaker_unref(b);
    return n;
}

#define BREAKER_READER(name, kind, overflows)                                                      \
    static uint64_t name(struct cluster_table *t, const struct cluster *c, IGNORED int64_t now_ms) \
    {                                                                                              \
        return read_breaker(t, c, kind, overflows);                                                \
    }

BREAKER_READER(count_connections, BREAKER_CONNECTIONS, false)
BREAKER_READER(count_connections_refused, BREAKER_CONNECTIONS, true)
BREAKER_READER(count_pending_refused, BREAKER_PENDING, true)
BREAKER_READER(count_retries_refused, BREAKER_RETRIES, true)

/* Clusters without outlier detection print only values other than 0: there may be thousands that
 * are never called. */
static const struct {
    const char *name, *type, *help;
    uint64_t (*read)(struct cluster_table *t, const struct cluster *c, int64_t now_ms);
    bool is_of_outliers;
} families[] = {
    {"envoy_cluster_outlier_detection_ejections_active", "gauge",
     "Endpoints that outlierDetection has ejected.", count_active, true},
    {"envoy_cluster_outlier_detection_ejections_enforced_total", "counter",
     "Ejections by outlierDetection.", count_enforced, true},
    {"envoy_cluster_outlier_detection_ejections_overflow", "counter",
     "Ejections that maxEjectionPercent did not allow.", count_overflow, true},
    {"envoy_cluster_upstream_cx_active", "gauge",
     "Open connections to endpoints, by cluster_name; xds-grpc is the session with the server.",
     count_connections, false},
    {"envoy_cluster_upstream_cx_overflow", "counter",
     "Connections that maxConnections did not allow.", count_connections_refused, false},
    {"envoy_cluster_upstream_rq_pending_overflow", "counter",
     "Requests refused by limits of the connection pool.", count_pending_refused, false},
    {"envoy_cluster_upstream_rq_retry_overflow", "counter", "Retries that the limit did not allow.",
     count_retries_refused, false},
};

struct avoided_page {
    struct buf *out;
    bool is_named;
};

static void print_avoided(void *arg, const struct cluster_health *h)
{
    struct avoided_page *page = arg;

    if (h->avoided + h->unreachable == 0)
        return;
    if (!page->is_named)
        metric_head(page->out, "weft_endpoints_avoided", "gauge",
                    "Endpoints that are unreachable or have been avoided for 10 s.");
    page->is_named = true;
    buf_printf(page->out, "weft_endpoints_avoided{cluster_name=\"%.*s\"} %zu\n",
               STR_ARG(h->cluster->name), h->avoided + h->unreachable);
}

void cluster_metrics(struct cluster_table *t, const struct snapshot *s, int64_t now_ms,
                     struct buf *out)
{
    cluster_health(t, s, now_ms, print_avoided, &(struct avoided_page){.out = out});
    for (size_t f = 0; s && f < COUNT(families); f++) {
        bool named = false;

        for (size_t i = 0; i < s->cluster_count; i++) {
            const struct cluster *c = s->clusters[i];
            uint64_t value = families[f].is_of_outliers && !c->outlier.is_on
                                 ? 0
                                 : families[f].read(t, c, now_ms);

            if (value == 0 && !(families[f].is_of_outliers && c->outlier.is_on))
                continue;
            if (!named)
                metric_head(out, families[f].name, families[f].type, families[f].help);
            named = true;
            buf_printf(out, "%s{cluster_name=\"%.*s\"} %llu\n", families[f].name, STR_ARG(c->name),
                       (unsigned long long)value);
        }
    }
}
