#include "cmd/agent/ruleset/nft_trace.h"

#include <arpa/inet.h>
#include <endian.h>
#include <errno.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/nfnetlink.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/capture/nft_change.h"
#include "cmd/agent/capture/nft_message.h"
#include "mesh/base/arena.h"
#include "mesh/base/mem.h"
#include "mesh/os/deputy.h"
#include "mesh/os/netlink.h"

#define QUEUE_BYTES  (4 << 20) /* a long chain reports every rule that matches */
#define EVENT_BYTES  8192u
#define ANSWER_BYTES 65536u
#define PACKETS_MAX  256u
#define ATTRIBUTES   32u /* more than any message that is read here has */

/* What a foreign rule, or with handle 0 the policy of a chain, does to a flow. */
struct suspect {
    const char *deed; /* NULL: none is known */
    bool drops;
    uint8_t family;
    uint64_t handle;
    struct str table, chain;
};

struct nft_trace {
    int owner, events;
    struct arena arena;
    struct nft_trace_flow *flows;
    struct suspect *suspects; /* one for each flow */
    size_t flow_count;
    /* Only the first event of a packet in a hook has its ports. */
    struct {
        uint32_t id;
        size_t flow;
    } packets[PACKETS_MAX];
    size_t packet_count;
};

/* ---- attributes ---- */

struct attributes {
    const struct nlattr *of[ATTRIBUTES];
};

static int note_attribute(const struct nlattr *attr, void *arg)
{
    struct attributes *all = arg;

    if (nl_type(attr) < ATTRIBUTES)
        all->of[nl_type(attr)] = attr;
    return NL_MORE;
}

static struct attributes of_message(const struct nlmsghdr *m)
{
    struct attributes all = {0};

    (void)nl_each_attribute(m, sizeof(struct nfgenmsg), note_attribute,
                            &all); /* it cannot refuse */
    return all;
}

static struct attributes of_nest(const struct nlattr *nest)
{
    struct attributes all = {0};

    if (nest)
        (void)nl_each_nested(nest, note_attribute, &all); /* it cannot refuse */
    return all;
}

/* The first four bytes: of a transport header, these are its ports. */
static uint32_t number(const struct nlattr *attr, uint32_t otherwise)
{
    uint32_t value;

    if (!attr || nl_size(attr) < sizeof(value))
        return otherwise;
    memcpy(&value, nl_value(attr), sizeof(value));
    return ntohl(value);
}

static struct str name(const struct nlattr *attr)
{
    return attr ? str_from(nl_text(attr)) : STR("");
}

/* ---- what a rule does ---- */

static const char untracks[] = "exempts the packets from connection tracking";
static const char marks[] = "changes the marks or the tracking of the packets";
static const char translates[] = "translates the addresses of the packets";
static const char diverts[] = "diverts the packets";

/* Expressions of nftables, and in capitals the targets of iptables. */
static const struct {
    const char *name, *deed;
    uint16_t needs; /* the attribute that makes it a statement, or 0 */
} deeds[] = {
    {"notrack", untracks, 0},    {"NOTRACK", untracks, 0},        {"CT", marks, 0},
    {"ct", marks, NFTA_CT_SREG}, {"meta", marks, NFTA_META_SREG}, {"MARK", marks, 0},
    {"CONNMARK", marks, 0},      {"nat", translates, 0},          {"redir", translates, 0},
    {"masq", translates, 0},     {"DNAT", translates, 0},         {"SNAT", translates, 0},
    {"REDIRECT", translates, 0}, {"MASQUERADE", translates, 0},   {"tproxy", diverts, 0},
    {"TPROXY", diverts, 0},      {"queue", diverts, 0},           {"NFQUEUE", diverts, 0},
};

static int note_deed(const struct nlattr *element, void *arg)
{
    struct attributes expression = of_nest(element);
    struct attributes fields = of_nest(expression.of[NFTA_EXPR_DATA]);
    struct str kind = name(expression.of[NFTA_EXPR_NAME]);

    if (str_eq(kind, STR("target")))
        kind = name(fields.of[NFTA_TARGET_NAME]);
    for (size_t i = 0; i < COUNT(deeds); i++) {
        if (str_eq(kind, str_from(deeds[i].name)) && (!deeds[i].needs || fields.of[deeds[i].needs]))
            *(const char **)arg = deeds[i].deed;
    }
    return NL_MORE;
}

/* NULL: the rule leaves packets as they are. */
static const char *read_deed(const struct nft_trace *t, const struct suspect *s)
{
    uint64_t handle = htobe64(s->handle);
    struct nft_message request;
    const char *deed = NULL;
    struct buf answer;

    nft_message_init(&request, NFT_MSG_GETRULE, 0, s->family, 0);
    nft_put_name(&request, NFTA_RULE_TABLE, s->table);
    nft_put_name(&request, NFTA_RULE_CHAIN, s->chain);
    nft_put(&request, NFTA_RULE_HANDLE, &handle, sizeof(handle));
    buf_init(&answer, ANSWER_BYTES);
    if (nft_query(t->owner, &request, &answer) == 0) {
        const struct nlmsghdr *m = nft_next_message((struct str[]){buf_str(&answer)});
        const struct nlattr *list = m ? of_message(m).of[NFTA_RULE_EXPRESSIONS] : NULL;

        if (list)
            (void)nl_each_nested(list, note_deed, &deed); /* it cannot refuse */
    }
    buf_done(&answer);
    return deed;
}

/* ---- events ---- */

static size_t flow_of_header(const struct nft_trace *t, const struct nlattr *header)
{
    uint32_t ports = number(header, 0);
    size_t i = 0;

    while (i < t->flow_count &&
           ports != ((uint32_t)t->flows[i].source << 16 | t->flows[i].destination) &&
           ports != ((uint32_t)t->flows[i].destination << 16 | t->flows[i].source))
        i++;
    return i;
}

/* Returns flow_count for a packet that somebody else traces. A translated packet keeps its id. */
static size_t find_flow(struct nft_trace *t, const struct attributes *event)
{
    uint32_t id = number(event->of[NFTA_TRACE_ID], 0);
    size_t flow = flow_of_header(t, event->of[NFTA_TRACE_TRANSPORT_HEADER]), i = 0;

    while (i < t->packet_count && t->packets[i].id != id)
        i++;
    if (flow == t->flow_count)
        return i < t->packet_count ? t->packets[i].flow : flow;
    if (i < PACKETS_MAX) {
        t->packets[i].id = id;
        t->packets[i].flow = flow;
        t->packet_count = MAX(t->packet_count, i + 1);
    }
    return flow;
}

static bool is_ours(const struct suspect *s)
{
    return str_eq(s->table, STR(NFT_CAPTURE_NAME)) || str_eq(s->table, STR(NFT_GUARD_NAME)) ||
           str_eq(s->table, STR(NFT_TRACE_NAME)) || str_starts(s->chain, STR("WEFT_"));
}

static void take_event(struct nft_trace *t, const struct nlmsghdr *m)
{
    struct attributes event = of_message(m);
    const struct nlattr *handle = event.of[NFTA_TRACE_RULE_HANDLE];
    uint32_t verdict = number(of_nest(event.of[NFTA_TRACE_VERDICT]).of[NFTA_VERDICT_CODE],
                              number(event.of[NFTA_TRACE_POLICY], NF_ACCEPT));
    size_t flow = find_flow(t, &event);
    struct suspect s = {
        .drops = verdict == NF_DROP,
        .family = ((const struct nfgenmsg *)nl_body(m))->nfgen_family,
        .table = name(event.of[NFTA_TRACE_TABLE]),
        .chain = name(event.of[NFTA_TRACE_CHAIN]),
    };

    if (flow == t->flow_count || t->suspects[flow].drops || is_ours(&s))
        return;
    if (handle)
        s.handle = be64toh(nl_u64(handle));
    s.deed = s.drops ? "drops the packets" : s.handle ? read_deed(t, &s) : NULL;
    if (!s.deed || (s.deed == translates && t->flows[flow].may_be_translated))
        return;
    s.table = arena_str(&t->arena, s.table);
    s.chain = arena_str(&t->arena, s.chain);
    t->suspects[flow] = s;
}

static void take_events(struct nft_trace *t)
{
    _Alignas(struct nlmsghdr) char room[EVENT_BYTES];
    ssize_t n;

    while ((n = recv(t->events, room, sizeof(room), MSG_DONTWAIT)) > 0 ||
           (n < 0 && errno == ENOBUFS)) {
        struct str rest = {room, n > 0 ? (size_t)n : 0};
        const struct nlmsghdr *m;

        while ((m = nft_next_message(&rest))) {
            if (m->nlmsg_type == (NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_TRACE) &&
                nl_body_size(m) >= sizeof(struct nfgenmsg))
                take_event(t, m);
        }
    }
}

/* ---- interface ---- */

static bool add_table(struct nft_trace *t)
{
    struct nft_port_pair *pairs = ARENA_ARRAY(&t->arena, 2 * t->flow_count, struct nft_port_pair);
    const struct nft_change c = {
        .kind = NFT_CHANGE_TRACE, .traced = pairs, .traced_count = 2 * t->flow_count};
    struct err ignored; /* the problem goes without the name of a rule */

    for (size_t i = 0; i < t->flow_count; i++) {
        pairs[2 * i] = (struct nft_port_pair){t->flows[i].destination, t->flows[i].source};
        pairs[2 * i + 1] = (struct nft_port_pair){t->flows[i].source, t->flows[i].destination};
    }
    return nft_change_run(t->owner, &c, &ignored) == 0;
}

struct nft_trace *nft_trace_open(const struct nft_trace_flow *flows, size_t count)
{
    struct nft_trace *t = MEM_NEW(struct nft_trace);
    struct err ignored;

    arena_init(&t->arena);
    t->flows =
        memcpy(ARENA_ARRAY(&t->arena, count, struct nft_trace_flow), flows, count * sizeof(*flows));
    t->suspects = ARENA_ARRAY(&t->arena, count, struct suspect);
    t->flow_count = count;
    t->owner = nft_socket_open(&ignored);
    t->events = nft_socket_subscribe(NFNLGRP_NFTRACE);
    if (t->owner < 0 || t->events < 0 || !add_table(t)) {
        nft_trace_close(t);
        return NULL;
    }
    /* With the default size, events of a long chain may be lost. */
    (void)deputy_force_buffer(t->events, QUEUE_BYTES);
    return t;
}

bool nft_trace_blame(struct nft_trace *t, size_t flow, struct nft_trace_place *place,
                     struct buf *out)
{
    const struct suspect *s = &t->suspects[flow];
    const char *family;

    take_events(t);
    if (!s->deed)
        return false;
    *place = (struct nft_trace_place){s->table, s->chain};
    family = s->family == NFPROTO_IPV4     ? "ip"
             : s->family == NFPROTO_IPV6   ? "ip6"
             : s->family == NFPROTO_BRIDGE ? "bridge"
                                           : "inet";
    if (s->handle)
        buf_printf(out, "the rule with handle %llu", (unsigned long long)s->handle);
    else
        buf_adds(out, "the policy");
    buf_printf(out, " of chain %.*s in table %s %.*s %s (nft -a list chain %s %.*s %.*s)",
               STR_ARG(s->chain), family, STR_ARG(s->table), s->deed, family, STR_ARG(s->table),
               STR_ARG(s->chain));
    return true;
}

void nft_trace_close(struct nft_trace *t)
{
    if (!t)
        return;
    if (t->owner >= 0)
        (void)close(t->owner); /* this removes the table */
    if (t->events >= 0)
        (void)close(t->events); /* only read from */
    arena_done(&t->arena);
    mem_free(t);
}
