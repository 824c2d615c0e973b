/* The deputy has CAP_NET_ADMIN, so that the agent, which parses traffic, need not
 * (mesh/os/deputy.h).
 *
 * Flow:      the agent starts it before it reads from the network, and then drops the capability.
 *            The deputy trusts nothing but its arguments, and ends with the agent.
 * Errors:    it logs each order that it refuses, since an agent without a fault sends none.
 * Threads:   the deputy has one for each thread of the agent that gives orders.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "mesh/os/deputy.h"

struct deputy_settings {
    enum capture_mode mode; /* not CAPTURE_OFF */
    const char *state_dir;
    uint32_t mark_mask; /* 0: either default, since the saved state chooses later */
    uint16_t outbound_port, inbound_port;
};

/* Starts the deputy, and waits until it is ready. If this fails, as it does where capture uses
 * iptables, the agent needs the capability itself, and *why completes "because". Call it on the
 * main thread, before others start. */
int deputy_start(const struct deputy_settings *s, struct err *why) MUST_USE;

/* The deputy. Returns the exit code. */
int deputy_main(int argc, char **argv);
