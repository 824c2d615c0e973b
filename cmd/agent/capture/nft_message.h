/* Netlink messages of nftables, as <linux/netfilter/nf_tables.h> defines them: writing one, and the
 * exchange with the kernel.
 *
 * Errors:    a message that overflows fails the buffer to which it is appended.
 * Threads:   any. The kernel has answered when sending returns, so nothing waits for a peer.
 * Limits:    NFT_MESSAGE_BYTES.
 */
#pragma once

#include <linux/netlink.h>

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

#define NFT_MESSAGE_BYTES 8192u /* of a message that is written */

struct nft_message {
    union {
        struct nlmsghdr header;
        char room[NFT_MESSAGE_BYTES];
    };
    bool has_overflowed;
};

/* Messages, attributes and registers take multiples of four bytes. */
static inline size_t nft_align(size_t bytes)
{
    return (bytes + 3) / 4 * 4;
}

/* `type` is an NFT_MSG_*, `family` an NFPROTO_*. */
void nft_message_init(struct nft_message *m, unsigned type, uint16_t flags, uint8_t family,
                      uint32_t sequence);
void nft_put(struct nft_message *m, uint16_t type, const void *value, size_t size);
void nft_put_u32(struct nft_message *m, uint16_t type, uint32_t value); /* in network order */
void nft_put_name(struct nft_message *m, uint16_t type, struct str name);
void nft_put_data(struct nft_message *m, uint16_t type, const void *value, size_t size);
struct nlattr *nft_nest_begin(struct nft_message *m, uint16_t type);
void nft_nest_end(struct nft_message *m, struct nlattr *nest);
void nft_message_append(const struct nft_message *m, struct buf *out);

/* A transaction is the messages between these two. The kernel checks a batch without an end, and
 * then drops it. */
void nft_batch_begin(struct buf *out);
void nft_batch_end(struct buf *out);

/* A descriptor, or -1. ERR_UNSUPPORTED: the kernel has no nftables. */
int nft_socket_open(struct err *err) MUST_USE;
/* A socket for queries, like nft_socket_open. After a transaction, closing one waits for the kernel
 * for many milliseconds. So a thread that must not wait calls nft_socket_keep, and then uses the
 * same socket for as long as the process lasts. */
int nft_socket_borrow(struct err *err) MUST_USE;
void nft_socket_return(int fd);
void nft_socket_keep(void);
/* A descriptor that receives the events of a group, an NFNLGRP_*; or -1. */
int nft_socket_subscribe(unsigned group) MUST_USE;
int nft_socket_join(int fd, unsigned group) MUST_USE; /* its second step; 0 or -1 */

/* Sends a batch whose first message asks for an acknowledgement. Returns 0, or the errno of the
 * first refusal with the sequence number of its message in *refused (0: the batch as a whole). */
int nft_send_batch(int fd, struct str batch, uint32_t *refused) MUST_USE;

/* Appends the answers to a request, which may be one for a dump. Returns 0 or an errno; EINTR says
 * that the rules changed during a dump. */
int nft_query(int fd, const struct nft_message *request, struct buf *out) MUST_USE;

/* Takes the next message from the front of `messages`, which is aligned; NULL at the end. */
const struct nlmsghdr *nft_next_message(struct str *messages);
