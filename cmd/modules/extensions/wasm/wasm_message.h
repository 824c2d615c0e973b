/* Messages between an agent and the process of a WebAssembly module (wasm_host.h).
 *
 * Flow:    the agent sends events. The process answers each with the commands that the module has
 *          issued, and finally with WASM_ACTION. Commands from the module's timer come at any time.
 *          wasm_frames.js is the other side, and has the same numbers.
 * Form:    a frame of little-endian words and texts, the same for both directions. Fields that a
 *          kind does not use are empty.
 * Errors:  an invalid frame ends the connection.
 * Threads: pure.
 * Limits:  WASM_FRAME_MAX.
 */
#pragma once

#include "mesh/base/buf.h"
#include "mesh/base/str.h"

#define WASM_FRAME_MAX (4u << 20) /* bytes, with its length */

/* The module's root context. Those of requests have the worker's number in the upper 8 bits. */
#define WASM_ROOT               1u
#define WASM_CONTEXT(worker, n) ((uint32_t)((worker) << 24) | ((n) & 0xffffffu))

/* To the module. With headers, WASM_CONNECTION and WASM_END come the attributes in `more_fields`
 * (cmd/modules/extensions/proxy/wasm_attributes.h). */
enum wasm_event {
    WASM_START = 1,        /* body: configuration; text: that of the VM; fields: environment;
                              more_fields: attributes; number: log level */
    WASM_REQUEST_HEADERS,  /* fields; number: WASM_LAST, WASM_WITH_BODY, WASM_UNANSWERED */
    WASM_REQUEST_BODY,     /* body: what is kept of it, with the piece that has come; number: also
                              WASM_TRAILERS, which `fields` are */
    WASM_RESPONSE_HEADERS, /* as of the request */
    WASM_RESPONSE_BODY,
    WASM_CALL_ENDED, /* of the root; number: the call's; fields, body, more_fields: the answer;
                        without fields there is none */
    WASM_END,        /* the request is over; no WASM_ACTION follows */
    WASM_CONNECTION, /* a new one, in place of a request; WASM_PASS lets it go on */
    /* body: the next bytes of the client; number: WASM_LAST or 0. The process keeps those that do
       not pass */
    WASM_DOWNSTREAM_DATA,
    WASM_UPSTREAM_DATA, /* the same of those for the client; the first has more_fields */
    /* of the root; number: the stream's; fields: the response's head, once; body: its next bytes;
       more: WASM_LAST, with the trailers in more_fields; value: a gRPC status if the stream has
       failed, and text: why */
    WASM_STREAM_DATA,
    WASM_QUEUE_KNOWN, /* text: a queue of another module; it may come before WASM_START */
    WASM_QUEUE_ITEM,  /* text: a queue of this module; body: an item from another */
};

enum {
    WASM_LAST = 1,     /* nothing follows */
    WASM_TRAILERS = 2, /* but these */
    /* `body` is the whole body. If the module lets the headers pass, it gets that at once, and the
       WASM_ACTION answers the body's event */
    WASM_WITH_BODY = 4,
    WASM_UNANSWERED = 8 /* the module has no callback for them, but may read them later */
};

/* The callbacks that a module exports. */
enum {
    WASM_SEES_REQUEST = 1,
    WASM_SEES_REQUEST_BODY = 2,
    WASM_SEES_RESPONSE = 4,
    WASM_SEES_RESPONSE_BODY = 8,
    WASM_SEES_ATTRIBUTES = 16, /* it imports proxy_get_property */
    WASM_SEES_END = 32
};

/* From the module. */
enum wasm_command {
    WASM_STARTED = 1, /* the module is ready; number: WASM_SEES_* */
    WASM_FAILED,      /* text: why; number: WASM_NO_ENGINE or 0; the process ends */
    WASM_ACTION, /* number: 0 go on, 1 wait for WASM_CONTINUE or WASM_REPLY; more: the event that it
                    answers */
    WASM_CONTINUE, /* number: 0 request, 1 response */
    WASM_CLOSE,    /* likewise */
    WASM_REPLY,    /* number: status; text: details for the log; body; fields; more: gRPC status, or
                      WASM_NO_GRPC */
    WASM_HEADERS,  /* number: 0 the request's, 2 the response's, 1 and 3 their trailers; fields: all
                      of them, as they are now */
    WASM_BODY,     /* number: 0 of the request, 1 of the response; body */
    WASM_LOG,      /* number: level, 0 trace to 5 critical; text */
    WASM_CALL, /* number: the call's; text: cluster; fields, body, more_fields; more: timeout in ms
                */
    WASM_METRIC, /* text: name; number: enum wasm_metric; value */
    WASM_TICK,   /* number: ms between calls of proxy_on_tick, 0 for none; for the process itself */
    WASM_PASS, /* of a connection. number: 0 from the client, 1 to it; body: goes on in place of the
                  next `value` bytes; more: WASM_LAST or 0 */
    WASM_PROPERTY, /* text: a name; body: its value, for the request's filter state */
    /* an HTTP/2 call whose response comes as WASM_STREAM_DATA. As WASM_CALL, but more: 0 for no
       timeout; value: WASM_LAST, or 0 if WASM_STREAM_SEND follows */
    WASM_STREAM,
    WASM_STREAM_SEND,   /* number: the stream's; body; more: WASM_LAST or 0 */
    WASM_STREAM_CANCEL, /* number; it may have ended already */
    WASM_QUEUE,         /* text: a queue that the module has registered; for all workers */
    WASM_ENQUEUE,       /* text: a queue of another module; body: an item */
};

enum wasm_metric { WASM_METRIC_GAUGE = 1, WASM_METRIC_INCREASE };

#define WASM_NO_ENGINE 1u /* the host lacks the library, and the module is not at fault */
#define WASM_NO_GRPC   UINT32_MAX

struct wasm_field {
    struct str name, value;
};

/* A list of fields in its encoded form. */
struct wasm_fields {
    uint32_t count;
    struct str bytes;
};

struct wasm_frame {
    uint32_t kind, context, number, more;
    uint64_t value;
    struct str text, body;
    struct wasm_fields fields, more_fields;
};

/* Append a text with its length. */
void wasm_put_str(struct buf *out, struct str s);
/* Append a field to an encoded list. */
void wasm_put_field(struct buf *list, uint32_t *count, struct str name, struct str value);
size_t wasm_frame_size(const struct wasm_frame *f); /* when it is encoded */
void wasm_put_frame(struct buf *out, const struct wasm_frame *f);

/* Return the size of the frame at the start of `in`: 0 if the length is incomplete, and more than
 * WASM_FRAME_MAX if it is invalid. */
size_t wasm_frame_bytes(struct str in);
/* Decode a complete frame; the texts point into `in`. Returns false if it is malformed. */
bool wasm_read_frame(struct str in, struct wasm_frame *f) MUST_USE;
/* Take the next field from a decoded list. Returns false at the end. */
bool wasm_next_field(struct wasm_fields *list, struct wasm_field *out);
