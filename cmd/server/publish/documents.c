#include "cmd/server/publish/documents.h"

#include <string.h>

#include "mesh/base/array.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/document/copy.h"
#include "mesh/document/decode.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/kinds.h"
#include "store/records/revision.h"

struct document {
    struct document *next; /* in a list of new or of replaced documents */
    struct arena arena;
    struct object *object; /* NULL if the document is empty */
    struct str key;
    struct finding *unsafe; /* the first such finding of the document alone, or NULL */
    struct str json; /* of a prepared document: the text that it was decoded from; on the heap */
};

struct documents {
    struct map by_key;   /* revision_key -> struct document * */
    struct map prepared; /* the same, for the commit that is under way */
    struct document *replaced;
    struct object **all;
    size_t count, cap;
    struct validate_index *index;
    int64_t revision; /* -1: none yet */
    struct str domain;
    struct derivation *derivation;
    bool needs_deriving;
    struct derivation **former; /* replaced since the last sweep */
    size_t former_count, former_cap;
    struct object_list rules;
    struct arena rules_arena;
};

static void free_document(struct document *d)
{
    arena_done(&d->arena);
    str_free(d->json);
    mem_free(d);
}

static struct finding *copy_unsafe(const struct findings *f, struct arena *a)
{
    const struct finding *x = f->first;
    struct finding *copy;

    while (x && !x->is_unsafe)
        x = x->next;
    if (!x)
        return NULL;
    copy = ARENA_NEW(a, struct finding);
    *copy = (struct finding){
        .code = x->code, .object = arena_str(a, x->object), .pointer = arena_str(a, x->pointer)};
    return copy;
}

static struct document *decode(struct str key, const struct revision_object *row, struct err *err)
{
    struct document *d = NULL;
    struct object_list list = {0};
    struct findings f;
    struct arena a;

    arena_init(&a);
    findings_init(&f, &a);
    if (documents_parse(row->object, row->file, SYNTAX_JSON, &a, &list, &f)) {
        (void)findings_err(&f, err);
        (void)err_wrap(err, "stored %.*s %.*s/%.*s", STR_ARG(row->kind), STR_ARG(row->ns),
                       STR_ARG(row->name));
        arena_done(&a);
        return NULL;
    }
    d = MEM_NEW(struct document);
    arena_init(&d->arena);
    d->key = arena_str(&d->arena, key);
    if (list.count == 1) /* a copy, because the next commit frees the row */
        d->object = object_copy(list.items[0], &d->arena);
    d->unsafe = d->object ? copy_unsafe(&f, &d->arena) : NULL;
    arena_done(&a);
    return d;
}

int documents_prepare(struct documents *d, struct str key, const struct revision_object *row,
                      struct err *err)
{
    struct document *one = decode(key, row, err), *old;

    if (!one)
        return -1;
    one->json = str_copy(row->object);
    old = map_put(&d->prepared, key, one);
    if (old)
        free_document(old);
    return 0;
}

void documents_drop_prepared(struct documents *d)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&d->prepared, &i));)
        free_document(e->value);
    map_done(&d->prepared);
}

static struct document *take(struct documents *d, struct str key, const struct revision_object *row,
                             struct err *err)
{
    struct document *one = map_get(&d->prepared, key);

    if (one && str_eq(one->json, row->object)) {
        map_del(&d->prepared, key);
        str_free(one->json);
        one->json = STR_NONE;
    } else {
        one = decode(key, row, err);
    }
    if (one && one->object) {
        one->object->meta.created_ms = row->created_ms;
        one->object->meta.revision = (uint64_t)row->revision;
    }
    return one;
}

static int compare(const struct object_meta *a, const struct object_meta *b)
{
    int order = a->kind == b->kind ? str_cmp(a->ns, b->ns) : strcmp(a->kind->name, b->kind->name);

    return order ? order : str_cmp(a->name, b->name);
}

/* The index in `all` at which the object is, or would be inserted. */
static size_t position_of(const struct documents *d, const struct object *o)
{
    size_t low = 0, high = d->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (compare(&d->all[middle]->meta, &o->meta) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static void retire(struct documents *d, struct document *old)
{
    size_t at;

    old->next = d->replaced;
    d->replaced = old;
    if (!old->object)
        return;
    d->needs_deriving |= derivation_reads(d->derivation, &old->object->meta);
    at = position_of(d, old->object);
    d->count--;
    memmove(&d->all[at], &d->all[at + 1], (d->count - at) * sizeof(struct object *));
    validate_index_set(d->index, old->object, false);
}

static void insert(struct documents *d, struct document *new)
{
    struct document *old = map_put(&d->by_key, new->key, new);
    size_t at;

    if (old)
        retire(d, old);
    if (!new->object)
        return;
    d->needs_deriving |= derivation_reads(d->derivation, &new->object->meta);
    ARRAY_RESERVE(d->all, d->count, d->cap);
    at = position_of(d, new->object);
    memmove(&d->all[at + 1], &d->all[at], (d->count - at) * sizeof(struct object *));
    d->all[at] = new->object;
    d->count++;
    validate_index_set(d->index, new->object, true);
}

static void free_list(struct document *list)
{
    while (list) {
        struct document *next = list->next;

        free_document(list);
        list = next;
    }
}

/* Decode the documents that changed since the last call: all of them, or none. */
static int decode_new(struct documents *d, const struct revision_head *head, struct document **out,
                      struct err *err)
{
    struct document *list = NULL;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&head->objects, &i));) {
        const struct revision_object *row = e->value;
        struct document *one;

        if (row->revision <= d->revision)
            continue;
        one = take(d, e->key, row, err);
        if (!one) {
            free_list(list);
            return -1;
        }
        one->next = list;
        list = one;
    }
    *out = list;
    return 0;
}

static void update_rules(struct documents *d)
{
    struct derivation *before = d->derivation;

    if (d->needs_deriving || !before) {
        d->derivation = derive(d->all, d->count, d->domain, before);
        validate_index_set_derivation(d->index, d->derivation);
        ARRAY_PUSH(d->former, d->former_count, d->former_cap, before);
        d->needs_deriving = false;
    }
    arena_done(&d->rules_arena);
    d->rules = derivation_rules(d->derivation, d->all, d->count, &d->rules_arena);
}

int documents_follow(struct documents *d, const struct revisions *r, struct err *err)
{
    const struct revision_head *head = revision_head(r);
    const struct map_entry *e;
    struct document *list;

    if (head->revision == d->revision)
        return 0;
    if (decode_new(d, head, &list, err))
        return -1;
    for (; list; list = list->next)
        insert(d, list);
    for (size_t i = 0; d->by_key.count > head->objects.count && (e = map_each(&d->by_key, &i));) {
        if (!map_get(&head->objects, e->key))
            retire(d, map_del(&d->by_key, e->key));
    }
    update_rules(d);
    d->revision = head->revision;
    return 0;
}

void documents_sweep(struct documents *d)
{
    while (d->former_count > 0)
        derivation_free(d->former[--d->former_count]);
    free_list(d->replaced);
    d->replaced = NULL;
}

struct object *const *documents_all(const struct documents *d, size_t *count)
{
    *count = d->count;
    return d->all;
}

struct object *const *documents_rules(const struct documents *d, size_t *count)
{
    *count = d->rules.count;
    return d->rules.items;
}

void documents_find_unsafe(const struct documents *d, validate_unsafe_fn *found, void *arg)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&d->by_key, &i));) {
        const struct document *one = e->value;

        if (one->unsafe)
            found(arg, one->object, one->unsafe);
    }
}

const struct derivation *documents_derivation(const struct documents *d)
{
    return d->derivation;
}

struct validate_index *documents_index(const struct documents *d)
{
    return d->index;
}

struct documents *documents_new(struct str domain)
{
    struct documents *d = MEM_NEW(struct documents);

    map_init(&d->by_key);
    map_init(&d->prepared);
    d->index = validate_index_new(domain);
    d->revision = -1;
    d->domain = str_copy(domain);
    arena_init(&d->rules_arena);
    update_rules(d);
    return d;
}

void documents_free(struct documents *d)
{
    const struct map_entry *e;

    documents_sweep(d);
    documents_drop_prepared(d);
    for (size_t i = 0; (e = map_each(&d->by_key, &i));)
        free_document(e->value);
    map_done(&d->by_key);
    validate_index_free(d->index);
    derivation_free(d->derivation);
    arena_done(&d->rules_arena);
    str_free(d->domain);
    mem_free(d->former);
    mem_free(d->all);
    mem_free(d);
}
