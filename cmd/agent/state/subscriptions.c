#include "cmd/agent/state/subscriptions.h"

#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/message.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/proxy.h"

struct subscription {
    int64_t used_ms;
    uint64_t calls, counted_calls; /* at the last count, and at the one under way */
};

/* ---- messages ---- */

static struct json_writer begin_message(struct buf *body, enum message_type type)
{
    struct json_writer w;

    buf_init(body, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(body, type);
    json_array(&w, "services");
    return w;
}

static void send_message(struct agent_state *a, struct json_writer *w)
{
    json_end(w);
    json_end(w);
    if (a->uplink)
        a->uplink->send(a->uplink, w->out);
    else
        buf_done(w->out);
}

/* ---- dropping ---- */

typedef bool subscription_test_fn(const struct agent_state *a, const struct map_entry *e,
                                  const void *arg);

static bool drop_if(struct agent_state *a, subscription_test_fn *test, const void *arg)
{
    size_t before = a->subscriptions.count;
    const struct map_entry *e;
    struct buf body;
    struct json_writer w = begin_message(&body, MESSAGE_UNSUBSCRIBE);

    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));) {
        if (!test(a, e, arg))
            continue;
        json_str(&w, NULL, e->key);
        mem_free(map_del(&a->subscriptions, e->key));
    }
    if (a->subscriptions.count == before) {
        buf_done(&body);
        return false;
    }
    send_message(a, &w);
    return true;
}

static bool is_group(struct str key)
{
    return str_starts(key, STR(GROUP_KEY_PREFIX));
}

static bool has_group(const struct agent_state *a, struct str key)
{
    struct str name = str_sub(key, sizeof(GROUP_KEY_PREFIX) - 1, key.n), ns = STR_NONE;

    (void)str_cut(&name, '/', &ns); /* without a namespace it matches no group */
    for (size_t i = 0; i < a->local.group_count; i++) {
        if (str_eq(a->local.groups[i].ns, ns) && str_eq(a->local.groups[i].name, name))
            return true;
    }
    return false;
}

static bool has_service(const struct agent_state *a, struct str key)
{
    struct arena arena;
    bool has;

    arena_init(&arena);
    has = agent_find_service(a, key, &arena) != NULL;
    arena_done(&arena);
    return has;
}

bool subscriptions_is_awaited(const struct agent_state *a, struct str key)
{
    return !map_get(&a->catalog.subscribed, key) && has_service(a, key);
}

static bool is_missing(const struct agent_state *a, const struct map_entry *e, const void *arg)
{
    (void)arg;
    if (is_group(e->key))
        return !has_group(a, e->key);
    return !map_get(&a->catalog.subscribed, e->key) && !has_service(a, e->key);
}

bool subscriptions_drop_missing(struct agent_state *a)
{
    return drop_if(a, is_missing, NULL);
}

/* ---- use ---- */

static void count_calls(void *arg, const struct cluster *c, uint64_t begun, unsigned active)
{
    struct agent_state *a = arg;
    struct subscription *s;
    struct arena arena;

    if (c->kind == CLUSTER_LOCAL)
        return;
    arena_init(&arena);
    s = map_get(&a->subscriptions, model_service_key(&arena, c->service_ns, c->service_fqdn));
    arena_done(&arena);
    if (!s)
        return;
    s->counted_calls += begun;
    if (active > 0)
        s->used_ms = loop_now_ms(a->loop);
}

/* A program that keeps an address or a connection makes no lookups, so its calls count, too. */
static void note_calls(struct agent_state *a)
{
    const struct map_entry *e;

    if (a->proxy)
        proxy_calls(a->proxy, count_calls, a);
    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));) {
        struct subscription *s = e->value;

        if (s->counted_calls != s->calls)
            s->used_ms = loop_now_ms(a->loop);
        s->calls = s->counted_calls;
        s->counted_calls = 0;
    }
}

static bool is_idle(const struct agent_state *a, const struct map_entry *e, const void *arg)
{
    const struct subscription *s = e->value;

    (void)arg;
    return !is_group(e->key) && loop_now_ms(a->loop) - s->used_ms >= SUBSCRIPTION_IDLE_MS;
}

bool subscriptions_drop_idle(struct agent_state *a)
{
    note_calls(a);
    return uplink_is_up(a->uplink) && drop_if(a, is_idle, NULL);
}

static bool is_this(const struct agent_state *a, const struct map_entry *e, const void *value)
{
    (void)a;
    return e->value == value;
}

static void drop_least_used(struct agent_state *a)
{
    const struct subscription *oldest = NULL;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));) {
        const struct subscription *s = e->value;

        if (!is_group(e->key) && (!oldest || s->used_ms < oldest->used_ms))
            oldest = s;
    }
    (void)drop_if(a, is_this, oldest);
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_SUBSCRIPTION_LIMIT,
                      "this host calls more than %u services, so some calls wait for rules that it "
                      "had to drop: spread its programs over several hosts",
                      LIMIT_SUBSCRIPTIONS);
}

static void add(struct agent_state *a, struct str key)
{
    struct subscription *s = MEM_NEW(struct subscription);

    s->used_ms = loop_now_ms(a->loop);
    map_put(&a->subscriptions, key, s);
}

bool subscriptions_use(struct agent_state *a, struct str key)
{
    struct subscription *s = map_get(&a->subscriptions, key);
    struct json_writer w;
    struct buf body;

    if (s) {
        s->used_ms = loop_now_ms(a->loop);
        return false;
    }
    if (a->subscriptions.count >= LIMIT_SUBSCRIPTIONS)
        drop_least_used(a);
    add(a, key);
    w = begin_message(&body, MESSAGE_SUBSCRIBE);
    json_str(&w, NULL, key);
    send_message(a, &w);
    return true;
}

void subscriptions_restore(struct agent_state *a, struct str key)
{
    if (a->subscriptions.count < LIMIT_SUBSCRIPTIONS && !map_get(&a->subscriptions, key))
        add(a, key);
}

void subscriptions_done(struct agent_state *a)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));)
        mem_free(e->value);
    map_done(&a->subscriptions);
}
