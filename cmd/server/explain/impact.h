/* What a change would do to the mesh: the hosts whose configuration it changes, the recent calls
 * that it refuses or sends elsewhere, and, in a dry run, the ports that it opens (openings.h).
 *
 * Flow:      the catalog is built as it is and as it would be. Each host's two views are compared,
 *            and each recorded call is judged under both (explain.h).
 * Ownership: it starts zeroed. The results live in the change's arena and outlive impact_done.
 * Threads:   the server's loop, as the step `examine` of a change, so no document changes
 *            meanwhile.
 * Limits:    IMPACT_MS. Hosts that are left then count as concerned, and calls as skipped.
 */
#pragma once

#include "cmd/server/auth/read_access.h"
#include "cmd/server/change/change.h"
#include "cmd/server/explain/openings.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json_writer.h"

/* Limit (Documents): Search of a dry run for the hosts and calls that it affects.
 * If exceeded: The remaining hosts count as affected, and the remaining calls as not examined. */
#define IMPACT_MS 10000

struct view_cache;

enum impact_scope {
    IMPACT_NO_HOSTS,
    IMPACT_HOSTS_AWAY, /* those without an agent's session */
    IMPACT_ALL_HOSTS,
};

struct impact {
    enum impact_scope scope;
    const struct node *calls; /* the agents' response about kinds of calls; NULL: none are judged */
    bool shows_paths;
    const struct api_caller *reader;     /* only the hosts that it may read are examined */
    const struct peer_query *peer_query; /* of the hosts at other servers; may be NULL */
    const struct peer_query_host *(*find_elsewhere)(const struct peer_query *q, struct str host_id);
    /* The names of hosts without an agent, or NULL, and their judges. A module sets all three. */
    const struct node *agentless;
    bool (*may_drain)(struct server_state *s, const struct change_result *r); /* on any host */
    bool (*would_drain)(const struct server_state *s, const struct registry_host *h,
                        const struct catalog *const catalogs[2], struct view_cache *const views[2]);
    struct node *drained; /* the result: those of them that drain listeners */
    /* private */
    const struct node *next_agentless;
    struct forecast_side *sides; /* before and after; NULL until they are needed */
    size_t side_count;
    struct map all_services;
    struct map guessed; /* the description of a host without a session -> bool *, is it concerned */
    struct map ids_by_address; /* of hosts -> struct str * */
    struct str *host_ids;
    size_t host_count, next_host;
    const struct node **rows; /* of `calls` */
    size_t row_count, next_row, announced;
    struct node *hosts, *affected;
    struct openings openings;
    bool finds_openings;
    size_t opened_hosts; /* of `hosts`, those that have been examined for openings */
    const struct node *last_opened;
    size_t examined, skipped;
    size_t late; /* of those skipped, the calls for which no time was left */
    int64_t end_ms;
};

/* Do a bounded part of the work. Returns true when it is done. */
bool impact_step(struct impact *m, struct server_state *s, const struct change *x,
                 const struct change_result *r);
void impact_done(struct impact *m);
/* Write the members "hosts", "ports" and "calls", as far as they were asked for. */
void impact_write(const struct impact *m, struct json_writer *w);
