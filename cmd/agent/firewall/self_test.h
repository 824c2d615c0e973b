/* The agent tests whether capture works, by probes along the paths that calls take in this host's
 * kernel (path_probe.h). It also has the firewall searched for conflicts (conflicts.h).
 *
 * Flow:      a test runs when the paths change, when the agent's loop finds a change of routing or
 *            of another program's rules, on request, and periodically. Paths that fail are probed
 *            again under a trace (nft_trace.h). A second failure raises a problem that names the
 *            foreign rule. If only the caller's address is at fault, the proxy dials that
 *            application without it.
 * Paths:     from a program to a virtual address, from each address of the host; from a program to
 *            each nameserver, and from the agent if its queries fail; to each registered port; and
 *            from the agent to each application with a caller's address.
 * Ownership: the agent owns it, and frees it before its capture.
 * Threads:   the control thread.
 * Limits:    SELF_TEST_PORTS_MAX.
 */
#pragma once

#include "cmd/agent/capture/capture.h"

/* Limit (Capture): Inbound ports that the self-test probes.
 * If exceeded: Further ones are not probed. */
#define SELF_TEST_PORTS_MAX 64u

struct agent_state;
struct containers;
struct firewall_facts;
struct gate_port;
struct json_writer;
struct self_test;

/* It borrows `containers`, which may be NULL, and `facts`. */
struct self_test *self_test_new(struct agent_state *a, const struct containers *containers,
                                const struct firewall_facts *facts);

/* These accept NULL, which stands for an agent without capture. */
void self_test_free(struct self_test *t);
/* Take the paths from a plan that has just been applied, and from the snapshot. */
void self_test_plan(struct self_test *t, const struct capture_plan *p,
                    const struct gate_port *ports, size_t port_count);
/* Ask for a test. Returns the value that "runs" of the JSON will have reached after it. */
uint64_t self_test_request(struct self_test *t);
/* A test follows soon. */
void self_test_note_change(struct self_test *t);
/* The firewall was read again. That needs no probes. */
void self_test_note_reading(struct self_test *t);
/* Has a change or a request yet to be judged? */
bool self_test_is_busy(const struct self_test *t);
/* Starts a test that is due without the usual pause. */
void self_test_hurry(struct self_test *t);
/* `count` queries have failed to be forwarded so far. If that has risen, a test follows soon. */
void self_test_note_failed_queries(struct self_test *t, uint64_t count);
/* Is there an application that does not see the addresses of its callers? */
bool self_test_hides_callers(const struct self_test *t);
/* {"runs", "paths", "failed"}; the last two are of the last test. */
void self_test_json(const struct self_test *t, struct json_writer *w, const char *name);
