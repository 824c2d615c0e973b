/* Hosts whose proxy is an Envoy. They join like any host. The server compiles their configuration,
 * generates their keys, and serves both by xDS.
 *
 * Flow:      HTTP/2 connections to the TLS port speak ADS; api_xds.c serves Envoys that
 *            poll. The first request describes the host (node.h). After a change,
 *            each turn of the loop reconfigures one affected Envoy (config.h),
 *            which gets the result in steps (cmd/modules/envoy/translate/rollout.h).
 * Agents:    a host has either an agent or an Envoy. The agent takes precedence, so starting it is
 *            enough to migrate.
 * Servers:   keys stay with the server that the Envoy is connected to. The writer stores the
 *            registration and signs; the Envoy keeps its configuration until both are done.
 * Ownership: the server's. Only registrations, the ledger of certificates and a record of what each
 *            Envoy grants are stored.
 * Threads:   the server's loop.
 */
#pragma once

#include "cmd/server/state/module.h"
#include "mesh/format/json_writer.h"
#include "mesh/schema/envoy_drain.h"

/* What is said of an Envoy that is not known to have a short drain time. */
#define ENVOY_SLOW_DRAIN                                                                           \
    "may keep a refused stream for ten minutes: check that its unit has " ENVOY_DRAIN_FLAGS        \
    ", and restart it"

struct catalog;
struct envoys;
struct io;
struct view_cache;

struct envoys *envoys_new(struct server_state *s, struct err *err) MUST_USE;
void envoys_free(void *state);
struct envoys *envoys_of(const struct server_state *s);

/* A connection of HTTP/2 to the TLS port, as for serve_options.on_http2. */
void envoys_accept(struct envoys *all, const struct serve_request *who, struct io *io);

/* The hooks of struct server_module. A `host` is a struct envoy. */
void envoys_on_event(struct server_state *s, const struct server_event *event);
bool envoys_await(const struct server_state *s, uint64_t publication, struct str *late);
bool envoy_follows_authority(const void *host);
void envoy_json(const void *host, struct json_writer *w);
int envoy_warning_of_change(const struct server_apply *q);
void envoy_warning_of_host(struct api_call *c, struct str removed);
const char *envoy_warning_name_proxies(struct api_call *c);

bool envoy_record_has_short_drain(const struct server_state *s, struct str host_id);
/* Would that Envoy drain a listener, if the second catalog replaced the first? */
bool envoy_would_drain(const struct server_state *s, const struct registry_host *h,
                       const struct catalog *const catalogs[2], struct view_cache *const views[2]);
