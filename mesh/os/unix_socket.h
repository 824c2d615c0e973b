/* Unix domain sockets: names, credentials of the peer, and passing of descriptors (unix(7)).
 *
 * A name is a path, or '@' and a name in the abstract namespace. `type` is that of socket(2), with
 * SOCK_NONBLOCK if it is wanted. Every descriptor is opened with close-on-exec.
 *
 * Ownership: the caller closes each descriptor that it gets.
 * Errors:    -1, and struct err names the call and its cause; errno is kept. The code is
 *            ERR_MISSING if nothing listens, ERR_DENIED for a lack of permission, ERR_CONFLICT for
 *            a name in use, and ERR_INVALID for a name that is empty or too long.
 * Threads:   any.
 */
#pragma once

#include <sys/socket.h>
#include <sys/types.h>

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define UNIX_NAME_MAX    108  /* bytes with the NUL */
#define UNIX_FDS_MAX     253  /* in one message: the kernel's SCM_MAX_FD */
#define UNIX_MODE_PUBLIC 0666 /* the only mode that an abstract socket can have */

/* Return a connected socket. A socket with SOCK_NONBLOCK fails with EAGAIN if the backlog is full;
 * it is never left connecting. */
int unix_connect(struct str name, int type, struct err *err) MUST_USE;
/* Like unix_connect(), but connecting and each later send and receive time out with EAGAIN. */
int unix_connect_timed(struct str name, int type, int64_t timeout_ms, struct err *err) MUST_USE;

/* Return a listening socket. Its file has `mode` whatever the umask, and never more than that. */
int unix_listen(struct str name, int type, mode_t mode, int backlog, struct err *err) MUST_USE;
/* Return a socket that listens at an abstract name of the kernel's choice; see unix_name(). */
int unix_listen_autobind(int type, int backlog, struct err *err) MUST_USE;

/* Remove a socket file that no process listens on. It is no error if there is no file. A socket in
 * use, or a file of another kind, stays and gives ERR_CONFLICT. */
int unix_remove_stale(struct str name, struct err *err) MUST_USE;

int unix_pair(int type, int fds[2], struct err *err) MUST_USE;

/* Store the name that the socket is bound to: empty if it has none. Fails for other families. */
int unix_name(int fd, char out[UNIX_NAME_MAX], struct err *err) MUST_USE;

/* Store the process, user and group of the peer, as they were at its connect or listen. */
int unix_peer(int fd, struct ucred *out, struct err *err) MUST_USE;
/* Store the peer's group and all its supplementary groups. */
struct account_ids;
int unix_peer_groups(int fd, struct account_ids *out, struct err *err) MUST_USE;

/* Send all of `bytes` in one message, with copies of `count` descriptors. `flags` are those of
 * sendmsg(2); SIGPIPE is never raised. */
int unix_send(int fd, struct str bytes, const int *fds, size_t count, int flags,
              struct err *err) MUST_USE;

struct unix_message {
    void *bytes;
    size_t bytes_max;
    int *fds;
    size_t fds_max;
    size_t fd_count; /* set by unix_receive(); 0 after a failure */
};

/* Receive one message and return its length, or 0 if the peer has closed. Descriptors beyond
 * `fds_max` are closed. `flags` are those of recvmsg(2). */
ssize_t unix_receive(int fd, struct unix_message *m, int flags, struct err *err) MUST_USE;
