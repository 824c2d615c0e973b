#include "cmd/server/change/renewal.h"

#include "cmd/server/publish/publish.h"
#include "mesh/analysis/validate_set.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/kinds.h"
#include "pki/cert.h"

static bool loses_names(const struct credential *stored, const struct credential *written)
{
    struct err ignored;
    struct cert_chain *before = cert_parse_chain(stored->certificate, &ignored),
                      *after = cert_parse_chain(written->certificate, &ignored);
    bool loses = before && after && !cert_has_names_of(after, before);

    cert_free(before);
    cert_free(after);
    return loses;
}

void renewal_warn_of_lost_names(struct change *x)
{
    const struct validate_index *index = publish_index(x->to->server->publish);

    for (size_t i = 0; i + x->deletion_count < x->objects.count; i++) {
        const struct object *o = x->objects.items[i];
        const struct object *stored =
            o->meta.kind->id == KIND_CREDENTIAL ? validate_index_find(index, &o->meta) : NULL;

        if (stored && loses_names(stored->spec, o->spec))
            findings_add(&x->findings, FIND_WARNING, SEVERITY_WARNING,
                         "the new certificate of Credential %.*s/%.*s lacks a name of the one that "
                         "it replaces: clients that ask for that name will refuse it",
                         STR_ARG(o->meta.ns), STR_ARG(o->meta.name))
                ->hint = STR("check that it is the right file");
    }
}
