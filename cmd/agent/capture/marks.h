/* The marks of packets and connections. Other programs use marks, too, so the agent reads and
 * writes only the two bits of a mask.
 *
 * A connection has the same value as its packets in the original direction. A foreign rule that
 * copies whole marks between the two (CONNMARK --restore-mark, --save-mark) thus changes nothing.
 */
#pragma once

#include <stdint.h>

#include "mesh/base/err.h"
#include "mesh/base/str.h"

/* Bits 28 and 29. Administrators and VPNs choose small numbers, netavark and CNI portmap have
 * 0x2000, Kubernetes 0xc000 and Tailscale 0xff0000. Calico reserves 0xffff0000, but takes its bits
 * from the low end. Source: github.com/fwmark/registry. */
#define CAPTURE_MARK_MASK 0x30000000u
/* The default of 0.3.0. Hosts that have used it keep it, because their firewall may name it. */
#define CAPTURE_MARK_MASK_OLD 0x3000u

struct capture_marks {
    uint32_t mask;
    uint32_t here;   /* the lower bit: deliver to this host, whatever the destination */
    uint32_t own;    /* the higher bit: SO_MARK of the agent's sockets, which are not captured */
    uint32_t caller; /* both: SO_MARK of those that dial an application from a caller's address */
};

/* `mask` has two bits. */
struct capture_marks capture_marks(uint32_t mask);

/* Reads a mask such as "0x3000". */
int capture_marks_parse(struct str text, struct capture_marks *out, struct err *err) MUST_USE;
