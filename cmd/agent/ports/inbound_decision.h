/* Which ports of this host are captured, guarded or closed.
 *
 * Flow:      inbound_ports.c and retained_ports.c collect the facts, and act on the results.
 * Threads:   pure.
 */
#pragma once

#include "cmd/agent/state/coverage.h"

struct listener;

/* The configuration in force. Before the first one there are no listeners. */
struct inbound_facts {
    const struct self *self;
    const struct local_set *local;
    const struct catalog *catalog;
    struct listener *const *listeners;
    size_t listener_count;
    const struct multimap *inbound_by_service; /* as in a snapshot; NULL without listeners */
};

/* What the rules of a service ask of a port that is not captured. */
enum capture_access inbound_decide_access(const struct inbound_facts *f,
                                          const struct local_service *s,
                                          enum coverage_status coverage);
/* Is the port one that the guard must leave alone? */
bool inbound_decide_stays_open(const struct inbound_facts *f, uint16_t port);

/* A service of `local`. */
struct inbound_service {
    const struct local_service *service;
    enum coverage_status coverage;
    bool is_at_sshd;
    bool has_local_application; /* it listens at an address of this host */
};

/* Fills `out`, which has room for the listeners and twice the services. Returns the count. */
size_t inbound_decide_ports(const struct inbound_facts *f, const struct inbound_service *services,
                            size_t service_count, struct capture_inbound *out);
/* Appends a closed port, unless the list has it or it must stay open. Returns the new count. */
size_t inbound_decide_closed(const struct inbound_facts *f, uint16_t port,
                             struct capture_inbound *ports, size_t count);
/* Do `ports` leave open the port of an application whose service refuses callers? */
bool inbound_decide_exposed(const struct inbound_facts *f, const struct inbound_service *s,
                            const struct capture_inbound *ports, size_t port_count);

/* A port of port_owners.h. */
struct retained_facts {
    bool must_stay_open;
    bool was_declared, is_declared;      /* by services.d, for the owner */
    bool is_served, is_served_for_owner; /* by the configuration in force */
    bool has_owner, has_heir;            /* among the services and groups of this host */
    bool refuses;                        /* one of these does, or the owner did when it went */
    bool has_moved;                      /* it is a former port */
    bool has_program;                    /* now or lately, and guard_former_ports is on */
    bool was_guarded;                    /* by the last plan */
    bool is_listed, is_listed_open;      /* by inbound_decide_ports */
};

enum retained_step {
    RETAINED_FORGET,
    RETAINED_REMEMBER, /* the list stays as it is */
    RETAINED_GUARD,    /* the port is added to the list */
    RETAINED_CLOSE,    /* the list has it for another service */
};

enum retained_step inbound_decide_retained(const struct retained_facts *f);
