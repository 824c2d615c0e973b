/* The running containers of this host, as the guard needs to know them. A module lists them.
 *
 * Flow:      the module sets agent_state.runtimes. While that is NULL no container is known, as
 *            when a runtime does not answer: the guard follows NAT and the addresses of services,
 *            and closed ports stay closed. All functions accept NULL.
 * Ownership: the module's. Containers are valid until the end of the turn.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/err.h"

/* Limit (Capture): Addresses of a container.
 * If exceeded: Further ones are not guarded, which is the problem `application-exposed`. */
#define CONTAINER_ADDRESSES_MAX 32u
/* Limit (Capture): Closed ports of a container whose labels cannot be used.
 * If exceeded: Further published ports stay open, and `weft status` lists the closed ones. */
#define MISLABELLED_PORTS_MAX 64u

struct capture_plan;
struct containers;
struct local_service;
struct node;

/* The addresses of the host at which a port is published. */
enum container_reach { CONTAINER_AT_ALL, CONTAINER_AT_LOOPBACK, CONTAINER_AT_ONE };

struct container_binding {
    uint16_t port, host_port;
    enum container_reach reach;
    struct addr at; /* without a port */
};

struct container {
    struct str id, name, unready, refusal;
    struct str image;      /* its id; only the watcher knows it */
    struct str network_of; /* the id of the container whose network it shares, or empty */
    struct addr addresses[CONTAINER_ADDRESSES_MAX];
    size_t address_count;
    struct container_binding *bindings;
    size_t binding_count;
    const struct node *labels; /* a map of strings, or NULL */
    uint16_t host_port;        /* at which the agent listens for its service; 0: none */
    bool has_image_labels, is_internal, has_no_icc, has_host_network;
};

struct container_list { /* a zeroed one is empty */
    struct arena arena;
    struct container *items;
    size_t count;
    struct str error; /* the first */
    struct str rootless;
    const struct node *unlisted; /* the first of their ids */
};

/* The container in which the application of a service listens. */
struct container_place {
    const struct container *container; /* NULL: none is known */
    uint16_t port;                     /* of the container */
    bool is_published;                 /* the agent calls it at a port of this host */
};

struct runtimes {
    struct container_list list; /* the latest */
    char lost[ERR_TEXT_MAX];    /* why it may be out of date; empty: it is not */
    bool holds_calls;           /* the last plan keeps the calls of starting containers waiting */

    /* The guard says whether a closed service needs the list, although no setting asks for it. */
    void (*consult)(struct runtimes *r, bool is_consulted);
    /* The guard, at each look at the host. `links` changes when a container may have started. */
    void (*review)(struct runtimes *r, bool has_runtime, uint64_t links);
    /* Before each plan: when all runtimes were last listed; INT64_MAX if no list is awaited. */
    int64_t (*listed_ms)(struct runtimes *r);
    /* Complete `starting` of a plan with the known addresses, or clear it if no container can
     * become a service or has had a guarded one. The plan borrows them until the next call. */
    void (*plan)(struct runtimes *r, struct capture_plan *p);
    /* The guard, for each container: list the ports that are closed although no service has them,
     * because its labels cannot be used. Return their count. */
    size_t (*closed_ports)(struct runtimes *r, const struct container *x,
                           uint16_t out[MISLABELLED_PORTS_MAX]);
    /* The guard, for a note: why the list lacks a container; empty while it is awaited. */
    struct str (*why_unlisted)(struct runtimes *r);
};

const struct container_list *runtimes_list(const struct runtimes *r);
/* Does the list have all containers that run? */
bool runtimes_are_known(const struct runtimes *r);
/* The container whose label has made `s`, or NULL. */
const struct container *runtimes_find(const struct runtimes *r, const struct local_service *s);
struct container_place runtimes_place(const struct runtimes *r, const struct local_service *s);
struct container_place container_place_in(const struct container *x, const struct local_service *s);
/* Add the networks, and the containers whose calls wait until they are listed, to a plan. */
void runtimes_plan(struct runtimes *r, struct containers *networks, struct capture_plan *p);
