/* The aliases of this host's services. An alias is an address at which a call would reach a
 * service's application past the agent: that of its container, a port at which the container is
 * published, or the application's own port.
 *
 * Flow:      cmd/agent sets the list before each capture plan. A captured call to a guarded alias
 *            is served as one to the service's own address (proxy/http/client.h). Other calls to
 *            aliases are known only from the kernel's log (proxy/downstream/guard_log.h).
 * Threads:   any. A look-up takes a mutex, but only while there are aliases.
 * Limits:    ALIAS_CALLERS_MAX.
 */
#pragma once

#include <pthread.h>
#include <stdatomic.h>

#include "mesh/base/addr.h"
#include "mesh/base/map.h"

/* Limit (Capture): Pairs of a service and a local caller that calls its container directly.
 * If exceeded: `weft policy suggest` lacks further ones, and a dry run shows them. */
#define ALIAS_CALLERS_MAX 4096u

enum alias_kind {
    ALIAS_CONTAINER,   /* an address of the container */
    ALIAS_PUBLISHED,   /* a port of this host that leads there */
    ALIAS_APPLICATION, /* the port of a program that is called at another */
};

/* What the guard does with a kind of caller. */
enum alias_fate { ALIAS_REFUSED, ALIAS_CAPTURED, ALIAS_IGNORED };

struct alias {
    enum alias_kind kind;
    struct addr at;                   /* family 0: the port at all addresses of this host */
    struct addr service;              /* where members call the service at this host */
    bool is_guarded;                  /* otherwise the fates are those that it would have */
    enum alias_fate host, containers; /* other callers are refused */
    bool has_accepted;                /* the application has been seen to listen */
};

struct aliases {
    pthread_mutex_t lock;
    struct alias *items;
    _Atomic size_t count;
    struct cidr *networks; /* of containers */
    size_t network_count;
    atomic_bool takes_own_ports; /* see client_take_container_call(); cmd/agent sets it */
    struct map callers; /* "NAMESPACE/SERVICE PRINCIPAL" -> int64_t *: the time of the last call */
};

void aliases_init(struct aliases *a);
void aliases_done(struct aliases *a);
/* Replaces both lists with copies of these. An alias that stays keeps `has_accepted`. */
void aliases_set(struct aliases *a, const struct alias *items, size_t count,
                 const struct cidr *networks, size_t network_count);
bool aliases_find(struct aliases *a, const struct addr *at, struct alias *out) MUST_USE;
void aliases_note_accepted(struct aliases *a, const struct addr *at);
/* Is it in a network of containers? */
bool aliases_is_container(struct aliases *a, const struct addr *caller);

/* The callers that the guard would capture, in the form of metrics_callers(). */
void aliases_note_caller(struct aliases *a, struct str pair, int64_t now_ms);
void aliases_each_caller(struct aliases *a, void (*fn)(void *arg, struct str pair, int64_t last_ms),
                         void *arg);
