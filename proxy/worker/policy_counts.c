#include "proxy/worker/policy_counts.h"

#include <inttypes.h>

#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"

void policy_counts_init(struct policy_counts *t)
{
    pthread_mutex_init(&t->lock, NULL);
    map_init(&t->by_labels);
}

void policy_counts_done(struct policy_counts *t)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(&t->by_labels, &i));)
        mem_free(e->value);
    map_done(&t->by_labels);
    pthread_mutex_destroy(&t->lock);
}

static void put_labels(const struct policy_set *set, struct str rule, struct buf *out)
{
    static const char *const actions[POLICY_ACTIONS] = {[POLICY_AUDIT] = "audit",
                                                        [POLICY_DENY] = "deny",
                                                        [POLICY_ALLOW] = "allow",
                                                        [POLICY_CUSTOM] = "custom"};

    buf_clear(out);
    buf_printf(out, "rule=\"%.*s\",action=\"%s\",dry_run=\"%s\"", STR_ARG(rule),
               actions[set->action], set->is_dry_run ? "true" : "false");
}

void policy_counts_add(struct policy_counts *t, const struct policy_set *set,
                       const struct authorization_rule *r)
{
    struct buf labels;
    uint64_t *count;

    buf_init(&labels, SIZE_MAX / 2);
    put_labels(set, r ? r->name : STR("none"), &labels);
    pthread_mutex_lock(&t->lock);
    count = map_get(&t->by_labels, buf_str(&labels));
    if (!count && t->by_labels.count >= POLICY_COUNTS_MAX) {
        put_labels(set, STR("other"), &labels);
        count = map_get(&t->by_labels, buf_str(&labels));
    }
    if (!count) {
        count = mem_zalloc(sizeof(*count));
        map_put(&t->by_labels, buf_str(&labels), count);
    }
    ++*count;
    pthread_mutex_unlock(&t->lock);
    buf_done(&labels);
}

void policy_counts_print(struct policy_counts *t, struct buf *out)
{
    const struct map_entry *e;

    pthread_mutex_lock(&t->lock);
    if (t->by_labels.count > 0)
        metric_head(out, "weft_policy_matches_total", "counter",
                    "Requests and connections that a rule of an AuthorizationPolicy refused or "
                    "marked, by rule, action and dry_run.");
    for (size_t i = 0; (e = map_each(&t->by_labels, &i));)
        buf_printf(out, "weft_policy_matches_total{%.*s} %" PRIu64 "\n", STR_ARG(e->key),
                   *(const uint64_t *)e->value);
    pthread_mutex_unlock(&t->lock);
}
