#include "cmd/agent/host/direct.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include "mesh/base/addr.h"
#include "mesh/base/array.h"
#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"
#include "proxy/worker/plaintext.h"

/* Full scans after a change of ports. One is not enough: a connection may be in its handshake. */
#define SCANS 2u

struct tcp_sockets {
    struct sockdiag_socket *list;
    size_t count, room;
};

struct direct {
    struct plaintext *plaintext;
    struct sockdiag table;
    unsigned scans_left;
    uint32_t mark; /* the bit that every socket of an agent has */
    struct capture_inbound *ports;
    size_t port_count;
    struct tcp_sockets open;
    const char *remedy; /* NULL: the kernel tells which connections bypass the agent */
    struct problem *blind;
};

/* ---- the socket table ---- */

static void add_socket(const struct sockdiag_socket *s, void *arg)
{
    struct tcp_sockets *all = arg;

    ARRAY_PUSH(all->list, all->count, all->room, *s);
}

struct established {
    uint32_t own_mark;
    struct tcp_sockets all, marked;
};

static void add_established(const struct sockdiag_socket *s, uint32_t mark, void *arg)
{
    struct established *e = arg;

    add_socket(s, &e->all);
    if (mark & e->own_mark)
        add_socket(s, &e->marked);
}

/* Only the agent's sockets are transparent. Linux before 5.10 does not report that, and there the
 * user decides; a socket that no process has accepted yet has none, and is left alone. */
static bool is_agents(const struct sockdiag_socket *s)
{
    if (s->transparent == SOCKDIAG_UNKNOWN)
        return s->inode == 0 || s->uid == geteuid();
    return s->transparent == SOCKDIAG_YES;
}

static bool reset(struct direct *d, const struct sockdiag_socket *s, uint16_t port)
{
    struct err err;

    if (sockdiag_destroy(&d->table, s, &err) == 0 || errno == ENOENT)
        return true;
    problem_raise_on(STR("direct"), PROBLEM_APPLICATION_EXPOSED,
                     "connections from before the guard of port %u cannot be reset (%s): restart "
                     "the application to close them",
                     port, err.text);
    return false;
}

static bool is_open(struct direct *d, const struct sockdiag_socket *s)
{
    struct sockdiag_socket now;
    struct err err;

    return sockdiag_refresh(&d->table, s, &now, &err) > 0 && now.state == TCP_ESTABLISHED;
}

/* ---- finding direct connections ---- */

static const struct capture_inbound *port_of(const struct direct *d, uint16_t port)
{
    for (size_t i = 0; i < d->port_count; i++) {
        if (d->ports[i].port == port)
            return &d->ports[i];
    }
    return NULL;
}

static int compare_ends(const void *a, const void *b)
{
    const struct sockdiag_socket *x = a, *y = b;
    int order = addr_order(&x->local, &y->local);

    return order ? order : addr_order(&x->remote, &y->remote);
}

static void sort(struct tcp_sockets *s)
{
    if (s->count > 0)
        qsort(s->list, s->count, sizeof(*s->list), compare_ends);
}

static const struct sockdiag_socket *find(const struct tcp_sockets *sorted,
                                          const struct addr *local, const struct addr *remote)
{
    struct sockdiag_socket s = {.local = *local, .remote = *remote};

    return sorted->count > 0 ? bsearch(&s, sorted->list, sorted->count, sizeof(s), compare_ends)
                             : NULL;
}

/* Without a listener, the port is the ephemeral port of an outgoing connection. */
static bool is_listening(const struct tcp_sockets *listeners, uint16_t port)
{
    for (size_t i = 0; i < listeners->count; i++) {
        if (listeners->list[i].local.port == port)
            return true;
    }
    return false;
}

/* Return true if the peer is a socket of this host: a local program, or the agent, which connects
 * from the caller's address. If that source port was in use, the kernel has translated it, and the
 * agent's socket appears to have no peer. `all` is listed after `s`, because a listing is not
 * atomic. */
static bool is_from_here(const struct tcp_sockets *all, const struct sockdiag_socket *s)
{
    size_t from = 0, to = all->count;

    while (from < to) {
        size_t middle = from + (to - from) / 2;
        struct addr at = all->list[middle].local;

        at.port = s->remote.port;
        if (addr_order(&at, &s->remote) < 0)
            from = middle + 1;
        else
            to = middle;
    }
    for (; from < all->count && addr_same_ip(&all->list[from].local, &s->remote); from++) {
        const struct sockdiag_socket *other = &all->list[from];

        if (addr_eq(&other->remote, &s->local) &&
            (other->local.port == s->remote.port || !find(all, &other->remote, &other->local)))
            return true;
    }
    return false;
}

/* A connection to a held port waits until the rules are known. */
static bool must_close(const struct capture_inbound *port)
{
    return port->access == CAPTURE_GUARDED || port->access == CAPTURE_CLOSED;
}

/* Is `s` the caller's end of a connection that a program of this host has to a guarded port, past
 * the agent and not by loopback? The other end is not listed if the port is that of a container. */
static bool is_local_bypass(const struct direct *d, const struct tcp_sockets *all,
                            const struct tcp_sockets *listeners, const struct sockdiag_socket *s)
{
    const struct capture_inbound *port = port_of(d, s->remote.port);
    const struct sockdiag_socket *peer;

    if (!port || !must_close(port) || is_agents(s) || addr_is_loopback(&s->remote) ||
        is_listening(listeners, s->local.port))
        return false;
    peer = find(all, &s->remote, &s->local);
    return peer ? !is_agents(peer) : local_address_exists(&s->remote);
}

static void scan(struct direct *d, int64_t wall_ms)
{
    struct established open = {.own_mark = d->mark};
    struct tcp_sockets all = {0}, listeners = {0}, found = {0};
    struct err err;

    if (sockdiag_list(&d->table, SOCKDIAG_STATE(LISTEN), add_socket, &listeners, &err) ||
        sockdiag_list_marked(&d->table, SOCKDIAG_STATE(ESTABLISHED), add_established, &open,
                             &err) ||
        sockdiag_list(&d->table, ~SOCKDIAG_STATE(LISTEN), add_socket, &all, &err)) {
        log_warn("connections from before the capture of their port are not known: %s", err.text);
        open.all.count = 0;
    }
    sort(&all);
    sort(&open.marked);
    found.list = mem_array(open.all.count + d->open.count + 1, sizeof(*found.list));
    for (size_t i = 0; i < d->open.count; i++)
        found.list[found.count++] = d->open.list[i];
    for (size_t i = 0; i < open.all.count; i++) {
        const struct sockdiag_socket *s = &open.all.list[i];

        if (is_local_bypass(d, &all, &listeners, s) && !find(&open.marked, &s->local, &s->remote))
            (void)reset(d, s, s->remote.port);
        if (is_agents(s) || !port_of(d, s->local.port) ||
            !is_listening(&listeners, s->local.port) || is_from_here(&all, s) ||
            find(&d->open, &s->local, &s->remote))
            continue;
        found.list[found.count++] = *s;
        plaintext_enter_older(d->plaintext, &s->remote, s->local.port, wall_ms);
    }
    sort(&found);
    mem_free(listeners.list);
    mem_free(open.all.list);
    mem_free(open.marked.list);
    mem_free(all.list);
    mem_free(d->open.list);
    d->open = found;
}

/* ---- interface ---- */

struct direct *direct_new(struct plaintext *p)
{
    struct direct *d = MEM_NEW(struct direct);
    struct sockdiag_features features;
    struct err err;

    if (sockdiag_open(&d->table, &err)) {
        log_warn("the sockets of this host cannot be listed, so connections from before the "
                 "capture of their port are not known: %s",
                 err.text);
        mem_free(d);
        return NULL;
    }
    d->plaintext = p;
    features = sockdiag_features();
    if (!features.has_sockets)
        d->remedy = "load the module tcp_diag, and restart the agent";
    else if (!features.has_transparent && geteuid() == 0)
        d->remedy = "run the agent by its unit and not as root, or use Linux 5.10 or later";
    return d;
}

void direct_free(struct direct *d, int64_t wall_ms)
{
    if (!d)
        return;
    for (size_t i = 0; i < d->open.count; i++)
        plaintext_leave_older(d->plaintext, &d->open.list[i].remote, d->open.list[i].local.port,
                              wall_ms);
    sockdiag_close(&d->table);
    problem_clear(&d->blind);
    mem_free(d->ports);
    mem_free(d->open.list);
    mem_free(d);
}

static bool has_ports(const struct direct *d, const struct capture_inbound *ports, size_t count)
{
    for (size_t i = 0; i < count && count == d->port_count; i++) {
        if (ports[i].port != d->ports[i].port || ports[i].access != d->ports[i].access)
            return false;
    }
    return count == d->port_count;
}

static void report_blindness(struct direct *d)
{
    bool is_guarding = false;

    for (size_t i = 0; d->remedy && i < d->port_count; i++)
        is_guarding |= must_close(&d->ports[i]);
    if (is_guarding)
        problem_raise(&d->blind, PROBLEM_APPLICATION_EXPOSED,
                      "connections from before the guard of a port are not found and not reset: %s",
                      d->remedy);
    else
        problem_clear(&d->blind);
}

void direct_set_plan(struct direct *d, const struct capture_plan *p)
{
    const struct capture_inbound *ports = p->inbound;
    size_t count = p->inbound_count;

    if (!d || has_ports(d, ports, count))
        return;
    d->ports = mem_realloc(d->ports, count * sizeof(*ports));
    for (size_t i = 0; i < count; i++)
        d->ports[i] = ports[i];
    d->port_count = count;
    d->mark = p->marks.own;
    d->scans_left = SCANS;
    report_blindness(d);
}

void direct_poll(struct direct *d, int64_t wall_ms)
{
    size_t kept = 0;

    if (!d)
        return;
    if (d->scans_left > 0) {
        d->scans_left--;
        scan(d, wall_ms);
    }
    for (size_t i = 0; i < d->open.count; i++) {
        const struct sockdiag_socket *s = &d->open.list[i];
        const struct capture_inbound *port = port_of(d, s->local.port);

        if (port && !(must_close(port) && reset(d, s, port->port)) && is_open(d, s))
            d->open.list[kept++] = *s;
        else
            plaintext_leave_older(d->plaintext, &s->remote, s->local.port, wall_ms);
    }
    d->open.count = kept;
}
