/* The events of /v1/watch about hosts and endpoints.
 *
 * Flow:      after each publication, api_watch.c calls fleet_events_update(), which compares the
 *            watched topics with their last texts, and then writes the differences for each reader.
 *            The texts hold only what is in the store, so all servers send the same.
 * Ownership: the caller owns both structs, which start zeroed.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/map.h"

#define FLEET_TEXT_MAX (1u << 30) /* of the events that are written at once */

struct api_caller;
struct server_state;

enum fleet_topic { FLEET_HOSTS, FLEET_ENDPOINTS, FLEET_TOPICS };

struct fleet_events {
    struct map items[FLEET_TOPICS]; /* by the id of a host, or the key of a service */
    struct fleet_item *changed;     /* a list: what the last update found */
    uint64_t updates;
};

struct fleet_reader {
    unsigned topics; /* bits of enum fleet_topic */
    bool has_state;
    struct map hosts; /* the ids that were sent, if the caller reads only its own namespaces */
};

/* Return the bit of the topic with this name, or 0. */
unsigned fleet_events_topic(struct str name);
/* Find the changes since the last call. Other topics than these are forgotten. */
void fleet_events_update(struct fleet_events *f, const struct server_state *s, unsigned topics);
/* Append the present state for a new reader, and the changes of the last update for any other. */
void fleet_events_write(const struct fleet_events *f, const struct server_state *s,
                        const struct api_caller *caller, struct fleet_reader *r, struct buf *out);
void fleet_events_done(struct fleet_events *f);
void fleet_reader_done(struct fleet_reader *r);
