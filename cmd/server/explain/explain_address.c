#include "cmd/server/explain/explain_address.h"

#include "cmd/server/publish/presence.h"
#include "cmd/server/session/session.h"
#include "mesh/base/version.h"
#include "mesh/schema/by_address.h"
#include "mesh/snapshot/member_table.h"

/* The server compiles the same rules for every host, but Envoy and older agents lack this part. */
static bool routes_addresses(const struct explanation *e)
{
    const struct session *x = session_of(e->server, e->host->id);
    const struct str version = x ? str_from(session_version(x)) : e->agent_version;

    return !presence_is_agentless(e->server->presences, e->host->id) &&
           (version.n == 0 || version_compare(version, STR(BY_ADDRESS_RELEASE)) >= 0);
}

bool explain_routed_address(struct explanation *e, const struct addr *to)
{
    const struct address_route *r = snapshot_address_route(e->rules, to);
    const struct listener *l;
    struct err ignored; /* it is then explained as a direct call */
    struct str key;

    if (!r || !routes_addresses(e))
        return false;
    key = arena_str(e->a, r->service);
    e->port = r->to.port;
    if (explain_load_view(e, key, &ignored))
        return false;
    explain_find_rules(e);
    e->to = map_get(&e->view->catalog.by_service, key);
    l = e->to ? explain_find_listener(e) : NULL;
    if (l && l->protocol == APP_HTTP && e->is_connection) { /* it was relayed unread so far */
        e->is_connection = false;
        e->stream.in_head.path = STR("/");
    }
    if (l)
        explain_outbound(e, l);
    return e->to != NULL;
}

static bool has_address(const struct workload *w, const struct addr *at)
{
    bool has = addr_same_ip(&w->address, at);

    for (size_t i = 0; i < w->other_address_count; i++)
        has |= addr_same_ip(&w->other_addresses[i], at);
    return has && w->host_id.n > 0 && w->registered_port == at->port;
}

const struct workload *explain_find_instance(const struct catalog *c, const struct addr *at)
{
    for (size_t i = 0; i < c->service_count; i++) {
        const struct service *s = c->services[i];

        for (size_t k = 0; k < s->workload_count; k++) {
            if (str_eq(s->workloads[k]->name, s->name) && has_address(s->workloads[k], at))
                return s->workloads[k];
        }
    }
    return NULL;
}

void explain_add_dialled(struct explanation *e, const struct addr *to)
{
    const struct workload *w = explain_find_instance(e->all, to);

    explain_add_step(e, STEP_ROUTE,
                     w ? arena_printf(e->a, "to %.*s.%.*s at the address that the client dials",
                                      STR_ARG(w->name), STR_ARG(w->ns))
                       : STR("to the address that the client dials"));
}

void explain_direct_address(struct explanation *e, const struct workload *w, const struct addr *to)
{
    const struct registry_host *h = registry_host(e->server->registry, w->host_id);
    const struct listener *members = snapshot_members(e->rules);
    struct member_address member;
    char text[ADDR_TEXT_MAX];

    e->identity = members ? snapshot_caller_identity(e->rules, members) : STR_NONE;
    e->is_by_address = true;
    explain_add_step(e, STEP_ADDRESS,
                     arena_printf(e->a, "%s, service %.*s/%.*s on host %.*s", addr_format(to, text),
                                  STR_ARG(w->ns), STR_ARG(w->name), STR_ARG(w->host)));
    explain_add_dialled(e, to);
    if (h)
        explain_call(e, h, &(struct endpoint){.addr = *to},
                     members && member_table_find(e->view->catalog.members, to, &member));
}
