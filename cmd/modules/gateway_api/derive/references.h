/* The ServiceEntries, Services and Credentials that documents of the Gateway API name. A derivation
 * reads only those, so a change of any other does not concern it. */
#pragma once

#include "cmd/modules/gateway_api/derive/verdicts.h"

/* Return the ServiceEntry that a parent or target of `from` names, or NULL. `from` must be a
 * document of the derivation, or a copy of one. */
const struct object *references_entry(const struct derivation *d, const struct object *from,
                                      const struct gwapi_parent *p);
/* The same for a Credential. */
const struct object *references_credential(const struct derivation *d, const struct object *from,
                                           const struct gwapi_ref *r);
/* The same for the Service of a backend. Those are read only while there is a BackendTLSPolicy. */
const struct object *references_service(const struct derivation *d, const struct object *from,
                                        const struct gwapi_backend *b);

/* The hosts of a Service or ServiceEntry that is a parent or target. Returns their number. */
size_t references_hosts(const struct derivation *d, const struct object *from,
                        const struct gwapi_parent *p, struct arena *a, const struct str **out);
/* Is the entry exported to that namespace? */
bool references_is_exported(const struct object *entry, struct str ns);
