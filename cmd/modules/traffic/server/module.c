/* Collects the agents' counts of calls, keeps their history, and finds incidents in it. */
#include "cmd/server/state/module.h"
#include "cmd/modules/traffic/server/api_traffic.h"
#include "cmd/modules/traffic/server/bypass.h"
#include "cmd/modules/traffic/server/bypass_warning.h"
#include "cmd/modules/traffic/server/traffic.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/requests.h"
#include "mesh/catalog/route_needs.h"

extern const struct server_module traffic_server;

struct traffic *traffic_of(const struct server_state *s)
{
    return server_module_state(s, &traffic_server);
}

static void *open_module(struct api *api, struct err *err)
{
    (void)err;
    return traffic_new(api->server, api->questions);
}

static void close_module(void *state)
{
    traffic_free(state);
}

static void on_event(struct server_state *s, const struct server_event *e)
{
    if (e->type == SERVER_DRAIN_EXAMINED)
        traffic_refresh(traffic_of(s));
}

/* A service that only selects an instance does not count. */
static const struct workload *find_chosen(const struct service *s,
                                          const struct instance_choice *choice)
{
    for (size_t i = 0; i < s->workload_count; i++) {
        if (instance_choice_has(choice, s->workloads[i]) && str_eq(s->workloads[i]->name, s->name))
            return s->workloads[i];
    }
    return NULL;
}

static void warn_of_drain(struct server_state *server, const struct instance_choice *choice,
                          struct arena *a, struct node *list)
{
    const struct catalog *all = publish_catalog(server->publish);
    struct bypass *calls = bypass_begin(server, traffic_history(traffic_of(server)), a);

    for (size_t i = 0; i < all->service_count; i++) {
        const struct service *s = all->services[i];
        const struct workload *w = find_chosen(s, choice);
        const struct str text =
            w ? bypass_describe(s, bypass_find(calls, s, w->host), a) : STR_NONE;

        if (text.n > 0)
            node_append(list, node_string(a, text));
    }
    bypass_end(calls);
}

static int on_apply(const struct server_apply *q, void **own)
{
    (void)own;
    if (q->step == SERVER_APPLY_EXAMINED)
        bypass_warning_add(q->call, q->change, q->result);
    return 0;
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/callers", ACCESS_VIEW, api_list_callers,
     .summary = "List the mutual TLS callers of each service", .peer_query = PEER_QUERY_CALLERS,
     .details = "Each has its first and last day (`seen`). `unknown` lists the hosts that have "
                "not reported."},
    {"GET", "/v1/traffic", ACCESS_VIEW, api_traffic, .filters = true,
     .summary = "List who calls whom, with the last hour", .query = api_traffic_query},
    {"GET", "/v1/traffic/counts", ACCESS_VIEW, api_traffic_counts, .filters = true,
     .summary = "Count the calls of a time within the last eight days", .query = api_counts_query},
    {"GET", "/v1/traffic/findings", ACCESS_VIEW, api_traffic_findings, .filters = true,
     .summary = "List the incidents in the traffic", .query = api_findings_query},
    {"POST", "/v1/requests", ACCESS_VIEW, api_requests, .body_max = REQUESTS_BODY_BYTES,
     .summary = "Query the recent requests of all agents", .place = API_ANY_SERVER, .body = api_requests_body,
     .only_reads = true},
    {0},
};
/* clang-format on */

const struct server_module traffic_server = {
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .status = traffic_write_status,
    .metrics = traffic_metrics,
    .describe_host = traffic_write_not_listening,
    .may_restart = traffic_may_restart,
    .warn_of_drain = warn_of_drain,
    .on_apply = on_apply,
    .routes = routes,
};
