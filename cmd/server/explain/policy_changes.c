#include "cmd/server/explain/policy_changes.h"

#include "mesh/analysis/rule_cover.h"
#include "mesh/base/multimap.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/kinds.h"

/* The policies that are in force for the service, before or after the change. */
struct side {
    const struct catalog *catalog;
    struct multimap by_effect; /* -> struct object */
    struct map rules;          /* effect -> the list of all its rules, once that is needed */
};

struct comparison {
    const struct local_service *service;
    struct side before, after;
    struct arena scratch;
    struct rule_cover cover;
};

static bool is_in_force(const struct comparison *c, const struct side *side, const struct object *o)
{
    const struct authorization_policy *p = o->spec;

    return o->meta.kind->id == KIND_AUTHORIZATION_POLICY && p->action != AUTHZ_AUDIT &&
           !authorization_is_dry_run(o) &&
           catalog_is_for(side->catalog, o->meta.ns, &p->target, c->service);
}

/* Policies with the same action and provider can replace each other. */
static struct str effect_of(struct comparison *c, const struct object *o)
{
    static const struct authz_provider none;
    const struct authorization_policy *p = o->spec;
    const struct authz_provider *provider = p->provider ? p->provider : &none;

    return arena_printf(&c->scratch, "%d %.*s %.*s", (int)p->action,
                        STR_ARG(provider->credential_name), STR_ARG(provider->name));
}

static void index_side(struct comparison *c, struct side *side)
{
    for (size_t i = 0; i < side->catalog->object_count; i++) {
        struct object *o = side->catalog->objects[i];

        if (is_in_force(c, side, o))
            multimap_add(&side->by_effect, effect_of(c, o), o);
    }
}

static const struct node *rules_of(struct comparison *c, struct side *side, struct str effect)
{
    const struct multimap_list policies = multimap_get(&side->by_effect, effect);
    struct node *all = map_get(&side->rules, effect);

    if (all)
        return all;
    all = node_new(&c->scratch, NODE_LIST);
    for (size_t i = 0; i < policies.count; i++) {
        struct node *r = node_first(encode_spec(policies.items[i], &c->scratch), "rules"), *next;

        for (; r; r = next) {
            next = r->next;
            node_append(all, r);
        }
    }
    map_put(&side->rules, effect, all);
    return all;
}

/* Do the policies of the other side with the same effect match all that this one matches? */
static bool is_covered(struct comparison *c, const struct object *o, struct side *other)
{
    const struct object *twin =
        catalog_object(other->catalog, KIND_AUTHORIZATION_POLICY, o->meta.ns, o->meta.name);
    const struct node *rules;

    if (twin && o->digest && twin->digest == o->digest && is_in_force(c, other, twin))
        return true;
    rules = node_get(encode_spec(o, &c->scratch), STR("rules"));
    return !rules || rule_cover_each(&c->cover, rules_of(c, other, effect_of(c, o)), rules);
}

/* Returns NULL if the policy of that side is no cause for more callers. */
static const char *judge(struct comparison *c, const struct side *side, const struct object *o)
{
    const bool allows = ((const struct authorization_policy *)o->spec)->action == AUTHZ_ALLOW;
    struct side *other = side == &c->before ? &c->after : &c->before;
    const bool has_others = multimap_get(&other->by_effect, effect_of(c, o)).count > 0;

    if (side == &c->after)
        return allows && has_others && !is_covered(c, o, other) ? "allows more" : NULL;
    if (allows)
        return has_others ? NULL : "no longer applies, and no other ALLOW policy does";
    if (is_covered(c, o, other))
        return NULL;
    return has_others ? "refuses less" : "no longer applies";
}

const struct policy_change *policy_changes_find(const struct catalog *before,
                                                const struct catalog *after,
                                                const struct local_service *s, struct arena *a)
{
    struct comparison c = {.service = s, .before.catalog = before, .after.catalog = after};
    struct side *const sides[] = {&c.before, &c.after};
    struct policy_change *first = NULL, **end = &first;

    arena_init(&c.scratch);
    c.cover.arena = &c.scratch;
    for (size_t k = 0; k < COUNT(sides); k++)
        index_side(&c, sides[k]);
    for (size_t k = 0; k < COUNT(sides); k++) {
        for (size_t i = 0; i < sides[k]->catalog->object_count; i++) {
            const struct object *o = sides[k]->catalog->objects[i];
            const char *what = is_in_force(&c, sides[k], o) ? judge(&c, sides[k], o) : NULL;

            if (!what)
                continue;
            *end = ARENA_NEW(a, struct policy_change);
            **end = (struct policy_change){.policy = o, .what = what};
            end = &(*end)->next;
        }
    }
    for (size_t k = 0; k < COUNT(sides); k++) {
        multimap_done(&sides[k]->by_effect);
        map_done(&sides[k]->rules);
    }
    rule_cover_done(&c.cover);
    arena_done(&c.scratch);
    return first;
}
