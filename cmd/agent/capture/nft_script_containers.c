/* The rules that capture the calls of containers and those to published ports. */
#include "cmd/agent/capture/nft_script_parts.h"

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
        arena_printf(&s->arena, "%s " NFT_CAPTURE_NAME " %s", nft_ip_header(family), name).p;

    nft_reset_chain(s, chain, hook);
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
            nft_reset_chain(s, FRAMES, "type filter hook prerouting priority -150");
        has_chain = true;
        nft_add_rule(s, FRAMES,
                     "%s meta pkttype != host meta pkttype set host "
                     "ether daddr set %02x:%02x:%02x:%02x:%02x:%02x",
                     nft_to_container(s, c), a[0], a[1], a[2], a[3], a[4], a[5]);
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
            nft_add_rule(s, chain, "iifname \"%s\" %s %s", c->bridge, nft_to_container(s, c),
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
        const char *to = nft_to_container(s, c);

        if (c->at.family != family || !takes_neighbours(s, c, true))
            continue;
        nft_add_rule(s, chain, "iifname \"%s\" %s %s %s", c->bridge, to, s->own.set,
                     copy_to_lo(family));
        nft_add_rule(s, again, "iifname \"lo\" %s ct state untracked %s %s %s", to, s->own.is,
                     s->here.set, copy_to_lo(family));
    }
}

/* The two chains around the priority raw, for one family. */
struct hiding {
    uint8_t family;
    const char *hide, *show;
    uint16_t count; /* of the unused addresses that have been given out */
};

/* `real` is the destination of the packets on lo that `match` finds. */
static void hide_destination(struct script *s, struct hiding *h, const char *match,
                             const char *real)
{
    const uint8_t high = (uint8_t)(h->count >> 8), low = (uint8_t)h->count;
    const struct addr in4 = {.family = 4, .ip = {0, 255, high, low}};
    const struct addr in6 = {.family = 6, .ip = {1, [13] = 255, high, low}};
    const char *ip = nft_ip_header(h->family);
    char unused[ADDR_TEXT_MAX];

    h->count++;
    addr_format_ip(h->family == 4 ? &in4 : &in6, unused);
    nft_add_rule(s, h->hide, "iifname \"lo\" %s %s daddr set %s", match, ip, unused);
    nft_add_rule(s, h->show, "iifname \"lo\" %s daddr %s %s daddr set %s", ip, unused, ip, real);
}

static void hide_container(struct script *s, struct hiding *h, const struct addr *at)
{
    const struct capture_container c = {.at = *at};
    char real[ADDR_TEXT_MAX];

    if (at->family == h->family)
        hide_destination(s, h, nft_to_container(s, &c), addr_format_ip(at, real));
}

/* From release 28 on, Docker drops a packet to a container at the priority raw, unless it comes
 * from the container's bridge. So these packets on lo have an unused address while they pass there:
 * what an application answers to a container's address, and the captured calls to a container.
 * Those stay with the agent when the container is no longer guarded, but only watched. */
static void hide_from_raw_rules(struct script *s, uint8_t family)
{
    const struct capture_plan *p = s->plan;
    const char *caller = family == 4 ? "ct original ip saddr" : "ct original ip6 saddr";
    struct hiding h = {.family = family};

    h.hide = container_chain(s, family, "hide", "type filter hook prerouting priority -301");
    h.show = container_chain(s, family, "show", "type filter hook prerouting priority -299");
    for (size_t i = 0; i < p->local_count; i++) {
        if (p->local[i].base.family == family)
            hide_destination(s, &h,
                             arena_printf(&s->arena, "%s %s ct direction reply",
                                          nft_to_range(s, &p->local[i]), s->caller.ct_is)
                                 .p,
                             caller);
    }
    for (size_t i = 0; i < p->guarded_count; i++) {
        if (p->guarded[i].takes_containers || p->guarded[i].takes_host)
            hide_container(s, &h, &p->guarded[i].at);
    }
    for (size_t i = 0; i < p->watched_count; i++)
        hide_container(s, &h, &p->watched[i]);
}

/* `side` and `end` are "iifname" and "saddr", or "oifname" and "daddr". */
static void add_starting(struct script *s, uint8_t family, const char *chain, const char *side,
                         const char *end)
{
    const char *bridges = nft_interfaces(s, s->plan->starting, s->plan->starting_count);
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
        nft_add_rule(s, chain, "%s %s tcp flags & (syn|ack) == syn %s %s != %s drop", side, bridges,
                     nft_ip_header(family), end, nft_finish_list(s, &known));
    else
        nft_add_rule(s, chain, "%s %s tcp flags & (syn|ack) == syn drop", side, bridges);
}

/* The rules of a firewall are about real addresses and cards, so it is shown a neighbour of this
 * host in place of a virtual address. NAT would not do: firewalld accepts what is translated. */
static void add_first_packets(struct script *s, uint8_t family, const char *chain)
{
    const struct cidr *range = family == 4 ? &s->plan->range4 : &s->plan->range6;
    const struct addr *neighbour = &s->plan->neighbours[family == 6];
    char text[ADDR_TEXT_MAX];

    nft_add_rule(s, chain, "tcp flags & (syn|ack) != syn %s", copy_to_lo(family));
    nft_add_rule(s, chain, DROP_INVALID);
    add_starting(s, family, chain, "iifname", "saddr");
    copy_unfiltered(s, family, chain);
    nft_add_rule(s, chain, "%s %s", s->own.set, s->own.ct_set);
    if (!range->base.family)
        return;
    if (neighbour->family)
        nft_add_rule(s, chain, "ct state new %s %s daddr set %s", nft_to_range(s, range),
                     nft_ip_header(family), addr_format_ip(neighbour, text));
    else if (family == 6 && s->plan->neighbours[0].family) /* the guard refuses it: use IPv4 */
        nft_add_rule(s, chain, "%s %s %s", nft_to_range(s, range), s->none.set, s->none.ct_set);
}

/* The end of the forward hook, and of the input hook. */
static void add_admitted(struct script *s, uint8_t family, const char *bridges)
{
    const char *copy = container_chain(s, family, "copy", NULL), *chain;

    copy_filtered(s, family, copy);
    nft_add_rule(s, copy, "udp dport != 53 return");
    nft_add_rule(s, copy, "%s daddr set ct original %s daddr", nft_ip_header(family),
                 nft_ip_header(family));
    nft_add_rule(s, copy, "tcp dport set ct original proto-dst");
    nft_add_rule(s, copy, "%s", s->none.set);
    if (bridges)
        nft_add_rule(s, copy, "iifname %s fib daddr type != local %s", bridges, s->here.set);
    nft_add_rule(s, copy, "%s", copy_to_lo(family));
    chain = container_chain(s, family, "forward", "type filter hook forward priority 2147483646");
    nft_add_rule(s, chain, "ct state new %s jump copy", s->own.ct_is);
    if (bridges)
        nft_add_rule(s, chain, "ct state untracked %s iifname %s jump copy", s->own.is, bridges);
    add_starting(s, family, chain, "oifname", "daddr");
    chain = container_chain(s, family, "input", "type filter hook input priority 2147483646");
    nft_add_rule(s, chain, "ct state new %s iifname != \"lo\" jump copy", s->own.ct_is);
}

/* A SYN to a registered port has passed the NAT rules of others. If none has published the port,
 * it is captured now. From a bridge with br_netfilter, it is copied after the input hook instead:
 * the NAT of nft_add_bridges would make firewalld accept it. */
static void add_unpublished(struct script *s, uint8_t family)
{
    const char *chain =
        container_chain(s, family, "inbound", "type filter hook prerouting priority -99");
    const char *filtered = nft_interfaces(s, s->plan->filtered, s->plan->filtered_count);
    uint16_t port = s->plan->inbound_port;

    nft_add_rule(s, chain, "ct state != new return");
    nft_add_rule(s, chain, "ct mark & %#x != %#x return", s->plan->marks.mask, s->plan->marks.own);
    nft_add_rule(s, chain, "iifname \"lo\" return");
    /* Within its network a packet is bridged, and br_netfilter would keep a later copy from the
     * prerouting hook. */
    for (size_t i = 0; i < s->plan->local_count; i++) {
        if (s->plan->local[i].base.family == family)
            nft_add_rule(s, chain, "ct status dnat %s jump copy",
                         nft_within_network(s, &s->plan->local[i]));
    }
    nft_add_rule(s, chain, "ct status dnat return");
    if (filtered)
        nft_add_rule(s, chain, "iifname %s return", filtered);
    nft_add_rule(s, chain, "meta l4proto tcp fib daddr type local %s %s tproxy to :%u", s->none.set,
                 s->none.ct_set, port);
}

bool nft_judges_published_ports(const struct capture_plan *p)
{
    return p->has_containers && !p->only_guard;
}

/* A query may come from a port that asked the real nameserver while no agent ran. The firewall has
 * admitted that connection, which stays as it was for the next such time. */
static void add_known_queries(struct script *s, uint8_t family, const char *chain,
                              const char *bridges)
{
    nft_add_rule(s, chain, "%s udp dport 53 ct state established iifname %s %s %s", s->here.is,
                 bridges, s->none.ct_set, copy_to_lo(family));
}

static void add_container_tables(struct script *s, const char *bridges)
{
    for (size_t i = 0; i < COUNT(families); i++) {
        const char *ip = nft_ip_header(families[i]), *chain;

        buf_printf(s->out, "add table %s " NFT_CAPTURE_NAME " { flags owner; }\n", ip);
        if (!bridges && !nft_judges_published_ports(s->plan)) {
            buf_printf(s->out, "delete table %s " NFT_CAPTURE_NAME "\n", ip);
            /* Containers still call registered ports, also while the agent stops. */
            if (s->plan->local_count > 0 && !s->plan->is_limited) {
                buf_printf(s->out, "add table %s " NFT_CAPTURE_NAME " { flags owner; }\n", ip);
                hide_from_raw_rules(s, families[i]);
            }
            continue;
        }
        add_first_packets(s, families[i], container_chain(s, families[i], "captured", NULL));
        chain = container_chain(s, families[i], "containers",
                                "type filter hook prerouting priority -149");
        if (bridges) {
            nft_add_rule(s, chain, "%s ct state != established iifname %s jump captured",
                         s->here.is, bridges);
            add_known_queries(s, families[i], chain, bridges);
        }
        add_admitted(s, families[i], bridges);
        hide_from_raw_rules(s, families[i]);
        add_unpublished(s, families[i]);
    }
}

/* A SYN to a registered port is left to the NAT rules of others, and its copy is kept from them
 * and from outbound capture. */
void nft_add_published(struct script *s, const char *ports)
{
    const char *copy;

    if (!ports || !nft_judges_published_ports(s->plan))
        return;
    copy = arena_printf(&s->arena,
                        "oifname \"lo\" " SYN_FLAGS " == syn %s tcp dport %s "
                        "fib saddr type != local fib daddr type local",
                        s->none.is, ports)
               .p;
    nft_add_rule(s, OUTPUT, "%s return", copy);
    for (size_t i = 0; i < COUNT(families); i++) {
        const char *ip = nft_ip_header(families[i]);

        nft_add_rule(s, NAT_OUTPUT, "%s dnat %s to %s daddr", copy, ip, ip);
        nft_add_rule(s, NAT_POSTROUTING, "%s snat %s to %s saddr", copy, ip, ip);
    }
}

/* A copy has no connection from which its mark could be restored, once another rule replaces it.
 * No other packet on lo has two addresses that are not of this host. */
void nft_add_copy_marks(struct script *s, const char *chain, const char *side)
{
    if (s->plan->bridge_count > 0 && !s->plan->only_guard)
        nft_add_rule(
            s, chain,
            "%s \"lo\" %s ct state untracked fib saddr type != local fib daddr type != local %s",
            side, s->none.is, s->here.set);
}

void nft_add_containers(struct script *s, const char *bridges)
{
    const char *capture = nft_capture_packet(s);

    add_container_tables(s, bridges);
    add_frames(s);
    if (!bridges)
        return;
    nft_add_rule(s, TRACKING, "oifname %s %s fib saddr type != local notrack", bridges, s->none.is);
    nft_add_queries(s, CONTAINERS,
                    arena_printf(&s->arena, DNS_QUERY " th dport @alive %s", capture).p);
    nft_add_rule(s, CONTAINERS, "meta l4proto != tcp return");
    nft_add_rule(s, CONTAINERS, "tcp dport %u return", CAPTURE_SSH_PORT);
    nft_skip_bypasses(s, CONTAINERS);
    nft_add_virtual_ranges(s, CONTAINERS, capture);
    /* A connection stays with the agent when its destination is no longer captured. */
    nft_add_rule(s, CONTAINERS, SYN_FLAGS " != syn socket transparent 1 %s", capture);
    for (size_t i = 0; i < s->plan->guarded_count; i++) {
        if (takes_containers(s, &s->plan->guarded[i]))
            nft_add_rule(s, CONTAINERS, "%s " SYN_FLAGS " == syn %s",
                         nft_to_container(s, &s->plan->guarded[i]), capture);
    }
    /* Without a connection, a FIN or a reset counts as invalid instead of new. */
    nft_add_rule(s, CONTAINERS, "ct state untracked return");
    nft_add_rule(s, CONTAINERS, "ct state != new tcp flags & (fin|rst) == 0 return");
    nft_add_link_local(s, CONTAINERS);
    for (size_t i = 0; i < s->plan->local_count; i++)
        nft_add_rule(s, CONTAINERS, "%s return", nft_within_network(s, &s->plan->local[i]));
    nft_add_destinations(s, CONTAINERS, false, capture);
}
