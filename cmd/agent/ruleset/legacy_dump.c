#include "cmd/agent/ruleset/legacy_dump.h"

#include <endian.h>
#include <net/if.h>
#include <netinet/in.h>
#include <string.h>

#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter_ipv4/ip_tables.h>
#include <linux/netfilter_ipv6/ip6_tables.h>

#include "cmd/agent/capture/nft_message.h"

#define NAT_TABLE  LEGACY_PREFIX "nat"
#define HEAD_BYTES XT_ALIGN(sizeof(struct xt_error_target)) /* it ends where its chain begins */

/* What the entries of both families have. The inversions are IPT_INV_*. */
struct entry {
    struct str source, source_mask, destination, destination_mask, in, out;
    uint8_t protocol, inversions;
    bool is_goto, is_for_fragments;
    struct str matches, target;
    size_t bytes;
};

struct extension {
    struct str name, options;
    uint8_t revision;
};

/* ---- entries ---- */

#define FIELD(bytes, type, member)                                                                 \
    str_sub(bytes, offsetof(type, member), sizeof(((type *)NULL)->member))

static struct str until_nul(struct str text)
{
    struct str before;

    return str_cut(&text, '\0', &before) ? before : text;
}

/* An exact name includes its NUL, and one like "eth+" does not. */
static struct str masked_name(struct str name, struct str mask)
{
    return str_sub(name, 0, until_nul(mask).n);
}

static bool divide_entry(struct str bytes, size_t header, size_t target, size_t next,
                         struct entry *e)
{
    if (target < header || next < target + sizeof(struct xt_entry_target) || next > bytes.n)
        return false;
    e->matches = str_sub(bytes, header, target - header);
    e->target = str_sub(bytes, target, next - target);
    e->bytes = next;
    return true;
}

#define ADDRESSES(bytes, type)                                                                     \
    .source = FIELD(bytes, type, src), .source_mask = FIELD(bytes, type, smsk),                    \
    .destination = FIELD(bytes, type, dst), .destination_mask = FIELD(bytes, type, dmsk),          \
    .in = masked_name(FIELD(bytes, type, iniface), FIELD(bytes, type, iniface_mask)),              \
    .out = masked_name(FIELD(bytes, type, outiface), FIELD(bytes, type, outiface_mask))

static bool read_entry4(struct str bytes, struct entry *e)
{
    struct ipt_entry x;

    if (bytes.n < sizeof(x))
        return false;
    memcpy(&x, bytes.p, sizeof(x));
    *e = (struct entry){ADDRESSES(bytes, struct ipt_ip), .protocol = (uint8_t)x.ip.proto,
                        .inversions = x.ip.invflags, .is_goto = x.ip.flags & IPT_F_GOTO,
                        .is_for_fragments =
                            (x.ip.flags & IPT_F_FRAG) && !(x.ip.invflags & IPT_INV_FRAG)};
    return divide_entry(bytes, sizeof(x), x.target_offset, x.next_offset, e);
}

static bool read_entry6(struct str bytes, struct entry *e)
{
    struct ip6t_entry x;

    if (bytes.n < sizeof(x))
        return false;
    memcpy(&x, bytes.p, sizeof(x));
    *e = (struct entry){ADDRESSES(bytes, struct ip6t_ip6), .protocol = (uint8_t)x.ipv6.proto,
                        .inversions = x.ipv6.invflags, .is_goto = x.ipv6.flags & IP6T_F_GOTO};
    return divide_entry(bytes, sizeof(x), x.target_offset, x.next_offset, e);
}

static bool read_entry(const struct legacy_table *t, size_t at, struct entry *e)
{
    struct str bytes = str_sub(t->entries, at, t->entries.n);

    return t->family == NFPROTO_IPV4 ? read_entry4(bytes, e) : read_entry6(bytes, e);
}

/* Matches and targets have the same header. */
static bool next_extension(struct str *rest, struct extension *out)
{
    struct xt_entry_match x;

    if (rest->n < sizeof(x))
        return false;
    memcpy(&x, rest->p, sizeof(x));
    if (x.u.match_size < sizeof(x) || x.u.match_size > rest->n)
        return false;
    *out = (struct extension){until_nul(FIELD(*rest, struct xt_entry_match, u.user.name)),
                              str_sub(*rest, sizeof(x), x.u.match_size - sizeof(x)),
                              x.u.user.revision};
    *rest = str_sub(*rest, x.u.match_size, rest->n);
    return true;
}

/* The name of the chain that this target begins; empty for other targets. */
static struct str begun_chain(struct str target)
{
    struct extension x;

    if (!next_extension(&target, &x) || !str_eq(x.name, STR(XT_ERROR_TARGET)))
        return STR_NONE;
    return until_nul(str_sub(x.options, 0, XT_FUNCTION_MAXNAMELEN));
}

/* An offset to jump to, or an NF_* or NFT_RETURN as -verdict - 1. */
static int32_t standard_verdict(struct str target)
{
    int32_t verdict = 0;

    if (target.n >= sizeof(struct xt_entry_target) + sizeof(verdict))
        memcpy(&verdict, target.p + sizeof(struct xt_entry_target), sizeof(verdict));
    return verdict;
}

/* ---- expressions ---- */

struct expression {
    struct nlattr *element, *data;
};

static struct expression begin_expression(struct nft_message *m, struct str name)
{
    struct nlattr *element = nft_nest_begin(m, NFTA_LIST_ELEM);

    nft_put_name(m, NFTA_EXPR_NAME, name);
    return (struct expression){element, nft_nest_begin(m, NFTA_EXPR_DATA)};
}

static void end_expression(struct nft_message *m, struct expression x)
{
    nft_nest_end(m, x.data);
    nft_nest_end(m, x.element);
}

static void put_comparison(struct nft_message *m, struct str value, bool is_inverted)
{
    struct expression x = begin_expression(m, STR("cmp"));

    nft_put_u32(m, NFTA_CMP_SREG, NFT_REG_1);
    nft_put_u32(m, NFTA_CMP_OP, is_inverted ? NFT_CMP_NEQ : NFT_CMP_EQ);
    nft_put_data(m, NFTA_CMP_DATA, value.p, value.n);
    end_expression(m, x);
}

static void put_meta_test(struct nft_message *m, uint32_t key, struct str value, bool is_inverted)
{
    struct expression x;

    if (value.n == 0)
        return;
    x = begin_expression(m, STR("meta"));
    nft_put_u32(m, NFTA_META_KEY, key);
    nft_put_u32(m, NFTA_META_DREG, NFT_REG_1);
    end_expression(m, x);
    put_comparison(m, value, is_inverted);
}

static void put_address_test(struct nft_message *m, uint32_t offset, struct str address,
                             struct str mask, bool is_inverted)
{
    static const char zeros[sizeof(struct in6_addr)];
    struct expression x;

    if (!is_inverted && memcmp(mask.p, zeros, mask.n) == 0)
        return;
    x = begin_expression(m, STR("payload"));
    nft_put_u32(m, NFTA_PAYLOAD_DREG, NFT_REG_1);
    nft_put_u32(m, NFTA_PAYLOAD_BASE, NFT_PAYLOAD_NETWORK_HEADER);
    nft_put_u32(m, NFTA_PAYLOAD_OFFSET, offset);
    nft_put_u32(m, NFTA_PAYLOAD_LEN, (uint32_t)mask.n);
    end_expression(m, x);
    x = begin_expression(m, STR("bitwise"));
    nft_put_u32(m, NFTA_BITWISE_SREG, NFT_REG_1);
    nft_put_u32(m, NFTA_BITWISE_DREG, NFT_REG_1);
    nft_put_data(m, NFTA_BITWISE_MASK, mask.p, mask.n);
    nft_put_data(m, NFTA_BITWISE_XOR, zeros, mask.n);
    end_expression(m, x);
    put_comparison(m, address, is_inverted);
}

/* NFTA_TARGET_* have the values of NFTA_MATCH_*. */
static void put_extension(struct nft_message *m, struct str kind, const struct extension *e)
{
    enum { OPTIONS_BYTES = 512 }; /* more than any that is evaluated; a cgroup's path has 4096 */
    struct expression x = begin_expression(m, kind);

    nft_put_name(m, NFTA_MATCH_NAME, e->name);
    nft_put_u32(m, NFTA_MATCH_REV, e->revision);
    nft_put(m, NFTA_MATCH_INFO, e->options.p, MIN(e->options.n, (size_t)OPTIONS_BYTES));
    end_expression(m, x);
}

static void put_verdict(struct nft_message *m, int32_t code, struct str chain)
{
    struct expression x = begin_expression(m, STR("immediate"));
    struct nlattr *data, *verdict;

    nft_put_u32(m, NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT);
    data = nft_nest_begin(m, NFTA_IMMEDIATE_DATA);
    verdict = nft_nest_begin(m, NFTA_DATA_VERDICT);
    nft_put_u32(m, NFTA_VERDICT_CODE, (uint32_t)code);
    nft_put_name(m, NFTA_VERDICT_CHAIN, chain);
    nft_nest_end(m, verdict);
    nft_nest_end(m, data);
    end_expression(m, x);
}

/* A rule without a target jumps to the next rule, before which there is no head of a chain. */
static void put_target(struct nft_message *m, const struct legacy_table *t, const struct entry *e)
{
    int32_t verdict = standard_verdict(e->target);
    struct str rest = e->target, chain = STR_NONE;
    struct extension x;

    if (next_extension(&rest, &x) && x.name.n > 0) {
        put_extension(m, STR("target"), &x);
        return;
    }
    if (verdict >= (int32_t)HEAD_BYTES)
        chain = begun_chain(str_sub(t->entries, (size_t)verdict - HEAD_BYTES, HEAD_BYTES));
    if (chain.n > 0)
        put_verdict(m, e->is_goto ? NFT_GOTO : NFT_JUMP, chain);
    else if (verdict < 0)
        put_verdict(m, verdict == XT_RETURN ? NFT_RETURN : -(verdict + 1), STR(""));
}

/* ---- chains and rules ---- */

static void add_rule(const struct legacy_table *t, struct str chain, uint64_t number,
                     const struct entry *e, struct buf *out)
{
    uint32_t source = t->family == NFPROTO_IPV4 ? 12 : 8; /* in the header of IP */
    uint64_t handle = htobe64(number);
    struct str matches = e->matches;
    struct nft_message m;
    struct nlattr *list;
    struct extension x;

    nft_message_init(&m, NFT_MSG_NEWRULE, 0, t->family, 0);
    nft_put_name(&m, NFTA_RULE_TABLE, str_from(t->name));
    nft_put_name(&m, NFTA_RULE_CHAIN, chain);
    nft_put(&m, NFTA_RULE_HANDLE, &handle, sizeof(handle));
    list = nft_nest_begin(&m, NFTA_RULE_EXPRESSIONS);
    put_meta_test(&m, NFT_META_IIFNAME, e->in, e->inversions & IPT_INV_VIA_IN);
    put_meta_test(&m, NFT_META_OIFNAME, e->out, e->inversions & IPT_INV_VIA_OUT);
    put_meta_test(&m, NFT_META_L4PROTO, (struct str){(const char *)&e->protocol, e->protocol != 0},
                  e->inversions & IPT_INV_PROTO);
    put_address_test(&m, source, e->source, e->source_mask, e->inversions & IPT_INV_SRCIP);
    put_address_test(&m, source + (uint32_t)e->source.n, e->destination, e->destination_mask,
                     e->inversions & IPT_INV_DSTIP);
    while (next_extension(&matches, &x)) {
        if (!str_eq(x.name, STR("comment"))) /* its 256 bytes decide nothing */
            put_extension(&m, STR("match"), &x);
    }
    put_target(&m, t, e);
    nft_nest_end(&m, list);
    nft_message_append(&m, out);
}

/* `hook` is LEGACY_HOOKS for a chain that is not built in. */
static void add_chain(const struct legacy_table *t, struct str name, unsigned hook, struct buf *out)
{
    struct nft_message m;
    struct entry policy;

    nft_message_init(&m, NFT_MSG_NEWCHAIN, 0, t->family, 0);
    nft_put_name(&m, NFTA_CHAIN_TABLE, str_from(t->name));
    nft_put_name(&m, NFTA_CHAIN_NAME, name);
    if (hook < LEGACY_HOOKS && read_entry(t, t->policies[hook], &policy)) {
        struct nlattr *nest = nft_nest_begin(&m, NFTA_CHAIN_HOOK);

        nft_put_u32(&m, NFTA_HOOK_HOOKNUM, hook);
        nft_nest_end(&m, nest);
        nft_put_u32(&m, NFTA_CHAIN_POLICY,
                    standard_verdict(policy.target) == -NF_DROP - 1 ? NF_DROP : NF_ACCEPT);
        nft_put_name(&m, NFTA_CHAIN_TYPE,
                     strcmp(t->name, NAT_TABLE) == 0 ? STR("nat") : STR("filter"));
    }
    nft_message_append(&m, out);
}

/* The last entry of a chain is its policy, or a RETURN. */
static bool ends_chain(const struct legacy_table *t, size_t at, const struct entry *e)
{
    struct entry next;

    for (unsigned hook = 0; hook < LEGACY_HOOKS; hook++) {
        if ((t->hooks & BIT(hook)) && at == t->policies[hook])
            return true;
    }
    return !read_entry(t, at + e->bytes, &next) || begun_chain(next.target).n > 0;
}

static void add_rules(const struct legacy_table *t, struct str chain, size_t at, struct buf *out)
{
    uint64_t number = 1;
    struct entry e;

    for (; read_entry(t, at, &e) && !ends_chain(t, at, &e); at += e.bytes, number++) {
        if (!e.is_for_fragments)
            add_rule(t, chain, number, &e, out);
    }
}

void legacy_translate(const struct legacy_table *t, struct buf *out)
{
    static const char *const names[] = {"PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"};
    struct entry e;

    for (unsigned hook = 0; hook < LEGACY_HOOKS; hook++) {
        if (!(t->hooks & BIT(hook)))
            continue;
        add_chain(t, str_from(names[hook]), hook, out);
        add_rules(t, str_from(names[hook]), t->starts[hook], out);
    }
    for (size_t at = 0; read_entry(t, at, &e) && at + e.bytes < t->entries.n; at += e.bytes) {
        struct str name = begun_chain(e.target);

        if (name.n == 0)
            continue;
        add_chain(t, name, LEGACY_HOOKS, out);
        add_rules(t, name, at + e.bytes, out);
    }
}

static void dump_table(const struct legacy_table *t, void *arg)
{
    struct buf *out = arg;

    if (t->entries.n < t->bytes)
        out->failed = true;
    else
        legacy_translate(t, out);
}

int legacy_dump(struct buf *out)
{
    return legacy_each_table(out->max, dump_table, out);
}
