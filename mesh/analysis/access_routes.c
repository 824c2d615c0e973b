/* Routes give access where they forward requests that they have refused, or had no rule for.
 *
 * At a gateway, it also counts where a further rule leads, and what a rule does to a request. A
 * caller inside the mesh could send such a request there itself. */
#include "mesh/analysis/access_parts.h"
#include "mesh/base/bounded.h"
#include "mesh/kinds/protection.h"

struct rule {
    const struct node *match;   /* NULL: all requests */
    const struct node *effects; /* a map of the members besides the match and the targets */
    const struct node *targets; /* of access_texts() */
    bool refuses;               /* at a gateway, so does a redirect or a page of its own */
};

struct rule_list {
    struct rule *items;
    size_t count;
    bool has_refusal;
    bool is_http;
    const struct rule *catch_all; /* NULL: some requests have no rule */
};

static bool is_any_path(const struct node *condition)
{
    const struct str type = node_text(condition, "type"), value = node_text(condition, "value");

    if (str_eq(condition->key, STR("uri")))
        return str_eq(node_text(condition, "prefix"), STR("/"));
    return str_eq(condition->key, STR("path")) &&
           (type.n == 0 || str_eq(type, STR("PathPrefix"))) &&
           (value.n == 0 || str_eq(value, STR("/")));
}

static bool matches_all(const struct node *match)
{
    const struct node *n = match ? match->first : NULL;

    while (n && n->count > 0 && !(n->count == 1 && is_any_path(n->first)))
        n = n->next;
    return !match || n;
}

static bool abort_refuses(const struct node *abort)
{
    struct percent share = {.value = (double)node_uint(abort, "percentage.value")};

    return protection_abort_refuses(
        &(struct fault_abort){.http_status = (int32_t)node_uint(abort, "httpStatus"),
                              .grpc_status = node_text(abort, "grpcStatus"),
                              .percentage = node_path(abort, "percentage") ? &share : NULL});
}

static bool response_refuses(const struct node *response)
{
    struct http_direct_response r = {.status = (uint32_t)node_uint(response, "status")};

    return protection_rule_refuses(&(struct http_rule){.direct_response = &r});
}

static bool is_one_path(const struct node *match)
{
    return match->count == 1 &&
           (node_path(match, "uri.exact") || str_eq(node_text(match, "path.type"), STR("Exact")));
}

static bool is_only_path(const struct node *match)
{
    return match->count == 1 && str_has_word(STR("uri path"), match->first->key) &&
           !is_any_path(match->first);
}

/* A redirect of single pages, or of each page below a prefix to its own new path, tells everybody
 * where they have moved. One of a prefix to a single page, or for some callers, may be what keeps
 * them out. */
static bool moves_pages(const struct node *rule)
{
    const struct node *match = node_first(rule, node_path(rule, "match") ? "match" : "matches"),
                      *filter = node_first(rule, "filters");
    bool keeps_rest;

    while (filter && !node_path(filter, "requestRedirect"))
        filter = filter->next;
    if (!match || !(filter || node_path(rule, "redirect")))
        return false;
    keeps_rest = filter ? node_path(filter, "requestRedirect.path.replacePrefixMatch")
                        : node_path(rule, "redirect.prefixRewrite");
    while (match && (is_one_path(match) || (keeps_rest && is_only_path(match))))
        match = match->next;
    return !match;
}

static struct rule read_rule(const struct node *rule, bool is_at_gateway, struct arena *a)
{
    struct node *effects = node_new(a, NODE_MAP);
    const struct node *match = NULL, *targets = NULL;
    const bool aborts = abort_refuses(node_path(rule, "fault.abort"));
    bool refuses;

    for (const struct node *n = rule->first; n; n = n->next) {
        if (str_has_word(STR("match matches"), n->key))
            match = n;
        else if (str_has_word(STR("route backendRefs"), n->key))
            targets = n;
        else if (aborts || !str_eq(n->key, STR("fault")))
            node_set(effects, n->key, node_copy(a, n));
    }
    refuses = is_at_gateway ? !targets && !node_path(rule, "delegate")
                            : response_refuses(node_path(rule, "directResponse"));
    return (struct rule){.match = matches_all(match) ? NULL : match,
                         .effects = effects,
                         .targets = access_texts(targets, a),
                         .refuses = aborts || refuses};
}

static struct rule_list read_rules(const struct node *spec, const char *member, bool is_at_gateway,
                                   struct arena *a)
{
    const struct node *rules = node_path(spec, member);
    const size_t room = rules ? rules->count : 0;
    struct rule_list l = {.items = ARENA_ARRAY(a, room + 1, struct rule),
                          .is_http = str_has_word(STR("http rules"), str_from(member))};

    for (const struct node *n = node_first(spec, member); n; n = n->next) {
        struct rule *r;

        if (is_at_gateway && moves_pages(n))
            continue;
        r = &NEXT_SLOT(l.items, l.count, room);
        *r = read_rule(n, is_at_gateway, a);
        l.has_refusal = l.has_refusal || r->refuses;
        if (!l.catch_all && !r->match)
            l.catch_all = r;
    }
    return l;
}

static bool leads_no_further(struct access_versions *v, const struct rule *from,
                             const struct rule *to, bool is_at_gateway)
{
    return !is_at_gateway || (node_eq(from->effects, to->effects) &&
                              rule_cover_each(&v->cover, from->targets, to->targets));
}

/* Another backend for the same requests admits no visitor who was refused. */
static bool is_same_rule(struct access_versions *v, const struct rule *from, const struct rule *to,
                         bool is_http, bool is_at_gateway)
{
    return access_is_same(from->match, to->match) &&
           ((is_http && node_eq(from->effects, to->effects)) ||
            leads_no_further(v, from, to, is_at_gateway));
}

static size_t next_refusal(const struct rule_list *l, size_t at)
{
    while (at < l->count && !l->items[at].refuses)
        at++;
    return at;
}

/* Nothing opens if `to` has the rules of `from` in their order, except that it may lack some that
 * forward, and have more that refuse. */
static bool rules_open(struct access_versions *v, const struct rule_list *from,
                       const struct rule_list *to, bool is_at_gateway)
{
    size_t at = 0, refusal = next_refusal(from, 0);

    for (const struct rule *r = to->items; r < to->items + to->count; r++) {
        if (r->refuses) {
            if (refusal < from->count && access_is_same(from->items[refusal].match, r->match)) {
                at = refusal + 1;
                refusal = next_refusal(from, at);
            }
            continue;
        }
        if (!from->has_refusal && from->catch_all &&
            leads_no_further(v, from->catch_all, r, is_at_gateway))
            continue;
        while (at < refusal && !is_same_rule(v, &from->items[at], r, to->is_http, is_at_gateway))
            at++;
        if (at++ == refusal)
            return true;
    }
    return refusal < from->count;
}

/* A document that refuses must apply where it did. Any other may apply in fewer places. */
static bool scope_opens(struct access_versions *v, struct str members, bool refuses)
{
    struct str member;
    bool opens = false;

    while (!opens && v->from && v->to && str_next(&members, ' ', &member)) {
        const struct node *from = node_get(v->from, member), *to = node_get(v->to, member);

        opens = refuses ? !access_is_same(from, to) : !access_is_within(v, to, from);
    }
    return opens;
}

static bool gateway_rules_open(struct access_versions *v, const char *member, struct str scope)
{
    const struct rule_list from = read_rules(v->from, member, true, v->arena),
                           to = read_rules(v->to, member, true, v->arena);

    return scope_opens(v, scope, from.has_refusal) || rules_open(v, &from, &to, true);
}

bool access_route_opens(struct access_versions *v)
{
    return gateway_rules_open(v, "rules", STR("parentRefs hostnames"));
}

/* Inside the mesh, calls are forwarded if there are no rules for HTTP. */
static bool mesh_rules_open(struct access_versions *v)
{
    const struct rule_list from = read_rules(v->from, "http", false, v->arena),
                           to = read_rules(v->to, "http", false, v->arena);

    if (from.count == 0 || (from.catch_all && !from.has_refusal))
        return scope_opens(v, STR("exportTo"), false);
    return to.count == 0 || scope_opens(v, STR("hosts gateways exportTo"), true) ||
           rules_open(v, &from, &to, false);
}

/* One without hosts is a delegate, which a gateway's VirtualService may name. */
static bool is_at_gateway(const struct node *spec)
{
    const struct node *n = node_first(spec, "gateways");

    while (n && str_eq(n->text, STR("mesh")))
        n = n->next;
    return n || (spec && !node_first(spec, "hosts"));
}

static bool is_in_mesh(const struct node *spec)
{
    const struct node *gateways = node_path(spec, "gateways");

    return node_first(spec, "hosts") && (!gateways || node_list_has(gateways, STR("mesh")));
}

bool access_virtual_service_opens(struct access_versions *v)
{
    const struct str scope = STR("hosts gateways exportTo");

    if (is_in_mesh(v->from) && mesh_rules_open(v))
        return true;
    v->from = is_at_gateway(v->from) ? v->from : NULL;
    v->to = is_at_gateway(v->to) ? v->to : NULL;
    return gateway_rules_open(v, "http", scope) || gateway_rules_open(v, "tcp", scope) ||
           gateway_rules_open(v, "tls", scope);
}
