/* Serves xDS to hosts that run Envoy in place of the agent, by ADS, by REST or as files. */
#include "cmd/server/state/module.h"
#include "cmd/modules/envoy/server/api_xds.h"
#include "cmd/modules/envoy/server/envoy_warning.h"
#include "cmd/modules/envoy/server/envoys.h"

extern const struct server_module envoy_server;

struct envoys *envoys_of(const struct server_state *s)
{
    return server_module_state(s, &envoy_server);
}

static void on_http2(const struct serve_request *who, struct io *io)
{
    envoys_accept(envoys_of(((const struct api *)who->owner)->server), who, io);
}

static void *open_module(struct api *api, struct err *err)
{
    api->port.on_http2 = on_http2;
    return envoys_new(api->server, err);
}

static void close_module(void *state)
{
    envoys_free(state);
}

static int on_apply(const struct server_apply *q, void **own)
{
    (void)own;
    if (q->step == SERVER_APPLY_QUEUED)
        envoy_warning_prepare(q->call, q->change, q->impact);
    else if (q->step == SERVER_APPLY_EXAMINED)
        envoy_warning_add(q->call, q->change, q->impact);
    return 0;
}

/* clang-format off */
static const struct api_route routes[] = {
    {"POST", "/v1/agent/xds", ACCESS_AGENT, api_export_xds,
     .summary = "Read an Envoy's resources as files", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:listeners", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER,
     .details = "This and the following routes are REST-JSON xDS; 304 if `version_info` is "
                "current. A client that offers only `h2` in ALPN gets ADS on the same port."},
    {"POST", "/v3/discovery:routes", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:clusters", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:endpoints", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:secrets", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {"POST", "/v3/discovery:extension_configs", ACCESS_AGENT, api_discovery,
     .summary = "Read xDS resources", .only_reads = true, .place = API_ANY_SERVER},
    {0},
};
/* clang-format on */

const struct server_module envoy_server = {
    .open = open_module,
    .close = close_module,
    .on_apply = on_apply,
    .routes = routes,
};
