/* The hosts of the mesh and what runs on them, as input for evaluating the traffic.
 *
 * Ownership: everything is allocated in the roster's arena, or is borrowed from the registry for
 *            one turn of the loop.
 * Units:     *_ms are of the wall clock.
 */
#pragma once

#include "cmd/modules/traffic/server/history/party.h"

struct server_state;

enum roster_state {
    ROSTER_PRESENT,
    ROSTER_UNHEARD, /* in use, but its agent has not reported in this round */
    ROSTER_LOST,    /* disconnected without announcing a stop */
    ROSTER_STOPPED, /* its agent was stopped */
    ROSTER_RETIRED, /* stopped, and the host is due to be removed */
};

struct roster_instance {
    struct party service;
    struct str name;   /* tells the instances of one service on a host apart */
    struct str labels; /* equal if the labels are */
    struct str run;    /* changes when the application is restarted; empty: unknown */
    uint16_t port;
    bool is_withdrawn, is_standby, is_drained;
    const struct roster_instance *next;
};

struct roster_host {
    struct str name;
    struct str zone; /* "REGION/ZONE", or empty */
    enum roster_state state;
    int64_t away_since_ms;
    struct str agent_run; /* changes when the agent is restarted; empty: unknown */
    const struct roster_instance *instances;
};

struct roster {
    struct arena arena;
    struct map hosts;    /* name -> struct roster_host */
    struct map services; /* party_key() -> struct roster_places */
    struct map expected; /* party_key() -> an unsigned with the bits of enum expected */
};

/* Where a service or a gateway runs. */
struct roster_places {
    const struct roster_host *host;
    enum party_kind kind;
    const struct roster_places *next;
};

void roster_init(struct roster *r);
void roster_done(struct roster *r);
struct roster_host *roster_add_host(struct roster *r, struct roster_host host);
void roster_add_instance(struct roster *r, struct roster_host *h, struct roster_instance instance);
/* Add all hosts. `answer` is that of a round (session/requests.h). `after` has the cursors that it
 * was asked with, and `localities` those that hosts have reported, both by host ID. Each may be
 * NULL. */
void roster_read(struct roster *r, const struct server_state *s, const struct node *answer,
                 const struct node *after, const struct node *localities);

/* Return the host of an instance as the history names it, or NULL. */
const struct roster_host *roster_host_of(const struct roster *r, struct str instance);
const struct roster_places *roster_places_of(const struct roster *r, const struct party *service);
bool roster_is_away(const struct roster_host *h); /* NULL is not */
/* True if the caller is this service, or is a host that runs it and calls with the host's
 * identity. */
bool roster_calls_as(const struct roster *r, const struct party *caller,
                     const struct party *service);
