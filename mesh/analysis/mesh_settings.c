/* Side effects of changing the documents of which a mesh has only one: settings that are lost with
 * the stored document, and policies that come to mean other callers. If a policy would admit more
 * by that, the change is refused. So is one that leaves a Service's annotation without effect. */
#include "mesh/analysis/parts.h"

#include "mesh/catalog/selectors.h"
#include "mesh/document/encode.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/trust_domains.h"
#include "mesh/schema/by_address.h"

/* ---- lost settings ---- */

/* A document that shares no member with the stored one was probably meant to add to it. */
static void check_replacement(struct world *w, const struct check *c, const struct object *stored,
                              const struct object *written, const char *path)
{
    const struct node *before = node_path(encode_object(stored, &w->scratch), path),
                      *after = node_path(encode_object(written, &w->scratch), path);
    struct str lost = STR("");

    if (!before || !after || before->count == 0 || after->count == 0)
        return;
    for (const struct node *n = before->first; n; n = n->next) {
        if (node_get(after, n->key))
            return;
        lost = arena_printf(&w->scratch, "%.*s%s%.*s", STR_ARG(lost), lost.n ? ", " : "",
                            STR_ARG(n->key));
    }
    WARN(c, NULL, "this replaces the stored document, and so removes %.*s", STR_ARG(lost))->hint =
        STR("to keep both, use weft apply --partial; weft rollback undoes a change");
}

/* ---- whom policies mean ---- */

/* The search of one policy for a value that gains or loses the callers of a trust domain. */
struct comparison {
    const struct mesh_config *before, *after; /* may be NULL */
    struct str own;
    struct arena *a;
    struct map stored, written; /* the values of the policy before and after the change */
    struct str value, domain;   /* the first that widens access, or else the first that was found */
    bool is_lost, widens, names_domain;
};

struct caller_value {
    enum attribute attribute;
    struct str text;
    bool refuses;    /* a caller that matches it gets less access */
    bool is_limited; /* its rule names trust domains or principals besides */
};

typedef void value_fn(struct comparison *x, const struct caller_value *v);

static void visit_list(struct comparison *x, value_fn *visit, struct caller_value v,
                       const struct str *values, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        v.text = values[i];
        visit(x, &v);
    }
}

/* Visit a field and its negation. `v` has all but the attribute and the text. */
#define VISIT(x, visit, v, id, of, field)                                                          \
    do {                                                                                           \
        visit_list(x, visit, (struct caller_value){id, STR_NONE, (v).refuses, (v).is_limited},     \
                   (of)->field, (of)->field##_count);                                              \
        visit_list(x, visit, (struct caller_value){id, STR_NONE, !(v).refuses, (v).is_limited},    \
                   (of)->not_##field, (of)->not_##field##_count);                                  \
    } while (0)

static bool has_domain(enum attribute a)
{
    return a == ATTRIBUTE_PEER_PRINCIPAL || a == ATTRIBUTE_PEER_TRUST_DOMAIN;
}

static void visit_rule(struct comparison *x, value_fn *visit, const struct authz_rule *r,
                       bool refuses)
{
    struct caller_value of_rule = {.refuses = refuses};
    bool are_sources_limited = r->from_count > 0;
    struct attribute_ref a;

    for (size_t i = 0; i < r->when_count; i++)
        of_rule.is_limited |= attribute_find(BY_KEY, r->when[i].key, &a) && has_domain(a.id) &&
                              r->when[i].values_count > 0;
    for (size_t i = 0; i < r->from_count; i++) {
        const struct authz_source *s = &r->from[i].source;
        struct caller_value v = of_rule;

        v.is_limited |=
            s->principals_count + s->trust_domains_count + s->not_trust_domains_count > 0;
        are_sources_limited &= v.is_limited;
        VISIT(x, visit, v, ATTRIBUTE_PEER_PRINCIPAL, s, principals);
        VISIT(x, visit, v, ATTRIBUTE_PEER_TRUST_DOMAIN, s, trust_domains);
        VISIT(x, visit, v, ATTRIBUTE_PEER_NAMESPACE, s, namespaces);
        VISIT(x, visit, v, ATTRIBUTE_PEER_ACCOUNT, s, service_accounts);
    }
    of_rule.is_limited |= are_sources_limited;
    for (size_t i = 0; i < r->when_count; i++) {
        if (attribute_find(BY_KEY, r->when[i].key, &a) &&
            (has_domain(a.id) || a.id == ATTRIBUTE_PEER_NAMESPACE ||
             a.id == ATTRIBUTE_PEER_ACCOUNT))
            VISIT(x, visit, of_rule, a.id, &r->when[i], values);
    }
}

static void visit_policy(struct comparison *x, value_fn *visit, const struct object *o)
{
    const struct authorization_policy *p = o->spec;

    for (size_t i = 0; i < p->rules_count; i++)
        visit_rule(x, visit, &p->rules[i], p->action != AUTHZ_ALLOW);
}

static struct str key_of(struct comparison *x, const struct caller_value *v, struct str text)
{
    return arena_printf(x->a, "%d %d %.*s", (int)v->attribute, v->refuses, STR_ARG(text));
}

static void note_stored(struct comparison *x, const struct caller_value *v)
{
    map_put(&x->stored, key_of(x, v, v->text), x);
}

static void note_written(struct comparison *x, const struct caller_value *v)
{
    map_put(&x->written, key_of(x, v, v->text), x);
}

static bool is_alias(const struct mesh_config *m, struct str domain)
{
    for (size_t i = 0; m && i < m->trust_domain_aliases_count; i++) {
        if (str_eq(m->trust_domain_aliases[i], domain))
            return true;
    }
    return false;
}

/* Under `m`, can a caller of `domain` match a value with this pattern for its domain? */
static bool can_match(const struct comparison *x, const struct mesh_config *m, struct str pattern,
                      struct str domain)
{
    const bool is_named = str_eq(pattern, STR("*")) || trust_domain_matches(pattern, domain);

    if (str_eq(domain, x->own) || is_alias(m, domain))
        return is_named || trust_domain_is_own(m, x->own, pattern);
    return is_named && m && mesh_config_trusts(m, domain);
}

/* Return the value with this mesh's trust domain in place of `pattern`, with which it begins. */
static struct str own_form(struct comparison *x, struct str value, struct str pattern)
{
    return arena_printf(x->a, "%.*s%.*s", STR_ARG(x->own),
                        STR_ARG(str_sub(value, pattern.n, value.n)));
}

/* Has the user asked for what the value comes to mean? A wildcard and a new alias say so. A policy
 * that has the same value for this mesh too tells the two apart, and so does a new value. */
static bool is_meant(struct comparison *x, const struct caller_value *v, struct str pattern)
{
    if (!map_get(&x->stored, key_of(x, v, v->text)))
        return true;
    if (!has_domain(v->attribute))
        return v->is_limited;
    return str_starts(pattern, STR("*")) || is_alias(x->after, pattern) ||
           map_get(&x->written, key_of(x, v, own_form(x, v->text, pattern)));
}

static void compare(struct comparison *x, const struct caller_value *v, struct str pattern,
                    struct str domain)
{
    const bool did = can_match(x, x->before, pattern, domain),
               does = can_match(x, x->after, pattern, domain);
    /* A rule that was written for a domain before it was trusted only begins to work. */
    const bool has_waited =
        does && str_eq(pattern, domain) && !can_match(x, x->before, pattern, x->own);
    bool widens;

    if (did == does || has_waited || x->widens)
        return;
    widens = did == v->refuses && !is_meant(x, v, pattern);
    if (widens || x->value.n == 0) {
        x->value = v->text;
        x->domain = domain;
        x->is_lost = did;
        x->widens = widens;
        x->names_domain = has_domain(v->attribute);
    }
}

static struct str pattern_of(struct str value)
{
    struct str pattern = value;

    (void)str_cut(&value, '/', &pattern); /* without a slash, it is all pattern */
    return pattern;
}

static void compare_value(struct comparison *x, const struct caller_value *v)
{
    const struct str pattern = has_domain(v->attribute) ? pattern_of(v->text) : STR("*");
    const struct mesh_config *m = x->after;

    compare(x, v, pattern, x->own);
    for (size_t i = 0; m && i < m->authorities_count; i++) {
        for (size_t k = 0; k < m->authorities[i].trust_domains_count; k++)
            compare(x, v, pattern, m->authorities[i].trust_domains[k]);
    }
}

static struct str remedy_of(struct comparison *x, struct arena *a)
{
    if (!x->names_domain)
        return arena_printf(a, "to mean this mesh alone, add trustDomains: [%.*s] to its source",
                            STR_ARG(x->own));
    if (str_eq(x->domain, x->own) && !x->is_lost)
        return arena_printf(a, "first remove it, or write %.*s if this mesh is meant",
                            STR_ARG(own_form(x, x->value, pattern_of(x->value))));
    return arena_printf(a, "first write %.*s for this mesh, in its place or beside it",
                        STR_ARG(own_form(x, x->value, pattern_of(x->value))));
}

static void report(struct comparison *x, const struct object *o, struct findings *f)
{
    struct object_meta at = o->meta;

    if (!o->node) { /* the file may be anybody's */
        at.file = STR_NONE;
        at.line = at.column = at.document = 0;
    }
    UNSAFE_IF(x->widens && selectors_is_access_policy(o), (&(struct check){&at, f}), FIND_WARNING,
              NULL, "with this change, \"%.*s\" %s callers of %s%.*s", STR_ARG(x->value),
              x->is_lost ? "no longer matches" : "also matches",
              str_eq(x->domain, x->own) ? "this mesh, " : "the trust domain ", STR_ARG(x->domain))
        ->hint = x->widens || !x->names_domain ? remedy_of(x, f->arena) : STR_NONE;
}

static void compare_policy(struct world *w, struct comparison x, const struct object *o,
                           struct findings *f)
{
    const struct object *stored = world_touched(w, o->meta.kind->id, o->meta.ns, o->meta.name)
                                      ? world_replaced(w, &o->meta)
                                      : o;
    struct arena a;

    arena_init(&a);
    x.a = &a;
    if (stored)
        visit_policy(&x, note_stored, stored);
    visit_policy(&x, note_written, o);
    visit_policy(&x, compare_value, o);
    if (x.value.n)
        report(&x, o, f);
    map_done(&x.stored);
    map_done(&x.written);
    arena_done(&a);
}

/* `stored` is the MeshConfig before the change, or NULL. */
static void compare_policies(struct world *w, const struct object *stored, struct findings *f)
{
    const struct object *now =
        world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));
    const struct multimap_list policies = world_of_kind(w, KIND_AUTHORIZATION_POLICY);
    const struct comparison x = {.before = stored ? stored->spec : NULL,
                                 .after = now ? now->spec : NULL,
                                 .own = str_from(w->scope->trust_domain)};

    for (size_t i = 0; i < policies.count; i++)
        compare_policy(w, x, policies.items[i], f);
}

/* ---- calls by address ---- */

/* Without enableAutoMtls, agents do not capture calls to the addresses of instances. */
static void check_routed_services(struct world *w, struct findings *f)
{
    const struct object *config =
        world_find(w, KIND_MESH_CONFIG, w->root_namespace, STR(MESH_CONFIG_NAME));
    const struct mesh_config *m = config ? config->spec : NULL;
    const struct multimap_list services = world_of_kind(w, KIND_SERVICE);

    for (size_t i = 0; m && !m->auto_mtls && i < services.count; i++) {
        const struct object *o = services.items[i];
        const struct check c = {&o->meta, f};

        if (!str_eq(labels_get(&o->meta.annotations, STR(BY_ADDRESS_ANNOTATION)),
                    STR(BY_ADDRESS_ROUTED)))
            continue;
        if (!world_is_bystander(w, &c))
            FAIL(&c, NULL, FIND_VALUE,
                 BY_ADDRESS_ANNOTATION ": " BY_ADDRESS_ROUTED
                                       " needs enableAutoMtls, which the MeshConfig turns off");
        else if (world_touched(w, KIND_MESH_CONFIG, config->meta.ns, config->meta.name))
            world_fail_in_use(w, &c, config,
                              STR(", whose " BY_ADDRESS_ANNOTATION " needs enableAutoMtls"));
    }
}

void mesh_settings_check_change(struct world *w, struct findings *f)
{
    check_routed_services(w, f);
    for (size_t i = 0; i < w->touched->count; i++) {
        const struct object *o = w->touched->items[i], *stored = w->replaced[i];
        const enum kind_id kind = o->meta.kind->id;

        if ((kind != KIND_MESH_CONFIG && kind != KIND_MESH_NETWORKS) ||
            !str_eq(o->meta.ns, w->root_namespace))
            continue;
        if (stored && validate_index_find(w->index, &o->meta))
            check_replacement(w, &(struct check){&o->meta, f}, stored, o,
                              kind == KIND_MESH_CONFIG ? "spec" : "spec.networks");
        if (kind == KIND_MESH_CONFIG && w->scope && w->scope->trust_domain &&
            str_eq(o->meta.name, STR(MESH_CONFIG_NAME)))
            compare_policies(w, stored, f);
    }
}
