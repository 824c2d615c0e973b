/* The files that an Envoy starts with: its node, the server's address, and the host's certificate.
 *
 * Flow:      `weft envoy-bootstrap` writes them. The certificate and the roots are separate files,
 *            which Envoy reloads when they are replaced.
 * Admin:     Envoy's admin interface has no authentication, shows the keys in rules, and can stop
 *            Envoy. So it is on a Unix socket, and a listener passes on only GET and HEAD of the
 *            pages for monitoring from its TCP address.
 * Ownership: the arena given; texts are borrowed.
 * Threads:   pure.
 */
#pragma once

#include "cmd/modules/envoy/translate/config.h"

#define ENVOY_BOOTSTRAP_FILE "envoy.json"

struct envoy_bootstrap {
    struct envoy_source source;
    struct str host, cluster, metadata; /* of the node; the last by envoy_node_write */
    struct str admin_socket;            /* of the whole admin interface; empty: none */
    struct addr admin;                  /* of the pages for monitoring; family 0: none */
    char *const *servers;               /* HOST:PORT */
    size_t server_count;
    struct str server_identity;
    struct str chain, key, roots; /* PEM */
};

/* {FILE NAME: its content}, in the order in which they have to be written. */
struct node *envoy_bootstrap_files(const struct envoy_bootstrap *b, struct arena *a);
