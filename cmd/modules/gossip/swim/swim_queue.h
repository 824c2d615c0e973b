/* The broadcast queue. A message is piggybacked or gossiped until it has been retransmitted often
 * enough to reach all members. A newer message about a member replaces the older one.
 *
 * Order:     the messages with the fewest transmissions go first, and among these the newest.
 * Ownership: the queue owns copies.
 * Threads:   one.
 */
#pragma once

#include "cmd/modules/gossip/swim/swim_packet.h"
#include "mesh/base/list.h"
#include "mesh/base/map.h"

#define SWIM_SENDS_MAX 24u /* transmissions: enough for a million members */

struct swim_queue {
    struct list_node by_sends[SWIM_SENDS_MAX];
    struct map by_node; /* struct queued * */
};

void swim_queue_init(struct swim_queue *q);
void swim_queue_done(struct swim_queue *q);
void swim_queue_add(struct swim_queue *q, struct str node, struct str message);
/* Fill the rest of the packet. A message is dropped after `sends` transmissions. */
void swim_queue_fill(struct swim_queue *q, unsigned sends, struct swim_packet *p);
bool swim_queue_has(const struct swim_queue *q, struct str node);
bool swim_queue_is_empty(const struct swim_queue *q);
