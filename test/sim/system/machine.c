/* Hosts, and what a process can learn about its own: two processors, one address, and no account
 * but root. Settings of the process are accepted and have no effect. */
#include <linux/capability.h>
#include <linux/futex.h>
#include <sys/syscall.h>

#include "test/sim/system/parts.h"

#define PROCESSORS   2
#define START_WALL_S 1800000000 /* in January 2027 */
#define START_UP_S   10000

static struct list_node hosts = {&hosts, &hosts};

struct host *host_new(const char *name, const char *ip)
{
    struct host *h = sim_calloc(1, sizeof(*h));

    h->name = name;
    if (!addr_parse_ip(str_from(ip), &h->address))
        abort();
    list_init(&h->sockets);
    list_push(&hosts, &h->link);
    host_write_file(h, "/etc/passwd", "root:x:0:0::/root:/bin/sh\n");
    host_write_file(h, "/etc/group", "root:x:0:\n");
    host_write_file(h, "/proc/sys/net/ipv4/ip_local_port_range", "32768\t60999\n");
    host_write_file(h, "/proc/sys/kernel/random/boot_id", "00000000-0000-4000-8000-000000000001\n");
    host_write_file(h, "/run/.keep", "");
    host_write_file(h, "/var/lib/.keep", "");
    return h;
}

struct host *host_find(const struct addr *at)
{
    EACH_LINKED (struct host, h, &hosts) {
        if (addr_same_ip(&h->address, at))
            return h;
    }
    return NULL;
}

struct addr host_address(const struct host *h, uint16_t port)
{
    return addr_with_port(h->address, port);
}

void host_cut_off(struct host *h, bool is_cut_off)
{
    h->is_cut_off = is_cut_off;
}

void host_overload(struct host *h, int64_t ms)
{
    h->overloaded_until_us = now_us + ms * 1000;
}

/* ---- time and chance ---- */

struct timespec clock_read(clockid_t clock)
{
    const bool is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;

    if (clock == CLOCK_THREAD_CPUTIME_ID || clock == CLOCK_PROCESS_CPUTIME_ID)
        return (struct timespec){0};
    return (struct timespec){(is_wall ? START_WALL_S : START_UP_S) + now_us / SECOND_US,
                             now_us % SECOND_US * 1000};
}

int64_t timespec_us(const struct timespec *t)
{
    return t->tv_sec * SECOND_US + t->tv_nsec / 1000;
}

int sim_clock_gettime(clockid_t clock, struct timespec *out)
{
    *out = clock_read(clock);
    return 0;
}

time_t sim_time(time_t *out)
{
    assert(!out);
    return clock_read(CLOCK_REALTIME).tv_sec;
}

ssize_t sim_getrandom(void *out, size_t n, unsigned flags)
{
    for (size_t i = 0; i < n; i++)
        ((uint8_t *)out)[i] = (uint8_t)system_random(256);
    return (ssize_t)n;
}

static long call_futex(uint32_t *word, va_list ap)
{
    if (va_arg(ap, int) == FUTEX_WAKE_PRIVATE) {
        thread_wake(word);
        return 0;
    }
    if (*word != va_arg(ap, uint32_t))
        return fail_with(EAGAIN);
    return thread_wait_at(word, now_us + timespec_us(va_arg(ap, struct timespec *)))
               ? 0
               : fail_with(ETIMEDOUT);
}

long sim_syscall(long number, ...)
{
    long result = 0;
    void *first;
    va_list ap;

    va_start(ap, number);
    first = va_arg(ap, void *);
    if (number == SYS_futex)
        result = call_futex(first, ap);
    else if (number == SYS_getrandom)
        result = sim_getrandom(first, va_arg(ap, size_t), 0);
    else if (number == SYS_capget)
        va_arg(ap, struct __user_cap_data_struct *)->effective = BIT(CAP_NET_ADMIN);
    else
        result = fail_with(ENOSYS);
    va_end(ap);
    return result;
}

/* ---- environment and accounts ---- */

char *sim_getenv(const char *name)
{
    return NULL;
}

char *sim_secure_getenv(const char *name)
{
    return NULL;
}

int sim_unsetenv(const char *name)
{
    return 0;
}

uid_t sim_getuid(void)
{
    return 0;
}

uid_t sim_geteuid(void)
{
    return 0;
}

gid_t sim_getegid(void)
{
    return 0;
}

struct passwd *sim_getpwnam(const char *name)
{
    return NULL;
}

int sim_getpwnam_r(const char *name, struct passwd *entry, char *room, size_t n,
                   struct passwd **out)
{
    *out = NULL;
    return 0;
}

int sim_getpwuid_r(uid_t user, struct passwd *entry, char *room, size_t n, struct passwd **out)
{
    *out = NULL;
    return 0;
}

struct group *sim_getgrnam(const char *name)
{
    return NULL;
}

int sim_getgrnam_r(const char *name, struct group *entry, char *room, size_t n, struct group **out)
{
    *out = NULL;
    return 0;
}

/* ---- the machine ---- */

int sim_gethostname(char *out, size_t n)
{
    (void)snprintf(out, n, "%s", current->process->host->name);
    return 0;
}

int sim_uname(struct utsname *out)
{
    *out = (struct utsname){.sysname = "Linux", .release = "6.1.0", .machine = "x86_64"};
    return sim_gethostname(out->nodename, sizeof(out->nodename));
}

int sim_getifaddrs(struct ifaddrs **out)
{
    static const struct addr mask = {.family = 4, .ip = {255, 255, 255}};
    static char name[] = "eth0";
    struct {
        struct ifaddrs entry;
        struct sockaddr_storage address, mask;
    } *one = sim_calloc(1, sizeof(*one));

    addr_to_sockaddr(&current->process->host->address, &one->address);
    addr_to_sockaddr(&mask, &one->mask);
    one->entry = (struct ifaddrs){.ifa_name = name,
                                  .ifa_flags = IFF_UP | IFF_RUNNING,
                                  .ifa_addr = (struct sockaddr *)&one->address,
                                  .ifa_netmask = (struct sockaddr *)&one->mask};
    *out = &one->entry;
    return 0;
}

void sim_freeifaddrs(struct ifaddrs *list)
{
    sim_free(list);
}

unsigned sim_if_nametoindex(const char *name)
{
    if (strcmp(name, "lo") == 0)
        return 1;
    return strcmp(name, "eth0") == 0 ? 2 : 0;
}

int sim_sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set)
{
    CPU_ZERO_S(size, set);
    for (size_t i = 0; i < PROCESSORS; i++)
        CPU_SET_S(i, size, set);
    return 0;
}

long sim_sysconf(int name)
{
    switch (name) {
    case _SC_PAGESIZE:
        return 4096;
    case _SC_PHYS_PAGES:
        return 1 << 20;
    case _SC_NPROCESSORS_ONLN:
        return PROCESSORS;
    case _SC_CLK_TCK:
        return 100;
    default:
        return fail_with(EINVAL);
    }
}

/* ---- the process ---- */

int sim_getrlimit(__rlimit_resource_t resource, struct rlimit *out)
{
    out->rlim_cur = out->rlim_max = resource == RLIMIT_NOFILE ? 65536 : RLIM_INFINITY;
    return 0;
}

int sim_setrlimit(__rlimit_resource_t resource, const struct rlimit *limit)
{
    return 0;
}

int sim_getrusage(__rusage_who_t who, struct rusage *out)
{
    *out = (struct rusage){0};
    return 0;
}

int sim_prctl(int option, ...)
{
    return 0;
}

sighandler_t sim_signal(int number, sighandler_t handler)
{
    return SIG_DFL;
}

int sim_sigaction(int number, const struct sigaction *action, struct sigaction *before)
{
    if (before)
        *before = (struct sigaction){0};
    return 0;
}

int sim_sigprocmask(int how, const sigset_t *set, sigset_t *before)
{
    return before ? sigemptyset(before) : 0;
}

int sim_pthread_sigmask(int how, const sigset_t *set, sigset_t *before)
{
    return sim_sigprocmask(how, set, before);
}

int sim_isatty(int fd)
{
    return 0;
}

/* A crash ends the whole run. */
void sim_crash_install(const char *program)
{
}
