#include "cmd/agent/capture/nft_message.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <string.h>
#include <unistd.h>

#include "mesh/os/deputy.h"
#include "mesh/os/netlink.h"

#define DATAGRAM_BYTES (64u << 10) /* the kernel fills at most 32 KiB of a dump at a time */

/* ---- writing ---- */

static struct nfgenmsg *put_headers(struct nft_message *m, unsigned type, uint16_t flags)
{
    memset(m, 0, sizeof(*m));
    nl_begin(m->room);
    m->header.nlmsg_type = (uint16_t)type;
    m->header.nlmsg_flags = NLM_F_REQUEST | flags;
    return nl_add_header(&m->header, sizeof(struct nfgenmsg));
}

void nft_message_init(struct nft_message *m, unsigned type, uint16_t flags, uint8_t family,
                      uint32_t sequence)
{
    put_headers(m, NFNL_SUBSYS_NFTABLES << 8 | type, flags)->nfgen_family = family;
    m->header.nlmsg_seq = sequence;
}

static bool has_room(struct nft_message *m, size_t size)
{
    m->has_overflowed |=
        m->header.nlmsg_len + sizeof(struct nlattr) + nft_align(size) > sizeof(m->room);
    return !m->has_overflowed;
}

void nft_put(struct nft_message *m, uint16_t type, const void *value, size_t size)
{
    if (has_room(m, size))
        nl_add(&m->header, type, size, value);
}

void nft_put_u32(struct nft_message *m, uint16_t type, uint32_t value)
{
    value = htonl(value);
    nft_put(m, type, &value, sizeof(value));
}

void nft_put_name(struct nft_message *m, uint16_t type, struct str name)
{
    char text[NFT_NAME_MAXLEN] = {0};

    if (name.n >= sizeof(text)) {
        m->has_overflowed = true;
        return;
    }
    if (name.n > 0)
        memcpy(text, name.p, name.n);
    nft_put(m, type, text, name.n + 1);
}

void nft_put_data(struct nft_message *m, uint16_t type, const void *value, size_t size)
{
    struct nlattr *nest = nft_nest_begin(m, type);

    nft_put(m, NFTA_DATA_VALUE, value, size);
    nft_nest_end(m, nest);
}

struct nlattr *nft_nest_begin(struct nft_message *m, uint16_t type)
{
    return has_room(m, 0) ? nl_nest_begin(&m->header, type) : NULL;
}

void nft_nest_end(struct nft_message *m, struct nlattr *nest)
{
    if (nest)
        nl_nest_end(&m->header, nest);
}

void nft_message_append(const struct nft_message *m, struct buf *out)
{
    buf_add(out, (struct str){m->room, m->header.nlmsg_len});
    out->failed |= m->has_overflowed;
}

static void append_delimiter(unsigned type, struct buf *out)
{
    struct nft_message m;

    put_headers(&m, type, 0)->res_id = htons(NFNL_SUBSYS_NFTABLES);
    nft_message_append(&m, out);
}

void nft_batch_begin(struct buf *out)
{
    append_delimiter(NFNL_MSG_BATCH_BEGIN, out);
}

void nft_batch_end(struct buf *out)
{
    append_delimiter(NFNL_MSG_BATCH_END, out);
}

/* ---- the kernel ---- */

int nft_socket_open(struct err *err)
{
    int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_NETFILTER);

    if (fd >= 0)
        return fd;
    if (errno == EMFILE || errno == ENFILE || errno == ENOMEM || errno == ENOBUFS)
        return err_errno(err, ERR_IO, "cannot open a socket for nftables");
    return err_errno(err, ERR_UNSUPPORTED, "this kernel has no nftables");
}

static _Thread_local bool keeps_socket;
static _Thread_local int kept_socket = -1;

int nft_socket_borrow(struct err *err)
{
    int fd = kept_socket;
    char rest;

    if (fd < 0)
        return nft_socket_open(err);
    kept_socket = -1;
    while (recv(fd, &rest, sizeof(rest), MSG_DONTWAIT) > 0)
        continue; /* the answers to a query that has failed */
    return fd;
}

void nft_socket_return(int fd)
{
    if (keeps_socket && kept_socket < 0)
        kept_socket = fd;
    else
        (void)close(fd); /* nothing is under way on it */
}

void nft_socket_keep(void)
{
    keeps_socket = true;
}

int nft_socket_join(int fd, unsigned group)
{
    const struct sockaddr_nl groups = {.nl_family = AF_NETLINK, .nl_groups = BIT(group - 1)};

    if (deputy_pid())
        return deputy_call(DEPUTY_SUBSCRIBE, fd, (int)group, STR_NONE, NULL);
    return bind(fd, (const struct sockaddr *)&groups, sizeof(groups));
}

int nft_socket_subscribe(unsigned group)
{
    struct err ignored;
    int fd = nft_socket_open(&ignored);

    if (fd < 0 || nft_socket_join(fd, group) == 0)
        return fd;
    (void)close(fd); /* nothing was sent */
    return -1;
}

const struct nlmsghdr *nft_next_message(struct str *messages)
{
    const struct nlmsghdr *m = (const void *)messages->p;

    if (messages->n < sizeof(*m) || m->nlmsg_len < sizeof(*m) || m->nlmsg_len > messages->n)
        return NULL;
    *messages = str_sub(*messages, nft_align(m->nlmsg_len), messages->n);
    return m;
}

/* A transaction is one datagram, so the socket's buffer has to hold all of it. Root of a user
 * namespace cannot force the size, and gets net.core.wmem_max at most. */
static void grow_send_buffer(int fd, size_t bytes)
{
    int wanted = (int)MIN(bytes, (size_t)INT32_MAX / 2), size = 0;
    socklen_t n = sizeof(size);

    if (getsockopt(fd, SOL_SOCKET, SO_SNDBUF, &size, &n) == 0 && size / 2 >= wanted)
        return;
    if (setsockopt(fd, SOL_SOCKET, SO_SNDBUFFORCE, &wanted, sizeof(wanted)) < 0)
        (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &wanted, sizeof(wanted)); /* send reports it */
}

/* Reads the queue to its end, and returns the first error in it. ENOBUFS reports that later answers
 * were dropped, which only refusals can cause; the earlier ones are still queued. */
static int read_acknowledgements(int fd, uint32_t *refused)
{
    struct {
        struct nlmsghdr header;
        struct nlmsgerr body;
    } answer; /* the copy of the request that follows is cut off */
    int error = 0, otherwise = ENOMSG;

    *refused = 0;
    for (;;) {
        ssize_t n = recv(fd, &answer, sizeof(answer), MSG_DONTWAIT);

        if (n < 0 && errno != ENOBUFS)
            return error ? error : otherwise;
        if (n < 0)
            otherwise = ENOBUFS;
        if (n != (ssize_t)sizeof(answer) || answer.header.nlmsg_type != NLMSG_ERROR || error)
            continue;
        error = -answer.body.error;
        if (error)
            *refused = answer.header.nlmsg_seq;
        else if (otherwise == ENOMSG)
            otherwise = 0;
    }
}

int nft_send_batch(int fd, struct str batch, uint32_t *refused)
{
    /* A process that shared the socket may have left answers in it. */
    (void)read_acknowledgements(fd, refused);
    *refused = 0;
    grow_send_buffer(fd, batch.n);
    if (nl_send_to_kernel(fd, batch.p, batch.n))
        return errno;
    return read_acknowledgements(fd, refused);
}

/* Both an error and the end of a dump begin with a negative errno, or 0. */
static int status_of(const struct nlmsghdr *m)
{
    int status = 0;

    if (nl_body_size(m) >= sizeof(status))
        memcpy(&status, nl_body(m), sizeof(status));
    return -status;
}

int nft_query(int fd, const struct nft_message *request, struct buf *out)
{
    _Alignas(struct nlmsghdr) char room[DATAGRAM_BYTES];
    bool is_dump = request->header.nlmsg_flags & NLM_F_DUMP;
    int interrupted = 0;

    if (nl_send(fd, &request->header))
        return errno;
    do {
        ssize_t n = recv(fd, room, sizeof(room), MSG_DONTWAIT);
        struct str rest = {room, n > 0 ? (size_t)n : 0};
        const struct nlmsghdr *m;

        if (n < 0)
            return errno;
        while ((m = nft_next_message(&rest))) {
            if (m->nlmsg_flags & NLM_F_DUMP_INTR)
                interrupted = EINTR;
            if (m->nlmsg_type == NLMSG_ERROR || m->nlmsg_type == NLMSG_DONE)
                return status_of(m) ? status_of(m) : interrupted;
            buf_add(out, (struct str){(const char *)m, nft_align(m->nlmsg_len)});
        }
    } while (is_dump);
    return 0;
}
