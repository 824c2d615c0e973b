/* The callers that use local services without mutual TLS, and that a STRICT PeerAuthentication
 * would refuse.
 *
 * Flow:      conn.c and tunnel.c record such connections; cmd/agent/link reports the callers to the
 *            server.
 * Threads:   any. A mutex is taken for each connection, but only while there are such callers.
 * Limits:    LIMIT_PLAINTEXT_CALLERS; beyond it the least recently seen caller is dropped.
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/base/addr.h"
#include "mesh/base/map.h"

struct plaintext_caller {
    struct addr at;  /* the caller's address, with the port of this host that it calls */
    unsigned open;   /* connections */
    unsigned older;  /* those of them that were open before the port was captured */
    int64_t last_ms; /* time of the last open or close */
    bool is_mutual;  /* the caller has switched to mutual TLS */
    /* its last connection used mutual TLS; is_mutual follows when the others close */
    bool was_mutual_last;
    bool is_direct;  /* it has called past the agent, which its mutual TLS does not rule out */
    uint64_t change; /* sequence number of the last change */
};

struct plaintext {
    pthread_mutex_t lock;
    struct map callers;
    uint64_t changes;
    _Atomic size_t count; /* of callers that are not is_mutual */
};

void plaintext_init(struct plaintext *p);
void plaintext_done(struct plaintext *p);
void plaintext_enter(struct plaintext *p, const struct addr *caller, uint16_t port,
                     int64_t wall_ms);
void plaintext_leave(struct plaintext *p, const struct addr *caller, uint16_t port,
                     int64_t wall_ms);
/* The same for a connection from before the capture of its port, which bypasses the agent. */
void plaintext_enter_older(struct plaintext *p, const struct addr *caller, uint16_t port,
                           int64_t wall_ms);
void plaintext_leave_older(struct plaintext *p, const struct addr *caller, uint16_t port,
                           int64_t wall_ms);
/* Record a connection to an alias of the port (aliases.h). */
void plaintext_note_direct(struct plaintext *p, const struct addr *caller, uint16_t port,
                           int64_t wall_ms);
/* Record that the caller used mutual TLS. It stops counting once its plaintext connections are
 * closed. */
void plaintext_clear(struct plaintext *p, const struct addr *caller, uint16_t port);

/* The callers that changed after sequence number `since` (0: all), or NULL. Free the list. *last is
 * the value of `since` for the next call. */
struct plaintext_caller *plaintext_read(struct plaintext *p, uint64_t since, size_t *count,
                                        uint64_t *last);
