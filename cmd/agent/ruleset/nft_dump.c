#include "cmd/agent/ruleset/nft_dump.h"

#include <errno.h>
#include <string.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/xt_multiport.h>

#include "cmd/agent/capture/nft_message.h"
#include "cmd/agent/capture/nft_script.h"
#include "cmd/agent/ruleset/legacy_dump.h"

#define READ_ATTEMPTS 5 /* while others change the rules */

/* ---- attributes: one that is missing or malformed is empty ---- */

/* Inline and without calls, because a walk through the firewall spends most of its time here. */
static inline bool next_attribute(struct str *rest, uint16_t *type, struct str *value)
{
    struct nlattr header;
    size_t step;

    if (rest->n < sizeof(header))
        return false;
    memcpy(&header, rest->p, sizeof(header));
    if (header.nla_len < sizeof(header) || header.nla_len > rest->n)
        return false;
    *type = header.nla_type & (uint16_t)NLA_TYPE_MASK;
    *value = (struct str){rest->p + sizeof(header), header.nla_len - sizeof(header)};
    step = MIN(nft_align(header.nla_len), rest->n);
    *rest = (struct str){rest->p + step, rest->n - step};
    return true;
}

bool nft_next_attribute(struct str *rest, uint16_t *type, struct str *value)
{
    return next_attribute(rest, type, value);
}

struct str nft_attribute(struct str attributes, uint16_t wanted)
{
    struct str value;
    uint16_t type;

    while (next_attribute(&attributes, &type, &value)) {
        if (type == wanted)
            return value;
    }
    return STR_NONE;
}

struct str nft_name(struct str attributes, uint16_t type)
{
    struct str value = nft_attribute(attributes, type), name;

    return str_cut(&value, '\0', &name) ? name : value;
}

/* A number in network order; -1 if it has no bytes or more than four. */
static int64_t number(struct str bytes)
{
    int64_t n = 0;

    if (bytes.n == 0 || bytes.n > sizeof(uint32_t))
        return -1;
    for (size_t i = 0; i < bytes.n; i++)
        n = n << 8 | (uint8_t)bytes.p[i];
    return n;
}

int64_t nft_number(struct str attributes, uint16_t type)
{
    return number(nft_attribute(attributes, type));
}

/* All of them have their table as attribute 1. */
bool nft_next_object(struct str *rules, unsigned type, struct nft_object *out)
{
    const size_t headers = sizeof(struct nlmsghdr) + sizeof(struct nfgenmsg);
    const struct nlmsghdr *m;

    while ((m = nft_next_message(rules))) {
        struct str bytes = {(const char *)m, m->nlmsg_len};

        if (m->nlmsg_type != (NFNL_SUBSYS_NFTABLES << 8 | type) || bytes.n < headers)
            continue;
        *out = (struct nft_object){.family = (uint8_t)bytes.p[sizeof(*m)],
                                   .attributes = str_sub(bytes, headers, bytes.n)};
        out->table = nft_name(out->attributes, NFTA_CHAIN_TABLE);
        return true;
    }
    return false;
}

/* ---- reading ---- */

static int dump(int fd, unsigned type, struct buf *out)
{
    struct nft_message request;

    nft_message_init(&request, type, NLM_F_DUMP, NFPROTO_UNSPEC, 0);
    return nft_query(fd, &request, out);
}

/* Appends the rules of the foreign tables that `rules` lists. */
static int dump_foreign_rules(int fd, struct buf *rules)
{
    struct str tables = str_copy(buf_str(rules)), rest = tables;
    struct nft_message request;
    struct nft_object table;
    int error = 0;

    while (!error && nft_next_object(&rest, NFT_MSG_NEWTABLE, &table)) {
        if (!nft_is_foreign(&table))
            continue;
        nft_message_init(&request, NFT_MSG_GETRULE, NLM_F_DUMP, table.family, 0);
        nft_put_name(&request, NFTA_RULE_TABLE, table.table);
        error = nft_query(fd, &request, rules);
    }
    str_free(tables);
    return error;
}

static int dump_all(int fd, bool only_foreign, struct buf *rules)
{
    int error = legacy_dump(rules);

    if (error)
        return error;
    error = dump(fd, NFT_MSG_GETTABLE, rules);
    if (rules->n > 0 && (error == EINVAL || error == EOPNOTSUPP))
        return 0; /* the kernel has only legacy iptables */
    if (!error)
        error = dump(fd, NFT_MSG_GETCHAIN, rules);
    if (!error)
        error = only_foreign ? dump_foreign_rules(fd, rules) : dump(fd, NFT_MSG_GETRULE, rules);
    return error ? error : dump(fd, NFT_MSG_GETSET, rules);
}

static int read_rules(bool only_foreign, struct buf *rules, struct err *err)
{
    int fd = nft_socket_borrow(err), error = EINTR;

    if (fd < 0)
        return -1;
    for (unsigned i = 0; i < READ_ATTEMPTS && error == EINTR; i++) {
        buf_clear(rules);
        error = dump_all(fd, only_foreign, rules);
    }
    nft_socket_return(fd);
    errno = error;
    if (error)
        return err_errno(err, error == EPERM ? ERR_DENIED : ERR_IO,
                         "nftables does not show its rules");
    if (rules->failed)
        return err_set(err, ERR_LIMIT, "the rules of nftables are longer than %zu bytes",
                       rules->max);
    return 0;
}

int nft_dump_read(struct buf *rules, struct err *err)
{
    return read_rules(false, rules, err);
}

int nft_dump_read_foreign(struct buf *rules, struct err *err)
{
    return read_rules(true, rules, err);
}

/* ---- objects of other programs ---- */

const char *nft_family_name(uint8_t family)
{
    if (family == NFPROTO_INET)
        return "inet";
    if (family == NFPROTO_IPV4)
        return "ip";
    return family == NFPROTO_IPV6 ? "ip6" : NULL;
}

bool nft_is_own(const struct nft_object *o)
{
    return str_eq(o->table, STR(NFT_CAPTURE_NAME)) ||
           str_starts(o->table, STR(NFT_CAPTURE_NAME "-"));
}

bool nft_is_foreign(const struct nft_object *o)
{
    return nft_family_name(o->family) && !nft_is_own(o);
}

bool nft_next_foreign_rule(struct str *rules, struct nft_object *out)
{
    while (nft_next_object(rules, NFT_MSG_NEWRULE, out)) {
        if (nft_is_foreign(out) &&
            !str_starts(nft_name(out->attributes, NFTA_RULE_CHAIN), STR("WEFT_")))
            return true;
    }
    return false;
}

static unsigned position_of(struct str rules, const struct nft_object *rule, struct str chain)
{
    unsigned position = 1;
    struct nft_object o;

    while (nft_next_foreign_rule(&rules, &o) && o.attributes.p != rule->attributes.p)
        position += o.family == rule->family && str_eq(o.table, rule->table) &&
                    str_eq(nft_name(o.attributes, NFTA_RULE_CHAIN), chain);
    return position;
}

void nft_locate_rule(struct str rules, const struct nft_object *rule, struct buf *where)
{
    struct str handle = nft_attribute(rule->attributes, NFTA_RULE_HANDLE);
    struct str chain = nft_name(rule->attributes, NFTA_RULE_CHAIN);
    long long n = number(str_sub(handle, sizeof(uint32_t), handle.n));
    const char *family = nft_family_name(rule->family);

    if (str_starts(rule->table, STR(LEGACY_PREFIX)))
        buf_printf(where, "rule %lld of chain %.*s of %stables-legacy -t %.*s", n, STR_ARG(chain),
                   family, STR_ARG(str_sub(rule->table, strlen(LEGACY_PREFIX), rule->table.n)));
    else
        buf_printf(where, "rule %u (handle %lld) of chain %.*s in table %s %.*s",
                   position_of(rules, rule, chain), n, STR_ARG(chain), family,
                   STR_ARG(rule->table));
}

bool nft_multiport_has(const struct xt_multiport_v1 *m, uint16_t port)
{
    size_t count = MIN(m->count, (size_t)XT_MULTI_PORTS);

    for (size_t i = 0; i < count; i++) {
        uint16_t first = m->ports[i];

        if (m->pflags[i] && i + 1 < count)
            i++;
        if (first <= port && port <= m->ports[i])
            return true;
    }
    return false;
}
