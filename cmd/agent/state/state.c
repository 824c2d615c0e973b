#include "cmd/agent/state/state.h"

#include "cmd/agent/state/transition.h"
#include "mesh/catalog/service_table.h"
#include "mesh/os/owner.h"
#include "mesh/schema/identity.h"
#include "proxy/proxy.h"

void agent_notify(struct agent_state *a, enum agent_event event)
{
    a->hooks->notify(a->owner, event);
}

void *agent_module_state(const struct agent_state *a, const struct agent_module *module)
{
    const struct module_slot *m = a->modules;

    while (m->hooks && m->hooks != module)
        m++;
    return m->self;
}

void agent_tell_modules(const struct agent_state *a, enum module_event event)
{
    EACH_MODULE (m, a, on_event)
        m->hooks->on_event(m->self, event);
}

enum instance_effect agent_effect_on(const struct agent_state *a, const struct local_service *s)
{
    enum instance_effect greatest = EFFECT_NONE;

    EACH_MODULE (m, a, effect) {
        const enum instance_effect effect = m->hooks->effect(m->self, s);

        greatest = MAX(greatest, effect);
    }
    return greatest;
}

void agent_subscribe(struct agent_state *a, struct str service_key)
{
    a->hooks->subscribe(a->owner, service_key);
}

void agent_refresh_catalog(struct agent_state *a)
{
    a->hooks->refresh_catalog(a->owner);
}

uint32_t agent_own_user(const struct agent_state *a)
{
    return owner_of_folder(a->settings.state_dir).uid;
}

unsigned agent_step_own_port(const struct agent_state *a, enum port_step step, uint16_t port)
{
    int64_t since_ms;

    if (step == PORT_DRAIN)
        proxy_drain_port(a->proxy, port);
    else if (step == PORT_END)
        proxy_end_port(a->proxy, port);
    else if (step == PORT_UNDRAIN)
        proxy_undrain_port(a->proxy, port);
    else if (step == PORT_RELEASE && (since_ms = proxy_release_port(a->proxy, port)) > 0)
        return (unsigned)MAX(loop_now_ms(a->loop) - since_ms, 1);
    else if (step == PORT_FINISH || step == PORT_HOLD)
        return proxy_hold_port(a->proxy, port, step == PORT_HOLD);
    return step == PORT_COUNT ? proxy_port_connections(a->proxy, port) : 0;
}

unsigned agent_step_port(const struct agent_state *a, enum port_step step, uint16_t port)
{
    return agent_step_own_port(a, step, port) + a->hooks->step_predecessors(a->owner, step, port);
}

void agent_end_named(const struct agent_state *a, uint64_t key, bool ends_http)
{
    proxy_end_named(a->proxy, key, ends_http);
    a->hooks->end_named_in_predecessors(a->owner, key, ends_http);
}

unsigned agent_activity(const struct agent_state *a)
{
    return a->hooks->activity(a->owner);
}

bool agent_is_alive(const struct agent_state *a)
{
    return a->hooks->is_alive(a->owner);
}

const struct service *agent_find_service(const struct agent_state *a, struct str key,
                                         struct arena *arena)
{
    const struct service *s = map_get(&a->catalog.by_service, key);
    struct str fqdn = key, ns;

    if (s || !str_cut(&fqdn, '/', &ns))
        return s;
    return service_table_find(a->catalog.known, ns, fqdn, arena);
}

int agent_reload(struct agent_state *a, struct err *err)
{
    return a->hooks->reload(a->owner, err);
}

const char *agent_reload_problem(const struct agent_state *a)
{
    return *a->reload_problem ? a->reload_problem : a->standalone_problem;
}

void agent_service_name(struct str ns, struct str name, struct buf *out)
{
    buf_init(out, 2048);
    buf_add(out, ns);
    buf_addc(out, '/');
    buf_add(out, name);
}

bool agent_is_refused(const struct agent_state *a, const struct local_service *s)
{
    struct buf name;
    bool refused;

    agent_service_name(s->ns, s->name, &name);
    refused = map_get(&a->refused, buf_str(&name));
    buf_done(&name);
    return refused || a->is_shut_out;
}

void agent_name_service(const struct agent_state *a, struct local_service *s, struct arena *arena)
{
    struct buf identity;

    s->fqdn = model_fqdn(arena, s->name, s->ns, str_from(a->member.domain));
    s->key = model_service_key(arena, s->ns, s->fqdn);
    buf_init(&identity, 4096);
    identity_service(&identity, str_from(a->member.trust_domain), s->ns, s->account);
    s->identity = arena_str(arena, buf_str(&identity));
    buf_done(&identity);
}

const struct local_service *agent_service_at(const struct agent_state *a, size_t index)
{
    if (index < a->local.service_count)
        return &a->local.services[index];
    return transition_former_port(a->transition, index - a->local.service_count);
}

bool agent_captures_port(const struct local_service *s)
{
    return !s->is_gateway && s->listen.family == 0;
}
