/* A worker's connection to the process of a WebAssembly extension.
 *
 * Flow:      made with the first snapshot that has the extension, so that it is ready when
 *            requests come; they wait for it up to WASM_READY_MS. Events are sent at the end of
 *            the turn; a request's `on_command` is called for each of its commands. Calls,
 *            queues, log lines and metrics of the module are handled here. An event that is not
 *            answered waits up to WASM_DEFER_MS for one that is, which saves waking the process.
 * Failures:  a module that has failed is restarted after WASM_RELOAD_MS with failStrategy
 *            FAIL_RELOAD, else after WASM_RESTART_MS. Until then failStrategy applies, as it does
 *            when the process is silent for WASM_SILENT_MS.
 * Ownership: the worker's. It lasts as long as a snapshot has the extension, and then until its
 *            last request is over.
 * Threads:   the worker's.
 */
#pragma once

#include "cmd/modules/extensions/wasm/wasm_message.h"
#include "mesh/base/list.h"
#include "mesh/base/map.h"
#include "mesh/os/log.h"
#include "mesh/snapshot/extension.h"
#include "proxy/wire/io.h"

#define WASM_READY_MS   10000
#define WASM_DEFER_MS   2
#define WASM_RELOAD_MS  1000
#define WASM_RESTART_MS 60000
#define WASM_SILENT_MS  30000
#define WASM_LOG_LINES  100u /* a second, for each module and worker; further ones are dropped */

struct worker;
struct wasm_link;

enum wasm_link_state { WASM_LINK_FETCHING, WASM_LINK_STARTING, WASM_LINK_READY, WASM_LINK_FAILED };

/* Embedded in the state of a request or connection. */
struct wasm_request {
    struct wasm_link *link; /* NULL: none */
    struct list_node node;
    uint32_t context;
    /* Called with a command, or with NULL when the link has become ready or has failed. It must not
     * leave the link. */
    void (*on_command)(struct wasm_request *r, const struct wasm_frame *f);
};

struct wasm_link {
    struct task task;
    struct timer timer, defer_timer;
    struct reap reap;
    struct io io;
    struct worker *worker;
    struct extension *extension; /* a reference */
    struct problem *problem;
    enum wasm_link_state state;
    unsigned sees;    /* WASM_SEES_* */
    bool is_open;     /* `io` is connected */
    bool is_used;     /* the snapshot has the extension */
    int64_t since_ms; /* of its state, or of the last frame while one is awaited */
    int64_t retry_ms;
    unsigned awaited;   /* events without their WASM_ACTION */
    int64_t log_second; /* when the lines were logged that are counted here */
    unsigned log_count;
    struct bytes in;
    struct buf frame;              /* the command that is being handled */
    struct buf events;             /* not yet written to `io` */
    struct buf fields, attributes; /* for the sender of an event to use */
    struct map queues;             /* the names of those that the module has registered */
    struct map contexts;           /* four bytes -> struct wasm_request * */
    struct list_node requests, calls;
    uint32_t last_context;
};

/* NULL: this proxy runs no WebAssembly. */
struct wasm_link *wasm_link_get(struct worker *w, const struct extension *e);
void wasm_link_join(struct wasm_link *l, struct wasm_request *r);
/* `last` is a WASM_END event, which is sent if the link is ready. */
void wasm_link_leave(struct wasm_request *r, const struct wasm_frame *last);
/* Returns false if the frame is too long or the link is not connected. */
bool wasm_link_send(struct wasm_link *l, const struct wasm_frame *f);
/* True if the process has left so much unread that optional events should be refused. */
bool wasm_link_is_behind(const struct wasm_link *l);
/* Log a line about the module, within WASM_LOG_LINES. */
void wasm_link_log(struct wasm_link *l, enum log_level at, struct str text);

void wasm_links_apply(struct worker *w); /* there is a new snapshot */
void wasm_links_close(struct worker *w);
