/* The filter, tried in child processes, because it cannot be removed. No call here has an effect
 * outside the child if it is allowed. */
#include "mesh/os/confine.h"

#include <errno.h>
#include <linux/netlink.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sched.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "test/test.h"

#define PASSES    0 /* the kernel answers, and not with ENOSYS */
#define NO_FILTER 255

struct call {
    long number, arguments[3];
    int error;
};

/* Returns the error of the call. It is made twice, because only the first refusal is reported. */
static int error_of(enum confine_calls calls, const struct call *c)
{
    const pid_t child = fork();
    int status, errors[2];
    struct err err;

    if (child == 0) {
        if (confine_filter(calls, &err))
            _exit(NO_FILTER);
        for (size_t i = 0; i < COUNT(errors); i++) {
            const long *a = c->arguments;

            errors[i] = syscall(c->number, a[0], a[1], a[2], 0L, 0L, 0L) < 0 ? errno : 0;
        }
        _exit(errors[0] == errors[1] ? errors[0] : NO_FILTER);
    }
    CHECK_INT(waitpid(child, &status, 0), child);
    CHECK(WIFEXITED(status) && WEXITSTATUS(status) != NO_FILTER);
    return WEXITSTATUS(status);
}

static void check_calls(enum confine_calls calls, const struct call *rows, size_t count)
{
    const bool is_in_container = prctl(PR_GET_SECCOMP) > 0;

    for (size_t i = 0; i < count; i++) {
        const int error = error_of(calls, &rows[i]);

        if (is_in_container && error == EPERM)
            continue; /* that filter has precedence */
        if (rows[i].error == PASSES ? error == ENOSYS : error != rows[i].error)
            fail_msg("row %zu: error %d", i, error);
    }
}

TEST(a_proxy_has_what_it_needs)
{
    static const struct call rows[] = {
        {SYS_getpid, {0}, PASSES},
        {SYS_socket, {AF_UNIX, SOCK_SEQPACKET, 0}, PASSES},
        {SYS_socket, {AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0}, PASSES},
        {SYS_socket, {AF_INET6, SOCK_STREAM, IPPROTO_TCP}, PASSES},
        {SYS_socket, {AF_INET6, SOCK_DGRAM, IPPROTO_UDP}, PASSES},
        {SYS_socket, {AF_NETLINK, SOCK_RAW, NETLINK_ROUTE}, PASSES},
        {SYS_socket, {AF_NETLINK, SOCK_RAW, NETLINK_SOCK_DIAG}, PASSES},
        {SYS_socket, {AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER}, PASSES},
        {SYS_socketpair, {AF_UNIX, SOCK_STREAM, 0}, EFAULT},
        {SYS_setsockopt, {-1, SOL_TCP, TCP_NODELAY}, EBADF},
        {SYS_setsockopt, {-1, SOL_SOCKET, TCP_ULP}, EBADF},
        {SYS_ioctl, {-1, FIONREAD}, EBADF},
    };

    check_calls(CONFINE_OWN_CALLS, rows, COUNT(rows));
}

TEST(the_rest_of_the_kernel_is_refused)
{
    static const struct call rows[] = {
        {SYS_io_uring_setup, {0}, ENOSYS},
        {SYS_userfaultfd, {-1}, ENOSYS},
        {SYS_bpf, {-1}, ENOSYS},
        {SYS_add_key, {0}, ENOSYS},
        {SYS_process_vm_writev, {0}, ENOSYS},
        {SYS_mount, {0}, ENOSYS},
        {SYS_unshare, {CLONE_NEWUSER}, ENOSYS},
        {SYS_clone, {CLONE_NEWUSER | CLONE_FS}, ENOSYS}, /* the kernel refuses this pair too */
        {SYS_clone3, {0}, ENOSYS},
        {SYS_socket, {AF_PACKET, SOCK_RAW, 0}, ENOSYS},
        {SYS_socket, {AF_INET, SOCK_PACKET, 0}, ENOSYS},
        {SYS_socket, {AF_INET, SOCK_RAW, IPPROTO_TCP}, ENOSYS},
        {SYS_socket, {AF_INET, SOCK_STREAM, IPPROTO_SCTP}, ENOSYS},
        {SYS_socket, {AF_NETLINK, SOCK_RAW, NETLINK_XFRM}, ENOSYS},
        {SYS_socketpair, {AF_TIPC, SOCK_STREAM, 0}, ENOSYS},
        {SYS_setsockopt, {-1, SOL_TCP, TCP_ULP}, ENOENT},
        {SYS_ioctl, {-1, TIOCSTI}, ENOSYS},
    };

    check_calls(CONFINE_OWN_CALLS, rows, COUNT(rows));
    check_calls(CONFINE_IPTABLES_CALLS, rows, COUNT(rows));
}

TEST(only_iptables_gets_its_raw_socket)
{
    const struct call raw = {SYS_socket, {AF_INET, SOCK_RAW, IPPROTO_RAW}, PASSES};
    const struct call refused = {SYS_socket, {AF_INET, SOCK_RAW, IPPROTO_RAW}, ENOSYS};

    check_calls(CONFINE_OWN_CALLS, &refused, 1);
    check_calls(CONFINE_IPTABLES_CALLS, &raw, 1);
}
