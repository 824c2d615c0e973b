/* The SPIFFE Workload API, by which programs get the certificate, key and JWTs of their service.
 *
 * Flow:      the socket opens when the first service has workload_api. workload_methods.c builds
 *            the responses. A stream gets one at once and another after each change. A client that
 *            does not read gets the newest when it resumes.
 * Access:    every local program may connect. It is served only if the user at the other end is the
 *            run_as user of such a service, and for as long as that holds.
 * Ownership: module.c owns it.
 * Errors:    the problem workload-api.
 * Threads:   the control thread.
 * Limits:    WORKLOAD_STREAMS_MAX, WORKLOAD_CONNECTIONS_MAX.
 */
#pragma once

struct agent_state;
struct certs;
struct jwts;
struct workload_api;

/* Beside the agent's socket. It has a folder of its own, which containers can mount. */
#define WORKLOAD_SOCKET "workload/api.sock"
/* Limit (Hosts): Streams of one user at the Workload API.
 * If exceeded: RESOURCE_EXHAUSTED, and `weft status` reports it. */
#define WORKLOAD_STREAMS_MAX 64u
/* Limit (Hosts): Connections of one user to the Workload API. If exceeded: It is closed. */
#define WORKLOAD_CONNECTIONS_MAX 128u

struct workload_api *workload_api_new(struct agent_state *a, const struct certs *certs,
                                      const struct jwts *jwts);
void workload_api_free(struct workload_api *w); /* NULL is fine, here and below */

/* The services, their certificates, the keys for JWTs or the snapshot may have changed. */
void workload_api_follow(struct workload_api *w);
