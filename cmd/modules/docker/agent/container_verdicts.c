#include "cmd/modules/docker/agent/container_verdicts.h"

#include <string.h>

#include "cmd/agent/disk/state_file.h"
#include "mesh/base/array.h"
#include "mesh/format/json_writer.h"

struct verdict {
    char id[CONTAINER_ID_BYTES + 1];
    bool is_accepted;
};

struct container_verdicts {
    struct state_dir *files;
    struct verdict *items; /* the oldest first */
    size_t count, room;
};

static const struct state_file file = {
    .name = "container-verdicts.json",
    .max_bytes = CONTAINER_LIST_BYTES,
    .if_unusable = "a container whose image has been deleted is no longer a service",
    .if_unsaved = "after a reboot, a container whose image has been deleted is no service",
};

static void add(struct container_verdicts *v, struct str id, bool is_accepted)
{
    struct verdict entry = {.is_accepted = is_accepted};

    str_fit(entry.id, sizeof(entry.id), id);
    ARRAY_PUSH(v->items, v->count, v->room, entry);
}

/* Returns the index of its verdict, or `count`. */
static size_t find(const struct container_verdicts *v, struct str id)
{
    size_t i = 0;

    while (i < v->count && !str_eq(str_from(v->items[i].id), id))
        i++;
    return i;
}

struct container_verdicts *container_verdicts_new(struct state_dir *files)
{
    struct container_verdicts *v = MEM_NEW(struct container_verdicts);
    struct state_json saved;
    const struct node *root = state_file_load(files, &file, &saved);

    v->files = files;
    for (const struct node *n = root ? root->first : NULL; n; n = n->next)
        add(v, n->key, str_eq(n->text, STR("true")));
    state_json_done(&saved);
    return v;
}

void container_verdicts_free(struct container_verdicts *v)
{
    mem_free(v->items);
    mem_free(v);
}

static void forget_oldest(struct container_verdicts *v, const struct container_list *running)
{
    for (size_t i = 0; i < v->count && v->count > CONTAINER_VERDICTS_MAX;) {
        if (container_list_find(running, str_from(v->items[i].id)))
            i++;
        else
            memmove(&v->items[i], &v->items[i + 1], (--v->count - i) * sizeof(*v->items));
    }
}

static void save(const struct container_verdicts *v)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, file.max_bytes);
    json_object(&w, NULL);
    for (size_t i = 0; i < v->count; i++)
        json_bool(&w, v->items[i].id, v->items[i].is_accepted);
    json_end(&w);
    (void)state_file_save(v->files, &file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

void container_verdicts_apply(struct container_verdicts *v, struct container_list *list)
{
    const size_t known = v->count;

    for (size_t i = 0; i < list->count; i++) {
        struct container *c = &list->items[i];
        const size_t last = find(v, c->id);

        if (last == v->count) {
            if (c->labels && !container_is_unjudged(c) && c->id.n <= CONTAINER_ID_BYTES)
                add(v, c->id, !c->has_image_labels);
        } else if (container_is_unjudged(c)) {
            c->has_image_labels = !v->items[last].is_accepted;
            if (!c->has_image_labels)
                c->refusal = STR_NONE;
        }
    }
    if (v->count == known)
        return;
    forget_oldest(v, list);
    save(v);
}
