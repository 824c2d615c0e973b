/* A port of this host with several names (mesh/schema/role.h) has one listener. A caller can reach
 * it by any of them, so the policies of all apply. A name whose rules are not known yet is ignored.
 */
#pragma once

#include "mesh/compile/parts.h"

struct policy_target;

/* A service, and then the other names of its port. It lives in the compiler's `tmp`. */
struct shared_port {
    const struct catalog *catalog;
    const struct local_service **names;
    size_t count;
};

/* NULL has no names. */
struct shared_port shared_port_of(struct compiler *b, const struct local_service *s);

/* Does another name make the listener of this service's port? */
bool shared_port_is_anothers(const struct compiler *b, const struct local_service *s);
/* Like catalog_is_for, for any of the names. */
bool shared_port_is_target(const struct shared_port *p, struct str ns,
                           const struct policy_target *t);
/* Like catalog_service_mtls. Between names that differ, STRICT wins, and then PERMISSIVE. */
enum mtls_mode shared_port_mtls_mode(const struct compiler *b, const struct local_service *s,
                                     uint16_t port);
