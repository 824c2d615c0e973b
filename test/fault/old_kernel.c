/* For LD_PRELOAD: the answers of Linux 4.18, which has no pidfd, and whose socket table reports
 * neither control groups nor socket options. */
#include <dlfcn.h>
#include <errno.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <stdarg.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

long syscall(long number, ...)
{
    long (*next)(long, ...) = (long (*)(long, ...))dlsym(RTLD_NEXT, "syscall");
    long a[6];
    va_list ap;

    if (number == __NR_pidfd_open) {
        errno = ENOSYS;
        return -1;
    }
    va_start(ap, number);
    for (int i = 0; i < 6; i++)
        a[i] = va_arg(ap, long);
    va_end(ap);
    return next(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

static void hide_attributes(struct nlmsghdr *h)
{
    for (size_t at = NLMSG_SPACE(sizeof(struct inet_diag_msg)); at < h->nlmsg_len;) {
        struct nlattr *a = (void *)((char *)h + at);

        if (a->nla_type == INET_DIAG_CGROUP_ID || a->nla_type == INET_DIAG_SOCKOPT)
            a->nla_type = INET_DIAG_NONE;
        at += (a->nla_len + 3u) & ~3u;
    }
}

ssize_t read(int fd, void *into, size_t size)
{
    ssize_t (*next)(int, void *, size_t) =
        (ssize_t(*)(int, void *, size_t))dlsym(RTLD_NEXT, "read");
    ssize_t n = next(fd, into, size);
    int protocol = 0, error = errno;
    socklen_t length = sizeof(protocol);

    if (n > 0 && getsockopt(fd, SOL_SOCKET, SO_PROTOCOL, &protocol, &length) == 0 &&
        protocol == NETLINK_SOCK_DIAG) {
        for (size_t at = 0; at < (size_t)n;) {
            struct nlmsghdr *h = (void *)((char *)into + at);

            if (h->nlmsg_type == SOCK_DIAG_BY_FAMILY)
                hide_attributes(h);
            at += NLMSG_ALIGN(h->nlmsg_len);
        }
    }
    errno = error;
    return n;
}
