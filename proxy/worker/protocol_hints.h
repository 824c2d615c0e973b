/* Learns from connections which services use server-first protocols, such as SMTP, MySQL or FTP, so
 * that protocol detection does not wait for their clients. Also learns which addresses use the
 * mesh's mutual TLS, whose ClientHello is always awaited.
 *
 * Flow:      tunnel.c records servers that speak first. conn_detect.c records HTTP services and the
 *            kind of each caller, and gets the detection timeout.
 * Threads:   any worker. An entry is one atomic word. Entries that collide replace each other and
 *            are learned again.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/addr.h"

enum speaker { SPEAKER_UNKNOWN, SPEAKER_CLIENT /* in HTTP */, SPEAKER_SERVER };
enum caller_kind { CALLER_PLAIN = 1, CALLER_MESH = 2 }; /* an address may be both */

#define SPEAKER_SLOTS 1024u

/* Zeroed is empty. */
struct speakers {
    /* hash of the address, and 2 bits */
    atomic_uint_least64_t services[SPEAKER_SLOTS], callers[SPEAKER_SLOTS];
};

/* `service` is the address that clients dial; for a local service, only the port. */
void speakers_note(struct speakers *s, const struct addr *service, enum speaker who);
enum speaker speakers_first(const struct speakers *s, const struct addr *service);
/* The port is ignored. */
void speakers_note_caller(struct speakers *s, const struct addr *caller, enum caller_kind how);

/* The time in milliseconds after which a silent client is assumed to wait for the server; 0: never.
 * `is_tcp`: the service is declared as not HTTP. `caller`: a client that may still start mutual
 * TLS, or NULL. */
int64_t speakers_silence_ms(const struct speakers *s, const struct addr *service, bool is_tcp,
                            const struct addr *caller);
