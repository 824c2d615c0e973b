/* Compile the tracing settings of the MeshConfig and of Telemetry documents into one rule for this
 * host's callers and one for each of its services.
 */
#include "mesh/compile/parts.h"

#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/telemetry.h"
#include "mesh/snapshot/trace_rule.h"

#define SHARE_DEFAULT 1.0 /* per cent */
#define PATH_DEFAULT  256u

/* The settings of one workload and side. Documents override the MeshConfig field by field. */
struct settings {
    struct str provider; /* empty: none */
    double percent;
    bool is_disabled, by_request_id, has_istio_tags, is_hidden;
    const struct named_tag *tags;
    size_t tag_count;
};

static const struct mesh_sampling *mesh_sampling(const struct compiler *b)
{
    return b->mesh && b->mesh->proxy ? b->mesh->proxy->tracing : NULL;
}

static void apply_mesh_config(const struct compiler *b, struct settings *s)
{
    const struct default_providers *d = b->mesh ? b->mesh->default_providers : NULL;
    const struct mesh_sampling *sampling = mesh_sampling(b);

    if (d && d->tracing_count && b->mesh->enable_tracing)
        s->provider = d->tracing[0];
    s->percent = sampling ? sampling->percent : SHARE_DEFAULT;
}

static void apply_entry(const struct tracing *t, struct settings *s)
{
    if (t->providers_count)
        s->provider = t->providers[0].name;
    if (t->has_sampling)
        s->percent = t->sampling;
    if (t->has_disabled)
        s->is_disabled = t->disabled;
    if (t->has_by_request_id)
        s->by_request_id = t->by_request_id;
    if (t->has_istio_tags)
        s->has_istio_tags = t->istio_tags;
    if (t->has_hidden)
        s->is_hidden = t->hidden;
    if (t->tags_count) {
        s->tags = t->tags;
        s->tag_count = t->tags_count;
    }
}

/* `s` NULL: the callers of this host. */
static void apply_documents(const struct compiler *b, const struct local_service *s,
                            struct settings *out)
{
    enum telemetry_mode side = s && !s->is_gateway ? TELEMETRY_SERVER : TELEMETRY_CLIENT;
    const struct object *levels[TELEMETRY_LEVELS];

    compile_telemetry_levels(b, s, levels);
    for (size_t i = 0; i < TELEMETRY_LEVELS; i++) {
        const struct telemetry *t = levels[i] ? levels[i]->spec : NULL;

        for (size_t k = 0; t && k < t->tracing_count; k++) {
            if (t->tracing[k].match.mode == TELEMETRY_BOTH || t->tracing[k].match.mode == side)
                apply_entry(&t->tracing[k], out);
        }
    }
}

static void warn_provider(struct compiler *b, struct str name, const char *why)
{
    findings_add(b->f, FIND_REFERENCE, SEVERITY_WARNING,
                 "traces go to the provider \"%.*s\", but %s: no spans are reported", STR_ARG(name),
                 why);
}

static bool find_target(struct compiler *b, struct str name, struct trace_rule *r)
{
    static const struct export_target zipkin = {.protocol = EXPORT_ZIPKIN,
                                                .path = STR_INIT("/api/v2/spans")};
    static const struct export_target otlp = {
        .protocol = EXPORT_OTLP_GRPC,
        .path = STR_INIT("/opentelemetry.proto.collector.trace.v1.TraceService/Export")};
    const struct extension_provider *p = compile_provider(b, name);
    const struct collector *c = !p ? NULL : p->zipkin ? p->zipkin : p->otel;
    const struct mesh_sampling *sampling = mesh_sampling(b);

    if (!c) {
        warn_provider(b, name, p ? "it takes no traces" : "the MeshConfig has none of that name");
        return false;
    }
    r->has_short_ids = c->has_short_ids;
    r->has_w3c = c->has_w3c;
    r->has_usual_names = c->has_usual_names;
    r->has_environment = c->has_usual_names || (c->detectors && c->detectors->environment);
    r->path_max = c->has_tag_length_max || !sampling ? c->tag_length_max : sampling->tag_length_max;
    if (compile_export_target(b, &b->out->arena, name, c, p->zipkin ? &zipkin : &otlp, &r->target))
        return true;
    warn_provider(b, name, "there is no such service");
    return false;
}

static struct header_format header_value_of(struct arena *a, struct str name)
{
    struct header_piece *piece = ARENA_NEW(a, struct header_piece);

    piece->attribute = (struct attribute_ref){.id = ATTRIBUTE_REQ, .name = arena_lower(a, name)};
    return (struct header_format){.text = piece->attribute.name, .pieces = piece, .count = 1};
}

static void fill_tags(struct arena *a, const struct settings *s, struct trace_rule *r)
{
    r->tags = ARENA_ARRAY(a, s->tag_count, struct trace_tag);
    for (size_t i = 0; i < s->tag_count; i++) {
        const struct custom_tag *from = &s->tags[i].value;
        struct trace_tag *to = &r->tags[r->tag_count++];

        to->name = arena_str(a, s->tags[i].key);
        if (from->literal) {
            to->value = header_format_literal(a, from->literal->value);
        } else if (from->environment) {
            to->variable = arena_str(a, from->environment->name);
            to->otherwise = arena_str(a, from->environment->otherwise);
        } else if (from->header) {
            to->value = header_value_of(a, from->header->name);
            to->otherwise = arena_str(a, from->header->otherwise);
        } else if (from->formatter) {
            to->value = header_format_compile(a, from->formatter->value);
        }
    }
}

static struct str name_of(const struct compiler *b, const struct workload_labels *who)
{
    enum tracing_name how =
        b->mesh && b->mesh->proxy ? b->mesh->proxy->tracing_name : TRACING_APP_AND_NAMESPACE;
    bool has_app = how == TRACING_APP_AND_NAMESPACE && !str_eq(who->app, STR("unknown"));
    struct str name = has_app ? who->app : who->canonical_service;

    return how == TRACING_SERVICE
               ? arena_str(&b->out->arena, name)
               : arena_printf(&b->out->arena, "%.*s.%.*s", STR_ARG(name), STR_ARG(who->ns));
}

/* Returns false if the workload's requests are not traced. */
static bool fill_rule(struct compiler *b, const struct local_service *local,
                      const struct workload_labels *who, struct trace_rule *r)
{
    struct arena *a = &b->out->arena;
    struct settings s = {.by_request_id = true, .has_istio_tags = true};

    apply_mesh_config(b, &s);
    apply_documents(b, local, &s);
    if (s.is_disabled || s.provider.n == 0 || !find_target(b, s.provider, r))
        return false;
    r->workload = arena_str(a, who->workload);
    r->ns = arena_str(a, who->ns);
    r->service = name_of(b, who);
    r->mesh = arena_str(a, b->mesh && b->mesh->proxy && b->mesh->proxy->mesh_id.n
                               ? b->mesh->proxy->mesh_id
                               : b->c->trust_domain);
    r->share = (unsigned)(s.percent * TRACE_SHARE_ALL / 100 + 0.5);
    r->by_request_id = s.by_request_id;
    r->has_istio_tags = s.has_istio_tags;
    r->is_hidden = s.is_hidden;
    fill_tags(a, &s, r);
    return true;
}

void compile_tracing(struct compiler *b)
{
    const size_t served = b->as ? 0 : b->self->service_count;
    struct arena *a = &b->out->arena;
    struct trace_rules *t = ARENA_NEW(a, struct trace_rules);
    struct trace_rule *callers = ARENA_NEW(a, struct trace_rule);

    if (fill_rule(b, NULL, &b->who, callers))
        t->callers = callers;
    t->services = ARENA_ARRAY(a, served, struct trace_rule);
    for (size_t i = 0; i < served; i++) {
        const struct local_service *s = &b->self->services[i];
        struct workload_labels who;

        compile_who_is(&b->tmp, &s->labels, s->name, s->ns, &who);
        if (fill_rule(b, s, &who, &t->services[t->service_count]))
            t->service_count++;
    }
    if (t->callers || t->service_count)
        b->out->traces = t;
}
