#include "proxy/worker/policy_counts.h"

#include <inttypes.h>

#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "proxy/telemetry/stream_info.h"

struct trial_caller {
    uint64_t calls;
    int64_t last_ms;
};

static void empty(struct map *m)
{
    struct map_entry *e;

    for (size_t i = 0; (e = map_each(m, &i));)
        mem_free(e->value);
    map_done(m);
    map_init(m);
}

void policy_counts_init(struct policy_counts *t)
{
    pthread_mutex_init(&t->lock, NULL);
    map_init(&t->by_labels);
    map_init(&t->callers);
}

void policy_counts_done(struct policy_counts *t)
{
    empty(&t->by_labels);
    empty(&t->callers);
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

static void put_caller(const struct stream_info *s, struct str caller, struct buf *out)
{
    buf_clear(out);
    buf_printf(out, "%.*s/%.*s %.*s", STR_ARG(s->listener->workload_ns),
               STR_ARG(s->listener->workload), STR_ARG(caller));
}

static bool is_on_trial(const struct policy_set *set)
{
    return set->is_dry_run && (set->action == POLICY_ALLOW || set->action == POLICY_DENY);
}

/* `t` is locked. */
static struct trial_caller *caller_for(struct policy_counts *t, const struct stream_info *s,
                                       struct buf *key)
{
    char ip[ADDR_TEXT_MAX];
    struct trial_caller *c;

    put_caller(s,
               s->client->is_mutual ? s->client->peer_uri
                                    : str_from(addr_format_ip(&s->client->remote, ip)),
               key);
    if (t->callers.count >= POLICY_COUNTS_MAX && !map_get(&t->callers, buf_str(key)))
        put_caller(s, STR("other"), key);
    c = map_get(&t->callers, buf_str(key));
    if (!c) {
        c = MEM_NEW(struct trial_caller);
        map_put(&t->callers, buf_str(key), c);
    }
    return c;
}

void policy_counts_add(struct policy_counts *t, const struct policy_set *set,
                       const struct authorization_rule *r, const struct stream_info *s)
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
    if (is_on_trial(set)) {
        struct trial_caller *c = caller_for(t, s, &labels);

        c->calls++;
        c->last_ms = s->started_wall_ms;
    }
    pthread_mutex_unlock(&t->lock);
    buf_done(&labels);
}

/* Each change of the rules evaluates the connection again, so it counts only as a first call. */
void policy_counts_add_open(struct policy_counts *t, const struct policy_set *set,
                            const struct stream_info *s, int64_t wall_ms)
{
    struct trial_caller *c;
    struct buf key;

    if (!is_on_trial(set))
        return;
    buf_init(&key, SIZE_MAX / 2);
    pthread_mutex_lock(&t->lock);
    c = caller_for(t, s, &key);
    c->calls = MAX(c->calls, (uint64_t)1);
    c->last_ms = wall_ms;
    pthread_mutex_unlock(&t->lock);
    buf_done(&key);
}

void policy_counts_set_trials(struct policy_counts *t, uint64_t trials, int64_t wall_ms)
{
    pthread_mutex_lock(&t->lock);
    if (t->since_ms == 0 || t->trials != trials) {
        empty(&t->callers);
        t->is_since_start = t->since_ms == 0;
        t->since_ms = wall_ms;
        t->trials = trials;
    }
    pthread_mutex_unlock(&t->lock);
}

void policy_counts_write_callers(struct policy_counts *t, struct json_writer *w)
{
    const struct map_entry *e;

    pthread_mutex_lock(&t->lock);
    json_time_ms(w, "time", t->since_ms);
    json_flag(w, "sinceStart", t->is_since_start);
    json_array(w, "callers");
    for (size_t i = 0; (e = map_each(&t->callers, &i));) {
        const struct trial_caller *c = e->value;
        struct str caller = e->key, service;

        (void)str_cut(&caller, ' ', &service); /* put_caller() has written the space */
        json_object(w, NULL);
        json_str(w, "service", service);
        json_str(w, "caller", caller);
        json_uint(w, "calls", c->calls);
        json_time(w, "last", c->last_ms);
        json_end(w);
    }
    json_end(w);
    pthread_mutex_unlock(&t->lock);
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
