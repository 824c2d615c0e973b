/* The rules of one route of the Kubernetes Gateway API. They cover those of a VirtualService, so
 * that a route which passes can always be translated. */
#include "cmd/modules/gateway_api/kinds/gateway_api_parts.h"
#include "mesh/base/ascii.h"
#include "mesh/base/text.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

/* Limit (Documents): Matches in all rules of one HTTPRoute or GRPCRoute.
 * If exceeded: The document is refused. */
#define ROUTE_MATCHES_MAX 128u

#define MIRROR_PARTS 1000000u /* the smallest share of a mirror is one of these */

static struct str name_of_element(const struct node *n)
{
    return n->kind == NODE_MAP ? node_text(n, "name") : n->text;
}

/* A list of names, or of maps that have one. */
static void check_unique(const struct check *c, const struct node *message, const char *name,
                         bool ignores_case)
{
    const struct node *list = node_get(message, str_from(name));

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        struct str own = name_of_element(n);
        const struct node *first = list->first;

        while (!(ignores_case ? str_eq_nocase : str_eq)(name_of_element(first), own))
            first = first->next;
        if (first == n || own.n == 0)
            continue;
        if (str_eq(name_of_element(first), own))
            FAIL(c, n, FIND_VALUE, "%s names \"%.*s\" twice", name, STR_ARG(own));
        else
            WARN(c, n, "this entry has no effect: an earlier one names \"%.*s\" in another case",
                 STR_ARG(own));
    }
}

static void check_text(const struct check *c, const struct node *message, const char *name,
                       field_check *check, struct str text)
{
    struct err err;

    if (text.n > 0 && check(text, &err))
        FAIL(c, check_member(message, name), FIND_VALUE, "%s: %s", name, err.text);
}

/* ---- matches ---- */

static int check_path(struct str s, struct err *err)
{
    static const struct str forbidden[] = {STR_INIT("//"), STR_INIT("/./"), STR_INIT("/../"),
                                           STR_INIT("%2f"), STR_INIT("%2F")};
    bool is_normal = !str_ends(s, STR("/.")) && !str_ends(s, STR("/.."));
    size_t at;

    if (s.p[0] != '/')
        return err_set(err, ERR_INVALID, "the path \"%.*s\" must begin with '/'", STR_ARG(s));
    for (size_t i = 0; i < COUNT(forbidden); i++)
        is_normal = is_normal && !str_find(s, forbidden[i], &at);
    if (!is_normal)
        return err_set(err, ERR_INVALID,
                       "the path \"%.*s\" may not hold //, %%2F or the segments . and ..",
                       STR_ARG(s));
    for (size_t i = 0; i < s.n; i++) {
        bool is_escape = s.p[i] == '%' && hex_decode(str_sub(s, i + 1, 2), &(uint8_t){0}, 1);

        if (!is_escape && !ascii_is_alnum(s.p[i]) && !str_has(STR("-/._~!$&'()*+,;=:@"), s.p[i]))
            return err_set(err, ERR_INVALID,
                           "the path \"%.*s\" has a character that must be written as %%XX; for "
                           "a pattern, write type: RegularExpression",
                           STR_ARG(s));
    }
    return 0;
}

static int check_grpc_service(struct str s, struct err *err)
{
    return common_check_plain_name(s, "_.", err);
}

static int check_grpc_method(struct str s, struct err *err)
{
    return common_check_plain_name(s, "_", err);
}

static void check_method_match(const struct check *c, const struct gwapi_method_match *m)
{
    bool is_regex = m->type == GWAPI_REGEX;

    if (m->service.n + m->method.n == 0)
        FAIL(c, m->node, FIND_REQUIRED, "service or method is required");
    check_text(c, m->node, "service", is_regex ? match_regex_check : check_grpc_service,
               m->service);
    check_text(c, m->node, "method", is_regex ? match_regex_check : check_grpc_method, m->method);
}

static void check_value_matches(const struct check *c, const struct gwapi_value_match *m,
                                size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (m[i].type == GWAPI_REGEX)
            check_text(c, m[i].node, "value", match_regex_check, m[i].value);
    }
}

static void check_match(const struct check *c, const struct gwapi_match *m)
{
    check_text(c, m->path.node, "value",
               m->path.type == GWAPI_REGEX ? match_regex_check : check_path, m->path.value);
    if (m->grpc)
        check_method_match(c, m->grpc);
    check_value_matches(c, m->headers, m->headers_count);
    check_value_matches(c, m->query_params, m->query_params_count);
    check_unique(c, m->node, "headers", true);
    check_unique(c, m->node, "queryParams", false);
}

/* ---- backends ---- */

/* As a destination, such a name would mean a service of the Gateway's namespace. */
static int check_short_host(struct str s, struct err *err)
{
    return common_check_host(s, err) ? -1 : common_check_full_host(s, err);
}

static void check_backend(const struct check *c, const struct gwapi_backend *b)
{
    if (gwapi_is_core_group(b->group) && str_eq(b->kind, STR("Service"))) {
        check_text(c, b->node, "name", common_check_label, b->name);
    } else if (str_eq(b->group, STR(GWAPI_ISTIO_GROUP)) && gwapi_backend_is_hostname(b)) {
        check_text(c, b->node, "name", str_has(b->name, '.') ? common_check_host : check_short_host,
                   b->name);
        if (b->ns.n > 0)
            FAIL(c, check_member(b->node, "namespace"), FIND_VALUE, "a Hostname has no namespace");
    } else {
        FAIL(c, check_member(b->node, "kind"), FIND_UNSUPPORTED,
             "a backend of kind \"%.*s\" in the group \"%.*s\" is not supported: use a Service, or "
             "a Hostname of networking.istio.io",
             STR_ARG(b->kind), STR_ARG(b->group));
    }
}

/* ---- filters ---- */

static void check_header_values(const struct check *c, const struct gwapi_header *h, size_t count,
                                bool is_request)
{
    for (size_t i = 0; i < count; i++) {
        check_edit_name(c, check_member(h[i].node, "name"), h[i].name, is_request);
        check_edit_value(c, check_member(h[i].node, "value"), h[i].value);
    }
}

static void check_edits(const struct check *c, const struct gwapi_header_edits *e, bool is_request)
{
    if (!e)
        return;
    check_header_values(c, e->set, e->set_count, is_request);
    check_header_values(c, e->add, e->add_count, is_request);
    for (size_t i = 0; i < e->remove_count; i++)
        check_edit_name(c, check_element(e->node, "remove", i), e->remove[i], false);
    check_unique(c, e->node, "set", true);
    check_unique(c, e->node, "add", true);
    check_unique(c, e->node, "remove", true);
}

static void check_mirror(const struct check *c, const struct gwapi_mirror *m)
{
    const struct gwapi_fraction *f = m->fraction;

    if (m->backend.node)
        check_backend(c, &m->backend);
    if (f && (f->numerator > f->denominator ||
              (f->numerator > 0 && (uint64_t)f->numerator * MIRROR_PARTS < f->denominator)))
        FAIL(c, f->node, FIND_VALUE, "the fraction must be 0, or from 1/%u to 1", MIRROR_PARTS);
}

static void check_path_edit(const struct check *c, const struct gwapi_rule *r,
                            const struct gwapi_path_edit *p)
{
    bool replaces_prefix = p->type == GWAPI_REPLACE_PREFIX;

    if (p->has_prefix != replaces_prefix || p->has_full_path == replaces_prefix)
        FAIL(c, p->node, FIND_VALUE, "this type needs %s, and nothing else",
             replaces_prefix ? "replacePrefixMatch" : "replaceFullPath");
    else if (replaces_prefix && r->matches_count > 0 &&
             (r->matches_count > 1 || r->matches[0].path.type != GWAPI_PREFIX))
        FAIL(c, p->node, FIND_VALUE,
             "ReplacePrefixMatch needs a rule with exactly one match, of type PathPrefix");
}

static void check_redirect(const struct check *c, const struct gwapi_rule *r,
                           const struct gwapi_redirect *to)
{
    if (r->backends_count > 0)
        FAIL(c, to->node, FIND_ONEOF, "a rule with a redirect has no backendRefs");
    if ((to->status < 301 || to->status > 303) && to->status != 307 && to->status != 308)
        FAIL(c, check_member(to->node, "statusCode"), FIND_VALUE,
             "statusCode must be 301, 302, 303, 307 or 308");
    if (to->path)
        check_path_edit(c, r, to->path);
}

static void check_cors(const struct check *c, const struct gwapi_cors *cors)
{
    static const char *const lists[] = {"allowOrigins", "allowMethods", "allowHeaders"};

    for (size_t i = 0; i < COUNT(lists); i++) {
        const struct node *list = node_get(cors->node, str_from(lists[i]));

        for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
            if (list->count > 1 && str_eq(n->text, STR("*")))
                FAIL(c, n, FIND_VALUE, "\"*\" must stand alone in %s", lists[i]);
        }
    }
}

static void check_filter(const struct check *c, const struct gwapi_rule *r,
                         const struct gwapi_filter *f)
{
    const struct {
        const char *name;
        const void *given;
    } members[] = {
        [GWAPI_REQUEST_HEADERS] = {"requestHeaderModifier", f->request_headers},
        [GWAPI_RESPONSE_HEADERS] = {"responseHeaderModifier", f->response_headers},
        [GWAPI_MIRROR] = {"requestMirror", f->mirror},
        [GWAPI_REDIRECT] = {"requestRedirect", f->redirect},
        [GWAPI_REWRITE] = {"urlRewrite", f->rewrite},
        [GWAPI_CORS] = {"cors", f->cors},
    };

    for (size_t i = 0; i < COUNT(members); i++) {
        if (i == f->type && !members[i].given)
            FAIL(c, f->node, FIND_REQUIRED, "a filter of this type needs %s", members[i].name);
        else if (i != f->type && members[i].given)
            FAIL(c, check_member(f->node, members[i].name), FIND_ONEOF,
                 "%s does not belong to this type: write a filter of its own", members[i].name);
    }
    check_edits(c, f->request_headers, true);
    check_edits(c, f->response_headers, false);
    if (f->mirror)
        check_mirror(c, f->mirror);
    if (f->redirect)
        check_redirect(c, r, f->redirect);
    if (f->rewrite && f->rewrite->path)
        check_path_edit(c, r, f->rewrite->path);
    if (f->cors)
        check_cors(c, f->cors);
}

static size_t count_new_hosts(const struct gwapi_filter *f)
{
    const struct gwapi_header_edits *e = f->request_headers;
    size_t count = f->rewrite && f->rewrite->hostname.n > 0;

    for (size_t i = 0; e && i < e->set_count; i++)
        count += common_is_authority_header(e->set[i].name);
    for (size_t i = 0; e && i < e->add_count; i++)
        count += common_is_authority_header(e->add[i].name);
    return count;
}

/* The filters of a rule, or of one of its backends. */
static void check_filters(const struct check *c, const struct gwapi_rule *r,
                          const struct gwapi_filter *filters, size_t count)
{
    const struct node *seen[GWAPI_CORS + 1] = {0};
    size_t hosts = 0;

    for (size_t i = 0; i < count; i++) {
        const struct gwapi_filter *f = &filters[i];

        if ((int)f->type == GWAPI_NOT_READ)
            continue;
        check_filter(c, r, f);
        if (seen[f->type] && f->type != GWAPI_MIRROR)
            FAIL(c, f->node, FIND_VALUE, "a filter of this type is given twice: merge the two");
        seen[f->type] = f->node;
        hosts += count_new_hosts(f);
        if (hosts > 1 && count_new_hosts(f) > 0)
            FAIL(c, f->node, FIND_ONEOF, "the Host is set twice: keep one of them");
    }
    if (seen[GWAPI_REDIRECT] && seen[GWAPI_REWRITE])
        FAIL(c, seen[GWAPI_REWRITE], FIND_ONEOF,
             "a rule with a redirect has no URLRewrite: give the redirect a path or hostname");
    if (seen[GWAPI_REDIRECT] &&
        (seen[GWAPI_MIRROR] || seen[GWAPI_REQUEST_HEADERS] || r->timeouts || r->retry))
        WARN(c, r->node,
             "a redirect forwards no request, so RequestMirror, RequestHeaderModifier, timeouts "
             "and retry have no effect");
}

/* ---- rules and parents ---- */

static void check_rule(const struct check *c, const struct gwapi_rule *r)
{
    const struct gwapi_timeouts *t = r->timeouts;

    for (size_t i = 0; i < r->matches_count; i++)
        check_match(c, &r->matches[i]);
    check_filters(c, r, r->filters, r->filters_count);
    for (size_t i = 0; i < r->backends_count; i++) {
        check_backend(c, &r->backends[i]);
        check_filters(c, r, r->backends[i].filters, r->backends[i].filters_count);
    }
    if (t && t->request_ns > 0 && t->backend_request_ns > t->request_ns)
        FAIL(c, check_member(t->node, "backendRequest"), FIND_VALUE,
             "backendRequest cannot be longer than request");
    for (size_t i = 0; r->retry && i < r->retry->codes_count; i++) {
        if (!virtual_service_knows_status(r->retry->codes[i]))
            FAIL(c, check_element(r->retry->node, "codes", i), FIND_VALUE,
                 "%u is not a status that HTTP defines", r->retry->codes[i]);
    }
}

void gwapi_check_service(const struct check *c, const struct gwapi_parent *p)
{
    const bool is_entry = gwapi_parent_is_entry(p);

    if (is_entry ? !str_eq(p->group, STR(GWAPI_ISTIO_GROUP)) : !gwapi_is_core_group(p->group))
        FAIL(c, check_member(p->node, "group"), FIND_VALUE, "a %.*s needs group: %s",
             STR_ARG(p->kind), is_entry ? GWAPI_ISTIO_GROUP : "\"\"");
    else if (!is_entry)
        check_text(c, p->node, "name", common_check_label, p->name);
}

static void check_parent(const struct check *c, const struct gwapi_parent *p)
{
    if (str_eq(p->group, STR(GWAPI_GROUP)) && str_eq(p->kind, STR("Gateway")))
        return;
    if (!gwapi_parent_is_service(p))
        FAIL(c, check_member(p->node, "kind"), FIND_UNSUPPORTED,
             "a parent of kind \"%.*s\" in the group \"%.*s\" is not supported: use a Gateway "
             "of " GWAPI_GROUP ", a Service or a ServiceEntry",
             STR_ARG(p->kind), STR_ARG(p->group));
    else if (p->section_name.n > 0)
        FAIL(c, check_member(p->node, "sectionName"), FIND_UNSUPPORTED,
             "sectionName is not supported for a %.*s: use port", STR_ARG(p->kind));
    else
        gwapi_check_service(c, p);
}

bool gwapi_is_same_parent(const struct gwapi_parent *a, const struct gwapi_parent *b)
{
    return str_eq(a->kind, b->kind) && str_eq(a->name, b->name) && str_eq(a->ns, b->ns) &&
           str_eq(a->section_name, b->section_name) && a->port == b->port;
}

static void check_parents(const struct check *c, const struct gwapi_route *r)
{
    bool has_gateway = false;

    for (size_t i = 0; i < r->parents_count; i++) {
        const struct gwapi_parent *p = &r->parents[i], *first = r->parents;

        check_parent(c, p);
        has_gateway = has_gateway || !gwapi_parent_is_service(p);
        while (!gwapi_is_same_parent(first, p))
            first++;
        if (first != p)
            FAIL(c, p->node, FIND_VALUE, "this parent is given twice");
    }
    if (r->parents_count == 0)
        WARN(c, r->node, "a route without parentRefs has no effect");
    else if (!has_gateway && r->hostnames_count > 0 && c->m->kind->id != KIND_TLS_ROUTE)
        WARN(c, check_member(r->node, "hostnames"),
             "hostnames have no effect: the route applies to all calls of its Service");
}

void gwapi_route_validate(const struct check *c, const void *spec)
{
    const struct gwapi_route *r = spec;
    size_t matches = 0;

    check_parents(c, r);
    for (size_t i = 0; i < r->rules_count; i++) {
        check_rule(c, &r->rules[i]);
        matches += r->rules[i].matches_count;
    }
    if (matches > ROUTE_MATCHES_MAX)
        FAIL(c, check_member(r->node, "rules"), FIND_VALUE,
             "a route has at most %u matches, not %zu: split it", ROUTE_MATCHES_MAX, matches);
}
