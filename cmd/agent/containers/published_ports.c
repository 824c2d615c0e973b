#include "cmd/agent/containers/published_ports.h"

#include <ifaddrs.h>

#include "cmd/agent/containers/containers.h"
#include "cmd/agent/containers/translation.h"
#include "cmd/agent/state/state.h"

struct search {
    const struct containers *networks;
    uint32_t mark;
    struct ifaddrs *addresses; /* read at the first need */
    struct published_ports found;
};

static bool add_if_published(struct search *s, const struct addr *at, uint16_t port)
{
    struct published_port p = {.port = port};

    if (!translation_find(at, s->mark, &p.to) || !containers_has_address(s->networks, &p.to))
        return false;
    s->found.items[s->found.count++] = p;
    return true;
}

static void add_other_family(struct search *s, const struct local_service *service)
{
    struct addr at;

    if (!s->addresses && getifaddrs(&s->addresses) < 0)
        return; /* it counts as lost */
    for (const struct ifaddrs *i = s->addresses; i; i = i->ifa_next) {
        if (!i->ifa_addr || !addr_from_sockaddr(i->ifa_addr, &at) ||
            at.family == service->app.family || addr_is_loopback(&at) || addr_is_link_local(&at))
            continue;
        at.port = service->app.port;
        if (add_if_published(s, &at, service->port))
            return;
    }
}

static void keep_lost(struct published_ports *now, const struct published_ports *before,
                      uint16_t port)
{
    for (const struct published_port *p = before->items; p < before->items + before->count; p++) {
        bool is_lost = p->port == port && now->count < COUNT(now->items);

        for (size_t i = 0; i < now->count && is_lost; i++)
            is_lost = now->items[i].port != port || now->items[i].to.family != p->to.family;
        if (is_lost)
            now->items[now->count++] = (struct published_port){p->to, port, true};
    }
}

static bool are_equal(const struct published_ports *a, const struct published_ports *b)
{
    bool are = a->count == b->count;

    for (size_t i = 0; i < a->count && are; i++)
        are = a->items[i].port == b->items[i].port && a->items[i].is_lost == b->items[i].is_lost &&
              addr_eq(&a->items[i].to, &b->items[i].to);
    return are;
}

bool published_ports_refresh(struct published_ports *p, const struct agent_state *a,
                             const struct containers *networks)
{
    struct search s = {.networks = networks,
                       .mark = a->settings.marks.own,
                       .found.links = containers_links(networks)};
    bool has_changed;

    for (size_t i = 0; containers_exist(networks) && agent_service_at(a, i); i++) {
        const struct local_service *service = agent_service_at(a, i);

        if (!agent_captures_port(service) || s.found.count + 2 > COUNT(s.found.items))
            continue;
        if (add_if_published(&s, &service->app, service->port))
            add_other_family(&s, service);
        if (s.found.links == p->links)
            keep_lost(&s.found, p, service->port);
    }
    if (s.addresses)
        freeifaddrs(s.addresses);
    has_changed = !are_equal(p, &s.found);
    *p = s.found;
    return has_changed;
}

size_t published_ports_families(const struct published_ports *p, uint16_t port)
{
    size_t count = 0;

    for (size_t i = 0; i < p->count; i++)
        count += p->items[i].port == port && !p->items[i].is_lost;
    return count;
}
