#include "mesh/catalog/entitlement.h"

#include "mesh/catalog/parts.h"
#include "mesh/kinds/kinds.h"

bool entitlement_is_common(struct str key)
{
    return str_eq(key, STR("version")) || str_eq(key, STR(NETWORK_LABEL)) ||
           str_starts(key, STR("weft/"));
}

static bool has_only_common(const struct labels *selector)
{
    for (size_t i = 0; i < selector->count; i++) {
        if (!entitlement_is_common(selector->items[i].key))
            return false;
    }
    return true;
}

/* Labels that only narrow a granted selection need no grant: any label beside `app`, and a common
 * label beside any other. */
bool entitlement_lacks(const struct local_service *s, struct str ns, const struct labels *selector,
                       struct str key)
{
    if (!labels_have_key(&s->ungranted, key) ||
        (str_eq(ns, s->ns) && labels_have_key(&s->namespace_only, key)))
        return false;
    if (labels_have_key(selector, STR("app")))
        return str_eq(key, STR("app"));
    return !entitlement_is_common(key) || has_only_common(selector);
}

static bool is_granted(const struct local_service *s, struct str ns, const struct labels *selector)
{
    for (size_t i = 0; i < selector->count; i++) {
        if (entitlement_lacks(s, ns, selector, selector->items[i].key))
            return false;
    }
    return true;
}

bool entitlement_selects(const struct local_service *s, struct str ns,
                         const struct labels *selector)
{
    return labels_match(&s->labels, selector) && is_granted(s, ns, selector);
}

const struct labels *entitlement_gateway_selector(const struct labels *selector)
{
    static struct label role = {{GATEWAY_LABEL, sizeof(GATEWAY_LABEL) - 1}, {"true", 4}};
    static const struct labels every_gateway = {&role, 1};

    return selector && selector->count ? selector : &every_gateway;
}

bool entitlement_selects_gateway(const struct local_service *s, struct str ns,
                                 const struct labels *selector)
{
    return model_is_gateway(s) && (!selector || labels_match(&s->labels, selector)) &&
           is_granted(s, ns, entitlement_gateway_selector(selector));
}

bool entitlement_has_policy(const struct catalog *c, struct str ns, const struct policy_target *t,
                            const struct local_service *s)
{
    const struct target_ref *ref;

    if (!catalog_is_for(c, ns, t, s))
        return false;
    if (!policy_target_at(t, 0))
        return is_granted(s, ns, &t->selector.labels);
    if (s->is_gateway)
        return is_granted(s, ns,
                          &(struct labels){&(struct label){.key = STR(GATEWAY_NAME_LABEL)}, 1});
    for (size_t i = 0; (ref = policy_target_at(t, i)); i++) {
        const struct object *o = catalog_target(c, ns, ref);
        const struct labels *selector = o ? catalog_service_selector(o) : NULL;

        if ((str_eq(ref->kind, STR("Service")) && str_eq(ref->name, s->name)) ||
            (selector && entitlement_selects(s, ns, selector)))
            return true;
    }
    return false;
}
