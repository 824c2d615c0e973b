/* One call to the server's API, for a command or an operation.
 *
 * Ownership: call_init_for ... call_done; the response is valid between them.
 * Errors:    told (tell.h) and turned into an exit code.
 */
#pragma once

#include "cmd/common/tell.h"
#include "mesh/base/arena.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"

#define GET_PATH_BYTES (16u << 10)

struct args;
struct context;

struct call {
    const struct api_user *user;
    struct str if_match; /* the value of that header; empty: it is not sent */
    int64_t timeout_ms;
    unsigned status;
    struct buf body;
    struct arena arena;
    struct node *root;  /* NULL if the response is not JSON */
    struct buf request; /* the body that `writer` has begun */
    struct json_writer writer;

    /* Only the call of a command has these (cmd/cli/call.h). */
    const struct args *args;
    const char *socket;
    struct context *context; /* NULL: the one that the flags and the environment choose */
};

void call_init_for(struct call *c, const struct api_user *user);
int call_done(struct call *c, int code); /* returns `code` */

/* Sleep between two calls. Returns false if nobody waits for the result any longer. */
bool call_pause(const struct api_user *user, int64_t ms) MUST_USE;

/* Send the request. Any response counts as success. */
int call_send(struct call *c, const char *method, struct str path, const char *accept,
              const char *type, struct str body, struct err *err);
/* Send the request. Returns -1 for a 2xx response; otherwise tells the error and returns an exit
 * code. */
int call_ask(struct call *c, const char *method, struct str path, const char *accept,
             const char *type, struct str body);
int call_refused(const struct call *c);          /* tell the error response; returns an exit code */
enum err_cause call_cause(const struct call *c); /* of a refusal */

/* Begin a JSON object. The next of the three functions below ends it, and sends it as the body. */
struct json_writer *call_object(struct call *c);
int call_send_json(struct call *c, const char *method, struct str path, struct err *err);
int call_ask_json(struct call *c, const char *method, struct str path);
/* Returns the response if its status is 200. Otherwise returns NULL, and tells nothing. */
const struct node *call_try_json(struct call *c, const char *method, struct str path);

void call_escape(struct buf *out, struct str s); /* percent-encode a segment or a query value */
const char *call_escaped(struct arena *a, struct str s);
void get_add_query(struct buf *path, const char *name, struct str value);
