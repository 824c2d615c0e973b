/* /v1/gossip: zones whose hosts watch each other. */
#include "cmd/modules/gossip/server/api_gossip.h"

#include "cmd/modules/gossip/server/gossip_zones.h"
#include "store/records/ledger.h"

void api_list_gossip(struct api_call *c)
{
    gossip_zones_json(gossip_zones_of(c->server), api_begin_list(c));
    api_end(c, 200);
}

const struct request_member api_zone_body[] = {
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

void api_enable_gossip(struct api_call *c)
{
    change(c, "gossip.enable", gossip_zones_enable);
}

void api_disable_gossip(struct api_call *c)
{
    change(c, "gossip.disable", gossip_zones_disable);
}

void api_rotate_gossip(struct api_call *c)
{
    change(c, "gossip.rotate", gossip_zones_rotate);
}
