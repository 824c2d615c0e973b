/* The selectors of access policies, by which an agent judges new labels without a server.
 *
 * A host gets only the policies that select its services. The resource SELECTORS_KEY also lists the
 * selectors that a service could match with other labels. It leaves out those that need another
 * `app`, so that a policy for one service concerns only the hosts of that service. It names the
 * protecting documents that have such selectors, so that an agent learns when one is deleted.
 *
 * Flow:      mesh/view writes the resource. cmd/agent/state/coverage.c compares labels by it, and
 *            cmd/agent/ports/port_policies.c reads the names.
 * Threads:   pure, any.
 * Limits:    SELECTORS_MAX.
 */
#pragma once

#include "mesh/catalog/sync.h"

#define SELECTORS_KEY "selectors"
/* Limit (Hosts): Different selectors of access policies that a host's services could match with
 * other labels. If exceeded: While no server answers, every change of labels closes its service. */
#define SELECTORS_MAX 128u

struct catalog;

/* Can this document refuse a caller? */
bool selectors_is_access_policy(const struct object *o);
/* Does the access policy apply to the service, or would it if that had a port? */
bool selectors_may_guard(const struct catalog *c, const struct object *o,
                         const struct local_service *s);
/* Is it an access policy, a RateLimit or an extension that may refuse? */
bool selectors_may_restrict(const struct object *o);
/* Does it select by another label than `app`? `labels` may be NULL. */
bool selectors_is_listed(const struct labels *labels);

struct selector {
    struct str ns; /* empty: all */
    const struct labels *labels;
};

/* It starts zeroed, and borrows what is added. */
struct selectors {
    struct selector items[SELECTORS_MAX];
    size_t count;
    bool is_incomplete;
    const struct object *documents[SELECTORS_MAX];
    size_t document_count;
    bool lacks_documents;
};

void selectors_add(struct selectors *list, struct str ns, const struct labels *labels);
void selectors_add_document(struct selectors *list, const struct object *o);
void selectors_write(struct selectors *list, struct buf *json); /* sorts the list */

/* Return KIND/NAMESPACE/NAME. */
struct str selectors_document_name(const struct object *o, struct arena *a);
/* Store the names of the documents, with blanks between them. `resource` is NULL if the host has
 * none. False: they are not known. */
bool selectors_read_documents(const struct resource *resource, struct arena *a, struct str *out);

enum relabelling {
    RELABELLING_KEEPS_POLICIES,
    RELABELLING_DROPS_POLICIES, /* and adds none */
    RELABELLING_ADDS_POLICIES,  /* or may do so */
};

/* `resource` is NULL if the host has none. */
enum relabelling selectors_compare(const struct resource *resource,
                                   const struct local_service *from,
                                   const struct local_service *to);
