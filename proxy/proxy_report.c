/* What the proxy reports: the health of endpoints, recorded calls and metrics. */
#include "mesh/base/clock.h"
#include "proxy/proxy.h"

#include <string.h>
#include <time.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "proxy/proxy_parts.h"
#include "proxy/telemetry/calls/call_journal.h"
#include "proxy/telemetry/metrics/process.h"
#include "proxy/upstream/cluster.h"
#include "proxy/worker/worker.h"

struct cluster_table *proxy_cluster_table(struct proxy *p)
{
    return &p->clusters;
}

void proxy_health(struct proxy *p, cluster_health_fn *fn, void *arg)
{
    cluster_health(&p->clusters, p->snapshot, clock_running_ms(), fn, arg);
}

void proxy_calls(struct proxy *p, cluster_calls_fn *fn, void *arg)
{
    cluster_calls(&p->clusters, p->snapshot, fn, arg);
}

size_t proxy_recorders(struct proxy *p, struct recorder *out[LIMIT_WORKERS])
{
    for (size_t i = 0; i < p->shared.worker_count; i++)
        out[i] = &p->shared.workers[i].recorder;
    return p->shared.worker_count;
}

struct call_journal *proxy_journal(struct proxy *p)
{
    return p->journal;
}

void proxy_clusters(struct proxy *p, struct buf *json)
{
    cluster_print(&p->clusters, p->snapshot, clock_running_ms(), json);
}

void proxy_dump(struct proxy *p, const struct snapshot *s, struct buf *json)
{
    struct endpoint_set **sets = mem_array(s->cluster_count + 1, sizeof(struct endpoint_set *));

    for (size_t i = 0; i < s->cluster_count; i++)
        sets[i] = cluster_endpoints_now(&p->clusters, s->clusters[i]);
    snapshot_dump_with(s, sets, json);
    for (size_t i = 0; i < s->cluster_count; i++)
        part_unref(sets[i]);
    mem_free(sets);
}

/* clang-format off */
static const struct {
    const char *name, *type, *help;
    size_t at;
} rows[] = {
    {"weft_connections",               "gauge",   "Open client connections.",            offsetof(struct live, conns)},
    {"weft_requests",                  "gauge",   "Requests in progress.",                         offsetof(struct live, exchanges)},
    {"weft_attempts",                  "gauge",   "Attempts at endpoints in progress.",               offsetof(struct live, attempts)},
    {"weft_tunnels",                   "gauge",   "TCP connections being relayed.",              offsetof(struct live, tunnels)},
    {"weft_upstream_connections",      "gauge",   "Connections to endpoints, pooled ones too.",  offsetof(struct live, upstreams)},
    {"weft_accepted_total",            "counter", "Connections accepted.",                       offsetof(struct live, accepted)},
    {"weft_handshakes_full_total",     "counter", "TLS handshakes that were not resumed.",       offsetof(struct live, handshakes_full)},
    {"weft_handshakes_resumed_total",  "counter", "TLS handshakes resumed by a ticket.",         offsetof(struct live, handshakes_resumed)},
    {"weft_handshakes_failed_total",   "counter", "TLS handshakes that failed.",                 offsetof(struct live, handshakes_failed)},
    {"weft_sharing_pauses_total",      "counter", "Times that calls stopped sharing a connection.",           offsetof(struct live, sharing_pauses)},
    {"weft_retries_total",             "counter", "Retries made by a retry policy.",           offsetof(struct live, retries)},
    {"weft_strict_refusals_total",     "counter", "Plaintext connections refused by STRICT.",    offsetof(struct live, strict_refused)},
    {"weft_guard_refusals_total",      "counter", "Connections that the guard refused in the kernel.", offsetof(struct live, guard_refused)},
    {"weft_refused_total",             "counter", "Client connections that ended in an error.", offsetof(struct live, refused)},
    {"weft_upstream_connects_total",   "counter", "Attempts to connect to endpoints.",             offsetof(struct live, connects)},
    {"weft_exported_total",            "counter", "Spans and log records that collectors accepted.", offsetof(struct live, exported)},
    {"weft_export_dropped_total",      "counter", "Spans and log records dropped, or rejected by a collector.",       offsetof(struct live, export_dropped)},
    {"weft_script_failures_total",     "counter", "Requests and responses on which a Lua script failed.",   offsetof(struct live, script_failures)},
    {"weft_upstream_reuses_total",     "counter", "Requests that took a pooled connection.",     offsetof(struct live, reused)},
};
/* clang-format on */

static uint64_t live_sum(struct proxy *p, size_t at)
{
    uint64_t n = 0;

    for (size_t i = 0; i < p->shared.worker_count; i++) {
        atomic_ullong *one = (atomic_ullong *)(void *)((char *)&p->shared.workers[i].live + at);

        n += atomic_load_explicit(one, memory_order_relaxed);
    }
    return n;
}

uint64_t proxy_live(struct proxy *p, const char *name)
{
    for (size_t i = 0; i < COUNT(rows); i++) {
        if (strcmp(rows[i].name, name) == 0)
            return live_sum(p, rows[i].at);
    }
    return 0;
}

size_t proxy_metric_tables(struct proxy *p, struct metrics *tables[LIMIT_WORKERS])
{
    for (size_t i = 0; i < p->shared.worker_count; i++)
        tables[i] = &p->shared.workers[i].metrics;
    return p->shared.worker_count;
}

size_t proxy_series(struct proxy *p)
{
    struct metrics *tables[LIMIT_WORKERS];
    size_t count = proxy_metric_tables(p, tables);

    return metrics_made(tables, count);
}

void proxy_member_callers(struct proxy *p, metrics_caller_fn *fn, void *arg)
{
    struct metrics *tables[LIMIT_WORKERS];
    size_t count = proxy_metric_tables(p, tables);

    metrics_callers(tables, count, fn, arg);
    aliases_each_caller(&p->shared.aliases, fn, arg);
}

struct metrics_sum *proxy_metrics_sum(struct proxy *p, struct str scraper)
{
    struct metrics *tables[LIMIT_WORKERS];
    size_t count = proxy_metric_tables(p, tables);

    return metrics_sum_new(tables, count, scraper, clock_running_ms());
}

void proxy_metrics(struct proxy *p, struct buf *out)
{
    struct metrics *tables[LIMIT_WORKERS];
    size_t count = proxy_metric_tables(p, tables);

    metrics_print(tables, count, out);
    proxy_other_metrics(p, out);
}

static void print_handshakes(struct proxy *p, struct buf *out)
{
    const char *name = metric_head(
        out, "weft_tls_handshakes_total", "counter",
        "Completed TLS handshakes, by peer (mesh or other), version and key exchange group.");

    for (size_t i = 0; i < 4 * TLS_GROUP_KINDS; i++) {
        const size_t is_mesh = i & 1, is_13 = i >> 1 & 1, group = i >> 2;
        const uint64_t n = live_sum(p, offsetof(struct live, handshakes[is_mesh][is_13][group]));

        if (n > 0)
            buf_printf(out, "%s{peer=\"%s\",version=\"%s\",group=\"%s\"} %llu\n", name,
                       is_mesh ? "mesh" : "other", is_13 ? "TLSv1.3" : "TLSv1.2",
                       tls_group_name(group), (unsigned long long)n);
    }
}

void proxy_other_metrics(struct proxy *p, struct buf *out)
{
    metrics_print_one(out, "istio_build", "gauge", "Version of the proxy.",
                      "component=\"proxy\",tag=\"" WEFT_VERSION "\"", 1);
    for (size_t i = 0; i < COUNT(rows); i++)
        metrics_print_one(out, rows[i].name, rows[i].type, rows[i].help, "",
                          live_sum(p, rows[i].at));
    print_handshakes(p, out);
    metrics_print_one(out, "weft_access_log_dropped_total", "counter",
                      "Access log lines lost to a full buffer or a write error.", "",
                      access_dropped(&p->shared.access));
    metrics_print_one(out, "weft_endpoint_updates_total", "counter",
                      "Updates that changed only the endpoints of a cluster.", "",
                      p->endpoint_updates);
    call_journal_collect(p->journal, loop_now_ms(p->options.control));
    call_metrics_print(&p->journal->metrics, out);
    cluster_metrics(&p->clusters, p->snapshot, clock_running_ms(), out);
    limiter_table_print(&p->shared.limiters, p->snapshot, out);
    policy_counts_print(&p->shared.policies, out);
    overload_print(&p->shared.overload, out);
    for (size_t i = 0; i < p->module_count; i++) {
        if (proxy_modules[i]->metrics)
            proxy_modules[i]->metrics(p->module_states[i], out);
    }
    process_metrics(p->started_wall_s, out);
}
