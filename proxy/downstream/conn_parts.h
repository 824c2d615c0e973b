/* What the files of a downstream connection share; other code includes proxy/downstream/conn.h.
 *
 * Flow:      conn.c has the state table, and opens and closes; conn_detect.c has the steps up to a
 *            codec or a tunnel; conn_http.c hosts the codec, and conn_mux.c streams; conns.c goes
 *            through all connections of a worker.
 */
#pragma once

#include "proxy/downstream/conn.h"
#include "proxy/wire/mux.h"

enum {
    N_TIMER = 1 << IO_NOTE_BITS,
    N_WAKE = 2 << IO_NOTE_BITS,
    N_CHILD = 4 << IO_NOTE_BITS, /* the codec or the tunnel is over */
    N_GO = 8 << IO_NOTE_BITS,
};

/* ---- conn.c ---- */

struct conn *conn_new(struct worker *w, enum socket_kind socket); /* its io is still to be set */
/* gives CONN_CLOSED; the first outcome wins */
enum conn_state conn_end(struct conn *c, enum outcome why);
enum conn_state conn_refuse(struct conn *c, enum outcome why); /* the same, with a reset */
void conn_join_drain(struct conn *c);                          /* if its port drains */
void conn_leave_drain(struct conn *c);
/* Do the policies of `l` allow it as a TCP connection? No match is counted. */
bool conn_is_authorized(struct conn *c, const struct listener *l);

/* ---- conn_admit.c ---- */

/* Judge it by the worker's current snapshot. Earlier states than CONN_HTTP and CONN_TUNNEL are
 * ignored. */
void conn_readmit_in(struct conn *c, int64_t ms);
bool conn_has_expired(struct conn *c); /* admits it again if its timer has fired */

/* ---- conn_detect.c: steps of the table ---- */

enum conn_state conn_on_accept(struct conn *c);
enum conn_state conn_on_header(struct conn *c);
enum conn_state conn_on_queue(struct conn *c);
enum conn_state conn_on_park(struct conn *c);
enum conn_state conn_on_sniff(struct conn *c);
enum conn_state conn_on_alert(struct conn *c);
enum conn_state conn_on_handshake(struct conn *c);
enum conn_state conn_on_labels(struct conn *c);
/* how long first bytes are waited for, in ms; 0: without end */
int64_t conn_sniff_limit(struct conn *c);

/* ---- conn_http.c ---- */

void conn_start_http(struct conn *c);
void conn_change_to_http2(struct conn *c);
void conn_set_http1(struct conn *c); /* options of the codec, as the mesh has them now */
void conn_drain(struct conn *c);     /* begin no more requests */

/* ---- conn_move.c ---- */

void conn_plan_move(struct conn *c); /* after each request by HTTP/1; it may set `moves_to` */
/* Give the socket to `moves_to`. True: the connection must close. False: it is in use, and stays.
 */
bool conn_move(struct conn *c);
void conn_end_move(struct conn *c); /* when any connection closes */

/* ---- conn_mux.c ---- */

void conn_start_mux(struct conn *c);
enum conn_state conn_on_mux(struct conn *c);
/* These take any connection. */
struct mux *conn_mux(const struct conn *c); /* or NULL */
void conn_review_mux(struct conn *c);       /* retire it unless a new handshake would be the same */
const struct io *conn_client_io(const struct conn *c); /* NULL: it has ended */
bool conn_has_lost_application(struct conn *c);        /* one listened at its port, and none does */
bool conn_mux_is_idle(const struct conn *c);
void conn_end_mux(struct conn *c);
/* Would a new handshake be the same as that of `tls`? */
bool conn_is_current(const struct conn *c, const struct tls *tls);

/* ---- conn_ready.c ---- */

enum conn_state conn_start_ready(struct conn *c);
enum conn_state conn_on_ready(struct conn *c);

/* ---- conn_silence.c ---- */

void conn_end_silence(struct conn *c);

/* ---- conn_trust.c ---- */

bool conn_is_trusted(struct conn *c);   /* its client, which is reviewed if that is due */
void conn_review_trust(struct conn *c); /* both peers, if that is due */

/* ---- conn_unusual.c ---- */

/* Would a rule of `l` miss or refuse the client's requests if they were relayed as bytes? */
bool conn_must_read_requests(struct conn *c, const struct listener *l);
bool conn_on_unusual(void *owner, struct str text); /* for the codec */
enum conn_state conn_leave_http(struct conn *c);    /* when that has set `leaves_http` */

/* ---- conns.c ---- */

void conn_abort(struct conn *c, enum outcome why); /* it closes at its next turn */
void conn_apply(struct conn *c);                   /* the worker's current snapshot */

/* ---- conn_host.c ---- */

/* Does the client dial a host's own address, at the port of a service that may speak HTTP? */
bool conn_may_name_service(const struct conn *c);
/* If the request that begins with `head` names a service, make that the original destination. */
bool conn_take_named_service(struct conn *c, struct str head);
/* The route of the instance's address that the client has dialled, or NULL. */
const struct address_route *conn_address_route(const struct conn *c);
/* If there is one, and `head` is no scrape, make the service the original destination. */
bool conn_take_address_route(struct conn *c, struct str head);
/* Was the connection captured only because a ServiceEntry without an address has its port? */
bool conn_is_at_entry_port(const struct conn *c);
/* The same, and the request that begins with `head` is for a host that no document names. */
bool conn_names_no_entry(const struct conn *c, struct str head);
