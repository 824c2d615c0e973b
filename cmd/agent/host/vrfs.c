#include "cmd/agent/host/vrfs.h"

#include <ifaddrs.h>
#include <linux/if_link.h>
#include <linux/rtnetlink.h>
#include <net/if.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/netlink.h"
#include "mesh/os/problems.h"
#include "mesh/os/sockdiag.h"

#define ACCEPTS_IN_VRFS "/proc/sys/net/ipv4/tcp_l3mdev_accept"

struct vrf_address {
    struct capture_vrf rule;
    uint32_t vrf, card; /* indexes of the VRF's device, and of the interface with the address */
};

struct vrf_list {
    struct vrf_address items[VRF_ADDRESSES_MAX];
    size_t count;
};

struct vrfs {
    struct vrf_list *addresses; /* NULL: they have to be read */
    struct capture_vrf *captured;
    size_t captured_count;
    uint16_t *guarded; /* ports of the last plan */
    size_t guarded_count;
    struct problem *unreachable;
};

/* ---- finding the addresses ---- */

struct link_search {
    struct vrf_list *found;
    const struct ifaddrs *addresses;
    /* Of the link that is being read. */
    const char *name;
    uint32_t master;
    bool is_vrf, is_in_vrf;
};

static int on_link_info(const struct nlattr *a, void *arg)
{
    struct link_search *s = arg;

    if (nl_type(a) == IFLA_INFO_KIND)
        s->is_vrf = strcmp(nl_text(a), "vrf") == 0;
    else if (nl_type(a) == IFLA_INFO_SLAVE_KIND)
        s->is_in_vrf = strcmp(nl_text(a), "vrf") == 0;
    return NL_MORE;
}

static int on_attribute(const struct nlattr *a, void *arg)
{
    struct link_search *s = arg;

    if (nl_type(a) == IFLA_IFNAME)
        s->name = nl_text(a);
    else if (nl_type(a) == IFLA_MASTER)
        s->master = nl_u32(a);
    return nl_type(a) == IFLA_LINKINFO ? nl_each_nested(a, on_link_info, s) : NL_MORE;
}

/* An address with a label is listed as "eth0:label". */
static bool is_of_link(const struct ifaddrs *i, const char *name)
{
    size_t n = strlen(name);

    return strncmp(i->ifa_name, name, n) == 0 && (i->ifa_name[n] == 0 || i->ifa_name[n] == ':');
}

static void add_addresses(const struct link_search *s, uint32_t index)
{
    struct vrf_address one = {.vrf = s->is_vrf ? index : s->master, .card = index};

    /* iptables-restore gives these characters a meaning. */
    if (!if_indextoname(one.vrf, one.rule.name) || one.rule.name[0] == '-' ||
        strpbrk(one.rule.name, "\"'\\+*!"))
        return;
    for (const struct ifaddrs *i = s->addresses; i; i = i->ifa_next) {
        if (i->ifa_addr && is_of_link(i, s->name) &&
            addr_from_sockaddr(i->ifa_addr, &one.rule.at) && addr_is_reachable(&one.rule.at) &&
            s->found->count < VRF_ADDRESSES_MAX)
            s->found->items[s->found->count++] = one;
    }
}

static int on_link(const struct nlmsghdr *h, void *arg)
{
    struct link_search *s = arg;
    const struct ifinfomsg *link = nl_body(h);

    *s = (struct link_search){.found = s->found, .addresses = s->addresses};
    if (h->nlmsg_type == RTM_NEWLINK && nl_body_size(h) >= sizeof(*link) &&
        nl_each_attribute(h, sizeof(*link), on_attribute, s) == NL_MORE && s->name &&
        (s->is_vrf || s->is_in_vrf))
        add_addresses(s, (uint32_t)link->ifi_index);
    return NL_MORE;
}

static bool find_addresses(struct vrf_list *out)
{
    char room[256] = {0};
    struct nlmsghdr *h = nl_begin(room);
    struct ifaddrs *all = NULL;
    int fd = nl_open(NETLINK_ROUTE, true, 0);
    bool is_read = fd >= 0 && getifaddrs(&all) == 0;

    h->nlmsg_type = RTM_GETLINK;
    h->nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP;
    (void)nl_add_header(h, sizeof(struct ifinfomsg));
    is_read = is_read && nl_request(fd, h, on_link,
                                    &(struct link_search){.found = out, .addresses = all}) == 0;
    if (all)
        freeifaddrs(all);
    if (fd >= 0)
        (void)close(fd);
    return is_read;
}

/* ---- applications that listen inside a VRF ---- */

struct listener_search {
    const struct vrfs *vrfs;
    const struct vrf_list *addresses;
    const struct vrf_address *where; /* of the first that was found, or NULL */
    uint16_t port;
};

static bool is_guarded(const struct vrfs *v, uint16_t port)
{
    for (size_t i = 0; i < v->guarded_count; i++) {
        if (v->guarded[i] == port)
            return true;
    }
    return false;
}

static void on_listener(const struct sockdiag_socket *socket, void *arg)
{
    struct listener_search *s = arg;

    if (!socket->device || s->where || !is_guarded(s->vrfs, socket->local.port))
        return;
    for (size_t i = 0; i < s->addresses->count && !s->where; i++) {
        const struct vrf_address *a = &s->addresses->items[i];

        if (socket->device == a->vrf || socket->device == a->card) {
            s->where = a;
            s->port = socket->local.port;
        }
    }
}

static void check_listeners(struct vrfs *v, const struct vrf_list *addresses)
{
    struct listener_search s = {.vrfs = v, .addresses = addresses};
    struct sockdiag sockets = {0};
    struct err ignored; /* the next refresh tries again */

    if (addresses->count > 0 && v->guarded_count > 0)
        (void)!sockdiag_list(&sockets, SOCKDIAG_STATE(LISTEN), on_listener, &s, &ignored);
    sockdiag_close(&sockets);
    if (!s.where) {
        problem_clear(&v->unreachable);
        return;
    }
    problem_raise(&v->unreachable, PROBLEM_VRF_UNREACHABLE,
                  "the program at the guarded port %u listens inside the VRF %s, where the agent "
                  "cannot call it, so its callers are refused: start it outside the VRF, and set "
                  "net.ipv4.tcp_l3mdev_accept=1",
                  s.port, s.where->rule.name);
}

/* ---- interface ---- */

/* Returns true if the list has changed. */
static bool set_captured(struct vrfs *v, const struct vrf_list *addresses, size_t count)
{
    bool has_changed = count != v->captured_count;

    for (size_t i = 0; i < count && !has_changed; i++)
        has_changed = !addr_eq(&v->captured[i].at, &addresses->items[i].rule.at) ||
                      strcmp(v->captured[i].name, addresses->items[i].rule.name) != 0;
    if (!has_changed)
        return false;
    v->captured = mem_realloc(v->captured, (count + 1) * sizeof(*v->captured));
    v->captured_count = count;
    for (size_t i = 0; i < count; i++)
        v->captured[i] = addresses->items[i].rule;
    return true;
}

static void forget_addresses(struct vrfs *v)
{
    mem_free(v->addresses);
    v->addresses = NULL;
}

bool vrfs_refresh(struct vrfs *v, bool has_network_changed)
{
    if (has_network_changed)
        forget_addresses(v);
    if (v->captured_count == 0 && !v->unreachable && !file_exists("/sys/module/vrf"))
        return false;
    if (!v->addresses) {
        v->addresses = MEM_NEW(struct vrf_list);
        if (!find_addresses(v->addresses)) {
            forget_addresses(v);
            return false;
        }
    }
    check_listeners(v, v->addresses);
    return set_captured(v, v->addresses,
                        file_flag_is_on(ACCEPTS_IN_VRFS) ? v->addresses->count : 0);
}

void vrfs_plan(struct vrfs *v, struct capture_plan *p)
{
    v->guarded = mem_realloc(v->guarded, (p->inbound_count + 1) * sizeof(*v->guarded));
    v->guarded_count = 0;
    for (size_t i = 0; i < p->inbound_count; i++) {
        if (p->inbound[i].access == CAPTURE_GUARDED)
            v->guarded[v->guarded_count++] = p->inbound[i].port;
    }
    p->vrfs = v->captured;
    p->vrf_count = v->captured_count;
}

struct vrfs *vrfs_new(void)
{
    struct vrfs *v = MEM_NEW(struct vrfs);

    (void)vrfs_refresh(v, true); /* there is no plan yet */
    return v;
}

void vrfs_free(struct vrfs *v)
{
    if (!v)
        return;
    problem_clear(&v->unreachable);
    mem_free(v->addresses);
    mem_free(v->captured);
    mem_free(v->guarded);
    mem_free(v);
}
