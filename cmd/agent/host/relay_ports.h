/* The other ports at which a container without a label is published.
 *
 * docker-proxy listens at each published port and calls the container as a program of the host,
 * which the guard admits. No runtime reports such a container, so its ports are found by NAT.
 *
 * Flow:      each listening socket is probed (translation.h), again at growing intervals because a
 *            runtime may add the rule later. It is a relay if it leads where a registered port does.
 * Ownership: a struct relay_ports starts zeroed; relay_ports_done releases it.
 * Threads:   the control thread; calls wait for netlink requests.
 */
#pragma once

#include "mesh/base/addr.h"

/* A registered port that NAT leads to a container. */
struct published_port {
    struct addr at; /* of this host */
    struct addr to;
    uint16_t port; /* of the service */
};

struct relay_port {
    struct addr at; /* where the socket listens */
    uint32_t inode;
    struct addr to;        /* family 0: NAT leads nowhere */
    uint16_t service_port; /* 0: it is no relay */
    int64_t due_ms, interval_ms;
};

struct relay_query {
    const struct published_port *published;
    size_t published_count;
    struct addr host; /* its main address */
    uint32_t mark;    /* of the agent's sockets */
    int64_t now_ms;
};

struct relay_ports {
    struct relay_port *items;
    size_t count;
};

/* A relay stays one while its socket exists, also when the NAT rules are lost. */
void relay_ports_refresh(struct relay_ports *r, const struct relay_query *q);
/* Has each socket probed again at the next refresh. */
void relay_ports_expire(struct relay_ports *r);
/* Has NAT led for some seconds to a container that is no service? */
bool relay_ports_leads_elsewhere(const struct relay_port *x);
/* Does another program listen at the same port, at an address of its own? */
bool relay_ports_is_shared(const struct relay_ports *r, const struct relay_port *relay);
void relay_ports_done(struct relay_ports *r);
