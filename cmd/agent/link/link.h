/* The session with a server (docs/development/protocol.md). It registers the services of this host
 * and receives the configuration. A lost session is retried indefinitely with back-off, at all
 * addresses of all known servers. Traffic never waits for it.
 *
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"
#include "mesh/format/json_writer.h"

struct link;

/* The parts that a session reports on and passes messages to. They outlive the link. */
struct link_options {
    struct certs *certs;
    struct health *health;
    struct drains *drains;
    const struct ssh_ports *ssh_ports; /* NULL: capture is off */
    /* Compile and apply a commit. On success the agent owns `r`; otherwise `f` has the reasons. */
    int (*commit)(struct agent *a, struct resources *r, struct str epoch, uint64_t revision,
                  struct findings *f);
    /* Return false while a process lacks the last commit; link_acknowledge() then follows. */
    bool (*is_in_force)(const struct agent *a);
    /* May an earlier process have calls that a dry run should see? */
    bool (*has_earlier_calls)(const struct agent *a);
    /* Write the problems of this host into an open object. */
    void (*write_problems)(struct agent *a, struct json_writer *w);
};

/* Start to connect. state.uplink is set until link_free(). */
struct link *link_new(struct agent_state *a, const struct link_options *o, struct err *err);
void link_free(struct link *l);
/* Send the services of this host. After many changes that is delayed by a second or two. */
void link_register(struct link *l);
/* Have certificates come that the next report will register? `l` may be NULL. */
bool link_owes_registration(const struct link *l);
/* Report soon that the host serves or has new certificates. `l` may be NULL. */
void link_report_soon(struct link *l);
/* Send the problems of this host if they have changed. `l` may be NULL. */
void link_send_problems(struct link *l);
/* Withdraw all services before a stop. Later commits are ignored, so that the state on disk stays
 * that of a host that serves. */
void link_withdraw(struct link *l);
/* Send the acknowledgement that was held back, if any. `l` may be NULL. */
void link_acknowledge(struct link *l);
/* Begin a new session, whose hello has the host's new address. `is_joined`: it is that of the join,
 * which the server must take even if the agent connects from another. */
void link_change_address(struct link *l, bool is_joined);
/* Use a new host certificate for the next connections. */
void link_restart(struct link *l);
void link_json(const struct link *l, struct json_writer *w, const char *name);
