#include "cmd/modules/gateway_api/derive/derive.h"

#include <stdlib.h>

#include "cmd/modules/gateway_api/derive/parts.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/kinds/lent_credential.h"

bool derive_translates(const struct kind *k)
{
    return kind_is_gateway_api(k->id);
}

bool derive_reads(const struct kind *k)
{
    return derive_translates(k) || k->id == KIND_NAMESPACE;
}

bool derive_is_reserved(struct str name)
{
    const struct str prefix = STR(DERIVED_PREFIX);
    uint64_t digits;

    return name.n == prefix.n + DERIVED_DIGITS && str_starts(name, prefix) &&
           str_hex(str_sub(name, prefix.n, name.n), UINT64_MAX, &digits);
}

/* ---- the documents that are read ---- */

struct str name_key(enum kind_id kind, struct str ns, struct str name, char room[NAME_KEY_BYTES])
{
    char *at = str_put(room + 1, str_sub(ns, 0, NAME_KEY_BYTES / 4));

    room[0] = (char)kind;
    at = str_put(at, STR("/"));
    at = str_put(at, str_sub(name, 0, NAME_KEY_BYTES / 2));
    return (struct str){room, (size_t)(at - room)};
}

const struct source *derivation_source(const struct derivation *d, enum kind_id kind, struct str ns,
                                       struct str name)
{
    char room[NAME_KEY_BYTES];

    return map_get(&d->by_name, name_key(kind, ns, name, room));
}

const struct source *derivation_source_at(const struct derivation *d, size_t i)
{
    return i < d->translated_count ? d->sources[i] : NULL;
}

/* Add, replace or, with `is_deleted`, remove the document of that name. */
static void set_source(struct derivation *d, const struct object *o, int64_t created_ms,
                       bool is_deleted)
{
    const struct source s = {.object = o, .created_ms = created_ms};
    char room[NAME_KEY_BYTES];
    const struct str key = name_key(o->meta.kind->id, o->meta.ns, o->meta.name, room);

    if (is_deleted)
        map_del(&d->by_name, key);
    else
        map_put(&d->by_name, key, arena_copy(&d->arena, &s, sizeof(s)));
}

/* Source: the Gateway API's reference, HTTPRouteRule.matches: by age, then "namespace/name". */
static int compare_sources(const void *x, const void *y)
{
    const struct source *a = *(struct source *const *)x, *b = *(struct source *const *)y;
    const struct object_meta *p = &a->object->meta, *q = &b->object->meta;
    int order = (p->kind->id == KIND_NAMESPACE) - (q->kind->id == KIND_NAMESPACE);

    if (order == 0)
        order = (a->created_ms > b->created_ms) - (a->created_ms < b->created_ms);
    if (order == 0)
        order = str_cmp(p->ns, q->ns);
    if (order == 0)
        order = str_cmp(p->name, q->name);
    return order ? order : (int)p->kind->id - (int)q->kind->id;
}

static void list_sources(struct derivation *d)
{
    const struct map_entry *e;

    d->sources = ARENA_ARRAY(&d->arena, d->by_name.count + 1, struct source *);
    for (size_t i = 0; (e = map_each(&d->by_name, &i));) {
        struct source *s = e->value;

        NEXT_SLOT(d->sources, d->source_count, d->by_name.count) = s;
        d->translated_count += derive_translates(s->object->meta.kind);
        if (s->object->meta.kind->id == KIND_REFERENCE_GRANT)
            multimap_add(&d->grants, s->object->meta.ns, s);
    }
    qsort(d->sources, d->source_count, sizeof(struct source *), compare_sources);
}

/* ---- the documents that are derived ---- */

static int compare_names(const struct object_meta *a, const struct object_meta *b)
{
    int order = a->kind == b->kind ? str_cmp(a->ns, b->ns) : strcmp(a->kind->name, b->kind->name);

    return order ? order : str_cmp(a->name, b->name);
}

static int compare_outputs(const void *x, const void *y)
{
    const struct output *a = x, *b = y;
    const struct object_meta *p = &a->document->object->meta, *q = &b->document->object->meta;
    int order = compare_names(p, q);

    if (order == 0)
        order = (p->created_ms > q->created_ms) - (p->created_ms < q->created_ms);
    return order ? order : str_cmp(a->host->name, b->host->name);
}

/* Of two documents whose names have the same hash, the older is kept. */
static void list_documents(struct derivation *d)
{
    struct object_list *list = &d->documents;

    if (d->output_count > 0)
        qsort(d->outputs, d->output_count, sizeof(*d->outputs), compare_outputs);
    for (size_t i = 0; i < d->output_count; i++) {
        struct object *o = d->outputs[i].document->object;

        if (list->count > 0 && compare_names(&list->items[list->count - 1]->meta, &o->meta) == 0)
            continue;
        d->outputs[list->count] = d->outputs[i];
        object_list_add(list, &d->arena, o);
    }
    d->output_count = list->count;
}

static struct derivation *derivation_new(struct str domain)
{
    struct derivation *d = MEM_NEW(struct derivation); /* its maps are empty */

    arena_init(&d->arena);
    d->domain = arena_str(&d->arena, domain);
    return d;
}

static struct derivation *complete(struct derivation *d, const struct derivation *previous)
{
    struct deriving x = {.d = d, .previous = previous};

    buf_init(&x.key, SIZE_MAX / 2); /* a key is smaller than the rules that it stands for */
    list_sources(d);
    backend_tls_index(d);
    repetition_count(d);
    hosts_collect(&x);
    backend_tls_collect(&x);
    list_documents(d);
    map_done(&x.hosts);
    buf_done(&x.key);
    return d;
}

struct derivation *derive(struct object *const *objects, size_t count, struct str domain,
                          const struct derivation *previous)
{
    struct derivation *d = derivation_new(domain);

    for (size_t i = 0; i < count; i++) {
        if (derive_reads(objects[i]->meta.kind))
            set_source(d, objects[i], objects[i]->meta.created_ms, false);
    }
    references_collect(d, NULL, NULL);
    references_offer(d, objects, count, 0);
    return complete(d, previous && str_eq(previous->domain, domain) ? previous : NULL);
}

struct derivation *derive_change(const struct derivation *before, const struct object_list *touched,
                                 size_t deletion_count, derive_find_fn *find, const void *arg)
{
    struct derivation *d = derivation_new(before->domain);

    for (size_t i = 0; i < before->source_count; i++)
        set_source(d, before->sources[i]->object, before->sources[i]->created_ms, false);
    for (size_t i = 0; i < touched->count; i++) {
        const struct object_meta *m = &touched->items[i]->meta;
        const struct source *old = derivation_source(before, m->kind->id, m->ns, m->name);

        if (derive_reads(m->kind))
            set_source(d, touched->items[i], old ? old->created_ms : INT64_MAX,
                       i >= touched->count - deletion_count);
    }
    references_collect(d, find, arg);
    references_offer(d, touched->items, touched->count, deletion_count);
    return complete(d, before);
}

void derivation_free(struct derivation *d)
{
    const struct map_entry *e;

    if (!d)
        return;
    for (size_t i = 0; (e = map_each(&d->decoded, &i));)
        decoded_unref(e->value);
    map_done(&d->decoded);
    map_done(&d->by_name);
    multimap_done(&d->grants);
    map_done(&d->references);
    multimap_done(&d->targets);
    multimap_done(&d->targeted_entries);
    multimap_done(&d->ancestors);
    mem_free(d->outputs);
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

        if (derive_translates(m->kind) || lent_credential_is_named(objects[i]) ||
            (derive_is_reserved(m->name) && derivation_find(d, m)))
            continue;
        while (next < derived->count && compare_names(&derived->items[next]->meta, m) < 0)
            object_list_add(&out, a, derived->items[next++]);
        object_list_add(&out, a, objects[i]);
    }
    while (next < derived->count)
        object_list_add(&out, a, derived->items[next++]);
    return out;
}

/* ---- origins ---- */

static int compare_with_output(const void *meta, const void *output)
{
    return compare_names(meta, &((const struct output *)output)->document->object->meta);
}

static const struct output *find_output(const struct derivation *d, const struct object_meta *m)
{
    if (d->output_count == 0)
        return NULL;
    return bsearch(m, d->outputs, d->output_count, sizeof(*d->outputs), compare_with_output);
}

struct object *derivation_find(const struct derivation *d, const struct object_meta *m)
{
    const struct output *o = find_output(d, m);

    return o ? o->document->object : NULL;
}

struct derived_origin derivation_origin(const struct derivation *d, const struct object_meta *m)
{
    const struct output *o = find_output(d, m);

    if (!o)
        return (struct derived_origin){0};
    if (o->host->policy)
        return (struct derived_origin){o->host->policy->object, 0};
    if (m->kind->id == KIND_VIRTUAL_SERVICE && o->host->first)
        return (struct derived_origin){o->host->first->route->object, 0};
    return (struct derived_origin){o->host->gateway->object, o->host->listener};
}

struct derived_origin derivation_rule_origin(const struct derivation *d,
                                             const struct object_meta *m, enum derived_rules list,
                                             size_t rule)
{
    const struct output *o = find_output(d, m);
    const struct member *member;

    if (!o || rule >= o->document->origin_counts[list])
        return derivation_origin(d, m);
    member = o->host->first;
    for (size_t i = 0; i < o->document->origins[list][rule].member; i++)
        member = member->next;
    return (struct derived_origin){member->route->object, o->document->origins[list][rule].rule};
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
