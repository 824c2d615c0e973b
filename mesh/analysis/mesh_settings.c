/* Side effects of changing the documents of which a mesh has only one: settings that are lost with
 * the stored document, and policies that come to mean other callers. */
#include "mesh/analysis/parts.h"

#include "mesh/document/encode.h"
#include "mesh/kinds/authorization_policy.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/trust_domains.h"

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
    struct str value, domain; /* the first that was found */
    bool is_lost;
};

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

static void compare(struct comparison *x, struct str value, struct str pattern, struct str domain)
{
    const bool did = can_match(x, x->before, pattern, domain),
               does = can_match(x, x->after, pattern, domain);
    /* A rule that was written for a domain before it was trusted only begins to work. */
    const bool has_waited =
        does && str_eq(pattern, domain) && !can_match(x, x->before, pattern, x->own);

    if (x->value.n == 0 && did != does && !has_waited) {
        x->value = value;
        x->domain = domain;
        x->is_lost = did;
    }
}

static void compare_value(void *arg, enum attribute a, struct str value, const struct node *at)
{
    struct comparison *x = arg;
    const struct mesh_config *m = x->after;
    struct str rest = value, pattern = value;

    (void)at;
    if (a == ATTRIBUTE_PEER_PRINCIPAL)
        (void)str_cut(&rest, '/', &pattern); /* without a slash, it is all pattern */
    else if (a == ATTRIBUTE_PEER_NAMESPACE || a == ATTRIBUTE_PEER_ACCOUNT)
        pattern = STR("*");
    else if (a != ATTRIBUTE_PEER_TRUST_DOMAIN)
        return;
    compare(x, value, pattern, x->own);
    for (size_t i = 0; m && i < m->authorities_count; i++) {
        for (size_t k = 0; k < m->authorities[i].trust_domains_count; k++)
            compare(x, value, pattern, m->authorities[i].trust_domains[k]);
    }
}

static void compare_policy(struct comparison x, const struct object *o, struct findings *f)
{
    struct object_meta at = o->meta;
    const struct check c = {&at, f};
    bool is_own;

    authorization_each_value(o->spec, compare_value, &x);
    is_own = str_eq(x.domain, x.own);
    if (x.value.n == 0)
        return;
    if (!o->node) { /* the file may be anybody's */
        at.file = STR_NONE;
        at.line = at.column = at.document = 0;
    }
    WARN(&c, NULL, "with this change, \"%.*s\" %s callers of %s%.*s", STR_ARG(x.value),
         x.is_lost ? "no longer matches" : "also matches",
         is_own ? "this mesh, " : "the trust domain ", STR_ARG(x.domain))
        ->hint = is_own && !x.is_lost
                     ? STR("remove the rule if it was meant only for another mesh")
                     : arena_printf(f->arena, "to mean this mesh alone, use principals of %.*s",
                                    STR_ARG(x.own));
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
        compare_policy(x, policies.items[i], f);
}

void mesh_settings_check_change(struct world *w, struct findings *f)
{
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
