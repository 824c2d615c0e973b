#include "mesh/kinds/trust_domains.h"

#include "mesh/kinds/mesh_config.h"

bool trust_domain_matches(struct str pattern, struct str domain)
{
    if (pattern.n > 1 && str_starts(pattern, STR("*")))
        return str_ends(domain, str_sub(pattern, 1, pattern.n));
    if (pattern.n > 1 && str_ends(pattern, STR("*")))
        return str_starts(domain, str_sub(pattern, 0, pattern.n - 1));
    return str_eq(domain, pattern);
}

/* For Istio, cluster.local always stands for the own trust domain too. Then no rule could tell a
 * cluster of that name from the mesh. */
bool trust_domain_is_own(const struct mesh_config *m, struct str own, struct str pattern)
{
    if (trust_domain_matches(pattern, own) ||
        (str_eq(pattern, STR("cluster.local")) && !(m && mesh_config_trusts(m, pattern))))
        return true;
    for (size_t i = 0; m && i < m->trust_domain_aliases_count; i++) {
        if (trust_domain_matches(pattern, m->trust_domain_aliases[i]))
            return true;
    }
    return false;
}
