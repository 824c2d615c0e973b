/* The Consul that still runs while a fleet moves in: the setting consul_previous.
 *
 * Hosts that have not moved read only Consul's catalog, so every registration is repeated there.
 * Hosts that have moved get what either catalog has (reader.c). With consul_merge = off neither
 * happens, and Consul gets only the requests that weft does not support.
 *
 * Flow:      writes are repeated in their order, each until Consul answers. A request carries the
 *            client's token. A check that Consul has already is repeated with its status there.
 * Errors:    no answer, a refused registration, a full queue and another name of the datacenter are
 *            problems of `weft status`.
 * Storage:   consul-writes.json in the state folder has the writes that wait.
 * Threads:   the control thread.
 */
#pragma once

#include "cmd/agent/state/state.h"
#include "proxy/rpc/fetch.h"
#include "proxy/rpc/serve.h"

#define PREVIOUS_RETRY_MS 1000

struct previous_consul *previous_new(struct agent_state *a); /* NULL without the setting */
void previous_free(struct previous_consul *p);               /* NULL is fine */
/* Take the saved writes in place of those that wait. */
void previous_load(struct previous_consul *p);
void previous_drop_writes(struct previous_consul *p); /* they stay saved, for a successor */

/* Note what a client has needed Consul for. With consul_previous, the note stays. */
void consul_note_need(const struct agent_settings *s, const char *subject, const char *fmt, ...)
    PRINTF_LIKE(3, 4);
/* Send a client's request to this path. `wait_ms` is how long Consul may hold it. */
struct fetch *previous_ask(struct previous_consul *p, const struct serve_request *r,
                           struct str path, int64_t wait_ms, bool *is_sent, fetch_fn *done,
                           void *arg);
/* Report why Consul has not answered, or with NULL that it has. */
void previous_report(struct previous_consul *p, const char *failure);
/* Pass Consul's answer to the client. */
void previous_pass_answer(struct serve_request *r, const struct fetch_answer *answer);

void previous_repeat(struct previous_consul *p, const struct serve_request *r);
/* Begin or end the maintenance of a service there, for a drain. */
void previous_set_maintenance(struct previous_consul *p, struct str id, bool is_on);
