/* Consul in the agent: serves its HTTP API and its DNS names, and makes services of what clients
 * such as Nomad register. */
#include "cmd/agent/health/drains.h"
#include "cmd/agent/health/health.h"
#include "cmd/agent/local/page.h"
#include "cmd/agent/local/parts.h"
#include "cmd/modules/consul/agent/consul.h"
#include "cmd/modules/consul/agent/reader.h"
#include "cmd/modules/consul/agent/settings.h"
#include "cmd/modules/consul/agent/zone.h"
#include "cmd/modules/docker/agent/container_services.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/listing.h"
#include "mesh/os/problems.h"

struct consul_module {
    const struct agent_parts *parts;
    struct consul *api; /* NULL while consul_api is off */
};

static void *open_module(struct agent_parts *a, struct err *err)
{
    struct consul_module *m = MEM_NEW(struct consul_module);

    (void)err; /* it cannot fail */
    *m = (struct consul_module){a, consul_new(a->state)};
    return m;
}

static void close_module(void *self)
{
    struct consul_module *m = self;

    consul_free(m->api);
    mem_free(m);
}

static void on_event(void *self, enum module_event event)
{
    const struct consul_module *m = self;
    const struct agent_parts *a = m->parts;

    if (event == MODULE_STARTED)
        consul_start(m->api, health_tools(a->health), a->containers, drains_audit(a->drains));
    else if (event == MODULE_LISTINGS)
        consul_reader_follow(consul_reader(m->api));
    else if (event == MODULE_OFFER)
        consul_follow_drains(m->api, a->drains);
    else if (event == MODULE_CALLERS_KNOW)
        consul_note_accepted(m->api);
    else if (event == MODULE_FLUSH)
        consul_flush(m->api);
    else if (event == MODULE_TAKE_OVER)
        consul_reload(m->api);
    else if (event == MODULE_RETIRE)
        consul_retire(m->api);
}

static bool add_services(void *self, bool is_new)
{
    const struct consul_module *m = self;
    const struct agent_parts *a = m->parts;
    const struct consul_containers containers = {agent_module_state(a->state, &docker_agent),
                                                 a->state->runtimes, a->containers,
                                                 a->container_guard};

    return consul_add_services(m->api, &containers, is_new);
}

static struct dns_zone *open_zone(void *self, struct loop *loop)
{
    const struct consul_module *m = self;

    return consul_zone_open(&m->parts->state->settings, loop);
}

static void write_survey(struct agent_parts *a, struct buf *out)
{
    const struct consul_module *m = agent_module_state(a->state, &consul_agent);

    consul_write_page(m ? m->api : NULL, false, out);
}

static void write_catalog(struct agent_parts *a, struct buf *out)
{
    const struct consul_module *m = agent_module_state(a->state, &consul_agent);

    consul_write_page(m ? m->api : NULL, true, out);
}

static void describe_service(const void *self, const struct local_service *s, bool with_output,
                             struct json_writer *w)
{
    const struct consul_module *m = self;

    consul_service_json(m->api, s, with_output, w);
}

static void add_problems(const void *self, struct problems *p)
{
    const struct consul_module *m = self;
    const struct listings *all = m->parts->state->listings;

    consul_problems(m->api, m->parts->drains, p);
    /* Consul has one catalog, so its clients expect all instances of a name. */
    if (all && all->shared_name.n)
        problems_note(p,
                      "%.*s has instances in several namespaces, and Consul's clients get those of "
                      "one at most: if it is one service, register it everywhere with the same "
                      "meta key weft_namespace",
                      STR_ARG(all->shared_name));
}

static const struct report_page reports[] = {
    {"consul", write_survey}, {"consul_catalog", write_catalog}, {0}};

const struct agent_module consul_agent = {
    .stage = MODULE_WITH_AGENT,
    .needs_server = true,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .settings = &consul_settings_schema,
    .check_settings = consul_settings_check,
    .add_services = add_services,
    .open_zone = open_zone,
    .reports = reports,
    .describe_service = describe_service,
    .problems = add_problems,
};
