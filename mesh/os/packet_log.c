#include "mesh/os/packet_log.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_log.h>
#include <netinet/tcp.h>
#include <string.h>
#include <unistd.h>

#include "mesh/os/deputy.h"
#include "mesh/os/netlink.h"
#include "mesh/os/syn_queue.h"

#define COPY_BYTES     80u /* the longest IPv4 header, and that of TCP */
#define REQUEST_BYTES  128u
#define DATAGRAM_BYTES 1024u /* it has one packet */
#define BUFFER_BYTES   (1 << 20)
#define FLAGS_OFFSET   13u

struct reader {
    packet_log_fn *fn;
    void *arg;
    struct logged_packet packet;
    bool is_tcp;
};

/* Binds the socket to the group, and has each packet sent at once. Returns 0 or -1. */
static int configure(int fd, uint16_t group)
{
    const struct nfulnl_msg_config_cmd bind = {.command = NFULNL_CFG_CMD_BIND};
    const struct nfulnl_msg_config_mode copy = {.copy_range = htonl(COPY_BYTES),
                                                .copy_mode = NFULNL_COPY_PACKET};
    _Alignas(struct nlmsghdr) char room[REQUEST_BYTES] = {0};
    struct nlmsghdr *h = nl_begin(room);
    struct nfgenmsg *g = nl_add_header(h, sizeof(*g));

    h->nlmsg_type = NFNL_SUBSYS_ULOG << 8 | NFULNL_MSG_CONFIG;
    h->nlmsg_flags = NLM_F_REQUEST | NLM_F_ACK;
    h->nlmsg_seq = 1; /* packets have 0 */
    g->res_id = htons(group);
    nl_add(h, NFULA_CFG_CMD, sizeof(bind), &bind);
    nl_add(h, NFULA_CFG_MODE, sizeof(copy), &copy);
    nl_add_u32(h, NFULA_CFG_QTHRESH, htonl(1));
    return nl_request(fd, h, NULL, NULL);
}

int packet_log_open(uint16_t group, struct err *err)
{
    int fd = nl_open(NETLINK_NETFILTER, false, 0), on = 1;

    if (fd < 0)
        return err_errno(err, ERR_UNSUPPORTED, "socket NETLINK_NETFILTER");
    /* Without these, more of a burst is lost. */
    (void)deputy_force_buffer(fd, BUFFER_BYTES);
    (void)setsockopt(fd, SOL_NETLINK, NETLINK_NO_ENOBUFS, &on, sizeof(on));
    if (configure(fd, group) == 0)
        return fd;
    (void)err_errno(err, errno == EPERM || errno == EBUSY ? ERR_CONFLICT : ERR_UNSUPPORTED,
                    "cannot open the packet log %u", group);
    (void)close(fd);
    return -1;
}

static bool parse_packet(struct str packet, struct logged_packet *out)
{
    size_t header;

    if (!syn_parse(packet, &out->from, &out->to))
        return false;
    header = out->from.family == 4 ? 4u * ((uint8_t)packet.p[0] & 15u) : 40;
    if (packet.n <= header + FLAGS_OFFSET)
        return false;
    out->is_answer = packet.p[header + FLAGS_OFFSET] & TH_ACK;
    return true;
}

static int read_attribute(const struct nlattr *attr, void *arg)
{
    struct reader *r = arg;

    if (nl_type(attr) == NFULA_PAYLOAD)
        r->is_tcp = parse_packet((struct str){nl_value(attr), nl_size(attr)}, &r->packet);
    else if (nl_type(attr) == NFULA_PREFIX)
        r->packet.is_translated = strcmp(nl_text(attr), PACKET_LOG_TRANSLATED) == 0;
    return NL_MORE;
}

static int read_message(const struct nlmsghdr *h, void *arg)
{
    struct reader *r = arg;

    if (h->nlmsg_type != (NFNL_SUBSYS_ULOG << 8 | NFULNL_MSG_PACKET))
        return NL_MORE;
    *r = (struct reader){.fn = r->fn, .arg = r->arg};
    (void)nl_each_attribute(h, sizeof(struct nfgenmsg), read_attribute, r);
    if (r->is_tcp)
        r->fn(r->arg, &r->packet);
    return NL_MORE;
}

void packet_log_parse(struct str datagram, packet_log_fn *fn, void *arg)
{
    struct reader r = {.fn = fn, .arg = arg};

    (void)nl_each_message(datagram.p, datagram.n, read_message, &r);
}

bool packet_log_read(int fd, packet_log_fn *fn, void *arg)
{
    _Alignas(struct nlmsghdr) char room[DATAGRAM_BYTES];
    ssize_t n = recv(fd, room, sizeof(room), 0);

    if (n > 0)
        packet_log_parse((struct str){room, (size_t)n}, fn, arg);
    return n > 0;
}
