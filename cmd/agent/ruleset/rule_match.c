#include "cmd/agent/ruleset/rule_match.h"

#include <net/if_arp.h>
#include <netinet/in.h>
#include <string.h>

#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_conntrack_tuple_common.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/rtnetlink.h>

#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/ruleset/rule_parts.h"

/* ---- registers ---- */

static size_t register_at(struct str data, uint16_t type)
{
    int64_t number = nft_number(data, type);

    if (number >= NFT_REG32_00 && number <= NFT_REG32_15)
        return NFT_REG_SIZE + (size_t)(number - NFT_REG32_00) * NFT_REG32_SIZE;
    return number >= 0 && number <= NFT_REG_4 ? (size_t)number * NFT_REG_SIZE : REGISTER_BYTES;
}

/* An empty value is not known. The kernel pads a value to whole words with zeros. */
static void store(struct machine *m, size_t at, struct str value)
{
    size_t padded = value.n > 0 ? (value.n + 3) / 4 * 4 : NFT_REG_SIZE;

    for (size_t i = 0; i < padded && at + i < REGISTER_BYTES; i++) {
        m->registers[at + i] = i < value.n ? (uint8_t)value.p[i] : 0;
        m->is_known[at + i] = value.n > 0;
    }
}

#define STORE(m, at, object) store(m, at, (struct str){(const char *)&(object), sizeof(object)})

static bool is_known(const struct machine *m, size_t at, size_t bytes)
{
    bool is = bytes > 0 && at + bytes <= REGISTER_BYTES;

    for (size_t i = 0; is && i < bytes; i++)
        is = m->is_known[at + i];
    return is;
}

/* False, and the rule is uncertain, if the register does not have so many known bytes. */
static bool order_of(struct machine *m, size_t at, struct str value, int *order)
{
    if (!is_known(m, at, value.n)) {
        m->result.is_uncertain = true;
        return false;
    }
    *order = memcmp(m->registers + at, value.p, value.n);
    return true;
}

static struct str value_of(struct str data, uint16_t type)
{
    return nft_attribute(nft_attribute(data, type), NFTA_DATA_VALUE);
}

/* ---- expressions that load ---- */

static void load_unknown(struct machine *m, size_t at)
{
    store(m, at, STR_NONE);
    m->result.has_unknown = true;
}

static void load_network(struct machine *m, size_t at, size_t offset, size_t bytes)
{
    static const uint8_t tcp = IPPROTO_TCP, unfragmented[] = {0x40, 0};
    const struct rule_packet *p = m->packet;
    bool is4 = p ? p->to.family == 4 : m->rule->family != NFPROTO_IPV6 && offset + bytes <= 20;
    size_t source = is4 ? 12 : 8, size = is4 ? 4 : 16, destination = source + size;

    if (offset == (is4 ? 9 : 6) && bytes == 1) {
        STORE(m, at, tcp);
    } else if (is4 && offset == 6 && bytes == sizeof(unfragmented)) {
        STORE(m, at, unfragmented);
    } else if (offset >= destination && offset + bytes <= destination + size) {
        m->result.tests_destination = true;
        store(m, at, p ? str_sub(address_bytes(&p->to), offset - destination, bytes) : STR_NONE);
    } else if (offset >= source && offset + bytes <= destination) {
        m->result.tests_source = true;
        store(m, at, p ? str_sub(address_bytes(&p->from), offset - source, bytes) : STR_NONE);
    } else {
        load_unknown(m, at);
    }
}

static void load_payload(struct machine *m, struct str data)
{
    enum { PORT_OFFSET = 2, FLAGS_OFFSET = 13 };
    const uint8_t flags = tcp_flags(m->packet);
    size_t at = register_at(data, NFTA_PAYLOAD_DREG);
    int64_t base = nft_number(data, NFTA_PAYLOAD_BASE), bytes = nft_number(data, NFTA_PAYLOAD_LEN);
    int64_t offset = nft_number(data, NFTA_PAYLOAD_OFFSET);
    uint16_t port = m->packet ? htons(m->packet->to.port) : 0, source_port = htons(SOURCE_PORT);
    bool is_transport = base == NFT_PAYLOAD_TRANSPORT_HEADER;

    if (base == NFT_PAYLOAD_NETWORK_HEADER && offset >= 0 && bytes > 0)
        load_network(m, at, (size_t)offset, (size_t)bytes);
    else if (base == NFT_PAYLOAD_LL_HEADER && offset == RULE_MAC_BYTES && bytes == RULE_MAC_BYTES)
        store(m, at, m->packet ? mac_bytes(m->packet) : STR_NONE);
    else if (is_transport && offset == FLAGS_OFFSET && bytes == sizeof(flags))
        STORE(m, at, flags);
    else if (is_transport && offset == 0 && bytes == sizeof(source_port))
        STORE(m, at, source_port);
    else if (!is_transport || offset != PORT_OFFSET || bytes != sizeof(port))
        load_unknown(m, at);
    else if (m->packet)
        STORE(m, at, port);
    else
        store(m, at, STR_NONE);
}

static void load_meta(struct machine *m, struct str data)
{
    static const struct rule_packet any = {.user = RULE_NO_USER};
    static const uint8_t tcp = IPPROTO_TCP, unicast = PACKET_HOST;
    static const uint16_t ethernet = ARPHRD_ETHER;
    const struct rule_packet *p = m->packet ? m->packet : &any;
    uint16_t protocol = htons(p->to.family == 4 ? ETH_P_IP : ETH_P_IPV6);
    uint8_t family = p->to.family == 4 ? NFPROTO_IPV4 : NFPROTO_IPV6;
    size_t at = register_at(data, NFTA_META_DREG);
    int64_t key = nft_number(data, NFTA_META_KEY);
    bool is_index = key == NFT_META_IIF || key == NFT_META_OIF;
    bool is_name = key == NFT_META_IIFNAME || key == NFT_META_OIFNAME;
    const struct rule_interface *link =
        key == NFT_META_IIF || key == NFT_META_IIFNAME ? &p->in : &p->out;

    m->result.tests_user |= key == NFT_META_SKUID;
    if (key == NFT_META_NFPROTO)
        STORE(m, at, family);
    else if (is_index && !link->is_unknown)
        STORE(m, at, link->index);
    else if (is_name && !link->is_unknown)
        STORE(m, at, link->name);
    else if (key == NFT_META_SKUID)
        STORE(m, at, p->user);
    else if (key == NFT_META_L4PROTO)
        STORE(m, at, tcp);
    else if (key == NFT_META_PROTOCOL)
        STORE(m, at, protocol);
    else if (key == NFT_META_IIFTYPE)
        store(m, at,
              p->has_mac ? (struct str){(const char *)&ethernet, sizeof(ethernet)} : STR_NONE);
    else if (key == NFT_META_PKTTYPE)
        STORE(m, at, unicast);
    else if (at < REGISTER_BYTES) /* otherwise it sets a value */
        load_unknown(m, at);
    if (!m->packet && key != NFT_META_L4PROTO) {
        store(m, at, STR_NONE);
    } else if (key == NFT_META_SKUID && p->user == RULE_NO_USER) {
        store(m, at, STR_NONE);
        lack_user(m);
    }
}

static void load_connection(struct machine *m, struct str data)
{
    const uint32_t state =
        m->packet && m->packet->is_answer ? NF_CT_STATE_UNTRACKED_BIT : STATE_NEW;
    static const uint8_t direction = IP_CT_DIR_ORIGINAL, tcp = IPPROTO_TCP;
    const struct rule_packet *p = m->packet;
    size_t at = register_at(data, NFTA_CT_DREG);
    int64_t key = nft_number(data, NFTA_CT_KEY);
    bool is_original = nft_number(data, NFTA_CT_DIRECTION) == 0;
    uint32_t status = p && p->is_translated ? IPS_DST_NAT : 0;
    uint16_t port = p ? htons(called_address(p)->port) : 0;
    bool is_address = key == NFT_CT_DST_IP || key == NFT_CT_DST_IP6;

    m->result.tests_destination |= is_address || key == NFT_CT_DST;
    m->result.has_unknown_destination |= key == NFT_CT_DST;
    m->result.tests_source |= is_original && (key == NFT_CT_SRC_IP || key == NFT_CT_SRC_IP6);
    if (key == NFT_CT_STATE)
        STORE(m, at, state);
    else if (key == NFT_CT_DIRECTION)
        STORE(m, at, direction);
    else if (key == NFT_CT_PROTOCOL)
        STORE(m, at, tcp);
    else if (is_original && (key == NFT_CT_SRC_IP || key == NFT_CT_SRC_IP6))
        store(m, at, p ? address_bytes(&p->from) : STR_NONE);
    else if (key != NFT_CT_STATUS && !(is_original && (is_address || key == NFT_CT_PROTO_DST)))
        load_unknown(m, at);
    else if (!p)
        store(m, at, STR_NONE);
    else if (key == NFT_CT_STATUS)
        STORE(m, at, status);
    else if (is_address)
        store(m, at, address_bytes(called_address(p)));
    else
        STORE(m, at, port);
}

static void load_route(struct machine *m, struct str data)
{
    size_t at = register_at(data, NFTA_FIB_DREG);
    int64_t flags = nft_number(data, NFTA_FIB_FLAGS);
    const struct rule_packet *p = m->packet;
    bool is_source = flags == NFTA_FIB_F_SADDR;
    uint32_t type = p && (is_source ? p->is_from_host : p->is_to_host) ? RTN_LOCAL : RTN_UNICAST;

    if ((flags != NFTA_FIB_F_DADDR && !is_source) ||
        nft_number(data, NFTA_FIB_RESULT) != NFT_FIB_RESULT_ADDRTYPE)
        load_unknown(m, at);
    else if (m->packet)
        STORE(m, at, type);
    else
        store(m, at, STR_NONE);
}

/* A SYN has no extension headers of IPv6, but it has options of TCP. */
static void load_extension(struct machine *m, struct str data)
{
    static const uint8_t absent = 0;
    size_t at = register_at(data, NFTA_EXTHDR_DREG);

    if (nft_number(data, NFTA_EXTHDR_OP) == NFT_EXTHDR_OP_TCPOPT)
        load_unknown(m, at);
    else if (nft_number(data, NFTA_EXTHDR_FLAGS) == NFT_EXTHDR_F_PRESENT)
        STORE(m, at, absent);
    else
        require(m, false);
}

/* nft writes it for one number, such as a user, that is compared with a range. */
static void run_byte_order(struct machine *m, struct str data)
{
    size_t from = register_at(data, NFTA_BYTEORDER_SREG);
    size_t at = register_at(data, NFTA_BYTEORDER_DREG);
    uint32_t number;

    if (!is_known(m, from, sizeof(number))) {
        store(m, at, STR_NONE);
    } else if (nft_number(data, NFTA_BYTEORDER_LEN) != sizeof(number) ||
               nft_number(data, NFTA_BYTEORDER_SIZE) != sizeof(number)) {
        load_unknown(m, at);
    } else {
        memcpy(&number, m->registers + from, sizeof(number));
        number = htonl(number);
        STORE(m, at, number);
    }
}

static void run_bitwise(struct machine *m, struct str data)
{
    struct str mask = value_of(data, NFTA_BITWISE_MASK), flip = value_of(data, NFTA_BITWISE_XOR);
    size_t from = register_at(data, NFTA_BITWISE_SREG), at = register_at(data, NFTA_BITWISE_DREG);
    char result[REGISTER_BYTES];
    bool is_computed = mask.n == flip.n && is_known(m, from, mask.n);

    for (size_t i = 0; is_computed && i < mask.n; i++)
        result[i] = (char)((m->registers[from + i] & (uint8_t)mask.p[i]) ^ (uint8_t)flip.p[i]);
    store(m, at, is_computed ? (struct str){result, mask.n} : STR_NONE);
}

/* ---- expressions that test and decide ---- */

static void take_verdict(struct machine *m, struct str verdict)
{
    decide(m, (int32_t)(uint32_t)nft_number(verdict, NFTA_VERDICT_CODE));
    str_fit(m->result.chain, sizeof(m->result.chain), nft_name(verdict, NFTA_VERDICT_CHAIN));
}

static void run_immediate(struct machine *m, struct str data)
{
    struct str verdict = nft_attribute(nft_attribute(data, NFTA_IMMEDIATE_DATA), NFTA_DATA_VERDICT);

    if (verdict.n > 0)
        take_verdict(m, verdict);
    else
        store(m, register_at(data, NFTA_IMMEDIATE_DREG), value_of(data, NFTA_IMMEDIATE_DATA));
}

static void run_compare(struct machine *m, struct str data)
{
    int64_t op = nft_number(data, NFTA_CMP_OP);
    int order;

    if (!order_of(m, register_at(data, NFTA_CMP_SREG), value_of(data, NFTA_CMP_DATA), &order))
        return;
    if (order == 0)
        require(m, op == NFT_CMP_EQ || op == NFT_CMP_LTE || op == NFT_CMP_GTE);
    else if (order < 0)
        require(m, op == NFT_CMP_NEQ || op == NFT_CMP_LT || op == NFT_CMP_LTE);
    else
        require(m, op == NFT_CMP_NEQ || op == NFT_CMP_GT || op == NFT_CMP_GTE);
}

static void run_range(struct machine *m, struct str data)
{
    size_t at = register_at(data, NFTA_RANGE_SREG);
    int low, high;

    if (order_of(m, at, value_of(data, NFTA_RANGE_FROM_DATA), &low) &&
        order_of(m, at, value_of(data, NFTA_RANGE_TO_DATA), &high))
        require(m, (low >= 0 && high <= 0) == (nft_number(data, NFTA_RANGE_OP) == NFT_RANGE_EQ));
}

static bool find_set(const struct machine *m, struct str name, struct nft_object *set)
{
    struct str rest = m->sets;

    while (nft_next_object(&rest, NFT_MSG_NEWSET, set)) {
        if (set->family == m->rule->family && str_eq(set->table, m->rule->table) &&
            str_eq(nft_name(set->attributes, NFTA_SET_NAME), name))
            return true;
    }
    return false;
}

/* The rule is uncertain if the answer is not known. */
static enum set_answer look_up(struct machine *m, struct str data, struct buf *element)
{
    size_t at = register_at(data, NFTA_LOOKUP_SREG), bytes = 0;
    enum set_answer answer = SET_UNKNOWN;
    struct nft_object set;

    if (m->packet && find_set(m, nft_name(data, NFTA_LOOKUP_SET), &set))
        bytes = (size_t)MAX(nft_number(set.attributes, NFTA_SET_KEY_LEN), 0);
    if (!m->packet || (bytes > 0 && !is_known(m, at, bytes))) {
        m->result.is_uncertain = true;
        return SET_UNKNOWN;
    }
    if (bytes > 0 && m->packet->asks_kernel)
        answer = kernel_test_nft_set(&set, (struct str){(const char *)m->registers + at, bytes},
                                     element);
    if (answer == SET_UNKNOWN)
        give_up_on_destination(m);
    return answer;
}

static void run_lookup(struct machine *m, struct str data)
{
    int64_t target = nft_number(data, NFTA_LOOKUP_DREG);
    enum set_answer answer;
    struct buf element;

    buf_init(&element, NFT_MESSAGE_BYTES);
    answer = look_up(m, data, &element);
    if (answer != SET_UNKNOWN)
        require(m,
                (answer == SET_HAS) == (nft_number(data, NFTA_LOOKUP_FLAGS) != NFT_LOOKUP_F_INV));
    if (target > NFT_REG_VERDICT)
        load_unknown(m, register_at(data, NFTA_LOOKUP_DREG));
    else if (target == NFT_REG_VERDICT && answer == SET_UNKNOWN) /* it may be any verdict */
        decide(m, NF_DROP);
    else if (target == NFT_REG_VERDICT)
        take_verdict(m, nft_attribute(buf_str(&element), NFTA_DATA_VERDICT));
    buf_done(&element);
}

/* ---- a rule ---- */

static const struct {
    struct str name;
    void (*run)(struct machine *m, struct str data);
} expressions[] = {
    {STR_INIT("payload"), load_payload},     {STR_INIT("meta"), load_meta},
    {STR_INIT("ct"), load_connection},       {STR_INIT("bitwise"), run_bitwise},
    {STR_INIT("cmp"), run_compare},          {STR_INIT("range"), run_range},
    {STR_INIT("lookup"), run_lookup},        {STR_INIT("match"), rule_run_match},
    {STR_INIT("target"), rule_run_target},   {STR_INIT("immediate"), run_immediate},
    {STR_INIT("fib"), load_route},           {STR_INIT("exthdr"), load_extension},
    {STR_INIT("byteorder"), run_byte_order},
};

static bool is_rate(struct str name, struct str data)
{
    if (str_eq(name, STR("dynset")))
        return nft_attribute(data, NFTA_DYNSET_EXPR).n > 0;
    if (str_eq(name, STR("objref")))
        return nft_number(data, NFTA_OBJREF_IMM_TYPE) != NFT_OBJECT_COUNTER;
    return str_has_word(STR("limit connlimit quota"), name);
}

static void run_expression(struct machine *m, struct str name, struct str data)
{
    for (size_t i = 0; i < COUNT(expressions); i++) {
        if (str_eq(name, expressions[i].name)) {
            expressions[i].run(m, data);
            return;
        }
    }
    if (str_eq(name, STR("reject"))) {
        decide(m, NF_DROP);
    } else if (str_has_word(STR("nat redir masq"), name)) {
        divert(m);
    } else if (is_rate(name, data)) {
        leave_out(m);
    } else if (!str_has_word(STR("counter log last dynset objref"), name)) {
        give_up(m);
        memset(m->is_known, 0, sizeof(m->is_known));
        if (str_eq(name, STR("queue")))
            decide(m, NF_ACCEPT);
    }
}

struct rule_result rule_match(const struct nft_object *rule, struct str sets,
                              const struct rule_packet *packet)
{
    struct str list = nft_attribute(rule->attributes, NFTA_RULE_EXPRESSIONS), expression;
    struct machine m = {.rule = rule, .sets = sets, .packet = packet};
    uint16_t type;

    while (!m.is_mismatch && !m.result.has_verdict &&
           nft_next_attribute(&list, &type, &expression)) {
        struct str name = nft_name(expression, NFTA_EXPR_NAME);
        struct str data = nft_attribute(expression, NFTA_EXPR_DATA);

        run_expression(&m, name, data);
        m.result.has_unknown |=
            m.result.tests_source && packet && !packet->from.family && !packet->is_answer;
        if (m.result.has_unknown && m.result.unknown_name.n == 0)
            m.result.unknown_name =
                str_eq(name, STR("match")) ? nft_name(data, NFTA_MATCH_NAME) : name;
    }
    return m.is_mismatch ? (struct rule_result){.is_mismatch = true} : m.result;
}
