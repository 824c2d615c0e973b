/* Words, values and sets of a script: see nft_rule.h. */
#include <endian.h>
#include <linux/if_packet.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_conntrack_tuple_common.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/rtnetlink.h>
#include <netinet/tcp.h>
#include <string.h>

#include "cmd/agent/capture/nft_rule.h"
#include "mesh/base/addr.h"

#define ELEMENT_BYTES_MAX 128u /* with the headers of its attributes */
#define TYPE_ID_BITS      6    /* that each part of a concatenation has in the type's id */

/* The kernel stores `id` and the byte order of a set without reading them: `nft list` prints the
 * elements by them. */
/* clang-format off */
static const struct {
    uint8_t size, id;
    bool is_host_order;
} types[] = {
    [NFT_TYPE_NONE]         = { 0,  0, false},
    [NFT_TYPE_IPV4]         = { 4,  7, false},
    [NFT_TYPE_IPV6]         = {16,  8, false},
    [NFT_TYPE_PORT]         = { 2, 13, false},
    [NFT_TYPE_PROTOCOL]     = { 1, 12, false},
    [NFT_TYPE_INTERFACE]    = {16, 41, true},
    [NFT_TYPE_MARK]         = { 4, 19, true},
    [NFT_TYPE_USER]         = { 4, 24, true},
    [NFT_TYPE_GROUP]        = { 4, 25, true},
    [NFT_TYPE_SEQUENCE]     = { 4,  4, false},
    [NFT_TYPE_LENGTH]       = { 2,  4, false},
    [NFT_TYPE_ZONE]         = { 2,  4, true},
    [NFT_TYPE_BOOLEAN]      = { 1,  4, true},
    [NFT_TYPE_TCP_FLAGS]    = { 1, 15, false},
    [NFT_TYPE_CT_STATE]     = { 4, 26, true},
    [NFT_TYPE_CT_STATUS]    = { 4, 28, true},
    [NFT_TYPE_CT_DIRECTION] = { 1, 27, true},
    [NFT_TYPE_ADDRESS_TYPE] = { 4, 38, true},
    [NFT_TYPE_ETHERNET]     = { 6,  9, false},
    [NFT_TYPE_PACKET_TYPE]  = { 1, 31, true},
};

static const struct {
    const char *name;
    enum nft_type type;
    uint32_t value;
} symbols[] = {
    {"tcp",         NFT_TYPE_PROTOCOL,     IPPROTO_TCP},
    {"udp",         NFT_TYPE_PROTOCOL,     IPPROTO_UDP},
    {"fin",         NFT_TYPE_TCP_FLAGS,    TH_FIN},
    {"syn",         NFT_TYPE_TCP_FLAGS,    TH_SYN},
    {"rst",         NFT_TYPE_TCP_FLAGS,    TH_RST},
    {"psh",         NFT_TYPE_TCP_FLAGS,    TH_PUSH},
    {"ack",         NFT_TYPE_TCP_FLAGS,    TH_ACK},
    {"established", NFT_TYPE_CT_STATE,     NF_CT_STATE_BIT(IP_CT_ESTABLISHED)},
    {"new",         NFT_TYPE_CT_STATE,     NF_CT_STATE_BIT(IP_CT_NEW)},
    {"invalid",     NFT_TYPE_CT_STATE,     NF_CT_STATE_INVALID_BIT},
    {"untracked",   NFT_TYPE_CT_STATE,     NF_CT_STATE_UNTRACKED_BIT},
    {"dnat",        NFT_TYPE_CT_STATUS,    IPS_DST_NAT},
    {"original",    NFT_TYPE_CT_DIRECTION, IP_CT_DIR_ORIGINAL},
    {"reply",       NFT_TYPE_CT_DIRECTION, IP_CT_DIR_REPLY},
    {"local",       NFT_TYPE_ADDRESS_TYPE, RTN_LOCAL},
    {"host",        NFT_TYPE_PACKET_TYPE,  PACKET_HOST},
};
/* clang-format on */

/* ---- words ---- */

struct str nft_word(struct nft_command *c)
{
    struct str word = STR_NONE;

    while (word.n == 0 && str_next(&c->rest, ' ', &word))
        ;
    if (str_ends(word, STR(",")) || str_ends(word, STR(";")))
        word.n--;
    c->word = word;
    return word;
}

bool nft_accept(struct nft_command *c, const char *words)
{
    struct nft_command ahead = *c;
    struct str wanted = str_from(words), word;

    while (str_next(&wanted, ' ', &word)) {
        if (!str_eq(nft_word(&ahead), word))
            return false;
    }
    *c = ahead;
    return true;
}

/* ---- values ---- */

size_t nft_type_size(enum nft_type type)
{
    return types[type].size;
}

static bool parse_hex(struct str digits, uint64_t *out)
{
    static const char alphabet[] = "0123456789abcdef";

    *out = 0;
    for (size_t i = 0; i < digits.n; i++) {
        const char *at = memchr(alphabet, digits.p[i], sizeof(alphabet) - 1);

        if (!at)
            return false;
        *out = *out << 4 | (uint64_t)(at - alphabet);
    }
    return digits.n > 0 && digits.n <= 8;
}

static bool parse_term(enum nft_type type, struct str text, uint64_t *out)
{
    for (size_t i = 0; i < COUNT(symbols); i++) {
        if (symbols[i].type == type && str_eq(text, str_from(symbols[i].name))) {
            *out = symbols[i].value;
            return true;
        }
    }
    if (str_starts(text, STR("0x")))
        return parse_hex(str_sub(text, 2, text.n), out);
    return str_uint(text, 0, UINT32_MAX, out);
}

/* "53", "0x35", "syn" or "(syn|ack)". */
static bool parse_number(enum nft_type type, struct str text, struct nft_value *out)
{
    bool is_little = types[type].is_host_order && BYTE_ORDER == LITTLE_ENDIAN;
    uint64_t number = 0, bits;
    struct str term;

    if (str_starts(text, STR("(")) && str_ends(text, STR(")")))
        text = str_sub(text, 1, text.n - 2);
    if (text.n == 0)
        return false;
    while (str_next(&text, '|', &term)) {
        if (!parse_term(type, term, &bits))
            return false;
        number |= bits;
    }
    for (size_t i = 0; i < out->size; i++, number >>= 8)
        out->bytes[is_little ? i : out->size - 1 - i] = (uint8_t)number;
    return number == 0;
}

/* "02:42:ac:11:00:01" */
static bool parse_ethernet(struct str text, struct nft_value *out)
{
    struct str part;
    uint64_t byte;

    for (size_t i = 0; i < out->size; i++) {
        if (!str_next(&text, ':', &part) || part.n != 2 || !parse_hex(part, &byte))
            return false;
        out->bytes[i] = (uint8_t)byte;
    }
    return text.n == 0;
}

bool nft_parse_value(enum nft_type type, struct str text, struct nft_value *out)
{
    struct addr a;

    *out = (struct nft_value){.size = types[type].size};
    if (type == NFT_TYPE_IPV4 || type == NFT_TYPE_IPV6) {
        if (!addr_parse_ip(text, &a) || a.family != (type == NFT_TYPE_IPV4 ? 4 : 6))
            return false;
        memcpy(out->bytes, a.ip, out->size);
        return true;
    }
    if (type == NFT_TYPE_ETHERNET)
        return parse_ethernet(text, out);
    if (type != NFT_TYPE_INTERFACE)
        return parse_number(type, text, out);
    /* The name of an interface has no space, and may have any other character. */
    if (text.n < 3 || text.n - 2 >= out->size || text.p[0] != '"' || text.p[text.n - 1] != '"')
        return false;
    memcpy(out->bytes, text.p + 1, text.n - 2);
    return true;
}

/* ---- sets ---- */

/* Each part of a concatenation fills whole registers. */
static size_t key_size(const struct nft_set *set)
{
    size_t first = types[set->key[0]].size, second = types[set->key[1]].size;

    return second ? nft_align(first) + nft_align(second) : first;
}

/* Records of type, length and value: 0 is the order of the keys, and 1 that of the data. */
static void put_byte_orders(struct nft_message *m, const struct nft_set *set)
{
    const enum nft_type parts[] = {set->key[0], set->data};
    uint8_t records[COUNT(parts)][2 + sizeof(uint32_t)];

    for (size_t i = 0; i < COUNT(parts); i++) {
        uint32_t order = types[parts[i]].is_host_order ? 1 : 2;

        records[i][0] = (uint8_t)i;
        records[i][1] = sizeof(order);
        memcpy(&records[i][2], &order, sizeof(order));
    }
    nft_put(m, NFTA_SET_USERDATA, records, set->data ? sizeof(records) : sizeof(records[0]));
}

void nft_encode_set(struct nft_command *c, struct nft_set *set)
{
    uint32_t key_id = types[set->key[0]].id;
    uint64_t timeout = htobe64(set->timeout_ms);
    struct nft_message m;

    if (set->key[1])
        key_id = key_id << TYPE_ID_BITS | types[set->key[1]].id;
    set->id = ++c->set_count;
    nft_message_init(&m, NFT_MSG_NEWSET, NLM_F_CREATE, c->family, c->line);
    nft_put_name(&m, NFTA_SET_TABLE, c->table);
    nft_put_name(&m, NFTA_SET_NAME, set->name);
    nft_put_u32(&m, NFTA_SET_ID, set->id);
    nft_put_u32(&m, NFTA_SET_FLAGS, set->flags);
    nft_put_u32(&m, NFTA_SET_KEY_TYPE, key_id);
    nft_put_u32(&m, NFTA_SET_KEY_LEN, (uint32_t)key_size(set));
    if (set->data) {
        nft_put_u32(&m, NFTA_SET_DATA_TYPE, types[set->data].id);
        nft_put_u32(&m, NFTA_SET_DATA_LEN, types[set->data].size);
    }
    if (set->timeout_ms)
        nft_put(&m, NFTA_SET_TIMEOUT, &timeout, sizeof(timeout));
    if (set->size) {
        struct nlattr *description = nft_nest_begin(&m, NFTA_SET_DESC);

        nft_put_u32(&m, NFTA_SET_DESC_SIZE, set->size);
        nft_nest_end(&m, description);
    }
    if (!set->key[1])
        put_byte_orders(&m, set);
    nft_message_append(&m, c->out);
}

static bool parse_key(struct nft_command *c, const struct nft_set *set, struct nft_value *key)
{
    struct nft_value second;

    if (!nft_parse_value(set->key[0], nft_word(c), key))
        return false;
    if (!set->key[1])
        return true;
    if (!nft_accept(c, ".") || !nft_parse_value(set->key[1], nft_word(c), &second))
        return false;
    memcpy(key->bytes + nft_align(key->size), second.bytes, second.size);
    key->size = key_size(set);
    return true;
}

static bool put_element(struct nft_command *c, const struct nft_set *set, struct nft_message *m)
{
    struct nlattr *element = nft_nest_begin(m, NFTA_LIST_ELEM);
    struct nft_value value;

    if (!parse_key(c, set, &value))
        return false;
    nft_put_data(m, NFTA_SET_ELEM_KEY, value.bytes, value.size);
    if (set->data) {
        if (!nft_accept(c, ":") || !nft_parse_value(set->data, nft_word(c), &value))
            return false;
        nft_put_data(m, NFTA_SET_ELEM_DATA, value.bytes, value.size);
    }
    nft_nest_end(m, element);
    return true;
}

bool nft_encode_elements(struct nft_command *c, unsigned type, const struct nft_set *set)
{
    bool is_complete = false;

    while (!is_complete) {
        struct nft_message m;
        struct nlattr *list;

        nft_message_init(&m, type, type == NFT_MSG_NEWSETELEM ? NLM_F_CREATE : 0, c->family,
                         c->line);
        nft_put_name(&m, NFTA_SET_ELEM_LIST_TABLE, c->table);
        nft_put_name(&m, NFTA_SET_ELEM_LIST_SET, set->name);
        if (set->id)
            nft_put_u32(&m, NFTA_SET_ELEM_LIST_SET_ID, set->id);
        list = nft_nest_begin(&m, NFTA_SET_ELEM_LIST_ELEMENTS);
        while (!is_complete && m.header.nlmsg_len + ELEMENT_BYTES_MAX <= NFT_MESSAGE_BYTES) {
            if (!put_element(c, set, &m))
                return false;
            is_complete = nft_accept(c, "}");
        }
        nft_nest_end(&m, list);
        nft_message_append(&m, c->out);
    }
    return true;
}
