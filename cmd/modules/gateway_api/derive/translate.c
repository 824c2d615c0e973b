/* One route as the rules of a VirtualService, with one rule for each way to match a path. They are
 * decoded apart from those of other routes, so that an error or a change concerns no other. */
#include "cmd/modules/gateway_api/derive/nodes.h"
#include "cmd/modules/gateway_api/derive/parts.h"
#include "mesh/base/array.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"

/* The rules of one route while they are built. */
struct building {
    struct translating t;
    struct node *list;
    struct buf text; /* of the rules and their ranks */
    struct rule_rank *ranks;
    size_t rank_count, rank_cap;
};

static void add_value_matches(struct arena *a, struct node *to, const char *key, bool ignores_case,
                              const struct gwapi_value_match *matches, size_t count)
{
    struct node *map = count ? derived_map(a, to, key) : NULL;

    for (size_t i = 0; i < count; i++) {
        const struct str name = ignores_case ? arena_lower(a, matches[i].name) : matches[i].name;

        if (node_get(map, name))
            continue;
        node_set(map, name, node_new(a, NODE_MAP));
        derived_text(a, map->last, matches[i].type == GWAPI_REGEX ? "regex" : "exact",
                     matches[i].value);
    }
}

bool translate_implies_grpc(const struct object *route, const struct gwapi_match *m)
{
    for (size_t i = 0; i < m->headers_count; i++) {
        if (str_eq_nocase(m->headers[i].name, STR("content-type")))
            return false;
    }
    return route->meta.kind->id == KIND_GRPC_ROUTE;
}

static void add_grpc_match(struct arena *a, struct node *match)
{
    struct node *headers = node_get(match, STR("headers"));

    headers = headers ? headers : derived_map(a, match, "headers");
    derived_text(a, derived_map(a, headers, "content-type"), "prefix", STR(GRPC_CONTENT_TYPE));
}

/* `how` is "exact", "prefix" or "regex". */
static void add_rule(struct building *b, const struct gwapi_rule *r, const struct gwapi_match *m,
                     struct rule_rank rank, const char *how, struct str path)
{
    const struct object_meta *route = &b->t.route->meta;
    struct arena *a = b->t.a;
    struct node *rule = derived_map(a, b->list, NULL), *match;

    derived_text(
        a, rule, "name",
        arena_printf(a, "%.*s.%.*s.%zu", STR_ARG(route->ns), STR_ARG(route->name), rank.rule));
    match = derived_map(a, derived_list(a, rule, "match"), NULL);
    derived_text(a, derived_map(a, match, "uri"), how, path);
    if (m->method.n)
        derived_text(a, derived_map(a, match, "method"), "exact", m->method);
    add_value_matches(a, match, "headers", true, m->headers, m->headers_count);
    if (translate_implies_grpc(b->t.route, m))
        add_grpc_match(a, match);
    add_value_matches(a, match, "queryParams", false, m->query_params, m->query_params_count);
    actions_add_http(&b->t, r, strcmp(how, "exact") == 0, rule);
    json_write(rule, 0, &b->text);
    buf_printf(&b->text, "%d", (int)rank.path);
    ARRAY_PUSH(b->ranks, b->rank_count, b->rank_cap, rank);
}

/* A regular expression for the name of a service or method, which is one segment of the path. */
static struct str segment_regex(struct arena *a, struct str text, enum gwapi_match_type type)
{
    if (text.n == 0)
        return STR("[^/]+");
    if (type != GWAPI_REGEX)
        return actions_escape(a, text, REGEX_SPECIAL, '\\');
    if (str_starts(text, STR("^")))
        text = str_sub(text, 1, text.n);
    if (str_ends(text, STR("$")) && !str_ends(text, STR("\\$")))
        text.n--;
    return arena_printf(a, "(?:%.*s)", STR_ARG(text));
}

static struct gwapi_path_match path_of_method(struct arena *a, const struct gwapi_method_match *m)
{
    struct gwapi_path_match path = {.type = m->method.n ? GWAPI_EXACT : GWAPI_PREFIX};
    struct str service = m->service, method = m->method;

    if (m->type == GWAPI_REGEX || service.n == 0) {
        path.type = GWAPI_REGEX;
        service = segment_regex(a, service, m->type);
        method = segment_regex(a, method, m->type);
    }
    path.value = arena_printf(a, "/%.*s/%.*s", STR_ARG(service), STR_ARG(method));
    return path;
}

struct gwapi_path_match translate_path(struct arena *a, const struct gwapi_match *m)
{
    return m->grpc ? path_of_method(a, m->grpc) : m->path;
}

struct rule_rank translate_rank(struct gwapi_path_match path)
{
    const struct str stem = actions_stem(path.value);

    if (path.value.n && path.type == GWAPI_EXACT)
        return (struct rule_rank){.path = PATH_IS_EXACT};
    if (path.type == GWAPI_REGEX)
        return (struct rule_rank){.path = PATH_IS_REGEX, .path_bytes = path.value.n};
    return (struct rule_rank){.path = stem.n ? PATH_IS_PREFIX : PATH_IS_ANY, .path_bytes = stem.n};
}

static void add_match(struct building *b, const struct gwapi_rule *r, size_t index,
                      const struct gwapi_match *m)
{
    const struct gwapi_path_match path = translate_path(b->t.a, m);
    const struct str stem = actions_stem(path.value);
    struct rule_rank rank = translate_rank(path);

    rank.rule = index;
    if (rank.path == PATH_IS_EXACT) {
        add_rule(b, r, m, rank, "exact", path.value);
    } else if (rank.path == PATH_IS_REGEX) {
        add_rule(b, r, m, rank, "regex", path.value);
    } else {
        if (stem.n && !m->grpc)
            add_rule(b, r, m, rank, "exact", stem);
        add_rule(b, r, m, rank, "prefix", arena_printf(b->t.a, "%.*s/", STR_ARG(stem)));
    }
}

static void add_rules(struct building *b)
{
    static const struct gwapi_rule empty_rule;
    static const struct gwapi_match any_request;
    const struct gwapi_route *spec = b->t.route->spec;

    for (size_t i = 0; i < MAX(spec->rules_count, 1); i++) {
        const struct gwapi_rule *r = spec->rules_count ? &spec->rules[i] : &empty_rule;

        if (!route_is_http(b->t.route)) {
            actions_add_tcp(&b->t, r, derived_map(b->t.a, b->list, NULL));
            json_write(b->list->last, 0, &b->text);
            return;
        }
        for (size_t k = 0; k < MAX(r->matches_count, 1) && !b->text.failed; k++)
            add_match(b, r, i, r->matches_count ? &r->matches[k] : &any_request);
    }
}

static struct decoded *build(struct deriving *x, struct building *b)
{
    const struct object *route = b->t.route;
    struct arena *a = b->t.a;
    struct node *root = derived_document(a, NULL, "VirtualService", route->meta.ns, STR("rules"));
    struct node *spec = node_get(root, STR("spec"));
    struct decoded *c;

    derived_text(a, derived_list(a, spec, "hosts"), NULL, STR("rules.invalid"));
    b->list = derived_list(a, spec, route_is_http(route) ? "http" : "tcp");
    buf_adds(&b->text, route->meta.kind->name);
    add_rules(b);
    c = decoded_add(x, root, 0, a);
    c->bytes = b->text.failed ? LIMIT_OBJECT_BYTES : b->text.n;
    hash_sha256(buf_str(&b->text), c->digest);
    if (b->rank_count > 0)
        c->ranks = arena_copy(&c->arena, b->ranks, b->rank_count * sizeof(*b->ranks));
    return c;
}

struct permissions {
    struct deriving *x;
    const struct object *route;
};

static void add_permission(void *arg, const struct gwapi_backend *b)
{
    const struct permissions *p = arg;

    buf_addc(&p->x->key, verdict_permits(p->x->d, p->route, b) ? 'y' : 'n');
}

struct decoded *translate_route(struct deriving *x, const struct object *route, bool in_mesh)
{
    const bool is_stored = route->meta.revision > 0 && !route->node;
    const struct derivation *previous = x->previous;
    struct arena scratch;
    struct building b = {.t = {x->d, route, in_mesh, &scratch}};
    struct decoded *c;

    key_begin(x, in_mesh ? "mesh route" : "route");
    key_number(x, route->meta.kind->id);
    key_text(x, route->meta.ns);
    key_text(x, route->meta.name);
    key_number(x, is_stored ? (int64_t)route->meta.revision : 0);
    verdict_each_backend(route, add_permission, &(struct permissions){x, route});
    x->previous = is_stored ? previous : NULL; /* without a revision, the key tells no content */
    c = decoded_find(x);
    x->previous = previous;
    if (c)
        return c;
    arena_init(&scratch);
    buf_init(&b.text, LIMIT_OBJECT_BYTES);
    c = build(x, &b);
    buf_done(&b.text);
    mem_free(b.ranks);
    arena_done(&scratch);
    return c;
}
