/* What the core asks about routes. */
#include "cmd/modules/gateway_api/derive/parts.h"
#include "cmd/modules/gateway_api/documents/parts.h"
#include "mesh/analysis/request_sets.h"

static size_t list_hosts(const struct object *o, const struct str **out)
{
    const struct gwapi_route *route = o->spec;

    *out = route->hostnames;
    return route->hostnames_count;
}

/* ---- references ---- */

struct listing {
    const struct object *route;
    struct arena *arena;
    const struct route_reference **end;
};

static void add_reference(struct listing *l, enum route_role role, struct str kind, struct str ns,
                          struct str name)
{
    struct route_reference *r = ARENA_NEW(l->arena, struct route_reference);

    *r = (struct route_reference){role, kind, verdict_namespace(l->route, ns), name, NULL};
    *l->end = r;
    l->end = &r->next;
}

static void add_backend(struct listing *l, enum route_role role, const struct gwapi_backend *b)
{
    add_reference(l, role, b->kind, b->ns, b->name);
}

static const struct route_reference *list_references(const struct object *o, struct arena *a)
{
    const struct gwapi_route *route = o->spec;
    const struct route_reference *first = NULL;
    struct listing l = {o, a, &first};

    for (size_t i = 0; i < route->parents_count; i++) {
        const struct gwapi_parent *p = &route->parents[i];

        add_reference(&l, ROUTE_PARENT, p->kind, p->ns, p->name);
    }
    for (size_t i = 0; i < route->rules_count; i++) {
        const struct gwapi_rule *r = &route->rules[i];

        for (size_t k = 0; k < r->backends_count; k++)
            add_backend(&l, ROUTE_BACKEND, &r->backends[k]);
        for (size_t k = 0; k < r->filters_count; k++) {
            if (r->filters[k].mirror)
                add_backend(&l, ROUTE_MIRROR, &r->filters[k].mirror->backend);
        }
    }
    return first;
}

/* ---- requests ---- */

/* Of several with one name the first counts. Returns how many do. */
static int64_t add_values(struct request_set *s, struct arena *a, enum request_subject subject,
                          const struct gwapi_value_match *list, size_t count)
{
    struct map seen = {0};
    int64_t added = 0;

    for (size_t i = 0; i < count; i++) {
        const struct str name =
            subject == SUBJECT_HEADER ? arena_lower(a, list[i].name) : list[i].name;
        const enum match_kind kind = list[i].type == GWAPI_REGEX ? MATCH_REGEX : MATCH_EXACT;

        if (map_put(&seen, name, s))
            continue;
        request_set_require(s, a,
                            (struct request_condition){subject, name, kind, list[i].value, NULL});
        added++;
    }
    map_done(&seen);
    return added;
}

/* The ranks are those by which output.c sorts. */
static void add_route_match(struct request_sets *all, const struct object *route,
                            const struct gwapi_match *m)
{
    struct arena *a = &all->arena;
    const struct gwapi_path_match path = translate_path(a, m);
    const struct rule_rank rank = translate_rank(path);
    struct request_set s = {.document = route, .path = path.value, .start = path.value};

    request_set_require_exact(&s, a, SUBJECT_HEADER, STR(":method"), m->method);
    s.ranks[0] = -(int64_t)rank.path;
    s.ranks[1] = (int64_t)rank.path_bytes;
    s.ranks[2] = m->method.n > 0;
    s.ranks[3] = add_values(&s, a, SUBJECT_HEADER, m->headers, m->headers_count);
    if (translate_implies_grpc(route, m)) {
        request_set_require(&s, a,
                            (struct request_condition){SUBJECT_HEADER, STR("content-type"),
                                                       MATCH_PREFIX, STR(GRPC_CONTENT_TYPE), NULL});
        s.ranks[3]++;
    }
    s.ranks[4] = add_values(&s, a, SUBJECT_QUERY, m->query_params, m->query_params_count);
    s.kind = rank.path == PATH_IS_REGEX ? MATCH_REGEX : MATCH_EXACT;
    if (rank.path == PATH_IS_PREFIX || rank.path == PATH_IS_ANY) {
        s.start = actions_stem(path.value);
        if (s.start.n > 0 && !m->grpc)
            request_sets_push(all, s);
        s.kind = MATCH_PREFIX;
        s.start = arena_printf(a, "%.*s/", STR_ARG(s.start));
    }
    request_sets_push(all, s);
}

static void add_route(struct request_sets *all, const struct object *o)
{
    static const struct gwapi_match any_request;
    const struct gwapi_route *route = o->spec;

    if (route->rules_count == 0)
        add_route_match(all, o, &any_request);
    for (size_t i = 0; i < route->rules_count; i++) {
        const struct gwapi_rule *r = &route->rules[i];

        for (size_t k = 0; k < MAX(r->matches_count, 1); k++)
            add_route_match(all, o, r->matches_count ? &r->matches[k] : &any_request);
    }
}

const struct route_hooks gwapi_request_routes = {.hosts = list_hosts,
                                                 .references = list_references,
                                                 .add_requests = add_route,
                                                 .check_backends = gateway_api_check_backends};

const struct route_hooks gwapi_connection_routes = {.hosts = list_hosts,
                                                    .references = list_references,
                                                    .check_backends = gateway_api_check_backends};
