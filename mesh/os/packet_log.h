/* A group of netfilter's packet log, from which the headers of TCP packets are read.
 *
 * Flow:      a firewall rule logs packets to the group's number. They are lost while nobody has the
 *            group, or while its socket is full.
 * Ownership: the caller closes the descriptor.
 * Threads:   one. No call blocks.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* The prefix of a rule for connections whose destination NAT has changed. */
#define PACKET_LOG_TRANSLATED "nat"

struct logged_packet {
    struct addr from, to;
    bool is_answer; /* it has the flag ACK */
    bool is_translated;
};

typedef void packet_log_fn(void *arg, const struct logged_packet *p);

/* Returns a descriptor, or -1. This needs CAP_NET_ADMIN. ERR_CONFLICT: another socket has the
 * group. */
int packet_log_open(uint16_t group, struct err *err) MUST_USE;
/* Passes on the packets of one datagram. False: none waits. */
bool packet_log_read(int fd, packet_log_fn *fn, void *arg) MUST_USE;
/* The same for a datagram in memory, which is aligned. Packets other than TCP are skipped. */
void packet_log_parse(struct str datagram, packet_log_fn *fn, void *arg);
