/* The kind IdentityProvider: an issuer of JSON Web Tokens by which machines join and operators log
 * in. Only the server reads it. */
#include "mesh/kinds/module.h"

#include "cmd/modules/providers/documents/shared_issuers.h"
#include "mesh/analysis/parts.h"
#include "mesh/kinds/credential.h"
#include "mesh/schema/namespace_list.h"

/* clang-format off */
#define WEFT "weft", {"v1"}

static const struct kind kinds[] = {
    {KIND_IDENTITY_PROVIDER, "IdentityProvider", "identityprovider", "identityproviders", {"idp"}, WEFT, true, &identity_provider_schema, FIELD_BUILT,
        identity_provider_validate,
        "An issuer of tokens by which machines join and operators log in; in the root namespace.",
        .is_for_server = true},
};
/* clang-format on */

static void check_provider(struct world *w, const struct check *c, const struct object *o)
{
    const struct identity_provider *p = o->spec;
    const struct credential k = {.node = p->node, .ca_certificates = p->ca_certificates};

    if (w->root_namespace.n > 0 && !str_eq(o->meta.ns, w->root_namespace))
        FAIL(c, NULL, FIND_ENVELOPE, "an IdentityProvider belongs in the root namespace %.*s",
             STR_ARG(w->root_namespace));
    for (size_t i = 0; i < p->operators_count; i++) {
        const struct operator_rule *r = &p->operators[i];

        for (size_t n = 0; n < r->namespaces_count; n++) {
            struct err err;

            if (namespace_list_check_team(r->namespaces[n], w->root_namespace, &err))
                FAIL(c, check_element(r->node, "namespaces", n), FIND_VALUE, "%s", err.text);
        }
    }
    shared_issuer_check(c, p);
    if (k.ca_certificates.n > 0 && w->scope && w->scope->check_credential)
        w->scope->check_credential(c, &k);
}

static void check(struct world *w, const struct check *c, const struct object *o)
{
    if (o->meta.kind->id == KIND_IDENTITY_PROVIDER)
        check_provider(w, c, o);
}

const struct document_module providers_documents = {
    .kinds = kinds, .kind_count = COUNT(kinds), .check = check};
