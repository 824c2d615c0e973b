/* A member of a gossip pool on the network: a struct swim with a clock and its sockets, UDP and TCP
 * on one port.
 *
 * Flow:      neighbours.c starts one and is notified of membership changes.
 *            gossip_stream.c carries the messages that go over TCP.
 * Ownership: gossip_new() returns a handle, and gossip_free() closes everything at once. Call
 *            gossip_leave() first to leave gracefully.
 * Errors:    struct err if the port cannot be bound; later errors are only counted.
 * Threads:   the loop's. Callbacks run in its tasks and must not free the gossip.
 * Limits:    GOSSIP_STREAMS_MAX inbound streams, and GOSSIP_STREAM_BYTES for each.
 */
#pragma once

#include "cmd/modules/gossip/swim/keyring.h"
#include "cmd/modules/gossip/swim/swim.h"
#include "mesh/base/err.h"

#define GOSSIP_PORT 7946u /* memberlist's default */
/* Limit (Hosts): Concurrent TCP connections to an agent's gossip port.
 * If exceeded: Further ones are closed. */
#define GOSSIP_STREAMS_MAX  128u
#define GOSSIP_STREAM_BYTES (4u << 20) /* compressed or not; a longer stream is closed */

struct gossip;
struct inherit;
struct loop;

struct gossip_options {
    struct loop *loop;
    struct addr listen;  /* port 0: any free one */
    struct addr address; /* the advertised address; port 0: that of `listen` */
    struct str name, meta;
    struct keyring keyring;
    struct swim_timing timing;
    uint32_t mark; /* SO_MARK, 0 for none */
    /* inherited sockets for `listen`, used instead of new ones; may be NULL */
    struct inherit *inherited;
    void (*changed)(void *arg, const struct swim_member *m, enum swim_state before);
    void (*left)(void *arg); /* gossip_leave() is complete; the gossip may be freed */
    void *arg;
};

struct gossip *gossip_new(const struct gossip_options *o, struct err *err) MUST_USE;
void gossip_free(struct gossip *g);                              /* NULL is fine */
void gossip_add_address(struct gossip *g, const struct addr *a); /* adds a seed */
void gossip_set_keys(struct gossip *g, const struct aead_key *keys, size_t count);
void gossip_leave(struct gossip *g); /* `left` comes within GOSSIP_LEAVE_MS */
#define GOSSIP_LEAVE_MS 2000

const struct swim *gossip_swim(const struct gossip *g);
/* Count the datagrams and streams that were refused for a wrong label or key. */
uint64_t gossip_refused(const struct gossip *g);
