/* Local ports that are being drained. Their connections are asked to close, and counted until they
 * have.
 *
 * Flow:      proxy_drain_port marks a port, and every worker scans its connections; conn.c updates
 *            the count.
 * Threads:   any. A port is one atomic word.
 * Memory:    only the pages of ports that are drained are touched.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/base.h"

struct draining {
    atomic_uint ports[UINT16_MAX + 1]; /* connections, and DRAINING_PORT */
    atomic_uint pending;               /* workers that have not scanned yet */
    atomic_uint holds[UINT16_MAX + 1]; /* workers that are finishing requests, and HELD_* */
};

void draining_set(struct draining *d, uint16_t port, bool is_draining);
bool draining_has(const struct draining *d, uint16_t port);
void draining_enter(struct draining *d, uint16_t port);
void draining_leave(struct draining *d, uint16_t port);
/* The number of connections left. A worker that has not scanned yet counts as one. */
unsigned draining_left(const struct draining *d, uint16_t port);

/* ---- ports whose calls are held (proxy/upstream/hold.h) ---- */

/* Mark the port, and count all workers as finishing requests. False: it is held already. */
bool draining_hold(struct draining *d, uint16_t port, unsigned workers);
void draining_release(struct draining *d, uint16_t port);
void draining_note_finished(struct draining *d, uint16_t port); /* once for each worker */
unsigned draining_finishing(const struct draining *d, uint16_t port);
void draining_note_held_call(struct draining *d, uint16_t port);
bool draining_has_held_call(const struct draining *d, uint16_t port); /* since draining_hold() */
