/* A relay passes the bytes of a client's connection through extensions, behind TLS and before HTTP
 * or a tunnel. A module implements it (proxy/module.h).
 *
 * Flow:      conn.c hands over its io and gets one end of an in-memory pair in its place, so codecs
 *            and tunnels know nothing of this.
 * Ownership: the connection's. Its task is noted when the state or the outcome changes.
 * Threads:   the worker's.
 */
#pragma once

#include "proxy/http/client.h"
#include "proxy/wire/io.h"

enum relay_state {
    RELAY_OPENING,
    RELAY_OPEN, /* all extensions have let the connection go on */
    RELAY_OVER,
};

struct relay {
    enum relay_state state;
    enum outcome outcome; /* why an extension ends the connection, or OUTCOME_NONE */
    const struct io *client;
    const struct stream_info *tunnel; /* the connection sets it; NULL: there is none */
};

/* conn.c calls these, for a listener that needs a relay. */
struct relay_hooks {
    /* `info`: of the connection, copied. `io` and `first` are taken; `io` becomes the inner end. */
    struct relay *(*open)(struct client *client, const struct stream_info *info, struct io *io,
                          struct bytes *first, unsigned note);
    /* The inner end was closed. The relay is over when the client has the rest. */
    void (*finish)(struct relay *r);
    void (*close)(struct relay *r);
};

bool relay_is_needed(const struct listener *l);
/* Does `now` have an extension that a connection of `then` does not pass? */
bool relay_misses_extension(const struct listener *then, const struct listener *now);
