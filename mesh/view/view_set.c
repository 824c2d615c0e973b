#include "mesh/view/view_set.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/catalog/message.h"
#include "mesh/catalog/parts.h"
#include "mesh/catalog/sketch.h"
#include "mesh/format/json_writer.h"

#define CHANGES_BYTES  (1u << 20)  /* of one message, unless one resource is larger */
#define COMPRESS_BYTES (16u << 10) /* smaller messages stay as they are */

struct shared_ids {
    struct sketch sketch; /* of the greatest width */
    uint64_t items[];
};

/* ---- what is shared ---- */

static int compare(const struct resource *a, const struct resource *b)
{
    return str_cmp(resource_key(a), resource_key(b));
}

static int by_key(const void *a, const void *b)
{
    return compare(*(struct resource *const *)a, *(struct resource *const *)b);
}

/* Where the key is, or would be. */
static size_t place_of(const struct shared_view *s, struct str key)
{
    size_t low = 0, high = s->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (str_cmp(resource_key(s->items[middle]), key) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static const struct resource *find(const struct shared_view *s, struct str key)
{
    size_t at = place_of(s, key);

    return at < s->count && str_eq(resource_key(s->items[at]), key) ? s->items[at] : NULL;
}

bool shared_view_has(const struct shared_view *s, struct str key)
{
    return find(s, key) != NULL;
}

static struct shared_view *shared_alloc(const struct resource_sum *sum, size_t room)
{
    struct shared_view *s = mem_alloc(sizeof(*s) + room * sizeof(struct resource *));

    *s = (struct shared_view){.refs = 1, .sum = *sum};
    return s;
}

static void append(struct shared_view *s, struct resource *const *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        s->items[s->count++] = resource_ref(items[i]);
}

struct shared_view *shared_view_new(const struct resource_list *all, struct shared_view *before)
{
    struct resource_sum sum = {0};
    struct shared_view *s;

    for (size_t i = 0; i < all->count; i++)
        resource_sum_add(&sum, all->items[i]);
    if (before && resource_sum_equal(&sum, &before->sum))
        return shared_view_ref(before);
    s = shared_alloc(&sum, all->count);
    append(s, all->items, all->count);
    qsort(s->items, s->count, sizeof(struct resource *), by_key);
    return s;
}

struct shared_view *shared_view_replace(struct shared_view *before, struct str *keys, size_t count,
                                        const struct resources *now)
{
    struct resource_sum sum = before->sum;
    struct shared_view *s;
    size_t next = 0;

    for (size_t i = 0; i < count; i++) {
        const struct resource *old = find(before, keys[i]);

        if (old)
            resource_sum_remove(&sum, old);
    }
    resource_sum_add_all(&sum, now);
    if (resource_sum_equal(&sum, &before->sum))
        return shared_view_ref(before);
    s = shared_alloc(&sum, before->count + count);
    qsort(keys, count, sizeof(*keys), str_compare);
    for (size_t i = 0; i < count; i++) {
        struct resource *new = map_get(&now->by_key, keys[i]);
        size_t at = place_of(before, keys[i]);

        append(s, &before->items[next], at - next);
        append(s, &new, new != NULL);
        next = at + shared_view_has(before, keys[i]);
    }
    append(s, &before->items[next], before->count - next);
    return s;
}

struct shared_view *shared_view_ref(struct shared_view *s)
{
    s->refs++;
    return s;
}

static void forget_steps(struct shared_view *s)
{
    for (size_t i = 0; i < SHARED_STEPS; i++) {
        buf_done(&s->steps[i].frames);
        s->steps[i].is_known = false;
    }
    mem_free(s->ids);
    s->ids = NULL;
}

void shared_view_unref(struct shared_view *s)
{
    if (!s || --s->refs)
        return;
    forget_steps(s);
    for (size_t i = 0; i < s->count; i++)
        resource_unref(s->items[i]);
    mem_free(s);
}

void shared_view_retire(struct shared_view *s)
{
    forget_steps(s);
    shared_view_unref(s);
}

/* ---- the view of one agent ---- */

void view_lists_done(struct view_lists *l)
{
    view_names_done(&l->names);
    mem_free(l->items);
    mem_free(l->wanted);
    *l = (struct view_lists){0};
}

void view_forget_pieces(struct view *v)
{
    struct view_lists rest = v->lists;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&v->pieces, &i));)
        mem_free(e->value);
    map_done(&v->pieces);
    v->lists = (struct view_lists){.names = rest.names};
    view_names_init(&rest.names);
    view_lists_done(&rest);
}

static struct resource *resource_at(const struct map_entry *own)
{
    return ((const struct view_item *)own->value)->resource;
}

void view_done(struct view *v)
{
    const struct map_entry *e;

    shared_view_unref(v->shared);
    for (size_t i = 0; (e = map_each(&v->own, &i));) {
        resource_unref(resource_at(e));
        mem_free(e->value);
    }
    map_done(&v->own);
    view_forget_pieces(v);
    view_lists_done(&v->lists);
    *v = (struct view){0};
}

static size_t shared_count(const struct view *v)
{
    return v->shared ? v->shared->count : 0;
}

void view_list(const struct view *v, struct resources *out)
{
    const struct map_entry *e;

    map_reserve(&out->by_key, shared_count(v) + v->own.count);
    for (size_t i = 0; i < shared_count(v); i++)
        resources_add(out, resource_key(v->shared->items[i]), v->shared->items[i]);
    for (size_t i = 0; (e = map_each(&v->own, &i));)
        resources_add(out, e->key, resource_at(e));
}

void view_sum(const struct view *v, struct resource_sum *out)
{
    *out = v->shared ? v->shared->sum : (struct resource_sum){0};
    resource_sum_join(out, &v->own_sum);
}

/* ---- differences ---- */

struct changes {
    struct buf *frames;
    struct buf message;   /* that is being filled */
    struct json_writer w; /* into `message` */
    bool compresses;
};

static void changes_begin(struct changes *c, bool compresses, struct buf *frames)
{
    *c = (struct changes){.frames = frames, .compresses = compresses};
    buf_init(frames, SIZE_MAX);
    buf_init(&c->message, LIMIT_SYNC_FRAME_BYTES); /* enough for one of LIMIT_RESOURCE_BYTES */
}

static void end_message(struct changes *c)
{
    if (c->message.n == 0)
        return;
    json_end(&c->w);
    json_end(&c->w);
    if (c->compresses && c->message.n >= COMPRESS_BYTES)
        message_compress_changes(&c->message);
    sync_frame(c->frames, buf_str(&c->message));
    buf_clear(&c->message);
}

static void changes_end(struct changes *c)
{
    end_message(c);
    buf_done(&c->message);
}

static void add_change(struct changes *c, const struct resource *one, bool is_gone)
{
    struct str json = is_gone ? STR("null") : (struct str){one->json, one->n};

    if (c->message.n + json.n > CHANGES_BYTES)
        end_message(c);
    if (c->message.n == 0) {
        c->w = json_writer(&c->message);
        json_object(&c->w, NULL);
        json_cstr(&c->w, "type", "changes");
        json_array(&c->w, "items");
    }
    json_object(&c->w, NULL);
    json_str(&c->w, "key", resource_key(one));
    json_raw(&c->w, "value", json);
    json_end(&c->w);
}

static void write_step(const struct shared_view *from, const struct shared_view *to,
                       struct buf *frames)
{
    struct changes c;
    size_t i = 0, k = 0;

    changes_begin(&c, true, frames);
    while (i < from->count || k < to->count) {
        int order = i == from->count                 ? 1
                    : k == to->count                 ? -1
                    : from->items[i] == to->items[k] ? 0
                                                     : compare(from->items[i], to->items[k]);

        if (order < 0)
            add_change(&c, from->items[i], true);
        else if (order > 0 || !resource_same(from->items[i], to->items[k]))
            add_change(&c, to->items[k], false);
        i += order <= 0;
        k += order >= 0;
    }
    changes_end(&c);
}

static struct str step_frames(const struct shared_view *from, struct shared_view *to)
{
    static const struct shared_view nothing;
    struct shared_step *step;

    if (!from)
        from = &nothing;
    for (size_t i = 0; i < SHARED_STEPS; i++) {
        if (to->steps[i].is_known && resource_sum_equal(&to->steps[i].from, &from->sum))
            return buf_str(&to->steps[i].frames);
    }
    step = &to->steps[to->next_step++ % SHARED_STEPS];
    buf_done(&step->frames);
    write_step(from, to, &step->frames);
    step->from = from->sum;
    step->is_known = true;
    return buf_str(&step->frames);
}

static void take_changes(struct changes *c, struct resource_list *l, bool is_gone)
{
    for (size_t i = 0; i < l->count; i++) {
        add_change(c, l->items[i], is_gone);
        resource_unref(l->items[i]);
    }
    mem_free(l->items);
}

/* The agent's own changes follow the shared step, which may delete a resource that is now its own.
 */
bool view_send_changes(struct view_change *change, const struct view *to, view_send_fn *send,
                       void *arg)
{
    const struct str shared =
        change->from == to->shared ? STR_NONE : step_frames(change->from, to->shared);
    struct changes c;
    struct buf own;
    bool differs;

    changes_begin(&c, false, &own); /* these may hold secrets */
    take_changes(&c, &change->gone, true);
    take_changes(&c, &change->come, false);
    changes_end(&c);
    if (shared.n)
        send(arg, shared);
    if (own.n)
        send(arg, buf_str(&own));
    differs = shared.n + own.n > 0;
    buf_done(&own);
    shared_view_unref(change->from);
    *change = (struct view_change){0};
    return differs;
}

static const struct shared_ids *ids_of(struct shared_view *s)
{
    if (s->ids)
        return s->ids;
    s->ids = mem_zalloc(sizeof(*s->ids) + s->count * sizeof(uint64_t));
    sketch_init(&s->ids->sketch, SIZE_MAX);
    for (size_t i = 0; i < s->count; i++) {
        s->ids->items[i] = resource_id(s->items[i]);
        sketch_add(&s->ids->sketch, s->ids->items[i]);
    }
    return s->ids;
}

bool view_reconcile(const struct view *to, struct sketch *theirs, struct sketch_difference *out,
                    struct buf *frames)
{
    const struct shared_ids *shared = to->shared ? ids_of(to->shared) : NULL;
    const struct map_entry *e;
    struct changes c;

    if (shared)
        sketch_add_all(theirs, &shared->sketch);
    for (size_t i = 0; (e = map_each(&to->own, &i));)
        sketch_add(theirs, resource_id(resource_at(e)));
    if (!sketch_solve(theirs, out))
        return false;
    changes_begin(&c, true, frames);
    for (size_t i = 0; shared && i < to->shared->count; i++) {
        if (sketch_difference_take(out, shared->items[i]))
            add_change(&c, to->shared->items[i], false);
    }
    end_message(&c);
    c.compresses = false; /* the rest may hold secrets */
    for (size_t i = 0; (e = map_each(&to->own, &i));) {
        if (sketch_difference_take(out, resource_id(resource_at(e))))
            add_change(&c, resource_at(e), false);
    }
    changes_end(&c);
    return true;
}
