#include "proxy/auth/partner.h"

#include "mesh/snapshot/directory.h"
#include "mesh/snapshot/tls_rules.h"

/* In a policy, cluster.local stands for the mesh's own trust domain. */
static bool is_own_domain(const struct snapshot *s, struct str domain)
{
    struct str aliases = s->tls ? s->tls->aliases : STR_NONE, alias;

    while (str_next(&aliases, ' ', &alias)) {
        if (str_eq(alias, domain))
            return true;
    }
    return str_eq(domain, s->trust_domain) || str_eq(domain, STR("cluster.local"));
}

static bool is_own_namespace(const struct snapshot *s, struct str ns)
{
    for (size_t i = 0; i < s->listener_count; i++) {
        if (str_eq(s->listeners[i]->workload_ns, ns))
            return true;
    }
    return directory_has_namespace(s->directory, ns);
}

enum partner partner_classify(const struct snapshot *s, struct str uri, const struct identity *id)
{
    if (!id)
        return str_starts_nocase(uri, STR("spiffe:")) ? PARTNER_POSES_AS_MEMBER : PARTNER_DISTINCT;
    if (is_own_domain(s, id->trust_domain))
        return PARTNER_POSES_AS_MEMBER;
    return id->ns.n > 0 && is_own_namespace(s, id->ns) ? PARTNER_SHARES_NAMESPACE
                                                       : PARTNER_DISTINCT;
}

bool partner_may_pass_by(const struct stream_info *s, enum attribute a)
{
    const enum partner partner = s->client->partner;

    if (partner == PARTNER_NONE || attribute_scope(a) != SCOPE_PEER)
        return true;
    if (partner == PARTNER_POSES_AS_MEMBER)
        return false;
    return partner == PARTNER_DISTINCT ||
           (a != ATTRIBUTE_PEER_NAMESPACE && a != ATTRIBUTE_PEER_ACCOUNT);
}
