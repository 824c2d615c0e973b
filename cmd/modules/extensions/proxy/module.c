/* Runs Lua scripts and WebAssembly modules on requests, responses and connections. */
#include "proxy/module.h"

#include "cmd/modules/extensions/proxy/custom_metrics.h"
#include "cmd/modules/extensions/proxy/extension.h"
#include "cmd/modules/extensions/proxy/lua/lua.h"
#include "cmd/modules/extensions/proxy/wasm_link.h"
#include "cmd/modules/extensions/proxy/wasm_relay.h"
#include "cmd/modules/extensions/wasm/wasm_store.h"
#include "mesh/base/mem.h"
#include "proxy/proxy.h"

struct extensions {
    struct wasm_store *store;
    struct custom_metrics *metrics;
};

static void *open_extensions(const struct proxy_options *o)
{
    const struct wasm_store_options store = {
        .loop = o->control, .mark = o->mark, .dir = o->module_dir, .web_tls = o->web_tls};
    struct extensions *shared = MEM_NEW(struct extensions);

    shared->metrics = custom_metrics_new();
    shared->store = o->module_dir ? wasm_store_new(&store) : NULL;
    return shared;
}

static void close_extensions(void *state)
{
    struct extensions *shared = state;

    wasm_store_free(shared->store);
    custom_metrics_free(shared->metrics);
    mem_free(shared);
}

static void print_metrics(void *state, struct buf *out)
{
    const struct extensions *shared = state;

    custom_metrics_print(shared->metrics, out);
}

static void init_worker(struct worker *w)
{
    struct worker_extensions *own = w->slots[SLOT_EXTENSIONS] = MEM_NEW(struct worker_extensions);

    map_init(&own->scripts);
    map_init(&own->links);
}

static void add_worker(void *state, struct worker *w)
{
    const struct extensions *shared = state;

    worker_extensions(w)->store = shared->store;
    worker_extensions(w)->metrics = shared->metrics;
}

static void apply(struct worker *w)
{
    lua_trim(w);
    wasm_links_apply(w);
}

static void end_worker(struct worker *w)
{
    struct worker_extensions *own = worker_extensions(w);

    lua_done(w);
    map_done(&own->scripts);
    map_done(&own->links);
    mem_free(own);
}

static const struct extension_hooks flow = {
    .wrap = extension_flow_new, .hold = extension_flow_hold, .open = extension_flow_open};

const struct proxy_module extensions_proxy = {
    .open = open_extensions,
    .add_worker = add_worker,
    .worker = {{
        [WORKER_INIT] = init_worker,
        [WORKER_APPLY] = apply,
        [WORKER_CLOSE] = wasm_links_close,
        [WORKER_DONE] = end_worker,
    }},
    .metrics = print_metrics,
    .close = close_extensions,
    .filters =
        {
            [FILTER_EXTENSION_FIRST] = &extension_filter,
            [FILTER_EXTENSION_AUTHN] = &extension_filter,
            [FILTER_EXTENSION_AUTHZ] = &extension_filter,
            [FILTER_EXTENSION] = &extension_filter,
        },
    .extensions = &flow,
    .relay = &wasm_relay_hooks,
};
