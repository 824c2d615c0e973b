#include "cmd/modules/kubernetes/cli/envoy_filter.h"

#include "cmd/modules/extensions/common/script_calls.h"
#include "cmd/modules/extensions/documents/wasm.h"
#include "cmd/modules/gateway_api/derive/nodes.h"
#include "mesh/kinds/object.h"

/* Limit (Documents): Patches of EnvoyFilters with one priority whose order `weft convert` keeps.
 * If exceeded: It warns. */
#define PATCHES_MAX  100
#define PRIORITY_MAX 1000000

#define ROOT_NAMESPACE "istio-system"

/* An EnvoyFilter of the input, or a TrafficExtension of the input or the output. */
struct surveyed {
    struct surveyed *next;
    struct str ns, name, created;
    int64_t priority;
    size_t patch_count; /* 0 for a TrafficExtension */
};

struct source {
    struct envoy_filters *all;
    struct surveyed self;
    size_t earlier_count; /* patches of other EnvoyFilters with this priority that come first */
    struct arena *a;
    struct findings *f;
    struct object_meta meta;
    const struct node *root, *spec;
    struct str clusters; /* for CLUSTERS_ANNOTATION */
};

#define REFUSE(s, at, ...)                                                                         \
    object_report((s)->f, &(s)->meta, at, FIND_UNSUPPORTED, SEVERITY_ERROR, __VA_ARGS__)
#define CAUTION(s, at, ...)                                                                        \
    object_report((s)->f, &(s)->meta, at, FIND_WARNING, SEVERITY_WARNING, __VA_ARGS__)

/* ---- reading; a field of a proto may be written in either of its spellings ---- */

static bool is_named(struct str key, struct str camel)
{
    size_t k = 0;

    for (size_t i = 0; i < key.n; i++) {
        if (key.p[i] != '_' && !str_eq_nocase(str_sub(key, i, 1), str_sub(camel, k++, 1)))
            return false;
    }
    return k == camel.n;
}

/* `path` has names between dots. `n` may be NULL. */
static const struct node *find(const struct node *n, const char *path)
{
    for (struct str rest = str_from(path), name; n && str_next(&rest, '.', &name);) {
        n = n->kind == NODE_MAP ? n->first : NULL;
        while (n && !is_named(n->key, name))
            n = n->next;
    }
    return n && n->kind != NODE_NULL ? n : NULL;
}

static struct str text_at(const struct node *n, const char *path)
{
    n = find(n, path);
    return n ? n->text : STR_NONE;
}

/* Refuse the members of `n` that are not among `known`, which are separated by blanks. */
static void allow_only(struct source *s, const struct node *n, const char *known)
{
    if (n && n->kind != NODE_MAP) {
        REFUSE(s, n, "%s cannot be converted here; a map belongs there", node_kind_name(n->kind));
        return;
    }
    for (const struct node *c = n ? n->first : NULL; c; c = c->next) {
        bool is_known = false;

        for (struct str rest = str_from(known), name; str_next(&rest, ' ', &name);)
            is_known = is_known || is_named(c->key, name);
        if (!is_known)
            REFUSE(s, c, "%.*s cannot be converted: a TrafficExtension has nothing like it",
                   STR_ARG(c->key));
    }
}

/* ---- the other documents ---- */

/* Return 0 unless `root` is an EnvoyFilter whose patches can be tried. */
static size_t count_patches(const struct node *root)
{
    const struct node *patches = find(root, "spec.configPatches");

    return str_eq(text_at(root, "kind"), STR("EnvoyFilter")) && patches &&
                   patches->kind == NODE_LIST && patches->count <= PATCHES_MAX
               ? patches->count
               : 0;
}

static struct surveyed describe(const struct node *root)
{
    struct surveyed x = {.ns = text_at(root, "metadata.namespace"),
                         .name = text_at(root, "metadata.name"),
                         .created = text_at(root, "metadata.creationTimestamp"),
                         .patch_count = count_patches(root)};

    if (x.ns.n == 0)
        x.ns = STR("default");
    if (!str_int(text_at(root, "spec.priority"), -PRIORITY_MAX, PRIORITY_MAX, &x.priority))
        x.priority = 0;
    return x;
}

static void remember(struct envoy_filters *all, struct arena *a, struct surveyed x)
{
    x.next = all->first;
    all->first = ARENA_NEW(a, struct surveyed);
    *all->first = x;
}

const struct node *envoy_filter_survey(void *arg, const struct node *root,
                                       const struct node_document *doc, struct arena *a,
                                       struct findings *f)
{
    (void)doc;
    (void)f;
    if (count_patches(root) > 0 || str_eq(text_at(root, "kind"), STR("TrafficExtension")))
        remember(arg, a, describe(root));
    return node_new(a, NODE_LIST);
}

/* Within a priority, Istio applies those of the root namespace first, then by age and name. */
static bool comes_before(const struct surveyed *a, const struct surveyed *b)
{
    int ages = str_cmp(a->created, b->created);

    if (a->priority != b->priority)
        return false;
    if (!str_eq(a->ns, b->ns))
        return str_eq(a->ns, STR(ROOT_NAMESPACE));
    return (ages ? ages : str_cmp(a->name, b->name)) < 0;
}

/* An EnvoyFilter with one patch passes on its own name. */
static bool is_taken(const struct source *s, struct str name)
{
    for (const struct surveyed *x = s->all->first; x; x = x->next) {
        if (x->patch_count <= 1 && str_eq(x->ns, s->self.ns) && str_eq(x->name, name))
            return true;
    }
    return false;
}

static struct str numbered_name(struct source *s, size_t number)
{
    struct str name = arena_printf(s->a, "%.*s-%zu", STR_ARG(s->self.name), number);

    for (unsigned i = 2; is_taken(s, name); i++)
        name = arena_printf(s->a, "%.*s-%zu-%u", STR_ARG(s->self.name), number, i);
    remember(s->all, s->a, (struct surveyed){.ns = s->self.ns, .name = name});
    return name;
}

/* ---- writing ---- */

static void add_copy(struct source *s, struct node *to, const char *key, const struct node *from)
{
    if (from)
        derived_add(to, key, node_copy(s->a, from));
}

static void add_word(struct source *s, struct node *to, const char *key, const char *word)
{
    derived_add(to, key, node_string(s->a, str_from(word)));
}

/* ---- a patch ---- */

struct code_review {
    struct source *source;
    const struct node *code;
};

static void refuse_call(void *arg, enum script_call kind, struct str name)
{
    const struct code_review *r = arg;

    if (kind == SCRIPT_CALL_IGNORED)
        REFUSE(r->source, r->code,
               "a script that calls %.*s() cannot be converted: weft lacks that function",
               STR_ARG(name));
}

/* The validation of the result reports everything else about the code. */
static void refuse_unsupported_calls(struct source *s, const struct node *code)
{
    struct err ignored;
    struct script *loaded = script_new(code->text, NULL, NULL, &ignored);

    if (loaded)
        script_review_calls(loaded, code->text, refuse_call, &(struct code_review){s, code});
    script_free(loaded);
}

static const struct node *code_of(struct source *s, const struct node *item)
{
    const struct node *value = find(item, "patch.value"), *config = find(value, "typedConfig"),
                      *code;
    struct str type = text_at(config, "@type");

    if (str_ends(type, STR(".Wasm")) || str_ends(text_at(config, "typeUrl"), STR(".Wasm"))) {
        REFUSE(s, item, "a patch that inserts a Wasm filter cannot be converted")->hint =
            STR("write a WasmPlugin for the module: docs/guides/extensions.md");
        return NULL;
    }
    if (!str_ends(type, STR(".Lua")) &&
        (str_ends(text_at(config, "typeUrl"), STR(".Lua")) || find(value, "config.inlineCode"))) {
        REFUSE(s, item, "this form of a Lua filter cannot be converted")->hint =
            STR("put inlineCode directly into typed_config, with the \"@type\" "
                "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua");
        return NULL;
    }
    if (!str_eq(text_at(item, "applyTo"), STR("HTTP_FILTER")) || !str_ends(type, STR(".Lua"))) {
        REFUSE(s, item,
               "a patch of %.*s cannot be converted unless it inserts the filter "
               "envoy.filters.http.lua",
               STR_ARG(text_at(item, "applyTo")))
            ->hint = STR("docs/guides/extensions.md lists what replaces other patches");
        return NULL;
    }
    allow_only(s, value, "name typedConfig");
    allow_only(s, config, "@type inlineCode defaultSourceCode statPrefix");
    allow_only(s, find(config, "defaultSourceCode"), "inlineString");
    code = find(config, "inlineCode") ? find(config, "inlineCode")
                                      : find(config, "defaultSourceCode.inlineString");
    if (!code)
        REFUSE(s, config,
               "a Lua filter without inlineCode or defaultSourceCode.inlineString cannot be "
               "converted");
    else
        refuse_unsupported_calls(s, code);
    return code;
}

#define FIRST "FIRST" /* AUTHN with FIRST_ANNOTATION */

/* The phase before and after a filter, by the end of its name. "": none; NULL: there is no place.
 */
static const struct {
    const char *filter, *before, *after;
} neighbours[] = {
    {".metadata_exchange", FIRST, FIRST}, {".ext_authz", FIRST, "AUTHN"},
    {".jwt_authn", "AUTHN", "AUTHZ"},     {"istio_authn", "AUTHZ", "AUTHZ"},
    {".rbac", "AUTHZ", "STATS"},          {".grpc_stats", "STATS", "STATS"},
    {".fault", "STATS", "STATS"},         {".cors", "STATS", "STATS"},
    {"istio.stats", "STATS", ""},         {".router", "", NULL},
};

/* `is_reversed` is set if a later patch of the same kind comes to stand before this one. */
static const char *phase_of(struct source *s, const struct node *item, bool *is_reversed)
{
    struct str operation = text_at(item, "patch.operation"),
               class = text_at(item, "patch.filterClass"),
               next_to = text_at(item, "match.listener.filterChain.filter.subFilter.name");
    bool is_before = str_eq(operation, STR("INSERT_BEFORE")),
         is_after = str_eq(operation, STR("INSERT_AFTER"));
    const char *phase = NULL;

    *is_reversed = is_after;
    if (str_eq(operation, STR("INSERT_FIRST")) || (is_before && next_to.n == 0)) {
        *is_reversed = true;
        return FIRST;
    }
    if (str_eq(operation, STR("ADD")))
        phase = str_eq(class, STR("AUTHN"))                                  ? "AUTHZ"
                : str_eq(class, STR("AUTHZ")) || str_eq(class, STR("STATS")) ? "STATS"
                                                                             : "";
    for (size_t i = 0; (is_before || is_after) && i < COUNT(neighbours); i++) {
        if (str_ends(next_to, str_from(neighbours[i].filter)))
            phase = is_before ? neighbours[i].before : neighbours[i].after;
    }
    if (!phase)
        REFUSE(s, item, "the operation %.*s%s%.*s cannot be converted: no phase has that place",
               STR_ARG(operation), next_to.n ? " at " : "", STR_ARG(next_to));
    return phase;
}

static void check_conditions(struct source *s, const struct node *match)
{
    allow_only(s, match, "context listener proxy");
    allow_only(s, find(match, "proxy"), "proxyVersion");
    allow_only(s, find(match, "listener"), "portNumber filterChain");
    allow_only(s, find(match, "listener.filterChain"), "filter");
    allow_only(s, find(match, "listener.filterChain.filter"), "name subFilter");
    allow_only(s, find(match, "listener.filterChain.filter.subFilter"), "name");
    if (find(match, "proxy.proxyVersion"))
        CAUTION(s, find(match, "proxy.proxyVersion"),
                "proxyVersion is left out: the script runs on agents of every version");
}

static void add_match(struct source *s, const struct node *match, struct node *spec)
{
    const struct node *context = find(match, "context"), *port = find(match, "listener.portNumber");
    bool is_selected = find(spec, "selector.matchLabels") || find(spec, "targetRefs");
    struct str name = context ? context->text : STR("ANY");
    struct node *one;

    if (str_eq(name, STR("ANY")) && !port)
        return;
    one = derived_add(derived_add(spec, "match", node_new(s->a, NODE_LIST)), NULL,
                      node_new(s->a, NODE_MAP));
    if (port)
        add_copy(s,
                 derived_add(derived_add(one, "ports", node_new(s->a, NODE_LIST)), NULL,
                             node_new(s->a, NODE_MAP)),
                 "number", port);
    if (port && str_eq(name, STR("GATEWAY")) && str_has_word(STR("8080 8443"), port->text))
        CAUTION(s, port,
                "in Istio %.*s is the port of the gateway's pod; here the script runs only if the "
                "Gateway has that port, so write its number, such as 80 or 443",
                STR_ARG(port->text));
    if (str_eq(name, STR("SIDECAR_INBOUND")))
        add_word(s, one, "mode", "SERVER");
    else if (str_eq(name, STR("SIDECAR_OUTBOUND")) || (str_eq(name, STR("GATEWAY")) && is_selected))
        add_word(s, one, "mode", "CLIENT");
    else if (str_eq(name, STR("GATEWAY")))
        REFUSE(s, context,
               "context GATEWAY cannot be converted without a workloadSelector: the script would "
               "see all calls of all hosts");
    else if (!str_eq(name, STR("ANY")))
        REFUSE(s, context, "context %.*s cannot be converted", STR_ARG(name));
    if (str_eq(name, STR("SIDECAR_OUTBOUND")) && !is_selected)
        CAUTION(s, context, "without a selector, mode CLIENT also matches gateways");
}

static void add_metadata(struct source *s, struct node *root, size_t number, bool is_first)
{
    struct node *meta = derived_add(root, "metadata", node_new(s->a, NODE_MAP));

    derived_add(meta, "name", node_string(s->a, number ? numbered_name(s, number) : s->meta.name));
    add_copy(s, meta, "namespace", find(s->root, "metadata.namespace"));
    add_copy(s, meta, "labels", find(s->root, "metadata.labels"));
    if (!is_first && s->clusters.n == 0)
        return;
    meta = derived_map(s->a, meta, "annotations");
    if (is_first)
        add_word(s, meta, FIRST_ANNOTATION, "true");
    if (s->clusters.n > 0)
        derived_text(s->a, meta, CLUSTERS_ANNOTATION, s->clusters);
}

/* `index` is that of the patch, and `count` the number of patches. */
static struct node *extension_of(struct source *s, const struct node *item, size_t index,
                                 size_t count)
{
    struct node *root = node_new(s->a, NODE_MAP), *spec;
    const struct node *code = code_of(s, item), *labels = find(s->spec, "workloadSelector.labels");
    /* the lowest is applied first */
    int64_t turn = s->self.priority * PATCHES_MAX + (int64_t)(s->earlier_count + index);
    bool is_reversed;
    const char *phase = code ? phase_of(s, item, &is_reversed) : NULL;

    if (!phase)
        return NULL;
    allow_only(s, item, "applyTo match patch");
    allow_only(s, find(item, "patch"), "operation value filterClass");
    check_conditions(s, find(item, "match"));
    root->line = item->line;
    root->column = item->column;
    add_word(s, root, "apiVersion", "extensions.istio.io/v1alpha1");
    add_word(s, root, "kind", "TrafficExtension");
    add_metadata(s, root, count > 1 ? index + 1 : 0, strcmp(phase, FIRST) == 0);
    spec = derived_add(root, "spec", node_new(s->a, NODE_MAP));
    if (labels && (labels->kind != NODE_MAP || labels->count > 0))
        add_copy(s, derived_add(spec, "selector", node_new(s->a, NODE_MAP)), "matchLabels", labels);
    add_copy(s, spec, "targetRefs", find(s->spec, "targetRefs"));
    add_match(s, find(item, "match"), spec);
    if (phase[0])
        add_word(s, spec, "phase", strcmp(phase, FIRST) == 0 ? "AUTHN" : phase);
    if (turn != 0)
        derived_add(spec, "priority", node_number(s->a, is_reversed ? turn : -turn));
    add_copy(s, derived_add(spec, "lua", node_new(s->a, NODE_MAP)), "inlineCode", code);
    return root;
}

/* ---- a cluster that the scripts call ---- */

static bool is_cluster(const struct node *item)
{
    return str_eq(text_at(item, "applyTo"), STR("CLUSTER"));
}

/* Return the address of the only endpoint, or NULL. */
static const struct node *address_of(const struct node *cluster)
{
    const struct node *groups = find(cluster, "loadAssignment.endpoints"), *list;

    list = groups && groups->count == 1 ? find(groups->first, "lbEndpoints") : NULL;
    return list && list->count == 1 ? find(list->first, "endpoint.address.socketAddress") : NULL;
}

/* No service has the name localhost. */
static struct str host_of(const struct node *address)
{
    const struct str host = text_at(address, "address");

    return str_eq_nocase(host, STR("localhost")) ? STR("127.0.0.1") : host;
}

static struct node *entry_of(struct source *s, const struct node *item, struct str name,
                             struct str host, const struct node *address)
{
    struct node *root = derived_document(s->a, item, "ServiceEntry", s->self.ns, name);
    struct node *spec = node_get(root, STR("spec")), *port;
    bool is_static = !str_eq(host, text_at(address, "address"));

    derived_text(s->a, derived_list(s->a, spec, "hosts"), NULL, host);
    add_word(s, derived_list(s->a, spec, "exportTo"), NULL,
             str_eq(s->self.ns, STR(ROOT_NAMESPACE)) ? "*" : ".");
    port = derived_map(s->a, derived_list(s->a, spec, "ports"), NULL);
    add_copy(s, port, "number", find(address, "portValue"));
    add_word(s, port, "name", "http");
    add_word(s, port, "protocol", "HTTP");
    add_word(s, spec, "resolution", is_static ? "STATIC" : "DNS");
    if (is_static)
        derived_text(s->a, derived_map(s->a, derived_list(s->a, spec, "endpoints"), NULL),
                     "address", host_of(address));
    return root;
}

/* A cluster becomes a name for a service, and a ServiceEntry unless the service is the mesh's. */
static void convert_cluster(struct source *s, const struct node *item, size_t index,
                            struct node *list)
{
    const struct node *value = find(item, "patch.value"), *address = address_of(value);
    struct str host = host_of(address), port = text_at(address, "portValue");
    struct str name = arena_printf(s->a, "%.*s-cluster-%zu", STR_ARG(s->self.name), index + 1);
    struct addr ip;
    size_t at;

    if (!str_eq(text_at(item, "patch.operation"), STR("ADD")) || host.n == 0 || port.n == 0 ||
        find(value, "transportSocket")) {
        REFUSE(s, item,
               "a patch of CLUSTER cannot be converted unless it adds a cluster with one address "
               "and without TLS")
            ->hint =
            STR("remove the patch, write a ServiceEntry and for TLS a DestinationRule, and "
                "give the TrafficExtension the annotation " CLUSTERS_ANNOTATION ": NAME=HOST:PORT");
        return;
    }
    allow_only(s, value,
               "name type connectTimeout lbPolicy loadAssignment dnsLookupFamily dnsRefreshRate "
               "respectDnsTtl");
    if (addr_parse_ip(host, &ip))
        host = arena_printf(s->a, "%.*s.%.*s.internal", STR_ARG(name), STR_ARG(s->self.ns));
    if (str_has(host, '.') && !str_find(host, STR(".svc."), &at))
        node_append(list, entry_of(s, item, name, host, address));
    s->clusters =
        arena_printf(s->a, "%.*s%s%.*s=%.*s:%.*s", STR_ARG(s->clusters), s->clusters.n ? ", " : "",
                     STR_ARG(text_at(value, "name")), STR_ARG(host), STR_ARG(port));
}

const struct node *envoy_filter_translate(void *arg, const struct node *root,
                                          const struct node_document *doc, struct arena *a,
                                          struct findings *f)
{
    struct source s = {.all = arg,
                       .self = describe(root),
                       .a = a,
                       .f = f,
                       .root = root,
                       .spec = find(root, "spec")};
    const struct node *patches = find(s.spec, "configPatches"),
                      *priority = find(s.spec, "priority");
    size_t errors = f->errors, index = 0, clusters = 0;
    struct node *list;

    if (!patches || s.self.patch_count == 0)
        return NULL;
    s.meta = (struct object_meta){.file = doc->file,
                                  .document = doc->number,
                                  .line = root->line,
                                  .column = root->column,
                                  .name = text_at(root, "metadata.name")};
    allow_only(&s, s.spec, "workloadSelector targetRefs configPatches priority");
    allow_only(&s, find(s.spec, "workloadSelector"), "labels");
    if (priority && !str_int(priority->text, -PRIORITY_MAX, PRIORITY_MAX, &s.self.priority))
        REFUSE(&s, priority, "only a priority from -%d to %d can be converted", PRIORITY_MAX,
               PRIORITY_MAX);
    for (const struct surveyed *x = s.all->first; x; x = x->next)
        s.earlier_count += comes_before(x, &s.self) ? x->patch_count : 0;
    if (s.earlier_count + patches->count > PATCHES_MAX)
        CAUTION(&s, patches,
                "more than %d patches have this priority: check their order against EnvoyFilters "
                "with a higher one",
                PATCHES_MAX);
    list = node_new(a, NODE_LIST);
    for (const struct node *item = patches->first; item; item = item->next) {
        if (is_cluster(item))
            convert_cluster(&s, item, clusters++, list);
    }
    if (clusters == patches->count && f->errors == errors)
        REFUSE(&s, patches, "a cluster can be converted only beside the script that calls it")
            ->hint = STR("move the patch into the EnvoyFilter of that script");
    for (const struct node *item = patches->first; item; item = item->next) {
        struct node *one =
            is_cluster(item) ? NULL : extension_of(&s, item, index++, patches->count - clusters);

        if (one)
            node_append(list, one);
    }
    return f->errors == errors ? list : node_new(a, NODE_LIST);
}
