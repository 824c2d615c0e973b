#include "cmd/modules/gateway_api/derive/derive.h"

#include <stdlib.h>

#include "cmd/modules/gateway_api/derive/parts.h"
#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"

bool derive_reads(const struct kind *k)
{
    return k->is_translated || k->id == KIND_NAMESPACE;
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

    return map_get(&d->state->by_name, name_key(kind, ns, name, room));
}

const struct source *derivation_source_at(const struct derivation *d, size_t i)
{
    return i < d->state->translated_count ? d->state->sources[i] : NULL;
}

/* Add, replace or, with `is_deleted`, remove the document of that name. */
static void set_source(struct derivation *d, const struct object *o, int64_t created_ms,
                       bool is_deleted)
{
    const struct source s = {.object = o, .created_ms = created_ms};
    char room[NAME_KEY_BYTES];
    const struct str key = name_key(o->meta.kind->id, o->meta.ns, o->meta.name, room);

    if (is_deleted)
        map_del(&d->state->by_name, key);
    else
        map_put(&d->state->by_name, key, arena_copy(&d->arena, &s, sizeof(s)));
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

    d->state->sources = ARENA_ARRAY(&d->arena, d->state->by_name.count + 1, struct source *);
    for (size_t i = 0; (e = map_each(&d->state->by_name, &i));) {
        struct source *s = e->value;

        NEXT_SLOT(d->state->sources, d->state->source_count, d->state->by_name.count) = s;
        d->state->translated_count += s->object->meta.kind->is_translated;
        if (s->object->meta.kind->id == KIND_REFERENCE_GRANT)
            multimap_add(&d->state->grants, s->object->meta.ns, s);
    }
    qsort(d->state->sources, d->state->source_count, sizeof(struct source *), compare_sources);
}

/* ---- the documents that are derived ---- */

static int compare_outputs(const void *x, const void *y)
{
    const struct output *a = x, *b = y;
    const struct object_meta *p = &a->document->object->meta, *q = &b->document->object->meta;
    int order = derivation_compare(p, q);

    if (order == 0)
        order = (p->created_ms > q->created_ms) - (p->created_ms < q->created_ms);
    return order ? order : str_cmp(a->host->name, b->host->name);
}

/* Of two documents whose names have the same hash, the older is kept. */
static void list_documents(struct derivation *d)
{
    struct object_list *list = &d->documents;

    if (d->state->output_count > 0)
        qsort(d->state->outputs, d->state->output_count, sizeof(*d->state->outputs),
              compare_outputs);
    for (size_t i = 0; i < d->state->output_count; i++) {
        struct object *o = d->state->outputs[i].document->object;

        if (list->count > 0 &&
            derivation_compare(&list->items[list->count - 1]->meta, &o->meta) == 0)
            continue;
        d->state->outputs[list->count] = d->state->outputs[i];
        object_list_add(list, &d->arena, o);
    }
    d->state->output_count = list->count;
}

static void list_originals(struct derivation *d)
{
    d->original_count = d->state->translated_count;
    d->originals = ARENA_ARRAY(&d->arena, d->original_count + 1, struct derivation_original);
    for (size_t i = 0; i < d->original_count; i++)
        d->originals[i] = (struct derivation_original){d->state->sources[i]->object,
                                                       d->state->sources[i]->excess};
}

static void complete(struct derivation *d, const struct derivation *previous)
{
    struct deriving x = {.d = d, .previous = previous};

    buf_init(&x.key, SIZE_MAX / 2); /* a key is smaller than the rules that it stands for */
    list_sources(d);
    backend_tls_index(d);
    repetition_count(d);
    hosts_collect(&x);
    backend_tls_collect(&x);
    list_documents(d);
    list_originals(d);
    map_done(&x.hosts);
    buf_done(&x.key);
}

static void derive_all(struct derivation *d, struct object *const *objects, size_t count,
                       const struct derivation *previous)
{
    d->state = ARENA_NEW(&d->arena, struct derivation_state); /* its maps are empty */
    for (size_t i = 0; i < count; i++) {
        if (derive_reads(objects[i]->meta.kind))
            set_source(d, objects[i], objects[i]->meta.created_ms, false);
    }
    references_collect(d, NULL, NULL);
    references_offer(d, objects, count, 0);
    complete(d, previous && str_eq(previous->domain, d->domain) ? previous : NULL);
}

static void derive_changed(struct derivation *d, const struct derivation *before,
                           const struct object_list *touched, size_t deletion_count,
                           derive_find_fn *find, const void *arg)
{
    d->state = ARENA_NEW(&d->arena, struct derivation_state);
    for (size_t i = 0; i < before->state->source_count; i++)
        set_source(d, before->state->sources[i]->object, before->state->sources[i]->created_ms,
                   false);
    for (size_t i = 0; i < touched->count; i++) {
        const struct object_meta *m = &touched->items[i]->meta;
        const struct source *old = derivation_source(before, m->kind->id, m->ns, m->name);

        if (derive_reads(m->kind))
            set_source(d, touched->items[i], old ? old->created_ms : INT64_MAX,
                       i >= touched->count - deletion_count);
    }
    references_collect(d, find, arg);
    references_offer(d, touched->items, touched->count, deletion_count);
    complete(d, before);
}

static void free_state(struct derivation_state *s)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&s->decoded, &i));)
        decoded_unref(e->value);
    map_done(&s->decoded);
    map_done(&s->by_name);
    multimap_done(&s->grants);
    map_done(&s->references);
    multimap_done(&s->targets);
    multimap_done(&s->targeted_entries);
    multimap_done(&s->ancestors);
    mem_free(s->outputs);
}

static struct derived_origin find_origin(const struct derivation *d, size_t document,
                                         enum derived_rules list, size_t rule)
{
    const struct output *o = &d->state->outputs[document];
    const struct member *member = o->host->first;

    if (rule < o->document->origin_counts[list]) {
        const struct rule_origin *origin = &o->document->origins[list][rule];

        for (size_t i = 0; i < origin->member; i++)
            member = member->next;
        return (struct derived_origin){member->route->object, origin->rule};
    }
    if (o->host->policy)
        return (struct derived_origin){o->host->policy->object, 0};
    if (o->document->object->meta.kind->id == KIND_VIRTUAL_SERVICE && member)
        return (struct derived_origin){member->route->object, 0};
    return (struct derived_origin){o->host->gateway->object, o->host->listener};
}

const struct derivation_hooks derive_hooks = {.derive = derive_all,
                                              .derive_change = derive_changed,
                                              .reads = references_reads,
                                              .origin = find_origin,
                                              .free_state = free_state};
