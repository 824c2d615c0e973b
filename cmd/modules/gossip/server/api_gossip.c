/* Gossip in the server: keeps and rotates the keys of each zone, and gives agents their seeds. */
#include "cmd/modules/gossip/server/gossip_zones.h"
#include "cmd/server/api/call/api_call.h"
#include "cmd/server/state/module.h"
#include "store/records/ledger.h"

extern const struct server_module gossip_server;

static struct gossip_zones *gossip_zones_of(const struct server_state *s)
{
    return server_module_state(s, &gossip_server);
}

static void api_list_gossip(struct api_call *c)
{
    gossip_zones_json(gossip_zones_of(c->server), api_begin_list(c));
    api_end(c, 200);
}

static const struct request_member api_zone_body[] = {
    {"zone", REQUEST_TEXT, .is_required = true,
     .if_empty = "the request applies to the hosts without a locality"},
    {0},
};

typedef int change_fn(struct gossip_zones *z, struct str zone, struct ledger_audit *audit,
                      struct err *err);

static void change(struct api_call *c, const char *action, change_fn *fn)
{
    struct ledger_audit audit;
    struct str zone = STR("");
    struct err err;

    role_audit(c->server, c->r, action, &c->arena, &audit);
    api_read_body(c, &zone);
    if (fn(gossip_zones_of(c->server), zone, &audit, &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_str(api_begin(c), "zone", zone);
    api_end(c, 200);
}

static void api_enable_gossip(struct api_call *c)
{
    change(c, "gossip.enable", gossip_zones_enable);
}

static void api_disable_gossip(struct api_call *c)
{
    change(c, "gossip.disable", gossip_zones_disable);
}

static void api_rotate_gossip(struct api_call *c)
{
    change(c, "gossip.rotate", gossip_zones_rotate);
}

static void on_event(struct server_state *s, const struct server_event *e)
{
    if (e->type == SERVER_HOST_EJECTED) /* it knows the key */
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
    .open = gossip_zones_new,
    .close = gossip_zones_free,
    .on_event = on_event,
    .routes = routes,
};
