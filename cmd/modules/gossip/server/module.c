/* Gossip in the server: keeps and rotates the keys of each zone, and gives agents their seeds. */
#include "cmd/server/state/module.h"
#include "cmd/modules/gossip/server/api_gossip.h"
#include "cmd/modules/gossip/server/gossip_zones.h"

extern const struct server_module gossip_server;

struct gossip_zones *gossip_zones_of(const struct server_state *s)
{
    return server_module_state(s, &gossip_server);
}

static void *open_module(struct api *api, struct err *err)
{
    return gossip_zones_new(api->server, err);
}

static void close_module(void *state)
{
    gossip_zones_free(state);
}

static void on_event(struct server_state *s, const struct server_event *e)
{
    if (e->type == SERVER_HOST_EJECTED && gossip_zones_of(s)) /* it knows the key */
        gossip_zones_ejected(gossip_zones_of(s), e->host_id);
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/gossip", ACCESS_VIEW, api_list_gossip,
     .summary = "List the zones that use gossip"},
    {"POST", "/v1/gossip/enable", ACCESS_ADMIN, api_enable_gossip,
     .summary = "Enable gossip in a zone", .body = api_zone_body,
     .details = "An empty `zone` selects the hosts without a locality."},
    {"POST", "/v1/gossip/disable", ACCESS_ADMIN, api_disable_gossip,
     .summary = "Disable gossip in a zone", .body = api_zone_body},
    {"POST", "/v1/gossip/rotate", ACCESS_ADMIN, api_rotate_gossip,
     .summary = "Rotate the gossip key of a zone", .body = api_zone_body},
    {0},
};
/* clang-format on */

const struct server_module gossip_server = {
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .routes = routes,
};
