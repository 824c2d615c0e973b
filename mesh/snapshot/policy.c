#include "mesh/snapshot/policy.h"

#include <string.h>

#include "mesh/base/array.h"
#include "mesh/base/bounded.h"
#include "mesh/base/map.h"

#define SHORT_LIST_MAX 8u /* values; trying them all is as fast as an index */

/* ---- patterns ---- */

/* The position of the first `end` from `from` on, or else the length of the text. */
static size_t bytes_before(struct str text, size_t from, char end)
{
    while (from < text.n && text.p[from] != end)
        from++;
    return from;
}

/* {*} is one segment, {**} all that is left but for the text behind it. */
static bool has_template(struct str form, struct str value, bool ignores_case)
{
    bool (*is_equal)(struct str, struct str) = ignores_case ? str_eq_nocase : str_eq;

    while (form.n > 0) {
        size_t n;

        if (str_starts(form, STR("{**}"))) {
            form = str_sub(form, 4, form.n);
            return value.n >= form.n && is_equal(str_sub(value, value.n - form.n, form.n), form);
        }
        if (str_starts(form, STR("{*}"))) {
            n = bytes_before(value, 0, '/');
            if (n == 0)
                return false;
            form = str_sub(form, 3, form.n);
        } else {
            n = bytes_before(form, 1, '{');
            if (!is_equal(str_sub(value, 0, n), str_sub(form, 0, n)))
                return false;
            form = str_sub(form, n, form.n);
        }
        value = str_sub(value, n, value.n);
    }
    return value.n == 0;
}

/* The first text must begin the value, the last one end it, and the others stand between them in
 * their order. */
static bool has_glob(struct str form, struct str value)
{
    struct str part;
    bool is_first = true;
    size_t at;

    while (str_cut(&form, '*', &part)) {
        if (is_first ? !str_starts(value, part) : !str_find(value, part, &at))
            return false;
        value = str_sub(value, part.n + (is_first ? 0 : at), value.n);
        is_first = false;
    }
    return is_first ? str_eq(value, form) : str_ends(value, form);
}

bool pattern_has(const struct pattern *p, struct str value, bool ignores_case)
{
    struct str part = value;

    switch (p->kind) {
    case PATTERN_PRESENT:
        return true;
    case PATTERN_GLOB:
        return has_glob(p->text, value);
    case PATTERN_TEMPLATE:
        return has_template(p->text, value, ignores_case);
    case PATTERN_PREFIX:
        part = str_sub(value, 0, p->text.n);
        break;
    case PATTERN_SUFFIX:
        part = str_sub(value, value.n > p->text.n ? value.n - p->text.n : 0, p->text.n);
        break;
    case PATTERN_EXACT:
        break;
    case PATTERN_SUBNET:
    case PATTERN_PORT:
    case PATTERN_KINDS:
        return false;
    }
    return ignores_case ? str_eq_nocase(part, p->text) : str_eq(part, p->text);
}

/* ---- keys ---- */

/* An IP address is its family and a symbol for each bit, so that a block is a prefix. */
struct str policy_address_text(enum attribute_value_kind kind, const struct addr *a,
                               char text[POLICY_ADDRESS_TEXT_MAX])
{
    const size_t bits = a->family == 4 ? 32 : 128;

    if (kind == VALUE_PORT) {
        memcpy(text, &a->port, sizeof(a->port));
        return (struct str){text, sizeof(a->port)};
    }
    text[0] = (char)a->family;
    for (size_t i = 0; i < bits; i++)
        text[1 + i] = (char)(a->ip[i / 8] >> (7 - i % 8) & 1);
    return (struct str){text, 1 + bits};
}

static void add_template(struct text_key *key, struct str form)
{
    while (form.n > 0) {
        size_t n = 3;

        if (str_starts(form, STR("{**}"))) {
            text_key_add_suffix(key, str_sub(form, 4, form.n));
            return;
        }
        if (str_starts(form, STR("{*}"))) {
            text_key_add_segment(key);
        } else {
            n = bytes_before(form, 1, '{');
            text_key_add(key, str_sub(form, 0, n));
        }
        form = str_sub(form, n, form.n);
    }
    text_key_add_end(key);
}

static void add_glob(struct text_key *key, struct str form)
{
    struct str part;

    if (!str_cut(&form, '*', &part)) {
        text_key_add(key, form);
        return;
    }
    text_key_add(key, part);
    while (str_cut(&form, '*', &part))
        continue;
    text_key_add_suffix(key, form);
}

/* The key is empty if the pattern says nothing about the beginning and the end of a value. */
static struct text_key key_of(const struct pattern *p)
{
    char text[POLICY_ADDRESS_TEXT_MAX];
    struct text_key key = {0};

    switch (p->kind) {
    case PATTERN_PRESENT:
    case PATTERN_KINDS:
        break;
    case PATTERN_EXACT:
        text_key_add(&key, p->text);
        if (p->text.n > 0)
            text_key_add_end(&key);
        break;
    case PATTERN_PREFIX:
        text_key_add(&key, p->text);
        break;
    case PATTERN_SUFFIX:
        text_key_add_suffix(&key, p->text);
        break;
    case PATTERN_GLOB:
        add_glob(&key, p->text);
        break;
    case PATTERN_TEMPLATE:
        add_template(&key, p->text);
        break;
    case PATTERN_SUBNET:
        text_key_add(&key, str_sub(policy_address_text(VALUE_IP, &p->subnet.base, text), 0,
                                   1u + p->subnet.bits));
        break;
    case PATTERN_PORT:
        text_key_add(&key, policy_address_text(VALUE_PORT, &(struct addr){.port = p->port}, text));
        break;
    }
    return key;
}

/* ---- by which condition a rule is filed ---- */

/* The most selective attributes come first. */
static const enum attribute keys[] = {
    ATTRIBUTE_REQUEST_URL_PATH,      ATTRIBUTE_PEER_PRINCIPAL,
    ATTRIBUTE_PEER_ACCOUNT,          ATTRIBUTE_TOKEN_PRINCIPAL,
    ATTRIBUTE_REQUEST_HOST,          ATTRIBUTE_REQUEST_HEADER,
    ATTRIBUTE_PEER_NAMESPACE,        ATTRIBUTE_DOWNSTREAM_DIRECT_REMOTE_IP,
    ATTRIBUTE_DOWNSTREAM_REMOTE_IP,  ATTRIBUTE_REQUESTED_SERVER_NAME,
    ATTRIBUTE_DOWNSTREAM_LOCAL_PORT, ATTRIBUTE_REQUEST_METHOD,
};

static bool is_of(const struct condition *c, enum attribute key)
{
    if (c->attribute.id != key || c->one_of_count == 0)
        return false;
    for (size_t i = 0; i < c->one_of_count; i++) {
        if (key_of(&c->one_of[i]).count == 0)
            return false;
    }
    return true;
}

static const struct condition *find_condition(const struct clause *c, enum attribute key)
{
    for (size_t i = 0; i < c->count; i++) {
        if (is_of(&c->conditions[i], key))
            return &c->conditions[i];
    }
    return NULL;
}

/* Does each clause of the group demand such a value? */
static bool is_indexed_by(const struct clause_group *g, enum attribute key)
{
    for (size_t i = 0; i < g->count; i++) {
        if (!find_condition(&g->clauses[i], key))
            return false;
    }
    return g->count > 0;
}

/* ---- the index ---- */

struct attribute_filing {
    struct attribute_ref attribute;
    struct text_index_builder values;
};

struct filing {
    struct arena *arena; /* of the set */
    struct arena scratch;
    struct map attributes; /* number and name -> struct attribute_filing * */
    struct policy_entry *entries;
    size_t entry_count, entry_cap;
};

static struct text_index_builder *values_of(struct filing *f, const struct attribute_ref *a)
{
    const struct str name = arena_printf(&f->scratch, "%d %.*s", (int)a->id, STR_ARG(a->name));
    struct attribute_filing *found = map_get(&f->attributes, name);

    if (!found) {
        found = ARENA_NEW(&f->scratch, struct attribute_filing);
        found->attribute = *a;
        map_put(&f->attributes, name, found);
    }
    return &found->values;
}

static void file_condition(struct filing *f, const struct condition *c, struct policy_entry at)
{
    struct text_index_builder *values = values_of(f, &c->attribute);

    for (at.pattern = 0; at.pattern < c->one_of_count; at.pattern++) {
        const struct text_key key = key_of(&c->one_of[at.pattern]);

        text_index_add(values, &key, f->entry_count);
        ARRAY_PUSH(f->entries, f->entry_count, f->entry_cap, at);
    }
}

static const struct text_index *index_list(const struct condition *c, const struct pattern *list,
                                           size_t count, struct arena *a)
{
    struct text_index_builder b = {0};

    if (count <= SHORT_LIST_MAX || attribute_kind(c->attribute.id) == VALUE_ITEMS)
        return NULL;
    for (size_t i = 0; i < count; i++) {
        const struct text_key key = key_of(&list[i]);

        text_index_add(&b, &key, i);
    }
    return text_index_build(&b, a);
}

/* `filed` is the condition under whose values the rule is found, or NULL. */
static void file_clause(struct filing *f, struct clause *clause, const struct condition *filed,
                        struct policy_entry at)
{
    for (at.condition = 0; at.condition < clause->count; at.condition++) {
        struct condition *c = &clause->conditions[at.condition];

        if (filed && c == filed)
            file_condition(f, c, at);
        else
            c->one_of_index = index_list(c, c->one_of, c->one_of_count, f->arena);
        c->none_of_index = index_list(c, c->none_of, c->none_of_count, f->arena);
    }
}

/* Returns NULL if the rule cannot be indexed. */
static const struct clause_group *choose_group(const struct authorization_rule *r,
                                               enum attribute *key)
{
    for (size_t k = 0; k < COUNT(keys); k++) {
        for (size_t i = 0; i < r->group_count; i++) {
            if (is_indexed_by(&r->groups[i], keys[k])) {
                *key = keys[k];
                return &r->groups[i];
            }
        }
    }
    return NULL;
}

static bool file_rule(struct filing *f, const struct authorization_rule *r, uint32_t rule)
{
    enum attribute key = keys[0];
    const struct clause_group *chosen = choose_group(r, &key);

    for (struct policy_entry at = {.rule = rule}; at.group < r->group_count; at.group++) {
        const struct clause_group *g = &r->groups[at.group];

        for (at.clause = 0; at.clause < g->count; at.clause++) {
            struct clause *c = &g->clauses[at.clause];

            file_clause(f, c, g == chosen ? find_condition(c, key) : NULL, at);
        }
    }
    return chosen != NULL;
}

void policy_set_index(struct policy_set *set, struct arena *a)
{
    struct policy_index *x = &set->index;
    const struct map_entry *e;
    struct filing f = {.arena = a};

    if (x->others)
        return;
    *x = (struct policy_index){.others = ARENA_ARRAY(a, set->rule_count + 1, uint32_t)};
    for (size_t i = 0; i < set->rule_count; i++) {
        if (!file_rule(&f, &set->rules[i], (uint32_t)i))
            NEXT_SLOT(x->others, x->other_count, set->rule_count) = (uint32_t)i;
    }
    x->attributes = ARENA_ARRAY(a, f.attributes.count, struct attribute_index);
    for (size_t i = 0; (e = map_each(&f.attributes, &i));) {
        struct attribute_filing *filed = e->value;

        NEXT_SLOT(x->attributes, x->attribute_count, f.attributes.count) =
            (struct attribute_index){filed->attribute, text_index_build(&filed->values, a)};
    }
    if (f.entries)
        x->entries = arena_copy(a, f.entries, f.entry_count * sizeof(*f.entries));
    x->entry_count = f.entry_count;
    mem_free(f.entries);
    map_done(&f.attributes);
    arena_done(&f.scratch);
}
