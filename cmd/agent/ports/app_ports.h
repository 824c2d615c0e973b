/* The captured ports at which the kernel can tell whether the application runs, because a socket
 * listens exactly where callers connect (`listeners` of capture.h).
 *
 * Left out:  applications at loopback, another port or a Unix socket; and ports that are served
 *            without a socket, by a NAT rule to a container. A connection finds the latter.
 *            Likewise those published in both families: Podman holds a socket for IPv4 alone.
 * Flow:      the agent refreshes before each capture plan, and every few seconds.
 * Threads:   the control thread. A refresh lists the listening sockets, and connects to the ports
 *            that have none.
 */
#pragma once

#include "mesh/base/addr.h"

struct container_guard;
struct map;
struct snapshot;

struct app_ports {          /* starts zeroed */
    struct addr *listeners; /* family 0: at any address */
    size_t count;
    uint16_t *translated;
    size_t translated_count;
    uint16_t *closed; /* where nothing accepts connections now; also of loopback */
    size_t closed_count;
};

/* Returns true if `listeners` has changed. `mark` is that of the agent's sockets. A port whose
 * calls are held is left out, because they must reach the agent while nothing listens. */
bool app_ports_refresh(struct app_ports *p, const struct snapshot *s, const struct map *held_ports,
                       const struct container_guard *containers, uint32_t mark);
void app_ports_done(struct app_ports *p);
