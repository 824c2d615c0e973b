/* Whether visitors reach a port of a Gateway. The conditions of the Gateway API, the sites and weft
 * status all take their answer from here.
 *
 * Flow:      a host listens unless its presence (presence.h) or its own report says otherwise. So
 *            the restart of an agent or a server, or a silent server, changes no answer.
 * Ownership: a survey lives in its arena, and is valid until the end of the turn.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/api/call/api_call.h"
#include "mesh/catalog/listening_port.h"

struct listening_survey;
struct registry;
struct registry_host;

/* `elsewhere` is from peer_query_hosts(), or NULL. */
struct listening_survey *listening_survey_new(const struct api *api, const struct map *elsewhere,
                                              struct arena *a);
/* Return the best state among the hosts that the port's Gateway selects, or with `only` that of one
 * host. */
struct listening listening_judge(struct listening_survey *s, const struct listening_port *port,
                                 const struct registry_host *only);
/* The addresses of the hosts that the Gateway selects and that are not away. Returns the count. */
size_t listening_addresses(struct listening_survey *s, const struct object *gateway,
                           struct str **out);

/* A survey reads the states of no other hosts. */
bool listening_has_gateway(const struct registry *r, const struct registry_host *h);
/* Return the state of a host as session_json writes it, or NULL if it is not known. */
const struct node *listening_host_state(const struct api *api, const struct map *elsewhere,
                                        struct str host_id, struct arena *a);
/* Return why the host with this state, which may be NULL, cannot open a port, or nothing. `bind` is
 * that of a Gateway's server; NULL: any. */
struct str listening_taken_port(const struct node *state, uint32_t port, const struct str *bind);
/* Judge a host by its state alone, so the result is never LISTENING_AWAY or LISTENING_PENDING. */
struct listening listening_judge_state(const struct node *state, const struct listening_port *port,
                                       struct arena *a);
