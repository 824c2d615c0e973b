/* Rules that refuse by an identity, a server name or an address that connections do not have. */
#include "mesh/analysis/ports.h"

#include "mesh/base/private_address.h"
#include "mesh/expr/attribute.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/destination_rule.h"

struct visit {
    struct world *world;
    struct str ns;
    bool has_identity, has_name;
    const struct node *identity, *name; /* the first such values; NULL in a stored document */
};

/* Agents send outbound_.PORT_.SUBSET_.HOST, and a ServiceEntry may give a workload any host. */
static bool may_be_mesh_name(const struct visit *v, struct str value)
{
    struct world *w = v->world;

    if (!str_starts(value, STR("*")))
        return str_starts(value, STR("outbound"));
    value = str_sub(value, 1, value.n);
    return str_ends(value, w->index->domain) || str_ends(w->index->domain, value) ||
           str_eq(v->ns, w->root_namespace) ||
           index_in_namespace(w->index, KIND_SERVICE_ENTRY, v->ns, &w->scratch).count > 0;
}

static void note_value(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct visit *v = arg;

    if (authorization_value_flaw(a, value)) /* it has a finding already */
        return;
    if (!v->has_identity && (a == ATTRIBUTE_PEER_PRINCIPAL || a == ATTRIBUTE_PEER_NAMESPACE ||
                             a == ATTRIBUTE_PEER_ACCOUNT || a == ATTRIBUTE_PEER_TRUST_DOMAIN)) {
        v->has_identity = true;
        v->identity = at;
    }
    if (!v->has_name && a == ATTRIBUTE_REQUESTED_SERVER_NAME && !may_be_mesh_name(v, value)) {
        v->has_name = true;
        v->name = at;
    }
}

static bool is_named_mesh_tls(const struct client_tls *t)
{
    return t && t->mode == CLIENT_TLS_ISTIO_MUTUAL && t->sni.n > 0;
}

static bool has_named_mesh_tls(const struct traffic_policy *p)
{
    bool has = p && is_named_mesh_tls(p->tls);

    for (size_t i = 0; p && i < p->port_level_count && !has; i++)
        has = is_named_mesh_tls(p->port_level[i].tls);
    return has;
}

/* Does a DestinationRule choose the server name of some calls within the mesh? */
static bool has_chosen_names(struct world *w)
{
    struct multimap_list list = world_of_kind(w, KIND_DESTINATION_RULE);
    bool has = false;

    for (const struct object *o; !has && (o = pop_last(&list));) {
        const struct destination_rule *r = o->spec;

        has = !world_may_search(w, r->subsets_count + 1) || has_named_mesh_tls(r->traffic_policy);
        for (size_t i = 0; i < r->subsets_count && !has; i++)
            has = has_named_mesh_tls(r->subsets[i].traffic_policy);
    }
    return has;
}

void connections_check(struct world *w, const struct check *c, const struct object *o)
{
    struct visit v = {.world = w, .ns = o->meta.ns};

    if (world_is_partial(w) || !ports_is_aimed(o))
        return;
    authorization_each_value_that(c->m, o->spec, true, note_value, &v);
    if (v.has_identity && ports_are_anonymous(w, o))
        UNSAFE(c, FIND_NEVER_MATCHES, v.identity,
               "no server of the selected gateways asks for a certificate, so no caller has an "
               "identity there")
            ->hint = STR("match remoteIpBlocks, or apply this together with a server of mode "
                         "MUTUAL or ISTIO_MUTUAL");
    if (v.has_name && ports_are_of_http_services(w, o) && !has_chosen_names(w))
        UNSAFE(c, FIND_NEVER_MATCHES, v.name,
               "the server name that a client sends does not reach a service with HTTP ports")
            ->hint = STR("match hosts, or select the gateway");
}

/* ---- addresses ---- */

/* A private address is taken for that of a neighbour, which calls the service directly. A block of
 * all addresses also has that of the gateway. */
static bool is_of_visitors(struct str text)
{
    struct cidr block;

    return cidr_parse(text, &block) && block.bits > 0 && !addr_is_private(&block.base);
}

/* The first block of visitors that a policy refuses by the address that connects. */
struct refused_block {
    struct str text;
    const struct node *at;
};

static void note_blocks(struct refused_block *b, const struct node *at, const struct str *blocks,
                        size_t count)
{
    for (size_t i = 0; i < count && b->text.n == 0; i++) {
        if (is_of_visitors(blocks[i]))
            *b = (struct refused_block){blocks[i], at};
    }
}

static void note_rule(struct refused_block *b, const struct authz_rule *r, bool is_negated)
{
    struct attribute_ref a;

    for (size_t i = 0; i < r->from_count; i++) {
        const struct authz_source *s = &r->from[i].source;

        note_blocks(b, s->node, is_negated ? s->not_ip_blocks : s->ip_blocks,
                    is_negated ? s->not_ip_blocks_count : s->ip_blocks_count);
    }
    for (size_t i = 0; i < r->when_count; i++) {
        const struct authz_condition *x = &r->when[i];

        if (attribute_find(BY_KEY, x->key, &a) && a.id == ATTRIBUTE_DOWNSTREAM_DIRECT_REMOTE_IP)
            note_blocks(b, x->node, is_negated ? x->not_values : x->values,
                        is_negated ? x->not_values_count : x->values_count);
    }
}

void connections_check_addresses(struct world *w, const struct check *c, const struct object *o)
{
    const struct authorization_policy *p = o->spec;
    const bool is_negated = p->action == AUTHZ_ALLOW;
    struct refused_block b = {0};

    if (world_is_partial(w) || !authorization_refuses_by(c->m, p, is_negated))
        return;
    for (size_t i = 0; i < p->rules_count && b.text.n == 0; i++)
        note_rule(&b, &p->rules[i], is_negated);
    if (b.text.n > 0 && ports_is_behind_gateway(w, o))
        UNSAFE(c, FIND_NEVER_MATCHES, b.at,
               "%.*s is not refused when it calls through a gateway, because the service then "
               "sees the gateway's address",
               STR_ARG(b.text))
            ->hint = arena_printf(c->f->arena, "write %s, which matches both kinds of calls",
                                  is_negated ? "notRemoteIpBlocks" : "remoteIpBlocks");
}
