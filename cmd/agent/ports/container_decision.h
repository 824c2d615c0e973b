/* At which addresses and published ports a container is closed.
 *
 * Flow:      container_guard.c and container_ports.c collect the facts, and act on the results.
 * Threads:   pure; the caller passes the time.
 */
#pragma once

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/containers/published_ports.h"
#include "cmd/agent/containers/runtimes.h"
#include "proxy/worker/aliases.h"

/* How long another program must listen at a closed port before that opens. A runtime listens at a
 * published port, too, before it reports the container. */
#define CONTAINER_LISTENER_MS 30000
/* The addresses of a container, and all to which NAT leads. */
#define CONTAINER_GUARDS_MAX (CONTAINER_ADDRESSES_MAX + 2 * LIMIT_SERVICES_PER_HOST)

/* A service of this host. */
struct container_facts {
    const struct local_service *service;
    struct container_place place; /* by the list of the runtimes */
    enum capture_access access;   /* as inbound_access_of() */
    bool is_direct;               /* its `address` is in a network of containers */
};

/* The facts for a place that is closed although it has no service. */
struct container_facts container_closed_place(struct container_place place);

/* ---- the addresses of containers ---- */

/* Returns `place`, or no place if NAT leads the port to another container: the list of the runtimes
 * is then out of date. */
struct container_place container_decide_place(struct container_place place, uint16_t port,
                                              const struct published_ports *published);
/* Lists where the application of the service is guarded, and returns how many entries that has. */
size_t container_decide_guards(const struct container_facts *f,
                               const struct published_ports *published,
                               struct capture_container out[CONTAINER_GUARDS_MAX]);

/* An address at which a container is guarded, or would be. */
struct call_facts {
    bool has_service;      /* the proxy can pass calls on to its service */
    bool is_private;       /* as in struct capture_container */
    bool is_in_network;    /* of one of this host's bridges */
    bool takes_neighbours; /* capture gets the calls within that network */
    /* docker-proxy may relay other machines to it, and would lend them the host's identity */
    bool may_be_relayed;
};

/* Sets the fates of `out`, whose address is that of the container. */
void container_decide_fates(const struct call_facts *f, struct alias *out);

/* ---- the ports of the host at which they are published ---- */

/* What the running containers say about a port of the host. The greatest claim counts. */
enum port_claim { CLAIM_NONE, CLAIM_UNDECIDED, CLAIM_OPEN, CLAIM_CLOSED };

/* Is the place in this container, or in another of its pod? */
bool container_has_place(const struct container *x, struct container_place place);
/* What the service that is published by `b` asks of that port. */
enum port_claim container_decide_claim(const struct container *x, const struct container_binding *b,
                                       const struct container_facts *services, size_t count);

/* A port that has been closed. */
struct closed_port_facts {
    enum port_claim claim;
    bool has_other_use;        /* a service or the agent needs it */
    bool may_guard;            /* labels may make services, or a service refuses callers */
    bool has_listener;         /* that other hosts can reach */
    bool are_containers_known; /* so a listener is no container */
};

/* *listened_since_ms is kept between calls: since when a program that is no known container listens
 * there, or 0. */
bool container_decide_stays_closed(const struct closed_port_facts *f, int64_t now_ms,
                                   int64_t *listened_since_ms);
