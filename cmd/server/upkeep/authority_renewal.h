/* Begins a rotation when the issuer or the root is due (ca_renewal_due). certs/rotation.h does the
 * rest.
 *
 * Flow:      the writer looks once a minute, and when it takes that role.
 * Errors:    a failure raises a problem, and is tried again.
 * Ownership: server_parts.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

struct server_state;

struct authority_renewal *authority_renewal_new(struct server_state *s);
void authority_renewal_free(struct authority_renewal *r); /* NULL is fine */
