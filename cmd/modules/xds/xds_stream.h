/* The state of one stream of Envoy's aggregated discovery service (ADS): the client's
 * subscriptions, the versions that it was sent, and the responses that are due. Both variants are
 * supported: state of the world and delta.
 *
 * Flow:      xds_server.c passes in each request, and sends what xds_stream_next writes.
 * Wildcards: a client that names no listeners or clusters, or "*", subscribes to all of them. Envoy
 *            does this; gRPC does not.
 * Stamps:    a version can end in "/STAMP". The client names it again on its next stream, and so
 *            shows what an earlier server knew. A new stamp is sent with a cluster.
 * Ownership: the caller's. `find` is called only from xds_stream_next.
 * Limits:    a request beyond those below ends the stream.
 * Source:    envoy/service/discovery/v3/discovery.proto; Envoy, "xDS REST and gRPC protocol".
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/err.h"

/* Limit (Capture): xDS resources of one type that a gRPC program requests.
 * If exceeded: RESOURCE_EXHAUSTED; the program keeps its configuration. */
#define XDS_NAMES_MAX 4096u
/* Limit (Capture): Size of the name of an xDS resource. If exceeded: The request is refused. */
#define XDS_NAME_MAX 512u
/* Limit (Capture): Size of an xDS request of a gRPC program. If exceeded: The stream is ended. */
#define XDS_REQUEST_MAX (1u << 20)
#define XDS_MESSAGE_MAX (4u << 20) /* bytes; the default limit of gRPC clients */

/* The limits are multiplied by this for a whole proxy, that is, for a stream with `each`. */
#define XDS_PROXY_SCALE 16u
#define XDS_METADATA    "weft" /* our key in node.metadata */

enum xds_type {
    XDS_LISTENER,
    XDS_ROUTE,
    XDS_CLUSTER,
    XDS_ENDPOINTS,
    XDS_SECRET,
    XDS_FILTER,
    XDS_TYPES
};

#define XDS_ALL_TYPES (BIT(XDS_TYPES) - 1)

#define XDS_STAMPED XDS_CLUSTER /* the type that always gets the newest stamp */

enum xds_found {
    XDS_FOUND,
    XDS_MISSING,
    XDS_PENDING, /* not known yet; call xds_stream_invalidate when it may be */
};

/* Appends the message of the resource to `out`, if it is XDS_FOUND. */
typedef enum xds_found xds_find_fn(void *arg, enum xds_type type, struct str name, struct buf *out);
/* Return the next existing name of the type, or an empty one at the end. `*i` starts at 0. */
typedef struct str xds_each_fn(void *arg, enum xds_type type, size_t *i);

/* Gets a stamp of an earlier stream. Returning false has its resource sent again. */
typedef bool xds_stamp_fn(void *arg, enum xds_type type, struct str stamp);

struct xds_stream;

/* `each` NULL: there are no wildcards. */
struct xds_stream *xds_stream_new(bool is_delta, xds_find_fn *find, xds_each_fn *each, void *arg);
void xds_stream_free(struct xds_stream *s); /* NULL is fine */

/* Handle a request; a malformed one is ERR_INVALID. For a NACK, `*rejected` is the client's reason
 * and points into the message; it is empty otherwise, and if the resource was rejected before. */
int xds_stream_on_request(struct xds_stream *s, struct str message, struct str *rejected,
                          struct err *err) MUST_USE;
/* `changed` has a bit for each type whose resources may have changed. */
void xds_stream_invalidate(struct xds_stream *s, unsigned changed);
/* Send the resources of a type again, although they have not changed. */
void xds_stream_repeat(struct xds_stream *s, enum xds_type type);
void xds_stream_take_stamps(struct xds_stream *s, xds_stamp_fn *on_stamp);
void xds_stream_set_stamp(struct xds_stream *s, struct str stamp); /* for later responses */
struct str xds_cut_stamp(struct str *version);                     /* returns the stamp */
/* Responses of these types, as bits, stay due. */
void xds_stream_hold(struct xds_stream *s, unsigned held);
/* Write the next response that is due. Returns false if there is none. */
bool xds_stream_next(struct xds_stream *s, struct buf *out);

/* Iterate like xds_each_fn over the names to which the client is subscribed. */
struct str xds_stream_each(const struct xds_stream *s, enum xds_type type, size_t *i);
size_t xds_stream_names(const struct xds_stream *s); /* the number of subscriptions */
bool xds_stream_has_wildcard(const struct xds_stream *s, enum xds_type type);
/* node.cluster, as the client's bootstrap has it */
struct str xds_stream_node(const struct xds_stream *s);
/* the text under XDS_METADATA, or empty */
struct str xds_stream_metadata(const struct xds_stream *s);
struct str xds_stream_zone(const struct xds_stream *s); /* node.locality.zone */
/* True if a response of the type is due, or has got neither ACK nor NACK. */
bool xds_stream_is_pending(const struct xds_stream *s, enum xds_type type);
/* The reason of a NACK that is still current, or empty. A whole proxy gets each route table,
 * secret and filter in a response of its own, so `name` may ask for one of these; empty: any. */
struct str xds_stream_rejection(const struct xds_stream *s, enum xds_type type, struct str name);

struct str xds_type_url(enum xds_type type);
struct str xds_type_name(enum xds_type type); /* as in the path /v3/discovery:listeners */
bool xds_type_has_wildcard(enum xds_type type);
