/* Start another program as a child process, and wait for it.
 *
 *     struct spawn s = spawn_command(argv);
 *
 *     s.in = SPAWN_NULL;
 *     if (spawn_run(&s, 5000, &out, NULL, &status, err))
 *         return -1;
 *
 * Ownership: the caller keeps the descriptors that it passes. It reaps each child that
 *            spawn_start() made, with spawn_wait() or spawn_kill().
 * Errors:    struct err names the program and the cause; errno is kept.
 * Threads:   any. spawn_wait(), spawn_kill() and spawn_run() block.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

#define SPAWN_INHERIT    (-1) /* as a standard stream: the parent's */
#define SPAWN_NULL       (-2) /* as a standard stream: /dev/null */
#define SPAWN_NO_TIMEOUT (-1)
#define SPAWN_KILL_MS    1000
#define SPAWN_SELF       "/proc/self/exe"

struct spawn {
    const char *const *argv; /* ends with NULL */
    const char *path;        /* NULL: argv[0]. A name without a slash is searched in $PATH. */
    int in, out, errors;     /* a descriptor, SPAWN_INHERIT or SPAWN_NULL */
    bool has_own_group;      /* the child leads a new process group */
    bool keeps_signals;      /* the child inherits blocked and ignored signals; else it has none */
    bool keeps_capabilities; /* else the child has none, unless it runs as root */
    bool checks_mount; /* fail unless the path can be opened within FILE_OPEN_MS; for a loop */
    bool is_users;     /* a check or hook, which gets no filter (launcher.h); needs has_own_group */
};

/* Return the defaults: the child inherits the standard streams and the process group. */
struct spawn spawn_command(const char *const *argv);

bool spawn_finds(const char *program); /* is it executable, at its path or in $PATH? */
int spawn_start(const struct spawn *s, pid_t *pid, struct err *err) MUST_USE;

/* Return a descriptor that becomes readable when the child has ended, or -1. On a kernel without
 * pidfd, a thread waits for that. */
int spawn_watch(pid_t pid, struct err *err) MUST_USE;

/* Reap the child and store its status as waitpid(2) does. A child that still runs after the timeout
 * is killed and reaped; that is an error, with errno ETIMEDOUT. */
int spawn_wait(pid_t pid, int64_t timeout_ms, int *status, struct err *err) MUST_USE;

/* Send SIGKILL to the child, and to its process group if it leads one, and reap it. One that has
 * not ended after SPAWN_KILL_MS, as on a disk that hangs, is left to a thread. */
void spawn_kill(pid_t pid);

/* Run a program to its end and store its status as waitpid(2) does; a status other than 0 is no
 * error. Its standard output is appended to `out` and its standard error to `errors`; where one is
 * NULL, the stream of `s` applies. The program is killed, and the call fails, at the timeout
 * (errno ETIMEDOUT) or when `out` overflows (ERR_LIMIT). An overflow of `errors` only cuts it. */
int spawn_run(const struct spawn *s, int64_t timeout_ms, struct buf *out, struct buf *errors,
              int *status, struct err *err) MUST_USE;
