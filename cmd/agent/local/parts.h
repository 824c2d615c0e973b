/* The parts of an agent that its pages and metrics report on, and that modules use.
 *
 * Ownership: struct agent contains this struct, and creates and frees the parts.
 */
#pragma once

#include "cmd/agent/state/state.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"

struct agent_parts {
    struct agent_state *state;
    struct problems warnings; /* what the compiler has left out of the configuration in force */
    struct ports *ports;
    struct groups *groups;
    struct tls_files *tls_files;
    const struct app_ports *app_ports;
    const struct handover *handover;
    const struct backstop *backstop; /* NULL: capture is off */
    struct saved_rules *saved_rules;
    struct host_setup *host_setup;
    struct containers *containers;           /* NULL: capture is off */
    struct vrfs *vrfs;                       /* NULL: capture is off */
    struct outbound *outbound;               /* NULL: capture is off */
    struct self_test *self_test;             /* NULL: capture is off */
    struct ssh_ports *ssh_ports;             /* NULL: capture is off */
    struct retained_ports *retained_ports;   /* NULL: capture is off */
    struct container_guard *container_guard; /* NULL: capture is off */
    struct firewall_gate *firewall_gate;     /* NULL: capture or firewall_checks is off */
    struct untracked *untracked;             /* NULL: capture is not by nftables */
    struct names *names;                     /* NULL: DNS is off */
    struct held_replies *held;               /* for the handlers of pages; `admin` owns it */

    /* These are NULL once a successor serves. */
    struct admin *admin;
    struct health *health;
    struct drains *drains;

    /* These are also NULL in a standalone agent. */
    struct certs *certs;
    struct link *link;

    /* Of agent_loop.c. */
    void (*settle)(struct agent *a, uint64_t generation);
    void (*write_settled)(struct agent *a, struct json_writer *w);

    /* Only a standalone agent has these. */
    const struct file_certs *file_certs;
    void (*standalone_json)(struct agent *a, struct json_writer *w, const char *name);
};
