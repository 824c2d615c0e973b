/* What the other servers know of their agents and Envoys, gathered for one request.
 *
 * Flow:      a route names its topics in the table, and runs when all servers have answered or
 *            PEERS_ASK_MS have passed. With one server nothing is asked and the census is NULL,
 *            which all functions take as "nothing elsewhere".
 * Errors:    a server that does not answer is silent. Hosts that are connected nowhere else are
 *            unknown then.
 * Ownership: counted references; the last one cancels a census that is under way.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/session/elsewhere.h"
#include "mesh/format/json_writer.h"

struct api;
struct api_call;
struct census;
struct problems;

enum census_topic {
    CENSUS_CONNECTED = 1 << 0, /* which hosts are connected, with their networks */
    CENSUS_STATES = 1 << 1,    /* the same, with their state as /v1/hosts shows it */
    CENSUS_VIEWERS = 1 << 2,   /* the same, with their subscriptions */
    CENSUS_PROBLEMS = 1 << 3,
    CENSUS_CALLERS = 1 << 4,
    CENSUS_PLAINTEXT = 1 << 5,
    CENSUS_TARGETS = 1 << 6,
};

/* A host that is connected to another server. */
struct census_host {
    struct str server_id, server_name;
    bool is_server_stale;
    struct str network;
    int64_t since_ms;
    bool is_envoy;
    bool learns_servers, lacks_extensions;
    const struct node *state;         /* CENSUS_STATES */
    const struct node *subscriptions; /* CENSUS_VIEWERS */
};

/* The route that answers the others. */
struct census_route *census_route_new(struct api *api);
void census_route_free(struct census_route *r); /* NULL is fine */

/* `host` limits the hosts to the one with this id or name; empty: all. Returns NULL, and never
 * calls `done`, if there is no other server. */
struct census *census_start(const struct api *api, unsigned topics, struct str host,
                            void (*done)(void *arg), void *arg);
struct census *census_ref(struct census *c);
void census_unref(struct census *c);
/* Run the route of a call, after its census if it needs one. */
void census_run(struct api_call *c);

/* NULL unless the host is connected elsewhere, and more recently than here. */
const struct census_host *census_host(const struct census *c, struct str host_id);
size_t census_host_count(const struct census *c); /* of those */
bool census_is_partial(const struct census *c);
/* The rows of CENSUS_CALLERS, CENSUS_PLAINTEXT or CENSUS_TARGETS. */
struct elsewhere census_rows(struct census *c, enum census_topic topic);
/* Add those problems and notes of the other servers that `p` lacks, each with its server's name.
 * Their codes live as long as the census. */
void census_add_problems(struct census *c, struct problems *p);
/* The member "silentServers", if there are any. */
void census_write_silent(const struct census *c, struct json_writer *w);
/* Why a server is silent, or NULL. */
const char *census_silence(const struct census *c, struct str server_id);
