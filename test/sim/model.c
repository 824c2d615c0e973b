#include "test/sim/model.h"

const char *const host_names[HOSTS + 1] = {"web1", "web2", "client", "edge", "control", "outside"};
const char *const service_names[SERVICES + 1] = {"shop", "wiki", "db", "cart", "store"};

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

bool model_loses_policy(const struct model *m, enum service_id from, enum service_id to)
{
    return (m->services[from].is_strict && !m->services[to].is_strict && !m->is_strict) ||
           (m->services[from].policy != ALLOW_ALL && m->services[to].policy == ALLOW_ALL);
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

bool model_is_stale(const struct model *m, const struct instance *x)
{
    return m->promoted && m->promoted != x && x->service == DB && !x->is_standby;
}

bool model_has_rivals(const struct model *m)
{
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const struct instance *x = find_instance(m, h, DB);

        if (!x || !takes_calls(x))
            return false;
    }
    return !m->promoted;
}

static bool is_all_unready(const struct model *m, enum service_id service)
{
    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const struct instance *x = find_instance(m, h, service);

        if (x &&
            (build_of(x) != BUILD_UNREADY || x->is_drained || x->has_failed_deploy || m->faults[h]))
            return false;
    }
    return true;
}

/* What a service's instances do with a call that is allowed. Callers avoid a host that is down or
 * cut off, but wait for a paused agent, and for the host of a primary. */
static enum outcome outcome_of(const struct model *m, enum service_id service)
{
    enum outcome outcome = OUTCOME_UNUSED;

    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const struct instance *x = find_instance(m, h, service);

        if (!x)
            continue;
        if (m->faults[h] == FAULT_PAUSED || m->lacks_rules[h] ||
            (m->faults[h] && service == DB && !x->is_standby) ||
            (build_of(x) == BUILD_BAD && !x->is_drained && !x->has_failed_deploy))
            return OUTCOME_ANY;
        if (outcome != OUTCOME_SERVED)
            outcome = takes_calls(x) && !m->faults[h] ? OUTCOME_SERVED : OUTCOME_ANY;
    }
    if (outcome == OUTCOME_ANY && m->services[service].uses_unhealthy && is_all_unready(m, service))
        return OUTCOME_SERVED;
    return outcome;
}

bool model_allows(const struct model *m, enum caller caller, enum service_id service)
{
    const enum policy policy = m->services[service].policy;

    return policy == ALLOW_ALL ||
           policy == (caller == CALLER_VISITOR ? ALLOW_GATEWAY : ALLOW_CLIENT);
}

/* Calls need no server, so a fault of that one excuses nothing. */
static struct promise promise_member(const struct model *m, const struct route *r)
{
    const enum host_id from = r->caller == CALLER_VISITOR ? EDGE : CLIENT;
    const enum outcome outcome = outcome_of(m, r->service);
    const bool works = outcome == OUTCOME_SERVED && !m->faults[from] && !m->is_ejected[from];

    if (outcome == OUTCOME_UNUSED)
        return r->caller == CALLER_VISITOR ? any : unused;
    if (r->caller == CALLER_CONSUL)
        return works && !is_all_unready(m, r->service) ? served("consul-lists-nothing") : any;
    if (m->is_ejected[from])
        return refused("ejected-host-calls", "ejected-host-keeps-stream");
    if (!model_allows(m, r->caller, r->service))
        return refused("refused-call-arrives", "refused-stream-lives");
    if (!works)
        return any;
    return served(r->service == DB && m->promoted ? "call-misses-primary" : "allowed-call-fails");
}

static struct promise promise_former_port(const struct model *m, const struct instance *x,
                                          const struct program *p)
{
    if (p->is_unread || !model_is_guarded(m, x->service) || !model_is_guarded(m, p->left_by))
        return any;
    return refused("former-port-opens", "former-port-keeps-stream");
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
    return takes_calls(x) && !model_is_stale(m, x) && !m->faults[r->host] &&
                   !m->lacks_rules[r->host]
               ? served("plain-call-fails")
               : any;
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

void model_take_documents(struct model *to, const struct model *from)
{
    for (enum service_id s = SHOP; s < SERVICES; s++) {
        const bool had_site = to->services[s].had_site;

        to->services[s] = from->services[s];
        to->services[s].had_site |= had_site;
    }
    to->is_strict = from->is_strict;
    to->has_alias = from->has_alias;
}

bool model_has_documents(const struct model *m, const struct model *of)
{
    bool has = m->is_strict == of->is_strict && m->has_alias == of->has_alias;

    for (enum service_id s = SHOP; s < SERVICES; s++)
        has = has && m->services[s].is_strict == of->services[s].is_strict &&
              m->services[s].has_site == of->services[s].has_site &&
              m->services[s].uses_unhealthy == of->services[s].uses_unhealthy &&
              m->services[s].policy == of->services[s].policy;
    return has;
}

bool model_admits_more(const struct model *m, const struct model *than)
{
    bool more = than->is_strict && !m->is_strict;

    for (enum service_id s = SHOP; s < SERVICES; s++)
        more = more || (model_is_guarded(than, s) && !model_is_guarded(m, s)) ||
               (m->services[s].has_site && !than->services[s].has_site) ||
               model_allows(m, CALLER_CLIENT, s) > model_allows(than, CALLER_CLIENT, s) ||
               model_allows(m, CALLER_VISITOR, s) > model_allows(than, CALLER_VISITOR, s);
    return more;
}

bool model_has_fault(const struct model *m)
{
    for (enum host_id h = WEB1; h < HOSTS; h++) {
        if (m->faults[h])
            return true;
    }
    return m->is_behind;
}

static const char *find_service_problem(const struct model *m, enum service_id service)
{
    unsigned passing = 0, failing = 0, primaries = 0;

    for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
        const struct instance *x = find_instance(m, h, service);

        if (x && x->has_failed_deploy)
            return "status-misses-failed-deploy";
        if (!x || x->is_drained)
            continue;
        failing += build_of(x) >= BUILD_SICK;
        passing += build_of(x) < BUILD_SICK;
        primaries += build_of(x) < BUILD_SICK && !x->is_standby;
    }
    if (failing > 0 && passing == 0)
        return "status-misses-failed-check";
    return service == DB && passing > 0 && primaries != 1 ? "status-misses-role" : NULL;
}

bool model_has_failed_check(const struct model *m)
{
    for (enum service_id s = SHOP; s < SERVICES; s++) {
        for (enum host_id h = WEB1; h < WEB_HOSTS; h++) {
            const struct instance *x = find_instance(m, h, s);

            if (x && !x->is_drained && build_of(x) >= BUILD_SICK)
                return true;
        }
    }
    return false;
}

const char *model_find_problem(const struct model *m)
{
    const char *problem = m->is_behind ? "status-misses-lost-documents" : NULL;

    for (enum host_id h = WEB1; h < CONTROL; h++) {
        if (m->faults[h] && !m->is_ejected[h])
            return "status-misses-lost-host";
    }
    for (enum service_id s = SHOP; s < SERVICES && !problem; s++)
        problem = find_service_problem(m, s);
    return problem;
}
