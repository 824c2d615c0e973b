/* The workload labels that agents exchange for metrics and traces. A certificate proves a caller's
 * service, but not its version.
 *
 * Flow:      mesh/compile/own_labels.c encodes them for each identity of this host. If both sides
 *            agreed by ALPN, upstream.c sends them right after the mutual TLS handshake, and the
 *            other agent's conn_detect.c reads them.
 * Format:    a two-byte length, then protobuf fields: 1 workload, 2 app, 3 version, 4 canonical
 *            service, 5 canonical revision, 6 network, 7 host's service. Unknown fields are
 *            skipped. The top bit of the length requests the peer's labels in return, because any
 *            of several workloads may respond behind a gateway.
 * Safety:    the namespace and the principal come from the certificate. A workload chooses its
 *            other labels, as in its registration.
 * Threads:   any; the functions are pure.
 */
#pragma once

#include "mesh/base/arena.h"
#include "mesh/base/str.h"

/* Limit (Proxy): Size of the workload metadata that an agent sends with its calls.
 * If exceeded: It is not sent. If another program sends more, the connection is closed. */
#define PEER_LABELS_MAX 1024u
#define PEER_LABELS_ASK 0x80 /* in its first byte */

struct peer_labels {
    /* empty: not sent */
    struct str workload, app, version, canonical_service, canonical_revision, network;
    /* Of a host's people: the identity of its default service. It is not proven, so a policy may
     * refuse by it, but never admit. */
    struct str host_service;
};

/* The encoded labels of one identity of this host. */
struct own_labels {
    struct str identity, message;
};

/* Encode the labels with their length. Returns empty if they do not fit. */
struct str peer_labels_format(const struct peer_labels *l, struct arena *a);
/* Return the message's size with its length field, or 0 until two bytes have arrived. */
size_t peer_labels_size(const char *p, size_t n);
/* Parse a complete message. The strings of `out` point into it. */
bool peer_labels_parse(struct str message, struct peer_labels *out) MUST_USE;
