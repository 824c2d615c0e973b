#include "mesh/kinds/lent_credential.h"

#include "mesh/kinds/kinds.h"

static struct credential_place place_of(struct str ns, struct str name)
{
    struct credential_place lent = {.is_lent = true};

    if (str_starts(name, STR(LENT_CREDENTIAL))) {
        lent.name = str_sub(name, STR(LENT_CREDENTIAL).n, name.n);
        if (str_cut(&lent.name, '/', &lent.ns))
            return lent;
    }
    return (struct credential_place){.ns = ns, .name = name};
}

bool lent_credential_at(const struct server_tls *t, struct str ns, size_t i,
                        struct credential_place *out)
{
    if (i < t->credential_names_count)
        *out = place_of(ns, t->credential_names[i]);
    else if (i == 0 && t->credential_name.n > 0)
        *out = place_of(ns, t->credential_name);
    else
        return false;
    return true;
}

bool lent_credential_is_named(const struct object *o)
{
    const struct gateway *g = o->meta.kind->id == KIND_GATEWAY ? o->spec : NULL;
    struct credential_place p;

    for (size_t i = 0; g && i < g->servers_count; i++) {
        const struct server_tls *t = g->servers[i].tls;

        for (size_t k = 0; t && lent_credential_at(t, o->meta.ns, k, &p); k++) {
            if (p.is_lent)
                return true;
        }
    }
    return false;
}
