#include "cmd/agent/host/relay_ports.h"

#include "cmd/agent/host/translation.h"
#include "mesh/base/mem.h"
#include "mesh/os/sockdiag.h"

#define INTERVAL_FIRST_MS 500
#define INTERVAL_LAST_MS  60000
#define INTERVAL_SURE_MS  2000 /* by then a runtime has published all ports of a container */

struct listing {
    const struct relay_ports *before;
    struct relay_ports now;
};

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    struct listing *l = arg;
    struct relay_port item = {.at = s->local, .inode = s->inode};

    if (addr_is_loopback(&s->local))
        return;
    for (size_t i = 0; i < l->before->count; i++) {
        if (l->before->items[i].inode == s->inode)
            item = l->before->items[i];
    }
    l->now.items = mem_realloc(l->now.items, (l->now.count + 1) * sizeof(item));
    l->now.items[l->now.count++] = item;
}

/* If the sockets cannot be listed, the former ones count. */
static void list_listeners(struct relay_ports *r)
{
    struct listing l = {.before = r};
    struct sockdiag table = {0};
    struct err ignored;

    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, &l, &ignored) == 0) {
        relay_ports_done(r);
        *r = l.now;
    } else {
        relay_ports_done(&l.now);
    }
    sockdiag_close(&table);
}

static bool is_moved(const struct relay_port *x, const struct relay_query *q)
{
    for (const struct published_port *p = q->published; p < q->published + q->published_count;
         p++) {
        if (p->port == x->service_port && p->to.family == x->to.family)
            return !addr_eq(&p->to, &x->to);
    }
    return false;
}

/* A socket at all addresses is probed at those of the published ports, and at the main one. */
static void probe(struct relay_port *x, const struct relay_query *q)
{
    struct addr probed = {0};

    x->to = (struct addr){0};
    for (size_t i = 0; i <= q->published_count && !x->service_port; i++) {
        struct addr at = i < q->published_count ? q->published[i].at : q->host;

        if (!addr_is_any(&x->at))
            at = x->at;
        at.port = x->at.port;
        if (!at.family || addr_eq(&at, &probed))
            continue;
        probed = at;
        if (!translation_find(&at, q->mark, &x->to))
            continue;
        for (size_t k = 0; k < q->published_count; k++) {
            if (addr_eq(&x->to, &q->published[k].to))
                x->service_port = q->published[k].port;
        }
    }
}

void relay_ports_refresh(struct relay_ports *r, const struct relay_query *q)
{
    list_listeners(r);
    for (struct relay_port *x = r->items; x < r->items + r->count; x++) {
        if (is_moved(x, q))
            x->service_port = 0;
        if (x->service_port || q->now_ms < x->due_ms)
            continue;
        probe(x, q);
        x->interval_ms = MIN(MAX(2 * x->interval_ms, INTERVAL_FIRST_MS), INTERVAL_LAST_MS);
        x->due_ms = q->now_ms + x->interval_ms;
    }
}

void relay_ports_expire(struct relay_ports *r)
{
    for (size_t i = 0; i < r->count; i++)
        r->items[i].due_ms = r->items[i].interval_ms = 0;
}

bool relay_ports_leads_elsewhere(const struct relay_port *x)
{
    return x->to.family && !x->service_port && x->interval_ms >= INTERVAL_SURE_MS;
}

bool relay_ports_is_shared(const struct relay_ports *r, const struct relay_port *relay)
{
    for (size_t i = 0; i < r->count; i++) {
        const struct relay_port *x = &r->items[i];

        if (x->at.port == relay->at.port && !x->service_port && !addr_is_any(&x->at) &&
            !addr_is_any(&relay->at))
            return true;
    }
    return false;
}

void relay_ports_done(struct relay_ports *r)
{
    mem_free(r->items);
    *r = (struct relay_ports){0};
}
