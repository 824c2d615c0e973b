/* A gRPC client: one HTTP/2 connection to one server, which carries calls with one request and any
 * number of replies.
 *
 * Flow:      the name is looked up, its addresses are dialled, TLS agrees on h2, and the channel
 *            is ready. It does not connect again, and has no deadlines: both are the owner's.
 * Ownership: a channel lives until grpc_channel_close, which also ends its calls without a word. A
 *            call ends with its status, or with grpc_call_cancel.
 * Errors:    a call whose stream breaks ends with GRPC_UNAVAILABLE, whether or not it was
 *            processed.
 * Threads:   the loop given. Callbacks come from the loop, and may neither close nor cancel.
 * Limits:    a reply above `message_max` ends its call with GRPC_OUT_OF_RANGE. No compression.
 * Source:    gRPC, "gRPC over HTTP2".
 */
#pragma once

#include "mesh/base/err.h"
#include "mesh/base/str.h"

#define GRPC_MESSAGE (-1) /* in place of a status: the text is a reply, and the call goes on */

struct grpc_channel;
struct grpc_client_call;
struct http_field;
struct loop;
struct tls;
struct tls_context;

/* Called with NULL when calls may begin, and with the reason when the connection fails or ends.
 * ERR_DENIED: TLS failed. */
typedef void grpc_channel_fn(void *arg, const struct err *err);
/* The text of a status is the server's explanation. It is valid during the call only. */
typedef void grpc_reply_fn(void *arg, int status, struct str text);

struct grpc_channel_options {
    struct str url;                    /* http://HOST:PORT or https://HOST:PORT; copied */
    struct tls_context *tls;           /* for https; it must offer h2 */
    const struct http_field *metadata; /* sent with every call; must outlive the channel */
    size_t metadata_count;
    size_t message_max;
    unsigned turn; /* the name's addresses are sorted, and dialled from this one on, in a circle */
};

struct grpc_channel *grpc_channel_open(struct loop *l, const struct grpc_channel_options *o,
                                       grpc_channel_fn *fn, void *arg, struct err *err);
void grpc_channel_close(struct grpc_channel *c); /* NULL is fine */
/* The session of a channel that is ready; NULL without TLS. */
const struct tls *grpc_channel_tls(const struct grpc_channel *c);

/* `method` is "/package.Service/Method". The request is copied. NULL if the channel takes no call.
 */
struct grpc_client_call *grpc_call_start(struct grpc_channel *c, const char *method,
                                         struct str request, grpc_reply_fn *fn, void *arg);
void grpc_call_cancel(struct grpc_client_call *call);
