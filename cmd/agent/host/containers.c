#include "cmd/agent/host/containers.h"

#include <errno.h>
#include <ifaddrs.h>
#include <linux/if_link.h>
#include <linux/rtnetlink.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/state/state.h"
#include "mesh/base/mem.h"
#include "mesh/os/log.h"
#include "mesh/os/netlink.h"

#define NETWORKS_MAX ((size_t)2 * CAPTURE_BRIDGES_MAX)
#define EVENTS                                                                                     \
    (RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR | RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE)
#define NAME_BYTES                                                                                 \
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_." /* others would need       \
                                                                           quoting in rules */

struct link_row {
    uint32_t index, bridge; /* bridge: the index of its master, or 0 */
    bool is_bridge, is_veth;
    bool is_uplink; /* it has the main address of this host, or a default route */
    char name[CAPTURE_BRIDGE_NAME];
};

struct link_list {
    struct link_row *rows;
    size_t count, room;
};

struct containers {
    struct agent_state *agent;
    struct task task;
    struct watch changes;
    char bridges[CAPTURE_BRIDGES_MAX][CAPTURE_BRIDGE_NAME]; /* in force */
    size_t count;
    struct cidr networks[NETWORKS_MAX];
    size_t network_count;
};

/* ---- links ---- */

static int parse_kind(const struct nlattr *attr, void *arg)
{
    struct link_row *row = arg;

    if (nl_type(attr) == IFLA_INFO_KIND) {
        row->is_bridge = strcmp(nl_text(attr), "bridge") == 0;
        row->is_veth = strcmp(nl_text(attr), "veth") == 0;
    }
    return NL_MORE;
}

static int parse_attribute(const struct nlattr *attr, void *arg)
{
    struct link_row *row = arg;

    switch (nl_type(attr)) {
    case IFLA_IFNAME:
        if (nl_size(attr) <= sizeof(row->name))
            memcpy(row->name, nl_value(attr), nl_size(attr));
        row->name[sizeof(row->name) - 1] = 0;
        break;
    case IFLA_MASTER:
        row->bridge = nl_u32(attr);
        break;
    case IFLA_LINKINFO:
        return nl_each_nested(attr, parse_kind, row);
    default:
        break;
    }
    return NL_MORE;
}

static int parse_link(const struct nlmsghdr *h, void *arg)
{
    const struct ifinfomsg *body = nl_body(h);
    struct link_list *list = arg;
    struct link_row *row;

    if (h->nlmsg_type != RTM_NEWLINK)
        return NL_MORE;
    if (list->count == list->room) {
        list->room = MAX(64, 2 * list->room);
        list->rows = mem_realloc(list->rows, list->room * sizeof(*list->rows));
    }
    row = &list->rows[list->count++];
    *row = (struct link_row){.index = (uint32_t)body->ifi_index};
    return nl_each_attribute(h, sizeof(*body), parse_attribute, row);
}

static bool ask_kernel(const struct nlmsghdr *h, nl_message_fn *parse, struct link_list *links)
{
    int fd = nl_open(NETLINK_ROUTE, true, 0);
    bool has_answered = fd >= 0 && nl_request(fd, h, parse, links) == 0;

    if (fd >= 0)
        (void)close(fd);
    return has_answered;
}

static int parse_route_attribute(const struct nlattr *attr, void *arg)
{
    struct link_list *links = arg;

    for (size_t i = 0; nl_type(attr) == RTA_OIF && i < links->count; i++)
        links->rows[i].is_uplink |= links->rows[i].index == nl_u32(attr);
    return NL_MORE;
}

static int parse_route(const struct nlmsghdr *h, void *arg)
{
    const struct rtmsg *body = nl_body(h);

    if (h->nlmsg_type == RTM_NEWROUTE && body->rtm_dst_len == 0)
        (void)nl_each_attribute(h, sizeof(*body), parse_route_attribute, arg);
    return NL_DONE;
}

/* A host can have a million routes, so the kernel is asked only for its route to one address for
 * documentation (RFC 5737, RFC 3849). Nothing is sent there. */
static void mark_default_route(char *room, uint8_t family, struct link_list *links)
{
    static const uint8_t to4[4] = {203, 0, 113, 254}, to6[16] = {0x20, 1, 0x0d, 0xb8, 0xff, 0xfe};
    struct nlmsghdr *h = nl_begin(room);
    struct rtmsg *body = nl_add_header(h, sizeof(*body));

    h->nlmsg_type = RTM_GETROUTE;
    h->nlmsg_flags = NLM_F_REQUEST;
    body->rtm_family = family;
    body->rtm_flags = RTM_F_FIB_MATCH;
    if (family == AF_INET)
        nl_add(h, RTA_DST, sizeof(to4), to4);
    else
        nl_add(h, RTA_DST, sizeof(to6), to6);
    (void)ask_kernel(h, parse_route, links); /* it fails if there is no route */
}

static bool mark_main_address(const struct addr *address, struct link_list *links)
{
    struct ifaddrs *all;
    struct addr at;

    if (getifaddrs(&all) < 0)
        return false;
    for (const struct ifaddrs *i = all; i; i = i->ifa_next) {
        if (!i->ifa_addr || !addr_from_sockaddr(i->ifa_addr, &at) || !addr_same_ip(&at, address))
            continue;
        for (size_t k = 0; k < links->count; k++) /* an address can have a label, as "br0:1" */
            links->rows[k].is_uplink |=
                str_eq(str_from(links->rows[k].name),
                       (struct str){i->ifa_name, strcspn(i->ifa_name, ":")});
    }
    freeifaddrs(all);
    return true;
}

static bool read_links(const struct self *self, struct link_list *out)
{
    _Alignas(struct nlmsghdr) char room[128];
    struct nlmsghdr *h = nl_begin(room);
    bool is_read;

    h->nlmsg_type = RTM_GETLINK;
    h->nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP;
    nl_add_header(h, sizeof(struct ifinfomsg));
    is_read = ask_kernel(h, parse_link, out) && mark_main_address(model_local_address(self), out);
    mark_default_route(room, AF_INET, out);
    mark_default_route(room, AF_INET6, out);
    return is_read;
}

/* ---- bridges ---- */

static bool is_for_containers(const struct link_list *links, const struct link_row *bridge)
{
    if (!bridge->is_bridge || bridge->is_uplink || bridge->name[strspn(bridge->name, NAME_BYTES)])
        return false;
    for (size_t i = 0; i < links->count; i++) {
        if (links->rows[i].bridge == bridge->index && !links->rows[i].is_veth)
            return false;
    }
    return true;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(a, b);
}

/* Read the bridges again, and return true if they have changed. After a failure they stay as they
 * are. */
static bool refresh(struct containers *c)
{
    char now[CAPTURE_BRIDGES_MAX][CAPTURE_BRIDGE_NAME] = {{0}};
    struct link_list links = {0};
    bool changed = false;
    size_t n = 0;

    if (read_links(&c->agent->self, &links)) {
        for (size_t i = 0; i < links.count && n < CAPTURE_BRIDGES_MAX; i++) {
            if (is_for_containers(&links, &links.rows[i]))
                memcpy(now[n++], links.rows[i].name, sizeof(now[0]));
        }
        qsort(now, n, sizeof(now[0]), compare_names);
        changed = n != c->count || memcmp(now, c->bridges, sizeof(now)) != 0;
        memcpy(c->bridges, now, sizeof(now));
        c->count = n;
    }
    mem_free(links.rows);
    return changed;
}

/* ---- their networks ---- */

static uint8_t count_bits(const struct addr *mask)
{
    uint8_t bits = 0;

    for (size_t i = 0; i < sizeof(mask->ip); i++)
        bits = (uint8_t)(bits + __builtin_popcount(mask->ip[i]));
    return bits;
}

static bool read_network(const struct ifaddrs *i, struct cidr *out)
{
    char text[ADDR_TEXT_MAX + 8];
    struct addr at, mask;

    if (!i->ifa_addr || !i->ifa_netmask || !addr_from_sockaddr(i->ifa_addr, &at) ||
        !addr_from_sockaddr(i->ifa_netmask, &mask) || addr_is_link_local(&at))
        return false;
    addr_format_ip(&at, text);
    (void)snprintf(text + strlen(text), 8, "/%u", count_bits(&mask));
    return cidr_parse(str_from(text), out);
}

/* Like refresh, for the networks of the bridges. */
static bool refresh_networks(struct containers *c)
{
    struct cidr now[NETWORKS_MAX] = {0};
    struct ifaddrs *all = NULL;
    size_t n = 0;
    bool changed;

    if (c->count > 0 && getifaddrs(&all) < 0)
        return false;
    for (const struct ifaddrs *i = all; i && n < NETWORKS_MAX; i = i->ifa_next)
        n += containers_has_bridge(c, i->ifa_name) && read_network(i, &now[n]);
    if (all)
        freeifaddrs(all);
    changed = n != c->network_count;
    for (size_t i = 0; i < n && !changed; i++)
        changed =
            now[i].bits != c->networks[i].bits || !addr_eq(&now[i].base, &c->networks[i].base);
    memcpy(c->networks, now, sizeof(now));
    c->network_count = n;
    return changed;
}

/* Returns false if all events were about routes other than a default route. */
static bool take_events(const struct containers *c)
{
    _Alignas(struct nlmsghdr) char room[8192];
    const struct nlmsghdr *h = (const struct nlmsghdr *)room;
    const struct rtmsg *route = (const struct rtmsg *)(room + NLMSG_HDRLEN);
    bool matters = false;
    ssize_t n;

    while ((n = recv(c->changes.fd, room, sizeof(room), MSG_DONTWAIT)) > 0 ||
           (n < 0 && errno == ENOBUFS))
        matters |= n < (ssize_t)NLMSG_LENGTH(sizeof(*route)) ||
                   (h->nlmsg_type != RTM_NEWROUTE && h->nlmsg_type != RTM_DELROUTE) ||
                   route->rtm_dst_len == 0;
    return matters;
}

static void run(struct task *t, unsigned notes)
{
    struct containers *c = CONTAINER(t, struct containers, task);
    struct agent_state *a = c->agent;
    bool changed;

    (void)notes;
    if (!take_events(c))
        return;
    changed = refresh(c);
    if (refresh_networks(c) || changed)
        agent_notify(a, AGENT_CAPTURE_CHANGED);
}

/* ---- interface ---- */

void containers_plan(const struct containers *c, struct capture_plan *p)
{
    p->bridges = c ? c->bridges : NULL;
    p->bridge_count = c ? c->count : 0;
    p->local = c ? c->networks : NULL;
    p->local_count = c ? c->network_count : 0;
}

bool containers_has_bridge(const struct containers *c, const char *name)
{
    bool has = false;

    for (size_t i = 0; c && i < c->count && !has; i++)
        has = strcmp(c->bridges[i], name) == 0;
    return has;
}

struct containers *containers_new(struct agent_state *a)
{
    int events = nl_open(NETLINK_ROUTE, false, EVENTS);
    struct containers *c;

    if (events < 0) {
        log_warn(
            "the links of this host cannot be watched, so containers do not reach the mesh: %s",
            strerror(errno));
        return NULL;
    }
    c = MEM_NEW(struct containers);
    c->agent = a;
    task_init(&c->task, a->loop, run);
    watch_init(&c->changes, &c->task, events, 1, 0);
    watch_want(&c->changes, true, false);
    (void)refresh(c); /* the first plan comes later */
    (void)refresh_networks(c);
    return c;
}

void containers_free(struct containers *c)
{
    if (!c)
        return;
    watch_close(&c->changes);
    task_forget(&c->task);
    mem_free(c);
}
