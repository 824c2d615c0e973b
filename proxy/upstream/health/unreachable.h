/* Endpoints whose host does not acknowledge packets. They are used last until a probe connects.
 *
 * Flow:      dial_watch.c marks an endpoint. The other endpoints at its address, of all clusters,
 *            become suspect, and so do those that appear there later. unreachable_probe.c connects
 *            to each of them in the background. Each is cleared by its own probe, because a
 *            firewall may drop the packets to one port only.
 *            Hosts that their neighbours report as dead are used last without a probe.
 * Ownership: the lists of hosts belong to the cluster_table.
 * Threads:   any. The table's lock guards the lists, and each endpoint has atomic state.
 * Limits:    UNREACHABLE_HOSTS_MAX; the endpoints of further hosts are found one by one.
 */
#pragma once

#include <stdatomic.h>

#include "mesh/base/addr.h"
#include "mesh/base/str.h"

#define UNREACHABLE_HOSTS_MAX 256u
#define UNREACHABLE_KEPT_MS   600000 /* a host that nobody has probed for so long is forgotten */

struct cluster_table;
struct cluster_view;
struct endpoint_block;
struct worker;

struct reach_state {
    atomic_llong since_ms, until_ms; /* of the last time that it was not reachable */
    atomic_llong next_probe_ms;
    atomic_bool has_failed_probe; /* since it was last reachable */
    atomic_uint connect_ms;       /* the usual time for a new connection; 0: unknown */
};

struct unreachable_hosts {
    struct unreachable_host {
        struct addr ip;
        int64_t confirmed_ms;
    } items[UNREACHABLE_HOSTS_MAX];
    size_t count;
    unsigned changes;
};

/* A call got no acknowledgement. */
void unreachable_mark(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms);
/* A probe got no acknowledgement either. */
void unreachable_confirm(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms);
/* Request a probe to find out whether the endpoint is reachable. */
void unreachable_suspect(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms);
/* The host has responded. Cheap if it was already considered reachable. */
void unreachable_clear(struct cluster_table *t, struct endpoint_block *b, int64_t now_ms);
/* For a new block, under the table's lock. */
void unreachable_inherit(struct cluster_table *t, struct endpoint_block *b);
/* Replace the hosts that their neighbours report as dead. Ports are ignored. */
void unreachable_set_away(struct cluster_table *t, const struct addr *hosts, size_t count);

/* Copy the list, for the next process of the agent. */
void unreachable_export(struct cluster_table *t, int64_t now_ms, struct unreachable_hosts *out);
void unreachable_import(struct cluster_table *t, const struct addr *host, int64_t now_ms);

/* ---- unreachable_probe.c, on a worker's thread ---- */

/* Start the probes that are due. Call this if v->has_unreachable. */
void probes_start(struct worker *w, struct cluster_view *v);
void probes_close(struct worker *w);
