#include "mesh/os/syn_queue.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <string.h>
#include <unistd.h>

#include "mesh/os/deputy.h"
#include "mesh/os/netlink.h"

#define COPY_BYTES    64u /* the longest IPv4 header, and two ports */
#define REQUEST_BYTES 128u
#define MESSAGE_BYTES 512u
#define QUEUE_PACKETS 4096u
#define BUFFER_BYTES  (1 << 20)

union request {
    struct nlmsghdr head;
    char room[REQUEST_BYTES];
};

union message {
    struct nlmsghdr head;
    char room[MESSAGE_BYTES];
};

static void begin(union request *r, uint16_t type, uint16_t number)
{
    struct nfgenmsg *g;

    *r = (union request){.room = {0}};
    nl_begin(r->room);
    r->head.nlmsg_type = (uint16_t)(NFNL_SUBSYS_QUEUE << 8 | type);
    r->head.nlmsg_flags = NLM_F_REQUEST;
    g = nl_add_header(&r->head, sizeof(*g));
    g->res_id = htons(number);
}

/* Returns 0 or an errno. The kernel has handled a request when send() returns, and without
 * NLM_F_ACK it answers only with an error. */
static int configure(int fd, uint16_t number)
{
    const struct nfqnl_msg_config_cmd bind = {.command = NFQNL_CFG_CMD_BIND};
    const struct nfqnl_msg_config_params copy = {htonl(COPY_BYTES), NFQNL_COPY_PACKET};
    union request r;
    union message m;

    begin(&r, NFQNL_MSG_CONFIG, number);
    nl_add(&r.head, NFQA_CFG_CMD, sizeof(bind), &bind);
    nl_add(&r.head, NFQA_CFG_PARAMS, sizeof(copy), &copy);
    nl_add_u32(&r.head, NFQA_CFG_QUEUE_MAXLEN, htonl(QUEUE_PACKETS));
    nl_add_u32(&r.head, NFQA_CFG_FLAGS, htonl(NFQA_CFG_F_FAIL_OPEN));
    nl_add_u32(&r.head, NFQA_CFG_MASK, htonl(NFQA_CFG_F_FAIL_OPEN));
    if (nl_send(fd, &r.head))
        return errno;
    if (recv(fd, &m, sizeof(m), MSG_PEEK) < (ssize_t)NLMSG_LENGTH(sizeof(struct nlmsgerr)) ||
        m.head.nlmsg_type != NLMSG_ERROR)
        return 0;
    return -((const struct nlmsgerr *)nl_body(&m.head))->error;
}

int syn_queue_open(struct syn_queue *q, uint16_t number, struct err *err)
{
    int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_NETFILTER);
    int on = 1, error;

    if (fd < 0)
        return err_errno(err, ERR_UNSUPPORTED, "socket NETLINK_NETFILTER");
    /* Without these, a burst passes the queue sooner. */
    (void)deputy_force_buffer(fd, BUFFER_BYTES);
    (void)setsockopt(fd, SOL_NETLINK, NETLINK_NO_ENOBUFS, &on, sizeof(on));
    error = configure(fd, number);
    if (error) {
        (void)close(fd);
        errno = error;
        return err_errno(err, error == EPERM || error == EBUSY ? ERR_CONFLICT : ERR_UNSUPPORTED,
                         "cannot open the packet queue %u", number);
    }
    *q = (struct syn_queue){fd, number};
    return 0;
}

bool syn_parse(struct str packet, struct addr *from, struct addr *to)
{
    const uint8_t *p = (const uint8_t *)packet.p;
    uint8_t family = packet.n > 0 ? p[0] >> 4 : 0;
    size_t header = family == 4 ? 4u * (p[0] & 15u) : 40, ip_bytes = family == 4 ? 4 : 16;
    size_t source = family == 4 ? 12 : 8;

    if ((family != 4 && family != 6) || header < 20 || packet.n < header + 4 ||
        p[family == 4 ? 9 : 6] != IPPROTO_TCP)
        return false;
    *from = (struct addr){.family = family, .port = (uint16_t)(p[header] << 8 | p[header + 1])};
    *to = (struct addr){.family = family, .port = (uint16_t)(p[header + 2] << 8 | p[header + 3])};
    memcpy(from->ip, p + source, ip_bytes);
    memcpy(to->ip, p + source + ip_bytes, ip_bytes);
    return true;
}

static int decode_attribute(const struct nlattr *attr, void *arg)
{
    struct str value = {nl_value(attr), nl_size(attr)};
    struct nfqnl_msg_packet_hdr header;
    struct syn *s = arg;

    if (nl_type(attr) == NFQA_PACKET_HDR && value.n >= sizeof(header)) {
        memcpy(&header, value.p, sizeof(header));
        s->id = ntohl(header.packet_id);
    } else if (nl_type(attr) == NFQA_PAYLOAD && !syn_parse(value, &s->from, &s->to)) {
        s->from = s->to = (struct addr){0};
    }
    return NL_MORE;
}

/* Other messages are errors about verdicts for packets that the kernel has dropped meanwhile. */
bool syn_queue_read(const struct syn_queue *q, struct syn *out)
{
    union message m;
    ssize_t n;

    while ((n = recv(q->fd, &m, sizeof(m), 0)) > 0) {
        if (!nl_is_whole(&m.head, (size_t)n) ||
            m.head.nlmsg_type != (NFNL_SUBSYS_QUEUE << 8 | NFQNL_MSG_PACKET))
            continue;
        *out = (struct syn){0};
        (void)nl_each_attribute(&m.head, sizeof(struct nfgenmsg), decode_attribute, out);
        return true;
    }
    return false;
}

void syn_queue_answer(const struct syn_queue *q, uint32_t id, enum syn_verdict v, uint32_t mark)
{
    static const uint32_t verdicts[] = {
        [SYN_PASS] = NF_ACCEPT, [SYN_DROP] = NF_DROP, [SYN_MARK] = NF_REPEAT};
    const struct nfqnl_msg_verdict_hdr verdict = {htonl(verdicts[v]), htonl(id)};
    union request r;

    begin(&r, NFQNL_MSG_VERDICT, q->number);
    nl_add(&r.head, NFQA_VERDICT_HDR, sizeof(verdict), &verdict);
    if (v == SYN_MARK)
        nl_add_u32(&r.head, NFQA_MARK, htonl(mark));
    (void)nl_send(q->fd, &r.head); /* if it fails, the client retransmits */
}
