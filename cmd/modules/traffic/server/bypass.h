/* The callers that reach a service's instances at their addresses, and so bypass its routes, drains
 * and deploys.
 *
 * Flow:      bypass_begin, bypass_find for any number of services, bypass_end. It reads the history
 *            as of the last round (traffic.h), and starts no round.
 * Ownership: results are in the caller's arena.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/modules/traffic/server/history/party.h"

#define BYPASS_RECENT_MS 600000 /* a call counts for this long after it has ended */

struct bypass;
struct history;
struct server_state;
struct service;

struct bypass_caller {
    struct party party;    /* PARTY_ADDRESS: it is outside the mesh */
    bool is_monitor;       /* the service lists it as one, or all its calls were scrapes */
    bool is_peer;          /* it calls other instances from the host of one, as replicas do */
    bool keeps_connection; /* that routing does not move */
    bool has_envoy;        /* which does not route calls by address */
    bool lacks_service;    /* by its Sidecar, or because that is not exported to it */
    bool is_unroutable;    /* it would bypass them even if the service routed calls by address */
};

struct bypass_list {
    struct bypass_caller *callers; /* sorted by name */
    size_t count;
};

/* `h` may be NULL. */
struct bypass *bypass_begin(const struct server_state *server, const struct history *h,
                            struct arena *a);
void bypass_end(struct bypass *b);

/* List those that have a connection open or have called lately. If the service routes calls by
 * address, a call that has ended counts only if the next one would be direct too. A `host` that is
 * not empty selects the callers of the instances on the host with that name, and those whose
 * instance is not known. */
struct bypass_list bypass_find(struct bypass *b, const struct service *s, struct str host);
/* Return a sentence that names the callers other than monitors, and the remedy. It is empty if
 * there are none. */
struct str bypass_describe(const struct service *s, struct bypass_list list, struct arena *a);
