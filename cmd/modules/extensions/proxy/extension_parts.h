/* Private to extension.c and extension_stage.c; the public interface is extension.h.
 *
 * Flow: extension.c wraps the client's stream and moves bytes in and out. extension_stage.c calls
 *       the engines and applies their verdicts.
 */
#pragma once

#include "cmd/modules/extensions/proxy/extension.h"
#include "proxy/telemetry/facts.h"

struct extension_flow {
    struct stream s; /* first: a stream is cast back */
    struct codec codec;
    struct task task;
    struct stream *real;
    struct filter_chain *chain;
    struct extension_run *first, *last;
    struct facts facts;
    /* the request */
    struct bytes raw;   /* input for the next run; empty once the flow is open */
    struct bytes given; /* a reference to all input before the flow is open */
    size_t hold_max;    /* of the body, for filters */
    bool raw_is_last, is_complete, is_open, sees_request;
    struct http_head request_trailers;
    /* the response, behind all stages */
    struct http_head head, response_trailers;
    struct bytes ready;
    bool ready_is_last, head_is_ready, head_is_sent, is_answered, is_replaced, is_left,
        sees_response;
};

/* Returns NULL if `r` is NULL. */
struct extension_stage *extension_stage_of(struct extension_run *r, bool is_response);
struct extension_stage *extension_first_stage(const struct extension_flow *f, bool is_response);
/* Move all of `piece` to `next`, or to the output if that is NULL. */
void extension_pass(struct extension_flow *f, struct extension_stage *next, bool is_response,
                    struct bytes *piece, bool is_last);
void extension_process_head(struct extension_stage *s);
/* The number of bytes to read for the stages that buffer the message; 0 if none does. */
size_t extension_buffer_room(const struct extension_flow *f, bool is_response);
bool extension_step(struct extension_stage *s); /* false: there is nothing to do */
