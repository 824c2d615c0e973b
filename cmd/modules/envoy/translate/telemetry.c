/* Access logs and traces. Istio's metrics are a filter of Istio's own build, so an Envoy shows its
 * own statistics. */
#include "cmd/modules/envoy/translate/piece.h"

#include "mesh/snapshot/trace_rule.h"

#define JOURNAL STR("/run/systemd/journal/socket")

/* ---- access logs ---- */

/* Standard streams have their own loggers: /dev/stdout cannot be opened if it is a socket, as under
 * systemd. */
static struct msg add_logger(struct translator *t, struct msg m, struct str file)
{
    const bool is_refused = t->in->refused_logs && map_get(t->in->refused_logs, file);

    if (is_refused)
        envoy_problem(t,
                      "Envoy has refused listeners that log to %.*s, and logs to standard output; "
                      "let it write to that file, and restart it",
                      STR_ARG(file));
    if (is_refused || file.n == 0 || str_eq(file, JOURNAL) || str_eq(file, STR("/dev/stdout")))
        return msg_extension(m, "", "envoy.access_loggers.stdout", MSG_STDOUT_ACCESS_LOG);
    if (str_eq(file, STR("/dev/stderr")))
        return msg_extension(m, "", "envoy.access_loggers.stderr", MSG_STDERR_ACCESS_LOG);
    m = msg_extension(m, "", "envoy.access_loggers.file", MSG_FILE_ACCESS_LOG);
    msg_text(m, "path", file);
    map_put(&t->out->log_files, file, t->in->subscriptions);
    return m;
}

static void fill_file_log(struct translator *t, struct msg m, const struct access_log_target *log)
{
    m = add_logger(t, m, log->file);
    if (log->format.source)
        envoy_log_format(t, msg_at(m, "log_format"), &log->format);
}

static void add_log(struct translator *t, struct msg proxy, const struct log_use *use)
{
    const struct access_log_target *log = &t->rules->telemetry.logs[use->log];
    struct msg m;

    if (log->file.n == 0 && use->log > 0) /* a collector counts only while it has a service */
        envoy_reads_services(t);
    if (log->collector) {
        envoy_problem(
            t, "Envoy sends no access logs to the provider %.*s; use one with envoyFileAccessLog",
            STR_ARG(log->collector->provider));
        return;
    }
    if (log->file.n == 0 && (use->log > 0 || !use->is_asked))
        return;
    m = msg_at(proxy, "access_log[]");
    fill_file_log(t, m, log);
    if (use->filter && envoy_has_attributes(t, use->filter, use->text))
        msg_text(msg_extension(m, "filter.extension_filter",
                               "envoy.access_loggers.extension_filters.cel", MSG_EXPRESSION_FILTER),
                 "expression", use->text);
}

void envoy_access_logs(struct translator *t, struct msg proxy, const struct listener *l)
{
    const struct telemetry_rules *r = snapshot_telemetry(t->rules, l);

    if (!r)
        add_log(t, proxy, &(struct log_use){0});
    for (size_t i = 0; r && i < r->use_count; i++)
        add_log(t, proxy, &r->uses[i]);
}

/* ---- traces ---- */

static void add_zipkin(struct msg tracing, const struct trace_rule *r)
{
    struct msg m = msg_extension(tracing, "provider", "envoy.tracers.zipkin", MSG_ZIPKIN_CONFIG);

    msg_text(m, "collector_cluster", r->target.cluster);
    msg_text(m, "collector_hostname", r->target.authority);
    msg_text(m, "collector_endpoint", r->target.path);
    msg_word(m, "collector_endpoint_version", "HTTP_JSON");
    msg_bool(m, "trace_id_128bit", !r->has_short_ids);
    msg_bool(m, "shared_span_context", false);
}

static void add_otlp(struct translator *t, struct msg tracing, const struct trace_rule *r)
{
    struct msg m = msg_extension(tracing, "provider", "envoy.tracers.opentelemetry",
                                 MSG_OPEN_TELEMETRY_CONFIG);
    const struct export_target *to = &r->target;
    bool is_grpc = to->protocol == EXPORT_OTLP_GRPC;

    msg_text(m, "service_name", r->service);
    if (is_grpc)
        envoy_grpc_service(msg_at(m, "grpc_service"), to->cluster, to->authority, to->timeout_ms);
    else
        envoy_http_uri(
            msg_at(m, "http_service.http_uri"),
            arena_printf(m.arena, "http://%.*s%.*s", STR_ARG(to->authority), STR_ARG(to->path)),
            to->cluster, to->timeout_ms);
    for (size_t i = 0; i < to->header_count; i++) {
        const struct export_header *h = &to->headers[i];
        struct msg header;

        if (str_eq(h->name, STR("content-type"))) { /* it would mislabel what Envoy sends */
            if (to->is_json)
                envoy_problem(t,
                              "provider %.*s: Envoy sends spans as protobuf, not as JSON; remove "
                              "the header Content-Type",
                              STR_ARG(to->provider));
            continue;
        }
        if (h->variable.n) {
            envoy_problem(t,
                          "provider %.*s: Envoy does not read the header %.*s from the "
                          "environment; give its value",
                          STR_ARG(to->provider), STR_ARG(h->name));
            continue;
        }
        header = msg_at(m, is_grpc ? "grpc_service.initial_metadata[]"
                                   : "http_service.request_headers_to_add[].header");
        envoy_header_value(t, header, h->name, &(struct header_format){.text = h->value});
        if (!is_grpc && str_has(h->value, '%')) /* no spelling suits both versions */
            envoy_note(t, arena_printf(m.arena,
                                       "provider %.*s: Envoy 1.36 doubles each '%%' in the header "
                                       "%.*s; use gRPC, or Envoy 1.40",
                                       STR_ARG(to->provider), STR_ARG(h->name)));
    }
}

static void add_tag(struct translator *t, struct msg tracing, const struct trace_tag *tag)
{
    const struct attribute_ref *a = tag->value.count == 1 ? &tag->value.pieces[0].attribute : NULL;
    struct msg m = msg_new(tracing.arena);
    struct str value;

    if (telemetry_variable(snapshot_telemetry(t->rules, t->listener), tag->variable, &value) &&
        tag->variable.n) {
        msg_opt_text(m, "literal.value", value.n ? value : tag->otherwise);
    } else if (tag->variable.n) {
        msg_text(m, "environment.name", tag->variable);
        msg_opt_text(m, "environment.default_value", tag->otherwise);
    } else if (a && a->id == ATTRIBUTE_REQ && !a->other.n) {
        msg_text(m, "request_header.name", a->name);
        msg_opt_text(m, "request_header.default_value", tag->otherwise);
    } else if (tag->value.count == 0) {
        msg_opt_text(m, "literal.value", tag->value.text);
    } else {
        envoy_problem(t,
                      "spans of Envoy lack the tag %.*s; use literal, environment or header in "
                      "place of formatter",
                      STR_ARG(tag->name));
    }
    if (m.node->count == 0)
        return;
    msg_text(m, "tag", tag->name);
    msg_put(tracing, "custom_tags[]", m.node);
}

void envoy_tracing(struct translator *t, struct msg manager, const struct listener *l)
{
    const struct trace_rule *r = snapshot_trace_rule(t->rules, l);
    struct msg m;

    if (!r)
        return;
    if (r->is_hidden) {
        envoy_problem(t, "Envoy cannot report spans without passing the trace on, and reports "
                         "none; remove disableContextPropagation");
        return;
    }
    envoy_need(t, r->target.pending);
    m = msg_at(manager, "tracing");
    msg_double(m, "random_sampling.value", 100.0 * r->share / TRACE_SHARE_ALL);
    msg_opt_uint(m, "max_path_tag_length", r->path_max);
    for (size_t i = 0; i < r->tag_count; i++)
        add_tag(t, m, &r->tags[i]);
    if (r->target.protocol == EXPORT_ZIPKIN)
        add_zipkin(m, r);
    else
        add_otlp(t, m, r);
    if (!r->by_request_id)
        msg_bool(msg_any(msg_at(manager, "request_id_extension.typed_config"),
                         MSG_UUID_REQUEST_ID_CONFIG),
                 "use_request_id_for_trace_sampling", false);
}
