/* Compile AuthorizationPolicies into a listener's rule sets (mesh/snapshot/policy.h): for each
 * action, one for HTTP requests and one for TCP connections. A TCP connection has no HTTP
 * attributes. An ALLOW rule that needs one never matches, and a rule of another action matches
 * without that condition, so both fail closed.
 */
#include "mesh/base/bounded.h"
#include "mesh/compile/parts.h"
#include "mesh/compile/shared_port.h"

#include <string.h>

#include "mesh/catalog/catalog.h"
#include "mesh/expr/url.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/trust_domains.h"
#include "mesh/schema/container_port.h"
#include "mesh/snapshot/peer_pattern.h"

/* In a policy, this name stands for the mesh's own trust domain. */

/* The set that is being made. */
struct set_builder {
    struct compiler *b;
    struct arena *a; /* of the listener */
    const struct local_service *service;
    const struct object *from;
    enum policy_action action;
    bool is_tcp, by_server_name;
    bool never_matches; /* an ALLOW rule needs HTTP attributes on a TCP connection */
};

/* ---- values ---- */

struct pattern compile_text_pattern(struct str s)
{
    if (str_eq(s, STR("*")))
        return (struct pattern){.kind = PATTERN_PRESENT};
    if (str_starts(s, STR("*")))
        return (struct pattern){.kind = PATTERN_SUFFIX, .text = str_sub(s, 1, s.n)};
    if (str_ends(s, STR("*")))
        return (struct pattern){.kind = PATTERN_PREFIX, .text = str_sub(s, 0, s.n - 1)};
    return (struct pattern){.kind = PATTERN_EXACT, .text = s};
}

/* ISSUER/SUBJECT, where the last slash is the one between them. */
static struct pattern token_pattern(struct arena *a, struct str s)
{
    char *copy = (char *)(uintptr_t)arena_str(a, s).p; /* the copy is writable */
    size_t at = s.n;

    while (at > 0 && copy[at - 1] != '/')
        at--;
    if (at > 0)
        copy[at - 1] = TOKEN_PRINCIPAL_SEPARATOR;
    return compile_text_pattern((struct str){copy, s.n});
}

static struct pattern path_pattern(struct str s)
{
    size_t at;

    if (str_find(s, STR("{*}"), &at) || str_find(s, STR("{**}"), &at))
        return (struct pattern){.kind = PATTERN_TEMPLATE, .text = s};
    return compile_text_pattern(s);
}

static struct pattern namespace_pattern(struct str s)
{
    return (struct pattern){.kind = str_eq(s, STR("*")) ? PATTERN_PRESENT
                                    : str_has(s, '*')   ? PATTERN_GLOB
                                                        : PATTERN_EXACT,
                            .text = s};
}

static struct pattern subnet_pattern(struct str s)
{
    struct pattern p = {.kind = PATTERN_SUBNET};

    /* Validation has made sure that it parses. */
    return cidr_parse(s, &p.subnet) ? p : compile_text_pattern(s);
}

static struct pattern port_pattern(struct str s)
{
    uint64_t port;

    return str_uint(s, 0, UINT16_MAX, &port)
               ? (struct pattern){.kind = PATTERN_PORT, .port = (uint16_t)port}
               : compile_text_pattern(s);
}

static struct pattern pattern_of(struct set_builder *f, enum attribute a, struct str s)
{
    if (a == ATTRIBUTE_REQUEST_URL_PATH)
        return path_pattern(s);
    if (a == ATTRIBUTE_TOKEN_PRINCIPAL)
        return token_pattern(f->a, s);
    if (a == ATTRIBUTE_PEER_NAMESPACE)
        return namespace_pattern(s);
    switch (attribute_kind(a)) {
    case VALUE_IP:
        return subnet_pattern(s);
    case VALUE_PORT:
        return port_pattern(s);
    case VALUE_ACCOUNT:
        return (struct pattern){.kind = PATTERN_EXACT,
                                .text =
                                    str_has(s, '/') ? s : compile_join(f->a, f->from->meta.ns, s)};
    default:
        return compile_text_pattern(s);
    }
}

/* ---- other names of the mesh's own trust domain ---- */

/* Store the i-th alias of `s`. A principal or trust domain of the mesh matches under every alias of
 * the trust domain. */
static bool next_alias(const struct set_builder *f, enum attribute a, struct str s, size_t i,
                       struct str *out)
{
    const struct compiler *b = f->b;
    struct str rest = s, domain = s, name;

    if (a == ATTRIBUTE_PEER_PRINCIPAL && !str_cut(&rest, '/', &domain))
        return false;
    if ((a != ATTRIBUTE_PEER_PRINCIPAL && a != ATTRIBUTE_PEER_TRUST_DOMAIN) ||
        !trust_domain_is_own(b->mesh, b->c->trust_domain, domain) ||
        i > (b->mesh ? b->mesh->trust_domain_aliases_count : 0))
        return false;
    name = i == 0 ? b->c->trust_domain : b->mesh->trust_domain_aliases[i - 1];
    *out = a == ATTRIBUTE_PEER_PRINCIPAL ? compile_join(f->a, name, rest) : name;
    return true;
}

/* ---- conditions ---- */

/* Connections to the port of a container arrive at another one. */
static bool names_container_port(const struct set_builder *f, const struct pattern *p)
{
    const struct local_service *s = f->service;

    return p->kind == PATTERN_PORT && p->port != s->port &&
           p->port == container_port_named(&s->labels, s->port);
}

/* At a former port, the rules of the successor match as they do at its own port. */
static uint16_t port_for_listener(const struct local_service *s, uint16_t port)
{
    if (s->former_port && port == s->port)
        return s->former_port;
    return s->former_port && port == s->former_port ? s->port : port;
}

/* Return the spelling to which those of a request are reduced (proxy/auth/variants.h). */
static struct str usual_spelling(struct arena *arena, enum attribute a, struct str s)
{
    const bool is_host = a == ATTRIBUTE_REQUEST_HOST || a == ATTRIBUTE_REQUESTED_SERVER_NAME;
    size_t n = 0;
    char *out;

    if (!is_host && a != ATTRIBUTE_REQUEST_METHOD && a != ATTRIBUTE_REQUEST_URL_PATH)
        return s;
    out = ARENA_ARRAY(arena, s.n + 1, char);
    for (size_t i = 0; i < s.n; i++) {
        const char c = s.p[i];

        if (is_host ? c == '.' && n > 0 && (i + 1 == s.n || s.p[i + 1] == ':')
                    : c == '/' && n > 0 && out[n - 1] == '/')
            continue;
        out[n] = a == ATTRIBUTE_REQUEST_METHOD && c >= 'a' && c <= 'z' ? (char)(c - 'a' + 'A') : c;
        n++;
    }
    return a == ATTRIBUTE_REQUESTED_SERVER_NAME ? arena_lower(arena, (struct str){out, n})
                                                : (struct str){out, n};
}

/* A value that refuses also matches in its usual spelling. */
static struct pattern *patterns(struct set_builder *f, enum attribute a, const struct str *values,
                                size_t count, bool refuses, size_t *made)
{
    size_t aliases = f->b->mesh ? f->b->mesh->trust_domain_aliases_count : 0;
    struct pattern *p = ARENA_ARRAY(f->a, count * (aliases + 2), struct pattern);
    struct str alias;

    *made = 0;
    for (size_t i = 0; i < count; i++) {
        const struct str usual = refuses ? usual_spelling(&f->b->tmp, a, values[i]) : values[i];

        p[(*made)++] = pattern_of(f, a, values[i]);
        if (!str_eq(usual, values[i]))
            NEXT_SLOT(p, *made, count * (aliases + 2)) = pattern_of(f, a, usual);
        if (a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT && names_container_port(f, &p[*made - 1]))
            p[(*made)++] = (struct pattern){.kind = PATTERN_PORT, .port = f->service->port};
        for (size_t k = 0; next_alias(f, a, values[i], k, &alias); k++) {
            if (!str_eq(alias, values[i]))
                p[(*made)++] = pattern_of(f, a, alias);
        }
    }
    for (size_t i = 0; i < *made; i++) {
        p[i].text =
            a == ATTRIBUTE_REQUEST_HOST ? arena_lower(f->a, p[i].text) : arena_str(f->a, p[i].text);
        if (a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT && p[i].kind == PATTERN_PORT)
            p[i].port = port_for_listener(f->service, p[i].port);
    }
    return p;
}

static bool is_http(enum attribute a)
{
    return attribute_scope(a) == SCOPE_HTTP || attribute_scope(a) == SCOPE_TOKEN;
}

static bool ignores_path_case(const struct object *o)
{
    return str_eq(labels_get(&o->meta.annotations, STR(IGNORE_PATH_CASE_ANNOTATION)), STR("true"));
}

static void add_condition(struct set_builder *f, struct clause *c, struct attribute_ref a,
                          const struct str *values, size_t count, const struct str *others,
                          size_t other_count)
{
    struct condition *made = &c->conditions[c->count];

    if (count == 0 && other_count == 0)
        return;
    if (f->is_tcp && is_http(a.id)) {
        f->never_matches = f->never_matches || f->action == POLICY_ALLOW;
        return;
    }
    a.name = attribute_kind(a.id) == VALUE_FIELD || attribute_kind(a.id) == VALUE_ITEMS
                 ? arena_lower(f->a, a.name)
                 : arena_str(f->a, a.name);
    made->attribute = a;
    made->ignores_case = a.id == ATTRIBUTE_REQUEST_HOST ||
                         (a.id == ATTRIBUTE_REQUEST_URL_PATH && ignores_path_case(f->from));
    made->one_of = patterns(f, a.id, values, count, f->action != POLICY_ALLOW, &made->one_of_count);
    made->none_of =
        patterns(f, a.id, others, other_count, f->action == POLICY_ALLOW, &made->none_of_count);
    c->count++;
}

#define CONDITION(f, clause, attribute_, from, values, others)                                     \
    add_condition(f, clause, (struct attribute_ref){.id = ATTRIBUTE_##attribute_}, (from)->values, \
                  (from)->values##_count, (from)->others, (from)->others##_count)

static void add_source(struct set_builder *f, struct clause *c, const struct authz_source *s)
{
    c->conditions = ARENA_ARRAY(f->a, 7, struct condition);
    CONDITION(f, c, PEER_PRINCIPAL, s, principals, not_principals);
    CONDITION(f, c, TOKEN_PRINCIPAL, s, request_principals, not_request_principals);
    CONDITION(f, c, PEER_NAMESPACE, s, namespaces, not_namespaces);
    CONDITION(f, c, PEER_ACCOUNT, s, service_accounts, not_service_accounts);
    CONDITION(f, c, PEER_TRUST_DOMAIN, s, trust_domains, not_trust_domains);
    CONDITION(f, c, DOWNSTREAM_DIRECT_REMOTE_IP, s, ip_blocks, not_ip_blocks);
    CONDITION(f, c, DOWNSTREAM_REMOTE_IP, s, remote_ip_blocks, not_remote_ip_blocks);
}

/* Let the server name of a TCP connection stand for the host of a request. */
static void add_server_names(struct set_builder *f, struct clause *c,
                             const struct authz_operation *o)
{
    struct str *names = ARENA_ARRAY(&f->b->tmp, o->hosts_count + 1, struct str);

    for (size_t i = 0; i < o->hosts_count; i++)
        names[i] = arena_lower(&f->b->tmp, url_host_of(o->hosts[i]));
    add_condition(f, c, (struct attribute_ref){.id = ATTRIBUTE_REQUESTED_SERVER_NAME}, names,
                  o->hosts_count, NULL, 0);
}

static void add_operation(struct set_builder *f, struct clause *c, const struct authz_operation *o)
{
    c->conditions = ARENA_ARRAY(f->a, 4, struct condition);
    if (f->is_tcp && f->by_server_name)
        add_server_names(f, c, o);
    else
        CONDITION(f, c, REQUEST_HOST, o, hosts, not_hosts);
    CONDITION(f, c, DOWNSTREAM_LOCAL_PORT, o, ports, not_ports);
    CONDITION(f, c, REQUEST_METHOD, o, methods, not_methods);
    CONDITION(f, c, REQUEST_URL_PATH, o, paths, not_paths);
}

static void add_when(struct set_builder *f, struct clause *c, const struct authz_rule *r)
{
    struct attribute_ref a;

    c->conditions = ARENA_ARRAY(f->a, r->when_count, struct condition);
    for (size_t i = 0; i < r->when_count; i++) {
        const struct authz_condition *w = &r->when[i];

        if (attribute_find(BY_KEY, w->key, &a)) /* the document was checked */
            add_condition(f, c, a, w->values, w->values_count, w->not_values, w->not_values_count);
    }
}

/* ---- rules ---- */

static struct clause_group *add_group(struct set_builder *f, struct authorization_rule *r,
                                      size_t clauses)
{
    struct clause_group *g = &r->groups[r->group_count];

    if (clauses == 0)
        return NULL;
    r->group_count++;
    g->clauses = ARENA_ARRAY(f->a, clauses, struct clause);
    g->count = clauses;
    return g;
}

/* Returns false if the rule can never match. */
static bool make_rule(struct set_builder *f, const struct authz_rule *from, size_t number,
                      struct authorization_rule *out)
{
    struct clause_group *g;

    f->never_matches = false;
    *out = (struct authorization_rule){.groups = ARENA_ARRAY(f->a, 3, struct clause_group)};
    out->name = arena_printf(f->a, "ns[%.*s]-policy[%.*s]-rule[%zu]", STR_ARG(f->from->meta.ns),
                             STR_ARG(f->from->meta.name), number);
    g = add_group(f, out, from->from_count);
    for (size_t i = 0; g && i < from->from_count; i++)
        add_source(f, &g->clauses[i], &from->from[i].source);
    g = add_group(f, out, from->to_count);
    for (size_t i = 0; g && i < from->to_count; i++)
        add_operation(f, &g->clauses[i], &from->to[i].operation);
    g = add_group(f, out, from->when_count ? 1 : 0);
    if (g)
        add_when(f, &g->clauses[0], from);
    return !f->never_matches;
}

static enum policy_action action_of(const struct authorization_policy *p)
{
    static const enum policy_action actions[] = {[AUTHZ_ALLOW] = POLICY_ALLOW,
                                                 [AUTHZ_DENY] = POLICY_DENY,
                                                 [AUTHZ_AUDIT] = POLICY_AUDIT,
                                                 [AUTHZ_CUSTOM] = POLICY_CUSTOM};

    return actions[p->action];
}

struct service_policies compile_service_policies(struct compiler *b, const struct local_service *s,
                                                 struct object *const *from, size_t count)
{
    const struct shared_port port = shared_port_of(b, s);
    struct service_policies own = {.service = s};

    for (size_t i = 0; i < count; i++) {
        struct object *o = from[i];

        if (shared_port_is_target(&port, o->meta.ns, catalog_policy_target(o)))
            object_list_add(&own.list, &b->tmp, o);
    }
    return own;
}

static bool is_in_set(const struct object *o, const struct policy_set *set)
{
    return action_of(o->spec) == set->action && authorization_is_dry_run(o) == set->is_dry_run;
}

bool compile_policy_set(struct compiler *b, const struct service_policies *own, struct arena *a,
                        bool by_server_name, struct policy_set *set)
{
    const struct object **policies = ARENA_ARRAY(&b->tmp, own->list.count, const struct object *);
    size_t count = 0, rules = 0;

    for (size_t i = 0; i < own->list.count; i++) {
        const struct object *o = own->list.items[i];

        if (is_in_set(o, set)) {
            NEXT_SLOT(policies, count, own->list.count) = o;
            rules += ((const struct authorization_policy *)o->spec)->rules_count;
        }
    }
    set->rules = ARENA_ARRAY(a, rules, struct authorization_rule);
    for (size_t i = 0; i < count; i++) {
        const struct authorization_policy *p = policies[i]->spec;
        struct set_builder f = {.b = b,
                                .a = a,
                                .service = own->service,
                                .from = policies[i],
                                .action = set->action,
                                .is_tcp = set->is_tcp,
                                .by_server_name = by_server_name};

        for (size_t k = 0; k < p->rules_count; k++) {
            if (make_rule(&f, &p->rules[k], k, &set->rules[set->rule_count]))
                set->rule_count++;
        }
    }
    return count > 0;
}

/* Returns the number of sets. */
static size_t fill_sets(struct compiler *b, const struct local_service *s, struct listener *l,
                        struct policy_set *sets)
{
    const struct service_policies own =
        compile_service_policies(b, s, b->authorizations, b->authorization_count);
    size_t count = 0;

    for (unsigned action = 0; action < POLICY_CUSTOM; action++) {
        for (unsigned i = 0; i < 4; i++) {
            struct policy_set set = {.action = (enum policy_action)action,
                                     .is_dry_run = i & 1,
                                     .is_tcp = i & 2,
                                     .is_closure = s->lacks_rules};

            if (!listener_may_carry(l, set.is_tcp))
                continue;
            /* An ALLOW set without rules refuses everybody. */
            if (s->lacks_rules ? action == POLICY_ALLOW && !set.is_dry_run
                               : compile_policy_set(b, &own, &l->part.arena, false, &set))
                sets[count++] = set;
        }
    }
    return count;
}

void compile_authorization(struct compiler *b, const struct local_service *s, struct listener *l)
{
    struct policy_set sets[2 * POLICY_CUSTOM * 4];
    size_t count;

    if (b->authorization_count == 0 && !s->lacks_rules)
        return;
    count = fill_sets(b, s, l, sets);
    if (s->successor) /* a call must pass every set */
        count += fill_sets(b, s->successor, l, sets + count);
    if (count == 0)
        return;
    l->policies = ARENA_ARRAY(&l->part.arena, count, struct policy_set);
    memcpy(l->policies, sets, count * sizeof(*sets));
    l->policy_count = count;
}

bool compile_names_caller(struct compiler *b, struct str ns, enum attribute a, struct str value,
                          struct str identity)
{
    const struct object policy = {.meta.ns = ns};
    struct set_builder f = {.b = b, .a = &b->tmp, .from = &policy};
    struct pattern p;

    (void)next_alias(&f, a, value, 0, &value); /* else it has no other name */
    p = pattern_of(&f, a, value);
    return peer_pattern_has(&p, a, identity);
}
