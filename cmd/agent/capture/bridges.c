#include "cmd/agent/capture/bridges.h"

#include <linux/if_link.h>
#include <linux/rtnetlink.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "mesh/os/file.h"
#include "mesh/os/netlink.h"

#define SYSCTL4 "/proc/sys/net/bridge/bridge-nf-call-iptables"
#define SYSCTL6 "/proc/sys/net/bridge/bridge-nf-call-ip6tables"

struct bridges_search {
    struct bridges *found;
    bool filters_all; /* else each bridge has a switch of its own */
    /* Of the link that is being read. */
    const char *name;
    bool is_bridge, is_filtered;
};

static int on_option(const struct nlattr *attr, void *arg)
{
    uint16_t type = nl_type(attr);
    struct bridges_search *s = arg;

    if (type == IFLA_BR_NF_CALL_IPTABLES || type == IFLA_BR_NF_CALL_IP6TABLES)
        s->is_filtered |= nl_u8(attr) != 0;
    return NL_MORE;
}

static int on_link_info(const struct nlattr *attr, void *arg)
{
    struct bridges_search *s = arg;

    if (nl_type(attr) == IFLA_INFO_KIND)
        s->is_bridge = strcmp(nl_text(attr), "bridge") == 0;
    if (nl_type(attr) == IFLA_INFO_DATA && s->is_bridge)
        return nl_each_nested(attr, on_option, s);
    return NL_MORE;
}

static int on_attribute(const struct nlattr *attr, void *arg)
{
    struct bridges_search *s = arg;

    if (nl_type(attr) == IFLA_IFNAME)
        s->name = nl_text(attr);
    if (nl_type(attr) == IFLA_LINKINFO)
        return nl_each_nested(attr, on_link_info, s);
    return NL_MORE;
}

/* iptables-restore gives these characters a meaning. */
static bool fits_into_rules(const char *name)
{
    return strlen(name) < CAPTURE_BRIDGE_NAME && name[0] != '-' && !strpbrk(name, "\"'\\+*!");
}

static int on_link(const struct nlmsghdr *h, void *arg)
{
    struct bridges_search *s = arg;
    struct bridges *found = s->found;

    *s = (struct bridges_search){found, s->filters_all, .is_filtered = s->filters_all};
    if (h->nlmsg_type != RTM_NEWLINK ||
        nl_each_attribute(h, sizeof(struct ifinfomsg), on_attribute, s) != NL_MORE)
        return NL_MORE;
    if (s->is_bridge && s->is_filtered && s->name && fits_into_rules(s->name) &&
        found->count < CAPTURE_BRIDGES_MAX)
        memcpy(found->names[found->count++], s->name, strlen(s->name));
    return NL_MORE;
}

/* The kernel leaves out links of other kinds, of which a host with containers has thousands. */
static int list_bridges(int kernel, struct bridges_search *s)
{
    _Alignas(struct nlmsghdr) char room[128];
    struct nlmsghdr *h = nl_begin(room);
    struct nlattr *info;

    h->nlmsg_type = RTM_GETLINK;
    h->nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP;
    nl_add_header(h, sizeof(struct ifinfomsg));
    info = nl_nest_begin(h, IFLA_LINKINFO);
    nl_add(h, IFLA_INFO_KIND, sizeof("bridge"), "bridge");
    nl_nest_end(h, info);
    return nl_request(kernel, h, on_link, s);
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(a, b);
}

enum bridges_filter bridges_read_filter(void)
{
    if (!file_exists(SYSCTL4)) /* the module is not loaded */
        return BRIDGES_NONE;
    return file_flag_is_on(SYSCTL4) || file_flag_is_on(SYSCTL6) ? BRIDGES_ALL : BRIDGES_EACH;
}

int bridges_find_filtered(struct bridges *out, struct err *err)
{
    struct bridges found = {0};
    enum bridges_filter filter = bridges_read_filter();
    struct bridges_search s = {.found = &found, .filters_all = filter == BRIDGES_ALL};
    int kernel, rc = 0;

    if (filter == BRIDGES_NONE) {
        *out = found;
        return 0;
    }
    kernel = nl_open(NETLINK_ROUTE, true, 0);
    if (kernel < 0 || list_bridges(kernel, &s) < 0)
        rc = err_errno(err, ERR_IO, "cannot list the bridges of this host");
    if (kernel >= 0)
        (void)close(kernel);
    qsort(found.names, found.count, sizeof(found.names[0]), compare_names);
    if (rc == 0)
        *out = found;
    return rc;
}
