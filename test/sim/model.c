#include "test/sim/model.h"

const char *const host_names[HOSTS + 1] = {"web1", "web2", "client", "edge", "control", "outside"};
const char *const service_names[SERVICES + 1] = {"shop", "wiki", "db", "store"};

static const struct promise unused = {.outcome = OUTCOME_UNUSED}, any = {.outcome = OUTCOME_ANY};

static struct promise served(const char *by_call)
{
    return (struct promise){.outcome = OUTCOME_SERVED, .by_call = by_call};
}

static struct promise refused(const char *by_call, const char *by_stream)
{
    return (struct promise){OUTCOME_REFUSED, by_call, by_stream};
}

enum service_id model_application(enum service_id service)
{
    return service == STORE ? SHOP : service;
}

uint16_t model_port(enum service_id service, unsigned index)
{
    return (uint16_t)(8000 + 100 * model_application(service) + index);
}

bool model_is_guarded(const struct model *m, enum service_id service)
{
    return m->is_strict || m->services[service].is_strict ||
           m->services[service].policy != ALLOW_ALL;
}

static const struct instance *find_instance(const struct model *m, enum host_id h,
                                            enum service_id service)
{
    const struct instance *x = &m->instances[h][model_application(service)];

    return x->is_registered && x->service == service && !m->is_ejected[h] ? x : NULL;
}

static enum build build_of(const struct instance *x)
{
    return x->programs[x->port].build;
}

static bool takes_calls(const struct instance *x)
{
    return build_of(x) == BUILD_GOOD && !x->is_drained && !x->is_standby && !x->has_failed_deploy;
}

/* What a service's instances do with a call that is allowed. */
static enum outcome outcome_of(const struct model *m, enum service_id service)
{
    enum outcome outcome = OUTCOME_UNUSED;

    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const struct instance *x = find_instance(m, h, service);

        if (!x)
            continue;
        if (m->faults[h] || (build_of(x) == BUILD_BAD && !x->is_drained && !x->has_failed_deploy))
            return OUTCOME_ANY;
        if (outcome != OUTCOME_SERVED)
            outcome = takes_calls(x) ? OUTCOME_SERVED : OUTCOME_ANY;
    }
    return outcome;
}

/* Calls need no server, so a fault of that one excuses nothing. */
static struct promise promise_member(const struct model *m, const struct route *r)
{
    const enum host_id from = r->caller == CALLER_VISITOR ? EDGE : CLIENT;
    const enum policy policy = m->services[r->service].policy;
    const enum outcome outcome = outcome_of(m, r->service);
    const bool works = outcome == OUTCOME_SERVED && !m->faults[from] && !m->is_ejected[from];

    if (outcome == OUTCOME_UNUSED)
        return unused;
    if (r->caller == CALLER_CONSUL)
        return works ? served("consul-lists-nothing") : any;
    if (m->is_ejected[from])
        return refused("ejected-host-calls", "ejected-host-keeps-stream");
    if (policy != ALLOW_ALL && policy != (from == EDGE ? ALLOW_GATEWAY : ALLOW_CLIENT))
        return refused("refused-call-arrives", "refused-stream-lives");
    return works ? served("allowed-call-fails") : any;
}

static struct promise promise_former_port(const struct model *m, const struct instance *x,
                                          const struct program *p)
{
    const char *kind = "former-port-opens";

    if (!model_is_guarded(m, x->service) || !model_is_guarded(m, p->left_by))
        return any;
    if (p->was_unguarded)
        kind = "former-port-misses-guard";
    else if (p->was_renamed)
        kind = "former-port-opens-by-rename";
    return refused(kind, "former-port-keeps-stream");
}

static struct promise promise_stranger(const struct model *m, const struct route *r)
{
    const struct instance *x = &m->instances[r->host][r->service];

    if (!x->is_registered || x->programs[r->port].build == BUILD_NONE || m->is_ejected[r->host])
        return unused;
    if (r->port != x->port)
        return promise_former_port(m, x, &x->programs[r->port]);
    if (model_is_guarded(m, x->service))
        return refused("stranger-arrives", "stranger-keeps-stream");
    return takes_calls(x) && !m->faults[r->host] ? served("plain-call-fails") : any;
}

struct promise model_promise(const struct model *m, const struct route *r)
{
    if (r->caller == CALLER_STRANGER)
        return promise_stranger(m, r);
    if (r->caller != CALLER_VISITOR || m->services[r->service].has_site)
        return promise_member(m, r);
    if (m->services[r->service].had_site)
        return refused("removed-site-serves", "removed-site-keeps-stream");
    return unused;
}

bool model_has_fault(const struct model *m)
{
    for (enum host_id h = WEB1; h < HOSTS; h++) {
        if (m->faults[h])
            return true;
    }
    return false;
}

bool model_is_healthy(const struct model *m)
{
    for (enum service_id s = SHOP; s < SERVICES; s++) {
        const enum outcome outcome = outcome_of(m, s);

        if (outcome == OUTCOME_ANY || (outcome == OUTCOME_UNUSED && m->services[s].has_site))
            return false;
        for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
            const struct instance *x = &m->instances[h][model_application(s)];

            if (x->is_registered && (build_of(x) != BUILD_GOOD || x->has_failed_deploy))
                return false;
        }
    }
    return true;
}

bool model_is_unhealthy(const struct model *m)
{
    for (enum service_id s = SHOP; s < SERVICES; s++) {
        bool is_down = outcome_of(m, s) != OUTCOME_UNUSED;

        for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
            const struct instance *x = find_instance(m, h, s);

            is_down &= !x || (build_of(x) >= BUILD_SICK && !x->is_drained);
        }
        if (is_down)
            return true;
    }
    return false;
}
