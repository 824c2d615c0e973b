/* A TCP check beside a real connect(): it gives the same result, and the program sees nothing. */
#include "cmd/agent/health/backlog.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "cmd/agent/health/probe.h"
#include "test/needs.h"
#include "test/test.h"

enum result { OPEN, REFUSED, SILENT };

enum {
    V6_ONLY = 1,
    ON_LO = 2, /* SO_BINDTODEVICE */
    ON_VETH = 4,
    SHARED = 8,     /* SO_REUSEPORT */
    DEFERRED = 16,  /* TCP_DEFER_ACCEPT */
    ELSEWHERE = 32, /* in the other network namespace */
    FULL = 64,
    PROXIED = 128, /* a second program listens at the published port */
};

static struct {
    bool lacks_sock_diag, ignores_quickack;
} kernel;
static struct loop *loop;

int socket(int domain, int type, int protocol)
{
    if (domain == AF_NETLINK && kernel.lacks_sock_diag) {
        errno = EPROTONOSUPPORT;
        return -1;
    }
    return (int)syscall(SYS_socket, domain, type, protocol);
}

int setsockopt(int fd, int level, int name, const void *value, socklen_t size)
{
    if (level == IPPROTO_TCP && name == TCP_QUICKACK && kernel.ignores_quickack)
        return 0;
    return (int)syscall(SYS_setsockopt, fd, level, name, value, size);
}

static struct addr address(const char *ip, uint16_t port)
{
    struct addr a;

    CHECK(addr_parse_ip(str_from(ip), &a));
    return addr_with_port(a, port);
}

static void set_option(int fd, int level, int name, int value)
{
    CHECK_INT(setsockopt(fd, level, name, &value, sizeof(value)), 0);
}

/* Port 0 is replaced with the one that the kernel has chosen. */
static int listen_at(struct addr *at, unsigned flags, int backlog)
{
    struct sockaddr_storage raw;
    socklen_t size = addr_to_sockaddr(at, &raw);
    const int fd = socket(raw.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    if (at->family == 6)
        set_option(fd, IPPROTO_IPV6, IPV6_V6ONLY, !!(flags & V6_ONLY));
    if (flags & (ON_LO | ON_VETH))
        CHECK_INT(setsockopt(fd, SOL_SOCKET, SO_BINDTODEVICE, flags & ON_LO ? "lo" : "v0", 3), 0);
    set_option(fd, SOL_SOCKET, SO_REUSEPORT, !!(flags & SHARED));
    set_option(fd, IPPROTO_TCP, TCP_DEFER_ACCEPT, !!(flags & DEFERRED));
    CHECK_INT(bind(fd, (struct sockaddr *)&raw, size), 0);
    CHECK_INT(listen(fd, backlog), 0);
    CHECK_INT(getsockname(fd, (struct sockaddr *)&raw, &size), 0);
    CHECK(addr_from_sockaddr((struct sockaddr *)&raw, at));
    return fd;
}

static unsigned count_waiting(int listener)
{
    struct tcp_info info;
    socklen_t size = sizeof(info);

    CHECK_INT(getsockopt(listener, IPPROTO_TCP, TCP_INFO, &info, &size), 0);
    return info.tcpi_unacked;
}

/* Every answer comes from this kernel, during the call that has sent the SYN. */
static enum result call(const struct addr *to)
{
    struct sockaddr_storage raw;
    socklen_t size = addr_to_sockaddr(to, &raw);
    struct pollfd p = {socket(raw.ss_family, SOCK_STREAM | SOCK_NONBLOCK, 0), POLLOUT, 0};

    CHECK(connect(p.fd, (struct sockaddr *)&raw, size) == 0 || errno == EINPROGRESS);
    (void)poll(&p, 1, 20);
    CHECK_INT(close(p.fd), 0);
    if (p.revents == 0)
        return SILENT;
    return p.revents == POLLOUT ? OPEN : REFUSED;
}

static void on_done(void *arg, const char *failure, const char *output)
{
    int *result = arg;

    (void)output;
    *result = OPEN;
    if (failure)
        *result = strstr(failure, "accepted no connection within") ? SILENT : REFUSED;
}

static enum result check(const struct addr *to, struct backlog *b)
{
    const struct health_check c = {.kind = CHECK_TCP, .at = *to, .timeout_ms = 1000};
    int result = -1;

    (void)probe_start(&(struct probe_tools){.loop = loop}, &c, b, on_done, &result);
    loop_turn(loop, 0);
    if (result < 0)
        loop_turn(loop, 20);
    if (result < 0)
        loop_advance(loop, c.timeout_ms);
    loop_turn(loop, 0);
    CHECK(result >= 0);
    return (enum result)result;
}

static void open_loop(void)
{
    struct err err;

    loop = loop_new(&err);
    CHECK(loop);
}

/* ---- paths ---- */

static const struct path_row {
    const char *name, *listener, *target;
    unsigned flags;
    enum result result;
    uint16_t port; /* at which the rules act; the listener has 9000 then */
} paths[] = {
    {"nothing listens", NULL, "127.0.0.1", 0, REFUSED, 0},
    {"loopback", "127.0.0.1", "127.0.0.1", 0, OPEN, 0},
    {"only loopback", "127.0.0.1", "10.9.0.1", 0, REFUSED, 0},
    {"another address", "10.9.0.1", "127.0.0.1", 0, REFUSED, 0},
    {"any address", "0.0.0.0", "10.9.0.1", 0, OPEN, 0},
    {"only IPv4", "0.0.0.0", "::1", 0, REFUSED, 0},
    {"both families", "::", "10.9.0.1", 0, OPEN, 0},
    {"IPv6", "::", "::1", V6_ONLY, OPEN, 0},
    {"only IPv6", "::", "10.9.0.1", V6_ONLY, REFUSED, 0},
    {"its interface", "0.0.0.0", "10.9.0.1", ON_VETH, OPEN, 0},
    {"another interface", "0.0.0.0", "10.9.0.1", ON_LO, REFUSED, 0},
    {"a shared port", "0.0.0.0", "10.9.0.1", SHARED, OPEN, 0},
    {"a deferred accept", "0.0.0.0", "10.9.0.1", DEFERRED, OPEN, 0},
    {"a full queue", "0.0.0.0", "10.9.0.1", FULL, SILENT, 0},
    {"a rule that drops", "0.0.0.0", "10.9.0.1", 0, SILENT, 8001},
    {"a rule that rejects", "0.0.0.0", "10.9.0.1", 0, REFUSED, 8002},
    {"a redirect", "0.0.0.0", "10.9.0.1", 0, OPEN, 8003},
    {"a redirect to nothing", NULL, "10.9.0.1", PROXIED, REFUSED, 8003},
    {"a published port", "0.0.0.0", "10.9.0.1", ELSEWHERE, OPEN, 8004},
    {"the same with a proxy", "0.0.0.0", "10.9.0.1", ELSEWHERE | PROXIED, OPEN, 8004},
    {"a proxy without its container", NULL, "10.9.0.1", PROXIED, REFUSED, 8004},
    {"a full container", "0.0.0.0", "10.9.0.1", ELSEWHERE | FULL, SILENT, 8004},
    {"another host", "0.0.0.0", "10.9.0.2", ELSEWHERE, OPEN, 0},
    {"a full queue there", "0.0.0.0", "10.9.0.2", ELSEWHERE | FULL, SILENT, 0},
    {"the port of this host", "0.0.0.0", "10.9.0.2", 0, REFUSED, 0},
};

static int here, elsewhere;

static int enter_new_network(void)
{
    test_new_network();
    return open("/proc/thread-self/ns/net", O_RDONLY);
}

static void make_networks(void)
{
    const struct addr closed = address("10.9.0.2", 1);
    char command[1000];

    test_needs("ipv6_loopback");
    test_needs("nftables");
    elsewhere = enter_new_network();
    here = enter_new_network();
    (void)snprintf(
        command, sizeof(command),
        "ip link set lo up && ip link add v0 up type veth peer v1 netns /proc/self/fd/%d && "
        "ip address add 10.9.0.1/24 dev v0 && nft 'table ip t { "
        "chain n { type nat hook output priority -100; tcp dport 8001-8003 redirect to :9000; "
        "tcp dport 8004 dnat to 10.9.0.2:9000; }; "
        "chain f { type filter hook input priority 0; ct state invalid drop; "
        "meta l4proto tcp ct original proto-dst 8001 drop; "
        "tcp dport 9000 ct original proto-dst 8002 reject with tcp reset; }; }'",
        elsewhere);
    CHECK_INT(system(command), 0);
    CHECK_INT(setns(elsewhere, CLONE_NEWNET), 0);
    CHECK_INT(system("ip address add 10.9.0.2/24 dev v1 && ip link set v1 up"), 0);
    CHECK_INT(setns(here, CLONE_NEWNET), 0);
    for (unsigned i = 0; call(&closed) != REFUSED; i++)
        CHECK(i < 500); /* the link comes up later */
}

static void check_path(const struct path_row *row)
{
    struct addr at = address(row->listener ? row->listener : "0.0.0.0", 9000);
    struct addr proxy_at = address("0.0.0.0", row->port);
    const struct addr to = address(row->target, row->port ? row->port : 9000);
    const int proxy = row->flags & PROXIED ? listen_at(&proxy_at, 0, 4) : -1;
    struct backlog b = {0};
    unsigned waiting = 0;
    int fd = -1;

    CHECK_INT(setns(row->flags & ELSEWHERE ? elsewhere : here, CLONE_NEWNET), 0);
    if (row->listener)
        fd = listen_at(&at, row->flags, 1);
    CHECK_INT(setns(here, CLONE_NEWNET), 0);
    for (; (row->flags & FULL) && waiting < 2; waiting++)
        CHECK_INT(call(&to), OPEN);
    for (unsigned i = 0; i < (row->result == OPEN ? 5 : 1); i++) {
        if (check(&to, &b) != row->result)
            fail_msg("%s: the check has another result", row->name);
    }
    if ((fd >= 0 && count_waiting(fd) != waiting) || (proxy >= 0 && count_waiting(proxy) > 0))
        fail_msg("%s: the program has got a connection", row->name);
    if (call(&to) != row->result)
        fail_msg("%s: connect() has another result", row->name);
    if (row->result == OPEN)
        CHECK_INT(count_waiting(fd), 1);
    (void)close(fd);
    (void)close(proxy);
}

/* Nothing accepts during a row, as with a socket that systemd holds for a program. */
TEST(a_check_has_the_result_of_connect_and_queues_nothing)
{
    make_networks();
    open_loop();
    for (unsigned lacks = 0; lacks < 2; lacks++) {
        kernel.lacks_sock_diag = lacks;
        for (size_t i = 0; i < COUNT(paths); i++)
            check_path(&paths[i]);
    }
    kernel.lacks_sock_diag = false;
    loop_free(loop);
}

TEST(the_queue_of_this_host_does_not_count_for_another)
{
    const struct addr local = address("10.9.0.1", 9000), remote = address("10.9.0.2", 9000);
    struct addr at = address("0.0.0.0", 9000);
    struct backlog b = {0};
    int hung, healthy;

    make_networks();
    open_loop();
    hung = listen_at(&at, 0, 4);
    CHECK_INT(call(&local), OPEN);
    CHECK_INT(setns(elsewhere, CLONE_NEWNET), 0);
    healthy = listen_at(&at, 0, 4);
    CHECK_INT(setns(here, CLONE_NEWNET), 0);
    for (unsigned i = 0; i < 30; i++)
        CHECK_INT(check(&remote, &b), OPEN);
    CHECK_INT(count_waiting(healthy), 0);
    CHECK_INT(close(hung) | close(healthy), 0);
    loop_free(loop);
}

/* ---- programs that do not accept ---- */

static void accept_all(int listener)
{
    for (int fd; (fd = accept(listener, NULL, NULL)) >= 0;)
        CHECK_INT(close(fd), 0);
}

/* Returns the number of checks, or with `b` NULL of real connections, before the first failure. */
static unsigned count_passes(const struct addr *at, struct backlog *b)
{
    unsigned count = 0;

    while ((b ? check(at, b) : call(at)) == OPEN)
        CHECK(++count < 1000);
    return count;
}

TEST(a_hung_program_fails_at_most_ten_checks_later_than_with_real_connections)
{
    static const int backlogs[] = {0, 1, 5, 80, 128};

    open_loop();
    for (size_t i = 0; i < COUNT(backlogs) * 2; i++) {
        const int backlog = backlogs[i / 2];
        const unsigned callers = i % 2 ? (unsigned)backlog / 2 + 1 : 1;
        struct addr at = address("127.0.0.1", 0);
        const int fd = listen_at(&at, 0, backlog);
        struct backlog b = {0};
        unsigned passes[2];

        for (unsigned is_check = 0; is_check < 2; is_check++) {
            accept_all(fd);
            for (unsigned k = 0; k < callers; k++)
                CHECK_INT(call(&at), OPEN);
            passes[is_check] = count_passes(&at, is_check ? &b : NULL);
        }
        assert_in_range(passes[1], passes[0], passes[0] + 10);
        CHECK_INT(check(&at, &b), SILENT);
        assert_in_range(count_waiting(fd), callers, callers + 1);
        accept_all(fd);
        CHECK_INT(check(&at, &b), OPEN);
        CHECK_INT(count_waiting(fd), 0);
        CHECK_INT(close(fd), 0);
    }
    loop_free(loop);
}

/* Each check finds as many waiting as the one before, but they are other connections. */
TEST(a_busy_program_passes)
{
    struct addr at = address("127.0.0.1", 0);
    const int fd = listen_at(&at, 0, 5);
    struct backlog b = {0};

    open_loop();
    for (unsigned i = 0; i < 100; i++) {
        while (count_waiting(fd) < 3)
            CHECK_INT(call(&at), OPEN);
        CHECK_INT(check(&at, &b), OPEN);
        CHECK_INT(close(accept(fd, NULL, NULL)), 0);
    }
    CHECK_INT(close(fd), 0);
    loop_free(loop);
}

TEST(a_queue_that_shrinks_now_and_then_gets_no_connection)
{
    struct addr at = address("127.0.0.1", 0);
    const int fd = listen_at(&at, 0, 128);
    struct backlog b = {0};

    open_loop();
    for (unsigned i = 0; i < 100; i++) {
        if (i % 9 == 0)
            accept_all(fd);
        CHECK_INT(call(&at), OPEN);
        CHECK_INT(check(&at, &b), OPEN);
        CHECK_INT(count_waiting(fd), i % 9 + 1);
    }
    CHECK_INT(close(fd), 0);
    loop_free(loop);
}

TEST(a_hung_listener_of_a_shared_port_fails_only_its_share_of_the_checks)
{
    struct addr at = address("127.0.0.1", 0);
    const int hung = listen_at(&at, SHARED, 5), healthy = listen_at(&at, SHARED, 5);
    struct backlog b = {0};
    unsigned failures = 0;

    open_loop();
    for (unsigned i = 0; count_waiting(hung) == 0; i++) {
        CHECK(i < 50);
        CHECK_INT(call(&at), OPEN);
        accept_all(healthy);
    }
    for (unsigned i = 0; failures < 20; i++) {
        CHECK(i < 1000);
        accept_all(healthy);
        failures += check(&at, &b) != OPEN;
    }
    for (unsigned i = 0; check(&at, &b) != OPEN; i++)
        CHECK(i < 50);
    CHECK_INT(count_waiting(hung), 2);
    CHECK_INT(close(hung) | close(healthy), 0);
    loop_free(loop);
}

TEST(a_kernel_that_cannot_delay_the_ack_gives_an_empty_connection_and_no_reset)
{
    struct addr at = address("127.0.0.1", 0);
    const int listener = listen_at(&at, 0, 5);
    char byte;
    int fd;

    open_loop();
    kernel.ignores_quickack = true;
    CHECK_INT(check(&at, &(struct backlog){0}), OPEN);
    kernel.ignores_quickack = false;
    fd = accept(listener, NULL, NULL);
    CHECK_INT(recv(fd, &byte, 1, 0), 0);
    CHECK_INT(close(fd) | close(listener), 0);
    loop_free(loop);
}
