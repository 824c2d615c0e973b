#include "mesh/document/derivation.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/kinds/lent_credential.h"
#include "mesh/kinds/module.h"

int derivation_compare(const struct object_meta *a, const struct object_meta *b)
{
    int order = a->kind == b->kind ? str_cmp(a->ns, b->ns) : strcmp(a->kind->name, b->kind->name);

    return order ? order : str_cmp(a->name, b->name);
}

bool derive_is_reserved(struct str name)
{
    const struct str prefix = STR(DERIVED_PREFIX);
    uint64_t digits;

    return name.n == prefix.n + DERIVED_DIGITS && str_starts(name, prefix) &&
           str_hex(str_sub(name, prefix.n, name.n), UINT64_MAX, &digits);
}

static const struct derivation_hooks *find_hooks(void)
{
    for (const struct document_module *const *m = document_modules; *m; m++) {
        if ((*m)->derivation)
            return (*m)->derivation;
    }
    return NULL;
}

static struct derivation *derivation_new(struct str domain)
{
    struct derivation *d = MEM_NEW(struct derivation);

    arena_init(&d->arena);
    d->domain = arena_str(&d->arena, domain);
    d->hooks = find_hooks();
    return d;
}

struct derivation *derive(struct object *const *objects, size_t count, struct str domain,
                          const struct derivation *previous)
{
    struct derivation *d = derivation_new(domain);

    if (d->hooks)
        d->hooks->derive(d, objects, count, previous);
    return d;
}

struct derivation *derive_change(const struct derivation *before, const struct object_list *touched,
                                 size_t deletion_count, derive_find_fn *find, const void *arg)
{
    struct derivation *d = derivation_new(before->domain);

    if (d->hooks)
        d->hooks->derive_change(d, before, touched, deletion_count, find, arg);
    return d;
}

bool derivation_reads(const struct derivation *d, const struct object_meta *m)
{
    const struct derivation_hooks *hooks = find_hooks();

    return hooks && hooks->reads(d, m);
}

void derivation_free(struct derivation *d)
{
    if (!d)
        return;
    if (d->hooks)
        d->hooks->free_state(d->state);
    arena_done(&d->arena);
    mem_free(d);
}

struct object_list derivation_documents(const struct derivation *d)
{
    return d->documents;
}

struct object_list derivation_rules(const struct derivation *d, struct object *const *objects,
                                    size_t count, struct arena *a)
{
    const struct object_list *derived = &d->documents;
    struct object_list out = {.cap = count + derived->count + 1};
    size_t next = 0;

    out.items = ARENA_ARRAY(a, out.cap, struct object *);
    for (size_t i = 0; i < count; i++) {
        const struct object_meta *m = &objects[i]->meta;

        if (m->kind->is_translated || lent_credential_is_named(objects[i]) ||
            (derive_is_reserved(m->name) && derivation_find(d, m)))
            continue;
        while (next < derived->count && derivation_compare(&derived->items[next]->meta, m) < 0)
            object_list_add(&out, a, derived->items[next++]);
        object_list_add(&out, a, objects[i]);
    }
    while (next < derived->count)
        object_list_add(&out, a, derived->items[next++]);
    return out;
}

/* ---- origins ---- */

static int compare_with_document(const void *meta, const void *place)
{
    return derivation_compare(meta, &(*(struct object *const *)place)->meta);
}

static struct object **find_place(const struct derivation *d, const struct object_meta *m)
{
    const struct object_list *all = &d->documents;

    if (all->count == 0)
        return NULL;
    return bsearch(m, all->items, all->count, sizeof(struct object *), compare_with_document);
}

struct object *derivation_find(const struct derivation *d, const struct object_meta *m)
{
    struct object **place = find_place(d, m);

    return place ? *place : NULL;
}

struct derived_origin derivation_rule_origin(const struct derivation *d,
                                             const struct object_meta *m, enum derived_rules list,
                                             size_t rule)
{
    struct object **place = find_place(d, m);

    return place ? d->hooks->origin(d, (size_t)(place - d->documents.items), list, rule)
                 : (struct derived_origin){0};
}

struct derived_origin derivation_origin(const struct derivation *d, const struct object_meta *m)
{
    return derivation_rule_origin(d, m, DERIVED_HTTP, SIZE_MAX);
}

/* The last word of a text, which is removed from it together with the character before it.
 * The text may be JSON. */
static struct str cut_last_word(struct str *text)
{
    size_t start = text->n;
    struct str word;

    while (start > 0 && !str_has(STR(" \"("), text->p[start - 1]))
        start--;
    word = str_sub(*text, start, text->n);
    text->n = start ? start - 1 : 0;
    return word;
}

struct str derivation_reword(const struct derivation *d, struct str text, struct arena *a)
{
    const struct str mark = STR("/" DERIVED_PREFIX);
    struct str done = STR("");
    size_t at;

    while (str_find(text, mark, &at)) {
        const size_t end = at + mark.n + DERIVED_DIGITS;
        struct object_meta m = {.name = str_sub(text, at + 1, end - at - 1)};
        struct str before = str_sub(text, 0, at), word, label = STR("");
        const struct object *origin;

        m.ns = cut_last_word(&before);
        word = cut_last_word(&before);
        m.kind = kind_find(word);
        origin = m.kind ? derivation_origin(d, &m).document : NULL;
        if (origin)
            label = object_label(a, &origin->meta);
        before = str_sub(text, 0, origin ? (size_t)(word.p - text.p) : end);
        done = arena_printf(a, "%.*s%.*s%.*s", STR_ARG(done), STR_ARG(before), STR_ARG(label));
        text = str_sub(text, end, text.n);
    }
    return done.n ? arena_printf(a, "%.*s%.*s", STR_ARG(done), STR_ARG(text)) : text;
}
