#include "mesh/analysis/request_sets.h"

#include "mesh/base/array.h"
#include "mesh/kinds/module.h"
#include "mesh/kinds/virtual_service.h"

/* ---- paths ---- */

/* Might a '|' stand outside all groups? Quoted text and classes could hide parentheses. */
static bool may_branch(struct str regex)
{
    bool is_in_class = false;
    size_t depth = 0;

    if (!str_has(regex, '|'))
        return false;
    if (str_contains(regex, "\\Q") || str_contains(regex, "\\c") || str_contains(regex, "[:") ||
        str_contains(regex, "[]") || str_contains(regex, "[^]"))
        return true;
    for (size_t i = 0; i < regex.n; i++) {
        const char c = regex.p[i];

        if (c == '\\')
            i++;
        else if (is_in_class || c == '[')
            is_in_class = c != ']';
        else if (c == '(')
            depth++;
        else if (c == ')' && depth > 0)
            depth--;
        else if (c == '|' && depth == 0)
            return true;
    }
    return false;
}

/* Set `start` to the literal text that a regular expression begins with. */
static void read_regex(struct request_set *s, struct arena *a)
{
    struct str rest = str_sub(s->path, str_starts(s->path, STR("^")), s->path.n);
    char *text = arena_alloc(a, rest.n + 1);

    s->start = (struct str){text, 0};
    if (may_branch(rest))
        return;
    while (rest.n > 0) {
        const bool is_escaped =
            rest.n > 1 && rest.p[0] == '\\' && str_has(STR(REGEX_SPECIAL "/-"), rest.p[1]);
        const struct str after = str_sub(rest, is_escaped ? 2 : 1, rest.n);

        /* A quantifier applies to all bytes of a letter in UTF-8, and also across an empty
         * quotation or a change of flags. */
        if ((!is_escaped && str_has(STR(REGEX_SPECIAL), rest.p[0])) || (uint8_t)rest.p[0] > 0x7f ||
            (after.n > 0 && str_has(STR("?*{"), after.p[0])) || str_starts(after, STR("\\Q")) ||
            str_starts(after, STR("\\E")) ||
            (str_starts(after, STR("(?")) && !str_starts(after, STR("(?:"))))
            break;
        text[s->start.n] = rest.p[is_escaped];
        s->start.n++;
        rest = after;
    }
    if (rest.n == 0 || str_eq(rest, STR("$")))
        s->kind = MATCH_EXACT;
    else if (str_eq(rest, STR(".*")) || str_eq(rest, STR(".*$")))
        s->kind = MATCH_PREFIX;
}

void request_sets_push(struct request_sets *all, struct request_set s)
{
    if (s.kind == MATCH_REGEX)
        read_regex(&s, &all->arena);
    if (s.kind == MATCH_PREFIX && str_eq(s.start, STR("/")))
        s.start.n = 0;
    ARRAY_PUSH(all->items, all->count, all->cap, s);
}

/* ---- other conditions ---- */

static bool has_same_subject(const struct request_condition *a, const struct request_condition *b)
{
    return a->subject == b->subject && str_eq(a->name, b->name);
}

void request_set_require(struct request_set *s, struct arena *a, struct request_condition c)
{
    if (c.kind == MATCH_ANY)
        return;
    if (c.subject == SUBJECT_HEADER || c.subject == SUBJECT_ABSENT_HEADER)
        c.name = arena_lower(a, c.name);
    c.next = s->conditions;
    s->conditions = arena_copy(a, &c, sizeof(c));
    s->condition_count++;
}

void request_set_require_exact(struct request_set *s, struct arena *a, enum request_subject subject,
                               struct str name, struct str text)
{
    if (text.n > 0)
        request_set_require(s, a,
                            (struct request_condition){subject, name, MATCH_EXACT, text, NULL});
}

/* ---- VirtualServices ---- */

static void add_string(struct request_set *s, struct arena *a, enum request_subject subject,
                       struct str name, const struct match_string *m)
{
    request_set_require(s, a, (struct request_condition){subject, name, m->kind, m->text, NULL});
}

static void add_named(struct request_set *s, struct arena *a, enum request_subject subject,
                      const struct named_match *list, size_t count)
{
    for (size_t i = 0; i < count; i++)
        add_string(s, a, subject, list[i].key, &list[i].value);
}

static void add_callers(struct request_set *s, struct arena *a, const struct http_rule_match *m)
{
    struct buf gateways;

    buf_init(&gateways, SIZE_MAX / 2);
    for (size_t i = 0; i < m->gateways_count; i++)
        buf_printf(&gateways, "%.*s,", STR_ARG(m->gateways[i]));
    /* As a pattern, because two different lists may have a gateway in common. */
    if (gateways.n > 0)
        request_set_require(s, a,
                            (struct request_condition){SUBJECT_CALLER, STR(":gateways"),
                                                       MATCH_REGEX,
                                                       arena_str(a, buf_str(&gateways)), NULL});
    buf_done(&gateways);
    if (m->port)
        request_set_require_exact(s, a, SUBJECT_CALLER, STR(":port"),
                                  arena_printf(a, "%u", m->port));
    request_set_require_exact(s, a, SUBJECT_CALLER, STR(":namespace"), m->source_namespace);
    for (size_t i = 0; i < m->source_labels.count; i++)
        request_set_require_exact(s, a, SUBJECT_CALLER, m->source_labels.items[i].key,
                                  m->source_labels.items[i].value);
}

/* A gateway puts the rules for all requests last, and otherwise those of older documents first. */
static void add_rule_match(struct request_sets *all, struct request_set s,
                           const struct http_rule *rule, const struct http_rule_match *m)
{
    struct arena *a = &all->arena;
    const bool has_any_path = m->uri.kind == MATCH_ANY ||
                              (m->uri.kind == MATCH_PREFIX && str_eq(m->uri.text, STR("/"))) ||
                              (m->uri.kind == MATCH_REGEX && str_eq(m->uri.text, STR(".*")));

    s.kind = m->uri.kind == MATCH_EXACT || m->uri.kind == MATCH_REGEX ? m->uri.kind : MATCH_PREFIX;
    s.path = s.start = m->uri.kind == MATCH_PRESENT ? STR("") : m->uri.text;
    s.ignores_case = m->ignore_uri_case;
    add_string(&s, a, SUBJECT_HEADER, STR(":method"), &m->method);
    add_string(&s, a, SUBJECT_HEADER, STR(":scheme"), &m->scheme);
    add_string(&s, a, SUBJECT_HEADER, STR(":authority"), &m->authority);
    add_named(&s, a, SUBJECT_HEADER, m->headers, m->headers_count);
    add_named(&s, a, SUBJECT_QUERY, m->query_params, m->query_params_count);
    add_named(&s, a, SUBJECT_ABSENT_HEADER, m->without_headers, m->without_headers_count);
    s.ranks[0] = !has_any_path || s.condition_count > 0 || rule->delegate;
    add_callers(&s, a, m);
    request_sets_push(all, s);
}

static void add_virtual_service(struct request_sets *all, const struct object *o,
                                int64_t created_ms)
{
    static const struct http_rule_match any_request;
    const struct request_set s = {.document = o, .ranks = {0, -created_ms}};
    const struct virtual_service *vs = o->spec;

    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        for (size_t k = 0; k < MAX(r->match_count, 1); k++)
            add_rule_match(all, s, r, r->match_count ? &r->match[k] : &any_request);
    }
}

void request_sets_add(struct request_sets *all, const struct object *document, int64_t created_ms)
{
    const struct route_hooks *route = document->meta.kind->route;

    if (document->meta.kind->id == KIND_VIRTUAL_SERVICE)
        add_virtual_service(all, document, created_ms);
    else if (route && route->add_requests)
        route->add_requests(all, document);
}

void request_sets_done(struct request_sets *all)
{
    mem_free(all->items);
    arena_done(&all->arena);
}

/* ---- comparisons ---- */

static bool starts(struct str text, struct str start, bool ignores_case)
{
    return ignores_case ? str_starts_nocase(text, start) : str_starts(text, start);
}

static bool has_path_within(const struct request_set *inner, const struct request_set *outer)
{
    if (inner->ignores_case && !outer->ignores_case && inner->path.n > 0 &&
        (outer->kind != MATCH_PREFIX || outer->start.n > 0))
        return false;
    if (outer->kind == MATCH_REGEX)
        return inner->kind == MATCH_REGEX && str_eq(inner->path, outer->path);
    return starts(inner->start, outer->start, outer->ignores_case) &&
           (outer->kind == MATCH_PREFIX ||
            (inner->kind == MATCH_EXACT && inner->start.n == outer->start.n));
}

static bool is_within(const struct request_set *inner, const struct request_set *outer)
{
    if (!has_path_within(inner, outer))
        return false;
    for (const struct request_condition *c = outer->conditions; c; c = c->next) {
        const struct request_condition *d = inner->conditions;

        while (d && !(has_same_subject(c, d) && c->kind == d->kind && str_eq(c->text, d->text)))
            d = d->next;
        if (!d)
            return false;
    }
    return true;
}

/* Might a path of `a` begin with the start of `b`? */
static bool reaches(const struct request_set *a, const struct request_set *b)
{
    return starts(b->start, a->start, a->ignores_case || b->ignores_case) &&
           (a->kind != MATCH_EXACT || a->start.n == b->start.n);
}

static bool overlaps(const struct request_set *a, const struct request_set *b)
{
    if (!reaches(a, b) && !reaches(b, a))
        return false;
    for (const struct request_condition *c = a->conditions; c; c = c->next) {
        for (const struct request_condition *d = b->conditions; d; d = d->next) {
            if (has_same_subject(c, d) && c->subject != SUBJECT_ABSENT_HEADER &&
                c->kind == MATCH_EXACT && d->kind == MATCH_EXACT &&
                !str_eq_nocase(c->text, d->text))
                return false;
        }
    }
    return true;
}

static int compare_ranks(const struct request_set *a, const struct request_set *b)
{
    size_t i = 0;

    while (i + 1 < REQUEST_RANKS && a->ranks[i] == b->ranks[i])
        i++;
    return (a->ranks[i] > b->ranks[i]) - (a->ranks[i] < b->ranks[i]);
}

static bool has_same_document(const struct request_set *a, const struct request_set *b)
{
    const struct object_meta *x = &a->document->meta, *y = &b->document->meta;

    return x->kind == y->kind && str_eq(x->ns, y->ns) && str_eq(x->name, y->name);
}

/* Return the set of `given` with the highest precedence that contains `s`, or NULL. */
static const struct request_set *find_source(const struct request_set *s,
                                             const struct request_sets *given)
{
    const struct request_set *best = NULL;

    for (size_t i = 0; i < given->count; i++) {
        const struct request_set *g = &given->items[i];
        const int order = best ? compare_ranks(g, best) : 1;

        if ((order > 0 || (order == 0 && has_same_document(g, s))) && is_within(s, g))
            best = g;
    }
    return best;
}

/* Between equal ranks the documents decide, so such a match must stay in its own. */
static bool takes_from(const struct request_set *s, const struct request_set *source,
                       const struct request_sets *others)
{
    if (compare_ranks(s, source) == 0 && has_same_document(s, source))
        return false;
    for (size_t i = 0; i < others->count; i++) {
        const struct request_set *other = &others->items[i];

        if (compare_ranks(s, other) >= 0 && compare_ranks(source, other) <= 0 && overlaps(s, other))
            return true;
    }
    return false;
}

static size_t weight_of(const struct request_sets *all)
{
    size_t weight = all->count;

    for (size_t i = 0; i < all->count; i++)
        weight += all->items[i].condition_count;
    return weight;
}

enum request_verdict request_sets_judge(const struct request_sets *wanted,
                                        const struct request_sets *given,
                                        const struct request_sets *others, size_t *comparisons,
                                        struct str *path)
{
    *comparisons += weight_of(wanted) * (weight_of(given) + weight_of(others));
    if (*comparisons > REQUEST_COMPARISONS_MAX)
        return REQUESTS_TOO_MANY;
    for (size_t i = 0; i < wanted->count; i++) {
        const struct request_set *s = &wanted->items[i], *source = find_source(s, given);

        if (source && !takes_from(s, source, others))
            continue;
        *path = s->path.n > 0 ? s->path : STR("/");
        return source ? REQUESTS_TAKEN : REQUESTS_NOT_GIVEN;
    }
    return REQUESTS_KEPT;
}
