/* The documents of an index that have an owner, belong to a site, or refer to something. With them,
 * a change or a request about one site need not visit the others.
 *
 * Ownership: results are in the arena, and point to the documents of the index.
 */
#pragma once

#include "mesh/analysis/validate_set.h"
#include "mesh/kinds/kinds.h"

#define OWNER_ANNOTATION "weft/owner"
#define SITE_OWNER       "site."    /* and the label */
#define UNNAMED_HOST     "any host" /* the key of what also concerns hosts that it does not name */

/* Keys are compared in any case. */
enum relation {
    RELATED_OWNER,       /* any document, by OWNER_ANNOTATION */
    RELATED_LABEL,       /* any document, by SITE_LABEL */
    RELATED_SITE,        /* the Gateway of a site, by its label, its name and each host */
    RELATED_CREDENTIAL,  /* Gateways and AuthorizationPolicies, by the names of their Credentials */
    RELATED_GATEWAY,     /* VirtualServices, by NAMESPACE/NAME of their Gateways */
    RELATED_DESTINATION, /* VirtualServices, by the FQDNs of their destinations */
    RELATED_HOST,        /* policies, by the hosts that they name; wildcards are at "*" */
};

/* It starts as all zero, except for the arena. */
struct related {
    struct arena *arena;
    struct object_list list;
};

void related_add(struct related *r, const struct validate_index *x, enum relation relation,
                 struct str key);
void related_add_named(struct related *r, const struct validate_index *x, enum kind_id kind,
                       struct str ns, struct str name);
/* Add the documents of the site with this label, also those that an edit has left without it. */
void related_add_site(struct related *r, const struct validate_index *x, struct str label);
/* Return the documents, each once, in the order of kind, namespace and name. */
struct object_list related_sorted(struct related *r);
