/* The hosts of the simulated mesh, their daemons, and the administrator's shell on each. */
#pragma once

#include "test/sim/model.h"
#include "test/sim/system/system.h"

#define MESH_NAMESERVER "10.0.0.53"
#define MESH_CONSUL_API "127.0.0.1:8500"
#define MESH_AGENT_API  "/run/weft/agent.sock"

extern struct host *hosts[HOSTS];
extern struct model model;

struct command_result {
    int exit_code;
    const char *output;
};

/* Make the server, and join all hosts but OUTSIDE. */
void mesh_start(void);
void mesh_start_daemon(enum host_id h);
/* After SIGTERM and SIGKILL it waits for the daemon's end. */
void mesh_signal_daemon(enum host_id h, int number);
/* Report a daemon that has ended by itself. */
void mesh_check_daemons(void);

bool mesh_takes_commands(enum host_id h);
/* Run a command of weft to its end. Spaces separate its words, except within single quotes. */
struct command_result mesh_run(enum host_id h, const char *command);
struct process *mesh_start_on(struct host *host, const char *command); /* does not wait */
void mesh_kill_command(void);                                          /* from another thread */
/* As mesh_run(); a failure is a finding. Returns the output. */
const char *mesh_require(enum host_id h, const char *command);
/* Returns the output, or NULL if it fails. It is left out of the transcript. */
const char *mesh_ask(enum host_id h, const char *command);
/* Send a request such as "GET /status" to an address or socket. Returns the response. */
const char *mesh_request(enum host_id h, const char *to, const char *request, const char *body);
void mesh_write(enum host_id h, const char *path, const char *content);
void mesh_remove(enum host_id h, const char *path);

/* Returns a text that lives as long as the run. */
const char *text(const char *format, ...) PRINTF_LIKE(1, 2);
