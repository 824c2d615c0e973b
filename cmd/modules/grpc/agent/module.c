/* Proxyless gRPC in the agent: serves xDS to the gRPC programs of this host, and gives them their
 * certificates. */
#include "cmd/agent/local/page.h"
#include "cmd/agent/local/parts.h"
#include "cmd/modules/grpc/agent/xds.h"
#include "mesh/base/limits.h"
#include "proxy/rpc/serve.h"

extern const struct agent_module grpc_agent;

struct grpc_keys {
    struct addr xds; /* family 0: off */
};

/* clang-format off */
static const struct field rows[] = {
    {"xds", FIELD_ADDRESS, SCHEMA_AT(grpc_keys, xds), .flags = FIELD_MAY_BE_OFF,
     .meaning = "Loopback address for gRPC programs that cannot use the socket /run/weft/xds.sock, "
                "such as 127.0.0.1:15010. By default off."},
};
/* clang-format on */

static SCHEMA(schema, "[agent]", grpc_keys, rows);

static int check_settings(struct agent_settings *s, struct err *err)
{
    const struct grpc_keys *keys = agent_module_settings(s, &grpc_agent);

    if (keys->xds.family && !addr_is_loopback(&keys->xds))
        return err_set(err, ERR_INVALID,
                       "xds: programs of this host alone may use it, so it is a loopback address, "
                       "such as 127.0.0.1:15010");
    agent_settings_add_listener(s, &keys->xds);
    return 0;
}

static void *open_module(struct agent_parts *a, struct err *err)
{
    const struct grpc_keys *keys = agent_module_settings(&a->state->settings, &grpc_agent);

    return xds_new(a->state, a->certs, &keys->xds, err);
}

static void close_module(void *self)
{
    xds_free(self);
}

static void on_event(void *self, enum module_event event)
{
    if (event == MODULE_SNAPSHOT)
        xds_follow(self);
    else if (event == MODULE_ENDPOINTS)
        xds_notify(self);
    else if (event == MODULE_CERTS || event == MODULE_PERIOD)
        xds_refresh_files(self);
}

static void set_endpoints(void *self, struct endpoint_set *set)
{
    xds_set_endpoints(self, set);
}

static bool has_clients(const void *self)
{
    return xds_has_clients(self);
}

static void page_xds(struct agent_parts *a, struct serve_request *r)
{
    struct buf b;

    buf_init(&b, LIMIT_APPLY_BYTES);
    xds_json(agent_module_state(a->state, &grpc_agent), &b);
    buf_addc(&b, '\n');
    serve_answer(r, 200, "application/json", buf_str(&b));
    buf_done(&b);
}

static const struct page pages[] = {
    {"/xds", ON(SOCKET) | ON(ADMIN), page_xds,
     .what = "The services that gRPC programs resolve by xDS, and whether they connect directly."},
    {0},
};

const struct agent_module grpc_agent = {
    .stage = MODULE_WITH_LINK,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .settings = &schema,
    .check_settings = check_settings,
    .set_endpoints = set_endpoints,
    .needs_subscriptions = has_clients,
    .pages = pages,
};
