/* The computed verdict of real rules is that of the kernel, in a network namespace. Needs root. */
#include "cmd/agent/capture/ruleset.h"

#include <errno.h>
#include <net/if.h>
#include <sched.h>
#include <sys/socket.h>
#include <unistd.h>

#include "test/test.h"

#define NETWORK                                                                                    \
    "ip link set lo up && ip link add card up type veth peer name peer && ip link set peer up && " \
    "ip address add 10.1.0.1/16 dev card && ip address add fd00::1/64 dev card nodad && "
#define NFT(declarations, rules)                                                                   \
    "nft 'table inet t { " declarations " chain o { type filter hook output priority 0; " rules    \
    "; }; }'"
#define XT(rule) "iptables-nft -A OUTPUT " rule ";"
#define USER     4242u
#define OUTPUT   BIT(RULESET_OUTPUT)

static struct ruleset *load(const char *commands)
{
    struct ruleset *r;
    char text[1024];
    struct err err;

    CHECK_INT(unshare(CLONE_NEWNET), 0);
    snprintf(text, sizeof(text), "set -e; " NETWORK "%s", commands);
    if (system(text) != 0)
        fail_msg("%s", commands);
    r = ruleset_read(OUTPUT, &err);
    if (!r)
        fail_msg("%s", err.text);
    return r;
}

/* The neighbour is looked up only for a packet that the rules have passed. */
static bool kernel_refuses(const struct rule_packet *p)
{
    struct sockaddr_storage to;
    socklen_t size = addr_to_sockaddr(&p->to, &to);
    char text[ADDR_TEXT_MAX], command[128];
    int fd;

    CHECK_INT(system("ip neighbour flush dev card"), 0);
    CHECK_INT(seteuid(p->user), 0);
    fd = socket(to.ss_family, SOCK_STREAM | SOCK_NONBLOCK, 0);
    CHECK_INT(seteuid(0), 0);
    CHECK(connect(fd, (struct sockaddr *)&to, size) < 0);
    close(fd);
    snprintf(command, sizeof(command), "ip neighbour show %s | grep -q INCOMPLETE",
             addr_format_ip(&p->to, text));
    return system(command) != 0;
}

TEST(the_verdict_is_that_of_the_kernel)
{
    static const char *const rules[] = {
        XT("-d 10.1.0.5 -j DROP"),
        XT("-d 10.1.0.0/29 -p tcp --syn --dport 80 -m comment --comment x -j REJECT"),
        XT("! -d 10.1.0.5 -o card -p tcp -m multiport ! --dports 70:90 -j DROP"),
        XT("-s 10.1.0.1 -o ca+ -m owner ! --uid-owner 0 -j DROP"),
        XT("-m iprange --dst-range 10.1.0.6-10.1.0.9 -m addrtype ! --dst-type LOCAL -j DROP"),
        XT("-p tcp -m conntrack --ctstate NEW --ctorigdst 10.1.0.5 --ctorigdstport 443 -j DROP"),
        XT("-m conntrack --ctstate ESTABLISHED -j ACCEPT") XT("-p udp -j ACCEPT")
            XT("-d 10.1.0.5 -j ACCEPT") "iptables-nft -P OUTPUT DROP",
        "iptables-nft -N u; iptables-nft -A u -d 10.1.0.9 -j RETURN; iptables-nft -A u -j DROP;" XT(
            "-m limit -j LOG") XT("-j u"),
        "ip6tables-nft -A OUTPUT -p tcp -d fd00::5 -m owner --uid-owner 4242 -j DROP",
        NFT("", "ip daddr { 10.1.0.5, 10.1.0.7 } meta skuid 4242 counter drop"),
        NFT("set s { type ipv4_addr; flags interval; elements = { 10.1.0.8/29 } };",
            "ip daddr != @s reject"),
        NFT("", "ip daddr . tcp dport { 10.1.0.9 . 443 } drop"),
        NFT("", "ip6 daddr fd00::/64 oif card tcp dport 1-100 drop"),
        NFT("chain c { tcp dport 80 drop; };",
            "ct state vmap { established : accept, new : goto c }; meta l4proto tcp drop"),
        NFT("", "tcp dport 80 drop") "; nft 'add table inet u { flags dormant; chain o { type "
                                     "filter hook output priority 0; policy drop; }; }'",
    };
    static const char *const targets[] = {"10.1.0.5:80", "10.1.0.5:443", "10.1.0.9:443",
                                          "[fd00::5]:80"};

    for (size_t i = 0; i < COUNT(rules); i++) {
        struct ruleset *r = load(rules[i]);
        unsigned refused = 0;

        CHECK(ruleset_refuses(r, RULESET_OUTPUT, NULL));
        CHECK(!ruleset_refuses(r, RULESET_FORWARD, NULL));
        for (size_t k = 0; k < 2 * COUNT(targets); k++) {
            struct rule_packet p = {.out = {if_nametoindex("card"), "card"},
                                    .user = k % 2 ? USER : 0};
            bool is_refused;

            CHECK(addr_parse(str_from(targets[k / 2]), &p.to));
            CHECK(addr_parse_ip(p.to.family == 4 ? STR("10.1.0.1") : STR("fd00::1"), &p.from));
            is_refused = kernel_refuses(&p);
            refused += is_refused;
            if (ruleset_refuses(r, RULESET_OUTPUT, &p) != is_refused)
                fail_msg("%s: the kernel %s user %u to %s", rules[i],
                         is_refused ? "refuses" : "admits", p.user, targets[k / 2]);
        }
        CHECK(refused > 0 && refused < 2 * COUNT(targets));
        ruleset_free(r);
    }
}

TEST(a_rule_that_is_not_computed_refuses_nothing_and_is_named)
{
    static const struct {
        const char *rules;
        bool is_named;
    } rows[] = {
        {XT("-d 10.1.0.5 -m owner --gid-owner 7 -j DROP"), true},
        {NFT("", "ip daddr 10.1.0.5 meta mark 7 drop"), true},
        {NFT("", "meta mark 7 drop"), false}, /* the virtual address meets it, too */
        {XT("-d 10.1.0.5 -p udp -m limit -j DROP"), false},
    };
    const struct rule_packet p = {.to = {.family = 4, .port = 80, .ip = {10, 1, 0, 5}}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct ruleset *r = load(rows[i].rules);
        struct buf where;

        buf_init(&where, 256);
        CHECK(!ruleset_refuses(r, RULESET_OUTPUT, &p));
        CHECK_INT(ruleset_find_unknown(r, RULESET_OUTPUT, &where), rows[i].is_named);
        buf_done(&where);
        ruleset_free(r);
    }
}
