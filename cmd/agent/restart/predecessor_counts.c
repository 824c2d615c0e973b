#include "cmd/agent/restart/predecessor_counts.h"

#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "proxy/proxy.h"
#include "proxy/telemetry/metrics/metrics_growth.h"

#define PERIOD_MS 5000 /* less than the usual interval of scrapes */

void predecessor_counts_write(struct predecessor_counts *c, struct proxy *p, bool is_last,
                              struct buf *out)
{
    const int64_t now_ms = clock_running_ms();
    struct metrics *tables[LIMIT_WORKERS];
    size_t count;

    if (now_ms < c->due_ms && !is_last)
        return;
    c->due_ms = now_ms + PERIOD_MS;
    count = proxy_metric_tables(p, tables);
    metrics_growth_write(tables, count, &c->sent, now_ms, out);
}

void predecessor_counts_done(struct predecessor_counts *c)
{
    metrics_sum_free(c->sent);
}

void predecessor_counts_read(struct proxy *p, struct str text)
{
    struct metrics *tables[LIMIT_WORKERS];

    if (proxy_metric_tables(p, tables) > 0)
        metrics_growth_read(tables[0]->retired, text, clock_running_ms());
}
