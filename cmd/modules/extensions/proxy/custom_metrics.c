#include "cmd/modules/extensions/proxy/custom_metrics.h"

#include <ctype.h>
#include <inttypes.h>
#include <pthread.h>

#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/os/problems.h"

struct custom_metric {
    bool is_gauge;
    uint64_t value;
};

struct custom_metrics {
    pthread_mutex_t lock;
    struct map by_name; /* -> struct custom_metric * */
};

struct custom_metrics *custom_metrics_new(void)
{
    struct custom_metrics *m = MEM_NEW(struct custom_metrics);

    pthread_mutex_init(&m->lock, NULL);
    map_init(&m->by_name);
    return m;
}

void custom_metrics_free(struct custom_metrics *m)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&m->by_name, &i));)
        mem_free(e->value);
    map_done(&m->by_name);
    pthread_mutex_destroy(&m->lock);
    mem_free(m);
}

static void put_name(struct buf *b, struct str prefix, struct str name)
{
    if (!str_starts(name, prefix))
        buf_printf(b, "%.*s_", STR_ARG(prefix));
    for (size_t i = 0; i < name.n; i++)
        buf_addc(b, isalnum((unsigned char)name.p[i]) ? name.p[i] : '_');
}

uint64_t custom_metrics_change(struct custom_metrics *m, struct str prefix, struct str name,
                               struct custom_change c)
{
    struct custom_metric *found;
    uint64_t value = 0;
    struct buf key;

    buf_init(&key, 1024);
    put_name(&key, prefix, name);
    pthread_mutex_lock(&m->lock);
    found = map_get(&m->by_name, buf_str(&key));
    if (!found && m->by_name.count < LIMIT_WASM_METRICS) {
        found = MEM_NEW(struct custom_metric);
        map_put(&m->by_name, buf_str(&key), found);
    }
    if (found) {
        value = (c.resets ? 0 : found->value) + c.added;
        value -= MIN(value, c.subtracted);
        *found = (struct custom_metric){c.is_gauge, value};
    }
    pthread_mutex_unlock(&m->lock);
    if (!found)
        problem_raise_on(STR("custom metrics"), PROBLEM_NOTE,
                         "extensions have defined %u metrics, so further ones are not exported: "
                         "remove values that vary from their names, and restart the agent",
                         LIMIT_WASM_METRICS);
    buf_done(&key);
    return value;
}

void custom_metrics_print(struct custom_metrics *m, struct buf *out)
{
    struct map_entry *e;

    pthread_mutex_lock(&m->lock);
    for (size_t i = 0; (e = map_each(&m->by_name, &i));) {
        const struct custom_metric *c = e->value;

        metric_head_str(out, e->key, c->is_gauge ? STR("gauge") : STR("counter"),
                        STR("Defined by an extension."));
        buf_printf(out, "%.*s %" PRIu64 "\n", STR_ARG(e->key), c->value);
    }
    pthread_mutex_unlock(&m->lock);
}
