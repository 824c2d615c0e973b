#include "mesh/snapshot/refusals.h"

#include "mesh/snapshot/extension.h"

/* Outbound, only calls to a service count. Others are captured for another reason, if at all. */
bool listener_reads_requests(const struct listener *l)
{
    bool does = l->token_count + l->limit_count > 0;

    if (l->protocol == APP_TCP || (l->kind == LISTENER_OUTBOUND && !(l->http && l->service.n > 0)))
        return false;
    for (size_t i = 0; i < l->extension_count && !does; i++)
        does =
            !l->extensions[i]->module.is_network && l->extensions[i]->phase != EXTENSION_BACKGROUND;
    return does;
}

static bool has_enforced_policy(const struct policy_set *sets, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!sets[i].is_dry_run && sets[i].action != POLICY_AUDIT)
            return true;
    }
    return false;
}

static bool has_authorization(const struct listener *l)
{
    bool has = has_enforced_policy(l->policies, l->policy_count);

    for (size_t i = 0; i < l->authorizer_count && !has; i++)
        has = has_enforced_policy(l->authorizers[i].rules, l->authorizers[i].rule_count);
    return has;
}

static bool has_guarding_extension(const struct listener *l)
{
    for (size_t i = 0; l->kind == LISTENER_INBOUND && i < l->extension_count; i++) {
        if (l->extensions[i]->guards)
            return true;
    }
    return false;
}

bool listener_refuses_callers(const struct listener *l)
{
    return l->mtls == MTLS_STRICT || l->tls || (l->token_count > 0 && l->protocol != APP_TCP) ||
           has_authorization(l) || has_guarding_extension(l);
}

bool snapshot_admits_all_members(const struct snapshot *s, uint16_t port)
{
    const struct listener *l = snapshot_inbound(s, port);

    return l && !has_authorization(l);
}

bool snapshot_refuses_callers(const struct snapshot *s, struct str service)
{
    for (size_t i = 0; i < s->listener_count; i++) {
        const struct listener *l = s->listeners[i];

        if (l->kind == LISTENER_INBOUND && str_eq(l->service, service) &&
            listener_refuses_callers(l))
            return true;
    }
    return false;
}
