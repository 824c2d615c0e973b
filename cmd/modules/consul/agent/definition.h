/* The definitions of services and checks that clients send to Consul's agent API.
 *
 * Names of members match in any case and with or without underscores, as in Consul. A member that
 * weft cannot honour is an error unless it is empty, because clients send all that they know.
 *
 * Ownership: a definition points into its node and into the arena given.
 * Errors:    ERR_INVALID, with a sentence for the client.
 * Threads:   pure.
 */
#pragma once

#include "mesh/format/node.h"
#include "mesh/schema/health_check.h"
#include "mesh/schema/model.h"

/* Limit (Hosts): Size of a registration by Consul's API. If exceeded: 400. */
#define CONSUL_DEFINITION_BYTES (16u << 10)
/* Limit (Hosts): Checks of a registration by Consul's API. If exceeded: 400. */
#define CONSUL_CHECKS_MAX 32u

struct json_writer;

enum consul_status { CONSUL_CRITICAL, CONSUL_WARNING, CONSUL_PASSING };

struct check_definition {
    const struct node *node;
    struct str id, name, notes, service_id;
    enum consul_status initial;
    struct health_check check;
    struct str method, body, login; /* of HTTP; the last is USER:PASSWORD as in the URL */
    struct str server_name;         /* for TLS; empty: that of the URL */
    bool follows_redirects;
    uint32_t warning_failures; /* in a row, after which it warns; 0: it never does */
    int64_t deregister_ms; /* the service goes after this time in the state critical; 0: never */
};

struct service_definition {
    const struct node *node;
    struct str id, name, address; /* as sent */
    uint16_t port;
    const struct node *tags, *meta, *tagged_addresses; /* NULL: none */
    bool overrides_tags;
    uint32_t passing_weight, warning_weight;
    struct check_definition *checks;
    size_t check_count;

    struct str mesh_name;  /* see listing_mesh_name() */
    struct str allocation; /* the UUID in the ID of a Nomad task; else empty */
    bool is_nomad_agent;
    struct str ns, protocol; /* from Meta, like the next two; empty if absent */
    struct labels labels;
    uint16_t service_port; /* with its default */
    bool has_task_port;    /* that is the default for a task's dynamic port */
};

int service_definition_read(const struct node *n, struct arena *a, struct service_definition *out,
                            struct err *err) MUST_USE;
/* Write the members that agent/services has for it into an open object. */
void service_definition_write(const struct service_definition *s, struct json_writer *w);

/* Read a check. One without an ID gets `default_id`, or if that is empty its name. */
int check_definition_read(const struct node *n, struct str default_id, struct arena *a,
                          struct check_definition *out, struct err *err) MUST_USE;
/* Point an HTTP check at another URL. */
int check_definition_set_url(struct check_definition *d, struct str url, struct arena *a,
                             struct err *err) MUST_USE;

/* Return the member of an object by the rule above, or NULL if it is absent or null. */
const struct node *consul_member(const struct node *object, const char *name);
bool consul_status_parse(struct str text, enum consul_status *out) MUST_USE;
const char *consul_status_name(enum consul_status status);
