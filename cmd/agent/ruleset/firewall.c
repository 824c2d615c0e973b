#include "cmd/agent/ruleset/firewall.h"

#include <string.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/xt_CT.h>
#include <linux/netfilter/xt_connmark.h>
#include <linux/netfilter/xt_multiport.h>
#include <linux/netfilter/xt_tcpudp.h>

#include "cmd/agent/capture/nft_script.h"
#include "cmd/agent/ruleset/nft_dump.h"

#define PORT_OFFSET 2 /* of the destination port, in the header of TCP */

static int64_t data_attribute(struct str attributes, uint16_t type)
{
    return nft_number(nft_attribute(attributes, type), NFTA_DATA_VALUE);
}

/* Marks and flags are in the host's byte order. Marks come first in the options of iptables. */
static uint32_t first_word(struct str bytes)
{
    uint32_t word = 0;

    if (bytes.n >= sizeof(word))
        memcpy(&word, bytes.p, sizeof(word));
    return word;
}

static uint32_t word_attribute(struct str attributes, uint16_t type)
{
    return first_word(nft_attribute(nft_attribute(attributes, type), NFTA_DATA_VALUE));
}

static bool next_in_table(struct str *rules, unsigned type, const struct nft_object *sibling,
                          struct nft_object *out)
{
    while (nft_next_object(rules, type, out)) {
        if (out->family == sibling->family && str_eq(out->table, sibling->table))
            return true;
    }
    return false;
}

/* ---- a rule, for a TCP connection to one port ---- */

enum field { FIELD_OTHER, FIELD_PORT, FIELD_PROTOCOL, FIELD_STATUS, FIELD_DNAT };

struct evaluation {
    struct str rules;
    const struct nft_object *rule;
    uint16_t port;
    enum field loaded; /* by the last expression that loads */
    bool has_condition, names_port, names_dnat, is_mismatch;
    bool accepts, refuses, sets_helper;
};

static void match_port(struct evaluation *e, bool matches)
{
    e->names_port = true;
    e->is_mismatch |= !matches;
}

/* In a set of intervals the nearest element at or below the port decides: it begins an interval,
 * or is the first port behind one. Only such a set has elements that end an interval. */
static bool set_has_port(const struct evaluation *e, struct str name)
{
    bool has_intervals = false, is_end = true;
    struct str rest = e->rules;
    int64_t nearest = -1;
    struct nft_object list;

    while (next_in_table(&rest, NFT_MSG_NEWSETELEM, e->rule, &list)) {
        struct str elements = nft_attribute(list.attributes, NFTA_SET_ELEM_LIST_ELEMENTS), element;
        uint16_t type;

        if (!str_eq(nft_name(list.attributes, NFTA_SET_ELEM_LIST_SET), name))
            continue;
        while (nft_next_attribute(&elements, &type, &element)) {
            int64_t key = data_attribute(element, NFTA_SET_ELEM_KEY);
            int64_t flags = nft_number(element, NFTA_SET_ELEM_FLAGS);
            bool ends = flags > 0 && (flags & NFT_SET_ELEM_INTERVAL_END);

            has_intervals |= ends;
            if (key <= e->port && (key > nearest || (key == nearest && !ends))) {
                nearest = key;
                is_end = ends;
            }
        }
    }
    return !is_end && (has_intervals || nearest == e->port);
}

static bool compare(int64_t left, int64_t operation, int64_t right)
{
    switch (operation) {
    case NFT_CMP_EQ:
        return left == right;
    case NFT_CMP_NEQ:
        return left != right;
    case NFT_CMP_LT:
        return left < right;
    case NFT_CMP_LTE:
        return left <= right;
    case NFT_CMP_GT:
        return left > right;
    default:
        return left >= right;
    }
}

/* iptables keeps some of its matches as they are in its own kernel interface. */
static void evaluate_xt_match(struct evaluation *e, struct str data)
{
    struct str name = nft_name(data, NFTA_MATCH_NAME), info = nft_attribute(data, NFTA_MATCH_INFO);
    struct xt_multiport_v1 ports;
    struct xt_tcp tcp;

    e->has_condition |= !str_eq(name, STR("comment"));
    if (str_eq(name, STR("tcp")) && info.n >= sizeof(tcp)) {
        memcpy(&tcp, info.p, sizeof(tcp));
        if (tcp.dpts[0] > 0 || tcp.dpts[1] < UINT16_MAX)
            match_port(e, (tcp.dpts[0] <= e->port && e->port <= tcp.dpts[1]) ==
                              !(tcp.invflags & XT_TCP_INV_DSTPT));
    } else if (str_eq(name, STR("multiport")) && info.n >= sizeof(ports)) {
        memcpy(&ports, info.p, sizeof(ports));
        if (ports.flags != XT_MULTIPORT_SOURCE)
            match_port(e, nft_multiport_has(&ports, e->port) == !ports.invert);
    }
}

static void evaluate_test(struct evaluation *e, struct str name, struct str data)
{
    e->has_condition = true;
    if (e->loaded == FIELD_PROTOCOL && str_eq(name, STR("cmp")))
        e->is_mismatch |= !compare(IPPROTO_TCP, nft_number(data, NFTA_CMP_OP),
                                   data_attribute(data, NFTA_CMP_DATA));
    if (e->loaded == FIELD_DNAT && str_eq(name, STR("cmp")))
        e->names_dnat = (word_attribute(data, NFTA_CMP_DATA) == 0) ==
                        (nft_number(data, NFTA_CMP_OP) == NFT_CMP_NEQ);
    if (e->loaded != FIELD_PORT)
        return;
    if (str_eq(name, STR("cmp")))
        match_port(e, compare(e->port, nft_number(data, NFTA_CMP_OP),
                              data_attribute(data, NFTA_CMP_DATA)));
    else if (str_eq(name, STR("range")))
        match_port(e, (data_attribute(data, NFTA_RANGE_FROM_DATA) <= e->port &&
                       e->port <= data_attribute(data, NFTA_RANGE_TO_DATA)) ==
                          (nft_number(data, NFTA_RANGE_OP) == NFT_RANGE_EQ));
    else
        match_port(e, set_has_port(e, nft_name(data, NFTA_LOOKUP_SET)) ==
                          (nft_number(data, NFTA_LOOKUP_FLAGS) != NFT_LOOKUP_F_INV));
}

/* iptables 1.8.11 loads the protocol from the header of IPv4. */
static bool loads_protocol(struct str name, struct str data)
{
    enum { PROTOCOL_OFFSET = 9 };

    if (str_eq(name, STR("meta")))
        return nft_number(data, NFTA_META_KEY) == NFT_META_L4PROTO;
    return str_eq(name, STR("payload")) &&
           nft_number(data, NFTA_PAYLOAD_BASE) == NFT_PAYLOAD_NETWORK_HEADER &&
           nft_number(data, NFTA_PAYLOAD_OFFSET) == PROTOCOL_OFFSET &&
           nft_number(data, NFTA_PAYLOAD_LEN) == 1;
}

static enum field loaded_field(enum field before, struct str name, struct str data)
{
    if (str_eq(name, STR("ct")) && nft_number(data, NFTA_CT_KEY) == NFT_CT_STATUS)
        return FIELD_STATUS;
    if (before == FIELD_STATUS && str_eq(name, STR("bitwise")) &&
        (word_attribute(data, NFTA_BITWISE_MASK) & IPS_DST_NAT))
        return FIELD_DNAT;
    if (loads_protocol(name, data))
        return FIELD_PROTOCOL;
    if (str_eq(name, STR("payload")) &&
        nft_number(data, NFTA_PAYLOAD_BASE) == NFT_PAYLOAD_TRANSPORT_HEADER &&
        nft_number(data, NFTA_PAYLOAD_OFFSET) == PORT_OFFSET &&
        nft_number(data, NFTA_PAYLOAD_LEN) == sizeof(uint16_t))
        return FIELD_PORT;
    return FIELD_OTHER;
}

static bool is_helper_target(struct str data)
{
    struct str options = nft_attribute(data, NFTA_TARGET_INFO);
    size_t at = offsetof(struct xt_ct_target_info, helper);

    return str_eq(nft_name(data, NFTA_TARGET_NAME), STR("CT")) && options.n > at && options.p[at];
}

static void evaluate_expression(struct evaluation *e, struct str name, struct str data)
{
    if (str_eq(name, STR("cmp")) || str_eq(name, STR("range")) || str_eq(name, STR("lookup"))) {
        evaluate_test(e, name, data);
    } else if (str_eq(name, STR("match"))) {
        evaluate_xt_match(e, data);
    } else if (str_eq(name, STR("immediate"))) {
        struct str verdict =
            nft_attribute(nft_attribute(data, NFTA_IMMEDIATE_DATA), NFTA_DATA_VERDICT);

        e->accepts =
            nft_number(verdict, NFTA_VERDICT_CODE) == NF_ACCEPT ||
            str_ends(nft_name(verdict, NFTA_VERDICT_CHAIN), STR("-user-limit-accept")); /* ufw */
        e->refuses = nft_number(verdict, NFTA_VERDICT_CODE) == NF_DROP;
    } else if (str_eq(name, STR("target"))) {
        e->refuses = str_eq(nft_name(data, NFTA_TARGET_NAME), STR("REJECT"));
        e->sets_helper |= is_helper_target(data);
    } else if (str_eq(name, STR("objref"))) {
        e->has_condition = true;
        e->sets_helper |= nft_number(data, NFTA_OBJREF_IMM_TYPE) == NFT_OBJECT_CT_HELPER;
    } else if (str_eq(name, STR("reject"))) {
        e->refuses = true;
    } else if (!str_eq(name, STR("counter")) && !str_eq(name, STR("log"))) {
        e->has_condition = true;
        e->loaded = loaded_field(e->loaded, name, data);
    }
}

static struct evaluation evaluate(struct str rules, const struct nft_object *rule, uint16_t port)
{
    struct str list = nft_attribute(rule->attributes, NFTA_RULE_EXPRESSIONS), expression;
    struct evaluation e = {.rules = rules, .rule = rule, .port = port};
    uint16_t type;

    while (nft_next_attribute(&list, &type, &expression))
        evaluate_expression(&e, nft_name(expression, NFTA_EXPR_NAME),
                            nft_attribute(expression, NFTA_EXPR_DATA));
    return e;
}

/* ---- chains ---- */

static bool is_foreign_input_filter(const struct nft_object *chain)
{
    struct str hook = nft_attribute(chain->attributes, NFTA_CHAIN_HOOK);

    return nft_family_name(chain->family) && !str_eq(chain->table, STR(NFT_CAPTURE_NAME)) &&
           !str_eq(chain->table, STR(NFT_GUARD_NAME)) &&
           nft_number(hook, NFTA_HOOK_HOOKNUM) == NF_INET_LOCAL_IN &&
           str_eq(nft_name(chain->attributes, NFTA_CHAIN_TYPE), STR("filter"));
}

static bool chain_refuses(struct str rules, const struct nft_object *chain, uint16_t port,
                          bool is_translated)
{
    bool refuses_rest = nft_number(chain->attributes, NFTA_CHAIN_POLICY) == NF_DROP;
    struct str name = nft_name(chain->attributes, NFTA_CHAIN_NAME), rest = rules;
    struct nft_object rule;

    while (next_in_table(&rest, NFT_MSG_NEWRULE, chain, &rule)) {
        struct evaluation e = evaluate(rules, &rule, port);
        bool is_in_chain = str_eq(nft_name(rule.attributes, NFTA_RULE_CHAIN), name);
        bool applies = e.names_port || (e.names_dnat && is_translated && is_in_chain);

        if (e.accepts && applies && !e.is_mismatch)
            return false;
        refuses_rest |= e.refuses && !e.has_condition && is_in_chain;
    }
    return refuses_rest;
}

static bool find_refusal(struct str rules, uint16_t port, bool is_translated, struct buf *chain)
{
    struct str rest = rules;
    struct nft_object c;

    while (nft_next_object(&rest, NFT_MSG_NEWCHAIN, &c)) {
        if (!is_foreign_input_filter(&c) || !chain_refuses(rules, &c, port, is_translated))
            continue;
        buf_printf(chain, "%s %.*s %.*s", nft_family_name(c.family), STR_ARG(c.table),
                   STR_ARG(nft_name(c.attributes, NFTA_CHAIN_NAME)));
        return true;
    }
    return false;
}

bool firewall_refuses(struct str rules, uint16_t port, struct buf *chain)
{
    return find_refusal(rules, port, false, chain);
}

bool firewall_refuses_translated(struct str rules, uint16_t port, struct buf *chain)
{
    return find_refusal(rules, port, true, chain);
}

static bool table_names(struct str rules, const struct nft_object *chain, struct str text)
{
    struct nft_object rule;
    size_t at;

    while (next_in_table(&rules, NFT_MSG_NEWRULE, chain, &rule)) {
        if (str_find(nft_attribute(rule.attributes, NFTA_RULE_EXPRESSIONS), text, &at))
            return true;
    }
    return false;
}

bool firewall_drops_ipv6_from(struct str rules, const char *interface, struct buf *chain)
{
    struct str rest = rules;
    struct nft_object c;

    while (nft_next_object(&rest, NFT_MSG_NEWCHAIN, &c)) {
        struct str hook = nft_attribute(c.attributes, NFTA_CHAIN_HOOK);

        if (c.family != NFPROTO_IPV6 || nft_number(hook, NFTA_HOOK_HOOKNUM) != NF_INET_FORWARD ||
            nft_number(c.attributes, NFTA_CHAIN_POLICY) != NF_DROP ||
            table_names(rules, &c, str_from(interface)))
            continue;
        buf_printf(chain, "ip6 %.*s %.*s", STR_ARG(c.table),
                   STR_ARG(nft_name(c.attributes, NFTA_CHAIN_NAME)));
        return true;
    }
    return false;
}

bool firewall_has_chain(struct str rules, struct str prefix)
{
    struct nft_object c;

    while (nft_next_object(&rules, NFT_MSG_NEWCHAIN, &c)) {
        if (str_starts(nft_name(c.attributes, NFTA_CHAIN_NAME), prefix))
            return true;
    }
    return false;
}

bool firewall_has_conditions(struct str rules, struct str chain)
{
    struct nft_object rule;

    while (nft_next_object(&rules, NFT_MSG_NEWRULE, &rule)) {
        struct str expressions = nft_attribute(rule.attributes, NFTA_RULE_EXPRESSIONS), expression;
        uint16_t type;

        if (!str_eq(nft_name(rule.attributes, NFTA_RULE_CHAIN), chain))
            continue;
        while (nft_next_attribute(&expressions, &type, &expression)) {
            if (!str_has_word(STR("counter immediate"), nft_name(expression, NFTA_EXPR_NAME)))
                return true;
        }
    }
    return false;
}

/* ---- rules of other programs ---- */

bool firewall_has_helper(struct str rules, uint16_t port, struct buf *where)
{
    struct str rest = rules;
    struct nft_object rule;

    while (nft_next_foreign_rule(&rest, &rule)) {
        struct evaluation e = evaluate(rules, &rule, port);

        if (e.sets_helper && e.names_port && !e.is_mismatch) {
            nft_locate_rule(rules, &rule, where);
            return true;
        }
    }
    return false;
}

/* A test of the destination address: its first bytes under a mask. */
struct destination_test {
    uint8_t family;
    struct str value, mask; /* mask: empty if all bits count */
};

static uint8_t loaded_destination(struct str name, struct str data)
{
    enum { DESTINATION4 = 16, DESTINATION6 = 24 }; /* offsets in the headers of IP */
    int64_t offset = nft_number(data, NFTA_PAYLOAD_OFFSET);

    if (!str_eq(name, STR("payload")) ||
        nft_number(data, NFTA_PAYLOAD_BASE) != NFT_PAYLOAD_NETWORK_HEADER)
        return 0;
    if (offset == DESTINATION4)
        return 4;
    return offset == DESTINATION6 ? 6 : 0;
}

static bool find_destination_test(const struct nft_object *rule, struct destination_test *out)
{
    struct str list = nft_attribute(rule->attributes, NFTA_RULE_EXPRESSIONS), expression;
    uint16_t type;

    *out = (struct destination_test){0};
    while (nft_next_attribute(&list, &type, &expression)) {
        struct str name = nft_name(expression, NFTA_EXPR_NAME),
                   data = nft_attribute(expression, NFTA_EXPR_DATA);

        if (out->family && str_eq(name, STR("bitwise"))) {
            out->mask = nft_attribute(nft_attribute(data, NFTA_BITWISE_MASK), NFTA_DATA_VALUE);
        } else if (out->family && str_eq(name, STR("cmp")) &&
                   nft_number(data, NFTA_CMP_OP) == NFT_CMP_EQ) {
            out->value = nft_attribute(nft_attribute(data, NFTA_CMP_DATA), NFTA_DATA_VALUE);
            return true;
        } else {
            *out = (struct destination_test){.family = loaded_destination(name, data)};
        }
    }
    return false;
}

static bool passes_test(const struct destination_test *t, const struct addr *a)
{
    bool passes = a->family == t->family && t->value.n <= sizeof(a->ip);

    for (size_t i = 0; passes && i < t->value.n; i++)
        passes = (a->ip[i] & (i < t->mask.n ? (uint8_t)t->mask.p[i] : UINT8_MAX)) ==
                 (uint8_t)t->value.p[i];
    return passes;
}

static bool is_for_outbound(struct str chain)
{
    static const char *const words[] = {"output", "OUTPUT", "forward", "FORWARD"};
    size_t at;

    for (size_t i = 0; i < COUNT(words); i++) {
        if (str_find(chain, str_from(words[i]), &at))
            return true;
    }
    return false;
}

bool firewall_names_destination(struct str rules, const struct addr *list, size_t count,
                                struct buf *where)
{
    struct destination_test test;
    struct str rest = rules;
    struct nft_object rule;

    while (nft_next_foreign_rule(&rest, &rule)) {
        struct str chain = nft_name(rule.attributes, NFTA_RULE_CHAIN);
        bool is_for_docker = str_eq(chain, STR("DOCKER-USER"));

        if (!(is_for_docker || is_for_outbound(chain)) || !find_destination_test(&rule, &test))
            continue;
        for (size_t i = 0; i < count; i++) {
            struct evaluation e;

            if (!passes_test(&test, &list[i]))
                continue;
            e = evaluate(rules, &rule, list[i].port);
            if (!e.is_mismatch && (e.refuses || is_for_docker)) {
                nft_locate_rule(rules, &rule, where);
                return true;
            }
        }
    }
    return false;
}

struct mark_use {
    bool is_loaded;    /* the register has a mark */
    uint32_t constant; /* bits that the rule itself has put into the register */
    uint32_t set, tested;
    bool translates;
};

static bool byte_is_zero(struct str bytes, size_t at)
{
    return bytes.n > at && bytes.p[at] == 0;
}

static void follow_access(struct mark_use *u, bool is_mark, struct str source_register)
{
    if (source_register.n > 0) {
        u->set |= is_mark ? u->constant : 0;
    } else {
        u->is_loaded = is_mark;
        u->constant = 0;
    }
}

static void follow_target(struct mark_use *u, struct str name, struct str options)
{
    /* A CONNMARK that only copies has 0 there. */
    if (str_has_word(STR("MARK CONNMARK"), name))
        u->set |= first_word(options);
    u->translates |= str_has_word(STR("MASQUERADE SNAT DNAT REDIRECT"), name);
}

static void follow_marks(struct mark_use *u, struct str name, struct str data)
{
    if (str_eq(name, STR("meta"))) {
        follow_access(u, nft_number(data, NFTA_META_KEY) == NFT_META_MARK,
                      nft_attribute(data, NFTA_META_SREG));
    } else if (str_eq(name, STR("ct"))) {
        follow_access(u, nft_number(data, NFTA_CT_KEY) == NFT_CT_MARK,
                      nft_attribute(data, NFTA_CT_SREG));
    } else if (str_eq(name, STR("bitwise"))) {
        u->constant = word_attribute(data, NFTA_BITWISE_XOR);
    } else if (str_eq(name, STR("immediate"))) {
        u->constant = word_attribute(data, NFTA_IMMEDIATE_DATA);
    } else if (str_eq(name, STR("cmp"))) {
        if (u->is_loaded && nft_number(data, NFTA_CMP_OP) == NFT_CMP_EQ)
            u->tested |= word_attribute(data, NFTA_CMP_DATA);
    } else if (str_eq(name, STR("match"))) {
        struct str options = nft_attribute(data, NFTA_MATCH_INFO);

        if (str_has_word(STR("mark connmark"), nft_name(data, NFTA_MATCH_NAME)) &&
            byte_is_zero(options, offsetof(struct xt_connmark_mtinfo1, invert)))
            u->tested |= first_word(options);
    } else if (str_eq(name, STR("target"))) {
        follow_target(u, nft_name(data, NFTA_TARGET_NAME), nft_attribute(data, NFTA_TARGET_INFO));
    } else {
        u->translates |= str_has_word(STR("masq nat redir"), name);
        follow_access(u, false, STR_NONE);
    }
}

bool firewall_uses_marks(struct str rules, uint32_t mask, struct buf *where)
{
    struct str rest = rules;
    struct nft_object rule;

    while (nft_next_foreign_rule(&rest, &rule)) {
        struct str list = nft_attribute(rule.attributes, NFTA_RULE_EXPRESSIONS), expression;
        struct mark_use u = {0};
        uint16_t type;

        while (nft_next_attribute(&list, &type, &expression))
            follow_marks(&u, nft_name(expression, NFTA_EXPR_NAME),
                         nft_attribute(expression, NFTA_EXPR_DATA));
        if (mask & (u.set | (u.translates ? u.tested : 0))) {
            nft_locate_rule(rules, &rule, where);
            return true;
        }
    }
    return false;
}
