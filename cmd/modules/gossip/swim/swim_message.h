/* The messages of HashiCorp's memberlist, protocol 5: a type byte and a MessagePack map.
 *
 * Ownership: strings that are read point into the input.
 * Errors:    a truncated message may continue in a stream; see msgpack.h.
 * Limits:    a message that exceeds SWIM_NAME_MAX or SWIM_META_MAX is malformed.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "cmd/modules/gossip/swim/msgpack.h"
#include "mesh/base/addr.h"

#define SWIM_NAME_MAX 128u /* serf's bound */
#define SWIM_META_MAX 512u /* memberlist's */

enum swim_type {
    SWIM_PING,
    SWIM_INDIRECT_PING, /* SWIM's ping-req */
    SWIM_ACK,
    SWIM_SUSPECT,
    SWIM_ALIVE,
    SWIM_DEAD,
    SWIM_SYNC,     /* push/pull: two members exchange their full state */
    SWIM_COMPOUND, /* several messages */
    SWIM_USER,     /* for programs on top of memberlist, such as serf */
    SWIM_COMPRESSED,
    SWIM_ENCRYPTED,
    SWIM_NACK, /* the relay of an indirect ping got no ack */
    SWIM_CRC,
    SWIM_ERROR,
    SWIM_STATE, /* no wire type: one member within a SWIM_SYNC, without a type byte */
    SWIM_TYPES,
};
#define SWIM_LABELLED 244 /* the first byte of a label header */

enum swim_state { SWIM_IS_ALIVE, SWIM_IS_SUSPECT, SWIM_IS_DEAD, SWIM_HAS_LEFT, SWIM_STATES };

/* The minimum, maximum and current version of the protocol, then of the delegate on top of it. */
enum {
    VERSION_MIN,
    VERSION_MAX,
    VERSION_NOW,
    DELEGATE_MIN,
    DELEGATE_MAX,
    DELEGATE_NOW,
    SWIM_VERSIONS
};

/* Each type uses some of the fields; see the tables in swim_message.c. */
struct swim_message {
    enum swim_type type;
    uint32_t sequence, incarnation;
    struct str node;     /* the subject */
    struct str from;     /* the originator */
    struct addr address; /* of `node` */
    struct str source_node;
    struct addr source; /* the reply address; port 0: the sender */
    struct str meta;
    uint8_t versions[SWIM_VERSIONS];
    bool has_versions;
    uint32_t state; /* enum swim_state */
    bool wants_nack, is_join;
    uint32_t node_count, user_bytes; /* what follows a SWIM_SYNC, or a SWIM_USER in a stream */
    uint32_t algorithm;
    struct str bytes; /* the compressed payload, or an error's text */
};

void swim_write(struct buf *b, const struct swim_message *m);
/* Consume one message from `in`. */
enum msgpack_result swim_read(struct str *in, struct swim_message *out);
/* Consume one SWIM_STATE from `in`. */
enum msgpack_result swim_read_state(struct str *in, struct swim_message *out);

/* Compute the length of the message at the start of a stream, with the data after its map. */
enum msgpack_result swim_measure(struct str stream, size_t *bytes);
