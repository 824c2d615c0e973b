#include "mesh/os/confine.h"

#include <errno.h>
#include <linux/audit.h>
#include <linux/filter.h>
#include <linux/netlink.h>
#include <linux/seccomp.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "mesh/base/mem_checker.h"
#include "mesh/os/crash.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"

/* ---- capabilities ---- */

struct sets {
    struct __user_cap_data_struct words[_LINUX_CAPABILITY_U32S_3];
};

static int get_sets(struct sets *out)
{
    struct __user_cap_header_struct head = {.version = _LINUX_CAPABILITY_VERSION_3};

    *out = (struct sets){0};
    return (int)syscall(SYS_capget, &head, out->words);
}

static int put_sets(const struct sets *s, struct err *err)
{
    struct __user_cap_header_struct head = {.version = _LINUX_CAPABILITY_VERSION_3};

    if (syscall(SYS_capset, &head, s->words) == 0)
        return 0;
    return err_set(err, ERR_DENIED,
                   "the system call capset is refused, as by the unit of an older release: "
                   "install the unit of this release");
}

uint64_t confine_capabilities(void)
{
    struct sets s;

    return get_sets(&s) ? 0 : (uint64_t)s.words[1].permitted << 32 | s.words[0].permitted;
}

/* The ambient set follows the others. */
int confine_drop(uint64_t capabilities, struct err *err)
{
    struct sets s;

    if (get_sets(&s))
        return err_errno(err, ERR_IO, "cannot read this process's capabilities");
    if (!(confine_capabilities() & capabilities))
        return 0;
    for (size_t i = 0; i < COUNT(s.words); i++) {
        const uint32_t kept = ~(uint32_t)(capabilities >> 32 * i);

        s.words[i].effective &= kept;
        s.words[i].permitted &= kept;
        s.words[i].inheritable &= kept;
    }
    return put_sets(&s, err);
}

static bool can_mark(void)
{
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), mark = 1;
    const bool can = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof(mark)) == 0;

    if (fd >= 0)
        (void)close(fd);
    return can;
}

int confine_check_marks(struct err *err)
{
    struct sets all, fewer;
    bool can;

    if (get_sets(&all) || !(all.words[0].effective & BIT(CAP_NET_RAW)))
        return err_set(err, ERR_DENIED,
                       "it lacks CAP_NET_RAW, as under the unit of an older release: add that to "
                       "its capabilities, or install the unit of this release");
    fewer = all;
    fewer.words[0].effective &= ~(uint32_t)BIT(CAP_NET_ADMIN);
    if (put_sets(&fewer, err))
        return -1;
    can = can_mark();
    if (put_sets(&all, err))
        return -1;
    return can ? 0 : err_set(err, ERR_UNSUPPORTED, "Linux before 5.17 needs it to mark sockets");
}

/* ---- the filter ---- */

#if defined(__x86_64__) || defined(__AARCH64EL__)

#ifdef __x86_64__
#define ARCH AUDIT_ARCH_X86_64
#else
#define ARCH AUDIT_ARCH_AARCH64
#endif

/* Newer than the oldest headers. The numbers are the same on all architectures. */
#ifndef __NR_close_range
#define __NR_close_range 436
#endif
#ifndef __NR_faccessat2
#define __NR_faccessat2 439
#endif
#ifndef __NR_epoll_pwait2
#define __NR_epoll_pwait2 441
#endif
#ifndef __NR_fchmodat2
#define __NR_fchmodat2 452
#endif
#ifndef SECCOMP_FILTER_FLAG_TSYNC_ESRCH
#define SECCOMP_FILTER_FLAG_TSYNC_ESRCH (1UL << 4)
#endif

#define PROTOCOL_MPTCP 262
#define NAMESPACES                                                                                 \
    (CLONE_NEWCGROUP | CLONE_NEWIPC | CLONE_NEWNET | CLONE_NEWNS | CLONE_NEWPID | CLONE_NEWUSER |  \
     CLONE_NEWUTS)

/* Results that install() replaces. */
#define RESULT_REFUSE   (SECCOMP_RET_ERRNO | 4095u)
#define RESULT_IPTABLES (SECCOMP_RET_ERRNO | 4094u)

/* An argument is its lower half. IS skips n instructions if the value differs, and SKIP if not. */
/* clang-format off */
#define LOAD(member)    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, member))
#define MASK(bits)      BPF_STMT(BPF_ALU | BPF_AND | BPF_K, bits)
#define IS(value, n)    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, n)
#define SKIP(value, n)  BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, n, 0)
#define CHECKED(name, n) IS(__NR_##name, n)
#define ALLOW           BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)
#define REFUSE          BPF_STMT(BPF_RET | BPF_K, RESULT_REFUSE)
#define FOR_IPTABLES    BPF_STMT(BPF_RET | BPF_K, RESULT_IPTABLES)
/* For what libraries try and can do without. It is not reported. */
#define ABSENT(error)   BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | (error))

/* The calls of x32 have other numbers, so they match no row. */
static const struct sock_filter rules[] = {
    LOAD(arch), SKIP(ARCH, 1), REFUSE, LOAD(nr),

    /* No TLS in the kernel. */
    CHECKED(setsockopt, 6),
        LOAD(args[1]), IS(SOL_TCP, 3), LOAD(args[2]), IS(TCP_ULP, 1), ABSENT(ENOENT), ALLOW,

    /* No input for a terminal. Of the listener's requests only the one to receive, because an
     * answer could let the refused call go on. */
    CHECKED(ioctl, 8),
        LOAD(args[1]), SKIP(SECCOMP_IOCTL_NOTIF_RECV, 5), SKIP(TIOCSTI, 3), SKIP(TIOCLINUX, 2),
        MASK(0xff00), IS(SECCOMP_IOC_MAGIC << 8, 1), REFUSE, ALLOW,

#define CALL(name) IS(__NR_##name, 1), ALLOW,
#include "mesh/os/confine_calls.def"
#if HAS_MEM_CHECKER
    CALL(ptrace) CALL(personality)
#endif
#undef CALL

    /* No namespaces, but for the empty network in which root starts the engine of WebAssembly.
     * The flags of clone3 are in memory, where a filter cannot read them. */
    CHECKED(clone, 5), LOAD(args[0]), MASK(NAMESPACES), IS(0, 1), ALLOW, REFUSE,
    CHECKED(unshare, 4), LOAD(args[0]), IS(CLONE_NEWNET, 1), ALLOW, REFUSE,
    IS(__NR_clone3, 1), ABSENT(ENOSYS),

    IS(__NR_init_module, 1), FOR_IPTABLES,
    IS(__NR_finit_module, 1), FOR_IPTABLES,

    /* CAP_NET_RAW is only for marks and foreign addresses: no raw sockets or packet sockets. */
    CHECKED(socketpair, 4), LOAD(args[0]), IS(AF_UNIX, 1), ALLOW, REFUSE,
    CHECKED(socket, 29),
        LOAD(args[0]), IS(AF_UNIX, 1), ALLOW,
        IS(AF_NETLINK, 6),
            LOAD(args[2]), SKIP(NETLINK_ROUTE, 3), SKIP(NETLINK_SOCK_DIAG, 2),
            SKIP(NETLINK_NETFILTER, 1), REFUSE, ALLOW,
        SKIP(AF_INET, 2), SKIP(AF_INET6, 1), REFUSE,
        LOAD(args[1]), MASK(0xf),
        IS(SOCK_RAW, 4), LOAD(args[2]), IS(IPPROTO_RAW, 1), FOR_IPTABLES, REFUSE,
        SKIP(SOCK_STREAM, 1), IS(SOCK_DGRAM, 7),
        LOAD(args[2]), IS(PROTOCOL_MPTCP, 1), ABSENT(EPROTONOSUPPORT),
        SKIP(0, 2), SKIP(IPPROTO_TCP, 1), IS(IPPROTO_UDP, 1), ALLOW,
    REFUSE,
};
/* clang-format on */

/* Returns the result of seccomp(2). Without flags it uses prctl, which every unit allows. */
static long install(enum confine_calls calls, unsigned long flags)
{
    const uint32_t refusal = flags ? SECCOMP_RET_USER_NOTIF : SECCOMP_RET_ERRNO | ENOSYS;
    struct sock_filter copy[COUNT(rules)];
    struct sock_fprog program;

    memset(&program, 0, sizeof(program)); /* valgrind checks its padding */
    program.len = COUNT(copy);
    program.filter = copy;
    for (size_t i = 0; i < COUNT(rules); i++) {
        copy[i] = rules[i];
        if (rules[i].k == RESULT_REFUSE)
            copy[i].k = refusal;
        else if (rules[i].k == RESULT_IPTABLES)
            copy[i].k = calls == CONFINE_IPTABLES_CALLS ? SECCOMP_RET_ALLOW : refusal;
    }
    return flags ? syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program)
                 : prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program);
}

/* ---- reporting a refusal ----
 *
 * The kernel suspends a refused call and tells a listener. When the listener is closed, that call
 * and all later ones fail with ENOSYS. SIGSYS would report every call, but it kills a child that
 * has no handler, and a thread that blocks it. */

/* Without SPEC_ALLOW, Linux before 5.16 turns on mitigations that slow every request. */
#define LISTENER_FLAGS                                                                             \
    (SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_TSYNC |                                \
     SECCOMP_FILTER_FLAG_TSYNC_ESRCH | SECCOMP_FILTER_FLAG_SPEC_ALLOW)
#define REFUSAL_TEXT                                                                               \
    "the filter has refused system call %d (first argument %#llx) of thread %u, and does not "     \
    "report further ones; if something fails, set confine = off and report this message"

static pthread_barrier_t listener_step;
static int listener = -1;

static void *report_refusal(void *unused)
{
    static struct problem *note;
    struct seccomp_notif call;
    int rc;

    (void)unused;
    crash_prepare_thread();
    (void)prctl(PR_SET_NAME, "weft-filter");
    (void)pthread_barrier_wait(&listener_step);
    (void)pthread_barrier_wait(&listener_step);
    if (listener < 0)
        return NULL;
    do {
        call = (struct seccomp_notif){0};
        rc = ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call);
    } while (rc < 0 && (errno == EINTR || errno == ENOENT));
    (void)close(listener); /* first, because the suspended thread may hold a lock */
    if (rc == 0) {
        log_warn(REFUSAL_TEXT, call.data.nr, call.data.args[0], call.pid);
        problem_raise_note(&note, REFUSAL_TEXT, call.data.nr, call.data.args[0], call.pid);
    }
    return NULL;
}

/* It needs Linux 5.7, and a unit that allows seccomp(2). */
static bool can_listen(void)
{
    return syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, LISTENER_FLAGS, NULL) && errno == EFAULT;
}

/* The thread has started before the filter is in force, because nobody would release a call that
 * is refused during that start. It fails in a container whose own filter has a listener. */
static bool install_with_listener(enum confine_calls calls)
{
    sigset_t all, before;
    pthread_t thread;
    int error;

    if (!can_listen() || pthread_barrier_init(&listener_step, NULL, 2))
        return false;
    sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    error = pthread_create(&thread, NULL, report_refusal, NULL);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (error)
        return false;
    (void)pthread_barrier_wait(&listener_step);
    listener = (int)install(calls, LISTENER_FLAGS);
    (void)pthread_barrier_wait(&listener_step);
    (void)(listener < 0 ? pthread_join(thread, NULL) : pthread_detach(thread));
    return listener >= 0;
}

int confine_filter(enum confine_calls calls, struct err *err)
{
    if (prctl(PR_SET_NO_NEW_PRIVS, 1UL, 0UL, 0UL, 0UL) ||
        (!install_with_listener(calls) && install(calls, 0)))
        return err_errno(err, ERR_UNSUPPORTED, "the kernel does not take the filter");
    return 0;
}

#else

int confine_filter(enum confine_calls calls, struct err *err)
{
    (void)calls;
    (void)prctl(PR_SET_NO_NEW_PRIVS, 1UL, 0UL, 0UL, 0UL); /* or root regains what it has dropped */
    return err_set(err, ERR_UNSUPPORTED, "weft has a filter only for x86-64 and arm64");
}

#endif
