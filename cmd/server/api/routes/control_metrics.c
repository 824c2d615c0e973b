#include "cmd/server/api/routes/control_metrics.h"

#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/api/problems/server_problems.h"
#include "cmd/server/api/routes/api_servers.h"
#include "cmd/server/auth/audit.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/mesh_settings.h"
#include "cmd/server/state/module.h"
#include "cmd/server/storage/storage.h"
#include "cmd/server/upkeep/daily_backup.h"
#include "cmd/server/upkeep/expiries.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/metric_text.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "pki/creds.h"
#include "proxy/telemetry/metrics/exposition.h"
#include "proxy/telemetry/metrics/process.h"
#include "proxy/wire/tls.h"
#include "store/records/registry.h"
#include "store/records/revision.h"

#define CONNECTIONS 64

/* ---- text ---- */

static void print_timing(struct buf *out, const char *name, const char *help, const char *label,
                         const struct timing *t, const double *bounds)
{
    uint64_t count = 0;

    metric_head(out, name, "histogram", help);
    for (size_t i = 0; i < TIMING_BUCKETS; i++) {
        count += t->buckets[i];
        buf_printf(out, "%s_bucket{%s%sle=\"", name, label, *label ? "," : "");
        if (i < TIMING_BUCKETS - 1)
            buf_printf(out, "%g\"} %llu\n", bounds[i], (unsigned long long)count);
        else
            buf_printf(out, "+Inf\"} %llu\n", (unsigned long long)count);
    }
    buf_printf(out, "%s_sum%s%s%s %.3f\n%s_count%s%s%s %llu\n", name, *label ? "{" : "", label,
               *label ? "}" : "", t->sum, name, *label ? "{" : "", label, *label ? "}" : "",
               (unsigned long long)count);
}

static void print_events(const struct control_stats *t, struct buf *out)
{
    static const char *const events[CHANGE_EVENTS] = {"add", "update", "delete"};
    static const char *const triggers[PUSH_TRIGGERS] = {"config", "endpoint"};

    metric_head(out, "pilot_k8s_cfg_events", "counter", "Changes of documents.");
    for (size_t k = 0; k < KIND_COUNT; k++) {
        for (size_t e = 0; e < CHANGE_EVENTS; e++) {
            if (t->documents[k][e])
                buf_printf(out, "pilot_k8s_cfg_events{type=\"%s\",event=\"%s\"} %llu\n",
                           kind_get((enum kind_id)k)->name, events[e],
                           (unsigned long long)t->documents[k][e]);
        }
    }
    metric_head(out, "pilot_k8s_reg_events", "counter", "Changes of the registrations of hosts.");
    buf_printf(out, "pilot_k8s_reg_events{type=\"Endpoints\",event=\"update\"} %llu\n",
               (unsigned long long)t->triggers[TRIGGER_ENDPOINT]);
    metric_head(out, "pilot_push_triggers", "counter", "Publications, by what changed.");
    for (size_t i = 0; i < PUSH_TRIGGERS; i++)
        buf_printf(out, "pilot_push_triggers{type=\"%s\"} %llu\n", triggers[i],
                   (unsigned long long)t->triggers[i]);
}

static void print_hosts(const struct server_state *s, struct buf *out)
{
    size_t counts[PRESENCE_GONE];

    presence_count(s->presences, counts);
    metric_head(out, "weft_hosts", "gauge", "Hosts, by the state of their endpoints.");
    for (int i = 0; i < PRESENCE_GONE; i++)
        buf_printf(out, "weft_hosts{endpoints=\"%s\"} %zu\n", presence_name((enum presence)i),
                   counts[i]);
}

static void print_servers(const struct api *api, struct buf *out)
{
    const struct server_state *s = api->server;
    size_t counts[SERVER_CONDITIONS] = {0};

    for (size_t i = 0; i < peers_count(s->peers); i++)
        counts[server_condition(s, peers_at(s->peers, i), NULL)]++;
    metric_head(out, "weft_servers", "gauge",
                "Servers of the mesh, by their state as this one sees it.");
    for (int i = 0; i < SERVER_CONDITIONS; i++)
        buf_printf(out, "weft_servers{state=\"%s\"} %zu\n",
                   server_condition_name((enum server_condition)i), counts[i]);
    metric_head(out, "weft_server_writer", "gauge", "1 if this server is the writer.");
    buf_printf(out, "weft_server_writer %d\n", peers_at(s->peers, 0)->is_writer);
    metric_head(out, "weft_hosts_with_one_server", "gauge",
                "Hosts that are connected to this one of several servers, and know no other.");
    buf_printf(out, "weft_hosts_with_one_server %zu\n", hosts_with_one_server(api));
}

static void print_problems(const struct api *api, struct buf *out)
{
    struct problems p = {0};

    server_problems(api, NULL, &p);
    api_servers_problems(api, NULL, &p);
    problems_metric(&p, out);
    problems_done(&p);
}

static struct ca_view view_of(const struct ca *ca)
{
    struct ca_view v;

    ca_view(ca, &v);
    return v;
}

static void print(const struct api *api, struct buf *out)
{
    const struct server_state *s = api->server;
    const struct control_stats *t = &s->stats;
    int64_t now = clock_wall_ms();
    const struct ca_view authority = view_of(s->ca);
    const struct {
        const char *name, *labels, *type, *help;
        long long value;
    } rows[] = {
        {"istio_build", "{component=\"pilot\",tag=\"" WEFT_VERSION "\"}", "gauge",
         "Version of the server.", 1},
        {"pilot_info", "{version=\"" WEFT_VERSION "\"}", "gauge", "Version of the server.", 1},
        {"istiod_uptime_seconds", "", "gauge", "Time since the server started.",
         (loop_now_ms(s->loop) - s->stats.started_ms) / 1000},
        {"pilot_xds", "{version=\"" WEFT_VERSION "\"}", "gauge", "Connected agents and Envoys.",
         (long long)sessions_count(s) + (long long)s->agentless.count},
        {"pilot_xds_pushes", "{type=\"weft\"}", "counter", "Configurations that were sent.",
         (long long)s->stats.pushes},
        {"pilot_total_xds_rejects", "{type=\"weft\"}", "counter",
         "Configurations that an agent rejected.", (long long)s->stats.nacks},
        {"pilot_total_xds_internal_errors", "", "counter", "Changes that could not be published.",
         (long long)t->publish_failures},
        {"weft_missed_changes_total", "", "counter",
         "Agents that were told of a change late. Any value above 0 indicates a bug in weft.",
         (long long)t->missed_changes},
        {"pilot_services", "", "gauge", "Services of the mesh.",
         (long long)publish_catalog(s->publish)->service_count},
        {"galley_validation_passed", "", "counter", "Applies that were accepted.",
         (long long)s->stats.applies},
        {"galley_validation_failed", "", "counter", "Applies that were rejected.",
         (long long)s->stats.applies_refused},
        {"citadel_server_success_cert_issuance_count", "", "counter",
         "Certificates that were issued.", (long long)s->stats.certificates},
        {"citadel_server_cert_chain_expiry_seconds", "", "gauge",
         "Time until the issuing certificate expires.",
         (long long)(ca_issuer_not_after_ms(s->ca) - now) / 1000},
        {"citadel_server_cert_chain_expiry_timestamp", "", "gauge",
         "When the issuing certificate expires.", (long long)ca_issuer_not_after_ms(s->ca) / 1000},
        {"citadel_server_root_cert_expiry_seconds", "", "gauge",
         "Time until the root certificate expires.",
         (long long)(authority.current->root.not_after_ms - now) / 1000},
        {"citadel_server_root_cert_expiry_timestamp", "", "gauge",
         "When the root certificate expires.",
         (long long)authority.current->root.not_after_ms / 1000},
        {"weft_authority_rotation", "", "gauge",
         "1 while the issuer or the root is being replaced.", authority.stage != CA_STEADY},
        {"weft_server_certificate_expiry_seconds", "", "gauge",
         "Time until the server's own certificate expires.",
         (long long)(creds_not_after_ms(s->creds) - now) / 1000},
        {"weft_revision", "", "gauge", "Newest revision of the configuration.",
         (long long)revision_current(s->revisions)},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        metric_head(out, rows[i].name, rows[i].type, rows[i].help);
        buf_printf(out, "%s%s %lld\n", rows[i].name, rows[i].labels, rows[i].value);
    }
    metric_head(out, "weft_joins_total", "counter", "Requests to join, by result.");
    buf_printf(
        out,
        "weft_joins_total{result=\"joined\"} %llu\nweft_joins_total{result=\"refused\"} %llu\n",
        (unsigned long long)s->stats.joins, (unsigned long long)s->stats.joins_refused);
    print_hosts(s, out);
    print_servers(api, out);
    print_problems(api, out);
    expiries_metric(s, out);
    daily_backup_metrics(api->daily_backup, out);
    SERVER_MODULES_CALL(metrics, s, out);
    storage_metrics(api->storage, out);
    print_events(t, out);
    print_timing(out, "pilot_xds_push_time",
                 "Seconds from sending a configuration until the agent has applied it.",
                 "type=\"weft\"", &t->push_seconds, stats_second_bounds);
    print_timing(out, "pilot_proxy_convergence_time",
                 "Seconds from a change until an agent has applied it.", "",
                 &t->convergence_seconds, stats_second_bounds);
    print_timing(out, "pilot_xds_config_size_bytes", "Bytes of differences that were sent.",
                 "type=\"weft\"", &t->push_bytes, stats_byte_bounds);
    process_metrics((now - (loop_now_ms(s->loop) - s->stats.started_ms)) / 1000, out);
}

void control_metrics_reply(const struct api *api, struct serve_request *r)
{
    struct str accept = STR_NONE;
    struct exposition e;
    struct buf own, out;

    (void)http_get(r->head, STR("accept"), &accept); /* absent is empty */
    buf_init(&own, LIMIT_METRICS_BYTES);
    buf_init(&out, LIMIT_METRICS_BYTES);
    exposition_init(&e, exposition_wanted(accept));
    print(api, &own);
    exposition_add_own(&e, buf_str(&own));
    exposition_write(&e, &out);
    serve_answer(r, 200, exposition_type(e.form), buf_str(&out));
    exposition_done(&e);
    buf_done(&out);
    buf_done(&own);
}

/* ---- where the agents are ---- */

/* Source: Prometheus, "http_sd_config". A host that is away stays: its target is down, as it should
 * be. */
static void reply_targets(const struct server_state *s, struct serve_request *r)
{
    const struct registry_host *h;
    struct buf out;
    struct json_writer w = json_writer(&out);

    buf_init(&out, LIMIT_METRICS_BYTES);
    json_array(&w, NULL);
    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        unsigned port = (unsigned)(uintptr_t)map_get(&s->stats.targets, h->id);
        char at[ADDR_TEXT_MAX];
        struct addr a;

        if (h->state != REGISTRY_ACTIVE || port == 0 || !addr_parse_ip(h->address, &a))
            continue;
        a.port = (uint16_t)port;
        json_object(&w, NULL);
        json_array(&w, "targets");
        json_cstr(&w, NULL, addr_format(&a, at));
        json_end(&w);
        json_object(&w, "labels");
        json_cstr(&w, "__metrics_path__", "/stats/prometheus");
        json_str(&w, "host", h->name);
        json_end(&w);
        json_end(&w);
    }
    json_end(&w);
    serve_answer(r, 200, "application/json", buf_str(&out));
    buf_done(&out);
}

struct targets_request {
    struct server_state *server;
    struct serve_request *r;
    struct peer_query *peer_query;
};

static void drop_targets_request(struct serve_request *r)
{
    struct targets_request *q = r->user;

    r->on_gone = NULL;
    peer_query_unref(q->peer_query);
    mem_free(q);
}

/* The ports are kept, so that the hosts of a server that falls silent stay targets. */
static void on_targets(void *arg)
{
    const struct targets_request *q = arg;
    const struct elsewhere elsewhere = peer_query_rows(q->peer_query, PEER_QUERY_TARGETS);
    struct server_state *s = q->server;
    struct serve_request *r = q->r;

    for (size_t i = 0; i < elsewhere.count; i++) {
        const struct node *row = elsewhere.rows[i];
        struct str id = node_text(row, "host");
        uint64_t port;

        if (str_uint(node_text(row, "port"), 0, UINT16_MAX, &port) && !session_of(s, id) &&
            (node_is_true(row, "connected") || !map_get(&s->stats.targets, id)))
            stats_set_target(&s->stats, id, (uint16_t)port);
    }
    drop_targets_request(r);
    reply_targets(s, r);
}

static void gather_targets(const struct api *api, struct serve_request *r)
{
    struct targets_request *q = MEM_NEW(struct targets_request);

    *q = (struct targets_request){.server = api->server, .r = r};
    r->user = q;
    r->on_gone = drop_targets_request;
    q->peer_query = peer_query_start(api, PEER_QUERY_TARGETS, STR_NONE, on_targets, q);
    if (!q->peer_query)
        on_targets(q);
}

/* ---- the port ---- */

struct metrics_port {
    const struct api *api;
    struct serve *serve;
};

/* Hashes are compared, so that timing reveals nothing about the token. */
static bool may_read(const struct metrics_port *p, const struct serve_request *r)
{
    struct str value = STR_NONE, scheme, token;
    uint8_t shown[HASH_BYTES], wanted[HASH_BYTES];
    struct arena a;
    struct err err;
    bool may = false;

    (void)http_get(r->head, STR("authorization"), &value); /* absent is empty */
    if (!str_cut(&value, ' ', &scheme) || !str_eq_nocase(scheme, STR("bearer")))
        return false;
    arena_init(&a);
    if (mesh_settings_token(p->api->server->store, &a, &token, &err) == 0) {
        hash_sha256(str_trim(value), shown);
        hash_sha256(token, wanted);
        may = hash_eq(shown, wanted);
        if (!may)
            audit_refusal(p->api->server, r, STR("unknown token"), STR("not the metrics token"));
    } else {
        log_error("a request for metrics is refused: %s", err.text);
    }
    arena_done(&a);
    return may;
}

static void handle(struct serve_request *r)
{
    const struct metrics_port *p = r->owner;

    if (!may_read(p, r)) {
        serve_header(r, "www-authenticate", STR("Bearer"));
        reply_problem(r, 401, "Unauthorized",
                      "this needs the token that the server keeps in " SERVER_METRICS_TOKEN
                      " of its state folder");
    } else if (!str_eq(r->method, STR("GET")) && !str_eq(r->method, STR("HEAD"))) {
        serve_header(r, "allow", STR("GET"));
        reply_problem(r, 405, "Method Not Allowed", "only GET");
    } else if (str_eq(r->path, STR("/metrics"))) {
        control_metrics_reply(p->api, r);
    } else if (str_eq(r->path, STR("/targets"))) {
        gather_targets(p->api, r);
    } else {
        reply_problem(r, 404, "Not Found", "there are /metrics, and /targets for http_sd");
    }
}

int metrics_port_certify(struct metrics_port *p, struct err *err)
{
    static const char *const alpn[] = {"http/1.1", NULL};
    const struct tls_options o = {
        .peer = TLS_PEER_NONE, .alpn = alpn, .min_version = 12, .max_version = 13};
    struct tls_context *tls = p ? tls_server_context(p->api->server->creds, NULL, &o, err) : NULL;

    if (!tls)
        return p ? -1 : 0;
    serve_set_tls(p->serve, tls);
    tls_context_unref(tls);
    return 0;
}

struct metrics_port *metrics_port_new(const struct api *api, struct err *err)
{
    const struct server_state *s = api->server;
    struct metrics_port *p;
    struct serve_options o = {
        .handle = handle, .connections_max = CONNECTIONS, .server_name = "weft"};
    int fd;

    err->code = ERR_NONE;
    if (s->settings.metrics.family == 0)
        return NULL;
    p = MEM_NEW(struct metrics_port);
    p->api = api;
    o.owner = p;
    fd = serve_listen_tcp(&s->settings.metrics, err);
    if (fd >= 0)
        p->serve = serve_new(s->loop, fd, &o, err);
    if (p->serve && metrics_port_certify(p, err) == 0)
        return p;
    metrics_port_free(p);
    return NULL;
}

void metrics_port_free(struct metrics_port *p)
{
    if (!p)
        return;
    serve_free(p->serve);
    mem_free(p);
}
