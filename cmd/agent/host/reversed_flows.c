#include "cmd/agent/host/reversed_flows.h"

#include <errno.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_conntrack_tcp.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>
#include <netinet/in.h>
#include <string.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/netlink.h"
#include "mesh/os/offload.h"
#include "mesh/os/sockdiag.h"

#define FIRST_MS      250
#define LAST_MS       32000
#define REQUEST_BYTES 256u
#define SUBJECT       "connection tracking"
#define ENTRIES_STAY                                                                               \
    "old entries of connection tracking stay, so a new stateful firewall may stall open "          \
    "connections: %s"

struct reversed_flows {
    struct task task;
    struct timer timer;
    struct offload *job;
    int64_t interval_ms;
    bool has_logged;
};

/* An entry. `from` and `to` are those of its original direction. */
struct flow {
    struct addr from, to;
    const struct nlattr *tuple, *id;
    uint32_t status;
    bool is_taken_up; /* it is one of TCP, and its handshake was not seen */
    bool is_tcp, has_zone;
};

struct sweep {
    struct sockdiag sockets;
    int changes; /* a second netlink socket, since the first is busy with the dump */
    size_t count;
    int refusal;              /* errno of the last removal that failed */
    int failure;              /* errno of the dump */
    uint8_t ports[65536 / 8]; /* to forget */
};

/* ---- reading an entry ---- */

static void read_ip(const struct nlattr *a, struct addr *out)
{
    if (nl_size(a) != 4 && nl_size(a) != 16)
        return;
    out->family = nl_size(a) == 4 ? 4 : 6;
    memcpy(out->ip, nl_value(a), nl_size(a));
}

static uint16_t read_port(const struct nlattr *a)
{
    const uint8_t *p = nl_value(a);

    return (uint16_t)(nl_size(a) == 2 ? p[0] << 8 | p[1] : 0);
}

static int read_addresses(const struct nlattr *a, void *arg)
{
    struct flow *f = arg;

    if (nl_type(a) == CTA_IP_V4_SRC || nl_type(a) == CTA_IP_V6_SRC)
        read_ip(a, &f->from);
    else if (nl_type(a) == CTA_IP_V4_DST || nl_type(a) == CTA_IP_V6_DST)
        read_ip(a, &f->to);
    return NL_MORE;
}

static int read_ports(const struct nlattr *a, void *arg)
{
    struct flow *f = arg;

    if (nl_type(a) == CTA_PROTO_SRC_PORT)
        f->from.port = read_port(a);
    else if (nl_type(a) == CTA_PROTO_DST_PORT)
        f->to.port = read_port(a);
    else if (nl_type(a) == CTA_PROTO_NUM)
        f->is_tcp = nl_u8(a) == IPPROTO_TCP;
    return NL_MORE;
}

static int read_tuple(const struct nlattr *a, void *arg)
{
    if (nl_type(a) == CTA_TUPLE_IP)
        return nl_each_nested(a, read_addresses, arg);
    return nl_type(a) == CTA_TUPLE_PROTO ? nl_each_nested(a, read_ports, arg) : NL_MORE;
}

/* The kernel checks no windows on a connection whose beginning it has missed. */
static int read_tcp(const struct nlattr *a, void *arg)
{
    const struct nf_ct_tcp_flags *flags = nl_value(a);
    struct flow *f = arg;

    if (nl_type(a) == CTA_PROTOINFO_TCP_FLAGS_ORIGINAL && nl_size(a) == sizeof(*flags))
        f->is_taken_up = flags->flags & IP_CT_TCP_FLAG_BE_LIBERAL;
    return NL_MORE;
}

static int read_protocol(const struct nlattr *a, void *arg)
{
    return nl_type(a) == CTA_PROTOINFO_TCP ? nl_each_nested(a, read_tcp, arg) : NL_MORE;
}

static int read_flow(const struct nlattr *a, void *arg)
{
    struct flow *f = arg;

    switch (nl_type(a)) {
    case CTA_TUPLE_ORIG:
        f->tuple = a;
        return nl_each_nested(a, read_tuple, f);
    case CTA_PROTOINFO:
        return nl_each_nested(a, read_protocol, f);
    case CTA_STATUS:
        f->status = ntohl(nl_u32(a));
        break;
    case CTA_ID:
        f->id = a;
        break;
    case CTA_ZONE:
        f->has_zone = true;
        break;
    default:
        break;
    }
    return NL_MORE;
}

/* ---- the sweep ---- */

static struct nlmsghdr *begin_request(void *room, unsigned type, uint16_t flags, uint8_t family)
{
    struct nlmsghdr *h = nl_begin(room);
    struct nfgenmsg *body = nl_add_header(h, sizeof(*body));

    h->nlmsg_type = (uint16_t)(NFNL_SUBSYS_CTNETLINK << 8 | type);
    h->nlmsg_flags = NLM_F_REQUEST | flags;
    body->nfgen_family = family;
    body->version = NFNETLINK_V0;
    return h;
}

/* The ID keeps a newer entry with the same addresses from being removed. */
static void remove_flow(struct sweep *s, const struct flow *f)
{
    _Alignas(struct nlmsghdr) char room[REQUEST_BYTES];
    struct nlmsghdr *h = begin_request(room, IPCTNL_MSG_CT_DELETE, NLM_F_ACK,
                                       f->to.family == 4 ? AF_INET : AF_INET6);

    if (!f->tuple || !f->id || nl_size(f->tuple) > REQUEST_BYTES / 2)
        return;
    nl_add(h, CTA_TUPLE_ORIG | NLA_F_NESTED, nl_size(f->tuple), nl_value(f->tuple));
    nl_add_u32(h, CTA_ID, nl_u32(f->id));
    if (nl_request(s->changes, h, NULL, NULL) && errno != ENOENT) /* it may have expired */
        s->refusal = errno;
}

/* A socket in TIME_WAIT gives way to a new connection, and one in SYN_SENT is that connection. */
static bool has_ended(struct sweep *s, const struct flow *f)
{
    struct sockdiag_socket found;
    struct err err;
    int rc = sockdiag_find(&s->sockets, &f->to, &f->from, 0, &found, &err);

    return rc == 0 || (rc > 0 && (found.state == TCP_TIME_WAIT || found.state == TCP_SYN_SENT));
}

static int sweep_flow(const struct nlmsghdr *h, void *arg)
{
    struct sweep *s = arg;
    struct flow f = {0};

    (void)nl_each_attribute(h, sizeof(struct nfgenmsg), read_flow, &f);
    if (f.is_taken_up && !f.has_zone && !(f.status & IPS_NAT_MASK) && f.to.family &&
        local_address_exists(&f.to) && has_ended(s, &f))
        remove_flow(s, &f);
    return ++s->count < REVERSED_FLOWS_READ_MAX ? NL_MORE : NL_DONE;
}

/* Passes each entry of the table to `each`. Returns false if it cannot be read. */
static bool read_table(struct sweep *s, nl_message_fn *each)
{
    _Alignas(struct nlmsghdr) char room[REQUEST_BYTES];
    int table = nl_open(NETLINK_NETFILTER, true, 0), error;
    bool is_read;

    s->changes = nl_open(NETLINK_NETFILTER, true, 0);
    is_read = table >= 0 && s->changes >= 0 &&
              (nl_request(table, begin_request(room, IPCTNL_MSG_CT_GET, NLM_F_DUMP, AF_UNSPEC),
                          each, s) == 0 ||
               errno == EINTR);
    error = errno;
    if (table >= 0)
        (void)close(table);
    if (s->changes >= 0)
        (void)close(s->changes);
    errno = error;
    return is_read;
}

static bool is_chosen(const struct sweep *s, const struct addr *at)
{
    return (s->ports[at->port / 8] & BIT(at->port % 8)) && local_address_exists(at);
}

/* An entry that was taken up later may have either direction. */
static int forget_flow(const struct nlmsghdr *h, void *arg)
{
    struct sweep *s = arg;
    struct flow f = {0};

    (void)nl_each_attribute(h, sizeof(struct nfgenmsg), read_flow, &f);
    if (f.is_tcp && !f.has_zone && !(f.status & IPS_NAT_MASK) &&
        (is_chosen(s, &f.to) || is_chosen(s, &f.from)))
        remove_flow(s, &f);
    return NL_MORE;
}

static void forget_ports(void *data)
{
    struct sweep *s = data;

    if (!read_table(s, forget_flow) || s->refusal)
        log_warn(ENTRIES_STAY, strerror(s->refusal ? s->refusal : errno));
}

void reversed_flows_forget_ports(const uint8_t ports[65536 / 8])
{
    struct sweep *s = MEM_NEW(struct sweep);
    struct err err;

    memcpy(s->ports, ports, sizeof(s->ports));
    if (offload_detached(&(struct offload_job){STR(SUBJECT), s, forget_ports, mem_free}, &err))
        log_warn(ENTRIES_STAY, err.text);
}

static void sweep(void *data)
{
    struct sweep *s = data;

    if (!read_table(s, sweep_flow))
        s->failure = errno;
    sockdiag_close(&s->sockets);
}

static void on_swept(void *owner, void *data, const struct err *failure)
{
    struct reversed_flows *r = owner;
    const struct sweep *s = data;
    bool is_too_large = !failure && s->count >= REVERSED_FLOWS_READ_MAX;

    r->job = NULL;
    if (!failure && !r->has_logged && (s->failure || s->refusal || is_too_large)) {
        log_info("the table of connection tracking cannot be %s, so a connection from a port "
                 "that was in use before the agent's start may wait: %s",
                 s->refusal ? "changed" : "read",
                 is_too_large ? "it is too large" : strerror(s->refusal ? s->refusal : s->failure));
        r->has_logged = true;
    }
    r->interval_ms *= 2;
    if (!is_too_large && r->interval_ms <= LAST_MS)
        timer_in(&r->timer, r->interval_ms);
}

static void run(struct task *t, unsigned notes)
{
    struct reversed_flows *r = CONTAINER(t, struct reversed_flows, task);
    const struct offload_job job = {STR(SUBJECT), MEM_NEW(struct sweep), sweep, mem_free};

    (void)notes; /* the timer's alone */
    r->job = offload_start(t->loop, &job, 0, on_swept, r);
}

struct reversed_flows *reversed_flows_new(struct loop *l)
{
    struct reversed_flows *r = MEM_NEW(struct reversed_flows);

    r->interval_ms = FIRST_MS;
    task_init(&r->task, l, run);
    timer_init(&r->timer, &r->task, 1);
    timer_in(&r->timer, r->interval_ms);
    return r;
}

void reversed_flows_free(struct reversed_flows *r)
{
    if (!r)
        return;
    offload_cancel(r->job);
    timer_stop(&r->timer);
    task_forget(&r->task);
    mem_free(r);
}
