#include "cmd/agent/firewall/firewall_inbound.h"

#include <ifaddrs.h>
#include <net/if.h>
#include <string.h>

#include <linux/netfilter.h>

#include "cmd/agent/capture/bridges.h"
#include "cmd/agent/firewall/firewall_packet.h"
#include "cmd/agent/host/host_addresses.h"
#include "cmd/agent/ruleset/legacy_dump.h"
#include "cmd/agent/state/state.h"
#include "mesh/os/local_address.h"
#include "mesh/snapshot/member_table.h"

#define NEIGHBOUR_ATTEMPTS 8u
#define ADMITS_ALL         ", which admits every address"
#define ADMITS_BLOCKED     ADMITS_ALL ", even blocked ones"

/* ---- callers ---- */

size_t firewall_sample_members(const struct agent_state *a, struct addr out[FIREWALL_MEMBERS_MAX])
{
    const struct member_table *t = a->catalog.members;
    const uint8_t family = model_local_address(&a->self)->family;
    size_t first, rows, picks, count = 0;

    if (member_table_count(t) == 0)
        return 0;
    first = member_table_seek(t, &(struct addr){.family = family});
    rows = member_table_seek(t, &(struct addr){.family = (uint8_t)(family + 1)}) - first;
    picks = MIN(rows, (size_t)FIREWALL_MEMBERS_MAX);
    for (size_t i = 0; i < picks; i++) {
        struct addr at = member_table_at(t, first + i * rows / picks).at;

        at.port = 0;
        if (!addr_same_ip(&at, &a->self.address) && (count == 0 || !addr_eq(&at, &out[count - 1])))
            out[count++] = at;
    }
    return count;
}

static void add_caller(struct firewall_callers *c, const struct addr *from)
{
    struct rule_packet *p;

    if (c->count == COUNT(c->packets) || from->family != c->host.family ||
        !addr_is_reachable(from) || local_address_exists(from))
        return;
    p = &c->packets[c->count++];
    *p = firewall_packet_arriving(from, &c->host);
    p->in.is_unknown |= p->in.index == 0; /* no route leads back */
}

/* Returns an address near `at` that this host does not have. */
static struct addr neighbour_of(struct addr at)
{
    uint8_t *last = &at.ip[at.family == 4 ? 3 : 15];
    const bool is_first = *last <= 1;

    for (unsigned i = 0; i < NEIGHBOUR_ATTEMPTS && local_address_exists(&at); i++)
        *last = (uint8_t)(is_first ? *last + 1 : *last - 1);
    return at;
}

/* Returns the address of this host at which calls to `host` arrive. */
static struct addr find_own_address(const struct addr *host)
{
    static const struct addr outside = {.family = 4, .ip = {192, 0, 2, 1}};
    struct host_addresses all = {0};
    struct addr own;

    if (host->family && local_address_exists(host))
        return *host;
    if (local_address_towards(host->family ? host : &outside, &own))
        return own;
    host_addresses_refresh(&all, NULL, 0);
    return all.list[0].at;
}

void firewall_callers_init(struct firewall_callers *c, const struct addr *host,
                           const struct addr *members, size_t member_count,
                           const struct agent_member *membership)
{
    struct addr at;

    *c = (struct firewall_callers){.host = find_own_address(host)};
    for (size_t i = 0; i < member_count; i++)
        add_caller(c, &members[i]);
    c->are_members = c->count > 0;
    for (size_t i = 0; !c->are_members && i < membership->server_count; i++) {
        if (addr_parse(str_from(membership->servers[i]), &at))
            add_caller(c, &at);
    }
    c->is_alone = c->count == 0 && membership->server_count == 1 &&
                  addr_parse(str_from(membership->servers[0]), &at) && local_address_exists(&at);
    if (c->count == 0 && c->host.family) {
        at = neighbour_of(c->host);
        add_caller(c, &at);
    }
}

/* Adds a caller beside the address of the bridge, if that has one. */
static void add_bridge_neighbour(struct firewall_callers *c, const struct ifaddrs *all,
                                 const char *bridge)
{
    struct addr at;

    for (const struct ifaddrs *i = all; i && c->count < COUNT(c->packets); i = i->ifa_next) {
        struct rule_packet *p = &c->packets[c->count];

        if (strcmp(i->ifa_name, bridge) != 0 || !i->ifa_addr ||
            !addr_from_sockaddr(i->ifa_addr, &at) || at.family != c->host.family ||
            !addr_is_reachable(&at))
            continue;
        at = neighbour_of(at);
        *p = firewall_packet_arriving(&at, &c->host);
        p->in = (struct rule_interface){.index = if_nametoindex(bridge)};
        str_fit(p->in.name, sizeof(p->in.name), str_from(bridge));
        c->count++;
        return;
    }
}

void firewall_callers_on_bridges(const struct firewall_callers *all, const struct bridges *bridges,
                                 struct firewall_callers *out)
{
    struct ifaddrs *addresses;

    *out = (struct firewall_callers){.host = all->host};
    if (bridges->count == 0 || getifaddrs(&addresses) < 0)
        return;
    for (size_t i = 0; i < bridges->count; i++) {
        const size_t before = out->count;

        for (size_t k = 0; k < all->count && out->count < COUNT(out->packets); k++) {
            if (strcmp(all->packets[k].in.name, bridges->names[i]) == 0)
                out->packets[out->count++] = all->packets[k];
        }
        if (out->count == before)
            add_bridge_neighbour(out, addresses, bridges->names[i]);
    }
    freeifaddrs(addresses);
}

/* ---- verdicts ---- */

static const enum ruleset_path paths[] = {RULESET_PREROUTING, RULESET_INPUT, RULESET_FORWARD};

/* Makes the packet that a path sees of the call. False: the call does not take that path. */
static bool make_packet(const struct rule_packet *caller, const struct firewall_call *call,
                        enum ruleset_path path, struct rule_packet *p)
{
    *p = *caller;
    p->to.port = call->port;
    if (path == RULESET_FORWARD && !call->container.family)
        return false;
    if (path == RULESET_FORWARD) {
        *p = firewall_packet_to_port(
            &caller->from, &caller->to,
            &(struct gate_port){call->port, call->port, false, call->container});
        p->in = caller->in;
    } else if (path == RULESET_INPUT && call->is_copied) {
        *p = firewall_packet_copied(&caller->from, &p->to);
    } else if (path == RULESET_INPUT && call->translated_port) {
        p->called = p->to;
        p->to.port = call->translated_port;
        p->is_translated = true;
    }
    return true;
}

/* Returns the verdict on one caller. *decisive is the path that refuses it, or else the first that
 * is undecided. */
static enum ruleset_verdict follow_call(const struct ruleset *r, const struct rule_packet *caller,
                                        const struct firewall_call *call,
                                        enum ruleset_path *decisive)
{
    enum ruleset_verdict verdict = RULESET_ADMITS;

    for (size_t i = 0; i < COUNT(paths) && verdict != RULESET_REFUSES; i++) {
        enum ruleset_verdict here;
        struct rule_packet p;

        if (!make_packet(caller, call, paths[i], &p))
            continue;
        here = ruleset_judge(r, paths[i], &p, NULL, NULL);
        if (here != RULESET_ADMITS && here != verdict) {
            verdict = here;
            *decisive = paths[i];
        }
    }
    return verdict;
}

enum ruleset_verdict firewall_judge_caller(const struct ruleset *r,
                                           const struct rule_packet *caller,
                                           const struct firewall_call *call)
{
    enum ruleset_path ignored;

    return follow_call(r, caller, call, &ignored);
}

/* Fills in the caller and the cause of a verdict that is known. */
static void explain(const struct ruleset *r, const struct rule_packet *caller,
                    const struct firewall_call *call, struct firewall_answer *a)
{
    struct rule_packet p;
    struct buf cause;

    buf_init(&cause, sizeof(a->cause) - 1);
    (void)make_packet(caller, call, a->path, &p); /* the verdict is from that path */
    if (a->verdict == RULESET_REFUSES)
        a->refusal = ruleset_explain_refusal(r, a->path, &p, &cause);
    else
        (void)ruleset_judge(r, a->path, &p, NULL, &cause);
    str_fit(a->cause, sizeof(a->cause), buf_str(&cause));
    addr_format_ip(&caller->from, a->caller);
    buf_done(&cause);
}

static bool refuses_any_address(const struct ruleset *r, struct rule_packet caller,
                                const struct firewall_call *call)
{
    caller.from = (struct addr){0};
    return firewall_judge_caller(r, &caller, call) == RULESET_REFUSES;
}

struct firewall_answer firewall_judge_inbound(const struct ruleset *r,
                                              const struct firewall_callers *c,
                                              const struct firewall_call *call)
{
    struct firewall_answer a = {.verdict = RULESET_ADMITS};
    const struct rule_packet *first = NULL;
    size_t refused = 0;

    if (c->count == 0)
        return (struct firewall_answer){.verdict = RULESET_UNDECIDED,
                                        .cause = "no address of this host or a caller is known"};
    for (const struct rule_packet *p = c->packets; p < c->packets + c->count; p++) {
        enum ruleset_path path = RULESET_INPUT;
        enum ruleset_verdict verdict = follow_call(r, p, call, &path);

        refused += verdict == RULESET_REFUSES;
        a.admits_some |= verdict == RULESET_ADMITS;
        if (verdict == RULESET_ADMITS || verdict == a.verdict || a.verdict == RULESET_REFUSES)
            continue;
        a.verdict = verdict;
        a.path = path;
        first = p;
    }
    if (!first)
        return a;
    explain(r, first, call, &a);
    a.refuses_members = refused == c->count && c->are_members;
    /* Podman forwards whatever comes from its networks, which is no list of admitted callers. */
    a.is_closed = refused == c->count && ((a.path == RULESET_FORWARD && a.refusal.is_policy) ||
                                          refuses_any_address(r, *first, call));
    return a;
}

/* ---- advice ---- */

static void add_ports(uint16_t first, uint16_t last, char separator, struct buf *out)
{
    buf_printf(out, "%u", first);
    if (last != first)
        buf_printf(out, "%c%u", separator, last);
}

/* The tables and base chains of iptables have fixed names. */
static bool is_of_iptables(const struct ruleset_refusal *by)
{
    return str_starts(by->table, STR(LEGACY_PREFIX)) ||
           (by->family != NFPROTO_INET &&
            str_has_word(STR("filter raw mangle security"), by->table) &&
            str_has_word(STR("INPUT PREROUTING"), by->base_chain));
}

static void advise_iptables(const struct ruleset_refusal *by, uint16_t first, uint16_t last,
                            struct buf *out)
{
    const bool is_legacy = str_starts(by->table, STR(LEGACY_PREFIX));
    const struct str table = str_sub(by->table, is_legacy ? strlen(LEGACY_PREFIX) : 0, by->table.n);

    buf_printf(out, "%stables%s ", nft_family_name(by->family), is_legacy ? "-legacy" : "");
    if (!str_eq(table, STR("filter")))
        buf_printf(out, "-t %.*s ", STR_ARG(table));
    buf_printf(out, "-I %.*s -p tcp --dport ", STR_ARG(by->base_chain));
    add_ports(first, last, ':', out);
    buf_adds(out, " -j ACCEPT" ADMITS_BLOCKED "; repeat it at each boot");
}

void firewall_advise(const struct firewall_answer *a, uint16_t first, uint16_t last,
                     struct buf *out)
{
    const struct ruleset_refusal *by = &a->refusal;
    const bool is_firewalld = str_eq(by->table, STR("firewalld"));
    const bool is_ufw = by->has_ufw && (by->is_policy || str_starts(by->chain, STR("ufw")));

    assert(a->verdict == RULESET_REFUSES);
    if (!a->is_closed) {
        buf_printf(out, "if %s is to call it, admit that address alone", a->caller);
    } else if (a->path == RULESET_FORWARD) {
        buf_adds(out,
                 "change that chain, so that it forwards the calls of members to the container");
    } else if (is_firewalld && (a->path != RULESET_INPUT || str_ends(by->chain, STR("_deny")) ||
                                str_ends(by->chain, STR("_pre")))) {
        buf_adds(out, "remove that rule from firewalld, which may admit every address; "
                      "firewall-cmd --list-all-zones shows it");
    } else if (is_firewalld) {
        buf_adds(out, "firewall-cmd --add-port=");
        add_ports(first, last, '-', out);
        buf_adds(out,
                 "/tcp" ADMITS_ALL
                 "; run it with and without --permanent, and with --zone unless callers are in "
                 "the default zone");
    } else if (is_ufw && str_ends(by->chain, STR("-user-input"))) {
        buf_adds(out, "remove that rule by ufw delete, which may admit every address; ufw status "
                      "numbered shows it");
    } else if (is_ufw) {
        buf_adds(out, "ufw allow ");
        add_ports(first, last, ':', out);
        buf_adds(out, "/tcp" ADMITS_ALL);
    } else if (is_of_iptables(by)) {
        advise_iptables(by, first, last, out);
    } else {
        buf_printf(out, "nft insert rule %s %.*s %.*s tcp dport ", nft_family_name(by->family),
                   STR_ARG(by->table), STR_ARG(by->base_chain));
        add_ports(first, last, '-', out);
        buf_adds(out, " accept" ADMITS_BLOCKED "; add it to /etc/nftables.conf, too");
    }
}
