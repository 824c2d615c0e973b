#include "cmd/agent/ruleset/firewall.h"

#include <string.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/xt_CT.h>
#include <linux/netfilter/xt_connmark.h>

#include "cmd/agent/ruleset/nft_dump.h"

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

/* ---- chains ---- */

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

static bool is_at_ingress(const struct nft_object *chain)
{
    int64_t hook = nft_number(nft_attribute(chain->attributes, NFTA_CHAIN_HOOK), NFTA_HOOK_HOOKNUM);

    return (chain->family == NFPROTO_NETDEV && hook == NF_NETDEV_INGRESS) ||
           (chain->family == NFPROTO_INET && hook == NF_INET_NUMHOOKS); /* NF_INET_INGRESS */
}

static bool has_rule(struct str rules, const struct nft_object *chain, struct str name)
{
    struct nft_object rule;

    while (nft_next_object(&rules, NFT_MSG_NEWRULE, &rule)) {
        if (rule.family == chain->family && str_eq(rule.table, chain->table) &&
            str_eq(nft_name(rule.attributes, NFTA_RULE_CHAIN), name))
            return true;
    }
    return false;
}

bool firewall_filters_ingress(struct str rules, struct buf *where)
{
    struct str rest = rules;
    struct nft_object chain;

    while (nft_next_object(&rest, NFT_MSG_NEWCHAIN, &chain)) {
        struct str name = nft_name(chain.attributes, NFTA_CHAIN_NAME);

        if (!is_at_ingress(&chain) || (nft_number(chain.attributes, NFTA_CHAIN_POLICY) != NF_DROP &&
                                       !has_rule(rules, &chain, name)))
            continue;
        buf_printf(where, "chain %.*s in table %s %.*s", STR_ARG(name),
                   chain.family == NFPROTO_NETDEV ? "netdev" : "inet", STR_ARG(chain.table));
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

static bool is_helper_target(struct str data)
{
    struct str options = nft_attribute(data, NFTA_TARGET_INFO);
    size_t at = offsetof(struct xt_ct_target_info, helper);

    return str_eq(nft_name(data, NFTA_TARGET_NAME), STR("CT")) && options.n > at && options.p[at];
}

static bool sets_helper(const struct nft_object *rule)
{
    struct str list = nft_attribute(rule->attributes, NFTA_RULE_EXPRESSIONS), expression;
    uint16_t type;

    while (nft_next_attribute(&list, &type, &expression)) {
        struct str name = nft_name(expression, NFTA_EXPR_NAME),
                   data = nft_attribute(expression, NFTA_EXPR_DATA);

        if ((str_eq(name, STR("target")) && is_helper_target(data)) ||
            (str_eq(name, STR("objref")) &&
             nft_number(data, NFTA_OBJREF_IMM_TYPE) == NFT_OBJECT_CT_HELPER))
            return true;
    }
    return false;
}

bool firewall_has_helper(struct str rules, const struct rule_packet *packet, struct buf *where)
{
    struct rule_packet without_port = *packet;
    struct str rest = rules;
    struct nft_object rule;

    without_port.to.port = 0;
    while (nft_next_foreign_rule(&rest, &rule)) {
        if (sets_helper(&rule) && !rule_match(&rule, rules, packet).is_mismatch &&
            rule_match(&rule, rules, &without_port).is_mismatch) {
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

/* Matches a rule with a call to `to` whose source, user and interfaces are not known. */
static struct rule_result match_any_caller(const struct nft_object *rule, struct str sets,
                                           const struct addr *to)
{
    const struct rule_packet p = {.to = *to,
                                  .in.is_unknown = true,
                                  .out.is_unknown = true,
                                  .user = RULE_NO_USER,
                                  .asks_kernel = true};

    return rule_match(rule, sets, &p);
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
            struct rule_result r;

            if (!passes_test(&test, &list[i]))
                continue;
            r = match_any_caller(&rule, rules, &list[i]);
            if (!r.is_mismatch && (is_for_docker || (r.has_verdict && r.verdict == NF_DROP))) {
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
