/* gRPC as the client of etcd needs it. The store knows no HTTP or TLS, so its owner supplies these
 * functions; proxy/rpc/grpc_client.h describes their contract.
 *
 * Threads: all of them are called on the client's own thread, and call back from its loop.
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define ETCD_MESSAGE_MAX (128u << 20) /* bytes of a reply */

/* The statuses of gRPC that the client tells apart. */
enum {
    ETCD_MESSAGE = -1, /* not a status: a reply */
    ETCD_OK = 0,
    ETCD_CANCELLED = 1,
    ETCD_UNKNOWN = 2,
    ETCD_INVALID_ARGUMENT = 3,
    ETCD_DEADLINE_EXCEEDED = 4,
    ETCD_NOT_FOUND = 5,
    ETCD_RESOURCE_EXHAUSTED = 8,
    ETCD_FAILED_PRECONDITION = 9,
    ETCD_OUT_OF_RANGE = 11, /* a compacted revision, or a reply that is too large */
    ETCD_INTERNAL = 13,
    ETCD_UNAVAILABLE = 14,
    ETCD_DATA_LOSS = 15, /* the member is corrupt */
};

struct etcd_settings;
struct loop;

typedef void etcd_channel_fn(void *arg, const struct err *err);
typedef void etcd_reply_fn(void *arg, int status, struct str text);

struct etcd_transport {
    void (*begin_thread)(void);
    void (*end_thread)(void);
    /* Reads the files of the settings anew. Every call carries "hasleader: true". If the endpoint's
     * name has several addresses, consecutive values of `turn` begin with one after the other. */
    void *(*open)(struct loop *l, const struct etcd_settings *s, struct str endpoint, unsigned turn,
                  etcd_channel_fn *fn, void *arg, struct err *err);
    void (*close)(void *channel);
    void *(*call)(void *channel, const char *method, struct str request, etcd_reply_fn *fn,
                  void *arg);
    void (*cancel)(void *call);
};
