#include "cmd/agent/containers/translation.h"

#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>
#include <netinet/in.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/path_probe.h"
#include "mesh/os/netlink.h"

static int read_address(const struct nlattr *a, void *arg)
{
    struct addr *out = arg;

    if ((nl_type(a) == CTA_IP_V4_SRC && nl_size(a) == 4) ||
        (nl_type(a) == CTA_IP_V6_SRC && nl_size(a) == 16)) {
        out->family = nl_size(a) == 4 ? 4 : 6;
        memcpy(out->ip, nl_value(a), nl_size(a));
    }
    return NL_MORE;
}

static int read_port(const struct nlattr *a, void *arg)
{
    const uint8_t *p = nl_value(a);
    struct addr *out = arg;

    if (nl_type(a) == CTA_PROTO_SRC_PORT && nl_size(a) == 2)
        out->port = (uint16_t)(p[0] << 8 | p[1]);
    return NL_MORE;
}

static int read_tuple(const struct nlattr *a, void *arg)
{
    if (nl_type(a) == CTA_TUPLE_IP)
        return nl_each_nested(a, read_address, arg);
    return nl_type(a) == CTA_TUPLE_PROTO ? nl_each_nested(a, read_port, arg) : NL_MORE;
}

static int read_attribute(const struct nlattr *a, void *arg)
{
    return nl_type(a) == CTA_TUPLE_REPLY ? nl_each_nested(a, read_tuple, arg) : NL_MORE;
}

static int read_entry(const struct nlmsghdr *h, void *arg)
{
    (void)nl_each_attribute(h, sizeof(struct nfgenmsg), read_attribute, arg);
    return NL_DONE;
}

/* The connection comes from `port` at the address that it calls. */
static void add_tuple(struct nlmsghdr *h, const struct addr *to, uint16_t port)
{
    const uint16_t source = htons(port), destination = htons(to->port);
    const bool is_v4 = to->family == 4;
    struct nlattr *tuple = nl_nest_begin(h, CTA_TUPLE_ORIG);
    struct nlattr *part = nl_nest_begin(h, CTA_TUPLE_IP);

    nl_add(h, is_v4 ? CTA_IP_V4_SRC : CTA_IP_V6_SRC, is_v4 ? 4 : 16, to->ip);
    nl_add(h, is_v4 ? CTA_IP_V4_DST : CTA_IP_V6_DST, is_v4 ? 4 : 16, to->ip);
    nl_nest_end(h, part);
    part = nl_nest_begin(h, CTA_TUPLE_PROTO);
    nl_add_u8(h, CTA_PROTO_NUM, IPPROTO_TCP);
    nl_add(h, CTA_PROTO_SRC_PORT, sizeof(source), &source);
    nl_add(h, CTA_PROTO_DST_PORT, sizeof(destination), &destination);
    nl_nest_end(h, part);
    nl_nest_end(h, tuple);
}

static void find_answerer(const struct addr *to, uint16_t port, struct addr *out)
{
    _Alignas(struct nlmsghdr) char room[256];
    struct nlmsghdr *h = nl_begin(room);
    struct nfgenmsg *body = nl_add_header(h, sizeof(*body));
    int fd = nl_open(NETLINK_NETFILTER, true, 0);

    if (fd < 0)
        return;
    h->nlmsg_type = NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_GET;
    h->nlmsg_flags = NLM_F_REQUEST;
    body->nfgen_family = to->family == 4 ? AF_INET : AF_INET6;
    add_tuple(h, to, port);
    (void)nl_request(fd, h, read_entry, out); /* without an entry, `out` stays empty */
    (void)close(fd);
}

/* If the port is closed, the kernel forgets the entry with the reset. */
bool translation_find(const struct addr *to, uint32_t mark, struct addr *out)
{
    struct path path = {.from = *to, .to = *to, .is_from_host = true, .mark = mark};
    struct addr found = {0};
    struct path_probe probe;

    path.from.port = 0;
    if (!path_probe_open(&probe, &path))
        return false;
    path_probe_send(&probe);
    find_answerer(to, probe.port, &found);
    path_probe_close(&probe);
    if (!found.family || addr_eq(&found, to))
        return false;
    *out = found;
    return true;
}
