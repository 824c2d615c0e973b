/* The Envoy that takes the agent's place on this host, as `weft status` and `weft doctor` see it.
 *
 * Flow:      `weft envoy-bootstrap` and `weft export xds` leave a record in the state folder, which
 *            an agent removes when it starts. The rest comes from Envoy's admin socket and from the
 *            host's certificate.
 * Ownership: all texts are in the arena given.
 * Errors:    whatever cannot be read is one of the problems.
 * Threads:   the command's only thread; it waits a few seconds for an Envoy that hangs.
 */
#pragma once

#include "cmd/agent/config/settings.h"
#include "cmd/cli/module.h"
#include "mesh/base/arena.h"
#include "mesh/schema/envoy_drain.h"

#define LOCAL_ENVOY_RECORD OTHER_PROXY_RECORD /* in the agent's state folder */
/* Beside it: why the command has failed since, if the cause does not pass by itself. */
#define LOCAL_ENVOY_FAILURE "envoy-failure"
/* Takes the bootstrap file. Hot restart listens at a socket that every account can reach. With
 * gradual draining, open connections would keep the filters of a replaced listener for minutes. */
#define LOCAL_ENVOY_COMMAND                                                                        \
    "envoy --disable-hot-restart -c %s --drain-strategy immediate " ENVOY_DRAIN_FLAGS

struct local_envoy_record {
    struct str api;                     /* grpc, delta, rest or files */
    struct str bootstrap, admin_socket; /* the latter is empty if its path would be too long */
    struct str command;                 /* which renews the files */
};

struct local_envoy_problem {
    struct local_envoy_problem *next;
    struct str text, remedy;
};

struct local_envoy {
    struct local_envoy_record record;
    struct str host, host_id;
    struct str version; /* empty: Envoy does not answer */
    struct str source;  /* where its configuration comes from, as a clause */
    bool is_serving;
    struct str certificate_end; /* of the host's certificate; empty: it is unreadable */
    bool is_certificate_valid;
    struct local_envoy_problem *problems;
};

int local_envoy_write_record(const char *agent_dir, const struct local_envoy_record *r,
                             struct err *err) MUST_USE;
/* False also for an account that may not read the state folder. */
bool local_envoy_exists(const struct args *args);
/* Does an Envoy run with this bootstrap file, and each such one with at most ENVOY_DRAIN_S? It
 * needs no access to the admin socket. */
bool local_envoy_has_short_drain(const char *bootstrap);
struct local_envoy local_envoy_read(const struct args *args, struct arena *a);

/* status_envoy.c */
extern const struct other_proxy envoy_proxy;
void envoy_print_status(enum status_place place, const struct status_page *page);
