#include "mesh/compile/shared_port.h"

#include "mesh/base/bounded.h"
#include "mesh/catalog/catalog.h"
#include "mesh/schema/role.h"

/* Return the next other name of the port from *at on, or NULL. */
static const struct local_service *next_name(const struct compiler *b,
                                             const struct local_service *s, size_t *at)
{
    while (*at < b->self->service_count) {
        const struct local_service *other = &b->self->services[(*at)++];

        if (role_shares_port(s, other) && !other->lacks_rules)
            return other;
    }
    return NULL;
}

bool shared_port_is_anothers(const struct compiler *b, const struct local_service *s)
{
    size_t at = 0;
    const struct local_service *first = next_name(b, s, &at);

    return first && (s->lacks_rules || first < s);
}

struct shared_port shared_port_of(struct compiler *b, const struct local_service *s)
{
    struct shared_port p = {.catalog = b->c};
    size_t at = 0, cap = 0;

    for (const struct local_service *name = s; name; name = next_name(b, s, &at)) {
        p.names =
            compile_room(&b->tmp, p.names, p.count, &cap, sizeof(const struct local_service *));
        NEXT_SLOT(p.names, p.count, cap) = name;
    }
    return p;
}

bool shared_port_is_target(const struct shared_port *p, struct str ns,
                           const struct policy_target *t)
{
    for (size_t i = 0; i < p->count; i++) {
        if (catalog_is_for(p->catalog, ns, t, p->names[i]))
            return true;
    }
    return false;
}

enum mtls_mode shared_port_mtls_mode(const struct compiler *b, const struct local_service *s,
                                     uint16_t port)
{
    unsigned modes = 0;
    size_t at = 0;

    for (const struct local_service *name = s; name;
         name = port == s->port ? next_name(b, s, &at) : NULL)
        modes |= BIT(catalog_service_mtls(b->documents.items, b->documents.count,
                                          b->c->root_namespace, name, port)
                         .mode);
    if (modes & BIT(MTLS_STRICT))
        return MTLS_STRICT;
    return modes & BIT(MTLS_PERMISSIVE) ? MTLS_PERMISSIVE : MTLS_DISABLE;
}
