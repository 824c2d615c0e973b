/* The keys and certificates of this host: one towards servers, one for callers that belong to no
 * service, and one for each local service. They are renewed after a sixth of their lifetime and
 * saved on disk.
 *
 * Ownership: the agent owns it.
 * Threads:   the control thread.
 */
#pragma once

#include <stdint.h>

#include "mesh/base/buf.h"
#include "mesh/base/err.h"
#include "mesh/format/json_writer.h"

struct agent_state;
struct certs;
struct creds;
struct node;

/* Load the saved certificates. ERR_MISSING: there is no host certificate. */
struct certs *certs_new(struct agent_state *a, struct err *err);
void certs_free(struct certs *c);
/* Stop renewing, and from now on use the certificates that the successor saves. NULL is fine. */
void certs_retire(struct certs *c);
/* Handle the message "authority": renew the certificates that have another issuer or root, and
 * report to the server when all are done, and gRPC programs have read them (grpc_files.h). */
void certs_follow(struct certs *c, const struct node *msg);
struct creds *certs_host(const struct certs *c); /* borrowed */
/* Renew the certificates that have expired unnoticed, as while the machine was suspended. */
void certs_check_clock(struct certs *c);
/* Load the saved certificates of services that have been added. */
void certs_load_missing(struct certs *c);
/* Request the certificates that are missing, if the session is up. */
void certs_request_missing(struct certs *c);
/* Is a first certificate about to arrive? Not without a session, nor after a request has failed.
 * NULL is fine. */
bool certs_are_awaited(const struct certs *c);
bool certs_has(const struct certs *c, struct str identity);
/* borrowed; NULL: there are none yet */
struct creds *certs_of(const struct certs *c, struct str identity);
/* Write the members that describe one certificate; `c` may be NULL. */
void certs_print(struct str identity, const struct creds *c, struct json_writer *w);
/* {"certificates":[{identity, fingerprint, serial, notBefore, notAfter}]} */
void certs_json(const struct certs *c, struct json_writer *w);
int64_t certs_earliest_ms(const struct certs *c); /* the earliest notAfter */
