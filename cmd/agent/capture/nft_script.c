#include "cmd/agent/capture/nft_script.h"

#include <stdarg.h>

#include "cmd/agent/capture/backend.h"
#include "cmd/agent/capture/exclude.h"
#include "mesh/base/mem.h"
#include "mesh/os/packet_log.h"

#define NAMES           NFT_CAPTURE_TABLE " names" /* of releases up to 0.4.0 */
#define TRACKING        NFT_CAPTURE_TABLE " tracking"
#define SAVE            NFT_CAPTURE_TABLE " save"
#define RESTORE_OUT     NFT_CAPTURE_TABLE " restore-out"
#define RESTORE_IN      NFT_CAPTURE_TABLE " restore-in" /* likewise */
#define OUTPUT          NFT_CAPTURE_TABLE " output"
#define BALANCED        NFT_CAPTURE_TABLE " balanced"
#define CALLERS         NFT_CAPTURE_TABLE " callers"
#define CONTAINERS      NFT_CAPTURE_TABLE " containers"
#define PREROUTING      NFT_CAPTURE_TABLE " prerouting"
#define DELIVER         NFT_CAPTURE_TABLE " deliver"
#define SYN             NFT_CAPTURE_TABLE " syn"
#define LISTENER        NFT_CAPTURE_TABLE " listener"
#define NAT_LISTENER    NFT_CAPTURE_TABLE " nat-listener"
#define BYPASS          NFT_CAPTURE_TABLE " bypass"
#define BEFORE_FIREWALL NFT_CAPTURE_TABLE " before-firewall"
#define AFTER_FIREWALL  NFT_CAPTURE_TABLE " after-firewall"
#define NAT_OUTPUT      NFT_CAPTURE_TABLE " nat-output"
#define NAT_PREROUTING  NFT_CAPTURE_TABLE " nat-prerouting"
#define NAT_POSTROUTING NFT_CAPTURE_TABLE " nat-postrouting"
#define GUARD_STRICT    NFT_GUARD_TABLE " strict"
#define GUARD_INPUT     NFT_GUARD_TABLE " input"
#define GUARD_FORWARD   NFT_GUARD_TABLE " forward"
#define GUARD_OUTPUT    NFT_GUARD_TABLE " output"
#define GUARD_BRIDGE    NFT_BRIDGE_TABLE " forward"
#define FRAMES_TABLE    "bridge " NFT_CAPTURE_NAME
#define FRAMES          FRAMES_TABLE " prerouting"

/* Priorities: raw is -300, connection tracking -200, mangle -150, Docker's DNAT -100 and its SNAT
 * 100. The first chain that translates a connection wins.
 *
 * Agents of different releases hand the table to each other, and each empties only the chains that
 * it knows. So a chain never changes its hook, and a new chain must do no harm beside the rules of
 * an earlier release.
 *
 * Every packet of the host pays for every chain with a hook, also for an empty one. So a chain that
 * a plan does not need is removed, and the first rule of the others lets foreign packets leave. */
/* clang-format off */
static const struct {
    const char *name, *hook; /* hook: NULL for a chain that others jump to */
} chains[] = {
    {TRACKING,        "type filter hook output priority -201"},
    {SAVE,            "type filter hook output priority -199"},
    {OUTPUT,          "type route hook output priority -150"},
    {RESTORE_OUT,     "type route hook output priority -110"},
    {BALANCED,        NULL},
    {CONTAINERS,      NULL},
    {SYN,             NULL},
    {LISTENER,        NULL},
    {NAT_LISTENER,    NULL},
    {BYPASS,          NULL},
    {PREROUTING,      "type filter hook prerouting priority -150"},
    {DELIVER,         "type filter hook prerouting priority 1000"},
    {NAT_OUTPUT,      "type nat hook output priority -101"},
    {NAT_PREROUTING,  "type nat hook prerouting priority -101"},
    {NAT_POSTROUTING, "type nat hook postrouting priority 99"},
    {GUARD_STRICT,    NULL},
    {GUARD_INPUT,     "type filter hook input priority 0"},
    {GUARD_FORWARD,   "type filter hook forward priority 0"},
    {GUARD_OUTPUT,    "type filter hook output priority 0"},
};
/* clang-format on */

#define SYN_FLAGS "tcp flags & (fin|syn|rst|ack)"
#define DNS_QUERY "meta l4proto { tcp, udp } th dport 53"
#define TRACK     "ct zone set 0"
/* A SYN without a connection cannot be captured, and must not go past the agent. Its retransmission
 * gets one: see reversed_flows.h. */
#define DROP_INVALID "ct state invalid drop"

static const uint8_t families[] = {4, 6};

/* The parts of rules that match and set one value under the mask. */
struct mark_text {
    const char *is, *set;       /* of the packet */
    const char *ct_is, *ct_set; /* of its connection; without one, the rule ends there */
};

struct script {
    const struct capture_plan *plan;
    struct buf *out;
    struct mark_text none, here, own, caller;
    struct arena arena; /* for the parts of rules */
};

/* ---- the parts of a rule ---- */

static void rule(struct script *s, const char *chain, const char *format, ...) PRINTF_LIKE(3, 4);

static void rule(struct script *s, const char *chain, const char *format, ...)
{
    va_list args;

    buf_printf(s->out, "add rule %s ", chain);
    va_start(args, format);
    buf_vprintf(s->out, format, args);
    va_end(args);
    buf_addc(s->out, '\n');
}

static void reset_chain(struct script *s, const char *name, const char *hook)
{
    buf_printf(s->out, "add chain %s", name);
    if (hook)
        buf_printf(s->out, " { %s; policy accept; }", hook);
    buf_printf(s->out, "\nflush chain %s\n", name);
}

/* Removes a chain if it exists. It is added without a hook, because the kernel drops all queued
 * packets whenever a hook goes. */
static void remove_chain(struct script *s, const char *name)
{
    reset_chain(s, name, NULL);
    buf_printf(s->out, "delete chain %s\n", name);
}

static const char *header(uint8_t family)
{
    return family == 4 ? "ip" : "ip6";
}

/* "ip daddr 10.0.0.1" */
static const char *to_address(struct script *s, const struct addr *a)
{
    char text[ADDR_TEXT_MAX];

    return arena_printf(&s->arena, "%s daddr %s", header(a->family), addr_format_ip(a, text)).p;
}

/* "ip daddr 10.0.0.0/8" */
static const char *to_range(struct script *s, const struct cidr *c)
{
    return arena_printf(&s->arena, "%s/%u", to_address(s, &c->base), c->bits).p;
}

/* "ip saddr 10.0.0.0/8 ip daddr 10.0.0.0/8" */
static const char *within_network(struct script *s, const struct cidr *c)
{
    char text[ADDR_TEXT_MAX];

    return arena_printf(&s->arena, "%s saddr %s/%u %s", header(c->base.family),
                        addr_format_ip(&c->base, text), c->bits, to_range(s, c))
        .p;
}

/* "ip daddr 10.0.0.2 tcp dport 80" */
static const char *to_container(struct script *s, const struct capture_container *c)
{
    const struct cidr network = {c->at, (uint8_t)((c->at.family == 4 ? 32 : 128) - c->host_bits)};
    const char *to = c->host_bits ? to_range(s, &network) : to_address(s, &c->at);

    return arena_printf(&s->arena, "%s tcp dport %u", to, c->at.port).p;
}

/* Matches a port of this host, at one of its addresses or with family 0 at all. */
static const char *to_own_port(struct script *s, const struct addr *at)
{
    return arena_printf(&s->arena, "%s tcp dport %u",
                        at->family ? to_address(s, at) : "fib daddr type local", at->port)
        .p;
}

/* Puts braces around `items`, each of which begins with ", ", and frees them. NULL: there is none.
 */
static const char *finish_list(struct script *s, struct buf *items)
{
    struct str text = str_sub(buf_str(items), 2, items->n);
    const char *list = text.n > 0 ? arena_printf(&s->arena, "{ %.*s }", STR_ARG(text)).p : NULL;

    s->out->failed |= items->failed;
    buf_done(items);
    return list;
}

/* "{ 80, 8080 }", or NULL. `accesses` is a set of enum capture_access. */
static const char *inbound_ports(struct script *s, unsigned accesses)
{
    struct buf items;

    buf_init(&items, s->out->max);
    for (size_t i = 0; i < s->plan->inbound_count; i++) {
        if (accesses & BIT(s->plan->inbound[i].access))
            buf_printf(&items, ", %u", s->plan->inbound[i].port);
    }
    return finish_list(s, &items);
}

/* "{ "br0", "br1" }", or NULL. */
static const char *interfaces(struct script *s, const char (*names)[CAPTURE_BRIDGE_NAME],
                              size_t count)
{
    struct buf items;

    buf_init(&items, s->out->max);
    for (size_t i = 0; i < count; i++)
        buf_printf(&items, ", \"%s\"", names[i]);
    return finish_list(s, &items);
}

static struct mark_text mark_text(struct script *s, uint32_t value)
{
    uint32_t mask = s->plan->marks.mask;
    const char *is = arena_printf(&s->arena, "mark & %#x == %#x", mask, value).p;
    const char *changed = value ? arena_printf(&s->arena, "mark & %#x | %#x", ~mask, value).p
                                : arena_printf(&s->arena, "mark & %#x", ~mask).p;

    return (struct mark_text){
        .is = arena_printf(&s->arena, "meta %s", is).p,
        .set = arena_printf(&s->arena, "meta mark set meta %s", changed).p,
        .ct_is = arena_printf(&s->arena, "ct %s", is).p,
        .ct_set = arena_printf(&s->arena, "ct mark set ct %s", changed).p,
    };
}

/* A connection is captured by its first packet, and the following ones by the connection's mark. */
static const char *capture_connection(struct script *s)
{
    return arena_printf(&s->arena, "%s %s", s->here.ct_set, s->here.set).p;
}

/* For queries by UDP and packets of containers, which need no connection. */
static const char *capture_packet(struct script *s)
{
    return arena_printf(&s->arena, "%s %s return", s->here.set, s->here.ct_set).p;
}

/* Answers on a captured connection and on one from a caller's address belong to this host. */
static void add_answers(struct script *s, const char *chain)
{
    uint32_t bit = s->plan->marks.here;

    rule(s, chain, "ct mark & %#x == %#x ct direction reply %s return", bit, bit, s->here.set);
}

/* Most packets belong to open connections that are not the mesh's. No later rule would change them.
 */
static void skip_others(struct script *s, const char *bridges, const char *ports)
{
    const char *open = "ct mark 0 " SYN_FLAGS " != syn";

    if (!bridges)
        rule(s, TRACKING, "ct state != untracked th dport != 53 return");
    rule(s, SAVE, "ct mark 0 meta mark 0 return");
    rule(s, OUTPUT, "%s return", open);
    rule(s, RESTORE_OUT, "%s return", s->none.ct_is);
    rule(s, DELIVER, "%s return", open);
    rule(s, PREROUTING, "%s ct state established%s%s return", open, ports ? " tcp dport != " : "",
         ports ? ports : "");
}

/* ---- what earlier releases have marked ---- */

/* The packets get the present mark in OUTPUT, because an agent of 0.2.0 that takes the table back
 * empties that chain, and not SAVE. */
static void add_former_socket(struct script *s, uint32_t former, uint32_t present,
                              const struct mark_text *text)
{
    rule(s, SAVE, "meta mark %#x ct direction original %s return", former, text->ct_set);
    rule(s, OUTPUT, "meta mark %#x meta mark set %#x", former, present);
}

/* These connections keep their marks, because their agent goes on if the upgrade fails. */
static void skip_former_connections(struct script *s, const char *chain)
{
    /* The first comparison spares all other packets the lookup. */
    rule(s, chain, "ct mark & 0xffffff00 == %#x ct mark { %#x, %#x } return",
         CAPTURE_FORMER_HERE & 0xffffff00, CAPTURE_FORMER_CALLER, CAPTURE_FORMER_HERE);
}

static void add_former_connections(struct script *s)
{
    static const char *const both[] = {OUTPUT, PREROUTING};

    rule(s, OUTPUT, "ct mark %#x ct direction original meta mark set %#x", CAPTURE_FORMER_HERE,
         s->plan->marks.here);
    for (size_t i = 0; i < COUNT(both); i++) {
        rule(s, both[i], "ct mark %#x ct direction reply meta mark set %#x", CAPTURE_FORMER_CALLER,
             s->plan->marks.here);
        skip_former_connections(s, both[i]);
    }
}

/* ---- marks among the rules of others ---- */

/* Before any rule of the priority mangle, the marks of sockets are copied to their connections. */
static void add_save(struct script *s)
{
    rule(s, SAVE, "%s ct direction original %s return", s->own.is, s->own.ct_set);
    rule(s, SAVE, "%s ct direction original %s return", s->caller.is, s->caller.ct_set);
    /* Another socket may have had these addresses and ports a moment ago. */
    rule(s, SAVE, "udp dport 53 %s return", s->none.ct_set);
    rule(s, SAVE, "%s " SYN_FLAGS " == syn %s return", s->own.ct_is, s->none.ct_set);
    /* A mark that is set here spares an answer the second route lookup. */
    rule(s, SAVE, "oifname \"lo\" %s ct direction reply %s", s->here.ct_is, s->here.set);
}

/* After those rules, packets get back the bits that a foreign rule has overwritten. Only those on
 * their way to the agent, and those without a mark, go on to the chain's further rules. */
static void add_restore(struct script *s, const char *chain)
{
    skip_former_connections(s, chain);
    add_answers(s, chain);
    rule(s, chain, "ct direction reply return");
    rule(s, chain, "%s %s return", s->own.ct_is, s->own.set);
    rule(s, chain, "%s %s return", s->caller.ct_is, s->caller.set);
    rule(s, chain, "%s %s", s->here.ct_is, s->here.set);
}

/* firewalld's reverse path filter for IPv6 routes by the mark, and would find lo. So the answers of
 * containers to a caller's address pass it without one, and get it from add_restore. */
static void postpone_answers(struct script *s)
{
    if (s->plan->has_containers)
        rule(s, PREROUTING, "%s ct direction reply iifname != \"lo\" ip6 daddr != ::1 %s return",
             s->caller.ct_is, s->none.set);
}

/* ---- DNS ---- */

/* See CAPTURE_ALIVE_S. A plan counts as a heartbeat, so that the first queries are captured. */
static void add_heartbeat(struct script *s)
{
    const struct capture_plan *p = s->plan;

    if (p->dns_count == 0 || p->only_guard)
        return;
    buf_printf(s->out,
               "add set %s alive { type inet_service; flags dynamic, timeout; timeout %us; }\n",
               NFT_CAPTURE_TABLE, CAPTURE_ALIVE_S);
    buf_adds(s->out, "add element " NFT_CAPTURE_TABLE " alive { 53 }\n");
    rule(s, TRACKING, "%s oifname \"lo\" udp dport 53 udp length 9 %s drop", s->own.is,
         "update @alive { udp dport }");
    for (size_t i = 0; i < p->dns_count; i++)
        rule(s, TRACKING, "%s " DNS_QUERY " th dport != @alive %s",
             to_address(s, &p->dns[i].server), s->own.set);
}

/* Queries to the nameservers at whose address the agent does not listen. See CAPTURE_DNS_ZONE. */
static void add_translated_queries(struct script *s)
{
    const struct capture_plan *p = s->plan;
    char text[ADDR_TEXT_MAX];

    rule(s, NAT_OUTPUT, "%s return", s->own.is);
    for (size_t i = 0; i < p->dns_count && !p->only_guard; i++) {
        const struct capture_dns *d = &p->dns[i];
        const char *server = to_address(s, &d->server);

        if (capture_stands_in(d))
            continue;
        rule(s, TRACKING, "meta mark & %#x != %#x %s udp dport 53 ct original zone set %u",
             p->marks.mask, p->marks.own, server, CAPTURE_DNS_ZONE);
        if (d->at.family)
            rule(s, NAT_OUTPUT, "%s " DNS_QUERY " dnat ip6 to [%s]:%u", server,
                 addr_format_ip(&d->at, text), d->port);
        else
            rule(s, NAT_OUTPUT, "%s " DNS_QUERY " redirect to :%u", server, d->port);
    }
}

/* A rule for each nameserver at whose address the agent listens. */
static void add_queries(struct script *s, const char *chain, const char *rest)
{
    for (size_t i = 0; i < s->plan->dns_count && !s->plan->only_guard; i++) {
        if (capture_stands_in(&s->plan->dns[i]))
            rule(s, chain, "%s %s", to_address(s, &s->plan->dns[i].server), rest);
    }
}

/* ---- outbound, of the host and of containers ---- */

static void add_virtual_ranges(struct script *s, const char *chain, const char *rest)
{
    if (s->plan->range4.base.family)
        rule(s, chain, "%s %s", to_range(s, &s->plan->range4), rest);
    if (s->plan->range6.base.family)
        rule(s, chain, "%s %s", to_range(s, &s->plan->range6), rest);
}

/* Matches the TCP connections of a bypass that are not captured. */
static const char *bypassed_tcp(struct script *s, const struct capture_bypass *x)
{
    const char *to = to_address(s, &x->virtual), *ports;
    struct buf items;

    if (x->keeps_tcp)
        return arena_printf(&s->arena, "%s tcp dport %u", to, CAPTURE_SSH_PORT).p;
    buf_init(&items, s->out->max);
    for (size_t i = 0; i < x->port_count; i++)
        buf_printf(&items, ", %u", x->ports[i]);
    ports = finish_list(s, &items);
    return ports ? arena_printf(&s->arena, "%s tcp dport != %s", to, ports).p
                 : arena_printf(&s->arena, "%s meta l4proto tcp", to).p;
}

static void skip_bypasses(struct script *s, const char *chain)
{
    for (size_t i = 0; i < s->plan->bypass_count; i++)
        rule(s, chain, "%s return", bypassed_tcp(s, &s->plan->bypasses[i]));
}

static void add_bypasses(struct script *s, const char *bridges)
{
    char real[ADDR_TEXT_MAX];

    if (s->plan->bypass_count == 0)
        return;
    add_virtual_ranges(s, NAT_OUTPUT, "jump bypass");
    if (bridges)
        add_virtual_ranges(s, NAT_PREROUTING,
                           arena_printf(&s->arena, "iifname %s jump bypass", bridges).p);
    for (size_t i = 0; i < s->plan->bypass_count; i++) {
        const struct capture_bypass *x = &s->plan->bypasses[i];
        const char *ip = header(x->real.family);

        addr_format_ip(&x->real, real);
        rule(s, BYPASS, "%s dnat %s to %s", bypassed_tcp(s, x), ip, real);
        rule(s, BYPASS, "%s meta l4proto != tcp dnat %s to %s", to_address(s, &x->virtual), ip,
             real);
    }
}

static void add_link_local(struct script *s, const char *chain)
{
    rule(s, chain, "ip daddr " CLOUD_LINK4 " return");
    rule(s, chain, "ip6 daddr " CLOUD_LINK6 " return");
    rule(s, chain, "ip6 daddr " CLOUD_METADATA6 " return");
}

static void add_loopback(struct script *s, const char *chain)
{
    rule(s, chain, "ip daddr 127.0.0.0/8 return");
    rule(s, chain, "ip6 daddr ::1 return");
}

static void add_exclusions(struct script *s, const char *chain, bool has_users)
{
    const struct capture_exclude *x = s->plan->exclude;

    for (size_t i = 0; i < s->plan->server_count; i++)
        rule(s, chain, "%s tcp dport %u return", to_address(s, &s->plan->servers[i]),
             s->plan->servers[i].port);
    if (!x)
        return;
    for (size_t i = 0; i < x->port_count; i++)
        rule(s, chain, "tcp dport %u-%u return", x->ports[i].first, x->ports[i].last);
    for (size_t i = 0; i < x->range_count; i++)
        rule(s, chain, "%s return", to_range(s, &x->ranges[i]));
    for (size_t i = 0; i < x->user_count && has_users; i++)
        rule(s, chain, "meta skuid %u return", x->users[i]);
    for (size_t i = 0; i < x->group_count && has_users; i++)
        rule(s, chain, "meta skgid %u return", x->groups[i]);
}

static void add_all_outbound(struct script *s, const char *chain, bool has_users,
                             const char *capture)
{
    const struct capture_plan *p = s->plan;

    rule(s, chain, "tcp dport { %u, %u } return", CAPTURE_DNS_PORT, CAPTURE_DOT_PORT);
    rule(s, chain, "ip daddr { " CLOUD_PLATFORM_AZURE ", " CLOUD_PLATFORM_ALIBABA " } return");
    rule(s, chain, "fib daddr type local return");
    for (size_t i = 0; i < p->local_count; i++)
        rule(s, chain, "%s return", to_range(s, &p->local[i]));
    if (p->own_user && has_users)
        rule(s, chain, "meta skuid %u return", p->own_user);
    /* The kernel's own connections, as those of NFS and iSCSI, have no user: a program that relays
     * them could wait for its own memory. */
    rule(s, chain, "meta l4proto tcp %s%s", has_users ? "meta skuid != 4294967295 " : "", capture);
    if (has_users)
        rule(s, chain, "meta skuid != 4294967295 " DROP_INVALID);
}

static void add_entries(struct script *s, const char *chain, const char *rest)
{
    const struct capture_plan *p = s->plan;

    rule(s, chain, "ip daddr . tcp dport @services4 %s", rest);
    rule(s, chain, "ip6 daddr . tcp dport @services6 %s", rest);
    for (size_t i = 0; i < p->block_count; i++)
        rule(s, chain, "%s tcp dport %u %s", to_range(s, &p->blocks[i].block), p->blocks[i].port,
             rest);
}

/* `has_users` is false for containers: the kernel does not know whose their packets are. */
static void add_destinations(struct script *s, const char *chain, bool has_users,
                             const char *capture)
{
    add_exclusions(s, chain, has_users);
    add_entries(s, chain, capture);
    if (has_users)
        add_entries(s, chain, DROP_INVALID);
    if (s->plan->takes_all)
        add_all_outbound(s, chain, has_users, capture);
}

/* IPVS forwards packets through the hook for output. They are not calls of this host: they have a
 * foreign source, and unlike those of a transparent proxy, no socket. */
static void add_balanced(struct script *s)
{
    rule(s, BALANCED, "meta skuid != 4294967295 return");
    rule(s, BALANCED, "accept");
}

static void skip_balanced(struct script *s, const char *chain)
{
    rule(s, chain, "oifname != \"lo\" fib saddr type != local jump balanced");
}

/* Captures the calls of this host's programs to guarded containers. The runtime would translate
 * those to a published port, and masquerade those to a container, so that the agent could not find
 * the calling program. */
static void add_calls_to_containers(struct script *s)
{
    const struct capture_plan *p = s->plan;

    for (size_t i = 0; i < p->published_count && !p->only_guard; i++) {
        const char *to = to_own_port(s, &p->published[i]);

        rule(s, OUTPUT, "%s %s return", to, capture_connection(s));
        for (size_t k = 0; k < COUNT(families); k++) {
            const char *ip = header(families[k]);

            if (!p->published[i].family || p->published[i].family == families[k])
                rule(s, NAT_OUTPUT, "%s %s dnat %s to %s daddr", s->here.is, to, ip, ip);
        }
    }
    for (size_t i = 0; i < p->guarded_count && !p->only_guard; i++) {
        const struct capture_container *c = &p->guarded[i];
        const char *to = to_container(s, c), *ip = header(c->at.family);

        if (!c->takes_host)
            continue;
        rule(s, OUTPUT, "%s %s return", to, capture_connection(s));
        rule(s, NAT_POSTROUTING, "%s %s snat %s to %s saddr", s->here.ct_is, to, ip, ip);
    }
}

/* Only a SYN begins a capture, so connections that were open before are left alone. What is never
 * captured comes before what is. */
static void add_output(struct script *s)
{
    const char *capture = capture_connection(s);

    rule(s, OUTPUT, "%s return", s->own.is);
    add_answers(s, OUTPUT);
    rule(s, OUTPUT, "%s %s return", s->here.ct_is, s->here.set);
    rule(s, OUTPUT, "ct mark & %#x != 0 return", s->plan->marks.mask);
    add_queries(s, OUTPUT, arena_printf(&s->arena, "udp dport 53 %s", capture_packet(s)).p);
    rule(s, OUTPUT, SYN_FLAGS " != syn return");
    skip_balanced(s, OUTPUT);
    add_queries(s, OUTPUT, arena_printf(&s->arena, "tcp dport 53 %s return", capture).p);
    rule(s, OUTPUT, "meta l4proto != tcp return");
    rule(s, OUTPUT, "tcp dport %u return", CAPTURE_SSH_PORT);
    add_calls_to_containers(s);
    add_loopback(s, OUTPUT);
    add_link_local(s, OUTPUT);
    if (s->plan->only_guard)
        return;
    skip_bypasses(s, OUTPUT);
    add_virtual_ranges(s, OUTPUT, capture);
    add_destinations(s, OUTPUT, true, capture);
}

/* Capture needs connection tracking, so a foreign `notrack` is undone for the packets that go to
 * the agent and come from it over lo. Naming a zone does that. What the agent exchanges with other
 * hosts stays untracked. */
static void add_tracking(struct script *s)
{
    const struct capture_plan *p = s->plan;
    const char *ports = inbound_ports(s, CAPTURE_REDIRECTED);

    rule(s, TRACKING, "ct state != untracked return");
    rule(s, TRACKING, "%s return", s->here.is); /* the copy of a container's packet */
    rule(s, TRACKING, "%s return", s->own.is);
    for (size_t i = 0; i < p->dns_count; i++) {
        rule(s, TRACKING, "%s tcp dport 53 " TRACK, to_address(s, &p->dns[i].server));
        if (!capture_stands_in(&p->dns[i]))
            rule(s, TRACKING, "oifname \"lo\" meta l4proto { tcp, udp } th sport %u " TRACK,
                 p->dns[i].port);
    }
    rule(s, TRACKING, "meta l4proto != tcp return");
    rule(s, TRACKING, "%s " TRACK, s->caller.is);
    rule(s, TRACKING, "oifname \"lo\" fib saddr type != local " TRACK);
    rule(s, TRACKING, "oifname \"lo\" fib daddr type != local " TRACK);
    skip_balanced(s, TRACKING);
    add_entries(s, TRACKING, TRACK);
    /* Applications answer from these ports. So does the agent, whose sockets are transparent. */
    rule(s, TRACKING, "socket transparent 1 return");
    if (ports)
        rule(s, TRACKING, "tcp sport %s fib saddr type local " TRACK, ports);
}

/* A program that sends something and exits may have closed its socket before the agent asks whose
 * it was. So the first packet of a connection to the agent carries the user, in the field for
 * acknowledgements, which has no meaning there: the user's number plus one, or
 * CAPTURE_CALLER_OTHER. It never leaves the host. Source: RFC 9293 section 3.1; TCP_SAVE_SYN. */
static void add_callers(struct script *s)
{
    const struct capture_plan *p = s->plan;
    struct buf items;
    const char *users;

    buf_init(&items, s->out->max);
    for (size_t i = 0; i < p->caller_count && !p->only_guard; i++)
        buf_printf(&items, ", %u : %u", p->callers[i], p->callers[i] + 1);
    users = finish_list(s, &items);
    if (!users) {
        remove_chain(s, CALLERS);
        return;
    }
    reset_chain(s, CALLERS, "type filter hook output priority -149");
    rule(s, CALLERS, SYN_FLAGS " != syn return");
    rule(s, CALLERS, "%s tcp ackseq set %u", s->here.is, CAPTURE_CALLER_OTHER);
    rule(s, CALLERS, "%s tcp ackseq set meta skuid map %s", s->here.is, users);
}

/* ---- containers ---- */

/* What a container calls is copied to lo, packet by packet, and goes no further itself. There it is
 * like a call of this host's own, which every firewall lets pass; captured where it came in, it
 * would need a rule that admits containers to this host. So connection tracking sees no connection,
 * and must not begin one with the agent's answers: each packet is new, and one that is not belongs
 * to a connection from before.
 *
 * The host's rules for forwarding decide what a container may call, and who may call a published
 * port. So the first packet of such a connection travels on with the mark `own`, which no other
 * forwarded packet has, and is copied only once every rule has let it pass. The copy of a packet
 * to a published port is tracked, so the rest of its connection is captured like any inbound one.
 *
 * `dup` exists only in tables of one family. */

static const char *container_chain(struct script *s, uint8_t family, const char *name,
                                   const char *hook)
{
    const char *chain =
        arena_printf(&s->arena, "%s " NFT_CAPTURE_NAME " %s", header(family), name).p;

    reset_chain(s, chain, hook);
    return chain;
}

static const char *copy_to_lo(uint8_t family)
{
    return family == 4 ? "dup to 127.0.0.1 drop" : "dup to ::1 drop";
}

/* Are the calls of other containers to this one captured? */
static bool takes_containers(const struct script *s, const struct capture_container *c)
{
    return c->takes_containers && s->plan->bridge_count > 0 && !s->plan->only_guard;
}

/* The same for its neighbours on a bridge with br_netfilter, or on one without. */
static bool takes_neighbours(const struct script *s, const struct capture_container *c,
                             bool is_filtered)
{
    return takes_containers(s, c) && c->bridge[0] &&
           capture_is_filtered(s->plan, c->bridge) == is_filtered;
}

/* Without br_netfilter, a frame to a neighbour passes no IP hook. So the bridge is made to take it
 * for its own. */
static void add_frames(struct script *s)
{
    bool has_chain = false;

    if (!s->plan->has_bridge_tables)
        return;
    buf_adds(s->out, "add table " FRAMES_TABLE " { flags owner; }\n");
    for (size_t i = 0; i < s->plan->guarded_count; i++) {
        const struct capture_container *c = &s->plan->guarded[i];
        const uint8_t *a = c->bridge_address;

        if (!takes_neighbours(s, c, false))
            continue;
        if (!has_chain)
            reset_chain(s, FRAMES, "type filter hook prerouting priority -150");
        has_chain = true;
        rule(s, FRAMES,
             "%s meta pkttype != host meta pkttype set host "
             "ether daddr set %02x:%02x:%02x:%02x:%02x:%02x",
             to_container(s, c), a[0], a[1], a[2], a[3], a[4], a[5]);
    }
    if (!has_chain)
        buf_adds(s->out, "delete table " FRAMES_TABLE "\n");
}

/* Without br_netfilter, no rule for forwarding would have judged a neighbour's SYN, so it is copied
 * at once. */
static void copy_unfiltered(struct script *s, uint8_t family, const char *chain)
{
    for (size_t i = 0; i < s->plan->guarded_count; i++) {
        const struct capture_container *c = &s->plan->guarded[i];

        if (c->at.family == family && takes_neighbours(s, c, false))
            rule(s, chain, "iifname \"%s\" %s %s", c->bridge, to_container(s, c),
                 copy_to_lo(family));
    }
}

/* With br_netfilter, the copy of a bridged SYN skips the prerouting hook of lo. So it keeps the
 * mark `own`, and is copied once more from the input hook. */
static void copy_filtered(struct script *s, uint8_t family, const char *chain)
{
    const char *again =
        container_chain(s, family, "again", "type filter hook input priority -2000");

    for (size_t i = 0; i < s->plan->guarded_count; i++) {
        const struct capture_container *c = &s->plan->guarded[i];
        const char *to = to_container(s, c);

        if (c->at.family != family || !takes_neighbours(s, c, true))
            continue;
        rule(s, chain, "iifname \"%s\" %s %s %s", c->bridge, to, s->own.set, copy_to_lo(family));
        rule(s, again, "iifname \"lo\" %s ct state untracked %s %s %s", to, s->own.is, s->here.set,
             copy_to_lo(family));
    }
}

/* From release 28 on, Docker drops a packet to a container at the priority raw, unless it comes
 * from the container's bridge. So captured packets on lo have an unused address while they pass
 * there. */
static void hide_from_raw_rules(struct script *s, uint8_t family)
{
    const char *hide =
        container_chain(s, family, "hide", "type filter hook prerouting priority -301");
    const char *show =
        container_chain(s, family, "show", "type filter hook prerouting priority -299");
    char real[ADDR_TEXT_MAX], unused[ADDR_TEXT_MAX];

    for (size_t i = 0; i < s->plan->guarded_count; i++) {
        const struct capture_container *c = &s->plan->guarded[i];
        const uint8_t high = (uint8_t)(i >> 8), low = (uint8_t)i;
        const struct addr in4 = {.family = 4, .ip = {0, 255, high, low}};
        const struct addr in6 = {.family = 6, .ip = {1, [13] = 255, high, low}};
        const char *ip = header(family);

        if (c->at.family != family || !(c->takes_containers || c->takes_host))
            continue;
        addr_format_ip(family == 4 ? &in4 : &in6, unused);
        rule(s, hide, "iifname \"lo\" %s %s daddr set %s", to_container(s, c), ip, unused);
        rule(s, show, "iifname \"lo\" %s daddr %s %s daddr set %s", ip, unused, ip,
             addr_format_ip(&c->at, real));
    }
}

/* `side` and `end` are "iifname" and "saddr", or "oifname" and "daddr". */
static void add_starting(struct script *s, uint8_t family, const char *chain, const char *side,
                         const char *end)
{
    const char *bridges = interfaces(s, s->plan->starting, s->plan->starting_count);
    char text[ADDR_TEXT_MAX];
    struct buf known;

    if (!bridges)
        return;
    buf_init(&known, s->out->max);
    for (size_t i = 0; i < s->plan->known_count; i++) {
        if (s->plan->known[i].family == family)
            buf_printf(&known, ", %s", addr_format_ip(&s->plan->known[i], text));
    }
    if (known.n > 0)
        rule(s, chain, "%s %s tcp flags & (syn|ack) == syn %s %s != %s drop", side, bridges,
             header(family), end, finish_list(s, &known));
    else
        rule(s, chain, "%s %s tcp flags & (syn|ack) == syn drop", side, bridges);
}

/* The rules of a firewall are about real addresses and cards, so it is shown a neighbour of this
 * host in place of a virtual address. NAT would not do: firewalld accepts what is translated. */
static void add_first_packets(struct script *s, uint8_t family, const char *chain)
{
    const struct cidr *range = family == 4 ? &s->plan->range4 : &s->plan->range6;
    const struct addr *neighbour = &s->plan->neighbours[family == 6];
    char text[ADDR_TEXT_MAX];

    rule(s, chain, "tcp flags & (syn|ack) != syn %s", copy_to_lo(family));
    rule(s, chain, DROP_INVALID);
    add_starting(s, family, chain, "iifname", "saddr");
    copy_unfiltered(s, family, chain);
    rule(s, chain, "%s %s", s->own.set, s->own.ct_set);
    if (!range->base.family)
        return;
    if (neighbour->family)
        rule(s, chain, "ct state new %s %s daddr set %s", to_range(s, range), header(family),
             addr_format_ip(neighbour, text));
    else if (family == 6 && s->plan->neighbours[0].family) /* the guard refuses it: use IPv4 */
        rule(s, chain, "%s %s %s", to_range(s, range), s->none.set, s->none.ct_set);
}

/* The end of the forward hook, and of the input hook. */
static void add_admitted(struct script *s, uint8_t family, const char *bridges)
{
    const char *copy = container_chain(s, family, "copy", NULL), *chain;

    copy_filtered(s, family, copy);
    rule(s, copy, "udp dport != 53 return");
    rule(s, copy, "%s daddr set ct original %s daddr", header(family), header(family));
    rule(s, copy, "tcp dport set ct original proto-dst");
    rule(s, copy, "%s", s->none.set);
    if (bridges)
        rule(s, copy, "iifname %s fib daddr type != local %s", bridges, s->here.set);
    rule(s, copy, "%s", copy_to_lo(family));
    chain = container_chain(s, family, "forward", "type filter hook forward priority 2147483646");
    rule(s, chain, "ct state new %s jump copy", s->own.ct_is);
    if (bridges)
        rule(s, chain, "ct state untracked %s iifname %s jump copy", s->own.is, bridges);
    add_starting(s, family, chain, "oifname", "daddr");
    chain = container_chain(s, family, "input", "type filter hook input priority 2147483646");
    rule(s, chain, "ct state new %s iifname != \"lo\" jump copy", s->own.ct_is);
}

/* A SYN to a registered port has passed the NAT rules of others. If none has published the port,
 * it is captured now. From a bridge with br_netfilter, it is copied after the input hook instead:
 * the NAT of add_bridges would make firewalld accept it. */
static void add_unpublished(struct script *s, uint8_t family)
{
    const char *chain =
        container_chain(s, family, "inbound", "type filter hook prerouting priority -99");
    const char *filtered = interfaces(s, s->plan->filtered, s->plan->filtered_count);
    uint16_t port = s->plan->inbound_port;

    rule(s, chain, "ct state != new return");
    rule(s, chain, "ct mark & %#x != %#x return", s->plan->marks.mask, s->plan->marks.own);
    rule(s, chain, "iifname \"lo\" return");
    /* Within its network a packet is bridged, and br_netfilter would keep a later copy from the
     * prerouting hook. */
    for (size_t i = 0; i < s->plan->local_count; i++) {
        if (s->plan->local[i].base.family == family)
            rule(s, chain, "ct status dnat %s jump copy", within_network(s, &s->plan->local[i]));
    }
    rule(s, chain, "ct status dnat return");
    if (filtered)
        rule(s, chain, "iifname %s return", filtered);
    rule(s, chain, "meta l4proto tcp fib daddr type local %s %s tproxy to :%u", s->none.set,
         s->none.ct_set, port);
}

static bool judges_published_ports(const struct capture_plan *p)
{
    return p->has_containers && !p->only_guard;
}

static void add_container_tables(struct script *s, const char *bridges)
{
    for (size_t i = 0; i < COUNT(families); i++) {
        const char *ip = header(families[i]), *chain;

        buf_printf(s->out, "add table %s " NFT_CAPTURE_NAME " { flags owner; }\n", ip);
        if (!bridges && !judges_published_ports(s->plan)) {
            buf_printf(s->out, "delete table %s " NFT_CAPTURE_NAME "\n", ip);
            continue;
        }
        add_first_packets(s, families[i], container_chain(s, families[i], "captured", NULL));
        chain = container_chain(s, families[i], "containers",
                                "type filter hook prerouting priority -149");
        if (bridges)
            rule(s, chain, "%s ct state != established iifname %s jump captured", s->here.is,
                 bridges);
        add_admitted(s, families[i], bridges);
        hide_from_raw_rules(s, families[i]);
        add_unpublished(s, families[i]);
    }
}

/* A SYN to a registered port is left to the NAT rules of others, and its copy is kept from them
 * and from outbound capture. */
static void add_published(struct script *s, const char *ports)
{
    const char *copy;

    if (!ports || !judges_published_ports(s->plan))
        return;
    copy = arena_printf(&s->arena,
                        "oifname \"lo\" " SYN_FLAGS " == syn %s tcp dport %s "
                        "fib saddr type != local fib daddr type local",
                        s->none.is, ports)
               .p;
    rule(s, OUTPUT, "%s return", copy);
    for (size_t i = 0; i < COUNT(families); i++) {
        const char *ip = header(families[i]);

        rule(s, NAT_OUTPUT, "%s dnat %s to %s daddr", copy, ip, ip);
        rule(s, NAT_POSTROUTING, "%s snat %s to %s saddr", copy, ip, ip);
    }
}

/* A copy has no connection from which its mark could be restored, once another rule replaces it.
 * No other packet on lo has two addresses that are not of this host. */
static void add_copy_marks(struct script *s, const char *chain, const char *side)
{
    if (s->plan->bridge_count > 0 && !s->plan->only_guard)
        rule(s, chain,
             "%s \"lo\" %s ct state untracked fib saddr type != local fib daddr type != local %s",
             side, s->none.is, s->here.set);
}

static void add_containers(struct script *s, const char *bridges)
{
    const char *capture = capture_packet(s);

    add_container_tables(s, bridges);
    add_frames(s);
    if (!bridges)
        return;
    rule(s, TRACKING, "oifname %s %s fib saddr type != local notrack", bridges, s->none.is);
    add_queries(s, CONTAINERS, arena_printf(&s->arena, DNS_QUERY " th dport @alive %s", capture).p);
    rule(s, CONTAINERS, "meta l4proto != tcp return");
    rule(s, CONTAINERS, "tcp dport %u return", CAPTURE_SSH_PORT);
    skip_bypasses(s, CONTAINERS);
    add_virtual_ranges(s, CONTAINERS, capture);
    /* A connection stays with the agent when its destination is no longer captured. */
    rule(s, CONTAINERS, SYN_FLAGS " != syn socket transparent 1 %s", capture);
    for (size_t i = 0; i < s->plan->guarded_count; i++) {
        if (takes_containers(s, &s->plan->guarded[i]))
            rule(s, CONTAINERS, "%s " SYN_FLAGS " == syn %s", to_container(s, &s->plan->guarded[i]),
                 capture);
    }
    /* Without a connection, a FIN or a reset counts as invalid instead of new. */
    rule(s, CONTAINERS, "ct state untracked return");
    rule(s, CONTAINERS, "ct state != new tcp flags & (fin|rst) == 0 return");
    add_link_local(s, CONTAINERS);
    for (size_t i = 0; i < s->plan->local_count; i++)
        rule(s, CONTAINERS, "%s return", within_network(s, &s->plan->local[i]));
    add_destinations(s, CONTAINERS, false, capture);
}

/* ---- inbound ---- */

static void add_tproxy(struct script *s, const char *chain, const char *match)
{
    uint16_t port = s->plan->outbound_port;

    rule(s, chain, "%s meta l4proto tcp tproxy ip to 127.0.0.1:%u accept", match, port);
    rule(s, chain, "%s meta l4proto tcp tproxy ip6 to [::1]:%u accept", match, port);
}

/* Reverse path filters, such as that of firewalld, let packets on lo pass. Recent kernels do so
 * only while a packet has no socket, so it gets one after the filters. Port 53 is left out of that
 * chain, which would otherwise depend on the nameservers and do harm beside an earlier release. */
static void add_outbound_tproxy(struct script *s, const char *match)
{
    add_tproxy(s, DELIVER, match);
    rule(s, PREROUTING, "iifname \"lo\" %s tcp dport != 53 accept", match);
    add_tproxy(s, PREROUTING, arena_printf(&s->arena, "iifname \"lo\" %s", match).p);
}

/* The same for the copy of a SYN to a registered port: see add_admitted. */
static void add_inbound_copies(struct script *s, const char *ports)
{
    const char *copy =
        arena_printf(&s->arena,
                     "iifname \"lo\" %s ip6 daddr != ::1 tcp dport %s " SYN_FLAGS " == syn "
                     "fib saddr type != local fib daddr type local",
                     s->none.is, ports)
            .p;

    rule(s, PREROUTING, "%s accept", copy);
    rule(s, DELIVER, "%s tproxy ip6 to [::]:%u accept", copy, s->plan->inbound_port);
}

/* Sends a SYN for one of the plan's listeners to `target`, which returns if a socket listens. */
static void add_listener_checks(struct script *s, const char *chain, const char *match,
                                const char *target)
{
    const char *target_chain = arena_printf(&s->arena, NFT_CAPTURE_TABLE " %s", target).p, *ports;
    struct buf items;

    buf_init(&items, s->out->max);
    for (size_t i = 0; i < s->plan->listener_count && !s->plan->only_guard; i++) {
        const struct addr *at = &s->plan->listeners[i];

        if (at->family)
            rule(s, chain, "%s%s tcp dport %u fib daddr type local jump %s", match,
                 to_address(s, at), at->port, target);
        else
            buf_printf(&items, ", %u", at->port);
    }
    ports = finish_list(s, &items);
    if (ports)
        rule(s, chain, "%stcp dport %s fib daddr type local jump %s", match, ports, target);
    rule(s, target_chain, "socket transparent 0 return");
    rule(s, target_chain, "socket transparent 1 return");
}

/* The kernel refuses a SYN that is accepted here. A call of this host loses its mark, so that the
 * guard stops it should the application begin to listen at this very moment. The agent refuses a
 * queued SYN by giving it its own mark: see add_guard. */
static void add_refusals(struct script *s)
{
    const struct capture_plan *p = s->plan;
    const char *queue;

    rule(s, PREROUTING, SYN_FLAGS " == syn jump syn");
    add_listener_checks(s, SYN, "", "listener");
    rule(s, LISTENER, "%s %s %s", s->here.is, s->none.set, s->none.ct_set);
    rule(s, LISTENER, "accept");
    if (p->queue == CAPTURE_QUEUE_NONE || p->only_guard)
        return;
    queue = arena_printf(&s->arena, "%s num %u bypass",
                         p->queue == CAPTURE_QUEUE_NATIVE ? "queue" : "xt-queue", p->outbound_port)
                .p;
    for (size_t i = 0; i < COUNT(families); i++)
        rule(s, SYN,
             "iifname \"lo\" %s tcp dport != 53 %s daddr . tcp dport @services%u "
             "fib daddr type != local %s",
             s->here.is, header(families[i]), families[i], queue);
    for (size_t i = 0; i < p->guarded_count; i++) {
        if (p->guarded[i].takes_containers || p->guarded[i].takes_host)
            rule(s, SYN, "iifname \"lo\" %s %s %s", s->here.is, to_container(s, &p->guarded[i]),
                 queue);
    }
}

/* A packet in a VRF passes the hook a second time, from the VRF's device. `fib` does not know its
 * address. Open ports are left alone, because the agent cannot reach every application there. */
static void add_vrfs(struct script *s)
{
    const char *ports = inbound_ports(s, BIT(CAPTURE_GUARDED));

    for (size_t i = 0; i < s->plan->vrf_count && ports; i++)
        rule(s, PREROUTING, "iifname \"%s\" %s tcp dport %s tproxy %s:%u accept",
             s->plan->vrfs[i].name, to_address(s, &s->plan->vrfs[i].at), ports,
             s->plan->vrfs[i].at.family == 4 ? "ip to 0.0.0.0" : "ip6 to [::]",
             s->plan->inbound_port);
}

/* What the host sends to itself passes here, too, on lo. A socket that the application already has
 * for a connection goes before the agent's listener. */
static void add_prerouting(struct script *s, const char *bridges, const char *ports)
{
    const char *copy = arena_printf(&s->arena, "ct state untracked %s", s->here.is).p;

    /* The connection of a refused SYN (add_refusals) has to follow, or its mark would come back. */
    rule(s, PREROUTING, "%s %s " SYN_FLAGS " == syn %s", s->own.is, s->here.ct_is, s->own.ct_set);
    rule(s, PREROUTING, "iifname \"lo\" %s return", s->own.is);
    add_answers(s, PREROUTING); /* an application in a container answers from another interface */
    /* A caller's new connection with the addresses and ports of one that the agent has to the
     * application would end that one. The caller's next attempt succeeds. */
    rule(s, PREROUTING, "iifname != \"lo\" %s drop", s->caller.ct_is);
    rule(s, PREROUTING, "ct mark & %#x == %#x return", s->plan->marks.own, s->plan->marks.own);
    add_refusals(s);
    rule(s, DELIVER, "iifname != \"lo\" return");
    rule(s, DELIVER, "%s return", s->own.is);
    rule(s, DELIVER, "tcp dport 53 return");
    if (bridges) {
        rule(s, PREROUTING, "iifname %s ct state != established fib daddr type != local %s",
             bridges, "jump containers");
        add_queries(s, PREROUTING, arena_printf(&s->arena, "tcp dport 53 %s return", copy).p);
        add_outbound_tproxy(s, copy);
    }
    add_queries(s, PREROUTING, arena_printf(&s->arena, "tcp dport 53 %s return", s->here.ct_is).p);
    add_outbound_tproxy(s, s->here.ct_is);
    add_loopback(s, PREROUTING);
    /* This is a published port of a container, on a connection from before the agent. */
    rule(s, PREROUTING, "ct status dnat return");
    if (!ports)
        return;
    /* On lo, rules do not find a socket that is bound to a card, so its SYN was not captured. */
    rule(s, PREROUTING, "iifname \"lo\" tcp dport %s " SYN_FLAGS " != syn jump listener", ports);
    if (judges_published_ports(s->plan))
        rule(s, PREROUTING,
             "ct state new tcp dport %s " SYN_FLAGS " == syn iifname != \"lo\" "
             "fib daddr type local %s accept",
             ports, s->own.ct_set);
    if (judges_published_ports(s->plan))
        add_inbound_copies(s, ports);
    /* `fib` keeps out what this host merely forwards. */
    rule(s, PREROUTING, "tcp dport %s fib daddr type local tproxy to :%u accept", ports,
         s->plan->inbound_port);
    add_vrfs(s);
}

/* In a rule with a field of TCP, that field must come first. `nft list` leaves out "meta l4proto"
 * there, and could not read the port of its own output. */
static const char *translated_to_agent(struct script *s)
{
    return arena_printf(
               &s->arena,
               "meta l4proto tcp ct status dnat ct direction original ct reply proto-src %u",
               s->plan->inbound_port)
        .p;
}

/* The kernel stops translating when the last NAT chain goes with the agent, but keeps the tracked
 * connections. A SYN from the port of one would count as captured, and reach the application. */
static void refuse_untranslated(struct script *s, const char *table, const char *verdict)
{
    const char *chain = arena_printf(&s->arena, "%s untranslated", table).p;

    reset_chain(s, chain, "type filter hook input priority -1001");
    rule(s, chain, "tcp dport != %u %s %s", s->plan->inbound_port, translated_to_agent(s), verdict);
}

/* See bridges.h. The host's firewall has rules for the port that was called, so the packets of a
 * translated connection have that port while they pass the input hook. Only a SYN is translated:
 * connection tracking also takes an older connection for new when it first sees one. The two chains
 * outlast the last bridge, for the connections that are still open. */
static void add_bridges(struct script *s, const char *ports)
{
    const char *bridges = interfaces(s, s->plan->filtered, s->plan->filtered_count);
    const char *translated = translated_to_agent(s);
    uint16_t port = s->plan->inbound_port;

    if (!bridges)
        return;
    add_listener_checks(s, NAT_PREROUTING, arena_printf(&s->arena, "iifname %s ", bridges).p,
                        "nat-listener");
    for (size_t i = 0; i < COUNT(families) && ports; i++) {
        const char *ip = header(families[i]);

        rule(s, NAT_LISTENER, "dnat %s to %s daddr", ip, ip);
        rule(s, NAT_PREROUTING,
             "iifname %s fib daddr type local tcp dport %s " SYN_FLAGS
             " == syn dnat %s to %s daddr : %u",
             bridges, ports, ip, ip, port);
    }
    reset_chain(s, BEFORE_FIREWALL, "type filter hook input priority -1000");
    reset_chain(s, AFTER_FIREWALL, "type filter hook input priority 2147483646");
    rule(s, BEFORE_FIREWALL, "tcp dport %u %s tcp dport set ct original proto-dst", port,
         translated);
    rule(s, AFTER_FIREWALL, "tcp dport != %u %s tcp dport set %u", port, translated, port);
}

/* A container would answer a caller of its own network directly, past the agent. So it sees the
 * address of the bridge instead, as it does behind docker-proxy. */
static void add_same_network(struct script *s)
{
    for (size_t i = 0; i < s->plan->local_count; i++)
        rule(s, NAT_POSTROUTING, "%s oifname != \"lo\" %s masquerade", s->caller.ct_is,
             within_network(s, &s->plan->local[i]));
}

/* Connections are translated to what they already are, so that no later chain sends them elsewhere
 * or hides the caller. */
static void add_null_translations(struct script *s, const char *ports)
{
    for (size_t i = 0; i < COUNT(families); i++) {
        const char *ip = header(families[i]);

        if (ports)
            rule(s, NAT_PREROUTING, "fib daddr type local tcp dport %s dnat %s to %s daddr", ports,
                 ip, ip);
        rule(s, NAT_POSTROUTING, "%s snat %s to %s saddr", s->caller.ct_is, ip, ip);
        /* systemd-resolved ignores queries that do not come from loopback. */
        rule(s, NAT_POSTROUTING, "%s oifname \"lo\" snat %s to %s saddr", s->own.ct_is, ip, ip);
    }
}

static void add_detours(struct script *s)
{
    uint32_t bit = s->plan->marks.own; /* with or without a caller's address */
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < s->plan->detour_count; i++) {
        const struct capture_detour *d = &s->plan->detours[i];

        rule(s, NAT_OUTPUT, "meta mark & %#x == %#x %s tcp dport %u dnat %s to %s", bit, bit,
             to_address(s, &d->from), d->from.port, header(d->to.family),
             addr_format_ip(&d->to, text));
    }
}

/* Docker also sends the host's own calls to a published port straight to the container. Only those
 * of the agent, and those by loopback, may take that way past the policies of the guarded `ports`.
 * At the `open` ones, a captured call keeps its destination, by which the agent routes it. */
static void add_own_calls(struct script *s, const char *ports, const char *open)
{
    for (size_t i = 0; i < COUNT(families) && open; i++)
        rule(s, NAT_OUTPUT, "%s fib daddr type local tcp dport %s dnat %s to %s daddr", s->here.is,
             open, header(families[i]), header(families[i]));
    if (!ports)
        return;
    rule(s, NAT_OUTPUT, "%s return", s->caller.is);
    add_loopback(s, NAT_OUTPUT);
    for (size_t i = 0; i < COUNT(families); i++)
        rule(s, NAT_OUTPUT, "fib daddr type local tcp dport %s dnat %s to %s daddr", ports,
             header(families[i]), header(families[i]));
}

/* ---- the guard ---- */

#define PUBLISHED "ct status dnat ct direction original ct original proto-dst"

/* Adds the chain `name`, which logs packets with these `flags` among SYN and ACK. */
static const char *add_log_chain(struct script *s, const char *table, const char *name,
                                 const char *flags, const char *prefix)
{
    const char *chain = arena_printf(&s->arena, "%s %s", table, name).p;

    reset_chain(s, chain, NULL);
    rule(s, chain, SYN_FLAGS " == %s limit rate %u/second burst %u packets log %sgroup %u", flags,
         CAPTURE_LOG_RATE, CAPTURE_LOG_RATE, prefix, s->plan->outbound_port);
    return chain;
}

/* The same for the answers that accept a connection, and for a sample of later ones. */
static void add_answer_chain(struct script *s, const char *table, const char *name,
                             const char *prefix)
{
    const char *chain = add_log_chain(s, table, name, "(syn|ack)", prefix);

    rule(s, chain,
         "tcp flags & (psh|ack) == (psh|ack) limit rate %u/second burst %u packets log %sgroup %u",
         CAPTURE_SAMPLE_RATE, CAPTURE_SAMPLE_RATE, prefix, s->plan->outbound_port);
}

static void add_log_chains(struct script *s, const char *table)
{
    if (!s->plan->has_log)
        return;
    (void)add_log_chain(s, table, "refused", "syn", "");
    add_answer_chain(s, table, "answered", "");
    add_answer_chain(s, table, "translated", "prefix \"" PACKET_LOG_TRANSLATED "\" ");
}

static void log_refusal(struct script *s, const char *chain, const char *match)
{
    if (s->plan->has_log)
        rule(s, chain, "%s jump refused", match);
}

static bool watches(const struct capture_plan *p)
{
    return p->has_log && !p->only_guard && p->watched_count > 0;
}

/* Logs who calls the plan's `watched` addresses. An answer shows that no firewall has refused the
 * call. The connections of the agent have a mark. */
static void add_watched(struct script *s, bool has_bridge_table)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < s->plan->watched_count && watches(s->plan); i++) {
        const struct addr *at = &s->plan->watched[i];
        const char *from;

        if (!at->family) {
            rule(s, GUARD_OUTPUT, "tcp sport %u ct direction reply %s jump answered", at->port,
                 s->none.ct_is);
            continue;
        }
        from = arena_printf(&s->arena, "%s saddr %s tcp sport %u", header(at->family),
                            addr_format_ip(at, text), at->port)
                   .p;
        rule(s, GUARD_INPUT, "%s %s jump answered", from, s->none.ct_is);
        rule(s, GUARD_FORWARD, "%s ct status dnat jump translated", from);
        rule(s, GUARD_FORWARD, "%s jump answered", from);
        if (has_bridge_table)
            rule(s, GUARD_BRIDGE, "%s jump answered", from);
    }
}

static void skip_own_calls(struct script *s, const char *chain)
{
    rule(s, chain, "iifname \"lo\" meta mark & %#x != 0 return", s->plan->marks.mask);
    rule(s, chain, "iifname \"lo\" ip daddr 127.0.0.0/8 return");
    rule(s, chain, "iifname \"lo\" ip6 daddr ::1 return");
    /* This host has opened the connection, from such a port. */
    rule(s, chain, "ct direction reply return");
}

static void skip_captured(struct script *s, const char *chain)
{
    /* add_bridges shows the packet with another port than it will have. */
    rule(s, chain, "%s return", translated_to_agent(s));
    /* Only the agent's sockets are transparent. */
    rule(s, chain, "socket transparent 1 return");
}

/* Programs of this host may call by loopback, and keep the connections that they have. By another
 * address of the host they are callers like any other. */
static void add_guarded_ports(struct script *s, const char *ports, const char *held,
                              const char *closed)
{
    rule(s, GUARD_INPUT, "tcp dport %s jump strict", ports);
    rule(s, GUARD_STRICT, "iifname \"lo\" " SYN_FLAGS " != syn return");
    skip_own_calls(s, GUARD_STRICT);
    if (held)
        rule(s, GUARD_STRICT, "tcp dport %s drop", held);
    /* Where no program listens, the call would fail without the guard, too. */
    log_refusal(s, GUARD_STRICT, SYN_FLAGS " == syn socket transparent 0");
    if (closed)
        rule(s, GUARD_STRICT, "tcp dport %s reject with tcp reset", closed);
    skip_captured(s, GUARD_STRICT);
    rule(s, GUARD_STRICT, "meta l4proto tcp reject with tcp reset");
}

/* A packet to a published port of a container carries the container's port by now. */
static void add_published_ports(struct script *s, const char *ports, const char *verdict)
{
    if (ports)
        rule(s, GUARD_FORWARD, "meta l4proto tcp " PUBLISHED " %s %s", ports, verdict);
}

/* Without an agent, add_own_calls is gone, and Docker translates the host's own calls to a
 * published port. The output interface is still the one from before the translation, so lo means
 * that an address of this host was called. */
static void add_own_published_calls(struct script *s, const char *chain, const char *ports,
                                    const char *verdict)
{
    if (!ports)
        return;
    rule(s, chain, "meta mark & %#x != 0 return", s->plan->marks.own);
    rule(s, chain, "ip saddr 127.0.0.0/8 return");
    rule(s, chain,
         "oifname \"lo\" " SYN_FLAGS " == syn ct status dnat fib daddr type != local "
         "ct original proto-dst %s %s",
         ports, verdict);
}

/* A bypass may have the number of a published port, but leads to another host. */
static void skip_translated_bypasses(struct script *s, const char *chain)
{
    const struct cidr *ranges[] = {&s->plan->range4, &s->plan->range6};

    for (size_t i = 0; i < COUNT(ranges) && s->plan->bypass_count > 0; i++) {
        if (ranges[i]->base.family)
            rule(s, chain, "ct status dnat ct original %s return", to_range(s, ranges[i]));
    }
}

/* These packets are copied to lo after the host's rules: see add_admitted. */
static void skip_first_packets(struct script *s, const char *chain)
{
    const struct capture_plan *p = s->plan;

    if (p->bridge_count == 0 && !p->has_containers)
        return;
    rule(s, chain, "ct state new ct mark & %#x == %#x return", p->marks.mask, p->marks.own);
    rule(s, chain, "ct state untracked meta mark & %#x == %#x return", p->marks.mask, p->marks.own);
}

/* A caller of a container that is held is not refused: it waits. */
static void refuse_container(struct script *s, const char *chain, const char *match,
                             const struct capture_container *c, const char *verdict)
{
    if (!c->is_held)
        log_refusal(s, chain, match);
    rule(s, chain, "%s %s", match, c->is_held ? "drop" : verdict);
}

/* Frames between the containers of a bridge pass the IP hooks only with br_netfilter. */
static void add_guarded_containers(struct script *s)
{
    const struct capture_plan *p = s->plan;
    const bool has_bridge_table =
        p->has_bridge_tables && (p->guarded_count > 0 || (watches(p) && p->has_containers));

    if (p->has_bridge_tables)
        buf_adds(s->out, "add table " NFT_BRIDGE_TABLE "\ndelete table " NFT_BRIDGE_TABLE "\n");
    if (has_bridge_table) {
        buf_adds(s->out, "add table " NFT_BRIDGE_TABLE "\n");
        reset_chain(s, GUARD_BRIDGE, "type filter hook forward priority 1");
        add_log_chains(s, NFT_BRIDGE_TABLE);
    }
    add_watched(s, has_bridge_table);
    for (size_t i = 0; i < p->guarded_count; i++) {
        const struct capture_container *c = &p->guarded[i];
        const char *to = to_container(s, c);
        const char *own = arena_printf(&s->arena, "%s " SYN_FLAGS " == syn %s", to, s->none.is).p;

        refuse_container(s, GUARD_FORWARD, to, c, "reject with tcp reset");
        if (has_bridge_table)
            refuse_container(s, GUARD_BRIDGE, to, c, "drop");
        if (c->is_private)
            refuse_container(s, GUARD_OUTPUT, own, c, "reject with tcp reset");
        if (c->is_private && !c->is_held) /* connections from before the guard */
            rule(s, GUARD_OUTPUT, "%s %s %s ct direction original reject with tcp reset", to,
                 s->none.is, s->none.ct_is);
    }
}

/* The guard lets pass what leaves the host for a real address. */
static void skip_remote(struct script *s, const struct cidr *virtual)
{
    char text[ADDR_TEXT_MAX];

    if (virtual->base.family)
        rule(s, GUARD_OUTPUT, "oifname != \"lo\" %s daddr != %s/%u return",
             header(virtual->base.family), addr_format_ip(&virtual->base, text), virtual->bits);
}

static void add_guard(struct script *s)
{
    const char *ports = inbound_ports(s, CAPTURE_PROTECTED);
    const char *held = inbound_ports(s, BIT(CAPTURE_HELD));

    add_log_chains(s, NFT_GUARD_TABLE);
    if (s->plan->queue != CAPTURE_QUEUE_NONE && !s->plan->only_guard)
        rule(s, GUARD_INPUT,
             SYN_FLAGS " == syn %s iifname \"lo\" fib daddr type != local "
                       "reject with tcp reset",
             s->own.is);
    if (s->plan->filtered_count > 0)
        refuse_untranslated(s, NFT_GUARD_TABLE, "reject with tcp reset");
    skip_first_packets(s, GUARD_INPUT);
    if (ports)
        add_guarded_ports(s, ports, held, inbound_ports(s, BIT(CAPTURE_CLOSED)));
    skip_first_packets(s, GUARD_FORWARD);
    add_guarded_containers(s);
    skip_translated_bypasses(s, GUARD_FORWARD);
    add_published_ports(s, held, "drop");
    if (s->plan->has_log)
        add_published_ports(s, ports, "jump refused");
    add_published_ports(s, ports, "reject with tcp reset");
    skip_remote(s, &s->plan->range4);
    skip_remote(s, &s->plan->range6);
    rule(s, GUARD_OUTPUT, "%s return", s->here.is);
    add_virtual_ranges(s, GUARD_OUTPUT, "meta l4proto tcp reject with tcp reset");
    add_virtual_ranges(s, GUARD_OUTPUT, "reject");
    add_virtual_ranges(s, GUARD_FORWARD, "meta l4proto tcp reject with tcp reset");
    add_virtual_ranges(s, GUARD_FORWARD, "reject");
    skip_translated_bypasses(s, GUARD_OUTPUT);
    if (s->plan->has_log)
        add_own_published_calls(s, GUARD_OUTPUT, ports, "jump refused");
    add_own_published_calls(s, GUARD_OUTPUT, ports, "reject with tcp reset");
}

/* ---- scripts ---- */

/* The set is added before it is deleted, so that a missing one is no error. */
static void replace_set(struct script *s, uint8_t family)
{
    const char *name = arena_printf(&s->arena, NFT_CAPTURE_TABLE " services%u", family).p;

    buf_printf(s->out, "add set %s { type ipv%u_addr . inet_service; }\n", name, family);
    buf_printf(s->out, "delete set %s\n", name);
    buf_printf(s->out, "add set %s { type ipv%u_addr . inet_service; }\n", name, family);
}

void nft_script_rules(const struct capture_plan *p, struct buf *out)
{
    struct script s = {.plan = p, .out = out};
    const char *bridges, *ports;

    arena_init(&s.arena);
    s.none = mark_text(&s, 0);
    s.here = mark_text(&s, p->marks.here);
    s.own = mark_text(&s, p->marks.own);
    s.caller = mark_text(&s, p->marks.caller);
    bridges = interfaces(&s, p->bridges, p->only_guard ? 0 : p->bridge_count);
    ports = p->only_guard ? NULL : inbound_ports(&s, CAPTURE_REDIRECTED);
    buf_adds(out, "add table " NFT_CAPTURE_TABLE " { flags owner; }\n");
    buf_adds(out, "add table " NFT_GUARD_TABLE "\n");
    for (size_t i = 0; i < COUNT(chains); i++)
        reset_chain(&s, chains[i].name, chains[i].hook);
    remove_chain(&s, NAMES);
    remove_chain(&s, RESTORE_IN);
    for (size_t i = 0; i < COUNT(families); i++)
        replace_set(&s, families[i]);
    skip_others(&s, bridges, ports);
    skip_former_connections(&s, SAVE);
    add_former_socket(&s, CAPTURE_FORMER_OWN, p->marks.own, &s.own);
    add_former_socket(&s, CAPTURE_FORMER_CALLER, p->marks.caller, &s.caller);
    add_former_connections(&s);
    add_balanced(&s);
    add_save(&s);
    add_copy_marks(&s, RESTORE_OUT, "oifname");
    add_copy_marks(&s, PREROUTING, "iifname");
    add_copy_marks(&s, DELIVER, "iifname");
    postpone_answers(&s);
    add_restore(&s, RESTORE_OUT);
    add_restore(&s, DELIVER);
    add_heartbeat(&s);
    add_detours(&s);
    add_translated_queries(&s);
    if (bridges || judges_published_ports(p)) /* see add_container_tables */
        rule(&s, NAT_PREROUTING, "%s return", s.own.ct_is);
    add_bypasses(&s, bridges);
    add_containers(&s, bridges);
    add_tracking(&s); /* after the rules for queries and containers in its chain */
    add_published(&s, ports);
    add_output(&s);
    add_callers(&s);
    add_prerouting(&s, bridges, ports);
    add_bridges(&s, ports);
    add_same_network(&s);
    add_null_translations(&s, ports);
    add_own_calls(&s, inbound_ports(&s, CAPTURE_PROTECTED), inbound_ports(&s, BIT(CAPTURE_OPEN)));
    add_guard(&s);
    arena_done(&s.arena);
}

/* It judges SYNs alone, so that connections to the agent outlast the removal of its redirects. It
 * drops them, so that callers lose nothing if the redirects are back when they retransmit. */
void nft_script_backstop(const struct capture_plan *p, const char *table, struct buf *out)
{
    struct script s = {.plan = p, .out = out};
    const char *ports, *unserved, *strict, *input, *forward, *output;

    arena_init(&s.arena);
    ports = inbound_ports(&s, CAPTURE_PROTECTED);
    unserved = inbound_ports(&s, BIT(CAPTURE_CLOSED) | BIT(CAPTURE_HELD));
    strict = arena_printf(&s.arena, "inet %s strict", table).p;
    input = arena_printf(&s.arena, "inet %s input", table).p;
    forward = arena_printf(&s.arena, "inet %s forward", table).p;
    output = arena_printf(&s.arena, "inet %s output", table).p;
    reset_chain(&s, strict, NULL);
    reset_chain(&s, input, "type filter hook input priority 1");
    reset_chain(&s, forward, "type filter hook forward priority 1");
    reset_chain(&s, output, "type filter hook output priority 1");
    rule(&s, output, SYN_FLAGS " != syn return");
    if (ports)
        rule(&s, input, SYN_FLAGS " == syn tcp dport %s jump strict", ports);
    skip_own_calls(&s, strict);
    skip_first_packets(&s, strict);
    if (unserved)
        rule(&s, strict, "tcp dport %s drop", unserved);
    if (p->filtered_count > 0) {
        refuse_untranslated(&s, arena_printf(&s.arena, "inet %s", table).p, "drop");
        rule(&s, strict, "%s return", translated_to_agent(&s));
    }
    /* A socket in TIME_WAIT is still transparent, but its SYN goes to the application. The test of
     * the mark fails only for such a socket, which has none. */
    rule(&s, strict, "socket transparent 1 socket mark != 0xffffffff return");
    rule(&s, strict, "drop");
    skip_first_packets(&s, forward);
    for (size_t i = 0; i < p->guarded_count; i++) {
        const char *syn =
            arena_printf(&s.arena, "%s " SYN_FLAGS " == syn", to_container(&s, &p->guarded[i])).p;

        rule(&s, forward, "%s drop", syn);
        if (p->guarded[i].is_private)
            rule(&s, output, "%s meta mark & %#x == 0 drop", syn, p->marks.mask);
    }
    skip_translated_bypasses(&s, forward);
    if (ports)
        rule(&s, forward, SYN_FLAGS " == syn " PUBLISHED " %s drop", ports);
    skip_translated_bypasses(&s, output);
    add_own_published_calls(&s, output, ports, "drop");
    arena_done(&s.arena);
}

/* `verb` the elements of `set` that `other` lacks. */
static void change_elements(const char *verb, const struct nft_services *set,
                            const struct nft_services *other, struct buf *out)
{
    char text[ADDR_TEXT_MAX];
    size_t k = 0, written = 0;

    for (size_t i = 0; i < set->count; i++) {
        const struct addr *at = &set->items[i];

        while (k < other->count && addr_order(&other->items[k], at) < 0)
            k++;
        if (k < other->count && addr_order(&other->items[k], at) == 0)
            continue;
        if (written++ == 0)
            buf_printf(out, "%s element " NFT_CAPTURE_TABLE " services%u {", verb, at->family);
        buf_printf(out, "%s %s . %u", written > 1 ? "," : "", addr_format_ip(at, text), at->port);
    }
    if (written > 0)
        buf_adds(out, " }\n");
}

void nft_script_services(const struct nft_services *from, const struct nft_services *to,
                         struct buf *out)
{
    change_elements("delete", from, to, out);
    change_elements("add", to, from, out);
}

void nft_script_plan(const struct capture_plan *p, struct buf *out)
{
    nft_script_rules(p, out);
    for (size_t i = 0; i < COUNT(families); i++) {
        struct nft_services set;

        set.items = capture_services(p, families[i], &set.count);
        nft_script_services(&(struct nft_services){0}, &set, out);
        mem_free(set.items);
    }
}
