/* Settings for the headers that a proxy adds by itself, such as X-Forwarded-Client-Cert. */
#pragma once

#include "mesh/kinds/mesh_config.h"
#include "mesh/snapshot/snapshot.h"

/* Translate the document's setting; return `otherwise` if it is undefined. */
enum client_cert_rule compile_client_cert(enum forward_client_cert f,
                                          enum client_cert_rule otherwise);
/* For these two, `m` may be NULL. */
void compile_trusted_proxies(const struct mesh_config *m, struct listener *l);
void compile_own_headers(const struct mesh_config *m, struct snapshot *s);
