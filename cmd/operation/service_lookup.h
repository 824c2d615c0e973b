/* Fetching the description of a service by a name that a person has typed.
 *
 * Ownership: the description lives in the arena of the call.
 */
#pragma once

#include "cmd/common/call.h"

#define SERVICE_HOST_GONE " (a host that is gone)" /* ends the name of such an identity */

/* `name` is NAME, NAMESPACE/NAME, NAME.NAMESPACE or a full host name; `usual_ns` is the default,
 * unless it is NULL. Returns -1, with *out NULL if there is no such service, or an exit code after
 * telling an error. */
int service_lookup(struct call *c, struct str name, const char *usual_ns, const struct node **out);
/* The same, but an absent service is an error, which suggests others. With
 * `may_guess`, a name without a namespace stands for the only such service of the mesh. */
int service_require(struct call *c, struct str name, const char *ns, bool may_guess,
                    const struct node **out);
/* NAMESPACE/NAME of a description. */
struct str service_label(struct arena *a, const struct node *service);
/* Shorten an identity or principal for people: "host:NAME", "NAMESPACE/ACCOUNT", or as it is. */
struct str service_name_identity(struct call *c, struct str identity, struct str trust_domain);
/* Ask the agents for one `subject` of POST /v1/requests, and return the first item or NULL. With an
 * empty name, the hosts of all services are asked. */
const struct node *service_ask_hosts(struct call *c, const char *subject, struct str ns,
                                     struct str name);
