/* The rules that capture outbound calls and DNS queries. */
#include "cmd/agent/capture/exclude.h"
#include "cmd/agent/capture/nft_script_parts.h"
#include "mesh/os/account.h"
#include "mesh/os/syn_user.h"

/* See CAPTURE_ALIVE_S. A plan counts as a heartbeat, so that the first queries are captured. */
void nft_add_heartbeat(struct script *s)
{
    const struct capture_plan *p = s->plan;

    if (p->dns_count == 0 || p->only_guard)
        return;
    buf_printf(s->out,
               "add set %s alive { type inet_service; flags dynamic, timeout; timeout %us; }\n",
               NFT_CAPTURE_TABLE, CAPTURE_ALIVE_S);
    buf_adds(s->out, "add element " NFT_CAPTURE_TABLE " alive { 53 }\n");
    nft_add_rule(s, TRACKING, "%s oifname \"lo\" udp dport 53 udp length 9 %s drop", s->own.is,
                 "update @alive { udp dport }");
    for (size_t i = 0; i < p->dns_count; i++)
        nft_add_rule(s, TRACKING, "%s " DNS_QUERY " th dport != @alive %s",
                     nft_to_address(s, &p->dns[i].server), s->own.set);
}

/* Queries to the nameservers at whose address the agent does not listen. See CAPTURE_DNS_ZONE. */
void nft_add_translated_queries(struct script *s)
{
    const struct capture_plan *p = s->plan;
    char text[ADDR_TEXT_MAX];

    nft_add_rule(s, NAT_OUTPUT, "%s return", s->own.is);
    for (size_t i = 0; i < p->dns_count && !p->only_guard; i++) {
        const struct capture_dns *d = &p->dns[i];
        const char *server = nft_to_address(s, &d->server);

        if (capture_stands_in(d))
            continue;
        nft_add_rule(s, TRACKING, "meta mark & %#x != %#x %s udp dport 53 ct original zone set %u",
                     p->marks.mask, p->marks.own, server, CAPTURE_DNS_ZONE);
        if (d->at.family)
            nft_add_rule(s, NAT_OUTPUT, "%s " DNS_QUERY " dnat ip6 to [%s]:%u", server,
                         addr_format_ip(&d->at, text), d->port);
        else
            nft_add_rule(s, NAT_OUTPUT, "%s " DNS_QUERY " redirect to :%u", server, d->port);
    }
}

/* A rule for each nameserver at whose address the agent listens. */
void nft_add_queries(struct script *s, const char *chain, const char *rest)
{
    for (size_t i = 0; i < s->plan->dns_count && !s->plan->only_guard; i++) {
        if (capture_stands_in(&s->plan->dns[i]))
            nft_add_rule(s, chain, "%s %s", nft_to_address(s, &s->plan->dns[i].server), rest);
    }
}

void nft_add_virtual_ranges(struct script *s, const char *chain, const char *rest)
{
    if (s->plan->range4.base.family)
        nft_add_rule(s, chain, "%s %s", nft_to_range(s, &s->plan->range4), rest);
    if (s->plan->range6.base.family)
        nft_add_rule(s, chain, "%s %s", nft_to_range(s, &s->plan->range6), rest);
}

/* Matches the TCP connections of a bypass that are not captured. */
static const char *bypassed_tcp(struct script *s, const struct capture_bypass *x)
{
    const char *to = nft_to_address(s, &x->virtual), *ports;
    struct buf items;

    if (x->keeps_tcp)
        return arena_printf(&s->arena, "%s tcp dport %u", to, CAPTURE_SSH_PORT).p;
    buf_init(&items, s->out->max);
    for (size_t i = 0; i < x->port_count; i++)
        buf_printf(&items, ", %u", x->ports[i]);
    ports = nft_finish_list(s, &items);
    return ports ? arena_printf(&s->arena, "%s tcp dport != %s", to, ports).p
                 : arena_printf(&s->arena, "%s meta l4proto tcp", to).p;
}

void nft_skip_bypasses(struct script *s, const char *chain)
{
    for (size_t i = 0; i < s->plan->bypass_count; i++)
        nft_add_rule(s, chain, "%s return", bypassed_tcp(s, &s->plan->bypasses[i]));
}

void nft_add_bypasses(struct script *s, const char *bridges)
{
    char real[ADDR_TEXT_MAX];

    if (s->plan->bypass_count == 0)
        return;
    nft_add_virtual_ranges(s, NAT_OUTPUT, "jump bypass");
    if (bridges)
        nft_add_virtual_ranges(s, NAT_PREROUTING,
                               arena_printf(&s->arena, "iifname %s jump bypass", bridges).p);
    for (size_t i = 0; i < s->plan->bypass_count; i++) {
        const struct capture_bypass *x = &s->plan->bypasses[i];
        const char *ip = nft_ip_header(x->real.family);

        addr_format_ip(&x->real, real);
        nft_add_rule(s, BYPASS, "%s dnat %s to %s", bypassed_tcp(s, x), ip, real);
        nft_add_rule(s, BYPASS, "%s meta l4proto != tcp dnat %s to %s",
                     nft_to_address(s, &x->virtual), ip, real);
    }
}

void nft_add_link_local(struct script *s, const char *chain)
{
    nft_add_rule(s, chain, "ip daddr " CLOUD_LINK4 " return");
    nft_add_rule(s, chain, "ip6 daddr " CLOUD_LINK6 " return");
    nft_add_rule(s, chain, "ip6 daddr " CLOUD_METADATA6 " return");
}

void nft_add_loopback(struct script *s, const char *chain)
{
    nft_add_rule(s, chain, "ip daddr 127.0.0.0/8 return");
    nft_add_rule(s, chain, "ip6 daddr ::1 return");
}

static void add_exclusions(struct script *s, const char *chain, bool has_users)
{
    const struct capture_exclude *x = s->plan->exclude;

    for (size_t i = 0; i < s->plan->server_count; i++)
        nft_add_rule(s, chain, "%s tcp dport %u return", nft_to_address(s, &s->plan->servers[i]),
                     s->plan->servers[i].port);
    if (!x)
        return;
    for (size_t i = 0; i < x->port_count; i++)
        nft_add_rule(s, chain, "tcp dport %u-%u return", x->ports[i].first, x->ports[i].last);
    for (size_t i = 0; i < x->range_count; i++)
        nft_add_rule(s, chain, "%s return", nft_to_range(s, &x->ranges[i]));
    for (size_t i = 0; i < x->user_count && has_users; i++)
        nft_add_rule(s, chain, "meta skuid %u return", x->users[i]);
    for (size_t i = 0; i < x->group_count && has_users; i++)
        nft_add_rule(s, chain, "meta skgid %u return", x->groups[i]);
}

static void add_all_outbound(struct script *s, const char *chain, bool has_users,
                             const char *capture)
{
    const struct capture_plan *p = s->plan;

    nft_add_rule(s, chain, "tcp dport { %u, %u } return", CAPTURE_DNS_PORT, CAPTURE_DOT_PORT);
    nft_add_rule(s, chain,
                 "ip daddr { " CLOUD_PLATFORM_AZURE ", " CLOUD_PLATFORM_ALIBABA " } return");
    nft_add_rule(s, chain, "fib daddr type local return");
    for (size_t i = 0; i < p->local_count; i++)
        nft_add_rule(s, chain, "%s return", nft_to_range(s, &p->local[i]));
    if (p->own_user && has_users)
        nft_add_rule(s, chain, "meta skuid %u return", p->own_user);
    if (p->server_user && has_users)
        nft_add_rule(s, chain, "meta skuid %u return", p->server_user);
    /* The kernel's own connections, as those of NFS and iSCSI, have no user: a program that relays
     * them could wait for its own memory. */
    nft_add_rule(s, chain, "meta l4proto tcp %s%s", has_users ? "meta skuid != 4294967295 " : "",
                 capture);
    if (has_users)
        nft_add_rule(s, chain, "meta skuid != 4294967295 " DROP_INVALID);
}

const char *nft_entry_ports(struct script *s)
{
    struct buf items;

    buf_init(&items, s->out->max);
    for (size_t i = 0; i < s->plan->port_count; i++)
        buf_printf(&items, ", %u", s->plan->ports[i]);
    return nft_finish_list(s, &items);
}

static void add_entries(struct script *s, const char *chain, const char *rest)
{
    const struct capture_plan *p = s->plan;

    nft_add_rule(s, chain, "ip daddr . tcp dport @services4 %s", rest);
    nft_add_rule(s, chain, "ip6 daddr . tcp dport @services6 %s", rest);
    for (size_t i = 0; i < p->block_count; i++)
        nft_add_rule(s, chain, "%s tcp dport %u %s", nft_to_range(s, &p->blocks[i].block),
                     p->blocks[i].port, rest);
}

/* `has_users` is false for containers: the kernel does not know whose their packets are. */
void nft_add_destinations(struct script *s, const char *chain, bool has_users, const char *capture)
{
    add_exclusions(s, chain, has_users);
    add_entries(s, chain, capture);
    if (has_users)
        add_entries(s, chain, DROP_INVALID);
    if (!s->plan->takes_all && s->plan->port_count > 0)
        nft_add_rule(s, chain, "tcp dport != %s return", nft_entry_ports(s));
    if (s->plan->takes_all || s->plan->port_count > 0)
        add_all_outbound(s, chain, has_users, capture);
}

/* IPVS forwards packets through the hook for output. They are not calls of this host: they have a
 * foreign source, and unlike those of a transparent proxy, no socket. */
void nft_add_balanced(struct script *s)
{
    nft_add_rule(s, BALANCED, "meta skuid != 4294967295 return");
    nft_add_rule(s, BALANCED, "fib saddr type != local accept");
}

static void skip_balanced(struct script *s, const char *chain)
{
    nft_add_rule(s, chain, "oifname != \"lo\" jump balanced");
}

/* Captures the calls of this host's programs to guarded containers. The runtime would translate
 * those to a published port, and masquerade those to a container, so that the agent could not find
 * the calling program. */
static void add_calls_to_containers(struct script *s)
{
    const struct capture_plan *p = s->plan;

    for (size_t i = 0; i < p->published_count && !p->only_guard; i++) {
        const char *to = nft_to_own_port(s, &p->published[i]);

        nft_add_rule(s, OUTPUT, "%s %s return", to, nft_capture_connection(s));
        for (size_t k = 0; k < COUNT(families); k++) {
            const char *ip = nft_ip_header(families[k]);

            if (!p->published[i].family || p->published[i].family == families[k])
                nft_add_rule(s, NAT_OUTPUT, "%s %s dnat %s to %s daddr", s->here.is, to, ip, ip);
        }
    }
    for (size_t i = 0; i < p->guarded_count && !p->only_guard; i++) {
        const struct capture_container *c = &p->guarded[i];
        const char *to = nft_to_container(s, c), *ip = nft_ip_header(c->at.family);

        if (!c->takes_host)
            continue;
        nft_add_rule(s, OUTPUT, "%s %s return", to, nft_capture_connection(s));
        nft_add_rule(s, NAT_POSTROUTING, "%s %s snat %s to %s saddr", s->here.ct_is, to, ip, ip);
    }
}

/* Only a SYN begins a capture, so connections that were open before are left alone. What is never
 * captured comes before what is. */
void nft_add_output(struct script *s)
{
    const char *capture = nft_capture_connection(s);

    nft_add_rule(s, OUTPUT, "%s return", s->own.is);
    nft_add_answers(s, OUTPUT);
    nft_add_rule(s, OUTPUT, "%s %s return", s->here.ct_is, s->here.set);
    nft_add_rule(s, OUTPUT, "ct mark & %#x != 0 return", s->plan->marks.mask);
    nft_add_queries(s, OUTPUT, arena_printf(&s->arena, "udp dport 53 %s", nft_capture_packet(s)).p);
    nft_add_rule(s, OUTPUT, SYN_FLAGS " != syn return");
    skip_balanced(s, OUTPUT);
    nft_add_queries(s, OUTPUT, arena_printf(&s->arena, "tcp dport 53 %s return", capture).p);
    nft_add_rule(s, OUTPUT, "meta l4proto != tcp return");
    nft_add_rule(s, OUTPUT, "tcp dport %u return", CAPTURE_SSH_PORT);
    add_calls_to_containers(s);
    nft_add_loopback(s, OUTPUT);
    nft_add_link_local(s, OUTPUT);
    if (s->plan->only_guard)
        return;
    nft_skip_bypasses(s, OUTPUT);
    nft_add_virtual_ranges(s, OUTPUT, capture);
    nft_add_destinations(s, OUTPUT, true, capture);
}

/* Capture needs connection tracking, so a foreign `notrack` is undone for the packets that go to
 * the agent and come from it over lo. Naming a zone does that. What the agent exchanges with other
 * hosts stays untracked. */
void nft_add_tracking(struct script *s)
{
    const struct capture_plan *p = s->plan;
    const char *ports = nft_inbound_ports(s, CAPTURE_REDIRECTED);

    nft_add_rule(s, TRACKING, "ct state != untracked return");
    nft_add_rule(s, TRACKING, "%s return", s->here.is); /* the copy of a container's packet */
    nft_add_rule(s, TRACKING, "%s return", s->own.is);
    for (size_t i = 0; i < p->dns_count; i++) {
        nft_add_rule(s, TRACKING, "%s tcp dport 53 " TRACK, nft_to_address(s, &p->dns[i].server));
        if (!capture_stands_in(&p->dns[i]))
            nft_add_rule(s, TRACKING, "oifname \"lo\" meta l4proto { tcp, udp } th sport %u " TRACK,
                         p->dns[i].port);
    }
    nft_add_rule(s, TRACKING, "meta l4proto != tcp return");
    nft_add_rule(s, TRACKING, "%s " TRACK, s->caller.is);
    nft_add_rule(s, TRACKING, "oifname \"lo\" fib saddr type != local " TRACK);
    nft_add_rule(s, TRACKING, "oifname \"lo\" fib daddr type != local " TRACK);
    skip_balanced(s, TRACKING);
    add_entries(s, TRACKING, TRACK);
    /* Applications answer from these ports. So does the agent, whose sockets are transparent. */
    nft_add_rule(s, TRACKING, "socket transparent 1 return");
    if (ports)
        nft_add_rule(s, TRACKING, "tcp sport %s fib saddr type local " TRACK, ports);
}

/* A program that sends something and exits may have closed its socket before the agent asks whose
 * it was. So the first packet of a connection to the agent carries the user, in the field for
 * acknowledgements, which has no meaning there: the user's number plus one, or
 * CAPTURE_CALLER_OTHER. It never leaves the host. Source: RFC 9293 section 3.1; TCP_SAVE_SYN. */
void nft_add_callers(struct script *s)
{
    const struct capture_plan *p = s->plan;
    struct buf items;
    const char *users;

    buf_init(&items, s->out->max);
    for (size_t i = 0; i < p->caller_count && !p->only_guard && !p->is_limited; i++)
        buf_printf(&items, ", %u : %u", p->callers[i], p->callers[i] + 1);
    users = nft_finish_list(s, &items);
    nft_remove_chain(s, CALLERS); /* 0.8.0 has it */
    if (!users) {
        nft_remove_chain(s, USERS);
        return;
    }
    nft_reset_chain(s, USERS, NULL);
    nft_add_rule(s, USERS, "tcp ackseq set %u", CAPTURE_CALLER_OTHER);
    /* Dynamic users are in no list. Their ids are 0xef00 to 0xffef. */
    nft_add_rule(s, USERS, "meta skuid & %u == %u tcp ackseq set %u", ~0xffu, ACCOUNT_DYNAMIC_FIRST,
                 SYN_ACK_PROGRAM);
    nft_add_rule(s, USERS, "meta skuid & %u == %u meta skuid & %u != %u tcp ackseq set %u", ~0xfffu,
                 0xf000u, ~0xfu, ACCOUNT_DYNAMIC_LAST + 1, SYN_ACK_PROGRAM);
    nft_add_rule(s, USERS, "tcp ackseq set meta skuid map %s", users);
    /* A hook of its own would cost every packet. That of NAT sees only a connection's first, so a
     * repeated SYN needs the second rule. */
    nft_add_rule(s, NAT_OUTPUT, "%s " SYN_FLAGS " == syn jump users", s->here.is);
    nft_add_rule(s, OUTPUT, "%s " SYN_FLAGS " == syn jump users", s->here.ct_is);
}
