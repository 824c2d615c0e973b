/* Zones in which an operator has enabled gossip (neighbours.c). The server keeps
 * the keys, sends them to the agents over mutual TLS, and gives each agent some seed members. It is
 * not a member itself.
 *
 * Keys:      a rotation has three steps, so that all members understand each other throughout: the
 *            new key is distributed, then used, and then the old one is dropped. An ejected host
 *            knows the key of its zone, so that key is rotated at once.
 * Flow:      the writer stores each step, when all live servers have the one before. A watcher
 *            sends it to the agents, on every server. gossip_servers.h is the rest of what servers
 *            share.
 * Limits:    GOSSIP_AWAY_MAX hosts in one report of an agent; the rest is ignored.
 * Ownership: it is the module's state. The keys are stored by gossip_keys.h.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define GOSSIP_AWAY_MAX 1000u
#define GOSSIP_STEP_MS  30000 /* of a rotation: agents connect again in half of it */

struct api;
struct gossip_zones;
struct json_writer;
struct ledger_audit;
struct session;

void *gossip_zones_new(struct api *api, struct err *err);
void gossip_zones_free(void *state);

/* `zone`: "REGION/ZONE", or empty for hosts without a locality. */
int gossip_zones_enable(struct gossip_zones *z, struct str zone, struct ledger_audit *audit,
                        struct err *err);
int gossip_zones_disable(struct gossip_zones *z, struct str zone, struct ledger_audit *audit,
                         struct err *err);
int gossip_zones_rotate(struct gossip_zones *z, struct str zone, struct ledger_audit *audit,
                        struct err *err);
/* Write the zones, without their keys, into an open array. */
void gossip_zones_json(const struct gossip_zones *z, struct json_writer *w);

void gossip_zones_ping(struct session *x); /* the agent responds at once */
/* Send the neighbours of a host the news that it is alive. */
void gossip_zones_announce_alive(struct gossip_zones *z, struct str host_id);
void gossip_zones_ejected(struct gossip_zones *z, struct str host_id);
