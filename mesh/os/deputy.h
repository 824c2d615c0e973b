/* Orders to the deputy, the process that has CAP_NET_ADMIN in place of the agent.
 *
 * The kernel checks the capability of whoever sends a netlink request, not of whoever reads the
 * answer. So the agent keeps its sockets and all its state, and lends a socket with each order. The
 * deputy checks the order, sends the request, and keeps nothing.
 *
 * Flow:      cmd/agent/capture/deputy_process.h starts the deputy and is its other end.
 * Errors:    errno; EACCES if the deputy refuses. If the deputy has ended or hangs, this process
 *            exits as after a crash: the redirects go, and the guard stays.
 * Threads:   any. Each has a connection of its own, so a worker never waits behind a transaction.
 * Limits:    DEPUTY_BODY_BYTES, DEPUTY_WAIT_MS.
 */
#pragma once

#include <sys/types.h>

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

#define DEPUTY_NAME       "weft-deputy" /* argv[0] */
#define DEPUTY_BODY_BYTES (65u << 20)   /* more than the largest table of iptables that is read */
/* Limit (Capture): Wait of the agent for an answer of `weft-deputy`.
 * If exceeded: The agent ends both processes, and its unit starts it again. */
#define DEPUTY_WAIT_MS 15000

enum deputy_order {
    DEPUTY_SEND,    /* body: one netlink message */
    DEPUTY_RECEIVE, /* reply: one datagram of sock_diag, which shows marks only to such a reader */
    DEPUTY_SUBSCRIBE, /* number: a group of netfilter's events */
    DEPUTY_BUFFER,    /* number: the size of the receive buffer */
    DEPUTY_OPTION,    /* body: struct deputy_option; reply: the value */
    DEPUTY_FILTER,    /* number: an enum tcp_filter */
    DEPUTY_CHANGE,    /* body: nft_change_wire.h; reply: struct err, if it fails */
    DEPUTY_HOLDER,    /* number: which backstop. Returns its holder, a child of the agent. */
    /* These take no socket. */
    DEPUTY_OPEN,    /* its reply has a new socket of netfilter */
    DEPUTY_RELEASE, /* removes what an agent with iptables has left */
};

struct deputy_head {
    uint32_t order;
    int32_t number; /* of a reply: the result, or a negative errno */
    uint32_t size;  /* of the body */
};

struct deputy_option {
    int32_t level, name;
    uint32_t size;  /* of the value */
    char begin[64]; /* its first bytes; the others are zero */
};

/* Use the deputy at the other end of `socket`, once it has said that it is ready. Call it before
 * other threads start. It takes the socket and the child, also if it fails. */
int deputy_attach(int socket, pid_t pid, struct err *err) MUST_USE;
/* End the deputy, if there is one. Later orders fail. */
void deputy_stop(void);
pid_t deputy_pid(void); /* 0: this process has no deputy */
/* Return a descriptor that becomes readable when the deputy has ended, or -1. It is borrowed. */
int deputy_end_fd(void);
_Noreturn void deputy_exit_without(void);

/* `fd` may be -1, and `reply` NULL. Returns the order's result, or -1. */
int deputy_call(enum deputy_order order, int fd, int number, struct str body, struct buf *reply);
/* Return a socket of netfilter that the deputy has opened, or -1. The kernel still checks each
 * sender, so this process can do no more with it than with its own. */
int deputy_open_socket(void) MUST_USE;

/* These also work without a deputy. They return 0 or -1. */
int deputy_getsockopt(int fd, int level, int name, void *value, size_t size);
int deputy_force_buffer(int fd, int bytes); /* SO_RCVBUFFORCE */

/* For both ends of a connection. They fail with EAGAIN after `timeouts` of the socket in a row, and
 * with EPIPE if the connection is broken. `fd` may be -1 or NULL; a message without one sets -1. */
int deputy_write(int socket, unsigned timeouts, struct deputy_head head, struct str body, int fd);
int deputy_read(int socket, unsigned timeouts, struct deputy_head *head, struct buf *body, int *fd);
