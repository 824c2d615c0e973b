/* Compile Telemetry and ProxyConfig documents and the MeshConfig into rules for this host's
 * workloads: metrics with their labels, access logs and variables. One document of a kind applies
 * at each level (mesh, namespace, workload), and overrides the level before it.
 */
#include "mesh/compile/parts.h"

#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/proxy_config.h"
#include "mesh/kinds/telemetry.h"

static const struct str mesh_log_name = STR_INIT("envoy"), prometheus_name = STR_INIT("prometheus");

/* The subject of the rules: a service or gateway of this host, or its callers. */
struct subject {
    struct compiler *b;
    enum telemetry_mode mode;
    const struct object *levels[TELEMETRY_LEVELS];
};

/* ---- documents ---- */

static int level_of(const struct compiler *b, const struct object *o, const struct local_service *s,
                    struct str ns, const struct labels *labels)
{
    const struct policy_target *target = catalog_policy_target(o);
    bool is_attached = policy_target_at(target, 0) != NULL;

    if (!is_attached && target->selector.labels.count == 0)
        return str_eq(o->meta.ns, b->c->root_namespace) ? 0 : str_eq(o->meta.ns, ns) ? 1 : -1;
    if (!str_eq(o->meta.ns, ns))
        return -1;
    if (is_attached)
        return s && catalog_is_for(b->c, o->meta.ns, target, s) ? 2 : -1;
    return labels_match(labels, &target->selector.labels) ? 2 : -1;
}

static void find_levels(const struct compiler *b, enum kind_id kind, const struct local_service *s,
                        const struct object *out[TELEMETRY_LEVELS])
{
    struct str ns = s ? s->ns : b->ns;
    const struct labels *labels = s ? &s->labels : b->labels;

    for (size_t i = 0; i < TELEMETRY_LEVELS; i++)
        out[i] = NULL;
    for (size_t i = 0; i < b->observing.count; i++) {
        const struct object *o = b->observing.items[i];
        int level = o->meta.kind->id == kind ? level_of(b, o, s, ns, labels) : -1;

        if (level >= 0 && (!out[level] || object_older_first(o, out[level]) < 0))
            out[level] = o;
    }
}

void compile_telemetry_levels(const struct compiler *b, const struct local_service *s,
                              const struct object *out[TELEMETRY_LEVELS])
{
    find_levels(b, KIND_TELEMETRY, s, out);
}

static bool matches_mode(const struct subject *x, enum telemetry_mode mode)
{
    return mode == TELEMETRY_BOTH || mode == x->mode;
}

/* A mistyped name must not turn off metrics or logs silently. The warning is given once for all
 * workloads. */
static void warn_provider(const struct compiler *b, struct str name, const char *what)
{
    struct str text = arena_printf(
        b->f->arena,
        "%s go to the provider \"%.*s\", but the MeshConfig has none of this name that takes them",
        what, STR_ARG(name));

    for (const struct finding *x = b->f->first; x; x = x->next) {
        if (str_eq(x->detail, text))
            return;
    }
    findings_add(b->f, FIND_REFERENCE, SEVERITY_WARNING, "%.*s", STR_ARG(text));
}

/* ---- metrics ---- */

struct tag_choice {
    struct str name, value; /* an expression; empty: the label is removed */
};

struct metric_choice {
    bool is_off;
    struct tag_choice *tags;
    size_t count, cap;
};

static bool is_prometheus(const struct compiler *b, struct str name)
{
    const struct extension_provider *p = compile_provider(b, name);
    bool is_match = p ? p->prometheus != NULL : str_eq(name, prometheus_name);

    if (!is_match)
        warn_provider(b, name, "metrics");
    return is_match;
}

static bool has_default_prometheus(const struct compiler *b)
{
    const struct default_providers *d = b->mesh ? b->mesh->default_providers : NULL;
    bool found = !d || d->metrics_count == 0;

    for (size_t i = 0; !found && i < d->metrics_count; i++)
        found = is_prometheus(b, d->metrics[i]);
    return found;
}

/* Make a valid Prometheus label name: other characters become '_'. */
static struct str label_name(struct arena *a, struct str name)
{
    struct str copy = arena_printf(
        a, "%s%.*s", name.n > 0 && name.p[0] >= '0' && name.p[0] <= '9' ? "_" : "", STR_ARG(name));
    char *p = arena_alloc(a, copy.n + 1);

    for (size_t i = 0; i < copy.n; i++) {
        char c = copy.p[i];
        bool fits = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');

        p[i] = (char)(fits ? c : '_');
    }
    return (struct str){p, copy.n};
}

/* Keys that become the same name are one label: Prometheus refuses a page that repeats one. */
static void choose_tag(struct compiler *b, struct metric_choice *c,
                       const struct named_override *from)
{
    struct tag_choice tag = {label_name(&b->tmp, from->key),
                             from->value.operation == TAG_REMOVE ? STR_NONE : from->value.value};

    if (telemetry_is_reserved_label(tag.name))
        return;
    for (size_t i = 0; i < c->count; i++) {
        if (str_eq(c->tags[i].name, tag.name)) {
            c->tags[i] = tag;
            return;
        }
    }
    c->tags = compile_room(&b->tmp, c->tags, c->count, &c->cap, sizeof(*c->tags));
    c->tags[c->count++] = tag;
}

static bool matches_metric(const struct metric_match *match, enum standard_metric m)
{
    static const enum metric_name names[STANDARD_METRICS] = {
        [STANDARD_REQUESTS] = METRIC_REQUEST_COUNT,
        [STANDARD_DURATION] = METRIC_REQUEST_DURATION,
        [STANDARD_REQUEST_BYTES] = METRIC_REQUEST_SIZE,
        [STANDARD_RESPONSE_BYTES] = METRIC_RESPONSE_SIZE,
        [STANDARD_REQUEST_MESSAGES] = METRIC_GRPC_REQUEST_MESSAGES,
        [STANDARD_RESPONSE_MESSAGES] = METRIC_GRPC_RESPONSE_MESSAGES,
        [STANDARD_TCP_OPENED] = METRIC_TCP_OPENED_CONNECTIONS,
        [STANDARD_TCP_CLOSED] = METRIC_TCP_CLOSED_CONNECTIONS,
        [STANDARD_TCP_SENT] = METRIC_TCP_SENT_BYTES,
        [STANDARD_TCP_RECEIVED] = METRIC_TCP_RECEIVED_BYTES,
    };

    return match->custom_metric.n == 0 &&
           (match->metric == METRIC_ALL || match->metric == names[m]);
}

static void choose_metrics(struct subject *x, const struct metrics_override *o,
                           struct metric_choice *choices)
{
    for (size_t m = 0; m < STANDARD_METRICS; m++) {
        if (!matches_mode(x, o->match.mode) || !matches_metric(&o->match, (enum standard_metric)m))
            continue;
        if (o->has_disabled)
            choices[m].is_off = o->disabled;
        for (size_t i = 0; i < o->tags_count; i++)
            choose_tag(x->b, &choices[m], &o->tags[i]);
    }
}

/* Overrides apply to Prometheus only. Returns false if no provider collects metrics. */
static bool read_metrics(struct subject *x, struct metric_choice *choices, int64_t *report_ms)
{
    bool uses_prometheus = has_default_prometheus(x->b);

    for (size_t l = 0; l < TELEMETRY_LEVELS; l++) {
        const struct telemetry *t = x->levels[l] ? x->levels[l]->spec : NULL;

        for (size_t i = 0; t && i < t->metrics_count; i++) {
            const struct metrics *m = &t->metrics[i];

            for (size_t k = 0; k < m->providers_count; k++)
                uses_prometheus =
                    (k > 0 && uses_prometheus) || is_prometheus(x->b, m->providers[k].name);
            if (uses_prometheus)
                *report_ms = compile_ms_or(m->reporting_interval_ns, LIMIT_REPORT_MS);
            for (size_t k = 0; uses_prometheus && k < m->overrides_count; k++)
                choose_metrics(x, &m->overrides[k], choices);
        }
    }
    return uses_prometheus;
}

/* A label whose expression does not compile stays unchanged, as the warning at apply says. */
static size_t make_tags(struct compiler *b, const struct metric_choice *c, struct metric_tag **out)
{
    struct arena *a = &b->out->arena;
    struct metric_tag *tags = ARENA_ARRAY(a, c->count + 1, struct metric_tag);
    struct err err;
    size_t n = 0;

    for (size_t i = 0; i < c->count; i++) {
        struct metric_tag tag = {.name = arena_str(a, c->tags[i].name)};

        tag.text = arena_str(a, c->tags[i].value);
        if (tag.text.n > 0)
            tag.value = cel_compile(a, tag.text, &err);
        if ((tag.value || c->tags[i].value.n == 0) && tag.name.n > 0)
            tags[n++] = tag;
    }
    *out = tags;
    return n;
}

static bool has_same_tags(const struct metric_choice *a, const struct metric_choice *b)
{
    bool same = a->count == b->count;

    for (size_t i = 0; same && i < a->count; i++)
        same =
            str_eq(a->tags[i].name, b->tags[i].name) && str_eq(a->tags[i].value, b->tags[i].value);
    return same;
}

static void make_metrics(struct subject *x, struct telemetry_rules *out)
{
    struct metric_choice choices[STANDARD_METRICS] = {0};
    const struct metric_choice *of[STANDARD_METRICS]; /* each group */
    struct metric_group *groups =
        ARENA_ARRAY(&x->b->out->arena, STANDARD_METRICS, struct metric_group);
    bool is_counted;

    out->groups = groups;
    out->report_ms = LIMIT_REPORT_MS;
    is_counted = read_metrics(x, choices, &out->report_ms);
    for (size_t m = 0; is_counted && m < STANDARD_METRICS; m++) {
        size_t g = 0;
        struct metric_tag *tags;

        if (choices[m].is_off)
            continue;
        while (g < out->group_count && !has_same_tags(of[g], &choices[m]))
            g++;
        if (g == out->group_count) {
            of[out->group_count++] = &choices[m];
            groups[g].tag_count = make_tags(x->b, &choices[m], &tags);
            groups[g].tags = tags;
        }
        groups[g].metrics |= BIT(m);
        for (size_t i = 0; i < groups[g].tag_count; i++)
            out->has_values = out->has_values || groups[g].tags[i].value;
    }
}

/* ---- access logs ---- */

struct log_choice {
    struct str name; /* of the provider */
    const struct log_filter *filter;
    bool is_on;
    int level; /* the last level that named it; -1: the mesh's default */
};

/* The most specific level that names any providers decides which there are. */
struct log_choices {
    struct log_choice *items;
    size_t count, cap;
    int level;
};

static struct log_choice *choice_of(struct subject *x, struct log_choices *c, struct str name)
{
    for (size_t i = 0; i < c->count; i++) {
        if (str_eq(c->items[i].name, name))
            return &c->items[i];
    }
    c->items = compile_room(&x->b->tmp, c->items, c->count, &c->cap, sizeof(*c->items));
    c->items[c->count] = (struct log_choice){.name = name, .level = -1};
    return &c->items[c->count++];
}

struct names {
    const struct str *items;
    size_t count;
};

static struct names default_logs(const struct compiler *b)
{
    const struct default_providers *d = b->mesh ? b->mesh->default_providers : NULL;

    return d && d->access_logging_count ? (struct names){d->access_logging, d->access_logging_count}
                                        : (struct names){&mesh_log_name, 1};
}

static struct names names_of(struct compiler *b, const struct access_logging *l)
{
    struct str *names = ARENA_ARRAY(&b->tmp, l->providers_count, struct str);

    for (size_t i = 0; i < l->providers_count; i++)
        names[i] = l->providers[i].name;
    return (struct names){names, l->providers_count};
}

static void choose_logs(struct subject *x, const struct access_logging *l, struct names names,
                        struct log_choices *c)
{
    for (size_t i = 0; i < names.count; i++) {
        struct log_choice *choice = choice_of(x, c, names.items[i]);

        choice->is_on = !l->disabled;
        if (l->filter || l->providers_count > 0)
            choice->filter = l->filter;
        if (l->providers_count > 0)
            choice->level = c->level;
    }
}

/* An entry without providers refers to those of the previous entry, or else to the mesh's. Returns
 * false if no document has an entry. */
static bool read_logs(struct subject *x, struct log_choices *c)
{
    struct names names = default_logs(x->b);
    bool found = false;

    c->level = -1;
    for (int l = 0; l < TELEMETRY_LEVELS; l++) {
        const struct telemetry *t = x->levels[l] ? x->levels[l]->spec : NULL;

        for (size_t i = 0; t && i < t->access_logging_count; i++) {
            const struct access_logging *log = &t->access_logging[i];

            if (!matches_mode(x, log->match.mode))
                continue;
            found = true;
            if (log->providers_count > 0) {
                names = names_of(x->b, log);
                c->level = l;
            }
            choose_logs(x, log, names, c);
        }
    }
    return found;
}

static bool is_log(const struct extension_provider *p)
{
    return p->file_log || p->otel_log;
}

/* Find the index of the provider's log. Returns false if it writes none. */
static bool find_log(struct compiler *b, struct str name, size_t *out)
{
    const struct extension_provider *p = compile_provider(b, name);

    *out = 0;
    if (!p && str_eq(name, mesh_log_name))
        return true;
    if (!p || !is_log(p)) {
        warn_provider(b, name, "access logs");
        return false;
    }
    for (size_t i = 0; i < b->mesh->providers_count; i++) {
        *out += is_log(&b->mesh->providers[i]);
        if (&b->mesh->providers[i] == p)
            break;
    }
    return true;
}

static void add_use(struct subject *x, const struct log_choice *c, bool is_asked,
                    struct log_use *uses, size_t *count)
{
    struct log_use use = {.is_asked = is_asked};
    struct err err;

    if (!c->is_on || !find_log(x->b, c->name, &use.log))
        return;
    if (c->filter) {
        use.text = arena_str(&x->b->out->arena, c->filter->expression);
        use.filter = cel_compile(&x->b->out->arena, use.text, &err);
    }
    if (c->filter && !use.filter) /* apply rejects an expression that does not compile */
        return;
    uses[(*count)++] = use;
    x->b->out->telemetry.logs[use.log].is_used |= is_asked || use.log > 0;
}

static void make_logs(struct subject *x, struct telemetry_rules *out)
{
    const struct default_providers *d = x->b->mesh ? x->b->mesh->default_providers : NULL;
    struct log_choices c = {0};
    struct log_use *uses;
    bool is_asked = read_logs(x, &c);

    if (!is_asked) {
        /* where accessLogFile, or the agent's settings, name a file */
        choice_of(x, &c, mesh_log_name)->is_on = true;
        for (size_t i = 0; d && i < d->access_logging_count; i++)
            choice_of(x, &c, d->access_logging[i])->is_on = true;
    }
    uses = ARENA_ARRAY(&x->b->out->arena, c.count + 1, struct log_use);
    for (size_t i = 0; i < c.count; i++) {
        if (c.items[i].level == c.level)
            add_use(x, &c.items[i], is_asked, uses, &out->use_count);
    }
    out->uses = uses;
}

/* ---- ProxyConfig ---- */

/* The most specific level comes first, and so wins. */
static struct labels make_variables(struct compiler *b,
                                    const struct object *const levels[TELEMETRY_LEVELS])
{
    struct arena *a = &b->out->arena;
    struct labels all = {0};
    size_t cap = 0;

    for (size_t l = TELEMETRY_LEVELS; l-- > 0;) {
        const struct proxy_config *p = levels[l] ? levels[l]->spec : NULL;

        for (size_t i = 0; p && i < p->environment.count; i++) {
            const struct label *v = &p->environment.items[i];

            all.items = compile_room(a, all.items, all.count, &cap, sizeof(*all.items));
            all.items[all.count++] = (struct label){arena_str(a, v->key), arena_str(a, v->value)};
        }
    }
    return all;
}

/* All workloads of a host share its agent, which gets the most threads that one asks for. */
static void add_concurrency(struct telemetry_set *t,
                            const struct object *const levels[TELEMETRY_LEVELS])
{
    for (size_t l = TELEMETRY_LEVELS; l-- > 0;) {
        const struct proxy_config *p = levels[l] ? levels[l]->spec : NULL;

        if (p && p->has_concurrency) {
            t->concurrency =
                MAX(t->concurrency, p->concurrency ? (uint32_t)p->concurrency : UINT32_MAX);
            return;
        }
    }
}

/* ---- rules ---- */

static bool is_default(const struct compiler *b,
                       const struct object *const levels[TELEMETRY_LEVELS])
{
    const struct default_providers *d = b->mesh ? b->mesh->default_providers : NULL;

    return !levels[0] && !levels[1] && !levels[2] &&
           !(d && (d->metrics_count || d->access_logging_count));
}

/* Returns false if the defaults apply. */
static bool make_rules(struct compiler *b, const struct local_service *s,
                       struct telemetry_rules *out)
{
    struct subject x = {.b = b, .mode = s && !s->is_gateway ? TELEMETRY_SERVER : TELEMETRY_CLIENT};
    const struct object *proxy[TELEMETRY_LEVELS];
    struct labels variables;

    compile_telemetry_levels(b, s, x.levels);
    find_levels(b, KIND_PROXY_CONFIG, s, proxy);
    if (s || b->self->service_count == 0) /* else a default would override the services' own */
        add_concurrency(&b->out->telemetry, proxy);
    variables = make_variables(b, proxy);
    if (is_default(b, x.levels) && variables.count == 0)
        return false;
    *out = (struct telemetry_rules){.variables = variables};
    if (s) {
        out->workload = arena_str(&b->out->arena, s->name);
        out->ns = arena_str(&b->out->arena, s->ns);
    }
    make_metrics(&x, out);
    make_logs(&x, out);
    return true;
}

static bool uses_client_cert(const struct access_log_format *f)
{
    for (size_t i = 0; i < f->count; i++) {
        switch (f->pieces[i].attribute.id) {
        case ATTRIBUTE_DOWNSTREAM_PEER_CERT:
        case ATTRIBUTE_DOWNSTREAM_PEER_SERIAL:
        case ATTRIBUTE_DOWNSTREAM_PEER_ISSUER:
        case ATTRIBUTE_DOWNSTREAM_PEER_CERT_START:
        case ATTRIBUTE_DOWNSTREAM_PEER_CERT_END:
            return true;
        default:
            break;
        }
    }
    return false;
}

static bool wants_client_cert(const struct access_log_target *t)
{
    for (size_t i = 0; i < t->label_count; i++) {
        if (uses_client_cert(&t->labels[i].value))
            return true;
    }
    return uses_client_cert(&t->format);
}

static void make_targets(struct compiler *b, struct telemetry_set *t)
{
    size_t count = b->mesh ? b->mesh->providers_count : 0;
    struct access_log_target *logs =
        ARENA_ARRAY(&b->out->arena, count + 1, struct access_log_target);

    compile_mesh_log(b, &logs[t->log_count++]);
    for (size_t i = 0; i < count; i++) {
        const struct extension_provider *p = &b->mesh->providers[i];

        if (p->file_log)
            compile_file_log(b, p->file_log, &logs[t->log_count++]);
        else if (p->otel_log)
            compile_collector_log(b, p, &logs[t->log_count++]);
    }
    for (size_t i = 0; i < t->log_count; i++)
        t->wants_client_cert |= wants_client_cert(&logs[i]);
    t->logs = logs;
}

void compile_telemetry(struct compiler *b)
{
    struct telemetry_set *t = &b->out->telemetry;
    const size_t served = b->as ? 0 : b->self->service_count;
    struct telemetry_rules *servers =
        ARENA_ARRAY(&b->out->arena, served + 1, struct telemetry_rules);
    struct telemetry_rules *caller = ARENA_NEW(&b->out->arena, struct telemetry_rules);

    make_targets(b, t);
    if (make_rules(b, NULL, caller))
        t->caller = caller;
    for (size_t i = 0; i < served; i++)
        t->server_count += make_rules(b, &b->self->services[i], &servers[t->server_count]);
    t->servers = servers;
}
