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
 * Limits:    CONTAINER_LIST_BYTES.
 */
#pragma once

#include "cmd/agent/containers/runtimes.h"
#include "mesh/base/buf.h"
#include "mesh/base/err.h"

#define CONTAINER_SOCKET       "/run/weft-containers.socket"
#define CONTAINER_LABEL_PREFIX "weft."
#define CONTAINER_LIST_BYTES   (8u << 20)
#define CONTAINER_ID_BYTES     12u /* as `docker ps` shows it */

struct json_writer;
struct node;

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
