/* The destination of the access log. agent.ini sets it, or else accessLogFile of MeshConfig. */
#pragma once

#include "cmd/agent/state/state.h"

struct access_log_file {
    const struct agent_state *agent;
    int fd;          /* -1: none was opened */
    char *mesh_file; /* from MeshConfig, or NULL */
    bool is_asked;   /* MeshConfig names no file, but Telemetry documents ask for a log */
    struct problem *problem;
    bool wants_retry; /* the problem is temporary: call access_log_reopen() later */
};

/* Open `place`, or the mesh's destination if it is empty. Returns -1 if the log is off, and also on
 * a failure, which sets `err`. */
int access_log_open(const struct access_log_file *l, const char *place, struct err *err);
/* Take ownership of `fd` and write to it from now on. -1 turns the log off. */
void access_log_use(struct access_log_file *l, int fd);
/* Open the file again, as after a rotation. */
void access_log_reopen(struct access_log_file *l);
void access_log_follow(struct access_log_file *l, const struct snapshot *s);
/* Close the file. The proxy must have been freed. */
void access_log_close(struct access_log_file *l);
