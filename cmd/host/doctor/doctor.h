/* `weft doctor` checks whether this host is fit for an agent, before installation and while one
 * runs. Where another proxy takes the agent's place, it checks that one.
 *
 * Flow:      doctor.c reads the settings, the membership and the status of a running agent, and
 *            calls each check of its table. A check reports findings with remedies.
 * Safety:    it changes nothing, and contacts only this host's proxy and its server.
 * Ownership: struct doctor has an arena for texts.
 * Threads:   one; a check may block for a few seconds.
 */
#pragma once

#include "cmd/agent/config/settings.h"
#include "cmd/cli/module.h"
#include "mesh/base/arena.h"

enum doctor_severity { DOCTOR_FINE, DOCTOR_SKIPPED, DOCTOR_WARNING, DOCTOR_ERROR };

struct doctor_finding {
    struct doctor_finding *next;
    enum doctor_severity severity;
    const char *id;          /* a stable identifier for programs */
    struct str text, remedy; /* the remedy may be empty */
    struct str code;         /* of a problem that the agent or the server reports */
};

struct doctor {
    const struct args *args;
    struct arena arena;
    struct agent_settings settings; /* the defaults where there is no agent.ini */
    struct agent_member member;
    bool is_member;                  /* this host has joined */
    struct node *running;            /* the status page of this host's agent; NULL: none runs */
    bool is_denied;                  /* the agent's socket refuses this user, so an agent may run */
    const struct other_proxy *proxy; /* NULL: none takes the agent's place */
    const char *config_dir, *server_socket;
    struct doctor_finding *first, *last;
};

void doctor_report(struct doctor *d, enum doctor_severity severity, const char *id, const char *fmt,
                   ...) PRINTF_LIKE(4, 5);
/* Set the remedy of the last finding. */
void doctor_remedy(struct doctor *d, const char *fmt, ...) PRINTF_LIKE(2, 3);

/* The command of this host's package manager that installs a package: "dnf install". */
const char *doctor_installer(void);

/* Get a JSON page from a socket; NULL after an error. */
struct node *doctor_fetch(struct doctor *d, const char *socket, const char *path, struct err *err);

/* doctor_host.c: the machine. */
void doctor_kernel(struct doctor *d);
void doctor_installation(struct doctor *d);
void doctor_libraries(struct doctor *d);
void doctor_clock(struct doctor *d);
void doctor_names(struct doctor *d);
void doctor_conntrack(struct doctor *d);
void doctor_files(struct doctor *d);
void doctor_mtu(struct doctor *d);
void doctor_meshes(struct doctor *d);
void doctor_paths(struct doctor *d); /* has the agent test itself, and renews `running` */

/* doctor_firewall.c: the rules of other programs. */
void doctor_firewall(struct doctor *d);
/* Prints the warnings about the ports of services.d, for `weft join`. */
void doctor_print_closed_ports(const struct agent_settings *s);

/* doctor_mesh.c: the agent, its requirements and its server. */
void doctor_capture(struct doctor *d);
void doctor_confinement(struct doctor *d);
void doctor_ports(struct doctor *d);
void doctor_server(struct doctor *d);
void doctor_control_plane(struct doctor *d); /* if the server runs on this machine */
void doctor_agent(struct doctor *d);
void doctor_other_proxy(struct doctor *d);
