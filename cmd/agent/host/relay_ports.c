#include "cmd/agent/host/relay_ports.h"

#include "cmd/agent/host/translation.h"
#include "mesh/base/mem.h"
#include "mesh/os/sockdiag.h"

#define INTERVAL_FIRST_MS 500
#define INTERVAL_LAST_MS  60000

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

static bool is_moved(const struct relay_port *x, const struct published_port *published, size_t n)
{
    bool is_elsewhere = false;

    for (size_t i = 0; i < n; i++) {
        if (published[i].port == x->service_port && published[i].to.family == x->to.family)
            is_elsewhere = !addr_eq(&published[i].to, &x->to);
    }
    return is_elsewhere;
}

static void probe(struct relay_port *x, const struct published_port *published, size_t n,
                  uint32_t mark)
{
    struct addr probed = {0}, to = {0};

    for (size_t i = 0; i < n && !x->service_port; i++) {
        struct addr at = addr_is_any(&x->at) ? published[i].at : x->at;

        at.port = x->at.port;
        if (!addr_eq(&at, &probed) && !translation_find(&at, mark, &to))
            to = (struct addr){0};
        probed = at;
        if (addr_eq(&to, &published[i].to)) {
            x->to = to;
            x->service_port = published[i].port;
        }
    }
}

void relay_ports_refresh(struct relay_ports *r, const struct published_port *published,
                         size_t published_count, uint32_t mark, int64_t now_ms)
{
    list_listeners(r);
    for (struct relay_port *x = r->items; x < r->items + r->count; x++) {
        if (is_moved(x, published, published_count))
            x->service_port = 0;
        if (x->service_port || now_ms < x->due_ms)
            continue;
        probe(x, published, published_count, mark);
        x->interval_ms = MIN(MAX(2 * x->interval_ms, INTERVAL_FIRST_MS), INTERVAL_LAST_MS);
        x->due_ms = now_ms + x->interval_ms;
    }
}

void relay_ports_expire(struct relay_ports *r)
{
    for (size_t i = 0; i < r->count; i++)
        r->items[i].due_ms = r->items[i].interval_ms = 0;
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
