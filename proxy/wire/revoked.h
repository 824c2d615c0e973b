/* The keys of ejected hosts, which are refused although their certificates are valid.
 *
 * Flow:      cmd/agent/certs/revoked_hosts.c passes them to the proxy. tls_verify.c checks each
 *            handshake, resumed or not, and the proxy checks open connections when the set changes.
 * Ownership: refcounted (atomic).
 * Threads:   any; the set may be read while it is changed.
 * Units:     a pin is the SHA-256 of a public key, as from key_pin.
 */
#pragma once

#include "mesh/base/hash.h"

struct holder_pins;
struct revoked;

struct revoked *revoked_new(void);
struct revoked *revoked_ref(struct revoked *r); /* NULL is fine; returns r */
void revoked_unref(struct revoked *r);          /* NULL is fine */
/* Replace the set with a copy of the pins, in any order. */
void revoked_set(struct revoked *r, const uint8_t (*pins)[HASH_BYTES], size_t count);
/* Is a certificate refused: for its key, for its holder (pki/holder.h), or because the holder has
 * an allow list without the identity `uri`? `r` may be NULL. */
bool revoked_covers(struct revoked *r, const uint8_t pin[HASH_BYTES],
                    const struct holder_pins *holder, struct str uri);
