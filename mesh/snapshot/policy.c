#include "mesh/snapshot/policy.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/xxh64.h"

/* ---- patterns ---- */

/* {*} is one segment, {**} all that is left but for the text behind it. */
static bool has_template(struct str form, struct str value, bool ignores_case)
{
    bool (*is_equal)(struct str, struct str) = ignores_case ? str_eq_nocase : str_eq;

    while (form.n > 0) {
        if (str_starts(form, STR("{**}"))) {
            form = str_sub(form, 4, form.n);
            return value.n >= form.n && is_equal(str_sub(value, value.n - form.n, form.n), form);
        }
        if (str_starts(form, STR("{*}"))) {
            const char *end = value.n ? memchr(value.p, '/', value.n) : NULL;
            size_t n = end ? (size_t)(end - value.p) : value.n;

            if (n == 0)
                return false;
            value = str_sub(value, n, value.n);
            form = str_sub(form, 3, form.n);
            continue;
        }
        if (value.n == 0 || !is_equal(str_sub(value, 0, 1), str_sub(form, 0, 1)))
            return false;
        value = str_sub(value, 1, value.n);
        form = str_sub(form, 1, form.n);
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

/* ---- what is filed under what ---- */

/* The longest string that is indexed in lower case. */
#define LOWER_MAX 256u

static uint64_t hash_part(const struct policy_probe *p, const void *bytes, size_t n)
{
    uint64_t seed = (uint64_t)p->attribute.id << 32 | (uint64_t)p->kind << 24 | p->length;

    return xxh64((struct str){bytes, n}, xxh64(p->attribute.name, seed));
}

static struct str lower(struct str s, char *text)
{
    for (size_t i = 0; i < s.n; i++)
        text[i] = s.p[i] >= 'A' && s.p[i] <= 'Z' ? (char)(s.p[i] | 0x20) : s.p[i];
    return (struct str){text, s.n};
}

bool policy_probe_text(const struct policy_probe *p, struct str value, uint64_t *hash)
{
    char text[LOWER_MAX];

    if (p->kind != PATTERN_EXACT) {
        if (value.n < p->length)
            return false;
        value = p->kind == PATTERN_PREFIX ? str_sub(value, 0, p->length)
                                          : str_sub(value, value.n - p->length, p->length);
    }
    if (p->ignores_case) {
        if (value.n > sizeof(text))
            return false; /* no pattern is as long: see probe_of */
        value = lower(value, text);
    }
    *hash = hash_part(p, value.p, value.n);
    return true;
}

bool policy_probe_addr(const struct policy_probe *p, const struct addr *value, uint64_t *hash)
{
    struct {
        uint8_t family, ip[16];
    } key = {.family = value->family};
    size_t bytes = p->length / 8, rest = p->length % 8;

    if (p->kind == PATTERN_PORT) {
        *hash = hash_part(p, &value->port, sizeof(value->port));
        return true;
    }
    if (p->length > (value->family == 4 ? 32u : 128u))
        return false;
    memcpy(key.ip, value->ip, bytes);
    if (rest)
        key.ip[bytes] = (uint8_t)(value->ip[bytes] & (0xff << (8 - rest)));
    *hash = hash_part(p, &key, sizeof(key));
    return true;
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

/* The part of a value that a pattern fixes. False: none. */
static bool probe_of(const struct condition *c, const struct pattern *p, struct policy_probe *out,
                     struct str *text)
{
    const char *star;

    /* A path that refuses matches in any case, so the index must find it in any case. */
    *out = (struct policy_probe){.attribute = c->attribute,
                                 .ignores_case = c->ignores_case ||
                                                 c->attribute.id == ATTRIBUTE_REQUEST_URL_PATH,
                                 .kind = p->kind};
    *text = p->text;
    switch (p->kind) {
    case PATTERN_PRESENT:
    case PATTERN_KINDS:
        return false;
    case PATTERN_EXACT:
        break;
    case PATTERN_PREFIX:
    case PATTERN_SUFFIX:
        out->length = text->n;
        break;
    case PATTERN_GLOB:
    case PATTERN_TEMPLATE: /* what is before the first operator */
        star = text->n ? memchr(text->p, p->kind == PATTERN_GLOB ? '*' : '{', text->n) : NULL;
        out->kind = star ? PATTERN_PREFIX : PATTERN_EXACT;
        if (star)
            text->n = out->length = (size_t)(star - text->p);
        break;
    case PATTERN_SUBNET:
        out->length = p->subnet.bits;
        return true;
    case PATTERN_PORT:
        return true;
    }
    return text->n > 0 && text->n <= LOWER_MAX;
}

static bool is_of(const struct condition *c, enum attribute key)
{
    struct policy_probe probe;
    struct str text;

    if (c->attribute.id != key || c->one_of_count == 0)
        return false;
    for (size_t i = 0; i < c->one_of_count; i++) {
        if (!probe_of(c, &c->one_of[i], &probe, &text))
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

struct filing {
    struct policy_index *index;
    struct arena *a;
    size_t probe_cap, entry_cap;
};

static void *more(struct arena *a, void *array, size_t count, size_t *cap, size_t size)
{
    void *wider;

    if (count < *cap)
        return array;
    *cap = *cap ? *cap * 2 : 8;
    wider = arena_array(a, *cap, size);
    if (count)
        memcpy(wider, array, count * size);
    return wider;
}

static bool is_same_probe(const struct policy_probe *a, const struct policy_probe *b)
{
    return a->attribute.id == b->attribute.id && str_eq(a->attribute.name, b->attribute.name) &&
           a->kind == b->kind && a->length == b->length && a->ignores_case == b->ignores_case;
}

static void add_probe(struct filing *f, const struct policy_probe *p)
{
    struct policy_index *x = f->index;

    for (size_t i = 0; i < x->probe_count; i++) {
        if (is_same_probe(&x->probes[i], p))
            return;
    }
    x->probes = more(f->a, x->probes, x->probe_count, &f->probe_cap, sizeof(*x->probes));
    x->probes[x->probe_count++] = *p;
}

static void file_pattern(struct filing *f, const struct condition *c, const struct pattern *p,
                         uint32_t rule)
{
    struct policy_index *x = f->index;
    struct policy_entry e = {.rule = rule};
    struct policy_probe probe;
    struct addr port = {.port = p->port};
    struct str text;

    if (!probe_of(c, p, &probe, &text))
        return; /* is_of has seen to it that there is none */
    if (p->kind == PATTERN_SUBNET)
        /* it is as long as its bits say */
        (void)policy_probe_addr(&probe, &p->subnet.base, &e.hash);
    else if (p->kind == PATTERN_PORT)
        (void)policy_probe_addr(&probe, &port, &e.hash);
    else
        (void)policy_probe_text(&probe, text, &e.hash);
    add_probe(f, &probe);
    x->entries = more(f->a, x->entries, x->entry_count, &f->entry_cap, sizeof(*x->entries));
    x->entries[x->entry_count++] = e;
}

static void file_group(struct filing *f, const struct clause_group *g, enum attribute key,
                       uint32_t rule)
{
    for (size_t i = 0; i < g->count; i++) {
        const struct condition *c = find_condition(&g->clauses[i], key);

        for (size_t k = 0; c && k < c->one_of_count; k++)
            file_pattern(f, c, &c->one_of[k], rule);
    }
}

static bool file_rule(struct filing *f, const struct authorization_rule *r, uint32_t rule)
{
    for (size_t k = 0; k < COUNT(keys); k++) {
        for (size_t i = 0; i < r->group_count; i++) {
            if (is_indexed_by(&r->groups[i], keys[k])) {
                file_group(f, &r->groups[i], keys[k], rule);
                return true;
            }
        }
    }
    return false;
}

static int by_hash(const void *a, const void *b)
{
    const struct policy_entry *x = a, *y = b;

    if (x->hash != y->hash)
        return x->hash < y->hash ? -1 : 1;
    return x->rule < y->rule ? -1 : x->rule > y->rule;
}

static int by_attribute(const void *a, const void *b)
{
    const struct policy_probe *x = a, *y = b;

    if (x->attribute.id != y->attribute.id)
        return x->attribute.id < y->attribute.id ? -1 : 1;
    return str_cmp(x->attribute.name, y->attribute.name);
}

void policy_set_index(struct policy_set *set, struct arena *a)
{
    struct filing f = {.index = &set->index, .a = a};
    struct policy_index *x = &set->index;

    if (x->others)
        return;
    *x = (struct policy_index){.others = ARENA_ARRAY(a, set->rule_count + 1, uint32_t)};
    for (size_t i = 0; i < set->rule_count; i++) {
        if (!file_rule(&f, &set->rules[i], (uint32_t)i))
            x->others[x->other_count++] = (uint32_t)i;
    }
    if (x->entry_count)
        qsort(x->entries, x->entry_count, sizeof(*x->entries), by_hash);
    if (x->probe_count)
        qsort(x->probes, x->probe_count, sizeof(*x->probes), by_attribute);
}
