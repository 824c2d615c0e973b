/* What policies name besides their workloads: callers, ports, tokens and providers. */
#include "mesh/analysis/ports.h"

#include "mesh/expr/attribute.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/telemetry.h"
#include "mesh/schema/identity.h"
#include "mesh/snapshot/policy.h"

/* ---- callers ---- */

static bool knows_namespace(struct world *w, struct str name)
{
    const struct pattern glob = {.kind = PATTERN_GLOB, .text = name};
    const struct map *all = workloads_namespaces(w);
    const struct map_entry *e;

    /* Hosts without a service call from "default". */
    if (map_get(all, name) || pattern_has(&glob, STR("default"), false))
        return true;
    for (size_t i = 0; str_has(name, '*') && (e = map_each(all, &i));) {
        if (pattern_has(&glob, e->key, false))
            return true;
    }
    return world_find(w, KIND_NAMESPACE, STR_NONE, name) != NULL;
}

/* Other trust domains have their own workloads, which are not known here. */
static bool trusts_other(struct world *w, struct str domain)
{
    const struct object *o =
        world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));

    return o && (domain.n == 0 || !str_eq(domain, str_from(w->scope->trust_domain))) &&
           mesh_config_trusts(o->spec, domain);
}

static void check_namespace(struct world *w, const struct check *c, const struct node *at,
                            struct str name)
{
    if (!knows_namespace(w, name) && !trusts_other(w, STR_NONE))
        WARN_AS(c, FIND_UNKNOWN_CALLER, at,
                "no workload is in the namespace \"%.*s\", so no caller matches", STR_ARG(name));
}

static void check_account_of(struct world *w, const struct check *c, const struct node *at,
                             struct str name, bool is_own)
{
    struct workload_query q = {.roles = ROLES_ALL, .ns = c->m->ns, .account = name};

    (void)str_cut(&q.account, '/', &q.ns); /* the namespace is optional */
    if (!is_own && trusts_other(w, STR_NONE))
        return;
    if (str_starts(q.account, STR(IDENTITY_HOST_ACCOUNT))) {
        const struct str id = identity_host_of_account(q.account, &w->scratch);

        if (w->scope->has_member && !w->scope->has_member(w->scope->arg, id))
            WARN_AS(c, FIND_UNKNOWN_CALLER, at,
                    "the host with the account %.*s is not in the mesh, so no caller matches",
                    STR_ARG(q.account))
                ->hint =
                arena_printf(c->f->arena,
                             "remove it, as with weft allow %.*s/%.*s SERVICE --remove; a host "
                             "that joins anew gets another account",
                             STR_ARG(q.ns), STR_ARG(q.account));
    } else if (!workloads_first(w, q) && !world_find(w, KIND_SERVICE_ACCOUNT, q.ns, q.account))
        WARN_AS(c, FIND_UNKNOWN_CALLER, at,
                "no workload has the account %.*s/%.*s, so no caller matches", STR_ARG(q.ns),
                STR_ARG(q.account));
}

static void check_account(struct world *w, const struct check *c, const struct node *at,
                          struct str name)
{
    check_account_of(w, c, at, name, false);
}

/* A rule that was written for the mesh's own workload may now mean one of the cluster. */
static void check_twin(struct world *w, const struct check *c, const struct node *at, struct str ns,
                       struct str account)
{
    if (workloads_first(
            w, (struct workload_query){.roles = ROLES_OF_AGENTS, .ns = ns, .account = account}))
        WARN_AS(
            c, FIND_UNKNOWN_CALLER, at,
            "cluster.local is the trust domain of another mesh, but the account %.*s/%.*s is also "
            "one of this mesh; to mean that, write %s",
            STR_ARG(ns), STR_ARG(account), w->scope->trust_domain);
}

static bool is_own_domain(const struct world *w, struct str domain)
{
    return str_eq(domain, STR("cluster.local")) || str_eq(domain, str_from(w->scope->trust_domain));
}

static bool has_text(const struct str *list, size_t count, struct str text)
{
    while (count > 0 && !str_eq(list[count - 1], text))
        count--;
    return count > 0;
}

bool policies_knows_domain(struct world *w, struct str domain)
{
    struct multimap_list list = world_of_kind(w, KIND_MESH_CONFIG);
    bool is_known = str_has(domain, '*') || is_own_domain(w, domain);

    for (const struct object *o; !is_known && (o = pop_last(&list));) {
        const struct mesh_config *m = o->spec;

        is_known = has_text(m->trust_domain_aliases, m->trust_domain_aliases_count, domain) ||
                   mesh_config_trusts(m, domain);
    }
    return is_known;
}

/* What is not examined counts as one. */
static bool has_mutual_server(struct world *w)
{
    struct multimap_list list = world_of_kind(w, KIND_GATEWAY);

    for (const struct object *o; (o = pop_last(&list));) {
        const struct gateway *g = o->spec;

        if (!world_may_search(w, g->servers_count))
            return true;
        for (size_t i = 0; i < g->servers_count; i++) {
            const struct server_tls *t = g->servers[i].tls;

            if (t && (t->mode == SERVER_TLS_MUTUAL || t->mode == SERVER_TLS_OPTIONAL_MUTUAL))
                return true;
        }
    }
    return false;
}

/* A gateway, or the ingress of a Sidecar, may accept certificates of any trust domain. */
static bool has_only_known_callers(struct world *w, const struct object *policy)
{
    const struct port_survey s = ports_survey(w, policy, 0);

    return s.has_service && !ports_has_sidecar_ingress(w, policy->meta.ns) &&
           !(s.has_gateway && has_mutual_server(w));
}

/* `refusing` is the policy if the value refuses calls, and else NULL. */
static void check_domain(struct world *w, const struct check *c, const struct node *at,
                         struct str domain, const struct object *refusing)
{
    if (!policies_knows_domain(w, domain))
        UNSAFE_IF(refusing && has_only_known_callers(w, refusing), c, FIND_UNKNOWN_CALLER, at,
                  "the trust domain \"%.*s\" is not the mesh's, an alias or that of an entry of "
                  "caCertificates, so no caller matches",
                  STR_ARG(domain))
            ->hint = STR("correct it, or add it to the MeshConfig first or together with this");
}

static void check_principal(struct world *w, const struct check *c, const struct node *at,
                            struct str principal, const struct object *refusing)
{
    struct str rest = principal, domain, word, ns;

    if (!str_cut(&rest, '/', &domain))
        return;
    check_domain(w, c, at, domain, refusing);
    if (str_has(principal, '*') || !is_own_domain(w, domain) || !str_cut(&rest, '/', &word) ||
        !str_cut(&rest, '/', &ns) || !str_cut(&rest, '/', &word))
        return;
    if (w->scope->trust_domain && trusts_other(w, domain))
        check_twin(w, c, at, ns, rest);
    else
        check_account_of(w, c, at, model_service_key(&w->scratch, ns, rest), true);
}

/* ---- ports ---- */

static bool may_add_ports(struct world *w, struct str ns)
{
    return index_in_namespace(w->index, KIND_SERVICE, ns, &w->scratch).count ||
           index_in_namespace(w->index, KIND_SERVICE_ENTRY, ns, &w->scratch).count;
}

static struct str port_key(const uint16_t *port)
{
    return (struct str){(const char *)port, sizeof(*port)};
}

/* The ports that a document names where it refuses. */
struct named_ports {
    struct map all;
    bool has_own; /* one of them may be a port of its workloads */
};

static void name_port(struct world *w, const struct object *o, uint16_t port,
                      struct named_ports *named)
{
    if (!map_put(&named->all, port_key(&port), w) && !named->has_own)
        named->has_own = !ports_lack(w, o, port);
}

/* `refused` is NULL if the document does not close this port. Beside a port of the workloads, it
 * may name one that they will have later, but not that of the service in place of theirs. */
static void check_port(struct world *w, const struct check *c, const struct object *o,
                       const struct node *at, uint32_t port, const struct named_ports *refused)
{
    const struct port_survey s =
        ports_is_aimed(o) ? ports_survey(w, o, port) : (struct port_survey){0};

    if (refused && !refused->has_own)
        ports_report(w, c, o, at, port, true);
    else if (s.has_service && !s.has_gateway && !s.is_listened_on && !s.is_incomplete &&
             (s.leads_to || !may_add_ports(w, c->m->ns)))
        ports_report(w, c, o, at, port,
                     refused && s.leads_to && !map_get(&refused->all, port_key(&s.leads_to)));
}

/* ---- tokens ---- */

static bool lacks_authentication(struct world *w, const struct object *o)
{
    struct workload_query q = selectors_query(w, o);
    bool has_workload = false;
    struct selection s;

    if (q.ns.n == 0)
        return world_of_kind(w, KIND_REQUEST_AUTHENTICATION).count == 0;
    if (!index_in_namespace(w->index, KIND_REQUEST_AUTHENTICATION, q.ns, &w->scratch).count &&
        !index_in_namespace(w->index, KIND_REQUEST_AUTHENTICATION, w->root_namespace, &w->scratch)
             .count)
        return true;
    if (q.labels->count == 0)
        return false;
    s = workloads_select(w, q);
    for (const struct known_workload *x; (x = selection_next(&s)); has_workload = true) {
        if (selectors_has_authentication(w, x))
            return false;
    }
    return has_workload;
}

/* ---- providers ---- */

static bool has_provider(const struct world *w, struct str name)
{
    struct multimap_list list = world_of_kind(w, KIND_MESH_CONFIG);

    for (const struct object *o; (o = pop_last(&list));) {
        const struct mesh_config *m = o->spec;

        for (size_t i = 0; i < m->providers_count; i++) {
            if (str_eq(m->providers[i].name, name))
                return true;
        }
    }
    return false;
}

/* `built_in` needs no entry in the MeshConfig. */
static void check_providers(const struct world *w, const struct check *c,
                            const struct provider_ref *list, size_t count, const char *built_in)
{
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(list[i].name, str_from(built_in)) && !has_provider(w, list[i].name))
            WARN_AS(c, FIND_NO_PROVIDER, list[i].node,
                    "the MeshConfig has no provider \"%.*s\": nothing is sent to it",
                    STR_ARG(list[i].name));
    }
}

void policies_check_users(struct world *w, const struct check *c, const struct object *policy)
{
    const struct authz_provider *p = ((const struct authorization_policy *)policy->spec)->provider;
    const struct str ns = policy->meta.ns;
    const struct object *o;

    if (!w->scope || !p || p->credential_name.n == 0 ||
        (w->wants_breaks_only && !world_touched(w, KIND_CREDENTIAL, ns, p->credential_name)))
        return;
    o = index_labelled(w->index, arena_printf(&w->scratch, "Credential %.*s/%.*s", STR_ARG(ns),
                                              STR_ARG(p->credential_name)));
    if (!o || ((const struct credential *)o->spec)->users_count == 0)
        WARN_AS(
            c, FIND_NO_PROVIDER, p->node,
            "namespace %.*s has no Credential \"%.*s\" with users: calls that match are refused",
            STR_ARG(ns), STR_ARG(p->credential_name));
}

void policies_check_providers(struct world *w, const struct check *c, const struct object *o)
{
    const struct authorization_policy *p = o->spec;
    const struct telemetry *t = o->spec;

    if (!w->scope)
        return;
    if (o->meta.kind->id == KIND_AUTHORIZATION_POLICY) {
        if (p->provider && p->provider->credential_name.n > 0)
            policies_check_users(w, c, o);
        else if (p->provider && !has_provider(w, p->provider->name))
            WARN_AS(c, FIND_NO_PROVIDER, p->provider->node,
                    "the MeshConfig has no provider \"%.*s\": calls that match are refused",
                    STR_ARG(p->provider->name));
        return;
    }
    for (size_t i = 0; i < t->tracing_count; i++)
        check_providers(w, c, t->tracing[i].providers, t->tracing[i].providers_count, "");
    for (size_t i = 0; i < t->metrics_count; i++)
        check_providers(w, c, t->metrics[i].providers, t->metrics[i].providers_count, "prometheus");
    for (size_t i = 0; i < t->access_logging_count; i++)
        check_providers(w, c, t->access_logging[i].providers, t->access_logging[i].providers_count,
                        "envoy");
}

/* ---- all ---- */

struct visit {
    struct world *world;
    const struct check *check;
    const struct object *policy;
    bool refuses; /* the values that are being visited */
    struct named_ports refused_ports;
    const struct node *token[2]; /* the first value that needs one, by `refuses` */
    bool has_token[2];
};

static void note_port(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct visit *v = arg;
    const uint16_t port =
        a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT ? (uint16_t)str_uint_or_zero(value, UINT16_MAX) : 0;

    (void)at;
    if (port)
        name_port(v->world, v->policy, port, &v->refused_ports);
}

static void check_value(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct visit *v = arg;
    const struct object *refusing = v->refuses ? v->policy : NULL;
    uint64_t port;

    if (attribute_scope(a) == SCOPE_TOKEN && !v->has_token[v->refuses]) {
        v->has_token[v->refuses] = true;
        v->token[v->refuses] = at;
    }
    /* A value that can never match has a finding already. */
    if (!workloads_are_known(v->world) || authorization_value_flaw(a, value))
        return;
    if (a == ATTRIBUTE_PEER_PRINCIPAL && v->world->scope->trust_domain &&
        authorization_is_misshapen(value, str_from(v->world->scope->trust_domain)))
        UNSAFE_IF(v->refuses, v->check, FIND_NEVER_MATCHES, at,
                  "\"%.*s\" never matches (a principal is TRUST-DOMAIN/ns/NAMESPACE/sa/ACCOUNT)",
                  STR_ARG(value));
    else if (a == ATTRIBUTE_PEER_NAMESPACE)
        check_namespace(v->world, v->check, at, value);
    else if (a == ATTRIBUTE_PEER_ACCOUNT)
        check_account(v->world, v->check, at, value);
    else if (a == ATTRIBUTE_PEER_PRINCIPAL)
        check_principal(v->world, v->check, at, value, refusing);
    else if (a == ATTRIBUTE_PEER_TRUST_DOMAIN)
        check_domain(v->world, v->check, at, value, refusing);
    else if (a == ATTRIBUTE_DOWNSTREAM_LOCAL_PORT && str_uint(value, 1, UINT16_MAX, &port))
        check_port(v->world, v->check, v->policy, at, (uint32_t)port,
                   v->refuses ? &v->refused_ports : NULL);
}

const struct object *validate_index_floor(const struct validate_index *x, struct str root_namespace,
                                          struct str ns)
{
    struct multimap_list list;
    const struct object *o;
    struct arena a;

    arena_init(&a);
    list = index_in_namespace(x, KIND_PEER_AUTHENTICATION, root_namespace, &a);
    arena_done(&a);
    while ((o = pop_last(&list)) && !peer_authentication_is_floor_of(o, root_namespace, ns))
        continue;
    return o;
}

static void check_floor(struct world *w, const struct check *c, const struct object *o)
{
    const struct object *floor = validate_index_floor(w->index, w->root_namespace, o->meta.ns);
    const struct node *lower = peer_authentication_find_lower(o->spec);

    if (labels_get(&o->meta.annotations, STR(FLOOR_ANNOTATION)).n &&
        !str_eq(o->meta.ns, w->root_namespace))
        FAIL(c, ((const struct peer_authentication *)o->spec)->node, FIND_VALUE,
             "a floor is for the whole mesh: put it in the root namespace %.*s",
             STR_ARG(w->root_namespace));
    else if (floor && lower)
        WARN_AS(c, FIND_SELECTOR_CONFLICT, lower, "%.*s is a floor, so the mode stays STRICT",
                STR_ARG(object_label(&w->scratch, &floor->meta)))
            ->hint = STR("list the namespace in its annotation " FLOOR_EXCEPT_ANNOTATION);
}

static void check_port_modes(struct world *w, const struct check *c, const struct object *o)
{
    const struct peer_authentication *p = o->spec;
    struct named_ports named = {0};
    bool is_strict;

    if (p->port_level_count == 0)
        return;
    is_strict = p->mtls.mode == PEER_MTLS_STRICT ||
                (p->mtls.mode == PEER_MTLS_UNSET && selectors_inherits_strict(w, o));
    for (size_t i = 0; i < p->port_level_count; i++)
        name_port(w, o, (uint16_t)p->port_level[i].port, &named);
    for (size_t i = 0; i < p->port_level_count; i++) {
        const struct port_mtls *m = &p->port_level[i];

        check_port(w, c, o, m->value.node, m->port,
                   !is_strict && m->value.mode == PEER_MTLS_STRICT ? &named : NULL);
    }
    map_done(&named.all);
}

/* An ALLOW policy that also demands a token admits nobody without one. The server may have a
 * RequestAuthentication that a part of the documents lacks. */
static void check_tokens(const struct visit *v)
{
    const struct authorization_policy *p = v->policy->spec;
    const bool refuses = v->has_token[true] && !(p->action == AUTHZ_ALLOW && v->has_token[false]);

    if (v->world->scope && (v->has_token[true] || v->has_token[false]) &&
        lacks_authentication(v->world, v->policy))
        UNSAFE_IF(
            refuses && !world_is_partial(v->world), v->check, FIND_NO_AUTHENTICATION,
            v->token[refuses],
            "no RequestAuthentication applies to these workloads, so no request has a verified "
            "token")
            ->hint = STR("apply one first, or together with this");
}

void policies_check(struct world *w, const struct check *c, const struct object *o)
{
    struct visit v = {.world = w, .check = c, .policy = o, .refuses = true};

    if (o->meta.kind->id == KIND_PEER_AUTHENTICATION) {
        check_floor(w, c, o);
        check_port_modes(w, c, o);
        return;
    }
    authorization_each_value_that(c->m, o->spec, true, note_port, &v);
    authorization_each_value_that(c->m, o->spec, true, check_value, &v);
    v.refuses = false;
    authorization_each_value_that(c->m, o->spec, false, check_value, &v);
    map_done(&v.refused_ports.all);
    check_tokens(&v);
    policies_check_providers(w, c, o);
}
