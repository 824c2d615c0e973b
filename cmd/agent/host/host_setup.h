/* What the agent needs of root, which it is not under its unit:
 *
 *   - a higher limit for connection tracking (conntrack.h);
 *   - on a host with services, the drop-in that makes all systemd services stop after the drain of
 *     a shutdown;
 *   - a look into the saved firewalls that it cannot read (saved_rules.h).
 *
 * Flow:      if one of these is due, the agent writes HOST_SETUP_REQUEST. weft-host.path then
 *            starts `weft agent setup`, which carries the request out and deletes it. The request
 *            has two numbers and no path, so it gives the agent no further rights. An agent that
 *            runs as root without the unit raises the limit itself.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"

#define HOST_SETUP_REQUEST "/run/weft/setup-request"
#define HOST_SETUP_DROP_IN "/etc/systemd/system/service.d/weft-drain.conf"

struct host_setup;
struct problems;
struct saved_rules;

enum host_setup_state { HOST_SETUP_DONE, HOST_SETUP_PENDING, HOST_SETUP_FAILED };

struct host_request {
    bool wants_drop_in;
    uint64_t conntrack_limit; /* 0: it stays */
};

bool host_request_parse(struct str text, struct host_request *out) MUST_USE;

/* `has_unit`: the agent runs as weft-agent.service. Borrows `saved`. */
struct host_setup *host_setup_new(const struct agent_state *a, struct saved_rules *saved,
                                  bool has_unit);
void host_setup_free(struct host_setup *h); /* NULL is fine, here and below */
/* Ask for what is due. Call it after a change of the services, and every few seconds. */
void host_setup_check(struct host_setup *h);
enum host_setup_state host_setup_state(const struct host_setup *h);
void host_setup_problems(const struct host_setup *h, struct problems *p);
