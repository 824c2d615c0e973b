/* Workload identity in the agent: keeps the JWTs of services in files, and serves the SPIFFE
 * Workload API. */
#include "cmd/agent/local/parts.h"
#include "cmd/modules/workload/agent/identity_keys.h"
#include "cmd/modules/workload/agent/jwts.h"
#include "cmd/modules/workload/agent/workload_api.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/message.h"

struct workload_module {
    struct jwts *jwts;
    struct workload_api *api;
};

static void *open_module(struct agent_parts *a, struct err *err)
{
    struct workload_module *m = MEM_NEW(struct workload_module);

    (void)err; /* it cannot fail */
    m->jwts = jwts_new(a->state);
    m->api = workload_api_new(a->state, a->certs, m->jwts);
    return m;
}

static void close_module(void *self)
{
    struct workload_module *m = self;

    workload_api_free(m->api);
    jwts_free(m->jwts);
    mem_free(m);
}

static void on_event(void *self, enum module_event event)
{
    const struct workload_module *m = self;
    const bool has_new_services = event == MODULE_SNAPSHOT || event == MODULE_SERVICES;

    if (has_new_services)
        jwts_follow(m->jwts);
    if (has_new_services || event == MODULE_CERTS)
        workload_api_follow(m->api);
}

static void receive(void *self, const struct message *msg)
{
    const struct workload_module *m = self;

    if (msg->type == MESSAGE_JWT_KEYS)
        jwts_take_keys(m->jwts, msg->root);
}

const struct agent_module workload_agent = {
    .stage = MODULE_WITH_LINK,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .check_service = identity_keys_check,
    .receive = receive,
};
