/* The hooks by which a module takes part in the proxy. Each may be NULL.
 *
 * proxy_new reads the table once, and copies what requests and connections call.
 */
#pragma once

#include "proxy/http/filter.h"
#include "proxy/worker/worker.h"

struct proxy_options;

#define PROXY_MODULES_MAX 4

struct proxy_module {
    /* proxy_new calls it before the workers exist. It returns the state that they share. */
    void *(*open)(const struct proxy_options *o);
    /* proxy_new calls it for each worker, before that worker's thread starts. */
    void (*add_worker)(void *state, struct worker *w);
    /* Each worker calls these on its own thread. WORKER_INIT comes before add_worker. */
    struct worker_module worker;
    /* The control thread calls it for the page of metrics. */
    void (*metrics)(void *state, struct buf *out);
    /* proxy_free calls it once the workers are gone. */
    void (*close)(void *state);

    /* What runs the extensions of a snapshot; at most one module has these. Only that module
     * compiles extensions, so without it no snapshot has one. */
    const struct filter *filters[FILTER_KINDS];
    const struct extension_hooks *extensions;
    const struct relay_hooks *relay;
};

/* The rows of cmd/modules/table.h that have this part, and then NULL. */
extern const struct proxy_module *const proxy_modules[];
