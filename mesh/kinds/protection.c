#include "mesh/kinds/protection.h"

#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/peer_authentication.h"
#include "mesh/kinds/sidecar.h"

bool protection_abort_refuses(const struct fault_abort *a)
{
    if (!a || (a->percentage && a->percentage->value < 100))
        return false;
    return (a->http_status >= 400 && a->http_status < 500) ||
           str_eq(a->grpc_status, STR("PERMISSION_DENIED")) ||
           str_eq(a->grpc_status, STR("UNAUTHENTICATED"));
}

bool protection_rule_refuses(const struct http_rule *r)
{
    return (r->direct_response && r->direct_response->status >= 400) ||
           (r->fault && protection_abort_refuses(r->fault->abort));
}

static bool rule_denies(const struct http_rule *r)
{
    const struct fault_abort *a = r->fault ? r->fault->abort : NULL;

    if (protection_abort_refuses(a))
        return a->grpc_status.n > 0 || a->http_status == 401 || a->http_status == 403;
    return r->direct_response &&
           (r->direct_response->status == 401 || r->direct_response->status == 403);
}

static bool is_for_all_callers(const struct http_rule *r)
{
    bool is = r->match_count == 0;

    for (const struct http_rule_match *m = r->match; !is && m < r->match + r->match_count; m++)
        is = m->source_labels.count == 0 && m->source_namespace.n == 0 &&
             (m->gateways_count == 0 || str_is_listed(m->gateways, m->gateways_count, STR("mesh")));
    return is;
}

bool protection_routes_deny(const struct virtual_service *vs)
{
    bool does = false;

    for (size_t i = 0; i < vs->http_count && !does; i++)
        does = rule_denies(&vs->http[i]) && is_for_all_callers(&vs->http[i]);
    return does;
}

bool protection_originates_tls(const struct client_tls *t)
{
    return t && (t->mode == CLIENT_TLS_SIMPLE || t->mode == CLIENT_TLS_MUTUAL);
}

static bool has_tls(const struct traffic_policy *p, bool (*is_wanted)(const struct client_tls *t))
{
    bool has = p && is_wanted(p->tls);

    for (size_t i = 0; p && i < p->port_level_count && !has; i++)
        has = is_wanted(p->port_level[i].tls);
    return has;
}

bool protection_policy_encrypts(const struct traffic_policy *p)
{
    return has_tls(p, protection_originates_tls);
}

static bool has_strict(const struct peer_authentication *p)
{
    bool has = p->mtls.mode == PEER_MTLS_STRICT;

    for (size_t i = 0; i < p->port_level_count && !has; i++)
        has = p->port_level[i].value.mode == PEER_MTLS_STRICT;
    return has;
}

static bool has_refusal(const struct virtual_service *vs)
{
    bool has = false;

    for (size_t i = 0; i < vs->http_count && !has; i++)
        has = protection_rule_refuses(&vs->http[i]);
    return has;
}

/* Settings without a mode are meant to encrypt too. */
static bool is_for_outside_tls(const struct client_tls *t)
{
    return t && t->mode != CLIENT_TLS_ISTIO_MUTUAL;
}

static bool has_outside_tls(const struct destination_rule *r)
{
    bool has = has_tls(r->traffic_policy, is_for_outside_tls);

    for (size_t i = 0; i < r->subsets_count && !has; i++)
        has = has_tls(r->subsets[i].traffic_policy, is_for_outside_tls);
    return has;
}

static bool restricts_callees(const struct sidecar *s)
{
    return s->outbound_policy ? s->outbound_policy->mode == OUTBOUND_REGISTRY_ONLY
                              : s->egress_count > 0;
}

bool protection_demands_certificates(const struct gateway_server *s)
{
    return s->tls && (s->tls->mode == SERVER_TLS_MUTUAL || s->tls->mode == SERVER_TLS_ISTIO_MUTUAL);
}

static bool has_client_check(const struct gateway *g)
{
    bool has = false;

    for (size_t i = 0; i < g->servers_count && !has; i++)
        has = protection_demands_certificates(&g->servers[i]);
    return has;
}

bool protection_is_in(const struct object *o)
{
    const enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_AUTHORIZATION_POLICY)
        return ((const struct authorization_policy *)o->spec)->action != AUTHZ_AUDIT &&
               !authorization_is_dry_run(o);
    if (kind == KIND_PEER_AUTHENTICATION)
        return has_strict(o->spec);
    if (o->meta.kind->filter)
        return o->meta.kind->filter->may_refuse(o);
    if (kind == KIND_VIRTUAL_SERVICE)
        return has_refusal(o->spec);
    if (kind == KIND_DESTINATION_RULE)
        return has_outside_tls(o->spec);
    if (kind == KIND_GATEWAY)
        return has_client_check(o->spec);
    if (kind == KIND_SIDECAR)
        return restricts_callees(o->spec);
    return kind == KIND_REQUEST_AUTHENTICATION || kind == KIND_RATE_LIMIT;
}

/* Return the innermost node around `n`, or itself, that has this key; or NULL. */
static const struct node *enclosing(const struct node *n, const char *key)
{
    while (n && !str_eq(n->key, str_from(key)))
        n = n->parent;
    return n;
}

static bool selects_refused(const struct virtual_service *vs, const struct node *value)
{
    const struct node *match = enclosing(value, "match");

    for (size_t i = 0; match && !enclosing(value, "withoutHeaders") && i < vs->http_count; i++) {
        if (vs->http[i].node == match->parent)
            return protection_rule_refuses(&vs->http[i]);
    }
    return false;
}

bool protection_depends_on(const struct object *o, const struct node *value)
{
    const enum kind_id kind = o->meta.kind->id;

    if (kind == KIND_AUTHORIZATION_POLICY)
        return enclosing(value, "rules") &&
               authorization_refuses_by(&o->meta, o->spec,
                                        str_starts(value->parent->key, STR("not")));
    if (kind == KIND_VIRTUAL_SERVICE)
        return selects_refused(o->spec, value);
    return kind == KIND_RATE_LIMIT && str_has_word(STR("route pathPrefix"), value->key);
}
