/* The part of a downstream connection that its requests see.
 *
 * Flow:      conn_detect.c determines the caller and the destination; each request looks up its
 *            current rules here.
 * Ownership: embedded in struct conn.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/http/pinned.h"
#include "proxy/telemetry/outcome.h"
#include "proxy/telemetry/stream_info.h"
#include "proxy/worker/owner.h"
#include "proxy/worker/refusals.h"
#include "proxy/worker/trust.h"
#include "proxy/worker/worker.h"

struct balance_tried;
struct picked;

enum client_account { ACCOUNT_UNASKED, ACCOUNT_PERSON, ACCOUNT_OTHER };

struct client {
    struct connection_info info;
    struct worker *worker;
    enum socket_kind socket; /* where it arrived; a pair in memory counts as inbound */
    struct addr socket_at;   /* the listening socket's address */
    bool by_name;            /* its listener is a chain, found by the server name */
    bool is_http2;
    bool is_relayed;  /* the caller's proxy has passed its requests on as bytes, unread */
    bool is_to_alias; /* `info.original` is the service's address in place of the one called */
    unsigned flags;   /* response flags for everything on this connection */
    const struct snapshot *rules; /* the snapshot for which `current` is cached; NULL: none */
    const struct listener *current;
    struct trust trust;
    struct addr admitted;      /* the last endpoint that the firewall has let it call */
    int64_t refused_ms;        /* since when that is refused; 0: it is not */
    struct socket_owner owner; /* the calling program; looked up on demand */
    enum client_account account;
    /* the caller's part of the snapshot; NULL until looked up, and after a swap */
    struct snap *snap;
    struct codec *codec;        /* NULL: none yet, or it speaks no HTTP */
    bool asks_refusal;          /* proxy/worker/refusals.h */
    struct pinned_times pinned; /* all zero unless pinned_is_client() */
    struct list_node exchanges; /* under way */
    struct map *logins;         /* connection_login.h; NULL: it has none */
};

/* Set the client's authenticated identity to a copy of `uri`, which may be empty. */
void client_set_identity(struct client *c, struct str uri);
/* The same for a certificate of another authority, which may have no URI (proxy/auth/partner.h). */
void client_set_partner(struct client *c, const struct snapshot *s, struct str uri);
/* Set info.source. Calls to virtual addresses come from loopback, which is alike on all hosts. */
void client_find_source(struct client *c, const struct snapshot *s);
/* Store a copy of the client's labels (peer_labels.h). False if they are malformed. */
bool client_set_labels(struct client *c, struct str message) MUST_USE;
void client_copy_labels(struct client *c, const struct client *from);
/* Look the calling program up, if identities or the firewall need it. `fd` is the connection. */
void client_find_owner(struct client *c, int fd);
/* Looks the calling program up, unless that has been done. */
void client_need_owner(struct client *c);
/* Capture takes a container's call to a port of its own host as inbound, without an identity.
 * Where Consul's API gives out such addresses, or the service routes their calls, this turns it
 * into an outbound call, like one to any other member. Returns true if it has. */
bool client_take_container_call(struct client *c);
/* Turns a captured call to a guarded alias (proxy/worker/aliases.h) into one to its service. */
void client_resolve_alias(struct client *c);
/* The worker's snapshot, or this caller's part of it. NULL if the caller closed its socket before
 * it could be identified, or if client_awaits_rules(). */
struct snap *client_snap(struct client *c);
/* Is the caller a person, for whom the snapshot has no rules yet? */
bool client_awaits_rules(const struct client *c);
/* The listener of this connection in a snapshot; NULL for none. */
const struct listener *client_listener(const struct client *c, const struct snapshot *s);
/* Like client_listener, but cached. `s` must be the worker's current snapshot. */
const struct listener *client_current_listener(struct client *c, const struct snapshot *s);
/* Does `host` belong to another TLS server of the gateway than `l`, which the connection selected
 * by SNI? That server may require other client certificates. Source: RFC 9110 section 15.5.20. */
bool client_is_misdirected(const struct client *c, const struct listener *l,
                           const struct snapshot *s, struct str host);
/* The site of a gateway for this host, or NULL. Valid until the next snapshot. */
const struct site *client_site(struct client *c, struct str host);
/* The original destination. NULL on a bound listener, where dialling it would loop. */
const struct addr *client_destination(const struct client *c);
/* Begin a pick (proxy/upstream/balance/pick.h) among the endpoints that the host's firewall lets
 * this client call. Returns OUTCOME_NONE, OUTCOME_NO_ENDPOINT or OUTCOME_FIREWALL_REFUSED. */
enum outcome client_pick(struct client *c, const struct cluster *cluster,
                         const struct addr *original, const struct balance_tried *tried,
                         const uint64_t *hash, struct picked *out);
/* The same for the endpoint of a session. Returns false if it cannot be used. */
bool client_pick_session(struct client *c, const struct cluster *cluster, uint64_t id,
                         struct picked *out) MUST_USE;
/* The same for an endpoint to which the client has a connection, whatever its health. */
bool client_pick_again(struct client *c, const struct cluster *cluster, const struct addr *at,
                       struct picked *out) MUST_USE;
/* The value of the Server header, or empty. Valid until the next snapshot. */
struct str client_server_name(const struct client *c);
/* The outcome for a protocol error in the client's HTTP version. */
enum outcome client_broken_protocol(const struct client *c);
/* What this host's agent refuses of the service that the client has called by name. */
enum refusal client_refusal(const struct client *c);
bool client_is_refused(const struct client *c); /* would it be, on a new connection? */
