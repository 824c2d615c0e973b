/* Messages that add or delete one TXT record by dynamic update, signed with HMAC-SHA256. Pure
 * functions.
 *
 * Source: RFC 2136; RFC 8945 (TSIG).
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/hash.h"

struct dns_update {
    struct str zone, name, text; /* names have no final dot */
    bool is_removal;
    struct str key_name, secret;
    uint16_t id;
    uint8_t mac[HASH_BYTES]; /* dns_update_write sets it; the response's signature covers it */
};

/* Append the request, without the length that precedes it over TCP. */
int dns_update_write(struct dns_update *u, int64_t wall_ms, struct buf *out,
                     struct err *err) MUST_USE;
/* Succeed only if the response reports success and is signed with the key. */
int dns_update_check(const struct dns_update *u, struct str response, struct err *err) MUST_USE;
