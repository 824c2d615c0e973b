/* Certificates for gRPC programs that connect to other hosts without the agent. Such a program
 * watches these files, which are renewed in place:
 *
 *     DIR/NAMESPACE.NAME/cert.pem, key.pem, roots.pem
 *
 * Access:    the service's run_as user can read them (user_folder.h). That user has the service's
 *            identity in any case.
 * Ownership: struct xds owns it.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/schema/model.h"

#define GRPC_FILES_REFRESH_S 10 /* how often a bootstrap file makes programs read them */

struct creds;
struct grpc_files;

struct grpc_files *grpc_files_new(const char *dir);
void grpc_files_free(struct grpc_files *f); /* the files stay; `f` may be NULL */

/* Write the files if they have changed. `c` is NULL if there is no certificate yet. Returns true if
 * the service's programs have one. */
bool grpc_files_write(struct grpc_files *f, const struct local_service *s, const struct creds *c);
bool grpc_files_has(const struct grpc_files *f, const struct local_service *s);
/* Remove the files of all other services. */
void grpc_files_prune(struct grpc_files *f, const struct self *self);
