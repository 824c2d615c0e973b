/* Predicts what the rules of a catalog do with a call that an agent has recorded. */
#include "cmd/server/api/explain.h"

#include <string.h>

#include "cmd/server/api/explain_parts.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/publish.h"
#include "mesh/catalog/catalog.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/kinds.h"

static int make_recorded(struct explanation *e, const struct recorded_call *call, struct err *err)
{
    e->query.method = call->method;
    e->query.path = call->path;
    e->is_connection = call->method.n == 0;
    if (explain_make_request(e, STR(""), err))
        return -1;
    e->stream.in_head.authority = arena_lower(e->a, call->authority);
    if (e->is_connection)
        e->stream.in_head.path = STR_NONE;
    return 0;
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
    if (explain_find_service(
            e, call->service.n ? call->service : url_host_of(e->stream.in_head.authority), &err)) {
        if (err.code != ERR_MISSING || e->refuses_unknown || call->is_bound ||
            addr_is_virtual(&call->to))
            explain_refuse(e, "route", arena_str(e->a, str_from(err.text)), STR_NONE, 0);
        else
            explain_add_step(e, "route", STR("to the address that the client dials"));
        return;
    }
    if (!e->to || explain_find_port(e, arena_printf(e->a, "%u", call->to.port), &err)) {
        explain_refuse(e, "route", STR("the service does not have this port"), STR_NONE, 0);
    } else {
        l = explain_find_listener(e);
        if (l)
            explain_listener(e, l);
    }
    host_view_done(&e->view);
}

static const struct listener *find_gateway(const struct explanation *e, uint16_t port)
{
    for (size_t i = 0; i < e->rules->listener_count; i++) {
        const struct listener *l = e->rules->listeners[i];

        if (l->kind == LISTENER_GATEWAY && !l->is_chain && l->at.port == port)
            return l->reads_sni && !l->tcp_count
                       ? snapshot_chain_of_host(e->rules, &l->at, e->stream.in_head.authority)
                       : l;
    }
    return NULL;
}

static void judge_at_gateway(struct explanation *e, const struct listener *l,
                             const struct recorded_call *call)
{
    const struct local_service *s = e->view.self.services;
    struct judged j = {
        .client = {.kind = LISTENER_GATEWAY, .remote = call->from, .original = call->to}};

    for (size_t i = 0; i < e->view.self.service_count; i++)
        s = e->view.self.services[i].is_gateway ? &e->view.self.services[i] : s;
    j.info = (struct stream_info){.client = &j.client,
                                  .arena = e->a,
                                  .listener = l,
                                  .rules = e->rules,
                                  .stream = e->is_connection ? NULL : &j.stream};
    http_head_share(&j.stream.in_head, &e->stream.in_head, e->a);
    explain_policies(e, &e->view.catalog, s, l, &j);
}

static int predict_gateway(struct explanation *e, const struct recorded_call *call, struct err *err)
{
    const struct listener *l;

    if (explain_make_view(e, e->host, STR_NONE, &e->view, err))
        return -1;
    e->rules = e->view.rules;
    e->address = call->to;
    l = find_gateway(e, call->to.port);
    if (l)
        judge_at_gateway(e, l, call);
    else
        explain_refuse(e, "route", STR("no server of a Gateway takes it"), STR_NONE, 0);
    if (l && !e->is_refused)
        explain_listener(e, l);
    host_view_done(&e->view);
    return 0;
}

/* The sum of the endpoints does not depend on how they are grouped. */
static void summarize(const struct explanation *e, struct prediction *out)
{
    bool has_tls = false;

    *out = (struct prediction){.is_refused = e->is_refused, .result = STR("allowed")};
    for (const struct step *s = e->first; s; s = s->next) {
        struct str rest = s->result, place;

        if (s->refuses || strcmp(s->name, "route") == 0) {
            out->result = s->result;
            out->document = s->document;
        }
        if (s->refuses)
            return;
        if (strcmp(s->name, "fault") == 0 || (strcmp(s->name, "TLS") == 0 && !has_tls))
            out->result =
                arena_printf(e->a, "%.*s; %.*s", STR_ARG(out->result), STR_ARG(s->result));
        has_tls = has_tls || strcmp(s->name, "TLS") == 0;
        if (strcmp(s->name, "endpoints") != 0)
            continue;
        out->endpoints = arena_printf(e->a, "%.*s%s%.*s", STR_ARG(out->endpoints),
                                      out->endpoints.n ? ", " : "", STR_ARG(s->result));
        while (str_next(&rest, ',', &place))
            out->endpoints_sum += str_hash(str_trim(place));
    }
}

int explain_predict(struct server_state *s, const struct catalog *all,
                    const struct recorded_call *call, struct arena *a, struct prediction *out,
                    struct err *err)
{
    struct explanation e = {
        .server = s, .all = all, .a = a, .host = call->host, .is_recorded = true};

    e.end = &e.first;
    if (make_recorded(&e, call, err))
        return -1;
    if (call->side == LISTENER_OUTBOUND) {
        predict_outbound(&e, call);
    } else if (call->side == LISTENER_INBOUND) {
        e.view.self.address = call->from;
        explain_call(&e, call->host, &(struct endpoint){.addr = call->to}, false);
    } else if (predict_gateway(&e, call, err)) {
        return -1;
    }
    summarize(&e, out);
    return 0;
}
