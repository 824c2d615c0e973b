/* Published sites in the agent: checks whether their backends outside the mesh accept connections,
 * and gives health checks the host name that visitors send (site_check.h).
 *
 * Flow:      a gateway tests each such address (mesh/os/half_open.h) when it is new, then once a
 *            minute, and more often while that fails. The result goes to the server
 *            (cmd/modules/sites/server/site_problems.h), and does not affect balancing.
 * Limits:    backends with a DNS name or a unix socket are not checked.
 */
#include "cmd/agent/local/parts.h"
#include "cmd/agent/ports/app_ports.h"
#include "cmd/modules/sites/agent/site_check.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/kinds/site.h"
#include "mesh/os/dial.h"
#include "mesh/os/half_open.h"
#include "mesh/os/loop.h"
#include "mesh/snapshot/snapshot.h"

#define OPEN_MS    60000 /* between checks of a backend that accepts */
#define CLOSED_MS  2000
#define CONNECT_MS 3000

struct backend {
    struct site_backends *all;
    struct addr addrs[DIAL_ADDRS_MAX];
    size_t count;
    enum { UNKNOWN, OPEN, FAILED_ONCE, CLOSED } state;
    struct dial *dial;
    int64_t due_ms; /* of the next check, or of the end of this one */
    bool is_wanted;
};

struct site_backends {
    struct agent_state *agent;
    const struct app_ports *app_ports;
    struct task task;
    struct timer timer;
    struct map by_host; /* -> struct backend */
};

enum { NOTE_FOLLOW = 1, NOTE_DUE = 2, NOTE_CHANGE = 4 };

/* One failure of a backend that was open may be a restart. */
static void end_check(struct backend *b, bool is_open)
{
    const bool is_news = b->state == UNKNOWN || b->state == (is_open ? CLOSED : FAILED_ONCE);
    const int64_t now_ms = loop_now_ms(b->all->agent->loop);

    b->dial = NULL;
    if (is_open)
        b->state = OPEN;
    else
        b->state = b->state == OPEN ? FAILED_ONCE : CLOSED;
    b->due_ms = now_ms + (is_open ? OPEN_MS : CLOSED_MS);
    task_wake(&b->all->task, is_news ? NOTE_CHANGE : NOTE_DUE);
}

static void on_dialled(void *arg, int fd, const struct addr *to, const struct err *err)
{
    (void)to;
    if (!err)
        half_open_abort(fd);
    end_check(arg, err == NULL);
}

static void backend_free(struct backend *b)
{
    if (b->dial)
        dial_cancel(b->dial);
    mem_free(b);
}

/* The snapshot does not follow the addresses of a DNS name. */
static bool has_fixed_addresses(const struct catalog *all, const struct cluster *c)
{
    for (size_t i = 0; i < all->workload_count; i++) {
        const struct workload *w = all->workloads[i];

        if ((w->dns_name.n || w->socket.n) && str_eq(w->service, c->rule->service))
            return false;
    }
    return c->endpoints && c->endpoints->count > 0;
}

static void want(struct site_backends *all, const struct cluster *c)
{
    struct backend *b = map_get(&all->by_host, c->service_fqdn);

    if (!b) {
        b = MEM_NEW(struct backend);
        b->all = all;
        map_put(&all->by_host, c->service_fqdn, b);
    }
    b->is_wanted = true;
    b->count = MIN(c->endpoints->count, DIAL_ADDRS_MAX);
    for (size_t i = 0; i < b->count; i++)
        b->addrs[i] = c->endpoints->endpoints[i].addr;
}

static void follow(struct site_backends *all)
{
    const struct snapshot *s = all->agent->snapshot;
    const struct map_entry *e;
    bool is_gateway = false;

    for (size_t i = 0; (e = map_each(&all->by_host, &i));)
        ((struct backend *)e->value)->is_wanted = false;
    for (size_t i = 0; i < s->listener_count && !is_gateway; i++)
        is_gateway = s->listeners[i]->kind == LISTENER_GATEWAY;
    for (size_t i = 0; is_gateway && i < s->cluster_count; i++) {
        const struct cluster *c = s->clusters[i];

        if (c->rule && str_ends(c->service_fqdn, STR(SITE_BACKEND_DOMAIN)) &&
            has_fixed_addresses(&all->agent->catalog, c))
            want(all, c);
    }
}

static void run(struct task *t, unsigned notes)
{
    struct site_backends *all = CONTAINER(t, struct site_backends, task);
    const struct agent_state *s = all->agent;
    const int64_t now_ms = loop_now_ms(s->loop);
    int64_t next_ms = INT64_MAX;
    const struct map_entry *e;

    if (notes & NOTE_FOLLOW)
        follow(all);
    for (size_t i = 0; (e = map_each(&all->by_host, &i));) {
        struct backend *b = e->value;

        if (!b->is_wanted) {
            backend_free(map_del(&all->by_host, e->key));
            notes |= NOTE_CHANGE;
            continue;
        }
        if (b->due_ms <= now_ms && b->dial) {
            dial_cancel(b->dial);
            end_check(b, false);
        } else if (b->due_ms <= now_ms) {
            b->dial = dial_half_open(s->loop, b->addrs, b->count,
                                     s->capture ? s->settings.marks.own : 0, on_dialled, b);
            b->due_ms = now_ms + CONNECT_MS;
        }
        next_ms = MIN(next_ms, b->due_ms);
    }
    if (next_ms < INT64_MAX)
        timer_in(&all->timer, next_ms - now_ms);
    if (notes & NOTE_CHANGE)
        agent_notify(all->agent, AGENT_STATUS_CHANGED);
}

static void *open_module(struct agent_parts *a, struct err *err)
{
    struct site_backends *all = MEM_NEW(struct site_backends);

    (void)err; /* it cannot fail */
    all->agent = a->state;
    all->app_ports = a->app_ports;
    task_init(&all->task, a->state->loop, run);
    timer_init(&all->timer, &all->task, NOTE_DUE);
    return all;
}

static void close_module(void *self)
{
    struct site_backends *all = self;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_host, &i));)
        backend_free(e->value);
    map_done(&all->by_host);
    timer_stop(&all->timer);
    task_forget(&all->task);
    mem_free(all);
}

static void on_event(void *self, enum module_event event)
{
    struct site_backends *all = self;

    if (event == MODULE_SNAPSHOT)
        task_wake(&all->task, NOTE_FOLLOW);
}

static void list_backends(const struct site_backends *all, bool is_open, struct buf *out)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->by_host, &i));) {
        const struct backend *b = e->value;

        if (b->state != UNKNOWN && (b->state != CLOSED) == is_open)
            buf_printf(out, "%.*s ", STR_ARG(e->key));
    }
}

/* The closed backends include the ports of services at which nothing listens. */
static void describe_host(const void *self, struct json_writer *w)
{
    const struct site_backends *all = self;
    struct buf words;

    buf_init(&words, LIMIT_OBJECT_BYTES);
    list_backends(all, true, &words);
    json_str_if(w, "openBackends", buf_str(&words));
    buf_clear(&words);
    list_backends(all, false, &words);
    for (size_t i = 0; i < all->app_ports->closed_count; i++)
        buf_printf(&words, "%u ", all->app_ports->closed[i]);
    json_str_if(w, "closedBackends", buf_str(&words));
    buf_done(&words);
}

const struct agent_module sites_agent = {
    .stage = MODULE_WITH_AGENT,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .checks = &site_check_adapter,
    .describe_host = describe_host,
};
