/* Gossip in the agent: detects failed hosts of its zone by the SWIM protocol, also without a
 * server. */
#include "cmd/agent/local/parts.h"
#include "cmd/modules/gossip/agent/neighbours.h"
#include "cmd/modules/gossip/swim/gossip.h"
#include "mesh/catalog/message.h"

extern const struct agent_module gossip_agent;

struct gossip_keys {
    uint32_t port;
};

/* clang-format off */
static const struct field rows[] = {
    {"gossip_port", FIELD_UINT32, SCHEMA_AT(gossip_keys, port), .flags = FIELD_BOUNDED,
     .def = GOSSIP_PORT, SCHEMA_BOUNDS(0, UINT16_MAX),
     .meaning = "UDP and TCP port for gossip, if it is enabled in the zone of this host. 0 "
                "excludes the host."},
};
/* clang-format on */

static SCHEMA(schema, "[agent]", gossip_keys, rows);

static void *open_module(struct agent_parts *a, struct err *err)
{
    const struct gossip_keys *keys = agent_module_settings(&a->state->settings, &gossip_agent);

    (void)err; /* it cannot fail */
    return neighbours_new(a->state, (uint16_t)keys->port);
}

static void close_module(void *self)
{
    neighbours_free(self);
}

static void on_event(void *self, enum module_event event)
{
    if (event == MODULE_SESSION)
        neighbours_report(self, true);
    else if (event == MODULE_STOP)
        neighbours_leave(self);
}

static void receive(void *self, const struct message *msg)
{
    if (msg->type == MESSAGE_GOSSIP)
        neighbours_handle(self, msg->root);
}

static void write_status(const void *self, struct json_writer *w)
{
    neighbours_json(self, w, "gossip");
}

static void add_problems(const void *self, struct problems *p)
{
    neighbours_problems(self, p);
}

static void write_metrics(const void *self, struct buf *out)
{
    neighbours_metrics(self, out);
}

const struct agent_module gossip_agent = {
    .stage = MODULE_WITH_LINK,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .settings = &schema,
    .receive = receive,
    .status = write_status,
    .problems = add_problems,
    .metrics = write_metrics,
};
