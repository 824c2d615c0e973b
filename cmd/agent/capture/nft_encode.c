#include "cmd/agent/capture/nft_encode.h"

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>

#include "cmd/agent/capture/nft_rule.h"

#define QUOTE_BYTES 200u /* of a line, in an error */

struct keyword {
    const char *name;
    uint32_t value;
};

static const struct keyword families[] = {
    {"inet", NFPROTO_INET},
    {"ip", NFPROTO_IPV4},
    {"ip6", NFPROTO_IPV6},
    {"bridge", NFPROTO_BRIDGE}, /* its hooks have the numbers of theirs */
};

static const struct keyword hooks[] = {
    {"prerouting", NF_INET_PRE_ROUTING},   {"input", NF_INET_LOCAL_IN},
    {"forward", NF_INET_FORWARD},          {"output", NF_INET_LOCAL_OUT},
    {"postrouting", NF_INET_POST_ROUTING},
};

static const struct keyword key_types[] = {
    {"ipv4_addr", NFT_TYPE_IPV4},
    {"ipv6_addr", NFT_TYPE_IPV6},
    {"inet_service", NFT_TYPE_PORT},
};

static bool read_keyword(struct nft_command *c, const struct keyword *rows, size_t count,
                         uint32_t *out)
{
    struct str word = nft_word(c);

    for (size_t i = 0; i < count; i++) {
        if (str_eq(word, str_from(rows[i].name))) {
            *out = rows[i].value;
            return true;
        }
    }
    return false;
}

/* ---- commands ---- */

static bool encode_table(struct nft_command *c, unsigned type)
{
    struct nft_message m;

    nft_message_init(&m, type, 0, c->family, c->line);
    nft_put_name(&m, NFTA_TABLE_NAME, c->table);
    if (type == NFT_MSG_NEWTABLE)
        nft_put_u32(&m, NFTA_TABLE_FLAGS, nft_accept(c, "{ flags owner }") ? NFT_TABLE_F_OWNER : 0);
    nft_message_append(&m, c->out);
    return true;
}

static bool put_hook(struct nft_command *c, struct nft_message *m)
{
    uint32_t number;
    uint64_t distance;
    struct nlattr *hook;
    struct str priority;
    bool is_negative;

    nft_put_name(m, NFTA_CHAIN_TYPE, nft_word(c));
    if (!nft_accept(c, "hook") || !read_keyword(c, hooks, COUNT(hooks), &number) ||
        !nft_accept(c, "priority"))
        return false;
    priority = nft_word(c);
    is_negative = str_starts(priority, STR("-"));
    if (!str_uint(str_sub(priority, is_negative, priority.n), 0, INT32_MAX, &distance))
        return false;
    hook = nft_nest_begin(m, NFTA_CHAIN_HOOK);
    nft_put_u32(m, NFTA_HOOK_HOOKNUM, number);
    nft_put_u32(m, NFTA_HOOK_PRIORITY, (uint32_t)(is_negative ? -distance : distance));
    nft_nest_end(m, hook);
    nft_put_u32(m, NFTA_CHAIN_POLICY, NF_ACCEPT);
    return nft_accept(c, "policy accept }");
}

static bool encode_chain(struct nft_command *c, unsigned type)
{
    struct nft_message m;

    nft_message_init(&m, type, NLM_F_CREATE, c->family, c->line);
    nft_put_name(&m, NFTA_CHAIN_TABLE, c->table);
    nft_put_name(&m, NFTA_CHAIN_NAME, nft_word(c));
    if (c->word.n == 0 || (nft_accept(c, "{ type") && !put_hook(c, &m)))
        return false;
    nft_message_append(&m, c->out);
    return true;
}

static bool encode_delete_chain(struct nft_command *c, unsigned type)
{
    struct nft_message m;

    nft_message_init(&m, type, 0, c->family, c->line);
    nft_put_name(&m, NFTA_CHAIN_TABLE, c->table);
    nft_put_name(&m, NFTA_CHAIN_NAME, nft_word(c));
    nft_message_append(&m, c->out);
    return c->word.n > 0;
}

/* Deleting a rule without naming one empties the chain. */
static bool encode_flush(struct nft_command *c, unsigned type)
{
    struct nft_message m;

    nft_message_init(&m, type, 0, c->family, c->line);
    nft_put_name(&m, NFTA_RULE_TABLE, c->table);
    nft_put_name(&m, NFTA_RULE_CHAIN, nft_word(c));
    nft_message_append(&m, c->out);
    return c->word.n > 0;
}

static bool encode_rule(struct nft_command *c, unsigned type)
{
    (void)type;
    return nft_encode_rule(c, nft_word(c));
}

static bool encode_new_set(struct nft_command *c, unsigned type)
{
    struct nft_set set = {.name = nft_word(c)};
    uint32_t first, second = NFT_TYPE_NONE;
    uint64_t seconds;

    (void)type;
    if (!nft_accept(c, "{ type") || !read_keyword(c, key_types, COUNT(key_types), &first) ||
        (nft_accept(c, ".") && !read_keyword(c, key_types, COUNT(key_types), &second)))
        return false;
    set.key[0] = (enum nft_type)first;
    set.key[1] = (enum nft_type)second;
    if (nft_accept(c, "flags dynamic timeout timeout")) {
        struct str text = nft_word(c);

        if (!str_ends(text, STR("s")) ||
            !str_uint(str_sub(text, 0, text.n - 1), 1, UINT32_MAX, &seconds))
            return false;
        set.flags = NFT_SET_EVAL | NFT_SET_TIMEOUT;
        set.timeout_ms = seconds * 1000;
    }
    nft_encode_set(c, &set);
    return nft_accept(c, "}");
}

static bool encode_delete_set(struct nft_command *c, unsigned type)
{
    struct nft_message m;

    nft_message_init(&m, type, 0, c->family, c->line);
    nft_put_name(&m, NFTA_SET_TABLE, c->table);
    nft_put_name(&m, NFTA_SET_NAME, nft_word(c));
    nft_message_append(&m, c->out);
    return c->word.n > 0;
}

static enum nft_type type_of(struct str text)
{
    struct nft_value v;

    if (nft_parse_value(NFT_TYPE_IPV4, text, &v))
        return NFT_TYPE_IPV4;
    return nft_parse_value(NFT_TYPE_IPV6, text, &v) ? NFT_TYPE_IPV6 : NFT_TYPE_PORT;
}

/* The first element shows the type of the keys; the kernel compares their size with the set's. */
static bool encode_elements(struct nft_command *c, unsigned type)
{
    struct nft_set set = {.name = nft_word(c)};
    struct nft_command ahead;

    if (!nft_accept(c, "{"))
        return false;
    ahead = *c;
    set.key[0] = type_of(nft_word(&ahead));
    if (nft_accept(&ahead, "."))
        set.key[1] = type_of(nft_word(&ahead));
    return nft_encode_elements(c, type, &set);
}

/* clang-format off */
static const struct {
    const char *name;
    bool (*encode)(struct nft_command *c, unsigned type);
    unsigned type;
} commands[] = {
    {"add rule",       encode_rule,         NFT_MSG_NEWRULE},
    {"add table",      encode_table,        NFT_MSG_NEWTABLE},
    {"delete table",   encode_table,        NFT_MSG_DELTABLE},
    {"add chain",      encode_chain,        NFT_MSG_NEWCHAIN},
    {"flush chain",    encode_flush,        NFT_MSG_DELRULE},
    {"delete chain",   encode_delete_chain, NFT_MSG_DELCHAIN},
    {"add set",        encode_new_set,      NFT_MSG_NEWSET},
    {"delete set",     encode_delete_set,   NFT_MSG_DELSET},
    {"add element",    encode_elements,     NFT_MSG_NEWSETELEM},
    {"delete element", encode_elements,     NFT_MSG_DELSETELEM},
};
/* clang-format on */

static bool encode_command(struct nft_command *c)
{
    size_t i = 0;
    uint32_t family;

    while (i < COUNT(commands) && !nft_accept(c, commands[i].name))
        i++;
    if (i == COUNT(commands)) {
        (void)nft_word(c); /* for the error */
        return false;
    }
    if (!read_keyword(c, families, COUNT(families), &family))
        return false;
    c->family = (uint8_t)family;
    c->table = nft_word(c);
    return c->table.n > 0 && commands[i].encode(c, commands[i].type) && nft_word(c).n == 0;
}

/* With one acknowledgement, silence is never taken for success. */
static void request_acknowledgement(struct buf *out, size_t offset)
{
    struct nlmsghdr *first = (void *)(out->p + offset);

    first->nlmsg_flags |= NLM_F_ACK;
}

int nft_encode(struct str script, struct buf *out, struct err *err)
{
    struct nft_command c = {.out = out};
    struct str line;
    size_t start;

    nft_batch_begin(out);
    start = out->n;
    while (!out->failed && str_next(&script, '\n', &line)) {
        c.line++;
        c.rest = line;
        if (line.n > 0 && !encode_command(&c))
            return err_set(err, ERR_INVALID, "cannot encode \"%.*s\" of the command: %.*s",
                           STR_ARG(str_sub(c.word, 0, QUOTE_BYTES)),
                           STR_ARG(str_sub(line, 0, QUOTE_BYTES)));
    }
    if (out->failed)
        return err_set(err, ERR_LIMIT, "the capture rules are too long, from line %u on", c.line);
    if (out->n == start)
        return err_set(err, ERR_INVALID, "the script has no command");
    request_acknowledgement(out, start);
    return 0;
}
