/* Ways into the host, and what the guard does with each kind of port. */
#include "test/unit/fixtures/capture_world.h"

#include "proxy/downstream/origdst.h"

#define SILENCE_MS 200 /* after which a packet counts as dropped */

static const char *const guarded[] = {"10.9.0.1:8080", "[fd09::1]:8080"};

static void move_to_bridge(void)
{
    shell(
        "ip link add br0 type bridge forward_delay 0 mcast_snooping 0 && ip addr flush dev eth0 && "
        "ip link set eth0 master br0 && ip link set br0 up && ip addr add 10.9.0.1/24 dev br0 && "
        "ip addr add 10.9.0.9/24 dev br0");
    add_ipv6("fd09::1", "br0");
}

static void filter_bridges(bool is_on)
{
    shell(is_on ? "sysctl -qw net.bridge.bridge-nf-call-iptables=1 "
                  "net.bridge.bridge-nf-call-ip6tables=1"
                : "sysctl -qw net.bridge.bridge-nf-call-iptables=0 "
                  "net.bridge.bridge-nf-call-ip6tables=0");
}

static bool becomes(int fd, short events, int wait_ms)
{
    struct pollfd p = {.fd = fd, .events = events};

    return poll(&p, 1, wait_ms) == 1;
}

static int accept_one(int listener)
{
    CHECK(becomes(listener, POLLIN, PATIENCE_MS));
    return accept(listener, NULL, NULL);
}

static bool delivers(int from, int to)
{
    char byte;

    return send(from, "x", 1, MSG_NOSIGNAL) == 1 && becomes(to, POLLIN, PATIENCE_MS) &&
           recv(to, &byte, 1, 0) == 1;
}

static void check_captured(const struct world *w, const char *to)
{
    const struct addr listening = address("[::]:15006");
    int client = dial_from_peer(w, to), agent;
    char text[ADDR_TEXT_MAX];
    struct addr original;

    CHECK(client >= 0);
    agent = accept_one(w->inbound);
    CHECK(origdst_get(agent, &listening, true, &original));
    CHECK_TEXT(addr_format(&original, text), to);
    CHECK(delivers(client, agent) && delivers(agent, client));
    close(client);
    close(agent);
}

/* Begins a connection from the peer, without waiting for it. */
static int begin_dial(const struct world *w, const char *to)
{
    struct addr a = address(to);
    struct sockaddr_storage raw;
    socklen_t size = addr_to_sockaddr(&a, &raw);
    int fd;

    enter(w->peer);
    fd = socket(raw.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    CHECK(connect(fd, (struct sockaddr *)&raw, size) == 0 || errno == EINPROGRESS);
    enter(w->host);
    return fd;
}

EACH(connections_by_a_bridge_are_captured_with_and_without_br_netfilter)
{
    struct world w;
    int client, app;

    world_init(&w);
    move_to_bridge();
    filter_bridges(true);
    client = dial_from_peer(&w, "10.9.0.1:9090");
    app = accept_one(w.other);
    for (int round = 0; round < 2; round++) {
        apply(&w);
        CHECK(capture_is_whole(w.capture, true));
        CHECK(delivers(client, app) && delivers(app, client)); /* it was open before */
        check_captured(&w, "10.9.0.1:8080");
        check_captured(&w, "10.9.0.9:9090");
        check_captured(&w, "[fd09::1]:8080");
        check_arrived(dial_from_peer(&w, "10.9.0.1:7070"), w.nobody, NULL);
        filter_bridges(round == 1);
        CHECK(!capture_is_whole(w.capture, true));
    }
    check_refused(dial_from_peer(&w, guarded[0])); /* until the rules know of the change */
    apply(&w);
    capture_close(w.capture, false);
    w.capture = NULL;
    check_refused(dial_from_peer(&w, guarded[0]));
    check_arrived(dial_from_peer(&w, "10.9.0.1:9090"), w.other, NULL);
    close(client);
    close(app);
    world_done(&w);
}

TEST(with_nftables_a_firewall_sees_the_port_that_was_called_by_a_bridge)
{
    struct world w;
    int refused;

    use(&nftables);
    world_init(&w);
    move_to_bridge();
    filter_bridges(true);
    shell("nft 'table inet fw { chain i { type filter hook input priority 10; policy drop;"
          " meta l4proto ipv6-icmp accept; tcp dport 8080 accept; }; }'");
    apply(&w);
    check_captured(&w, guarded[0]);
    check_captured(&w, guarded[1]);
    refused = begin_dial(&w, "10.9.0.1:9090");
    CHECK(!becomes(refused, POLLOUT, SILENCE_MS));
    close(refused);
    world_done(&w);
}

TEST(with_nftables_each_change_of_the_guard_is_noticed_and_repaired)
{
    static const char *const damages[] = {
        "nft flush table inet weft-guard",
        "nft flush chain inet weft-guard strict",
        "nft insert rule inet weft-guard input accept",
        ("nft replace rule inet weft-guard input handle $(nft -a list chain inet weft-guard input |"
         " sed -n 's/.*jump strict.*handle //p') accept"),
        "nft flush ruleset bridge",
        "nft 'add chain inet weft-guard input { policy drop; }'",
        "nft 'add table inet weft-guard { flags dormant; }'",
        "nft 'add table bridge weft-guard { flags dormant; }'",
    };
    const struct capture_container container = {.at = address("172.17.0.2:80")};
    struct world w;

    use(&nftables);
    world_init(&w);
    w.plan.guarded = &container;
    w.plan.guarded_count = 1;
    apply(&w);
    for (size_t i = 0; i < COUNT(damages); i++) {
        shell("nft 'add table inet other; add chain inet other c; add rule inet other c drop'");
        CHECK(capture_is_whole(w.capture, false));
        shell(damages[i]);
        CHECK(!capture_is_whole(w.capture, false));
        CHECK(!capture_is_whole(w.capture, false));
        apply(&w);
        CHECK(!shell_says("nft list ruleset | grep -qE 'dormant|policy drop'"));
    }
    capture_close(w.capture, false);
    w.capture = NULL;
    check_refused(dial_from_peer(&w, guarded[0]));
    world_done(&w);
}

TEST(new_service_addresses_do_not_hide_a_change_of_the_guard)
{
    const struct addr service = address("10.9.0.3:80");
    struct world w;

    use(&nftables);
    world_init(&w);
    apply(&w);
    shell("nft flush table inet weft-guard");
    w.plan.services = &service;
    w.plan.service_count = 1;
    apply(&w);
    CHECK(!capture_is_whole(w.capture, false));
    world_done(&w);
}

EACH(without_an_agent_the_host_itself_reaches_a_guarded_port_by_loopback_alone)
{
    struct world w;

    world_init(&w);
    apply(&w);
    capture_close(w.capture, false);
    w.capture = NULL;
    check_refused(dial(guarded[0]));
    check_refused(dial(guarded[1]));
    check_arrived(dial("127.0.0.1:8080"), w.app, NULL);
    check_arrived(dial("[::1]:8080"), w.app, NULL);
    check_arrived(dial("10.9.0.1:9090"), w.other, NULL);
    world_done(&w);
}

EACH(a_closed_port_resets_even_the_connections_that_the_agent_has)
{
    struct world w;
    int client, agent;

    world_init(&w);
    apply(&w);
    client = dial_from_peer(&w, guarded[0]);
    agent = accept_one(w.inbound);
    w.ports[0].access = CAPTURE_CLOSED;
    apply(&w);
    CHECK_INT(send(client, "x", 1, 0), 1);
    CHECK(becomes(client, POLLHUP, PATIENCE_MS) && !becomes(agent, POLLIN, 0));
    for (size_t i = 0; i < COUNT(guarded); i++) {
        check_refused(dial_from_peer(&w, guarded[i]));
        check_refused(dial(guarded[i]));
    }
    check_arrived(dial_marked(guarded[0], CAPTURE_MARK), w.app, NULL); /* a health check */
    close(client);
    close(agent);
    world_done(&w);
}

EACH(callers_of_a_held_port_wait_and_lose_nothing)
{
    struct world w;
    int before, app, during;

    world_init(&w);
    before = dial_from_peer(&w, guarded[0]);
    app = accept_one(w.app);
    w.ports[0].access = CAPTURE_HELD;
    apply(&w);
    during = begin_dial(&w, guarded[1]);
    CHECK_INT(send(before, "x", 1, 0), 1);
    CHECK(!becomes(during, POLLOUT, SILENCE_MS) && !becomes(app, POLLIN, 0));
    w.ports[0].access = CAPTURE_OPEN;
    apply(&w);
    CHECK(becomes(app, POLLIN, PATIENCE_MS) && delivers(app, before));
    CHECK(becomes(during, POLLOUT, PATIENCE_MS));
    check_arrived(during, w.inbound, guarded[1]);
    close(before);
    close(app);
    world_done(&w);
}

/* A second namespace behind the host stands for the container. */
EACH(an_open_connection_to_a_published_port_ends_when_the_port_is_guarded)
{
    char command[512];
    struct world w;
    int container, listener, client, app;

    world_init(&w);
    container = new_namespace();
    snprintf(
        command, sizeof(command),
        "ip link add eth0 type veth peer name c0 netns /proc/%d/fd/%d && ip link set eth0 up && "
        "ip addr add 10.8.0.2/24 dev eth0 && ip route add default via 10.8.0.1",
        getpid(), w.host);
    shell(command);
    listener = bound("0.0.0.0:80", SOCK_STREAM, false);
    enter(w.host);
    shell("ip addr add 10.8.0.1/24 dev c0 && ip link set c0 up && sysctl -qw net.ipv4.ip_forward=1 "
          "&& "
          "nft 'table ip docker { chain p { type nat hook prerouting priority -100;"
          " tcp dport 9090 dnat to 10.8.0.2:80; }; }'");
    client = dial_from_peer(&w, "10.9.0.1:9090");
    app = accept_one(listener);
    apply(&w);
    CHECK(delivers(client, app));
    w.ports[1].access = CAPTURE_GUARDED;
    apply(&w);
    CHECK_INT(send(client, "x", 1, 0), 1);
    CHECK(becomes(client, POLLHUP, PATIENCE_MS) && !becomes(app, POLLIN, 0));
    close(client);
    close(app);
    close(listener);
    close(container);
    world_done(&w);
}
