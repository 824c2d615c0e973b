/* The services.d of an Envoy's host, carried as one text in node.metadata of the bootstrap file.
 *
 * Format:    {"network":NAME,"locality":TEXT,"ipv6":true,"shortDrain":true,"privateAdmin":true,
 *            "socketFolder":PATH,"listeners":[{"name","bind","service","port"}...],
 *            "services":[REGISTRATION...]}. A registration (mesh/catalog/sync.h) also has "bind",
 *            "proxyProtocol" and "underscores".
 * Flow:      `weft envoy-bootstrap` writes it. The server reads it, and checks the registrations
 *            like those of an agent.
 * Ownership: the arena given, with copies of all texts.
 * Threads:   pure.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/schema/model.h"

#define ENVOY_SOCKET_NAME_BYTES 10u /* the room that `socket_folder` leaves in an address */

struct envoy_node {
    struct str network, locality;
    struct str socket_folder; /* in which only Envoy and weft can make sockets; may be empty */
    bool has_ipv6;            /* the kernel can bind [::] */
    bool has_short_drain;     /* an export has seen that on the command line of its Envoy */
    bool has_private_admin;   /* the bootstrap file keeps /config_dump from its TCP address */
    struct local_service *services;
    size_t service_count;
    struct local_listener *listeners;
    size_t listener_count;
    const struct node *registrations; /* by envoy_node_read */
};

struct str envoy_node_write(const struct envoy_node *n, struct arena *a);
int envoy_node_read(struct str text, struct arena *a, struct envoy_node *out,
                    struct err *err) MUST_USE;
