/* Finds the applications that listen only on loopback, for services without `address`. Such a
 * service is called there, and is STRICT for that reason (catalog_service_mtls).
 *
 * A finding lasts while nothing listens, so that a restart of the application changes nothing.
 *
 * A socket on loopback beside one at another address may be the backend of a proxy that asks for a
 * login. It must not take the proxy's place while that is down, even after a reboot. So such a port
 * is recorded by a file in the state folder, for as long as a service without `address` has it.
 *
 * Flow:      the agent refreshes and applies it before it compiles, and refreshes it every few
 *            seconds.
 * Errors:    if the sockets cannot be listed, the findings stay. A failed write is a note of
 *            `weft status`, and each refresh repeats it.
 * Threads:   the control thread.
 */
#pragma once

#include "mesh/base/addr.h"

struct local_set;
struct state_dir;

/* What listens at one port. */
struct port_listeners {
    struct addr loopback; /* family 0: nothing there */
    bool has_other;       /* at an address that is not loopback */
};

struct loopback_app {
    uint16_t port;
    struct addr at; /* family 0: the host's address */
    bool is_shared; /* sockets on loopback and at another address were seen together */
    bool is_saved;  /* this agent has written the record */
};

struct loopback_apps { /* starts zeroed */
    struct loopback_app *items;
    size_t count;
    bool is_enabled; /* in a member with capture, from its first rules on */
};

/* The decision for one port; it is pure. */
struct loopback_app loopback_app_next(struct loopback_app was, const struct port_listeners *now);

/* Returns true if the address of an application has changed. */
bool loopback_apps_refresh(struct loopback_apps *all, const struct local_set *local,
                           struct state_dir *files);
/* Set `app` of the services that have `finds_address`. */
void loopback_apps_apply(const struct loopback_apps *all, const struct addr *host,
                         struct local_set *local);
void loopback_apps_done(struct loopback_apps *all);
