/* Follows an unusual request (http1_unusual.h) and its response while they are relayed as bytes, to
 * find out whether HTTP goes on after them. No byte is changed.
 *
 * Flow:      the request passes. Another request behind it is held. Once the response is complete,
 *            the relay is over, and that request is served as HTTP. Only the next step of a login
 *            passes too, since it needs the same connection to the server.
 *            The connection is opaque for good if the server accepts a tunnel or an upgrade, if
 *            either side speaks another protocol, or if the end of a message is not certain.
 * Ownership: the tunnel's.
 * Limits:    it holds what one read has brought, or LIMIT_SNIFF_BYTES more than that.
 * Threads:   pure.
 */
#pragma once

#include "proxy/wire/bytes.h"

enum http1_relay_state {
    HTTP1_RELAY_OPEN,
    HTTP1_RELAY_WAITING, /* for the response; the client is not to be read */
    HTTP1_RELAY_OVER,    /* neither side is to be read */
    HTTP1_RELAY_OPAQUE,  /* all bytes pass, and none is held */
};

struct http1_relay;

/* `head` is the beginning of the request. */
struct http1_relay *http1_relay_new(struct str head);
/* The bytes that are held are added to `held`, unless that is NULL. `r` may be NULL. */
void http1_relay_free(struct http1_relay *r, struct bytes *held);
enum http1_relay_state http1_relay_state(const struct http1_relay *r);
struct str http1_relay_host(const struct http1_relay *r); /* of the request; may be empty */
/* Take the client's next bytes from `b`, and leave those in it that may go to the server now.
 * `is_last`: the client has ended. */
void http1_relay_from_client(struct http1_relay *r, struct bytes *b, bool is_last);
/* Read the server's next bytes. Held ones may pass after that, so call http1_relay_from_client. */
void http1_relay_from_server(struct http1_relay *r, const struct bytes *b);
