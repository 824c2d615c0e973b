/* Predicts what the rules of a catalog do with a call that an agent has recorded. */
#include "cmd/server/explain/explain.h"

#include <string.h>

#include "cmd/server/explain/explain_address.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/compile/guarded.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/kinds.h"
#include "mesh/schema/container_port.h"

static int make_recorded(struct explanation *e, const struct recorded_call *call, struct err *err)
{
    e->query.method = call->method;
    e->query.path = call->path;
    e->is_connection = call->method.n == 0;
    e->has_own_tls = call->has_own_tls;
    if (explain_make_request(e, STR(""), err))
        return -1;
    e->stream.in_head.authority = arena_lower(e->a, call->authority);
    if (e->is_connection)
        e->stream.in_head.path = STR_NONE;
    return 0;
}

/* The host of the mesh that has a service at this address and port, or NULL. */
static const struct registry_host *find_member(const struct explanation *e, const struct addr *at,
                                               bool *is_mutual)
{
    for (size_t i = 0; i < e->all->workload_count; i++) {
        const struct workload *w = e->all->workloads[i];
        bool has_address = addr_same_ip(&w->address, at);

        for (size_t k = 0; k < w->other_address_count; k++)
            has_address |= addr_same_ip(&w->other_addresses[k], at);
        for (size_t k = 0; has_address && w->host_id.n && k < w->port_count; k++) {
            if (w->ports[k].target_port != at->port)
                continue;
            *is_mutual = w->is_member && !w->ports[k].is_plain;
            return registry_host(e->server->registry, w->host_id);
        }
    }
    return NULL;
}

/* The caller's agent relays such a call as bytes, so "GET /" stands for its requests. A call to a
 * container of the same host keeps its source address, and must also pass with another request.
 * Returns false if the address is not that of a service of a host. */
static bool predict_by_address(struct explanation *e, const struct recorded_call *call)
{
    bool is_mutual = false;
    const struct registry_host *h = find_member(e, &call->to, &is_mutual);
    const bool is_to_neighbour = h == e->host && call->to.port >= CONTAINER_PORT_FIRST &&
                                 call->to.port < CONTAINER_PORT_FIRST + LIMIT_SERVICES_PER_HOST;
    const struct listener *members;
    struct err err;

    if (!h || explain_load_view(e, STR_NONE, &err))
        return false;
    explain_find_rules(e);
    if (explain_routed_address(e, &call->to))
        return true;
    members = snapshot_members(e->rules);
    e->identity = members ? snapshot_caller_identity(e->rules, members) : STR_NONE;
    e->is_by_address = true;
    if (e->is_connection)
        e->stream.in_head.path = STR("/");
    explain_add_dialled(e, &call->to);
    if (is_to_neighbour && call->from.family && !addr_is_loopback(&call->from))
        e->source = call->from;
    explain_call(e, h, &(struct endpoint){.addr = call->to}, is_mutual && members);
    if (is_to_neighbour && e->is_connection && !e->is_refused) {
        e->stream.in_head.method = STR("POST");
        e->stream.in_head.path = STR("/any/other/path");
        explain_call(e, h, &(struct endpoint){.addr = call->to}, is_mutual && members);
    }
    return true;
}

static struct str called_name(struct arena *a, const struct recorded_call *call)
{
    return call->service.n ? call->service : url_host_of(arena_lower(a, call->authority));
}

static void predict_outbound(struct explanation *e, const struct recorded_call *call)
{
    struct registered *rows;
    size_t count = publish_offered(e->server->publish, e->host->id, e->a, &rows);
    const struct listener *l;
    struct err err;

    for (size_t i = 0; i < count; i++) {
        if (str_eq(rows[i].service.name, call->caller))
            e->service = host_view_service(e->server, &rows[i].service, e->a).key;
    }
    if (call->service.n == 0 && predict_by_address(e, call))
        return;
    e->may_be_unknown = !call->is_bound && !addr_is_virtual(&call->to);
    if (explain_find_service(e, called_name(e->a, call), &err)) {
        if (err.code != ERR_MISSING || e->refuses_unknown || !e->may_be_unknown)
            explain_refuse(e, STEP_ROUTE, arena_str(e->a, str_from(err.text)), STR_NONE, 0);
        else
            explain_add_step(e, STEP_ROUTE, STR("to the address that the client dials"));
        return;
    }
    if (explain_find_port(e, arena_printf(e->a, "%u", call->to.port), &err)) {
        if (e->to && e->to->since_s && !e->to->vip4.family && !e->refuses_unknown &&
            e->may_be_unknown)
            explain_add_step(e, STEP_ROUTE, STR("to the address that the client dials"));
        else
            explain_refuse(e, STEP_ROUTE, STR("the service does not have this port"), STR_NONE, 0);
    } else {
        l = explain_find_listener(e);
        if (l)
            explain_outbound(e, l);
    }
}

/* No policy judges a call that bypasses the agent. The guard refuses it if there is any. */
static int predict_direct(struct explanation *e, const struct recorded_call *call, struct err *err)
{
    const struct listener *l;

    if (explain_load_view(e, STR_NONE, err))
        return -1;
    l = snapshot_inbound(e->view->rules, call->to.port);
    if (!l)
        l = snapshot_bound(e->view->rules, &call->to);
    if (l && guarded_by_listener(&e->view->catalog, &e->view->self, l))
        explain_refuse(e, STEP_POLICY,
                       call->is_older ? STR("its connections from before the agent's start are "
                                            "reset; restart the caller first")
                                      : STR("refused by the guard, because it bypasses the agent"),
                       STR_NONE, 0);
    return 0;
}

static int predict_gateway(struct explanation *e, const struct recorded_call *call, struct err *err)
{
    const struct listener *l;

    if (explain_load_view(e, STR_NONE, err))
        return -1;
    e->address = call->to;
    l = explain_find_gateway(e, call->to.port);
    if (l)
        explain_gateway(e, l, &call->from);
    else
        explain_refuse(e, STEP_ROUTE, STR("no server of a Gateway takes it"), STR_NONE, 0);
    return 0;
}

/* Reduce the steps to a prediction. The sum of the endpoints does not depend on their groups. */
static void summarize(const struct explanation *e, struct prediction *out)
{
    bool has_tls = false;

    *out = (struct prediction){.handshake = e->handshake,
                               .lacks_name = e->lacks_name,
                               .is_refused = e->is_refused,
                               .result = STR("allowed")};
    for (const struct step *s = e->first; s; s = s->next) {
        if (s->refuses || s->kind == STEP_ROUTE) {
            out->result = s->result;
            out->document = s->document;
        }
        if (s->refuses)
            return;
        if (s->kind == STEP_FAULT || s->kind == STEP_PROTOCOL || (s->kind == STEP_TLS && !has_tls))
            out->result =
                arena_printf(e->a, "%.*s; %.*s", STR_ARG(out->result), STR_ARG(s->result));
        has_tls = has_tls || s->kind == STEP_TLS;
        if (s->kind != STEP_ENDPOINTS)
            continue;
        out->endpoints = arena_printf(e->a, "%.*s%s%.*s", STR_ARG(out->endpoints),
                                      out->endpoints.n ? ", " : "", STR_ARG(s->result));
        out->endpoints_sum += s->sum;
    }
}

static bool is_host_address(const struct server_state *s, const struct addr *ip)
{
    const struct registry_host *h;
    struct addr at;

    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        if (addr_parse_ip(h->address, &at) && addr_same_ip(&at, ip))
            return true;
    }
    return false;
}

void explain_expect(struct compiled_views *views, const struct recorded_call *call, struct arena *a)
{
    struct explanation e = {.views = views, .a = a, .host = call->host};
    struct err ignored; /* the prediction fails in the same way */

    if (call->side == LISTENER_OUTBOUND && explain_load_view(&e, STR_NONE, &ignored) == 0)
        compiled_views_expect(views, explain_resolve(&e, called_name(a, call)));
}

int explain_predict(struct compiled_views *views, const struct recorded_call *call, struct arena *a,
                    struct prediction *out, struct err *err)
{
    struct explanation e = {.server = views->server,
                            .all = views->all,
                            .views = views,
                            .a = a,
                            .host = call->host,
                            .agent_version = call->agent_version,
                            .is_recorded = true};

    e.end = &e.first;
    compiled_views_trim(views, call->host);
    if (make_recorded(&e, call, err))
        return -1;
    if (call->side == LISTENER_OUTBOUND) {
        predict_outbound(&e, call);
    } else if (call->is_direct) {
        if (predict_direct(&e, call, err))
            return -1;
    } else if (call->side == LISTENER_INBOUND) {
        e.source = call->from;
        e.identity = call->identity;
        explain_call(&e, call->host, &(struct endpoint){.addr = call->to}, call->identity.n > 0);
    } else if (predict_gateway(&e, call, err)) {
        return -1;
    }
    summarize(&e, out);
    /* Agents send plaintext to such a port only for as long as its mutual TLS is disabled. */
    out->is_duplicate = call->side == LISTENER_INBOUND && !call->is_direct && !call->identity.n &&
                        (call->was_mtls_disabled || e.is_tls_disabled) &&
                        is_host_address(e.server, &call->from);
    return 0;
}
