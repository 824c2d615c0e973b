/* The role of a user who connects to the Unix socket.
 *
 * Root and the server's own user are administrators. Others need the group weft-admin or
 * weft-view: among the groups of their process, which a unit may have given to it
 * (SupplementaryGroups=), or among those of their account, which may be newer than their session.
 *
 * Flow:      the groups are looked up once for each connection, on another thread, before its first
 *            request is read. Only that connection waits for the user directory.
 * Errors:    if the directory fails or is late, the role is what /etc/group and the groups of the
 *            process prove, and local_user_failure() has the reason.
 * Threads:   the server's loop.
 * Limits:    LOCAL_USER_LOOKUP_MS.
 */
#pragma once

#include "cmd/server/auth/role.h"
#include "mesh/os/account.h"

#define LOCAL_USER_LOOKUP_MS 15000

/* For serve_options.identify. */
bool local_user_identify(struct serve_peer *p);

/* These are for a request on the Unix socket. */
enum role local_user_role(const struct serve_request *r);
void local_user_name(const struct serve_request *r, char out[ACCOUNT_NAME_MAX]); /* "?": unknown */
/* Why the role may be lower than it should be; NULL if it is certain. */
const char *local_user_failure(const struct serve_request *r);
