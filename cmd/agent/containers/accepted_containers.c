#include "cmd/agent/containers/accepted_containers.h"

#include <string.h>

#include "cmd/agent/state/state_file.h"
#include "mesh/base/array.h"
#include "mesh/format/json_writer.h"

struct accepted_id {
    char text[CONTAINER_ID_BYTES + 1];
};

struct accepted_containers {
    struct state_dir *files;
    struct accepted_id *ids; /* the oldest first */
    size_t count, room;
};

static const struct state_file file = {
    .name = "accepted-containers.json",
    .max_bytes = CONTAINER_LIST_BYTES,
    .if_unusable = "a container whose image has been deleted is no longer a service",
    .if_unsaved = "after a reboot, a container whose image has been deleted is no service",
    .is_array = true,
};

static void add(struct accepted_containers *a, struct str id)
{
    struct accepted_id entry = {0};

    str_fit(entry.text, sizeof(entry.text), id);
    ARRAY_PUSH(a->ids, a->count, a->room, entry);
}

static bool has(const struct accepted_containers *a, struct str id)
{
    for (size_t i = 0; i < a->count; i++) {
        if (str_eq(str_from(a->ids[i].text), id))
            return true;
    }
    return false;
}

struct accepted_containers *accepted_containers_new(struct state_dir *files)
{
    struct accepted_containers *a = MEM_NEW(struct accepted_containers);
    struct state_json saved;
    const struct node *root = state_file_load(files, &file, &saved);

    a->files = files;
    for (const struct node *n = root ? root->first : NULL; n; n = n->next)
        add(a, n->text);
    state_json_done(&saved);
    return a;
}

void accepted_containers_free(struct accepted_containers *a)
{
    mem_free(a->ids);
    mem_free(a);
}

static void forget_oldest(struct accepted_containers *a, const struct container_list *running)
{
    for (size_t i = 0; i < a->count && a->count > ACCEPTED_CONTAINERS_MAX;) {
        if (container_list_find(running, str_from(a->ids[i].text)))
            i++;
        else
            memmove(&a->ids[i], &a->ids[i + 1], (--a->count - i) * sizeof(*a->ids));
    }
}

static void save(const struct accepted_containers *a)
{
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, file.max_bytes);
    json_array(&w, NULL);
    for (size_t i = 0; i < a->count; i++)
        json_cstr(&w, NULL, a->ids[i].text);
    json_end(&w);
    (void)state_file_save(a->files, &file, &text, NULL); /* it reports a failure */
    buf_done(&text);
}

void accepted_containers_apply(struct accepted_containers *a, struct container_list *list)
{
    const size_t known = a->count;

    for (size_t i = 0; i < list->count; i++) {
        struct container *c = &list->items[i];

        if (c->is_unjudged && has(a, c->id)) {
            c->is_unjudged = false;
            c->refusal = STR_NONE;
        } else if (c->labels && c->refusal.n == 0 && c->id.n <= CONTAINER_ID_BYTES &&
                   !has(a, c->id)) {
            add(a, c->id);
        }
    }
    if (a->count == known)
        return;
    forget_oldest(a, list);
    save(a);
}
