#include "proxy/auth/authorize.h"

#include "mesh/base/uninitialized.h"
#include "proxy/auth/partner.h"
#include "proxy/auth/variants.h"
#include "proxy/telemetry/attributes.h"

/* The evaluation of one set. */
struct question {
    const struct policy_set *set;
    const struct stream_info *s;
    bool is_allow;
    bool is_tunnel; /* CONNECT to an application: any method and path may follow */
    const struct variant *path_variants; /* computed once, since most rules are about paths */
};

/* One of the two lists of a condition. */
struct values {
    const struct attribute_ref *attribute;
    const struct pattern *patterns;
    size_t count;
    const struct text_index *index; /* or NULL */
    bool ignores_case;
};

/* ---- one rule ---- */

static bool claim_has(const struct pattern *p, const struct attribute_value *v)
{
    struct str text;

    for (size_t at = 0; claim_next(v, &at, &text);) {
        if (pattern_has(p, text, false))
            return true;
    }
    return false;
}

/* Does an item of a comma-separated list match? */
static bool items_have(const struct pattern *p, struct str items)
{
    struct str item;

    if (p->kind == PATTERN_PRESENT)
        return true;
    while (str_next(&items, ',', &item)) {
        if (pattern_has(p, str_trim(item), false))
            return true;
    }
    return false;
}

static bool has_one(const struct values *l, size_t position, const struct attribute_value *v)
{
    const enum attribute_value_kind kind = attribute_kind(l->attribute->id);
    const struct pattern *p = &l->patterns[position];

    return kind == VALUE_IP      ? p->kind == PATTERN_SUBNET && cidr_has(&p->subnet, v->address)
           : kind == VALUE_PORT  ? p->kind == PATTERN_PORT && p->port == v->address->port
           : kind == VALUE_CLAIM ? claim_has(p, v)
           : kind == VALUE_ITEMS ? items_have(p, v->text)
                                 : pattern_has(p, v->text, l->ignores_case);
}

/* The text under which an index has the value, which is no claim. */
static struct str indexed_text(enum attribute id, const struct attribute_value *v,
                               char address[POLICY_ADDRESS_TEXT_MAX])
{
    const enum attribute_value_kind kind = attribute_kind(id);

    return kind == VALUE_IP || kind == VALUE_PORT ? policy_address_text(kind, v->address, address)
                                                  : v->text;
}

struct value_search {
    const struct values *list;
    const struct attribute_value *value;
};

static bool is_match(void *value_search, size_t position)
{
    const struct value_search *s = value_search;

    return has_one(s->list, position, s->value);
}

static bool index_has(const struct values *l, const struct attribute_value *v)
{
    UNINITIALIZED char address[POLICY_ADDRESS_TEXT_MAX];
    struct value_search s = {l, v};
    struct str text;

    if (attribute_kind(l->attribute->id) != VALUE_CLAIM) {
        text = indexed_text(l->attribute->id, v, address);
        return text_index_find(l->index, text, l->count, is_match, &s) < l->count;
    }
    for (size_t at = 0; claim_next(v, &at, &text);) {
        if (text_index_find(l->index, text, l->count, is_match, &s) < l->count)
            return true;
    }
    return false;
}

static bool has_any(const struct values *l, const struct attribute_value *v)
{
    if (!v->is_there)
        return false;
    if (l->index)
        return index_has(l, v);
    for (size_t i = 0; i < l->count; i++) {
        if (has_one(l, i, v))
            return true;
    }
    return false;
}

static const struct variant *other_variants(const struct question *q, const struct attribute_ref *a,
                                            const struct attribute_value *v)
{
    if (a->id == ATTRIBUTE_REQUEST_URL_PATH)
        return q->path_variants;
    /* A header may be there only in another spelling. */
    if (!v->is_there && a->id != ATTRIBUTE_REQUEST_HEADER)
        return NULL;
    return variants_of(q->s, a, v->text);
}

static struct attribute_value value_of(const struct variant *r)
{
    return (struct attribute_value){.is_there = true, .text = r->text};
}

static bool has_reading(const struct values *l, const struct variant *r)
{
    const struct attribute_value v = value_of(r);

    return has_any(l, &v);
}

/* For values that lead to a refusal: a match in any variant counts. */
static bool is_forbidden(const struct values *l, const struct question *q,
                         const struct attribute_value *v)
{
    const enum attribute id = l->attribute->id;
    struct values wider = *l;

    if (l->count == 0)
        return false;
    if (q->is_tunnel && (id == ATTRIBUTE_REQUEST_URL_PATH || id == ATTRIBUTE_REQUEST_METHOD))
        return true;
    wider.ignores_case |= id == ATTRIBUTE_REQUEST_URL_PATH;
    if (has_any(&wider, v))
        return true;
    for (const struct variant *r = other_variants(q, l->attribute, v); r; r = r->next) {
        if (has_reading(&wider, r))
            return true;
    }
    return false;
}

static bool names_parameters(const struct values *l, const struct attribute_value *v)
{
    for (size_t i = 0; i < l->count; i++) {
        if (str_has(l->patterns[i].text, ';') && has_one(l, i, v))
            return true;
    }
    return false;
}

/* A person passes by a value for hosts, or by one that admits the service of the host too. The
 * host's own identity may be in another namespace than that service. */
static bool person_may_pass(const struct values *l, const struct question *q,
                            const struct attribute_value *v)
{
    const struct variant *other =
        attribute_scope(l->attribute->id) == SCOPE_PEER ? other_variants(q, l->attribute, v) : NULL;
    struct attribute_value service;

    if (!other)
        return true;
    service = value_of(other);
    for (size_t i = 0; i < l->count; i++) {
        if (has_one(l, i, v) &&
            (str_contains(l->patterns[i].text, "host-") || has_one(l, i, &service)))
            return true;
    }
    return false;
}

/* For values that let a request pass: the literal value must match, and so must each variant of a
 * path that could lead elsewhere, such as "/public/..%2Fadmin" or "/admin;.css". */
static bool is_permitted(const struct values *l, const struct question *q,
                         const struct attribute_value *v)
{
    unsigned required = VARIANT_MOVES | (q->is_allow ? 0 : VARIANT_DECODES_SLASHES);

    if (!has_any(l, v))
        return false;
    if (l->attribute->id != ATTRIBUTE_REQUEST_URL_PATH)
        return partner_may_pass_by(q->s, l->attribute->id) && person_may_pass(l, q, v);
    for (const struct variant *r = q->path_variants; r; r = r->next) {
        if (!(r->traits & required) || has_reading(l, r))
            continue;
        if (!(r->traits & VARIANT_DROPS_PARAMETERS) || !names_parameters(l, v))
            return false;
    }
    return !q->is_tunnel;
}

static bool holds(const struct condition *c, const struct question *q)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX];
    const struct attribute_value v = attribute_get(q->s, &c->attribute, scratch);
    const struct values one_of = {&c->attribute, c->one_of, c->one_of_count, c->one_of_index,
                                  c->ignores_case};
    const struct values none_of = {&c->attribute, c->none_of, c->none_of_count, c->none_of_index,
                                   c->ignores_case};

    if (q->is_allow)
        return (one_of.count == 0 || is_permitted(&one_of, q, &v)) &&
               !is_forbidden(&none_of, q, &v);
    return (one_of.count == 0 || is_forbidden(&one_of, q, &v)) && !is_permitted(&none_of, q, &v);
}

static bool clause_holds(const struct clause *c, const struct question *q)
{
    for (size_t i = 0; i < c->count; i++) {
        if (!holds(&c->conditions[i], q))
            return false;
    }
    return true;
}

static bool group_holds(const struct clause_group *g, const struct question *q)
{
    for (size_t i = 0; i < g->count; i++) {
        if (clause_holds(&g->clauses[i], q))
            return true;
    }
    return false;
}

static bool applies(const struct authorization_rule *r, const struct question *q)
{
    for (size_t i = 0; i < r->group_count; i++) {
        if (!group_holds(&r->groups[i], q))
            return false;
    }
    return true;
}

/* ---- all rules ---- */

/* More values never make a condition false, so the one that the index has found is tried first. */
static bool holds_by(const struct condition *c, size_t pattern, const struct question *q)
{
    struct condition single = *c;

    single.one_of += pattern;
    single.one_of_count = 1;
    return holds(&single, q) || (c->one_of_count > 1 && holds(c, q));
}

/* Does a rule apply by the clause of this entry? The group's other clauses have their own. */
static bool entry_applies(void *question, size_t position)
{
    const struct question *q = question;
    const struct policy_entry *e = &q->set->index.entries[position];
    const struct authorization_rule *r = &q->set->rules[e->rule];
    const struct clause *c = &r->groups[e->group].clauses[e->clause];

    for (size_t i = 0; i < c->count; i++) {
        if (i != e->condition && !holds(&c->conditions[i], q))
            return false;
    }
    for (size_t i = 0; i < r->group_count; i++) {
        if (i != e->group && !group_holds(&r->groups[i], q))
            return false;
    }
    return holds_by(&c->conditions[e->condition], e->pattern, q);
}

/* The first entry below `limit` by which a rule applies, or `limit`. */
static size_t find_entry(const struct attribute_index *x, struct question *q, size_t limit)
{
    UNINITIALIZED char scratch[ATTRIBUTE_TEXT_MAX], address[POLICY_ADDRESS_TEXT_MAX];
    const struct attribute_value v = attribute_get(q->s, &x->attribute, scratch);
    const struct variant *other = q->is_allow ? NULL : other_variants(q, &x->attribute, &v);

    if (v.is_there)
        limit = text_index_find(x->values, indexed_text(x->attribute.id, &v, address), limit,
                                entry_applies, q);
    for (; other; other = other->next)
        limit = text_index_find(x->values, other->text, limit, entry_applies, q);
    return limit;
}

static const struct authorization_rule *find_indexed(const struct policy_set *set,
                                                     struct question *q)
{
    const struct policy_index *x = &set->index;
    size_t entry = x->entry_count, first;

    for (size_t i = 0; i < x->attribute_count && entry > 0; i++)
        entry = find_entry(&x->attributes[i], q, entry);
    first = entry < x->entry_count ? x->entries[entry].rule : set->rule_count;
    for (size_t i = 0; i < x->other_count && x->others[i] < first; i++) {
        if (applies(&set->rules[x->others[i]], q))
            first = x->others[i];
    }
    return first < set->rule_count ? &set->rules[first] : NULL;
}

static inline struct question question_of(const struct policy_set *set, const struct stream_info *s)
{
    static const struct attribute_ref path = {.id = ATTRIBUTE_REQUEST_URL_PATH};
    struct question q = {.set = set, .s = s, .is_allow = set->action == POLICY_ALLOW};

    if (!s->stream)
        return q;
    q.path_variants = variants_of(s, &path, http_path_only(s->stream->in_head.path));
    q.is_tunnel = http_is_connect(&s->stream->in_head) && s->listener &&
                  s->listener->kind == LISTENER_INBOUND;
    return q;
}

const struct authorization_rule *authorize_find(const struct policy_set *set,
                                                const struct stream_info *s)
{
    struct question q = question_of(set, s);

    if (q.is_allow || !q.is_tunnel)
        return find_indexed(set, &q);
    /* The index finds only the method and the path as they were sent. */
    for (size_t i = 0; i < set->rule_count; i++) {
        if (applies(&set->rules[i], &q))
            return &set->rules[i];
    }
    return NULL;
}

static const struct condition *find_failing(const struct clause_group *g, const struct question *q)
{
    const struct condition *nearest = NULL;
    size_t fewest = SIZE_MAX;

    for (size_t i = 0; i < g->count; i++) {
        const struct condition *first = NULL;
        size_t failing = 0;

        for (size_t k = 0; k < g->clauses[i].count; k++) {
            if (!holds(&g->clauses[i].conditions[k], q) && failing++ == 0)
                first = &g->clauses[i].conditions[k];
        }
        if (failing < fewest) {
            fewest = failing;
            nearest = first;
        }
    }
    return nearest;
}

const struct condition *authorize_find_failing(const struct policy_set *set,
                                               const struct authorization_rule *r,
                                               const struct stream_info *s)
{
    struct question q = question_of(set, s);
    const struct condition *c = NULL;

    for (size_t i = 0; i < r->group_count && !c; i++)
        c = find_failing(&r->groups[i], &q);
    return c;
}

static void refuse(struct stream_info *s, const struct authorization_rule *r)
{
    s->policy = arena_printf(s->arena, "rbac_access_denied_matched_policy[%.*s]",
                             STR_ARG(r ? r->name : STR("none")));
}

bool authorize(const struct policy_set *sets, size_t count, struct stream_info *s,
               authorize_match_fn *on_match, void *arg)
{
    for (size_t i = 0; i < count; i++) {
        const struct policy_set *set = &sets[i];
        const struct authorization_rule *r;

        if (set->is_tcp != (s->stream == NULL))
            continue;
        r = authorize_find(set, s);
        if (set->action == POLICY_ALLOW ? r != NULL : r == NULL) {
            /* a repeated evaluation keeps the rule of the first */
            if (r && on_match)
                s->allowed_by = arena_str(s->arena, r->name);
            continue;
        }
        if (on_match)
            on_match(arg, set, r);
        if (set->is_dry_run || set->action == POLICY_AUDIT)
            continue;
        refuse(s, r);
        return false;
    }
    return true;
}

/* ---- before the authorizers ---- */

/* Does the clause read only the addresses, and what the client asks for? */
static bool needs_no_login(const struct clause *c, bool *reads_address)
{
    for (size_t i = 0; i < c->count; i++) {
        const enum attribute a = c->conditions[i].attribute.id;

        if (attribute_kind(a) == VALUE_IP)
            *reads_address = true;
        else if (attribute_kind(a) != VALUE_PORT && a != ATTRIBUTE_REQUESTED_SERVER_NAME &&
                 a != ATTRIBUTE_REQUEST_HOST && a != ATTRIBUTE_REQUEST_URL_PATH &&
                 a != ATTRIBUTE_REQUEST_METHOD)
            return false;
    }
    return true;
}

bool authorize_are_address_rules(const struct authorization_rule *rules, size_t count)
{
    bool reads_address = false;

    for (size_t i = 0; i < count; i++) {
        for (size_t g = 0; g < rules[i].group_count; g++) {
            for (size_t k = 0; k < rules[i].groups[g].count; k++) {
                if (!needs_no_login(&rules[i].groups[g].clauses[k], &reads_address))
                    return false;
            }
        }
    }
    return reads_address;
}

bool authorize_refuses_address(const struct stream_info *s)
{
    const struct listener *l = s->listener;

    if (l->kind != LISTENER_GATEWAY || !s->stream)
        return false;
    for (size_t i = 0; i < l->policy_count; i++) {
        const struct policy_set *set = &l->policies[i];
        const struct authorization_rule *r;

        if (set->is_dry_run || set->is_tcp || set->action == POLICY_AUDIT)
            continue;
        r = authorize_find(set, s);
        if (set->action == POLICY_DENY
                ? r && authorize_are_address_rules(r, 1)
                : !r && authorize_are_address_rules(set->rules, set->rule_count))
            return true;
    }
    return false;
}
