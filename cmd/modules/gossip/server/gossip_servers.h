/* What the servers of a mesh tell each other about gossip. The hosts of one zone may be connected
 * to different servers.
 *
 * Flow:      while gossip is enabled, each server asks the others every GOSSIP_POLL_MS how many
 *            hosts they have in each zone, for a few of them as seeds, and how far their copy of
 *            the store is. Reports of agents, and the news that a host is alive, are passed on at
 *            once. With one server nothing is sent.
 * Ownership: gossip_zones.c owns it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"

#define GOSSIP_POLL_MS      2000
#define GOSSIP_SERVER_SEEDS 2u /* of a zone from each server */

struct gossip_servers;
struct json_writer;

struct gossip_servers_options {
    /* Write a member for each zone into an open object: {"hosts": N, "seeds": [ADDRESS]}. */
    void (*write_zones)(void *arg, struct json_writer *w);
    void (*on_seeds)(void *arg, struct str zone); /* other servers have other seeds than before */
    void (*on_away)(void *arg, struct str zone, struct str host_id);
    void (*on_alive)(void *arg, struct str zone, struct str host_id);
    void *arg;
};

struct gossip_servers *gossip_servers_new(struct server_state *s,
                                          const struct gossip_servers_options *o);
void gossip_servers_free(struct gossip_servers *g);
void gossip_servers_enable(struct gossip_servers *g, bool is_on);

/* The name of a live server that is not known to have the store up to `seq`; empty if all have. */
struct str gossip_servers_behind(const struct gossip_servers *g, int64_t seq);
size_t gossip_servers_hosts(const struct gossip_servers *g, struct str zone);
/* Write at most `most` addresses into an open array, and return their number. */
size_t gossip_servers_write_seeds(const struct gossip_servers *g, struct str zone, size_t most,
                                  struct json_writer *w);

/* Call on_away or on_alive on the other servers. */
void gossip_servers_send(struct gossip_servers *g, struct str zone, bool are_alive,
                         const struct str *host_ids, size_t count);
