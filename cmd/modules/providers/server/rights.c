#include "cmd/modules/providers/server/rights.h"

#include "cmd/modules/providers/documents/shared_issuers.h"
#include "mesh/schema/namespace_list.h"
#include "store/records/operator_rows.h"

#define ALL STR("*")

/* ---- lists of namespaces ---- */

static bool includes(struct str list, struct str part)
{
    struct str ns;

    if (str_eq(list, ALL))
        return true;
    while (part.n > 0 && str_next(&part, ',', &ns)) {
        if (!namespace_list_has(list, ns))
            return false;
    }
    return true;
}

static struct str unite(struct str list, struct str more, struct arena *a)
{
    struct str ns;
    struct buf all;

    if (str_eq(list, ALL) || str_eq(more, ALL))
        return ALL;
    buf_init(&all, SIZE_MAX);
    buf_add(&all, list);
    while (more.n > 0 && str_next(&more, ',', &ns)) {
        if (!namespace_list_has(buf_str(&all), ns))
            buf_printf(&all, "%s%.*s", all.n > 0 ? "," : "", STR_ARG(ns));
    }
    list = arena_str(a, buf_str(&all));
    buf_done(&all);
    return list;
}

/* ---- rights ---- */

static struct rights of_role(struct str role, struct str namespaces, bool reads_own)
{
    if (str_eq(role, STR("admin")))
        return (struct rights){.is_admin = true};
    if (str_eq(role, STR("edit")))
        return (struct rights){
            .edited = namespaces, .viewed = namespaces, .sees_others = !reads_own};
    if (namespaces.n > 0)
        return (struct rights){.viewed = namespaces};
    return (struct rights){.viewed = ALL, .sees_others = true};
}

static struct rights of_rule(const struct operator_rule *rule, struct arena *a)
{
    struct str list = STR("");
    struct rights r;

    for (size_t i = 0; i < rule->namespaces_count; i++)
        list = unite(list, rule->namespaces[i], a);
    r = of_role(rule->role, list, rule->reads_own);
    r.may_create_credentials = rule->may_create_credentials;
    return r;
}

static struct rights of_row(const struct operator_row *row, struct arena *a)
{
    struct rights r = of_role(row->role, row->namespaces, row->reads_own);

    r.viewed = unite(r.viewed, row->viewed, a);
    r.may_create_credentials = !row->is_bounded;
    return r;
}

void rights_to_row(const struct rights *r, struct operator_row *row)
{
    row->is_bounded = !r->may_create_credentials;
    if (r->is_admin) {
        row->role = STR("admin");
        return;
    }
    row->reads_own = !r->sees_others;
    if (r->edited.n > 0) {
        row->role = STR("edit");
        row->namespaces = r->edited;
        row->viewed = includes(r->edited, r->viewed) ? STR_NONE : r->viewed;
    } else {
        row->role = STR("view");
        row->namespaces = str_eq(r->viewed, ALL) ? STR_NONE : r->viewed;
    }
}

/* Is everything that `part` allows also allowed by `r`? */
static bool covers(const struct rights *r, const struct rights *part)
{
    if (part->may_create_credentials && !r->may_create_credentials)
        return false;
    if (r->is_admin || part->is_admin)
        return r->is_admin;
    return includes(r->edited, part->edited) && includes(r->viewed, part->viewed) &&
           (r->sees_others || !part->sees_others);
}

static void add(struct rights *r, const struct rights *more, struct arena *a)
{
    r->is_admin |= more->is_admin;
    r->may_create_credentials |= more->may_create_credentials;
    r->edited = unite(r->edited, more->edited, a);
    r->viewed = unite(r->viewed, more->viewed, a);
    r->sees_others |= more->sees_others;
}

/* ---- rules ---- */

/* Does the rule fit, and may it give anything? */
static bool counts(const struct identity_provider *p, const struct operator_rule *r,
                   const struct node *claims)
{
    if (shared_issuer_admits_strangers(p->issuer, r->when, r->when_count))
        return false;
    return !claims_failing(claims, r->when, r->when_count);
}

static void add_rule(const struct identity_provider *p, const struct operator_rule *r,
                     struct grant *g, struct arena *a)
{
    const struct rights more = of_rule(r, a);

    if (covers(&g->rights, &more))
        return;
    add(&g->rights, &more, a);
    g->numbers = arena_printf(a, "%.*s%s%zu", STR_ARG(g->numbers), g->first ? ", " : "",
                              (size_t)(r - p->operators) + 1);
    g->first = g->first ? g->first : r;
    g->last = g->last && g->last > r ? g->last : r;
    g->ttl_ms = MIN(g->ttl_ms, identity_provider_ttl_ms(p, r));
    g->is_token_reusable &= r->is_token_reusable;
}

/* Combine the rules whose ttl is at least `ttl_ms`. The higher roles come first, so that a rule
 * which adds nothing to them does not shorten the login. */
static struct grant combine(const struct identity_provider *p, const struct node *claims,
                            int64_t ttl_ms, struct arena *a)
{
    static const char *const roles[] = {"admin", "edit", "view"};
    struct grant g = {.numbers = STR(""), .ttl_ms = INT64_MAX, .is_token_reusable = true};

    for (size_t k = 0; k < COUNT(roles); k++) {
        for (size_t i = 0; i < p->operators_count; i++) {
            const struct operator_rule *r = &p->operators[i];

            if (str_eq(r->role, str_from(roles[k])) && identity_provider_ttl_ms(p, r) >= ttl_ms &&
                counts(p, r, claims))
                add_rule(p, r, &g, a);
        }
    }
    return g;
}

struct grant rights_grant(const struct identity_provider *p, const struct node *claims,
                          struct arena *a)
{
    return combine(p, claims, 0, a);
}

bool rights_depend_on(const struct identity_provider *p, const struct node *claims, struct str name,
                      struct arena *a)
{
    const struct grant g = rights_grant(p, claims, a);

    for (size_t i = 0; i < p->operators_count; i++) {
        struct rights more;

        if (!claims_is_undecided(&p->operators[i], claims, name))
            continue;
        more = of_rule(&p->operators[i], a);
        if (!covers(&g.rights, &more))
            return true;
    }
    return false;
}

bool rights_still_hold(const struct identity_provider *p, const struct node *claims,
                       const struct operator_row *login, struct arena *a)
{
    const struct grant g = combine(p, claims, login->expires_ms - login->created_ms, a);
    const struct rights held = of_row(login, a);
    struct err why;

    return claims_check_parties(p, claims, &why) == 0 && covers(&g.rights, &held);
}
