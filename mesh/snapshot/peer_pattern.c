#include "mesh/snapshot/peer_pattern.h"

#include "mesh/schema/identity.h"

bool peer_pattern_has(const struct pattern *p, enum attribute a, struct str uri)
{
    struct str account = p->text, ns;
    struct err ignored; /* then it names nobody */
    struct identity id;

    if (attribute_scope(a) != SCOPE_PEER || identity_parse(uri, &id, &ignored))
        return false;
    if (a == ATTRIBUTE_PEER_PRINCIPAL)
        return pattern_has(p, str_sub(uri, (size_t)(id.trust_domain.p - uri.p), uri.n), false);
    if (a == ATTRIBUTE_PEER_ACCOUNT)
        return str_cut(&account, '/', &ns) && str_eq(ns, id.ns) && str_eq(account, id.account);
    return pattern_has(p, a == ATTRIBUTE_PEER_NAMESPACE ? id.ns : id.trust_domain, false);
}
