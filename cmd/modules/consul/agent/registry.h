/* The services and checks that clients have registered with this agent by Consul's API.
 *
 * A scheduler deregisters a task before it stops it. So an instance first becomes *leaving*: it is
 * hidden and drained, but keeps its port's rules and its callers' identity until the port has been
 * closed for LEAVING_CLOSED_MS, or until another registration takes the port.
 *
 * Flow:      agent_api.c makes changes. Each is saved at once. After a moment without one, the
 *            agent gets AGENT_SOURCE_CHANGED, and offer.c turns the instances into services.
 * Ownership: struct consul has it. It owns its instances, which stay valid until the end of the
 *            turn in which they are removed.
 * Errors:    a change that fails changes nothing. One that cannot be saved is made all the same,
 *            and state_file.h reports that.
 * Storage:   consul/INSTANCE.json and consul-node.json in the state folder.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/modules/consul/agent/checks.h"

/* Limit (Hosts): Time for which a deregistered instance stays guarded after its port has closed.
 * If exceeded: It is removed. */
#define LEAVING_CLOSED_MS 30000
/* Limit (Hosts): Time for which a deregistered instance stays guarded while its port is open.
 * If exceeded: It is removed, which opens the port. */
#define LEAVING_MAX_MS 600000

/* Limit (Hosts): Size of the reason for a maintenance by Consul's API. If exceeded: It is cut. */
#define CONSUL_REASON_BYTES 512u

struct agent_state;
struct listed_check;

struct consul_instance {
    struct list_node link;
    struct arena arena;
    struct service_definition service;
    char name[17];           /* of the instance in the mesh: a hash of the ID */
    struct list_node checks; /* of struct consul_check */
    bool is_in_maintenance;
    char maintenance_reason[CONSUL_REASON_BYTES];
    bool is_drain_copied; /* consul_previous has been told of a drain */
    bool is_accepted;     /* a server has accepted it at some time */
    int64_t changed_ms;   /* wall time at which it was loaded, or last changed */
    int64_t leaving_ms;   /* wall time of the deregistration; 0: it is registered */

    /* offer.c writes these. */
    struct addr app;        /* where it listens; family 0: that is not on this host */
    struct addr forwarded;  /* where NAT has led its port while it was registered */
    uint64_t awaited_offer; /* the first that has it, by uplink.offers_sent; 0: none yet */

    /* Private to registry.c. */
    struct consul_registry *registry;
    int64_t serial;    /* orders the instances */
    int64_t closed_ms; /* wall time at which the port of a leaving one was found closed */
    bool is_draining;
    struct health_check port_check;
    struct probe *probe;
    struct backlog backlog;
    struct task task;
    struct timer timer;
    struct reap reap;
};

struct consul_registry {
    struct agent_state *agent;
    struct list_node instances; /* the one that was defined last is last */
    size_t count;
    bool is_in_maintenance; /* the node, and so every instance */
    char maintenance_reason[CONSUL_REASON_BYTES];

    /* Private to registry.c. */
    const struct probe_tools *tools;
    struct task task;
    struct timer quiet;
    int64_t first_change_ms; /* that the agent has not been told of; 0: none */
    int64_t apply_ms;
    bool has_new_change;
};

#define CONSUL_EACH(type, x, list)                                                                 \
    for (struct list_node *at_##x = (list)->next, *next_##x;                                       \
         next_##x = at_##x->next, at_##x != (list) && ((x) = CONTAINER(at_##x, type, link));       \
         at_##x = next_##x)
/* The body may remove the current element. */
#define EACH_INSTANCE(x, registry) CONSUL_EACH(struct consul_instance, x, &(registry)->instances)
#define EACH_CHECK(c, instance)    CONSUL_EACH(struct consul_check, c, &(instance)->checks)

/* Load the saved instances. Nothing runs before consul_registry_start(). */
struct consul_registry *consul_registry_new(struct agent_state *a);
/* `tools` must outlive the registry. */
void consul_registry_start(struct consul_registry *r, const struct probe_tools *tools);
/* Replace the instances with the saved ones, after another process may have changed them. */
void consul_registry_reload(struct consul_registry *r);
void consul_registry_free(struct consul_registry *r); /* NULL is fine */
/* Are changes being gathered? */
bool consul_registry_is_busy(const struct consul_registry *r);
/* Tell the agent of those changes now. */
void consul_registry_flush(struct consul_registry *r);

/* These two find no leaving instance. */
struct consul_instance *consul_registry_find(const struct consul_registry *r, struct str id);
struct consul_check *consul_registry_find_check(const struct consul_registry *r, struct str id);

/* Add or replace a service, with its checks. `room` is the number of instances that the host can
 * have. `s` has been read without an error, and is copied. */
int consul_register(struct consul_registry *r, const struct service_definition *s,
                    bool replaces_checks, size_t room, struct err *err) MUST_USE;
void consul_deregister(struct consul_instance *x);
/* As in Consul, a maintenance that goes on keeps its first reason. */
void consul_set_maintenance(struct consul_instance *x, bool is_on, struct str reason);
void consul_set_node_maintenance(struct consul_registry *r, bool is_on, struct str reason);
/* Return the reason that clients see, or empty if the node is not in maintenance. */
struct str consul_node_maintenance(const struct consul_registry *r);
bool consul_is_in_maintenance(const struct consul_instance *x); /* its own, or the node's */
void consul_set_accepted(struct consul_instance *x);
void consul_set_drain_copied(struct consul_instance *x, bool is_copied);
int consul_register_check(struct consul_instance *x, const struct check_definition *d,
                          struct err *err) MUST_USE;
void consul_deregister_check(struct consul_check *c);
/* List the checks as clients see them, including that of a maintenance. Returns their number. */
size_t consul_list_checks(const struct consul_instance *x, struct arena *a,
                          struct listed_check **out);
/* Return the check with the worst status, or NULL if there is none. */
const struct consul_check *consul_worst_check(const struct consul_instance *x);
