/* The JWTs of this host's services (service_jwt.h), as files that are renewed in place:
 *
 *     JWTS_FOLDER/NAMESPACE.NAME/JWT.jwt
 *
 * Flow:      a token is renewed after a sixth of its life, and at once if its key is no longer
 *            listed or the issuer has changed. After a restart it is read from its file, and after
 *            a boot from a copy in the state folder. It stays while no server answers, and is
 *            deleted when a server refuses it.
 * Access:    only the service's run_as user can read the files (user_folder.h).
 * Ownership: module.c owns it.
 * Errors:    the problem jwt-missing.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/schema/model.h"

struct agent_state;
struct jwts;

#define JWTS_FOLDER "jwt" /* beside the agent's socket */

struct jwts *jwts_new(struct agent_state *a);
void jwts_free(struct jwts *j); /* the files stay; `j` may be NULL */

/* The services may have changed. `j` may be NULL. */
void jwts_follow(struct jwts *j);
/* Handle the message "jwt-keys". A change is reported as AGENT_CERTS_CHANGED. */
void jwts_take_keys(struct jwts *j, const struct node *msg);

/* The following are valid until the end of the turn. */

/* The token of one of s->jwts; empty if there is none that is valid. */
struct str jwts_token(const struct jwts *j, const struct local_service *s, const struct label *jwt);
/* The mesh's public keys as a JWK Set; empty if no server has sent any. */
struct str jwts_keys(const struct jwts *j);
