/* The rules that deliver captured packets to the agent. */
#include "cmd/agent/capture/nft_script_parts.h"

static void add_tproxy(struct script *s, const char *chain, const char *match)
{
    uint16_t port = s->plan->outbound_port;

    nft_add_rule(s, chain, "%s meta l4proto tcp tproxy ip to 127.0.0.1:%u accept", match, port);
    nft_add_rule(s, chain, "%s meta l4proto tcp tproxy ip6 to [::1]:%u accept", match, port);
}

/* Reverse path filters, such as that of firewalld, let packets on lo pass. Recent kernels do so
 * only while a packet has no socket, so it gets one after the filters. Port 53 is left out of that
 * chain, which would otherwise depend on the nameservers. */
static void add_outbound_tproxy(struct script *s, const char *match)
{
    add_tproxy(s, DELIVER, match);
    nft_add_rule(s, PREROUTING, "iifname \"lo\" %s tcp dport != 53 accept", match);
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

    nft_add_rule(s, PREROUTING, "%s accept", copy);
    nft_add_rule(s, DELIVER, "%s tproxy ip6 to [::]:%u accept", copy, s->plan->inbound_port);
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
            nft_add_rule(s, chain, "%s%s tcp dport %u fib daddr type local jump %s", match,
                         nft_to_address(s, at), at->port, target);
        else
            buf_printf(&items, ", %u", at->port);
    }
    ports = nft_finish_list(s, &items);
    if (ports)
        nft_add_rule(s, chain, "%stcp dport %s fib daddr type local jump %s", match, ports, target);
    nft_add_rule(s, target_chain, "socket transparent 0 return");
    nft_add_rule(s, target_chain, "socket transparent 1 return");
}

/* The kernel refuses a SYN that is accepted here. A call of this host loses its mark, so that the
 * guard stops it should the application begin to listen at this very moment. The agent refuses a
 * queued SYN by giving it its own mark: see nft_add_guard. */
static void add_refusals(struct script *s)
{
    const struct capture_plan *p = s->plan;
    const char *queue;

    nft_add_rule(s, PREROUTING, SYN_FLAGS " == syn jump syn");
    add_listener_checks(s, SYN, "", "listener");
    nft_add_rule(s, LISTENER, "%s %s %s", s->here.is, s->none.set, s->none.ct_set);
    nft_add_rule(s, LISTENER, "accept");
    if (p->queue == CAPTURE_QUEUE_NONE || p->only_guard)
        return;
    queue = arena_printf(&s->arena, "%s num %u bypass",
                         p->queue == CAPTURE_QUEUE_NATIVE ? "queue" : "xt-queue", p->outbound_port)
                .p;
    for (size_t i = 0; i < COUNT(families); i++)
        nft_add_rule(s, SYN,
                     "iifname \"lo\" %s tcp dport != 53 %s daddr . tcp dport @services%u "
                     "fib daddr type != local %s",
                     s->here.is, nft_ip_header(families[i]), families[i], queue);
    for (size_t i = 0; i < p->guarded_count; i++) {
        if (p->guarded[i].takes_containers || p->guarded[i].takes_host)
            nft_add_rule(s, SYN, "iifname \"lo\" %s %s %s", s->here.is,
                         nft_to_container(s, &p->guarded[i]), queue);
    }
    if (p->port_count == 0 || p->takes_all)
        return;
    nft_add_virtual_ranges(s, SYN, "return");
    nft_add_rule(s, SYN,
                 "iifname \"lo\" %s tcp dport != 53 tcp dport %s fib daddr type != local %s",
                 s->here.is, nft_entry_ports(s), queue);
}

/* A packet in a VRF passes the hook a second time, from the VRF's device. `fib` does not know its
 * address. Open ports are left alone, because the agent cannot reach every application there. */
static void add_vrfs(struct script *s)
{
    const char *ports = nft_inbound_ports(s, BIT(CAPTURE_GUARDED));

    for (size_t i = 0; i < s->plan->vrf_count && ports; i++)
        nft_add_rule(s, PREROUTING, "iifname \"%s\" %s tcp dport %s tproxy %s:%u accept",
                     s->plan->vrfs[i].name, nft_to_address(s, &s->plan->vrfs[i].at), ports,
                     s->plan->vrfs[i].at.family == 4 ? "ip to 0.0.0.0" : "ip6 to [::]",
                     s->plan->inbound_port);
}

/* What the host sends to itself passes here, too, on lo. A socket that the application already has
 * for a connection goes before the agent's listener. */
void nft_add_prerouting(struct script *s, const char *bridges, const char *ports)
{
    const char *copy = arena_printf(&s->arena, "ct state untracked %s", s->here.is).p;

    /* The connection of a refused SYN (add_refusals) has to follow, or its mark would come back. */
    nft_add_rule(s, PREROUTING, "%s %s " SYN_FLAGS " == syn %s", s->own.is, s->here.ct_is,
                 s->own.ct_set);
    nft_add_rule(s, PREROUTING, "iifname \"lo\" %s return", s->own.is);
    nft_add_answers(s,
                    PREROUTING); /* an application in a container answers from another interface */
    /* A caller's new connection with the addresses and ports of one that the agent has to the
     * application would end that one. The caller's next attempt succeeds. */
    nft_add_rule(s, PREROUTING, "iifname != \"lo\" %s drop", s->caller.ct_is);
    nft_add_rule(s, PREROUTING, "ct mark & %#x == %#x return", s->plan->marks.own,
                 s->plan->marks.own);
    add_refusals(s);
    nft_add_rule(s, DELIVER, "iifname != \"lo\" return");
    nft_add_rule(s, DELIVER, "%s return", s->own.is);
    nft_add_rule(s, DELIVER, "tcp dport 53 return");
    if (bridges) {
        nft_add_rule(s, PREROUTING, "iifname %s ct state != established fib daddr type != local %s",
                     bridges, "jump containers");
        nft_add_rule(s, PREROUTING,
                     "udp dport 53 iifname %s ct state established fib daddr type != local %s",
                     bridges, "jump containers");
        nft_add_queries(s, PREROUTING, arena_printf(&s->arena, "tcp dport 53 %s return", copy).p);
        add_outbound_tproxy(s, copy);
    }
    nft_add_queries(s, PREROUTING,
                    arena_printf(&s->arena, "tcp dport 53 %s return", s->here.ct_is).p);
    add_outbound_tproxy(s, s->here.ct_is);
    nft_add_loopback(s, PREROUTING);
    /* This is a published port of a container, on a connection from before the agent. */
    nft_add_rule(s, PREROUTING, "ct status dnat return");
    if (!ports)
        return;
    /* On lo, rules do not find a socket that is bound to a card, so its SYN was not captured. */
    nft_add_rule(s, PREROUTING, "iifname \"lo\" tcp dport %s " SYN_FLAGS " != syn jump listener",
                 ports);
    if (nft_judges_published_ports(s->plan))
        nft_add_rule(s, PREROUTING,
                     "ct state new tcp dport %s " SYN_FLAGS " == syn iifname != \"lo\" "
                     "fib daddr type local %s accept",
                     ports, s->own.ct_set);
    if (nft_judges_published_ports(s->plan))
        add_inbound_copies(s, ports);
    /* `fib` keeps out what this host merely forwards. */
    nft_add_rule(s, PREROUTING, "tcp dport %s fib daddr type local tproxy to :%u accept", ports,
                 s->plan->inbound_port);
    add_vrfs(s);
}

/* In a rule with a field of TCP, that field must come first. `nft list` leaves out "meta l4proto"
 * there, and could not read the port of its own output. */
const char *nft_translated_to_agent(struct script *s)
{
    return arena_printf(
               &s->arena,
               "meta l4proto tcp ct status dnat ct direction original ct reply proto-src %u",
               s->plan->inbound_port)
        .p;
}

/* The kernel stops translating when the last NAT chain goes with the agent, but keeps the tracked
 * connections. A SYN from the port of one would count as captured, and reach the application. */
void nft_refuse_untranslated(struct script *s, const char *table, const char *verdict)
{
    const char *chain = arena_printf(&s->arena, "%s untranslated", table).p;

    nft_reset_chain(s, chain, "type filter hook input priority -1001");
    nft_add_rule(s, chain, "tcp dport != %u %s %s", s->plan->inbound_port,
                 nft_translated_to_agent(s), verdict);
}

/* See bridges.h. The host's firewall has rules for the port that was called, so the packets of a
 * translated connection have that port while they pass the input hook. Only a SYN is translated:
 * connection tracking also takes an older connection for new when it first sees one. The two chains
 * outlast the last bridge, for the connections that are still open. */
void nft_add_bridges(struct script *s, const char *ports)
{
    const char *bridges = nft_interfaces(s, s->plan->filtered, s->plan->filtered_count);
    const char *translated = nft_translated_to_agent(s);
    uint16_t port = s->plan->inbound_port;

    if (!bridges)
        return;
    add_listener_checks(s, NAT_PREROUTING, arena_printf(&s->arena, "iifname %s ", bridges).p,
                        "nat-listener");
    for (size_t i = 0; i < COUNT(families) && ports; i++) {
        const char *ip = nft_ip_header(families[i]);

        nft_add_rule(s, NAT_LISTENER, "dnat %s to %s daddr", ip, ip);
        nft_add_rule(s, NAT_PREROUTING,
                     "iifname %s fib daddr type local tcp dport %s " SYN_FLAGS
                     " == syn dnat %s to %s daddr : %u",
                     bridges, ports, ip, ip, port);
    }
    if (s->plan->is_limited)
        return;
    nft_reset_chain(s, BEFORE_FIREWALL, "type filter hook input priority -1000");
    nft_reset_chain(s, AFTER_FIREWALL, "type filter hook input priority 2147483646");
    nft_add_rule(s, BEFORE_FIREWALL, "tcp dport %u %s tcp dport set ct original proto-dst", port,
                 translated);
    nft_add_rule(s, AFTER_FIREWALL, "tcp dport != %u %s tcp dport set %u", port, translated, port);
}

/* A container would answer a caller of its own network directly, past the agent, and Docker drops
 * its answer to one of another network. So it sees the address of its bridge instead, as it does
 * without the agent. */
void nft_masquerade_containers(struct script *s)
{
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < s->plan->local_count; i++) {
        const struct cidr *c = &s->plan->local[i];

        nft_add_rule(s, NAT_POSTROUTING, "%s oifname != \"lo\" %s saddr %s/%u masquerade",
                     s->caller.ct_is, nft_ip_header(c->base.family), addr_format_ip(&c->base, text),
                     c->bits);
    }
}

/* Connections are translated to what they already are, so that no later chain sends them elsewhere
 * or hides the caller. */
void nft_add_null_translations(struct script *s, const char *ports)
{
    for (size_t i = 0; i < COUNT(families); i++) {
        const char *ip = nft_ip_header(families[i]);

        if (ports)
            nft_add_rule(s, NAT_PREROUTING, "fib daddr type local tcp dport %s dnat %s to %s daddr",
                         ports, ip, ip);
        nft_add_rule(s, NAT_POSTROUTING, "%s snat %s to %s saddr", s->caller.ct_is, ip, ip);
        /* systemd-resolved ignores queries that do not come from loopback. */
        nft_add_rule(s, NAT_POSTROUTING, "%s oifname \"lo\" snat %s to %s saddr", s->own.ct_is, ip,
                     ip);
    }
}

void nft_add_detours(struct script *s)
{
    uint32_t bit = s->plan->marks.own; /* with or without a caller's address */
    char text[ADDR_TEXT_MAX];

    for (size_t i = 0; i < s->plan->detour_count; i++) {
        const struct capture_detour *d = &s->plan->detours[i];

        nft_add_rule(s, NAT_OUTPUT, "meta mark & %#x == %#x %s tcp dport %u dnat %s to %s", bit,
                     bit, nft_to_address(s, &d->from), d->from.port, nft_ip_header(d->to.family),
                     addr_format_ip(&d->to, text));
    }
}

/* Docker also sends the host's own calls to a published port straight to the container. Only those
 * of the agent, and those by loopback, may take that way past the policies of the guarded `ports`.
 * At the `open` ones, a captured call keeps its destination, by which the agent routes it. */
void nft_add_own_calls(struct script *s, const char *ports, const char *open)
{
    for (size_t i = 0; i < COUNT(families) && open; i++)
        nft_add_rule(s, NAT_OUTPUT, "%s fib daddr type local tcp dport %s dnat %s to %s daddr",
                     s->here.is, open, nft_ip_header(families[i]), nft_ip_header(families[i]));
    if (!ports)
        return;
    nft_add_rule(s, NAT_OUTPUT, "%s return", s->caller.is);
    nft_add_loopback(s, NAT_OUTPUT);
    for (size_t i = 0; i < COUNT(families); i++)
        nft_add_rule(s, NAT_OUTPUT, "fib daddr type local tcp dport %s dnat %s to %s daddr", ports,
                     nft_ip_header(families[i]), nft_ip_header(families[i]));
}
