/* The record of an ejected host that agents receive: which keys to refuse, and when the host's last
 * certificate expires.
 *
 * {"host":ID,"name":NAME,"pin":HEX,"at":MS,"until":MS,"keys":[HEX,...],"seal":HEX}
 *
 * A revocation (store/records/ledger.h) has the same form, and agents treat it alike. A record
 * replaces an earlier one with the same "host".
 *
 * Flow:      cmd/server/hosts/ejections.c writes and authenticates the records.
 *            cmd/agent/certs/revoked_hosts.c stores them, and returns them to a server that was
 *            restored from an older database. Only that server can make or check the seal, so no
 *            agent can eject a host.
 * Ownership: a record that is read points into the document and the arena.
 * Limits:    EJECTION_KEYS_MAX.
 * Units:     *_ms wall clock; a key is the SHA-256 of a public key, as 64 hex digits.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/base/hash.h"
#include "mesh/format/node.h"

/* Limit (Hosts): Keys in the record of one ejection or revocation.
 * If exceeded: The server makes further records. */
#define EJECTION_KEYS_MAX 1024u

/* How long agents keep a record after its "until". */
#define EJECTION_KEEP_MS (90ll * 24 * 3600 * 1000)

struct ejection {
    struct str host, name; /* the id, and the name at the time */
    struct str pin;        /* of the key that may not join again */
    int64_t at_ms, until_ms;
    struct str *keys; /* of its certificates */
    size_t key_count;
    struct str seal; /* over all of the above; empty: there is none yet */
};

void ejection_write(const struct ejection *e, struct buf *json);
/* Add a record to a checksum that starts as zeros and does not depend on order. `hash` is the
 * SHA-256 of what ejection_write() wrote. An agent and its server compare these sums. */
void ejection_add_sum(const uint8_t hash[HASH_BYTES], uint8_t sum[HASH_BYTES]);
/* Return the id of the record with this hash in a sketch (sketch.h). */
uint64_t ejection_sketch_id(const uint8_t hash[HASH_BYTES]);
int ejection_read(const struct node *n, struct arena *a, struct ejection *out,
                  struct err *err) MUST_USE;
