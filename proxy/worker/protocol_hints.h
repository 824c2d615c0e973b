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

enum first_sender { FIRST_SENDER_UNKNOWN, FIRST_SENDER_CLIENT /* in HTTP */, FIRST_SENDER_SERVER };
enum caller_kind { CALLER_PLAIN = 1, CALLER_MESH = 2 }; /* an address may be both */

#define PROTOCOL_HINTS_SLOTS 1024u

/* Zeroed is empty. */
struct protocol_hints {
    /* hash of the address, and 2 bits */
    atomic_uint_least64_t services[PROTOCOL_HINTS_SLOTS], callers[PROTOCOL_HINTS_SLOTS];
    atomic_uint_least64_t answering[PROTOCOL_HINTS_SLOTS];
};

/* `service` is the address that clients dial; for a local service, only the port. */
void protocol_hints_note(struct protocol_hints *s, const struct addr *service,
                         enum first_sender who);
enum first_sender protocol_hints_first_sender(const struct protocol_hints *s,
                                              const struct addr *service);
/* Has the service ever sent a byte on a TCP connection? Some, such as syslog, never do. */
void protocol_hints_note_answer(struct protocol_hints *s, const struct addr *service);
bool protocol_hints_answers(const struct protocol_hints *s, const struct addr *service);
/* The port is ignored. */
void protocol_hints_note_caller(struct protocol_hints *s, const struct addr *caller,
                                enum caller_kind how);

/* The time in milliseconds after which a silent client is assumed to wait for the server; 0: never.
 * `is_tcp`: the service is declared as not HTTP. `caller`: a client that may still start mutual
 * TLS, or NULL. */
int64_t protocol_hints_silence_ms(const struct protocol_hints *s, const struct addr *service,
                                  bool is_tcp, const struct addr *caller);
