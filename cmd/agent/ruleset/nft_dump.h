/* The rules of nftables as the kernel lists them: a sequence of netlink messages. The filter tables
 * of legacy iptables come first, in the same form (legacy_dump.h).
 *
 * Errors:    an attribute that is missing or malformed is empty.
 * Threads:   any; nft_dump_read waits for netlink requests.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

struct xt_multiport_v1;

/* A table, a chain, a rule, a set, or a list of elements. */
struct nft_object {
    uint8_t family;
    struct str table;
    struct str attributes;
};

/* All tables, chains, rules and sets. For the elements of sets see kernel_sets.h. ERR_DENIED: only
 * root sees them. */
int nft_dump_read(struct buf *rules, struct err *err) MUST_USE;
/* The same without the rules of weft's own tables of nftables. */
int nft_dump_read_foreign(struct buf *rules, struct err *err) MUST_USE;

/* The next object of an NFT_MSG_NEW* type. */
bool nft_next_object(struct str *rules, unsigned type, struct nft_object *out);
bool nft_next_attribute(struct str *rest, uint16_t *type, struct str *value);
struct str nft_attribute(struct str attributes, uint16_t wanted);
struct str nft_name(struct str attributes, uint16_t type);
int64_t nft_number(struct str attributes, uint16_t type); /* -1: there is none */

/* NULL for a family whose hooks do not see connections. */
const char *nft_family_name(uint8_t family);
bool nft_is_own(const struct nft_object *o); /* in one of weft's tables */
/* Is it in another program's table of one of those families? */
bool nft_is_foreign(const struct nft_object *o);
bool nft_next_foreign_rule(struct str *rules, struct nft_object *out);
/* Appends "rule 2 (handle 4) of chain input in table inet filter". `rule` points into `rules`. */
void nft_locate_rule(struct str rules, const struct nft_object *rule, struct buf *where);
bool nft_multiport_has(const struct xt_multiport_v1 *m, uint16_t port);
