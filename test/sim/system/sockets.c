/* The calls on sockets. A connect never blocks. */
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <netinet/in.h>

#include "test/sim/system/network.h"

#define FIRST_PORT 32768
#define PORT_COUNT 28000

static int poll_socket(struct description *d)
{
    const struct socket *s = (struct socket *)d;

    if (s->state == SOCKET_RESET)
        return POLLIN | POLLOUT | POLLHUP | POLLRDHUP | (s->error ? POLLERR : 0);
    if (s->state == SOCKET_LISTENING || s->state == SOCKET_CONNECTING)
        return list_is_empty(&s->backlog) ? 0 : POLLIN;
    if (s->has_eof)
        return POLLIN | POLLOUT | POLLRDHUP;
    return s->input.n > 0 ? POLLIN | POLLOUT : POLLOUT;
}

static bool has_datagrams(const struct socket *s)
{
    return s->type == SOCK_DGRAM || s->type == SOCK_RAW;
}

static int take_error(struct socket *s)
{
    const int error = s->error;

    s->error = 0;
    return error;
}

static ssize_t receive(struct socket *s, void *p, size_t n, int flags, struct addr *from)
{
    const size_t head = has_datagrams(s) ? sizeof(struct datagram) : 0;
    struct datagram d = {s->remote, MIN(n, s->input.n)};

    if (s->input.n == 0) {
        if (s->error && !s->has_eof)
            return fail_with(take_error(s));
        return s->has_eof || s->state == SOCKET_RESET ? 0 : fail_with(EAGAIN);
    }
    memcpy(&d, s->input.p, head);
    n = MIN(n, d.bytes);
    memcpy(p, s->input.p + head, n);
    if (!(flags & MSG_PEEK))
        buf_remove(&s->input, 0, head + d.bytes);
    *from = d.from;
    return (ssize_t)n;
}

static void choose_port(struct socket *s)
{
    if (!s->local.port)
        s->local.port = (uint16_t)(FIRST_PORT + s->host->last_port++ % PORT_COUNT);
}

static ssize_t send_to(struct socket *s, struct str bytes, struct addr to)
{
    if (s->domain == AF_NETLINK) {
        kernel_answer_netlink(s, bytes);
    } else if (has_datagrams(s)) {
        choose_port(s);
        socket_send_datagram(s, to, bytes);
    } else if (s->state == SOCKET_CONNECTING) {
        return fail_with(EAGAIN);
    } else if (s->state != SOCKET_CONNECTED || s->is_shut) {
        return fail_with(s->error ? take_error(s) : EPIPE);
    } else {
        buf_add(&s->output, bytes);
        socket_transmit(s);
    }
    return (ssize_t)bytes.n;
}

static ssize_t read_socket(struct description *d, void *p, size_t n)
{
    struct addr from;

    return receive((struct socket *)d, p, n, 0, &from);
}

static ssize_t write_socket(struct description *d, const void *p, size_t n)
{
    struct socket *s = (struct socket *)d;

    return send_to(s, (struct str){p, n}, s->remote);
}

static void close_socket(struct description *d)
{
    socket_close((struct socket *)d);
}

static const struct description_ops socket_ops = {poll_socket, read_socket, write_socket,
                                                  close_socket};

static struct socket *socket_of(int fd)
{
    struct socket *s = descriptor_find(fd, &socket_ops);

    assert(s);
    return s;
}

static int copy_out(const void *value, size_t bytes, void *out, socklen_t *size)
{
    if (out) {
        *size = MIN(*size, (socklen_t)bytes);
        memcpy(out, value, *size);
    }
    return 0;
}

static int copy_address(const struct socket *s, const struct addr *a, void *out, socklen_t *size)
{
    struct sockaddr_storage raw = {.ss_family = (sa_family_t)s->domain};

    return copy_out(&raw, s->domain == AF_INET ? addr_to_sockaddr(a, &raw) : sizeof(sa_family_t),
                    out, size);
}

/* ---- opening and closing ---- */

int sim_socket(int domain, int type, int protocol)
{
    struct socket *s;

    if (domain != AF_INET && domain != AF_UNIX && domain != AF_NETLINK)
        return fail_with(EAFNOSUPPORT);
    s = socket_new(current->process->host, domain, type & ~(SOCK_NONBLOCK | SOCK_CLOEXEC));
    return descriptor_add(&s->description, &socket_ops, type);
}

int sim_socketpair(int domain, int type, int protocol, int fds[2])
{
    fds[0] = sim_socket(domain, type, protocol);
    fds[1] = sim_socket(domain, type, protocol);
    socket_join(socket_of(fds[0]), socket_of(fds[1]));
    return 0;
}

static int bind_unix(struct socket *s, const struct sockaddr *name, socklen_t size)
{
    char real[PATH_MAX];

    memcpy(&s->name, name, size);
    if (*s->name.sun_path && mknod(host_path(s->host, s->name.sun_path, real), S_IFSOCK | 0600, 0))
        return fail_with(errno == EEXIST ? EADDRINUSE : errno);
    return 0;
}

int sim_bind(int fd, const struct sockaddr *name, socklen_t size)
{
    struct socket *s = socket_of(fd);
    const struct socket *holder;
    struct addr at;

    if (s->domain != AF_INET)
        return s->domain == AF_UNIX ? bind_unix(s, name, size) : 0;
    if (!addr_from_sockaddr(name, &at))
        return fail_with(EINVAL);
    if (!addr_is_any(&at) && !addr_is_loopback(&at) && host_find(&at) != s->host &&
        !s->options.is_transparent)
        return fail_with(EADDRNOTAVAIL);
    holder = at.port ? socket_find(s->host, s->type, &at) : NULL;
    if (holder && !(holder->options.reuses_port && s->options.reuses_port))
        return fail_with(EADDRINUSE);
    s->local = at;
    choose_port(s);
    return 0;
}

int sim_listen(int fd, int backlog)
{
    socket_of(fd)->state = SOCKET_LISTENING;
    return 0;
}

int sim_accept4(int fd, struct sockaddr *from, socklen_t *size, int flags)
{
    struct socket *listener = socket_of(fd), *s;

    description_await_input(&listener->description);
    if (list_is_empty(&listener->backlog))
        return fail_with(EAGAIN);
    s = CONTAINER(listener->backlog.next, struct socket, backlog_link);
    list_remove(&s->backlog_link);
    copy_address(s, &s->remote, from, size);
    return descriptor_add(&s->description, &socket_ops, flags);
}

static int connect_unix(struct socket *s, const struct sockaddr *name, socklen_t size)
{
    struct sockaddr_un wanted = {0};

    memcpy(&wanted, name, size);
    if (*wanted.sun_path && sim_access(wanted.sun_path, F_OK))
        return -1;
    EACH_LINKED (struct socket, other, &s->host->sockets) {
        if (other->state == SOCKET_LISTENING &&
            memcmp(other->name.sun_path, wanted.sun_path, sizeof(wanted.sun_path)) == 0) {
            socket_establish(s, other);
            s->peer_pid = other->description.owner->pid;
            s->peer->peer_pid = sim_getpid();
            return 0;
        }
    }
    return fail_with(ECONNREFUSED);
}

int sim_connect(int fd, const struct sockaddr *name, socklen_t size)
{
    struct socket *s = socket_of(fd);

    if (s->domain == AF_UNIX)
        return connect_unix(s, name, size);
    if (!addr_from_sockaddr(name, &s->remote))
        return fail_with(EINVAL);
    if (addr_is_any(&s->local))
        s->local = addr_with_port(addr_is_loopback(&s->remote) ? s->remote : s->host->address,
                                  s->local.port);
    choose_port(s);
    if (has_datagrams(s))
        return 0;
    s->state = SOCKET_CONNECTING;
    s->peer_host =
        addr_is_loopback(&s->remote) || kernel_keeps(s) ? s->host : host_find(&s->remote);
    socket_transmit(s);
    return fail_with(EINPROGRESS);
}

int sim_shutdown(int fd, int how)
{
    struct socket *s = socket_of(fd);

    if (s->state != SOCKET_CONNECTED)
        return fail_with(ENOTCONN);
    s->has_eof |= how != SHUT_WR;
    if (how != SHUT_RD && !s->is_shut) {
        s->is_shut = s->owes_fin = true;
        socket_transmit(s);
    }
    return 0;
}

/* ---- attributes ---- */

int sim_getsockname(int fd, struct sockaddr *out, socklen_t *size)
{
    const struct socket *s = descriptor_find(fd, &socket_ops);

    if (!s)
        return -1;
    if (s->name.sun_family)
        return copy_out(&s->name, sizeof(s->name), out, size);
    return copy_address(s, &s->local, out, size);
}

int sim_getpeername(int fd, struct sockaddr *out, socklen_t *size)
{
    const struct socket *s = descriptor_find(fd, &socket_ops);

    return s && s->state == SOCKET_CONNECTED ? copy_address(s, &s->remote, out, size)
                                             : fail_with(ENOTCONN);
}

static int *find_option(struct socket *s, int level, int name)
{
    struct socket_options *o = &s->options;
    const struct {
        int level, name, *value;
    } rows[] = {
        {SOL_SOCKET, SO_TYPE, &s->type},
        {SOL_SOCKET, SO_DOMAIN, &s->domain},
        {SOL_SOCKET, SO_MARK, &o->mark},
        {SOL_SOCKET, SO_REUSEPORT, &o->reuses_port},
        {SOL_SOCKET, SO_LINGER, &o->resets_at_close}, /* the time is always 0 */
        {SOL_SOCKET, SO_KEEPALIVE, &o->keeps_alive},
        {SOL_IP, IP_TRANSPARENT, &o->is_transparent},
        {IPPROTO_TCP, TCP_QUICKACK, &o->acks_at_once},
        {IPPROTO_TCP, TCP_KEEPIDLE, &o->idle_s},
        {IPPROTO_TCP, TCP_KEEPINTVL, &o->interval_s},
        {IPPROTO_TCP, TCP_KEEPCNT, &o->probes_max},
        {IPPROTO_TCP, TCP_USER_TIMEOUT, &o->user_timeout_ms},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (rows[i].level == level && rows[i].name == name)
            return rows[i].value;
    }
    return NULL;
}

/* Other options are accepted, and have no effect. */
int sim_setsockopt(int fd, int level, int name, const void *value, socklen_t size)
{
    struct socket *s = descriptor_find(fd, &socket_ops);
    int *option;

    if (!s)
        return -1;
    option = find_option(s, level, name);
    if (option) {
        memcpy(option, value, sizeof(*option));
        socket_transmit(s);
    } else if (level == SOL_SOCKET && name == SO_RCVTIMEO) {
        const struct timeval *t = value;

        s->description.timeout_us = t->tv_sec * SECOND_US + t->tv_usec;
    }
    return 0;
}

static int read_tcp_info(const struct socket *s, void *out, socklen_t *size)
{
    const struct tcp_info info = {
        .tcpi_state = socket_tcp_state(s),
        .tcpi_retransmits = (uint8_t)s->retransmits,
        .tcpi_total_retrans = s->retransmits,
        .tcpi_probes = (uint8_t)s->probes,
        .tcpi_rto = (uint32_t)socket_retry_us(s),
        .tcpi_rtt = 500,
        .tcpi_min_rtt = 100,
        .tcpi_snd_wnd = 65535,
        .tcpi_unacked = s->output.n > 0,
        .tcpi_notsent_bytes = (uint32_t)s->output.n,
        .tcpi_last_data_sent = (uint32_t)((now_us - s->sent_us) / 1000),
        .tcpi_last_data_recv = (uint32_t)((now_us - s->received_us) / 1000),
        .tcpi_last_ack_recv = (uint32_t)((now_us - s->heard_us) / 1000),
        .tcpi_bytes_acked = s->acknowledged_bytes,
        .tcpi_segs_out = s->is_half_open ? s->retransmits + 1 : 0,
        .tcpi_segs_in = s->segments_in,
        .tcpi_data_segs_in = s->peer ? s->peer->segments_out : 0,
        .tcpi_data_segs_out = s->segments_out,
    };

    return copy_out(&info, sizeof(info), out, size);
}

int sim_getsockopt(int fd, int level, int name, void *out, socklen_t *size)
{
    struct socket *s = descriptor_find(fd, &socket_ops);
    const int *option;

    if (!s)
        return -1;
    option = find_option(s, level, name);
    if (option)
        return copy_out(option, sizeof(*option), out, size);
    if (level == SOL_SOCKET && name == SO_ERROR)
        return copy_out(&(int){take_error(s)}, sizeof(int), out, size);
    if (level == SOL_SOCKET && name == SO_PEERCRED && s->domain == AF_UNIX)
        return copy_out(&(struct ucred){.pid = s->peer_pid}, sizeof(struct ucred), out, size);
    if (level == IPPROTO_TCP && name == TCP_INFO && s->domain == AF_INET)
        return read_tcp_info(s, out, size);
    return fail_with(ENOPROTOOPT);
}

int sim_ioctl(int fd, unsigned long request, ...)
{
    const struct socket *s = descriptor_find(fd, &socket_ops);
    va_list ap;

    if (!s || request != SIOCOUTQ)
        return fail_with(ENOTTY);
    va_start(ap, request);
    *va_arg(ap, int *) = (int)s->output.n + s->owes_fin;
    va_end(ap);
    return 0;
}

/* ---- data ---- */

ssize_t sim_sendto(int fd, const void *p, size_t n, int flags, const struct sockaddr *name,
                   socklen_t size)
{
    struct socket *s = socket_of(fd);
    struct addr to = s->remote;

    if (name && s->domain == AF_INET && !addr_from_sockaddr(name, &to))
        return fail_with(EINVAL);
    return send_to(s, (struct str){p, n}, to);
}

ssize_t sim_send(int fd, const void *p, size_t n, int flags)
{
    return sim_write(fd, p, n);
}

ssize_t sim_sendmsg(int fd, const struct msghdr *m, int flags)
{
    const struct sockaddr *to = m->msg_name;
    struct buf all;
    ssize_t n;

    if (m->msg_controllen && socket_of(fd)->domain == AF_UNIX)
        system_lacks("the passing of descriptors");
    gather(m->msg_iov, m->msg_iovlen, &all);
    n = sim_sendto(fd, all.p, all.n, flags, to, m->msg_namelen);
    buf_done(&all);
    return n;
}

ssize_t sim_recvfrom(int fd, void *p, size_t n, int flags, struct sockaddr *name, socklen_t *size)
{
    struct socket *s = socket_of(fd);
    struct addr from;
    ssize_t received;

    if (!(flags & MSG_DONTWAIT))
        description_await_input(&s->description);
    received = receive(s, p, n, flags, &from);
    if (received > 0)
        copy_address(s, &from, name, size);
    return received;
}

ssize_t sim_recv(int fd, void *p, size_t n, int flags)
{
    return sim_recvfrom(fd, p, n, flags, NULL, NULL);
}

ssize_t sim_recvmsg(int fd, struct msghdr *m, int flags)
{
    struct sockaddr *from = m->msg_name;

    assert(m->msg_iovlen == 1);
    m->msg_controllen = 0;
    m->msg_flags = 0;
    return sim_recvfrom(fd, m->msg_iov->iov_base, m->msg_iov->iov_len, flags, from,
                        &m->msg_namelen);
}
