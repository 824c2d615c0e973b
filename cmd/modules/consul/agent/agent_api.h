/* The routes below /v1/agent of Consul's API: this host, its services and their checks.
 *
 * Flow:      consul.c has checked who asks. Changes go to the registry.
 * Errors:    a status with a sentence in plain text, as in Consul. A refused registration is also a
 *            note of `weft status`, because schedulers only log it.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/modules/consul/agent/offer.h"
#include "proxy/rpc/serve.h"

struct audit_queue;
struct consul_reader;

struct consul_agent_api {
    struct agent_state *agent;
    struct consul_registry *registry;
    struct consul_offer *offer;
    struct consul_reader *reader; /* repeats changes at the previous Consul */
    struct audit_queue *audit;
};

bool consul_agent_api_has(const struct serve_request *r); /* its route */
/* Answer a request for one of these routes. Only a client that may write gets the output of
 * checks, because that of a TTL check may contain a password. `writer` is the user of such a
 * client, or else -1. */
void consul_agent_api_handle(const struct consul_agent_api *api, struct serve_request *r,
                             int64_t writer);
/* Answer with a sentence. */
void consul_answer_text(struct serve_request *r, unsigned status, const char *fmt, ...)
    PRINTF_LIKE(3, 4);
