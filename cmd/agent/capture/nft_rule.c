/* A rule as the expressions that the kernel evaluates. A rule is a sequence of
 *
 *     SELECTOR [& MASK] [== | !=] VALUE        also ADDRESS/BITS, FIRST-LAST, { A, B } and @SET
 *     SELECTOR . SELECTOR @SET
 *     SELECTOR set VALUE                       also SELECTOR [& MASK [| BITS]], SELECTOR map { A :
 * B } STATEMENT
 *
 * A selector loads register 1, and the next expression reads it. Only a port that accompanies an
 * address needs register 2.
 */
#include "cmd/agent/capture/nft_rule.h"

#include <endian.h>
#include <linux/if_ether.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_conntrack_tuple_common.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/xt_NFQUEUE.h>
#include <string.h>

#define ANONYMOUS_SET       "__set%d" /* the kernel fills in a number */
#define IP_CHECKSUM_OFFSET  10
#define TCP_CHECKSUM_OFFSET 16
#define PORT_UNREACHABLE4   3 /* codes of ICMP (RFC 792) and ICMPv6 (RFC 4443) */
#define PORT_UNREACHABLE6   4
#define NAT_HAS_PORT        2 /* NF_NAT_RANGE_PROTO_SPECIFIED */

enum source { META, LINK, NETWORK, TRANSPORT, CT, CT_ORIGINAL, CT_REPLY, FIB, SOCKET };

/* clang-format off */
static const struct selector {
    const char *name;
    enum source source;
    uint32_t key; /* in a header: the offset */
    enum nft_type type;
    uint8_t family, protocol; /* that the packet must have */
} selectors[] = {
    {"meta mark",             META,        NFT_META_MARK,          NFT_TYPE_MARK,         0, 0},
    {"meta nftrace",          META,        NFT_META_NFTRACE,       NFT_TYPE_BOOLEAN,      0, 0},
    {"meta l4proto",          META,        NFT_META_L4PROTO,       NFT_TYPE_PROTOCOL,     0, 0},
    {"meta skuid",            META,        NFT_META_SKUID,         NFT_TYPE_USER,         0, 0},
    {"meta skgid",            META,        NFT_META_SKGID,         NFT_TYPE_GROUP,        0, 0},
    {"meta pkttype",          META,        NFT_META_PKTTYPE,       NFT_TYPE_PACKET_TYPE,  0, 0},
    {"iifname",               META,        NFT_META_IIFNAME,       NFT_TYPE_INTERFACE,    0, 0},
    {"oifname",               META,        NFT_META_OIFNAME,       NFT_TYPE_INTERFACE,    0, 0},
    {"ether daddr",           LINK,         0, NFT_TYPE_ETHERNET,  0,                     0},
    {"ip saddr",              NETWORK,     12, NFT_TYPE_IPV4,      NFPROTO_IPV4,          0},
    {"ip daddr",              NETWORK,     16, NFT_TYPE_IPV4,      NFPROTO_IPV4,          0},
    {"ip6 saddr",             NETWORK,      8, NFT_TYPE_IPV6,      NFPROTO_IPV6,          0},
    {"ip6 daddr",             NETWORK,     24, NFT_TYPE_IPV6,      NFPROTO_IPV6,          0},
    {"th sport",              TRANSPORT,    0, NFT_TYPE_PORT,      0,                     0},
    {"th dport",              TRANSPORT,    2, NFT_TYPE_PORT,      0,                     0},
    {"tcp sport",             TRANSPORT,    0, NFT_TYPE_PORT,      0,           IPPROTO_TCP},
    {"tcp dport",             TRANSPORT,    2, NFT_TYPE_PORT,      0,           IPPROTO_TCP},
    {"tcp ackseq",            TRANSPORT,    8, NFT_TYPE_SEQUENCE,  0,           IPPROTO_TCP},
    {"tcp flags",             TRANSPORT,   13, NFT_TYPE_TCP_FLAGS, 0,           IPPROTO_TCP},
    {"udp dport",             TRANSPORT,    2, NFT_TYPE_PORT,      0,           IPPROTO_UDP},
    {"udp length",            TRANSPORT,    4, NFT_TYPE_LENGTH,    0,           IPPROTO_UDP},
    {"ct mark",               CT,          NFT_CT_MARK,            NFT_TYPE_MARK,         0, 0},
    {"ct state",              CT,          NFT_CT_STATE,           NFT_TYPE_CT_STATE,     0, 0},
    {"ct status",             CT,          NFT_CT_STATUS,          NFT_TYPE_CT_STATUS,    0, 0},
    {"ct direction",          CT,          NFT_CT_DIRECTION,       NFT_TYPE_CT_DIRECTION, 0, 0},
    {"ct zone",               CT,          NFT_CT_ZONE,            NFT_TYPE_ZONE,         0, 0},
    {"ct original zone",      CT_ORIGINAL, NFT_CT_ZONE,            NFT_TYPE_ZONE,         0, 0},
    {"ct original ip saddr",  CT_ORIGINAL, NFT_CT_SRC_IP,          NFT_TYPE_IPV4,         0, 0},
    {"ct original ip6 saddr", CT_ORIGINAL, NFT_CT_SRC_IP6,         NFT_TYPE_IPV6,         0, 0},
    {"ct original ip daddr",  CT_ORIGINAL, NFT_CT_DST_IP,          NFT_TYPE_IPV4,         0, 0},
    {"ct original ip6 daddr", CT_ORIGINAL, NFT_CT_DST_IP6,         NFT_TYPE_IPV6,         0, 0},
    {"ct original proto-dst", CT_ORIGINAL, NFT_CT_PROTO_DST,       NFT_TYPE_PORT,         0, 0},
    {"ct reply proto-src",    CT_REPLY,    NFT_CT_PROTO_SRC,       NFT_TYPE_PORT,         0, 0},
    {"fib saddr type",        FIB,         NFTA_FIB_F_SADDR,       NFT_TYPE_ADDRESS_TYPE, 0, 0},
    {"fib daddr type",        FIB,         NFTA_FIB_F_DADDR,       NFT_TYPE_ADDRESS_TYPE, 0, 0},
    {"socket mark",           SOCKET,      NFT_SOCKET_MARK,        NFT_TYPE_MARK,         0, 0},
    {"socket transparent",    SOCKET,      NFT_SOCKET_TRANSPARENT, NFT_TYPE_BOOLEAN,      0, 0},
};
/* clang-format on */

struct rule {
    struct nft_command *c;
    struct nft_message m;
    struct nlattr *element, *attributes; /* of the expression that is being written */
    uint8_t family, protocol;            /* that the matches so far have established, or 0 */
};

/* ---- expressions ---- */

static void begin(struct rule *r, const char *name)
{
    r->element = nft_nest_begin(&r->m, NFTA_LIST_ELEM);
    nft_put_name(&r->m, NFTA_EXPR_NAME, str_from(name));
    r->attributes = nft_nest_begin(&r->m, NFTA_EXPR_DATA);
}

static void put(struct rule *r, uint16_t type, uint32_t value)
{
    nft_put_u32(&r->m, type, value);
}

static void end(struct rule *r)
{
    nft_nest_end(&r->m, r->attributes);
    nft_nest_end(&r->m, r->element);
}

static void add_immediate(struct rule *r, uint32_t reg, const struct nft_value *v)
{
    begin(r, "immediate");
    put(r, NFTA_IMMEDIATE_DREG, reg);
    nft_put_data(&r->m, NFTA_IMMEDIATE_DATA, v->bytes, v->size);
    end(r);
}

static void add_comparison(struct rule *r, uint32_t operation, const struct nft_value *v)
{
    begin(r, "cmp");
    put(r, NFTA_CMP_SREG, NFT_REG_1);
    put(r, NFTA_CMP_OP, operation);
    nft_put_data(&r->m, NFTA_CMP_DATA, v->bytes, v->size);
    end(r);
}

static void add_bitwise(struct rule *r, const struct nft_value *mask, const struct nft_value *flip)
{
    begin(r, "bitwise");
    put(r, NFTA_BITWISE_SREG, NFT_REG_1);
    put(r, NFTA_BITWISE_DREG, NFT_REG_1);
    put(r, NFTA_BITWISE_LEN, (uint32_t)mask->size);
    nft_put_data(&r->m, NFTA_BITWISE_MASK, mask->bytes, mask->size);
    nft_put_data(&r->m, NFTA_BITWISE_XOR, flip->bytes, mask->size);
    end(r);
}

static void add_mask(struct rule *r, const struct nft_value *mask)
{
    add_bitwise(r, mask, &(struct nft_value){0});
}

static void add_lookup(struct rule *r, const struct nft_set *set, bool is_negated)
{
    begin(r, "lookup");
    put(r, NFTA_LOOKUP_SREG, NFT_REG_1);
    nft_put_name(&r->m, NFTA_LOOKUP_SET, set->name);
    if (set->id)
        put(r, NFTA_LOOKUP_SET_ID, set->id);
    if (set->data)
        put(r, NFTA_LOOKUP_DREG, NFT_REG_1);
    if (is_negated)
        put(r, NFTA_LOOKUP_FLAGS, NFT_LOOKUP_F_INV);
    end(r);
}

/* ---- selectors ---- */

static const struct selector *read_selector(struct rule *r)
{
    for (size_t i = 0; i < COUNT(selectors); i++) {
        if (nft_accept(r->c, selectors[i].name))
            return &selectors[i];
    }
    return NULL;
}

/* The checksums that a change of this field affects. IPv6 has none of its own. */
static void put_checksums(struct rule *r, const struct selector *s)
{
    if (s->family != NFPROTO_IPV6) {
        put(r, NFTA_PAYLOAD_CSUM_TYPE, NFT_PAYLOAD_CSUM_INET);
        put(r, NFTA_PAYLOAD_CSUM_OFFSET,
            s->source == NETWORK ? IP_CHECKSUM_OFFSET : TCP_CHECKSUM_OFFSET);
    }
    if (s->source == NETWORK)
        put(r, NFTA_PAYLOAD_CSUM_FLAGS, NFT_PAYLOAD_L4CSUM_PSEUDOHDR);
}

static uint32_t payload_base(enum source source)
{
    if (source == LINK)
        return NFT_PAYLOAD_LL_HEADER;
    return source == NETWORK ? NFT_PAYLOAD_NETWORK_HEADER : NFT_PAYLOAD_TRANSPORT_HEADER;
}

/* Copies the selector's field to the register, or with `is_store` the register to the field. */
static void add_access(struct rule *r, const struct selector *s, uint32_t reg, bool is_store)
{
    uint8_t direction = s->source == CT_REPLY ? IP_CT_DIR_REPLY : IP_CT_DIR_ORIGINAL;

    switch (s->source) {
    case META:
        begin(r, "meta");
        put(r, NFTA_META_KEY, s->key);
        put(r, is_store ? NFTA_META_SREG : NFTA_META_DREG, reg);
        break;
    case LINK:
    case NETWORK:
    case TRANSPORT:
        begin(r, "payload");
        put(r, NFTA_PAYLOAD_BASE, payload_base(s->source));
        put(r, NFTA_PAYLOAD_OFFSET, s->key);
        put(r, NFTA_PAYLOAD_LEN, (uint32_t)nft_type_size(s->type));
        put(r, is_store ? NFTA_PAYLOAD_SREG : NFTA_PAYLOAD_DREG, reg);
        if (is_store && s->source != LINK)
            put_checksums(r, s);
        break;
    case CT:
    case CT_ORIGINAL:
    case CT_REPLY:
        begin(r, "ct");
        put(r, NFTA_CT_KEY, s->key);
        put(r, is_store ? NFTA_CT_SREG : NFTA_CT_DREG, reg);
        if (s->source != CT)
            nft_put(&r->m, NFTA_CT_DIRECTION, &direction, sizeof(direction));
        break;
    case FIB:
        begin(r, "fib");
        put(r, NFTA_FIB_FLAGS, s->key);
        put(r, NFTA_FIB_RESULT, NFT_FIB_RESULT_ADDRTYPE);
        put(r, NFTA_FIB_DREG, reg);
        break;
    case SOCKET:
        begin(r, "socket");
        put(r, NFTA_SOCKET_KEY, s->key);
        put(r, NFTA_SOCKET_DREG, reg);
        break;
    }
    end(r);
}

static void require(struct rule *r, uint32_t key, uint8_t wanted, uint8_t *established)
{
    if (wanted == 0 || wanted == *established)
        return;
    add_access(r, &(struct selector){.source = META, .key = key}, NFT_REG_1, false);
    add_comparison(r, NFT_CMP_EQ, &(struct nft_value){.bytes = {wanted}, .size = 1});
    *established = wanted;
}

/* A bridge knows the family of a packet by the type of its frame. */
static void require_frame_type(struct rule *r, uint8_t family)
{
    uint16_t type = family == NFPROTO_IPV4 ? ETH_P_IP : ETH_P_IPV6;

    add_access(r, &(struct selector){.source = META, .key = NFT_META_PROTOCOL}, NFT_REG_1, false);
    add_comparison(r, NFT_CMP_EQ,
                   &(struct nft_value){.bytes = {(uint8_t)(type >> 8), (uint8_t)type}, .size = 2});
    r->family = family;
}

/* A field of a header has a meaning only in packets that have the header. */
static void require_headers(struct rule *r, const struct selector *s)
{
    if (r->family == NFPROTO_BRIDGE && s->family)
        require_frame_type(r, s->family);
    require(r, NFT_META_NFPROTO, s->family, &r->family);
    require(r, NFT_META_L4PROTO, s->protocol, &r->protocol);
}

static void load(struct rule *r, const struct selector *s)
{
    require_headers(r, s);
    add_access(r, s, NFT_REG_1, false);
}

/* ---- matches ---- */

static bool read_set_name(struct rule *r, struct nft_set *set)
{
    struct str word = nft_word(r->c);

    *set = (struct nft_set){.name = str_sub(word, 1, word.n)};
    return word.n > 1 && word.p[0] == '@';
}

/* Counts the elements up to the closing brace. */
static uint32_t count_elements(struct nft_command ahead, bool is_map)
{
    uint32_t words = 0;

    while (nft_word(&ahead).n > 0 && !str_eq(ahead.word, STR("}")))
        words++;
    return is_map ? words / 3 : words;
}

/* The set goes into the batch at once, and so comes before its rule. */
static bool match_list(struct rule *r, enum nft_type key, enum nft_type data, bool is_negated)
{
    struct nft_set set = {
        .name = STR(ANONYMOUS_SET),
        .key = {key},
        .data = data,
        .flags = NFT_SET_ANONYMOUS | NFT_SET_CONSTANT | (data ? NFT_SET_MAP : 0),
        .size = count_elements(*r->c, data != NFT_TYPE_NONE),
    };

    nft_encode_set(r->c, &set);
    add_lookup(r, &set, is_negated);
    return nft_encode_elements(r->c, NFT_MSG_NEWSETELEM, &set);
}

static bool match_prefix(struct rule *r, enum nft_type type, struct str address, struct str length,
                         uint32_t operation)
{
    struct nft_value v, mask = {.size = nft_type_size(type)};
    uint64_t bits;

    if (!nft_parse_value(type, address, &v) || !str_uint(length, 0, 8 * mask.size, &bits))
        return false;
    for (size_t i = 0; i < bits; i++)
        mask.bytes[i / 8] |= (uint8_t)(0x80 >> i % 8);
    for (size_t i = 0; i < mask.size; i++)
        v.bytes[i] &= mask.bytes[i];
    if (bits < 8 * mask.size)
        add_mask(r, &mask);
    add_comparison(r, operation, &v);
    return true;
}

static bool match_ports(struct rule *r, struct str first, struct str last)
{
    struct nft_value from, to;

    if (!nft_parse_value(NFT_TYPE_PORT, first, &from) || !nft_parse_value(NFT_TYPE_PORT, last, &to))
        return false;
    add_comparison(r, NFT_CMP_GTE, &from);
    add_comparison(r, NFT_CMP_LTE, &to);
    return true;
}

static bool match_value(struct rule *r, const struct selector *s, bool is_negated)
{
    uint32_t operation = is_negated ? NFT_CMP_NEQ : NFT_CMP_EQ;
    struct str text = nft_word(r->c), first;
    struct nft_value v;

    if ((s->type == NFT_TYPE_IPV4 || s->type == NFT_TYPE_IPV6) && str_cut(&text, '/', &first))
        return match_prefix(r, s->type, first, text, operation);
    if (s->type == NFT_TYPE_PORT && str_cut(&text, '-', &first))
        return !is_negated && match_ports(r, first, text);
    if (!nft_parse_value(s->type, text, &v))
        return false;
    if (s->type == NFT_TYPE_PROTOCOL && !is_negated)
        r->protocol = v.bytes[0];
    if ((s->type == NFT_TYPE_CT_STATE || s->type == NFT_TYPE_CT_STATUS) && !is_negated) {
        add_mask(r, &v); /* any of these bits */
        add_comparison(r, NFT_CMP_NEQ, &(struct nft_value){.size = v.size});
    } else {
        add_comparison(r, operation, &v);
    }
    return true;
}

static bool match(struct rule *r, const struct selector *s)
{
    struct nft_command before;
    struct nft_value mask;
    struct nft_set set;
    bool is_negated;

    load(r, s);
    if (nft_accept(r->c, "&")) {
        if (!nft_parse_value(s->type, nft_word(r->c), &mask))
            return false;
        add_mask(r, &mask);
    }
    is_negated = !nft_accept(r->c, "==") && nft_accept(r->c, "!=");
    if (nft_accept(r->c, "{"))
        return match_list(r, s->type, NFT_TYPE_NONE, is_negated);
    before = *r->c;
    if (read_set_name(r, &set)) {
        add_lookup(r, &set, is_negated);
        return true;
    }
    *r->c = before;
    return match_value(r, s, is_negated);
}

static bool match_concatenation(struct rule *r, const struct selector *first)
{
    const struct selector *second = read_selector(r);
    size_t words = nft_align(nft_type_size(first->type)) / NFT_REG32_SIZE;
    struct nft_set set;

    if (!second || !read_set_name(r, &set))
        return false;
    require_headers(r, first);
    require_headers(r, second);
    add_access(r, first, NFT_REG_1, false);
    add_access(r, second, NFT_REG32_00 + (uint32_t)words, false);
    add_lookup(r, &set, false);
    return true;
}

/* ---- statements ---- */

/* Applies "MASK [| BITS]" to register 1. */
static bool change_bits(struct rule *r, enum nft_type type)
{
    struct nft_value mask, bits = {0};

    if (!nft_parse_value(type, nft_word(r->c), &mask) ||
        (nft_accept(r->c, "|") && !nft_parse_value(type, nft_word(r->c), &bits)))
        return false;
    for (size_t i = 0; i < mask.size; i++)
        mask.bytes[i] &= (uint8_t)~bits.bytes[i];
    add_bitwise(r, &mask, &bits);
    return true;
}

/* Puts a value of `type` into register 1: a constant, a field, or what a map has for a field. */
static bool load_operand(struct rule *r, enum nft_type type, struct str *port)
{
    const struct selector *s = read_selector(r);
    struct str text, address;
    struct nft_value v;

    if (s) {
        load(r, s);
        if (nft_accept(r->c, "&") && !change_bits(r, s->type))
            return false;
        if (port && nft_accept(r->c, ":"))
            *port = nft_word(r->c);
        return nft_accept(r->c, "map {") ? match_list(r, s->type, type, false) : s->type == type;
    }
    text = nft_word(r->c);
    address = text;
    if (port && str_starts(text, STR("[")) && str_cut(&text, ']', &address)) {
        address = str_sub(address, 1, address.n);
        *port = str_sub(text, 1, text.n);
    } else if (port && type == NFT_TYPE_IPV4 && str_cut(&text, ':', &address)) {
        *port = text;
    }
    if (!nft_parse_value(type, address, &v))
        return false;
    add_immediate(r, NFT_REG_1, &v);
    return true;
}

static bool assign(struct rule *r, const struct selector *s)
{
    bool is_tcp_header = s->protocol == IPPROTO_TCP && s->type != NFT_TYPE_TCP_FLAGS;
    bool is_trace = s->source == META && s->key == NFT_META_NFTRACE;

    if (s->source == SOCKET)
        return false;
    if (s->type != NFT_TYPE_MARK && s->type != NFT_TYPE_ZONE && !is_tcp_header && !is_trace &&
        s->source != NETWORK && s->source != LINK && s->type != NFT_TYPE_PACKET_TYPE)
        return false;
    require_headers(r, s);
    if (!load_operand(r, s->type, NULL))
        return false;
    add_access(r, s, NFT_REG_1, true);
    return true;
}

/* With a family, the address is in register 1. */
struct target {
    uint8_t family;
    uint32_t port_register; /* 0: the port stays */
};

/* "to :PORT", "ip to ADDRESS[:PORT]", "ip6 to [ADDRESS]:PORT" or "ip to SELECTOR [: PORT]". */
static bool load_target(struct rule *r, struct target *t)
{
    struct str port = STR_NONE;
    struct nft_value v;

    *t = (struct target){NFPROTO_UNSPEC, 0};
    if (nft_accept(r->c, "ip to"))
        t->family = NFPROTO_IPV4;
    else if (nft_accept(r->c, "ip6 to"))
        t->family = NFPROTO_IPV6;
    else if (nft_accept(r->c, "to") && str_starts(nft_word(r->c), STR(":")) && r->c->word.n > 1)
        port = str_sub(r->c->word, 1, r->c->word.n);
    else
        return false;
    if (t->family &&
        !load_operand(r, t->family == NFPROTO_IPV4 ? NFT_TYPE_IPV4 : NFT_TYPE_IPV6, &port))
        return false;
    if (port.n == 0)
        return true;
    if (!nft_parse_value(NFT_TYPE_PORT, port, &v))
        return false;
    t->port_register = t->family ? NFT_REG_2 : NFT_REG_1;
    add_immediate(r, t->port_register, &v);
    return true;
}

static bool add_tproxy(struct rule *r, int unused)
{
    struct target t;

    (void)unused;
    if (!load_target(r, &t))
        return false;
    begin(r, "tproxy");
    put(r, NFTA_TPROXY_FAMILY, r->c->family == NFPROTO_INET ? t.family : r->c->family);
    if (t.family)
        put(r, NFTA_TPROXY_REG_ADDR, NFT_REG_1);
    if (t.port_register)
        put(r, NFTA_TPROXY_REG_PORT, t.port_register);
    end(r);
    return true;
}

static bool add_nat(struct rule *r, int type)
{
    struct target t;

    if (!load_target(r, &t) || !t.family)
        return false;
    begin(r, "nat");
    put(r, NFTA_NAT_TYPE, (uint32_t)type);
    put(r, NFTA_NAT_FAMILY, t.family);
    put(r, NFTA_NAT_REG_ADDR_MIN, NFT_REG_1);
    if (t.port_register) {
        put(r, NFTA_NAT_REG_PROTO_MIN, t.port_register);
        put(r, NFTA_NAT_FLAGS, NAT_HAS_PORT);
    }
    end(r);
    return true;
}

static bool add_redirect(struct rule *r, int unused)
{
    struct target t;

    (void)unused;
    if (!load_target(r, &t) || t.family)
        return false;
    begin(r, "redir");
    put(r, NFTA_REDIR_REG_PROTO_MIN, t.port_register);
    put(r, NFTA_REDIR_FLAGS, NAT_HAS_PORT);
    end(r);
    return true;
}

static bool add_dup(struct rule *r, int unused)
{
    (void)unused;
    if (!load_operand(r, r->family == NFPROTO_IPV4 ? NFT_TYPE_IPV4 : NFT_TYPE_IPV6, NULL))
        return false;
    begin(r, "dup");
    put(r, NFTA_DUP_SREG_ADDR, NFT_REG_1);
    end(r);
    return true;
}

static bool add_reject(struct rule *r, int type)
{
    uint8_t code = r->family == NFPROTO_IPV4 ? PORT_UNREACHABLE4 : PORT_UNREACHABLE6;

    if (type == NFT_REJECT_TCP_RST)
        require(r, NFT_META_L4PROTO, IPPROTO_TCP, &r->protocol);
    else if (!r->family)
        return false;
    begin(r, "reject");
    put(r, NFTA_REJECT_TYPE, (uint32_t)type);
    if (type != NFT_REJECT_TCP_RST)
        nft_put(&r->m, NFTA_REJECT_ICMP_CODE, &code, sizeof(code));
    end(r);
    return true;
}

/* "update @SET { SELECTOR }" */
static bool add_update(struct rule *r, int operation)
{
    const struct selector *s;
    struct nft_set set;

    if (!read_set_name(r, &set) || !nft_accept(r->c, "{"))
        return false;
    s = read_selector(r);
    if (!s)
        return false;
    load(r, s);
    begin(r, "dynset");
    nft_put_name(&r->m, NFTA_DYNSET_SET_NAME, set.name);
    put(r, NFTA_DYNSET_OP, (uint32_t)operation);
    put(r, NFTA_DYNSET_SREG_KEY, NFT_REG_1);
    end(r);
    return nft_accept(r->c, "}");
}

static bool add_notrack(struct rule *r, int unused)
{
    (void)unused;
    begin(r, "notrack");
    end(r);
    return true;
}

/* `nft list` prints the target NFQUEUE as the statement `queue`, which this kernel lacks, so a
 * saved rule set would not load. This match is always true, and its name turns the rest of the
 * printed line into a comment. */
static void hide_rest_from_listing(struct rule *r)
{
    const struct selector *iifname = &(struct selector){.source = META, .key = NFT_META_IIFNAME};

    add_access(r, iifname, NFT_REG_1, false);
    add_comparison(r, NFT_CMP_NEQ, &(struct nft_value){.bytes = "-\" #", .size = 16});
}

/* "num NUMBER bypass". The target of iptables is no part of the language of nft(8). */
static bool add_queue(struct rule *r, int is_compat)
{
    uint64_t number;

    if (!nft_accept(r->c, "num") || !str_uint(nft_word(r->c), 0, UINT16_MAX, &number))
        return false;
    if (is_compat) {
        /* a struct xt_NFQ_info_v3, padded to 8 bytes */
        const uint16_t options[] = {(uint16_t)number, 1, NFQ_FLAG_BYPASS, 0};

        hide_rest_from_listing(r);
        begin(r, "target");
        nft_put_name(&r->m, NFTA_TARGET_NAME, STR("NFQUEUE"));
        put(r, NFTA_TARGET_REV, 3);
        nft_put(&r->m, NFTA_TARGET_INFO, options, sizeof(options));
    } else {
        const uint16_t queue = htobe16((uint16_t)number), flags = htobe16(NFT_QUEUE_FLAG_BYPASS);

        begin(r, "queue");
        nft_put(&r->m, NFTA_QUEUE_NUM, &queue, sizeof(queue));
        nft_put(&r->m, NFTA_QUEUE_FLAGS, &flags, sizeof(flags));
    }
    end(r);
    return nft_accept(r->c, "bypass");
}

/* "rate NUMBER/second burst NUMBER packets" */
static bool add_limit(struct rule *r, int unused)
{
    const uint64_t second = htobe64(1);
    uint64_t rate, burst;
    struct str unit, number;

    (void)unused;
    if (!nft_accept(r->c, "rate"))
        return false;
    unit = nft_word(r->c);
    if (!str_cut(&unit, '/', &number) || !str_eq(unit, STR("second")) ||
        !str_uint(number, 1, UINT32_MAX, &rate) || !nft_accept(r->c, "burst") ||
        !str_uint(nft_word(r->c), 1, UINT32_MAX, &burst))
        return false;
    rate = htobe64(rate);
    begin(r, "limit");
    nft_put(&r->m, NFTA_LIMIT_RATE, &rate, sizeof(rate));
    nft_put(&r->m, NFTA_LIMIT_UNIT, &second, sizeof(second));
    put(r, NFTA_LIMIT_BURST, (uint32_t)burst);
    put(r, NFTA_LIMIT_TYPE, NFT_LIMIT_PKTS);
    end(r);
    return nft_accept(r->c, "packets");
}

/* "[prefix "WORD"] group NUMBER" */
static bool add_log(struct rule *r, int unused)
{
    struct str prefix = nft_accept(r->c, "prefix") ? nft_word(r->c) : STR("\"\"");
    uint64_t number;
    uint16_t group;

    (void)unused;
    if (prefix.n < 2 || !str_starts(prefix, STR("\"")) || !str_ends(prefix, STR("\"")) ||
        !nft_accept(r->c, "group") || !str_uint(nft_word(r->c), 0, UINT16_MAX, &number))
        return false;
    group = htobe16((uint16_t)number);
    begin(r, "log");
    if (prefix.n > 2)
        nft_put_name(&r->m, NFTA_LOG_PREFIX, str_sub(prefix, 1, prefix.n - 2));
    nft_put(&r->m, NFTA_LOG_GROUP, &group, sizeof(group));
    end(r);
    return true;
}

static bool add_masquerade(struct rule *r, int unused)
{
    (void)unused;
    begin(r, "masq");
    end(r);
    return true;
}

static bool add_verdict(struct rule *r, int code)
{
    struct nlattr *data, *verdict;

    begin(r, "immediate");
    put(r, NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT);
    data = nft_nest_begin(&r->m, NFTA_IMMEDIATE_DATA);
    verdict = nft_nest_begin(&r->m, NFTA_DATA_VERDICT);
    put(r, NFTA_VERDICT_CODE, (uint32_t)code);
    if (code == NFT_JUMP)
        nft_put_name(&r->m, NFTA_VERDICT_CHAIN, nft_word(r->c));
    nft_nest_end(&r->m, verdict);
    nft_nest_end(&r->m, data);
    end(r);
    return r->c->word.n > 0;
}

/* clang-format off */
static const struct {
    const char *name;
    bool (*add)(struct rule *r, int variant);
    int variant;
} statements[] = {
    {"accept",                add_verdict,  NF_ACCEPT},
    {"drop",                  add_verdict,  NF_DROP},
    {"return",                add_verdict,  NFT_RETURN},
    {"jump",                  add_verdict,  NFT_JUMP},
    {"reject with tcp reset", add_reject,   NFT_REJECT_TCP_RST},
    {"reject",                add_reject,   NFT_REJECT_ICMP_UNREACH},
    {"dnat",                  add_nat,      NFT_NAT_DNAT},
    {"snat",                  add_nat,      NFT_NAT_SNAT},
    {"masquerade",            add_masquerade, 0},
    {"redirect",              add_redirect, 0},
    {"tproxy",                add_tproxy,   0},
    {"dup to",                add_dup,      0},
    {"notrack",               add_notrack,  0},
    {"queue",                 add_queue,    false},
    {"xt-queue",              add_queue,    true},
    {"limit",                 add_limit,    0},
    {"log",                   add_log,      0},
    {"update",                add_update,   NFT_DYNSET_OP_UPDATE},
};
/* clang-format on */

static bool add_part(struct rule *r)
{
    const struct selector *s = read_selector(r);

    if (s && nft_accept(r->c, "set"))
        return assign(r, s);
    if (s)
        return nft_accept(r->c, ".") ? match_concatenation(r, s) : match(r, s);
    for (size_t i = 0; i < COUNT(statements); i++) {
        if (nft_accept(r->c, statements[i].name))
            return statements[i].add(r, statements[i].variant);
    }
    (void)nft_word(r->c); /* for the error */
    return false;
}

bool nft_encode_rule(struct nft_command *c, struct str chain)
{
    struct rule r = {.c = c, .family = c->family == NFPROTO_INET ? 0 : c->family};
    struct nlattr *expressions;

    nft_message_init(&r.m, NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND, c->family, c->line);
    nft_put_name(&r.m, NFTA_RULE_TABLE, c->table);
    nft_put_name(&r.m, NFTA_RULE_CHAIN, chain);
    expressions = nft_nest_begin(&r.m, NFTA_RULE_EXPRESSIONS);
    do {
        if (!add_part(&r))
            return false;
    } while (str_trim(c->rest).n > 0);
    nft_nest_end(&r.m, expressions);
    nft_message_append(&r.m, c->out);
    return true;
}
