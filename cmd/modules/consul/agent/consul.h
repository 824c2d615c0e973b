/* The part of the agent that stands in for a Consul agent: its HTTP API, at consul_api.
 *
 * Programs and containers of this host may read. Root and the users of consul_users may write.
 *
 * Flow:      agent_api.c has the routes of this host's registrations, which registry.c keeps and
 *            offer.c turns into services. reader.c has those of discovery. Any other route gets 501
 *            and a note; never 404, which clients take for an absent key.
 * Errors:    a port that is held is a problem, and is tried again.
 * Ownership: module.c owns it. It is NULL while consul_api is off, which all functions accept.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/modules/consul/agent/offer.h"

struct audit_queue;
struct consul;
struct consul_reader;
struct drains;

/* Load the saved registrations. Returns NULL if consul_api is off. */
struct consul *consul_new(struct agent_state *a);
/* Begin to check and to listen. `tools` must last until consul_retire() or consul_free(). */
void consul_start(struct consul *c, const struct probe_tools *tools,
                  const struct containers *networks, struct audit_queue *audit);
/* Take the saved registrations again, after a predecessor may have changed them. */
void consul_reload(struct consul *c);
/* A successor serves: answer the requests that wait, and close the connections. */
void consul_retire(struct consul *c);
void consul_free(struct consul *c);

/* As consul_offer_add() if `is_new`, and else as consul_offer_update(). */
bool consul_add_services(struct consul *c, const struct consul_containers *containers, bool is_new);

/* Repeat the drains of registered services at consul_previous, for hosts that have not moved. */
void consul_follow_drains(struct consul *c, const struct drains *drains);

struct consul_reader *consul_reader(const struct consul *c);
/* As consul_offer_json(). */
void consul_service_json(const struct consul *c, const struct local_service *s, bool with_output,
                         struct json_writer *w);
void consul_problems(const struct consul *c, const struct drains *drains, struct problems *p);
/* As consul_survey_write(); an empty object without consul_previous. */
void consul_write_page(struct consul *c, bool with_catalog, struct buf *out);
/* As consul_registry_flush(). */
void consul_flush(struct consul *c);
/* Record which registrations a server has accepted by now. */
void consul_note_accepted(struct consul *c);
