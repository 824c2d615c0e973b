/* Containers whose labels ask for a service and cannot be used. Such a container is closed if the
 * service that it has most likely meant would be guarded.
 *
 * A host gets only the policies of its services. So it registers that service without a port and
 * without callers, if container_services allows the name.
 *
 * Flow:      container_services.c asks for each container that it cannot make a service.
 * Ownership: results are in the arena.
 * Threads:   pure.
 * Limits:    MISLABELLED_PORTS_MAX.
 */
#pragma once

#include "cmd/modules/docker/agent/container_list.h"
#include "mesh/schema/model.h"

struct mislabelled {
    struct local_service meant;            /* only its namespace, name and labels; may be unnamed */
    uint16_t ports[MISLABELLED_PORTS_MAX]; /* of the container: its label's, and published ones */
    size_t port_count;
};

/* `allowed` is the value of container_services. */
struct mislabelled mislabelled_read(const struct container *x, struct str allowed, struct arena *a);
/* Add a port, unless it is 0, listed, or beyond the limit. */
void mislabelled_add_port(struct mislabelled *m, uint16_t port);
/* Append the section of services.d that has the server send the policies of `meant`. */
void mislabelled_write_section(const struct mislabelled *m, const struct container *x,
                               struct buf *out);
/* Do the documents of this host refuse any caller of `meant`? */
bool mislabelled_is_guarded(const struct mislabelled *m, const struct catalog *c);
