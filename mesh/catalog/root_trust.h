/* What documents of the root namespace trust, and a team must not replace: the hosts of providers
 * and of key sets, and the issuers of tokens.
 *
 * Flow:      the server refuses an editor's document that would replace them (confine.c). Under a
 *            floor, the compiler also ignores such a document, whoever has applied it.
 * Ownership: results borrow the documents and the arena.
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/base/map.h"
#include "mesh/schema/model.h"

struct jwt_rule;

struct trusted_host {
    const struct object *document; /* that names it */
    struct str ns;                 /* that may define it, besides the root namespace */
};

struct root_documents {
    struct object *const *objects; /* those of other namespaces are skipped */
    size_t count;
    struct str root_namespace, domain;
};

bool root_trust_has_floor(const struct root_documents *d, struct str ns);
/* Fill a map from host names in lower case to struct trusted_host. */
void root_trust_list_hosts(const struct root_documents *d, struct arena *a, struct map *out);
/* Return the RequestAuthentication of the root namespace whose principals a rule of the document
 * `o` could produce with other keys, or NULL. */
const struct object *root_trust_find_issuer(const struct root_documents *d, const struct object *o,
                                            const struct jwt_rule *rule);
