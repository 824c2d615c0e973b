/* Which documents and rules protect something. If such a one cannot have its effect, that is unsafe
 * (mesh/format/findings.h); for the others it is a warning.
 *
 * Threads:   pure, any.
 */
#pragma once

#include "mesh/kinds/virtual_service.h"

struct gateway_server;

/* Does the document refuse, limit or encrypt some calls? */
bool protection_is_in(const struct object *o);
/* Is the node a value that selects calls to be refused or limited? */
bool protection_depends_on(const struct object *o, const struct node *value);

/* An abort of some requests, or with a server's error, is a test and no refusal. */
bool protection_abort_refuses(const struct fault_abort *a); /* NULL: no */
bool protection_rule_refuses(const struct http_rule *r);
/* Does a rule answer 401 or 403, whichever program of the mesh calls? */
bool protection_routes_deny(const struct virtual_service *vs);
bool protection_originates_tls(const struct client_tls *t);      /* NULL: no */
bool protection_policy_encrypts(const struct traffic_policy *p); /* NULL: no */
bool protection_demands_certificates(const struct gateway_server *s);
