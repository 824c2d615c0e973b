/* The running containers of this host, as `weft agent containers` reports them in one line of JSON.
 *
 * The object has "errors", a list of sentences, and "containers". Each container has "id", "name",
 * "addresses", "labels" (those that begin with "weft."), "published" (its TCP ports, each with
 * "port", "hostPort" and the host's address "at"), "unready" if its runtime finds fault with it,
 * and "refusal" if its labels must not be used; with "imageLabels", they are known to be those of
 * its image. It has "internal" if all its networks are, and "noIcc" if the containers of its
 * first network may not call each other. It has "hostNetwork" if it is in the network of the host,
 * and "networkOf" with the id of a container whose network it shares.
 * "unlisted" has the ids of containers that run while their runtime is down, if there are any.
 * "rootless" describes the containers of other users, if there are any. The agent adds "hostPort"
 * when it saves a list.
 *
 * Ownership: everything lives in the list's arena.
 * Limits:    CONTAINER_LIST_BYTES, CONTAINER_ADDRESSES_MAX.
 */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"

#define CONTAINER_SOCKET       "/run/weft-containers.socket"
#define CONTAINER_LABEL_PREFIX "weft."
#define CONTAINER_LIST_BYTES   (8u << 20)
/* Limit (Capture): Addresses of a container.
 * If exceeded: Further ones are not guarded, which is the problem `application-exposed`. */
#define CONTAINER_ADDRESSES_MAX 32u
#define CONTAINER_ID_BYTES      12u /* as `docker ps` shows it */

struct json_writer;
struct node;

/* The addresses of the host at which a port is published. */
enum container_reach { CONTAINER_AT_ALL, CONTAINER_AT_LOOPBACK, CONTAINER_AT_ONE };

struct container_binding {
    uint16_t port, host_port;
    enum container_reach reach;
    struct addr at; /* without a port */
};

struct container {
    struct str id, name, unready, refusal;
    struct str image;      /* its id; only the watcher knows it */
    struct str network_of; /* the id of the container whose network it shares, or empty */
    struct addr addresses[CONTAINER_ADDRESSES_MAX];
    size_t address_count;
    struct container_binding *bindings;
    size_t binding_count;
    const struct node *labels; /* a map of strings, or NULL */
    uint16_t host_port;        /* at which the agent listens for its service; 0: none */
    bool has_image_labels, is_internal, has_no_icc, has_host_network;
};

struct container_list { /* a zeroed one is empty */
    struct arena arena;
    struct container *items;
    size_t count;
    struct str error; /* the first */
    struct str rootless;
    const struct node *unlisted; /* the first of their ids */
};

/* What the label weft.service says: [NAMESPACE/]NAME[:PORT]. */
struct container_service {
    struct str ns, name;
    uint16_t port; /* 0: it only calls */
};

int container_list_parse(struct str line, struct container_list *out, struct err *err) MUST_USE;
/* Copies the containers of `former` that a parsed list names as unlisted. */
void container_list_keep_unlisted(struct container_list *l, const struct container_list *former);
const struct container *container_list_find(const struct container_list *l, struct str id);
void container_list_done(struct container_list *l);
/* Appends a binding to a container that has room for it, unless the ports are not valid. */
void container_add_binding(struct container *c, struct str port, struct str host_port,
                           struct str ip);
void container_write(const struct container *c, struct json_writer *w);
/* The UUID with which Nomad ends the name of a task's container; else empty. */
struct str container_allocation(const struct container *c);

/* Is it refused only because its labels cannot be told from those of its image? */
bool container_is_unjudged(const struct container *c);
/* May a container have this label besides weft.service? */
bool container_label_is_known(struct str key);
/* ERR_MISSING: it has no label weft.service. ERR_DENIED: it has a refusal. */
int container_read_service(const struct container *c, struct container_service *out,
                           struct err *err) MUST_USE;
/* Appends the section of services.d that the labels stand for. `host` is the address of this host.
 */
int container_write_section(const struct container *c, const struct container_service *s,
                            const struct addr *host, struct buf *out, struct err *err) MUST_USE;
