#include "mesh/os/netlink.h"

#include <errno.h>
#include <linux/rtnetlink.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "mesh/os/deputy.h"

#define DATAGRAM_BYTES 32768u /* the most that the kernel puts into one */

static size_t padded(size_t size)
{
    return (size + 3) & ~(size_t)3;
}

/* ---- writing ---- */

struct nlmsghdr *nl_begin(void *room)
{
    struct nlmsghdr *h = room;

    *h = (struct nlmsghdr){.nlmsg_len = sizeof(*h)};
    return h;
}

void *nl_add_header(struct nlmsghdr *h, size_t size)
{
    char *end = (char *)h + h->nlmsg_len;

    memset(end, 0, padded(size));
    h->nlmsg_len += (uint32_t)padded(size);
    return end;
}

void nl_add(struct nlmsghdr *h, uint16_t type, size_t size, const void *value)
{
    struct nlattr *a = nl_add_header(h, sizeof(*a) + size);

    *a = (struct nlattr){.nla_len = (uint16_t)(sizeof(*a) + size), .nla_type = type};
    if (size > 0)
        memcpy(a + 1, value, size);
}

void nl_add_u8(struct nlmsghdr *h, uint16_t type, uint8_t value)
{
    nl_add(h, type, sizeof(value), &value);
}

void nl_add_u32(struct nlmsghdr *h, uint16_t type, uint32_t value)
{
    nl_add(h, type, sizeof(value), &value);
}

struct nlattr *nl_nest_begin(struct nlmsghdr *h, uint16_t type)
{
    struct nlattr *nest = nl_add_header(h, sizeof(*nest));

    nest->nla_type = (uint16_t)(type | NLA_F_NESTED);
    return nest;
}

void nl_nest_end(struct nlmsghdr *h, struct nlattr *nest)
{
    nest->nla_len = (uint16_t)((char *)h + h->nlmsg_len - (char *)nest);
}

/* ---- reading ---- */

bool nl_is_whole(const struct nlmsghdr *h, size_t received)
{
    return received >= sizeof(*h) && h->nlmsg_len >= sizeof(*h) && h->nlmsg_len <= received;
}

const void *nl_body(const struct nlmsghdr *h)
{
    return h + 1;
}

size_t nl_body_size(const struct nlmsghdr *h)
{
    return h->nlmsg_len - sizeof(*h);
}

uint16_t nl_type(const struct nlattr *a)
{
    return (uint16_t)(a->nla_type & NLA_TYPE_MASK);
}

uint16_t nl_size(const struct nlattr *a)
{
    return (uint16_t)(a->nla_len - sizeof(*a));
}

const void *nl_value(const struct nlattr *a)
{
    return a + 1;
}

uint8_t nl_u8(const struct nlattr *a)
{
    return nl_size(a) == 1 ? *(const uint8_t *)nl_value(a) : 0;
}

uint32_t nl_u32(const struct nlattr *a)
{
    uint32_t value = 0;

    if (nl_size(a) == sizeof(value))
        memcpy(&value, nl_value(a), sizeof(value));
    return value;
}

uint64_t nl_u64(const struct nlattr *a)
{
    uint64_t value = 0;

    if (nl_size(a) == sizeof(value))
        memcpy(&value, nl_value(a), sizeof(value));
    return value;
}

const char *nl_text(const struct nlattr *a)
{
    const char *text = nl_value(a);

    return nl_size(a) > 0 && text[nl_size(a) - 1] == 0 ? text : "";
}

static int each_attribute(const char *all, size_t at, size_t size, nl_attribute_fn *each, void *arg)
{
    int step = NL_MORE;

    while (step == NL_MORE && at + sizeof(struct nlattr) <= size) {
        const struct nlattr *a = (const void *)(all + at);

        if (a->nla_len < sizeof(*a) || a->nla_len > size - at)
            break;
        step = each(a, arg);
        at += padded(a->nla_len);
    }
    return step;
}

int nl_each_attribute(const struct nlmsghdr *h, size_t skip, nl_attribute_fn *each, void *arg)
{
    return each_attribute(nl_body(h), padded(skip), nl_body_size(h), each, arg);
}

int nl_each_nested(const struct nlattr *nest, nl_attribute_fn *each, void *arg)
{
    return each_attribute(nl_value(nest), 0, nl_size(nest), each, arg);
}

static int fail(int error)
{
    errno = error;
    return NL_FAILED;
}

/* Both NLMSG_ERROR and NLMSG_DONE begin with 0 or a negative error number. */
static int read_status(const struct nlmsghdr *h)
{
    int status = 0;

    if (nl_body_size(h) >= sizeof(status))
        memcpy(&status, nl_body(h), sizeof(status));
    else if (h->nlmsg_type == NLMSG_ERROR)
        return fail(EBADMSG);
    return status >= 0 ? NL_DONE : fail(status == INT32_MIN ? EBADMSG : -status);
}

int nl_each_message(const void *datagram, size_t size, nl_message_fn *each, void *arg)
{
    int step = NL_MORE;

    for (size_t at = 0; step == NL_MORE && at < size;) {
        const struct nlmsghdr *h = (const void *)((const char *)datagram + at);

        if (!nl_is_whole(h, size - at))
            break;
        if (h->nlmsg_flags & NLM_F_DUMP_INTR)
            step = fail(EINTR);
        else if (h->nlmsg_type == NLMSG_ERROR || h->nlmsg_type == NLMSG_DONE)
            step = read_status(h);
        else if (h->nlmsg_type >= NLMSG_MIN_TYPE && each)
            step = each(h, arg);
        at += padded(h->nlmsg_len);
    }
    return step;
}

/* ---- sockets ---- */

int nl_open(int protocol, bool blocks, uint32_t groups)
{
    const struct sockaddr_nl own = {.nl_family = AF_NETLINK, .nl_groups = groups};
    int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | (blocks ? 0 : SOCK_NONBLOCK), protocol);
    int error;

    if (fd < 0 || bind(fd, (const struct sockaddr *)&own, sizeof(own)) == 0)
        return fd;
    error = errno;
    (void)close(fd);
    return fail(error);
}

/* Without an address, the kernel would also check the capabilities of the socket's creator. */
int nl_send_to_kernel(int fd, const void *bytes, size_t size)
{
    const struct sockaddr_nl to = {.nl_family = AF_NETLINK};

    return sendto(fd, bytes, size, 0, (const struct sockaddr *)&to, sizeof(to)) < 0 ? -1 : 0;
}

/* rtnetlink numbers its types in groups of four. Those of netfilter begin at 256. */
static bool is_route_query(uint16_t type)
{
    return type <= UINT8_MAX && type % 4 == RTM_GETLINK % 4;
}

int nl_send(int fd, const struct nlmsghdr *h)
{
    if (deputy_pid() && !is_route_query(h->nlmsg_type))
        return deputy_call(DEPUTY_SEND, fd, 0, (struct str){(const char *)h, h->nlmsg_len}, NULL);
    return send(fd, h, h->nlmsg_len, 0) < 0 ? -1 : 0;
}

int nl_request(int fd, const struct nlmsghdr *h, nl_message_fn *each, void *arg)
{
    bool has_end = (h->nlmsg_flags & NLM_F_ACK) || (h->nlmsg_flags & NLM_F_DUMP) == NLM_F_DUMP;
    union {
        struct nlmsghdr head;
        char bytes[DATAGRAM_BYTES];
    } reply;

    if (nl_send(fd, h))
        return -1;
    for (;;) {
        ssize_t n = recv(fd, &reply, sizeof(reply), MSG_TRUNC);
        int step;

        if (n < 0)
            return -1;
        if ((size_t)n > sizeof(reply))
            return fail(ENOSPC);
        if (!nl_is_whole(&reply.head, (size_t)n))
            return fail(EBADMSG);
        if (reply.head.nlmsg_seq != h->nlmsg_seq)
            continue;
        step = nl_each_message(&reply, (size_t)n, each, arg);
        if (step != NL_MORE || !has_end)
            return step == NL_FAILED ? -1 : 0;
    }
}
