/* Hosts that a restored server does not know, because they joined after its backup or snapshot.
 *
 * Flow:      after each hello an agent gets the row of its host, with this mesh's seal. If it is
 *            later refused as no member, it presents the row, and a restored server readmits it.
 * Safety:    a host that this database removed stays out, as does one with a known ejection.
 *            Agents return the ejections that a restore has lost (ejections.h).
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/str.h"

struct serve_request;
struct server_state;
struct session_handler;

/* Fill in and add the handler that sends each agent its row. The caller keeps `h`. */
void membership_add_handler(struct server_state *s, struct session_handler *h);
/* POST /v1/agent/membership */
void membership_readmit(struct server_state *s, struct serve_request *r, struct str host_id);
