#include "cmd/modules/envoy/translate/coverage.h"

static const char letters[PATTERN_KINDS] = {
    [PATTERN_PRESENT] = '*', [PATTERN_EXACT] = '=', [PATTERN_PREFIX] = '^',
    [PATTERN_SUFFIX] = '$',  [PATTERN_GLOB] = 'g',  [PATTERN_TEMPLATE] = 't',
    [PATTERN_SUBNET] = '/',  [PATTERN_PORT] = ':'};

/* ---- making ---- */

static struct node *add_list(struct arena *a, struct node *list)
{
    struct node *item = node_new(a, NODE_LIST);

    node_append(list, item);
    return item;
}

struct node *coverage_add_rule(struct arena *a, struct node *rules)
{
    return add_list(a, add_list(a, add_list(a, rules)));
}

struct node *coverage_add_condition(struct arena *a, struct node *clause, struct str subject)
{
    struct node *condition = node_new(a, NODE_MAP), *values = node_new(a, NODE_LIST);

    node_set(condition, STR("on"), node_string(a, subject));
    node_set(condition, STR("in"), values);
    node_append(clause, condition);
    return values;
}

void coverage_add_value(struct arena *a, struct node *values, enum pattern_kind kind,
                        struct str text)
{
    node_append(values, node_string(a, arena_printf(a, "%c%.*s", letters[kind], STR_ARG(text))));
}

static void add_patterns(struct arena *a, struct node *values, const struct pattern *items,
                         size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct pattern *p = &items[i];
        char ip[ADDR_TEXT_MAX];
        struct str text = p->text;

        if (p->kind == PATTERN_SUBNET)
            text = arena_printf(a, "%s/%u", addr_format_ip(&p->subnet.base, ip), p->subnet.bits);
        else if (p->kind == PATTERN_PORT)
            text = arena_printf(a, "%u", p->port);
        coverage_add_value(a, values, p->kind, text);
    }
}

static struct str subject_of(struct arena *a, const struct attribute_ref *attribute,
                             bool ignores_case)
{
    struct buf text;
    struct str out;

    buf_init(&text, SIZE_MAX / 2);
    attribute_print(attribute, &text);
    if (ignores_case && attribute->id != ATTRIBUTE_REQUEST_HOST) /* which always does */
        buf_adds(&text, " in any case");
    out = arena_str(a, buf_str(&text));
    buf_done(&text);
    return out;
}

struct str coverage_subject(struct arena *a, enum attribute id)
{
    return subject_of(a, &(struct attribute_ref){.id = id}, false);
}

static void add_policy_clause(struct arena *a, struct node *clause, const struct clause *from)
{
    for (size_t i = 0; i < from->count; i++) {
        const struct condition *c = &from->conditions[i];
        struct node *values =
            coverage_add_condition(a, clause, subject_of(a, &c->attribute, c->ignores_case));

        add_patterns(a, values, c->one_of, c->one_of_count);
        if (c->none_of_count == 0)
            continue;
        values = node_new(a, NODE_LIST);
        add_patterns(a, values, c->none_of, c->none_of_count);
        node_set(clause->last, STR("not"), values);
    }
}

struct node *coverage_of_policy(struct arena *a, const struct authorization_rule *r)
{
    struct node *rule = node_new(a, NODE_LIST);

    for (size_t i = 0; i < r->group_count; i++) {
        struct node *group = add_list(a, rule);

        for (size_t k = 0; k < r->groups[i].count; k++)
            add_policy_clause(a, add_list(a, group), &r->groups[i].clauses[k]);
    }
    return rule;
}

/* ---- comparing ---- */

typedef bool relation_fn(const struct node *item, const struct node *partner);

/* Find the partner of an item in a list, which may be NULL. The search begins at `start`, the
 * partner of the previous item, so two lists that are nearly the same take linear time. */
static const struct node *find_partner(const struct node *item, const struct node *list,
                                       const struct node *start, relation_fn *fits)
{
    for (size_t i = 0; list && list->first && i < list->count; i++, start = start->next) {
        start = start ? start : list->first;
        if (fits(item, start))
            return start;
    }
    return NULL;
}

static bool each_has_partner(const struct node *items, const struct node *list, relation_fn *fits)
{
    const struct node *partner = NULL;

    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        partner = find_partner(n, list, partner, fits);
        if (!partner)
            return false;
    }
    return true;
}

static bool is_kind(const struct node *value, enum pattern_kind kind)
{
    return value->text.n > 0 && value->text.p[0] == letters[kind];
}

static struct str text_of(const struct node *value)
{
    return str_sub(value->text, 1, value->text.n);
}

static bool is_value_within(const struct node *narrow, const struct node *wide)
{
    const bool is_exact = is_kind(narrow, PATTERN_EXACT);
    struct cidr inner, outer;

    if (str_eq(narrow->text, wide->text) || is_kind(wide, PATTERN_PRESENT))
        return true;
    if (is_kind(wide, PATTERN_PREFIX) && (is_exact || is_kind(narrow, PATTERN_PREFIX)))
        return str_starts(text_of(narrow), text_of(wide));
    if (is_kind(wide, PATTERN_SUFFIX) && (is_exact || is_kind(narrow, PATTERN_SUFFIX)))
        return str_ends(text_of(narrow), text_of(wide));
    return is_kind(wide, PATTERN_SUBNET) && cidr_parse(text_of(wide), &outer) &&
           cidr_parse(text_of(narrow), &inner) && outer.bits <= inner.bits &&
           cidr_has(&outer, &inner.base);
}

static bool condition_follows(const struct node *wide, const struct node *narrow)
{
    if (!str_eq(node_text(wide, "on"), node_text(narrow, "on")) ||
        !each_has_partner(node_path(wide, "not"), node_path(narrow, "not"), is_value_within))
        return false;
    return !node_first(wide, "in") ||
           (node_first(narrow, "in") &&
            each_has_partner(node_path(narrow, "in"), node_path(wide, "in"), is_value_within));
}

static bool is_clause_within(const struct node *narrow, const struct node *wide)
{
    return each_has_partner(wide, narrow, condition_follows);
}

static bool group_follows(const struct node *wide, const struct node *narrow)
{
    return each_has_partner(narrow, wide, is_clause_within);
}

static bool is_rule_within(const struct node *narrow, const struct node *wide)
{
    return each_has_partner(wide, narrow, group_follows);
}

/* ---- scopes ---- */

/* A host may come with a port or a final dot. */
static struct str bare_name(struct str text)
{
    struct str name = text;

    (void)str_cut(&text, ':', &name);
    return str_ends(name, STR(".")) ? str_sub(name, 0, name.n - 1) : name;
}

static bool may_match(const struct node *value, const struct node *possible)
{
    const struct str name = bare_name(text_of(possible)), text = text_of(value);

    if (is_kind(value, PATTERN_PORT))
        return str_eq(value->text, possible->text);
    if (str_has(name, '*') || str_has(name, '['))
        return true;
    if (is_kind(value, PATTERN_EXACT) || (is_kind(value, PATTERN_PREFIX) && str_has(text, ':')))
        return str_eq_nocase(bare_name(text), name);
    return true;
}

static bool condition_excludes(const struct node *condition, const struct node *possible)
{
    if (!str_eq(node_text(condition, "on"), node_text(possible, "on")))
        return false;
    for (const struct node *v = node_first(condition, "in"); v; v = v->next) {
        if (find_partner(v, node_path(possible, "in"), NULL, may_match))
            return false;
    }
    return node_first(condition, "in") != NULL;
}

static bool is_clause_outside(const struct node *clause, const struct node *scope)
{
    for (const struct node *c = clause->first; c; c = c->next) {
        if (find_partner(c, scope, NULL, condition_excludes))
            return true;
    }
    return false;
}

static bool is_rule_outside(const struct node *rule, const struct node *scope)
{
    for (const struct node *group = rule->first; group; group = group->next) {
        const struct node *clause = group->first;

        while (clause && is_clause_outside(clause, scope))
            clause = clause->next;
        if (!clause)
            return true;
    }
    return false;
}

bool coverage_is_within(const struct node *narrow, const struct node *wide,
                        const struct node *scope)
{
    const struct node *partner = NULL;

    for (const struct node *rule = narrow ? narrow->first : NULL; rule; rule = rule->next) {
        if (is_rule_outside(rule, scope))
            continue;
        partner = find_partner(rule, wide, partner, is_rule_within);
        if (!partner)
            return false;
    }
    return true;
}
