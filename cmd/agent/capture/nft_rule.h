/* What nft_encode.c, nft_rule.c and nft_set.c share: the command that is being encoded, its values
 * and its sets.
 *
 * Errors:    functions return false, and `word` is where the command stops making sense.
 */
#pragma once

#include "cmd/agent/capture/nft_message.h"

#define NFT_VALUE_BYTES 32u /* two addresses of IPv6 */

struct nft_command {
    struct buf *out;
    struct str rest; /* of the line */
    struct str word; /* the last one that was read */
    struct str table;
    uint32_t line;
    uint32_t set_count; /* in the batch so far: each has a number */
    uint8_t family;
};

enum nft_type {
    NFT_TYPE_NONE,
    NFT_TYPE_IPV4,
    NFT_TYPE_IPV6,
    NFT_TYPE_PORT,
    NFT_TYPE_PROTOCOL,
    NFT_TYPE_INTERFACE,
    NFT_TYPE_MARK,
    NFT_TYPE_USER,
    NFT_TYPE_GROUP,
    NFT_TYPE_SEQUENCE,
    NFT_TYPE_LENGTH,
    NFT_TYPE_ZONE,
    NFT_TYPE_BOOLEAN,
    NFT_TYPE_TCP_FLAGS,
    NFT_TYPE_CT_STATE,
    NFT_TYPE_CT_STATUS,
    NFT_TYPE_CT_DIRECTION,
    NFT_TYPE_ADDRESS_TYPE,
    NFT_TYPE_ETHERNET,
    NFT_TYPE_PACKET_TYPE,
};

struct nft_value {
    uint8_t bytes[NFT_VALUE_BYTES];
    size_t size;
};

struct nft_set {
    struct str name;
    enum nft_type key[2]; /* the second is NONE, unless the key is a concatenation */
    enum nft_type data;   /* of a map */
    uint32_t flags;       /* NFT_SET_* */
    uint32_t size;        /* the number of elements, if it is fixed */
    uint32_t id;          /* by which the same batch refers to it; 0: it has only its name */
    uint64_t timeout_ms;
};

/* ---- nft_set.c ---- */

/* The next word, without a comma or semicolon at its end; empty at the end of the line. */
struct str nft_word(struct nft_command *c);
/* Reads these words, if they come next. */
bool nft_accept(struct nft_command *c, const char *words);

size_t nft_type_size(enum nft_type type);
bool nft_parse_value(enum nft_type type, struct str text, struct nft_value *out) MUST_USE;

/* Appends the set's message, and gives it its `id`. */
void nft_encode_set(struct nft_command *c, struct nft_set *set);
/* Reads "KEY, KEY }" or "KEY : VALUE, ... }" into as many messages of `type` as they need. */
bool nft_encode_elements(struct nft_command *c, unsigned type, const struct nft_set *set) MUST_USE;

/* ---- nft_rule.c ---- */

/* Reads the rest of the line. */
bool nft_encode_rule(struct nft_command *c, struct str chain) MUST_USE;
