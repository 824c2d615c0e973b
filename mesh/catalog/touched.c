#include "mesh/catalog/touched.h"

#include <string.h>

#include "mesh/base/mem.h"
#include "mesh/base/xxh64.h"
#include "mesh/catalog/parts.h"
#include "mesh/kinds/destination_rule.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/virtual_service.h"

static uint32_t hash_of(enum view_name kind, struct str a, struct str b)
{
    return (uint32_t)xxh64(b, xxh64(a, (uint64_t)kind));
}

/* ---- names ---- */

void view_names_init(struct view_names *n)
{
    *n = (struct view_names){0};
}

void view_names_done(struct view_names *n)
{
    mem_free(n->items);
    view_names_init(n);
}

void view_names_add(struct view_names *n, enum view_name kind, struct str a, struct str b)
{
    if (n->count == n->cap) {
        n->cap = n->cap ? n->cap * 2 : 16;
        n->items = mem_realloc(n->items, n->cap * sizeof(*n->items));
    }
    n->items[n->count++] = hash_of(kind, a, b);
}

void touched_clear(struct touched *t)
{
    if (t->any)
        memset(t->bits, 0, sizeof(t->bits));
    t->all = t->any = false;
}

void touched_add(struct touched *t, enum view_name kind, struct str a, struct str b)
{
    uint32_t bit = hash_of(kind, a, b) % TOUCHED_BITS;

    t->bits[bit / 64] |= 1ull << bit % 64;
    t->any = true;
}

static bool has_any(const struct touched *t, const uint32_t *names, size_t count)
{
    bool has = t->all;

    for (size_t i = 0; t->any && !has && i < count; i++) {
        uint32_t bit = names[i] % TOUCHED_BITS;

        has = t->bits[bit / 64] >> bit % 64 & 1;
    }
    return has;
}

bool touched_has(const struct touched *t, const struct view_names *n)
{
    return has_any(t, n->items, n->count);
}

/* ---- readers ---- */

struct view_readers *view_readers_new(void)
{
    return MEM_NEW(struct view_readers);
}

void view_readers_free(struct view_readers *r)
{
    if (!r)
        return;
    mem_free(r->names);
    mem_free(r->list);
    mem_free(r);
}

/* Without those that are nobody's any more, and with room for `more`. */
static void pack(struct view_readers *r, size_t more)
{
    size_t cap = 2 * (r->live + more) + 64, used = 0;
    uint32_t *names = mem_array(cap, sizeof(*names));

    for (size_t i = 0; i < r->count; i++) {
        struct view_reader *one = &r->list[i];

        if (one->count)
            memcpy(names + used, r->names + one->at, one->count * sizeof(*names));
        one->at = used;
        used += one->count;
    }
    mem_free(r->names);
    r->names = names;
    r->used = used;
    r->cap = cap;
}

static struct view_reader *add_reader(struct view_readers *r, void *owner, size_t *slot)
{
    if (r->count == r->room) {
        r->room = r->room ? r->room * 2 : 64;
        r->list = mem_realloc(r->list, r->room * sizeof(*r->list));
    }
    *slot = r->count++;
    r->list[*slot] = (struct view_reader){.owner = owner, .slot = slot};
    return &r->list[*slot];
}

void view_readers_set(struct view_readers *r, void *owner, size_t *slot, const struct view_names *names, bool wants_anything)
{
    struct view_reader *one = *slot == VIEW_NO_READER ? add_reader(r, owner, slot) : &r->list[*slot];

    r->live -= one->count;
    one->count = 0;
    if (r->used + names->count + 1 > r->cap)
        pack(r, names->count + 1);
    one->at = r->used;
    one->count = names->count + wants_anything;
    if (names->count)
        memcpy(r->names + r->used, names->items, names->count * sizeof(*r->names));
    if (wants_anything)
        r->names[r->used + names->count] = hash_of(VIEW_ANYTHING, STR_NONE, STR_NONE);
    r->used += one->count;
    r->live += one->count;
}

void view_readers_drop(struct view_readers *r, size_t *slot)
{
    struct view_reader *one;

    if (*slot == VIEW_NO_READER)
        return;
    one = &r->list[*slot];
    r->live -= one->count;
    *one = r->list[--r->count];
    *one->slot = *slot; /* of the last one, which stands here now */
    *slot = VIEW_NO_READER;
}

void view_readers_each(const struct view_readers *r, const struct touched *t, void (*fn)(void *owner))
{
    for (size_t i = 0; i < r->count; i++) {
        if (has_any(t, r->names + r->list[i].at, r->list[i].count))
            fn(r->list[i].owner);
    }
}

/* ---- documents ---- */

/* A hash table of pointers; `size` is a power of two, above their count. */
struct object_set {
    const struct object **slots;
    size_t size;
};

static const struct object **find_slot(const struct object_set *s, const struct object *o)
{
    size_t at = (size_t)((uint64_t)(uintptr_t)o * 0x9e3779b97f4a7c15ull >> 20);

    while (s->slots[at & (s->size - 1)] && s->slots[at & (s->size - 1)] != o)
        at++;
    return &s->slots[at & (s->size - 1)];
}

/* Those of `list` that `other` has not. */
static struct object **find_new(struct object *const *list, size_t count, struct object *const *other, size_t other_count,
                                struct arena *a, size_t *out_count)
{
    struct object_set set = {.size = 2};
    struct object **out = ARENA_ARRAY(a, count + 1, struct object *);

    while (set.size < 2 * other_count + 2)
        set.size *= 2;
    set.slots = ARENA_ARRAY(a, set.size, const struct object *);
    for (size_t i = 0; i < other_count; i++)
        *find_slot(&set, other[i]) = other[i];
    *out_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (!*find_slot(&set, list[i]))
            out[(*out_count)++] = list[i];
    }
    return out;
}

void object_change_find(struct object *const *from, size_t from_count, struct object *const *to, size_t to_count, struct arena *a,
                        struct object_change *out)
{
    out->gone = find_new(from, from_count, to, to_count, a, &out->gone_count);
    out->come = find_new(to, to_count, from, from_count, a, &out->come_count);
}

/* A rule for all hosts of a domain may concern any of them. */
static void touch_host(struct touched *t, struct str host, struct str ns, struct str domain)
{
    struct arena a;

    arena_init(&a);
    if (str_has(host, '*'))
        t->all = true;
    else
        touched_add(t, VIEW_HOST, model_fqdn(&a, host, ns, domain), STR_NONE);
    arena_done(&a);
}

static void touch_policy(struct touched *t, const struct catalog *c, const struct object *o, const struct policy_target *target)
{
    const struct labels *labels = &target->selector.labels;

    if (!policy_target_at(target, 0) && labels->count)
        touched_add(t, VIEW_LABEL, labels->items[0].key, labels->items[0].value);
    else if (!policy_target_at(target, 0) && str_eq(o->meta.ns, c->root_namespace))
        t->all = true;
    else
        touched_add(t, VIEW_NAMESPACE, o->meta.ns, STR_NONE);
}

/* Is it for any of them, by itself or by a match? */
static bool names_gateways(const struct virtual_service *vs)
{
    bool names = vs->gateways_count > 0;

    for (size_t i = 0; i < vs->http_count; i++) {
        for (size_t k = 0; k < vs->http[i].match_count; k++)
            names |= vs->http[i].match[k].gateways_count > 0;
    }
    for (size_t i = 0; i < vs->tcp_count; i++) {
        for (size_t k = 0; k < vs->tcp[i].match_count; k++)
            names |= vs->tcp[i].match[k].gateways_count > 0;
    }
    for (size_t i = 0; i < vs->tls_count; i++) {
        for (size_t k = 0; k < vs->tls[i].match_count; k++)
            names |= vs->tls[i].match[k].gateways_count > 0;
    }
    return names;
}

bool touched_is_rule(const struct object *o)
{
    enum kind_id kind = o->meta.kind->id;

    return catalog_policy_target(o) || kind == KIND_DESTINATION_RULE || kind == KIND_VIRTUAL_SERVICE || kind == KIND_CREDENTIAL ||
           kind == KIND_WORKLOAD_GROUP;
}

static void touch(struct touched *t, const struct catalog *c, const struct object *o)
{
    const struct virtual_service *vs = o->spec;
    const struct policy_target *target = catalog_policy_target(o);

    if (!touched_is_rule(o)) {
        t->all = true;
    } else if (target) {
        touch_policy(t, c, o, target);
    } else if (o->meta.kind->id == KIND_DESTINATION_RULE) {
        touch_host(t, ((const struct destination_rule *)o->spec)->host, o->meta.ns, c->domain);
    } else if (o->meta.kind->id == KIND_CREDENTIAL || o->meta.kind->id == KIND_WORKLOAD_GROUP) {
        touched_add(t, VIEW_OBJECT, o->meta.ns, o->meta.name);
    } else if (o->meta.kind->id == KIND_VIRTUAL_SERVICE) {
        touched_add(t, VIEW_OBJECT, o->meta.ns, o->meta.name);
        if (names_gateways(vs))
            touched_add(t, VIEW_GATEWAYS, STR_NONE, STR_NONE);
        for (size_t i = 0; i < vs->hosts_count; i++)
            touch_host(t, vs->hosts[i], o->meta.ns, c->domain);
    }
}

bool touched_add_objects(struct touched *t, const struct catalog *c, const struct object_change *change)
{
    bool are_rules = true;

    for (size_t i = 0; i < change->gone_count; i++) {
        touch(t, c, change->gone[i]);
        are_rules &= touched_is_rule(change->gone[i]);
    }
    for (size_t i = 0; i < change->come_count; i++) {
        touch(t, c, change->come[i]);
        are_rules &= touched_is_rule(change->come[i]);
    }
    return !are_rules;
}
