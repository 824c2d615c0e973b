#include "mesh/snapshot/telemetry.h"
#include "mesh/snapshot/snapshot.h"
#include "mesh/snapshot/trace_rule.h"

static void free_rules(const struct telemetry_rules *r)
{
    for (size_t i = 0; i < r->group_count; i++) {
        for (size_t k = 0; k < r->groups[i].tag_count; k++)
            cel_free(r->groups[i].tags[k].value);
    }
    for (size_t i = 0; i < r->use_count; i++)
        cel_free(r->uses[i].filter);
}

static void free_format(const struct access_log_format *f)
{
    for (size_t i = 0; i < f->count; i++)
        cel_free(f->pieces[i].expression);
}

void telemetry_done(struct telemetry_set *t)
{
    for (size_t i = 0; i < t->log_count; i++) {
        free_format(&t->logs[i].format);
        for (size_t k = 0; k < t->logs[i].label_count; k++)
            free_format(&t->logs[i].labels[k].value);
    }
    if (t->caller)
        free_rules(t->caller);
    for (size_t i = 0; i < t->server_count; i++)
        free_rules(&t->servers[i]);
}

bool telemetry_variable(const struct telemetry_rules *r, struct str name, struct str *out)
{
    for (size_t i = 0; r && i < r->variables.count; i++) {
        if (str_eq(r->variables.items[i].key, name)) {
            *out = r->variables.items[i].value;
            return true;
        }
    }
    return false;
}

/* ---- JSON ---- */

static void print_group(const struct metric_group *g, struct json_writer *w)
{
    static const char *const names[STANDARD_METRICS] = {
        [STANDARD_REQUESTS] = "REQUEST_COUNT",
        [STANDARD_DURATION] = "REQUEST_DURATION",
        [STANDARD_REQUEST_BYTES] = "REQUEST_SIZE",
        [STANDARD_RESPONSE_BYTES] = "RESPONSE_SIZE",
        [STANDARD_REQUEST_MESSAGES] = "GRPC_REQUEST_MESSAGES",
        [STANDARD_RESPONSE_MESSAGES] = "GRPC_RESPONSE_MESSAGES",
        [STANDARD_TCP_OPENED] = "TCP_OPENED_CONNECTIONS",
        [STANDARD_TCP_CLOSED] = "TCP_CLOSED_CONNECTIONS",
        [STANDARD_TCP_SENT] = "TCP_SENT_BYTES",
        [STANDARD_TCP_RECEIVED] = "TCP_RECEIVED_BYTES",
    };

    json_object(w, NULL);
    json_array(w, "metrics");
    for (size_t m = 0; m < STANDARD_METRICS; m++) {
        if (g->metrics & BIT(m))
            json_cstr(w, NULL, names[m]);
    }
    json_end(w);
    json_array(w, "labels");
    for (size_t i = 0; i < g->tag_count; i++) {
        json_object(w, NULL);
        json_str(w, "name", g->tags[i].name);
        json_str_if(w, "value", g->tags[i].text);
        json_end(w);
    }
    json_end(w);
    json_end(w);
}

static void print_rules(const struct telemetry_set *t, const struct telemetry_rules *r,
                        struct json_writer *w)
{
    json_object(w, NULL);
    json_str(w, "workload", r->workload);
    json_str_if(w, "namespace", r->ns);
    json_array(w, "groups");
    for (size_t i = 0; i < r->group_count; i++)
        print_group(&r->groups[i], w);
    json_end(w);
    json_array(w, "logs");
    for (size_t i = 0; i < r->use_count; i++) {
        json_object(w, NULL);
        json_uint(w, "log", r->uses[i].log);
        json_str_if(w, "file", t->logs[r->uses[i].log].file);
        json_str_if(w, "filter", r->uses[i].text);
        json_end(w);
    }
    json_end(w);
    if (r->variables.count > 0) {
        json_array(w, "variables");
        for (size_t i = 0; i < r->variables.count; i++)
            json_str(w, NULL, r->variables.items[i].key);
        json_end(w);
    }
    json_end(w);
}

void telemetry_print(const struct telemetry_set *t, struct json_writer *w)
{
    json_object(w, NULL);
    json_key(w, STR("callers"));
    if (t->caller)
        print_rules(t, t->caller, w);
    else
        json_null(w, NULL);
    json_array(w, "services");
    for (size_t i = 0; i < t->server_count; i++)
        print_rules(t, &t->servers[i], w);
    json_end(w);
    json_end(w);
}

const struct telemetry_rules *snapshot_telemetry(const struct snapshot *s, const struct listener *l)
{
    const struct telemetry_set *t = &s->telemetry;

    if (l->kind == LISTENER_OUTBOUND)
        return t->caller;
    for (size_t i = 0; i < t->server_count; i++) {
        if (str_eq(t->servers[i].workload, l->workload) && str_eq(t->servers[i].ns, l->workload_ns))
            return &t->servers[i];
    }
    return NULL;
}

const struct trace_rule *snapshot_trace_rule(const struct snapshot *s, const struct listener *l)
{
    const struct trace_rules *all = s->traces;

    if (!all)
        return NULL;
    if (l->kind == LISTENER_OUTBOUND)
        return all->callers;
    for (size_t i = 0; i < all->service_count; i++) {
        if (str_eq(all->services[i].workload, l->workload) &&
            str_eq(all->services[i].ns, l->workload_ns))
            return &all->services[i];
    }
    return NULL;
}
