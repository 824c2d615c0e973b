/* All parts of a server between its store and its listeners, started and stopped in order.
 *
 * Ownership: the caller opens the loop, the store, the revisions, the registry, the authority and
 *            `api.storage` before, and closes them afterwards.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/api/api.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/session/session.h"
#include "store/store.h"

struct server_parts {
    /* Set by the caller. The rest is zero at first. */
    struct server_state *state;
    int (*certify)(void *arg, struct err *err); /* renew the server's own certificate */
    void (*close_listeners)(void *arg); /* called after the sessions end, before the handlers do */
    void *arg;

    struct api api;
    struct retention *retention;
    struct reserved_names *reserved_names;
    struct registrar *registrar;
    struct authority_renewal *authority_renewal;
    struct peer_route drain_route;
    struct audit_trim *audit_trim;
    struct audit_stream *audit_stream; /* NULL without log_audit */
    struct settings_follower *settings_follower;
    struct store_observer role;
    struct session_handler membership;
};

int server_parts_open(struct server_parts *p, struct err *err) MUST_USE;
void server_parts_close(struct server_parts *p); /* also if they were not opened, or only some */

/* ERR_MISSING if this server was removed from the mesh. */
int server_check_membership(const struct server_state *s, struct err *err) MUST_USE;
