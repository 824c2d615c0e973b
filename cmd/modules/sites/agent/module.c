/* Published sites in the agent: checks their backends, and gives health checks the host name that
 * visitors send. */
#include "cmd/modules/sites/agent/site_backends.h"
#include "cmd/modules/sites/agent/site_check.h"

static void *open_module(struct agent_parts *a, struct err *err)
{
    (void)err; /* it cannot fail */
    return site_backends_new(a);
}

static void close_module(void *self)
{
    site_backends_free(self);
}

static void on_event(void *self, enum module_event event)
{
    if (event == MODULE_SNAPSHOT)
        site_backends_follow(self);
}

static void describe_host(const void *self, struct json_writer *w)
{
    site_backends_write(self, w);
}

const struct agent_module sites_agent = {
    .stage = MODULE_WITH_AGENT,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .checks = &site_check_adapter,
    .describe_host = describe_host,
};
