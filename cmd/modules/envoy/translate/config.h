/* The configuration of one Envoy as xDS resources: the snapshot that an agent without capture would
 * have on its host.
 *
 * Flow:      the server makes it after each change that affects the host. config.c compiles the
 *            host's view, and the other files of this folder translate the snapshot.
 * Ownership: envoy_config_make to envoy_config_done; nothing of the input is borrowed.
 * Errors:    a rule that cannot be translated is listed in `problems`; an access rule fails closed.
 * Threads:   pure, except for `certify` and `list_people`.
 * Source:    the API of Envoy 1.36.
 */
#pragma once

#include "cmd/modules/envoy/translate/encoded.h"
#include "cmd/modules/xds/xds_stream.h"
#include "mesh/view/view_cache.h"

#define ENVOY_SERVER_CLUSTER   "weft-server" /* of the bootstrap file */
#define ENVOY_PROBLEMS_MAX     20u           /* of one Envoy; the same for its notes */
#define ENVOY_PROXY_SUFFIX     ".proxy"      /* ends the name of a filter that has access logs */
#define ENVOY_LIMITER_PREFIX   "weft-limit-" /* of the listener that counts for a rate limit */
#define ENVOY_MESH_ROOTS       "roots"       /* the name of that secret */
#define ENVOY_TICKET_KEY_BYTES 80u
/* How long a member's connection takes requests, and so how long these can outlast the certificate.
 * Its open streams go on. */
#define ENVOY_REQUESTS_MS 1800000

/* How resources come to the Envoy, and so how they refer to each other. */
enum envoy_api { ENVOY_GRPC, ENVOY_DELTA, ENVOY_REST, ENVOY_FILES };

struct envoy_source {
    enum envoy_api api;
    struct str directory; /* ENVOY_FILES, and the files of the bootstrap */
    bool has_drain_zone;  /* its node has ENVOY_DRAIN_ZONE */
};

/* An event that takes access from peers with valid certificates. */
struct envoy_revocation {
    struct str id;
    struct str identities; /* of those peers, space-separated; empty: any */
};

struct envoy_input {
    const struct catalog *catalog; /* of the whole mesh */
    struct view_cache *views;
    struct view *view; /* is brought up to date; may be NULL */
    const struct self *self;
    /* service key -> non-NULL; gets the services that turn out to be needed */
    struct map *subscriptions;
    struct envoy_source source;
    bool has_ipv6;                    /* of struct envoy_node */
    struct str socket_folder;         /* likewise */
    struct str roots;                 /* PEM */
    const struct map *refused_logs;   /* files that Envoy could not open -> non-NULL; may be NULL */
    const struct map *refused_routes; /* the same for the route tables that it refuses */
    struct str ticket_key;            /* ENVOY_TICKET_KEY_BYTES, random */
    struct str revoked_serials;       /* lower-case hex, space-separated */
    const struct str *revoked_holders; /* each of holder_name */
    size_t revoked_holder_count;
    const struct envoy_revocation *revocations;
    size_t revocation_count;
    /* The configuration whose unchanged parts are reused. NULL if there is none, or if the node,
     * the source, a refusal, a certificate or the list of people may have changed since. */
    const struct envoy_config *previous;
    struct str record; /* of the previous configuration, or empty */
    bool drains_due;   /* Envoy has that one, so its due chains are drained now */
    int64_t now_ms;    /* of the wall clock */
    /* Chain and key (PEM) of an identity of `self`; they stay valid until envoy_config_make
     * returns. */
    int (*certify)(void *arg, struct str identity, struct str *chain, struct str *key,
                   struct err *err);
    /* A line for each service whose hosts have people: its identity, then the accounts of those
     * hosts, with blanks. It stays valid as long. May be NULL. */
    struct str (*list_people)(void *arg);
    void *arg;
};

struct envoy_config {
    struct map resources[XDS_TYPES]; /* name -> encoded.h: binary for gRPC, else JSON */
    struct map respelled;    /* the secrets that name files, with other spellings of those */
    struct map idle_filters; /* name -> non-NULL: no rule uses them */
    struct map log_files;    /* path -> non-NULL */
    struct map problems;     /* sentence -> non-NULL */
    struct map notes;        /* the same, of the compiler's warnings */
    struct map unwarmed;     /* the clusters that resolve names, changed not to wait for that */
    struct str record;       /* JSON: what each filter chain grants (drain.c) */
    int64_t expiry_ms;       /* wall time at which to make it again for a certificate, or 0 */
    bool lists_people;       /* make it again when that list changes */
    bool takes_access;       /* from a chain of the previous record */
    bool has_due_drain;      /* make it again with `drains_due`, once Envoy has it */

    /* for the next configuration (reuse.c, piece.h) */
    uint64_t inputs;
    struct snapshot *rules;     /* a reference */
    struct map pieces;          /* of piece.h, by the digests of their inputs */
    struct resources endpoints; /* those of `view` */
    struct map assignments;     /* name of a ClusterLoadAssignment -> a reference to its cluster */
};

int envoy_config_make(const struct envoy_input *in, struct envoy_config *out,
                      struct err *err) MUST_USE;
/* by their resources */
bool envoy_config_same(const struct envoy_config *a, const struct envoy_config *b);
void envoy_config_done(struct envoy_config *c); /* wipes the keys; all zero is fine */

/* ENVOY_FILES: the file that has this resource, without the folder. All listeners are in one, and
 * so are all clusters. */
struct str envoy_file_name(struct arena *a, enum xds_type type, struct str name);
bool envoy_is_resource_file(struct str name); /* of one resource that has a file of its own */
