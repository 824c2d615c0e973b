#include "mesh/compile/guarded.h"

#include "mesh/catalog/catalog.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/refusals.h"

/* The port that the agent has chosen for a container is STRICT also where the documents say
 * PERMISSIVE. That alone closes no other port. */
bool guarded_by_listener(const struct catalog *c, const struct self *self, const struct listener *l)
{
    struct listener declared = *l;

    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];

        if (s->port == l->at.port && container_port_is_chosen(&s->labels, s->port))
            declared.mtls = (enum mtls_mode)catalog_mtls_mode(
                c->objects, c->object_count, c->root_namespace, s->ns, &s->labels, s->port);
    }
    return listener_refuses_callers(&declared);
}
