#include "mesh/os/sockdiag.h"

#include <errno.h>
#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/uninitialized.h"
#include "mesh/os/deputy.h"
#include "mesh/os/netlink.h"
#include "mesh/os/sockdiag_queue.h"

#define RESPONSE_BYTES 32768u /* the most that the kernel puts into one datagram */
#define RCV_SHUTDOWN   1u     /* the kernel's bit in INET_DIAG_SHUTDOWN */

_Static_assert(sizeof(((struct sockdiag_socket *)NULL)->key.id) == sizeof(struct inet_diag_sockid),
               "the key holds an inet_diag_sockid");

struct request {
    struct nlmsghdr head;
    struct inet_diag_req_v2 body;
};

struct visitor {
    sockdiag_fn *each;
    sockdiag_marked_fn *each_marked;
    void *arg;
    struct sockdiag_queue *queue; /* of a listener; NULL: not wanted */
};

struct marked_socket {
    struct sockdiag_socket socket;
    uint32_t mark;
};

static int fail(const char *call, struct err *err)
{
    int error = errno;

    (void)err_errno(err, error == EPERM || error == EACCES ? ERR_DENIED : ERR_IO, "%s", call);
    errno = error;
    return -1;
}

int sockdiag_open(struct sockdiag *d, struct err *err)
{
    if (d->is_open)
        return 0;
    d->fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_SOCK_DIAG);
    d->is_open = d->fd >= 0;
    return d->is_open ? 0 : fail("socket NETLINK_SOCK_DIAG", err);
}

void sockdiag_close(struct sockdiag *d)
{
    int error = errno;

    if (d->is_open)
        (void)close(d->fd);
    d->is_open = false;
    errno = error;
}

/* ---- responses ---- */

static struct addr decode_address(uint8_t family, const uint32_t *ip, uint16_t port)
{
    struct addr a = {.family = family == AF_INET ? 4 : 6, .port = ntohs(port)};

    memcpy(a.ip, ip, family == AF_INET ? 4 : 16);
    addr_fold(&a);
    return a;
}

static int decode_attribute(const struct nlattr *attr, void *arg)
{
    struct marked_socket *found = arg;
    struct sockdiag_socket *s = &found->socket;
    uint16_t type = nl_type(attr), size = nl_size(attr);
    struct inet_diag_sockopt options;

    if (type == INET_DIAG_CGROUP_ID && size == sizeof(uint64_t)) {
        s->cgroup_id = nl_u64(attr);
    } else if (type == INET_DIAG_MARK && size == sizeof(uint32_t)) {
        found->mark = nl_u32(attr);
    } else if (type == INET_DIAG_SHUTDOWN && size > 0) {
        s->read_shutdown = nl_u8(attr) & RCV_SHUTDOWN ? SOCKDIAG_YES : SOCKDIAG_NO;
    } else if (type == INET_DIAG_SOCKOPT && size >= sizeof(options)) {
        memcpy(&options, nl_value(attr), sizeof(options));
        s->transparent = options.transparent ? SOCKDIAG_YES : SOCKDIAG_NO;
    }
    return NL_MORE;
}

static int decode_socket(const struct nlmsghdr *h, void *arg)
{
    const struct inet_diag_msg *m = nl_body(h);
    const struct visitor *v = arg;
    struct marked_socket found = {0};
    struct sockdiag_socket *s = &found.socket;

    if (h->nlmsg_type != SOCK_DIAG_BY_FAMILY || nl_body_size(h) < sizeof(*m))
        return NL_MORE;
    *s = (struct sockdiag_socket){
        .local = decode_address(m->idiag_family, m->id.idiag_src, m->id.idiag_sport),
        .remote = decode_address(m->idiag_family, m->id.idiag_dst, m->id.idiag_dport),
        .state = m->idiag_state,
        .uid = m->idiag_uid,
        .device = m->id.idiag_if,
        .inode = m->idiag_inode,
        .unacknowledged = m->idiag_wqueue,
        .key.family = m->idiag_family,
    };
    memcpy(s->key.id, &m->id, sizeof(s->key.id));
    (void)nl_each_attribute(h, sizeof(*m), decode_attribute, &found); /* the callback never fails */
    if (v->queue && s->state == TCP_LISTEN)
        *v->queue = (struct sockdiag_queue){s->inode, m->idiag_rqueue, m->idiag_wqueue};
    if (v->each)
        v->each(s, v->arg);
    if (v->each_marked)
        v->each_marked(s, found.mark, v->arg);
    return NL_MORE;
}

/* ---- requests ---- */

static struct request request_of(uint16_t type, uint16_t flags, uint8_t family)
{
    return (struct request){
        .head = {.nlmsg_len = sizeof(struct request),
                 .nlmsg_type = type,
                 .nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags)},
        .body = {.sdiag_family = family, .sdiag_protocol = IPPROTO_TCP, .idiag_states = UINT32_MAX},
    };
}

static ssize_t write_request(int fd, const struct request *r, bool needs_capability)
{
    if (needs_capability && deputy_pid())
        return deputy_call(DEPUTY_SEND, fd, 0, (struct str){(const char *)r, sizeof(*r)}, NULL);
    return write(fd, r, sizeof(*r));
}

/* The kernel writes the next part of a dump while one is read, with the reader's capabilities. */
static ssize_t read_response(int fd, char out[RESPONSE_BYTES], bool has_marks)
{
    struct buf reply;
    int rc, error;

    if (!has_marks || !deputy_pid())
        return read(fd, out, RESPONSE_BYTES);
    buf_init(&reply, RESPONSE_BYTES);
    rc = deputy_call(DEPUTY_RECEIVE, fd, 0, STR_NONE, &reply);
    error = errno;
    if (reply.n > 0)
        memcpy(out, reply.p, reply.n);
    rc = rc < 0 ? -1 : (int)reply.n;
    buf_done(&reply);
    errno = error;
    return rc;
}

/* Send a request and pass on the sockets of its response. Returns 0, the error number with which
 * the kernel refuses, or -1. The socket is closed whenever part of a response may be left in it. */
static int exchange(struct sockdiag *d, struct request *r, struct visitor v, struct err *err)
{
    bool is_dump = r->head.nlmsg_flags & NLM_F_DUMP;
    UNINITIALIZED _Alignas(struct nlmsghdr) char response[RESPONSE_BYTES];
    int step;

    if (sockdiag_open(d, err))
        return -1;
    r->head.nlmsg_seq = ++d->sequence;
    if (write_request(d->fd, r, v.each_marked || r->head.nlmsg_type == SOCK_DESTROY) < 0)
        return fail("write to NETLINK_SOCK_DIAG", err);
    do {
        ssize_t n = read_response(d->fd, response, v.each_marked);

        if (n < 0) {
            sockdiag_close(d);
            return fail("read from NETLINK_SOCK_DIAG", err);
        }
        step = nl_each_message(response, (size_t)n, decode_socket, &v);
    } while (step == NL_MORE && is_dump);
    if (step != NL_FAILED)
        return 0;
    if (is_dump)
        sockdiag_close(d);
    return errno;
}

static int check_result(int result, const char *request, struct err *err)
{
    if (result <= 0)
        return result;
    errno = result;
    return fail(request, err);
}

/* With port 0, at all ports. */
static int list_all(struct sockdiag *d, uint32_t states, uint16_t port, struct visitor v,
                    struct err *err)
{
    static const uint8_t families[] = {AF_INET, AF_INET6};

    for (size_t i = 0; i < COUNT(families); i++) {
        struct request r = request_of(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, families[i]);

        r.body.idiag_states = states;
        r.body.id.idiag_sport = htons(port);
        if (check_result(exchange(d, &r, v, err), "SOCK_DIAG_BY_FAMILY", err))
            return -1;
    }
    return 0;
}

int sockdiag_list(struct sockdiag *d, uint32_t states, sockdiag_fn *each, void *arg,
                  struct err *err)
{
    return list_all(d, states, 0, (struct visitor){.each = each, .arg = arg}, err);
}

int sockdiag_list_marked(struct sockdiag *d, uint32_t states, sockdiag_marked_fn *each, void *arg,
                         struct err *err)
{
    return list_all(d, states, 0, (struct visitor){.each_marked = each, .arg = arg}, err);
}

int sockdiag_list_at_port(struct sockdiag *d, uint16_t port, sockdiag_fn *each, void *arg,
                          struct err *err)
{
    return list_all(d, SOCKDIAG_STATE(ESTABLISHED) | SOCKDIAG_STATE(CLOSE_WAIT), port,
                    (struct visitor){.each = each, .arg = arg}, err);
}

static void copy_socket(const struct sockdiag_socket *s, void *out)
{
    *(struct marked_socket *)out = (struct marked_socket){*s, 0};
}

static void copy_marked(const struct sockdiag_socket *s, uint32_t mark, void *out)
{
    *(struct marked_socket *)out = (struct marked_socket){*s, mark};
}

/* `mark` may be NULL. ESTALE means that another socket has the addresses now. */
static int find_one(struct sockdiag *d, struct request *r, struct sockdiag_socket *out,
                    uint32_t *mark, struct err *err)
{
    struct marked_socket found = {0};
    const struct visitor plain = {.each = copy_socket, .arg = &found};
    const struct visitor marked = {.each_marked = copy_marked, .arg = &found};
    int result = exchange(d, r, mark ? marked : plain, err);

    if (result != ENOENT && result != ESTALE && check_result(result, "SOCK_DIAG_BY_FAMILY", err))
        return -1;
    /* Where no connection matches, the kernel falls back to the listener of the local port. */
    if (!found.socket.key.family || found.socket.remote.port != ntohs(r->body.id.idiag_dport))
        return 0;
    *out = found.socket;
    if (mark)
        *mark = found.mark;
    return 1;
}

static struct request lookup_of(const struct addr *local, const struct addr *remote,
                                uint32_t device)
{
    struct request r = request_of(SOCK_DIAG_BY_FAMILY, 0, local->family == 6 ? AF_INET6 : AF_INET);
    struct inet_diag_sockid *id = &r.body.id;

    id->idiag_sport = htons(local->port);
    id->idiag_dport = htons(remote->port);
    memcpy(id->idiag_src, local->ip, sizeof(local->ip));
    memcpy(id->idiag_dst, remote->ip, sizeof(remote->ip));
    id->idiag_if = device;
    id->idiag_cookie[0] = id->idiag_cookie[1] = INET_DIAG_NOCOOKIE;
    return r;
}

int sockdiag_find(struct sockdiag *d, const struct addr *local, const struct addr *remote,
                  uint32_t device, struct sockdiag_socket *out, struct err *err)
{
    struct request r = lookup_of(local, remote, device);

    return remote->port ? find_one(d, &r, out, NULL, err) : 0;
}

int sockdiag_find_marked(struct sockdiag *d, const struct addr *local, const struct addr *remote,
                         struct sockdiag_socket *out, uint32_t *mark, struct err *err)
{
    struct request r = lookup_of(local, remote, 0);

    return remote->port ? find_one(d, &r, out, mark, err) : 0;
}

/* No connection has the remote address 0. */
int sockdiag_read_queue(struct sockdiag *d, const struct addr *at, uint16_t from_port,
                        struct sockdiag_queue *out, struct err *err)
{
    struct request r = lookup_of(at, &(struct addr){.family = at->family, .port = from_port}, 0);
    const int result = exchange(d, &r, (struct visitor){.queue = out}, err);

    if (result == ENOENT)
        return 0;
    return check_result(result, "SOCK_DIAG_BY_FAMILY", err) ? -1 : 1;
}

int sockdiag_has_listener(struct sockdiag *d, const struct addr *at, struct err *err)
{
    struct sockdiag_queue queue;

    return sockdiag_read_queue(d, at, 0, &queue, err);
}

int sockdiag_find_listener(struct sockdiag *d, const struct addr *at, struct sockdiag_socket *out,
                           struct err *err)
{
    struct request r = lookup_of(at, &(struct addr){.family = at->family}, 0);

    return find_one(d, &r, out, NULL, err);
}

int sockdiag_refresh(struct sockdiag *d, const struct sockdiag_socket *s,
                     struct sockdiag_socket *out, struct err *err)
{
    struct request r = request_of(SOCK_DIAG_BY_FAMILY, 0, s->key.family);

    memcpy(&r.body.id, s->key.id, sizeof(r.body.id));
    return find_one(d, &r, out, NULL, err);
}

int sockdiag_destroy(struct sockdiag *d, const struct sockdiag_socket *s, struct err *err)
{
    struct request r = request_of(SOCK_DESTROY, NLM_F_ACK, s->key.family);

    memcpy(&r.body.id, s->key.id, sizeof(r.body.id));
    return check_result(exchange(d, &r, (struct visitor){0}, err), "SOCK_DESTROY", err);
}

/* ---- features ---- */

struct trial {
    uint64_t inode;
    struct sockdiag_features found;
};

static void note_features(const struct sockdiag_socket *s, void *arg)
{
    struct trial *t = arg;

    if (s->inode == t->inode)
        t->found =
            (struct sockdiag_features){.has_sockets = true,
                                       .has_cgroup_id = s->cgroup_id != 0,
                                       .has_transparent = s->transparent != SOCKDIAG_UNKNOWN};
}

struct sockdiag_features sockdiag_features(void)
{
    const struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1;
    struct sockdiag d = {0};
    struct trial t = {0};
    struct err ignored;
    struct stat s;

    if (fd < 0)
        return t.found;
    (void)setsockopt(fd, SOL_IP, IP_FREEBIND, &on, sizeof(on)); /* loopback may be down */
    if (bind(fd, (const struct sockaddr *)&at, sizeof(at)) == 0 && listen(fd, 1) == 0 &&
        fstat(fd, &s) == 0) {
        struct request r = request_of(SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, AF_INET);

        t.inode = s.st_ino;
        r.body.idiag_states = SOCKDIAG_STATE(LISTEN);
        (void)exchange(&d, &r, (struct visitor){.each = note_features, .arg = &t}, &ignored);
    }
    sockdiag_close(&d);
    (void)close(fd);
    return t.found;
}
