/* struct proxy, which proxy.c shares with proxy_report.c. */
#pragma once

#include "proxy/module.h"
#include "proxy/proxy.h"
#include "proxy/upstream/cluster.h"
#include "proxy/worker/worker.h"

struct proxy {
    struct proxy_shared shared; /* with the workers */
    struct proxy_options options;
    void *module_states[PROXY_MODULES_MAX]; /* in the order of proxy_modules */
    size_t module_count;
    struct worker_module *worker_modules;       /* of the core and of those */
    const struct filter *filters[FILTER_KINDS]; /* likewise */
    struct cluster_table clusters;
    struct snapshot *snapshot;
    struct map identities; /* URI -> struct shown * */
    struct list_node
        bound; /* struct bound_socket: addresses of bound listeners whose sockets are open */
    struct blocked blocked; /* of those that have none */
    struct need_box *needs; /* NULL: nobody is asked */
    struct retired_series *retired;
    struct call_journal *journal;
    int64_t started_wall_s;
    uint64_t endpoint_updates;
    bool is_retired;
};
