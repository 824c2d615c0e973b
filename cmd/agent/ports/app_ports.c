#include "cmd/agent/ports/app_ports.h"

#include <errno.h>
#include <poll.h>
#include <sys/socket.h>

#include "cmd/agent/ports/container_guard.h"
#include "mesh/base/mem.h"
#include "mesh/os/half_open.h"
#include "mesh/os/local_address.h"
#include "mesh/os/sockdiag.h"
#include "mesh/snapshot/snapshot.h"

#define CONNECT_MS 10 /* the kernel normally answers before connect() returns */
#define PORTS      65536u

static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    uint8_t *listening = arg;

    if (addr_is_loopback(&s->local))
        listening += PORTS / 8;
    listening[s->local.port / 8] |= (uint8_t)BIT(s->local.port % 8);
}

/* A bit for each port, and then one for each port of loopback. If the sockets cannot be listed,
 * every port is tried. */
static uint8_t *list_listening(void)
{
    uint8_t *listening = mem_zalloc(2 * PORTS / 8);
    struct sockdiag table = {0};
    struct err ignored;

    (void)!sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, listening, &ignored);
    sockdiag_close(&table);
    return listening;
}

static bool accepts(const struct addr *at, uint32_t mark)
{
    struct sockaddr_storage raw;
    socklen_t size = addr_to_sockaddr(at, &raw);
    struct pollfd p = {.fd = socket(raw.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0),
                       .events = POLLOUT};
    bool is_accepted;

    if (p.fd < 0)
        return false;
    half_open_prepare(p.fd);
    is_accepted = setsockopt(p.fd, SOL_SOCKET, SO_MARK, &mark, sizeof(mark)) == 0 &&
                  (connect(p.fd, (struct sockaddr *)&raw, size) == 0 || errno == EINPROGRESS) &&
                  poll(&p, 1, CONNECT_MS) == 1 && p.revents == POLLOUT;
    half_open_abort(p.fd);
    return is_accepted;
}

static bool was_translated(const struct app_ports *p, uint16_t port)
{
    for (size_t i = 0; i < p->translated_count; i++) {
        if (p->translated[i] == port)
            return true;
    }
    return false;
}

/* The cluster of a captured port whose application has that port at an address of this host. */
static const struct cluster *find_application(const struct snapshot *s, const struct listener *l,
                                              struct local_address_memo *memo)
{
    const struct cluster *c =
        l->kind == LISTENER_INBOUND && !l->is_bound ? snapshot_cluster(s, l->cluster) : NULL;

    return c && c->local.port == l->at.port &&
                   (addr_is_loopback(&c->local) || local_address_recall(memo, &c->local))
               ? c
               : NULL;
}

/* A translated port stays so until a socket listens there, so its application is tried once. */
bool app_ports_refresh(struct app_ports *p, const struct snapshot *s, const struct map *held_ports,
                       const struct container_guard *containers, uint32_t mark)
{
    struct app_ports now = {.listeners = mem_array(s->listener_count + 1, sizeof(struct addr)),
                            .translated = mem_array(s->listener_count + 1, sizeof(uint16_t)),
                            .closed = mem_array(s->listener_count + 1, sizeof(uint16_t))};
    struct local_address_memo memo = {0};
    uint8_t *listening = NULL;
    bool has_changed;

    for (size_t i = 0; i < s->listener_count; i++) {
        const struct cluster *c = find_application(s, s->listeners[i], &memo);
        uint16_t port = s->listeners[i]->at.port;
        bool has_socket;

        if (!c || container_guard_is_dual_stack(containers, port))
            continue;
        listening = listening ? listening : list_listening();
        has_socket =
            (listening[port / 8] & BIT(port % 8)) ||
            (addr_is_loopback(&c->local) && (listening[(PORTS + port) / 8] & BIT(port % 8)));
        if (!has_socket && (was_translated(p, port) || accepts(&c->local, mark))) {
            now.translated[now.translated_count++] = port;
            continue;
        }
        if (map_get(held_ports, (struct str){(const char *)&port, sizeof(port)}))
            continue;
        if (!has_socket)
            now.closed[now.closed_count++] = port;
        if (addr_is_loopback(&c->local))
            continue;
        if (c->keeps_destination)
            now.listeners[now.count++].port = port;
        else
            now.listeners[now.count++] = c->local;
    }
    has_changed = now.count != p->count;
    for (size_t i = 0; i < now.count && !has_changed; i++)
        has_changed = !addr_eq(&now.listeners[i], &p->listeners[i]);
    mem_free(listening);
    app_ports_done(p);
    *p = now;
    return has_changed;
}

void app_ports_done(struct app_ports *p)
{
    mem_free(p->listeners);
    mem_free(p->translated);
    mem_free(p->closed);
}
