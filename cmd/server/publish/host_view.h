/* The rules that the agent of a host has: its view of the catalog, compiled as the agent does.
 *
 * Flow:      explain.c makes the views of a caller and of its destination.
 * Ownership: the members live from host_view_make until host_view_done.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/catalog/sync.h"
#include "mesh/snapshot/snapshot.h"

struct registered;
struct registry_host;

struct host_view {
    struct arena arena;
    struct resources resources;
    struct catalog catalog;
    struct self self;
    struct snapshot *rules;
};

/* `network` is the one that the host's agent declares, or empty. `service` is the key of a service
 * that the host calls, or empty. */
int host_view_make(struct server_state *s, const struct catalog *all, const struct registry_host *h,
                   struct str network, struct str service, struct host_view *out,
                   struct err *err) MUST_USE;
/* The same for a host that calls all services whose keys are in this set. */
int host_view_make_calling(struct server_state *s, const struct catalog *all,
                           const struct registry_host *h, struct str network,
                           const struct map *services, struct host_view *out,
                           struct err *err) MUST_USE;
void host_view_done(struct host_view *v);

/* The compiler's input: a host without its services, and a service with its names and identity. */
void host_view_self(const struct server_state *s, const struct registry_host *h, struct str network,
                    struct arena *a, struct self *out);
struct local_service host_view_service(const struct server_state *s,
                                       const struct local_service *registered, struct arena *a);
/* Return the identity of the host's programs that belong to no service. */
struct str host_view_calls_as(struct server_state *s, const struct registry_host *h,
                              struct arena *a);
/* The same, for a caller that has the host's rows of publish_offered() already. */
struct str host_view_default_caller(const struct server_state *s, const struct registry_host *h,
                                    const struct registered *rows, size_t count, struct arena *a);
