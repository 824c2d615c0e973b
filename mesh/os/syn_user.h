/* How a captured SYN tells that its user is no person, where it cannot name the user.
 *
 * Flow:      the rules of cmd/agent/capture write it, and proxy/worker/owner.c reads it.
 */
#pragma once

#define SYN_ACK_PROGRAM 65536u /* with nftables: it names user 65535, who cannot exist */
#define SYN_TOS_PROGRAM 0xecu  /* with iptables: a code point for local use (RFC 2474 section 6) */
#define SYN_TOS_MASK    0xfcu
