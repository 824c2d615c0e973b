/* Hosts that are connected without an agent, because the server configures their proxy itself.
 *
 * Flow:      one module may serve such hosts, and sets `host_hooks` of the state while it is open.
 *            Without it, there are none.
 * Threads:   the server's loop.
 */
#pragma once

#include "mesh/base/str.h"

struct api_call;
struct arena;
struct json_writer;
struct server_state;

/* Either all functions are set, or none. */
struct host_hooks {
    void *arg;

    /* session/ and enrol.c report these events of any host. */
    void (*on_evicted)(void *arg, struct str host_id, const char *why);
    void (*on_regranted)(void *arg, struct str host_id);
    void (*on_certified)(void *arg, struct str host_id, int64_t not_after_ms);
    void (*on_hold)(void *arg);  /* the hold or the start has begun or ended (session/hold.h) */
    void (*on_stamp)(void *arg); /* an agreement or a revocation changes the stamp */
    /* propagation.c: is a host about to get this publication? `late` gets one that lacks it. */
    bool (*awaits)(void *arg, uint64_t publication, struct str *late);

    /* For the functions below. */
    bool (*is_connected)(void *arg, struct str host_id);
    size_t (*count)(void *arg);
    void (*disconnect)(void *arg, const char *why);
    /* The API, for a connected host: write what session_json() would. */
    void (*describe)(void *arg, struct str host_id, struct json_writer *w);

    /* rotation.c, for a connected host: does it use only the present roots and issuer? */
    bool (*follows_authority)(void *arg, struct str host_id);
    void (*recertify)(void *arg); /* rotation.c, when the issuer or the roots have changed */

    /* api_host.c, after it has taken access from a host: write what that means for the others into
     * the response. `removed` is the host's name if it was removed, and else empty. */
    void (*warn)(struct api_call *c, struct str removed);
    /* api_host.c: name the proxies that the caller may see, for a sentence; empty: it sees none. */
    struct str (*name_proxies)(const struct api_call *c, struct arena *a);
};

bool agentless_is_connected(const struct server_state *s, struct str host_id); /* to this server */
size_t agentless_count(const struct server_state *s);                          /* likewise */
void agentless_disconnect(const struct server_state *s, const char *why);
