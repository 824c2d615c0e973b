/* The streams of agents (docs/development/protocol.md), one for each connected host.
 *
 * Flow:      the API starts a session. It gets its view of the catalog after each publication that
 *            concerns it. Messages that belong to other parts go to their handlers.
 * Ownership: server.c owns struct sessions. A handler belongs to the part that added it.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "mesh/catalog/message.h"

struct serve_request;
struct session;
struct viewer;

/* Handlers are called in the order in which they were added. Each function may be NULL. */
struct session_handler {
    struct list_node link;  /* list_remove removes the handler */
    enum message_type type; /* of the messages for on_message */
    void (*on_message)(void *arg, struct str host_id, const struct node *msg);
    /* The agent has said hello; what is sent now precedes the welcome. */
    void (*on_hello)(void *arg, struct session *x, const struct node *hello);
    void (*on_welcome)(void *arg, struct session *x);
    void (*on_close)(void *arg, struct str host_id); /* of a session that was welcomed */
    void *arg;
};

struct sessions *sessions_new(struct server_state *s, struct err *err);
void sessions_close_all(struct server_state *s);
void sessions_free(struct sessions *all); /* after its handlers have gone; NULL is fine */
void sessions_add_handler(struct server_state *s, struct session_handler *h);
struct peer_status;
/* Set the oldest agent of the status. */
void sessions_note_oldest(const struct server_state *s, struct peer_status *out);
size_t sessions_count(const struct server_state *s);
bool sessions_are_synced(const struct server_state *s); /* every agent has what is published */
/* Is a host that has just lost its server about to connect again? */
bool sessions_await_host(const struct server_state *s);

/* GET /v1/agent/stream */
void session_start(struct server_state *s, struct serve_request *r, struct str host_id);
struct session *session_of(const struct server_state *s, struct str host_id);
void session_json(const struct session *session, struct json_writer *w); /* for status and hosts */
/* The codes of the problems that the agent has reported, a line each. Valid until the end of the
 * turn. */
struct str session_problem_codes(const struct session *x);
/* Iterate over the sessions that are past the hello. Pass NULL to start; NULL is returned at the
 * end. */
struct session *session_each(const struct server_state *s, const struct session *before);
void session_send(struct session *x, struct buf *body); /* send a message and free the buffer */
int64_t session_since_ms(const struct session *x);      /* on the wall clock */
const char *session_host_id(const struct session *x);
const char *session_host_name(const struct session *x);
const char *session_version(const struct session *x);   /* as the agent has reported it */
bool session_is_uncaptured(const struct session *x);    /* the agent says that capture is off */
bool session_has_hybrid_group(const struct session *x); /* X25519MLKEM768 */
/* With its version. */
struct str session_tls_library(const struct session *x);
const struct addr *session_peer(const struct session *x);
struct viewer session_viewer(const struct session *x); /* valid until the end of the turn */
int session_fd(const struct session *x);

enum backend_state { BACKEND_UNKNOWN, BACKEND_OPEN, BACKEND_CLOSED };

/* Return what the host's agent, if it is connected here, says about one of its ports. Without a
 * host, return the worst that any says about the host name of a site's backend. */
enum backend_state sessions_backend_state(const struct server_state *s, struct str host_id,
                                          struct str word);
