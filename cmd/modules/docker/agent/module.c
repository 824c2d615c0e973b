/* Docker and Podman in the agent: makes services of the containers that have the label
 * weft.service, and tells the guard which containers run. */
#include "cmd/agent/local/parts.h"
#include "cmd/modules/docker/agent/container_services.h"

static void *open_module(struct agent_parts *a, struct err *err)
{
    (void)err; /* it cannot fail */
    return container_services_new(a->state);
}

static void close_module(void *self)
{
    container_services_free(self);
}

static void on_event(void *self, enum module_event event)
{
    if (event == MODULE_ADDRESS)
        container_services_renew(self);
}

static bool add_services(void *self, bool is_new)
{
    if (is_new)
        container_services_add(self);
    return is_new || container_services_update(self);
}

static void add_problems(const void *self, struct problems *p)
{
    container_services_problems(self, p);
}

const struct agent_module docker_agent = {
    .stage = MODULE_WITH_AGENT,
    .needs_server = true,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .add_services = add_services,
    .problems = add_problems,
};
