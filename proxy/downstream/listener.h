/* Listening sockets of one worker: accept, choose a worker, hand over.
 *
 * Flow:      the control thread binds (SO_REUSEPORT, one socket per worker) and gives the
 *            descriptor to the worker; an accepted descriptor moves to the least loaded worker
 *            before any byte is read. The first worker has all sockets for captured outbound
 *            connections, so that a quiet proxy wakes no other (proxy/worker/packing.h).
 * Ownership: a listener_socket belongs to its worker; it is freed when its port leaves the snapshot
 *            or at the end.
 * Limits:    LIMIT_CONNECTIONS per worker, EMFILE and want of memory (proxy/worker/overload.h):
 *            accepting pauses for 100 ms.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/worker/worker.h"

struct listener_socket {
    struct task task;
    struct watch watch;
    struct timer pause;
    struct reap reap;
    struct list_node link; /* in worker->listeners */
    struct worker *worker;
    enum socket_kind kind;
    struct addr at;
};

/* Control thread: a bound, listening, non-blocking socket, or -1. ERR_CONFLICT: another program has
 * the address. ERR_UNSUPPORTED: the kernel lacks its family. With `may_float`, the host need not
 * have the address yet. */
int listener_bind(const struct addr *at, bool may_float, struct err *err) MUST_USE;
/* Let the socket accept connections to any address (TPROXY); accepted sockets inherit that. */
void listener_set_transparent(int fd);
/* Worker's thread, or before it runs: takes the descriptor. */
bool listener_is_full(const struct worker *w); /* no further connection is accepted */
void listener_open(struct worker *w, int fd, enum socket_kind kind, const struct addr *at);
/* Start accepting, if the worker was held. */
void listeners_begin(struct worker *w);
/* For proxy.c's table: close the bound sockets that the snapshot no longer names; close all. */
void listeners_trim(struct worker *w);
void listeners_drain(struct worker *w);
void listeners_close_all(struct worker *w);
