/* The payload of a datagram: one message or a compound of several, optionally compressed or with a
 * checksum. keyring.h adds the label and encryption.
 *
 * Limits:    SWIM_PACKET_BYTES, which fits common MTUs; SWIM_UNPACKED_BYTES after decompression.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "cmd/modules/gossip/swim/swim_message.h"

#define SWIM_PACKET_BYTES   1400u
#define SWIM_PACKET_PARTS   255u
#define SWIM_UNPACKED_BYTES 65536u

/* Messages that are sent in one datagram. */
struct swim_packet {
    size_t count, n, max; /* `max`: the payload's size limit, with its headers */
    uint16_t sizes[SWIM_PACKET_PARTS];
    char bytes[SWIM_PACKET_BYTES];
};

/* `overhead_bytes` are reserved for the label and encryption. */
void swim_packet_init(struct swim_packet *p, size_t overhead_bytes);
size_t swim_packet_room(const struct swim_packet *p);            /* for one more message */
bool swim_packet_add(struct swim_packet *p, struct str message); /* false: there is no room */
void swim_packet_write(const struct swim_packet *p, bool with_crc, struct buf *out);

/* Call `fn` for each message in order, except SWIM_USER. Malformed and unknown messages are
 * skipped, and make the result false. */
typedef void swim_message_fn(void *arg, const struct swim_message *m, struct str raw);
bool swim_packet_read(struct str payload, swim_message_fn *fn, void *arg);

/* Decompress a stream's message if necessary. The result points into `stream` or `room`. */
bool swim_unpack(struct str stream, struct buf *room, struct str *out) MUST_USE;
