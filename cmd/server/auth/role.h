/* Who calls the API, and in which role.
 *
 * An operator's token in the Authorization header decides, on the Unix socket and on the TLS port.
 * Without one, peer credentials decide on the socket, and the client certificate on the port.
 * Connecting from loopback gives no role.
 *
 * Errors: a token whose row cannot be read gives no role.
 */
#pragma once

#include "cmd/server/state/state.h"
#include "proxy/rpc/serve.h"

struct ledger_audit;
struct operator_row;
struct peer_request;
struct token;

enum role { ROLE_NONE, ROLE_VIEW, ROLE_EDIT, ROLE_ADMIN, ROLE_AGENT };
/* The least role that a route needs. Admin includes edit, edit includes view; agents are apart. */
enum access { ACCESS_ADMIN, ACCESS_EDIT, ACCESS_VIEW, ACCESS_AGENT, ACCESS_ANYONE };

bool role_has_access(enum role role, enum access access);
const char *access_name(enum access access);
const char *role_name(enum role role);
enum role role_of_operator(struct str name); /* ROLE_NONE unless it is view, edit or admin */

struct api_caller {
    enum role role;
    struct str host_id; /* of ROLE_AGENT; valid as long as the request */
    /* Set by role_limits(). */
    struct str namespaces; /* to which it is limited, with commas; empty: there is no limit */
    bool reads_own;        /* see read_access.h */
};

/* A caller on the Unix socket, whom only the server of that machine can identify. */
struct local_caller {
    enum role role;
    char actor[256]; /* for the audit log */
};

/* Of a request that another server has forwarded. One that an operation makes for its client has
 * only `local`. */
struct request_origin {
    struct peer_request *call;
    struct str server;         /* its name */
    struct local_caller local; /* if the request has a uid */
};

void role_of_local(const struct serve_request *r, struct local_caller *out);

struct api_caller caller_of(const struct server_state *s, const struct serve_request *r);

/* What the store keeps of a token's secret. */
struct str role_secret_hash(const struct token *t, struct arena *a);
/* Does the request carry an operator's token, valid or not? */
bool role_has_token(const struct serve_request *r);
/* The credential whose token the request carries, even if it has expired or was revoked. */
int role_find_credential(const struct server_state *s, const struct serve_request *r,
                         struct arena *a, struct operator_row *out, struct err *err) MUST_USE;
/* For the audit log, without its secret: a token for which that has found none. */
struct str role_describe_token(const struct server_state *s, const struct serve_request *r,
                               struct arena *a);
/* The valid credential whose token the request carries. ERR_DENIED says why there is none. */
int role_credential(const struct server_state *s, const struct serve_request *r, struct arena *a,
                    struct operator_row *out, struct err *err) MUST_USE;

/* Add the limits of the request's credential, if it has one, to the caller. On a route that the
 * view role may call, an editor also has the namespaces that it may only view. */
int role_limits(const struct server_state *s, const struct serve_request *r, enum access access,
                struct arena *a, struct api_caller *caller, struct err *err) MUST_USE;

/* Actor and source of a request for the audit log, printed into the arena. */
void role_audit(const struct server_state *s, const struct serve_request *r, const char *action,
                struct arena *a, struct ledger_audit *out);

/* Fails if a credential or join token of this age may have been revoked in a time that the server
 * has lost: with ERR_DENIED if a host has shown a loss, and with ERR_IO while hosts are awaited. */
int role_check_lost_revocation(const struct server_state *s, int64_t created_ms,
                               struct err *err) MUST_USE;
