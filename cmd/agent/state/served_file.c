#include "cmd/agent/state/served_file.h"

#include "cmd/agent/disk/state_file.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"

static const struct state_file file = {
    .name = "served.json",
    .max_bytes = LIMIT_APPLY_BYTES,
    .if_unusable = "former names and ports of this host's services are not served",
    .if_unsaved = "a reboot would forget the former names and ports of this host's services",
};

void served_file_save(const struct agent_state *a, const struct served_service *list, size_t count)
{
    char at[ADDR_TEXT_MAX];
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, file.max_bytes);
    json_object(&w, NULL);
    json_cstr(&w, "host", a->member.host_id);
    json_array(&w, "services");
    for (size_t i = 0; i < count; i++) {
        const struct local_service *s = &list[i].service;

        if (list[i].kind == SERVED_NOT_YET)
            continue;
        json_object(&w, NULL);
        sync_write_registration(s, json_slot(&w, "registration"));
        if (s->listen.family) /* a registration leaves out the wildcard address */
            json_cstr(&w, "listen", addr_format(&s->listen, at));
        json_str(&w, "callers", list[i].callers);
        json_str_if(&w, "file", list[i].file);
        json_flag(&w, "formerPort", list[i].kind == SERVED_FORMER_PORT);
        json_flag(&w, "forwarded", list[i].is_forwarded);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
    (void)state_file_update(a->files, &file, &text, NULL);
    buf_done(&text);
}

static bool read_service(const struct node *n, struct arena *a, struct served_service *out)
{
    const struct node *registration = node_get(n, STR("registration"));
    const struct str listen = node_text(n, "listen");
    struct err ignored; /* it is then as if it had not been served */

    out->kind = node_is_true(n, "formerPort") ? SERVED_FORMER_PORT : SERVED_AS_DECLARED;
    out->is_forwarded = node_is_true(n, "forwarded");
    out->callers = arena_str(a, node_text(n, "callers"));
    out->file = arena_str(a, node_text(n, "file"));
    return registration && sync_read_registration(registration, a, &out->service, &ignored) == 0 &&
           (listen.n == 0 || addr_parse(listen, &out->service.listen));
}

size_t served_file_load(const struct agent_state *a, struct arena *arena,
                        struct served_service **out)
{
    struct state_json saved;
    const struct node *root = state_file_load(a->files, &file, &saved), *list = NULL;
    size_t count = 0;

    if (root && str_eq(node_text(root, "host"), str_from(a->member.host_id)))
        list = node_get(root, STR("services"));
    *out = ARENA_ARRAY(arena, list ? list->count + 1 : 1, struct served_service);
    for (const struct node *n = list ? list->first : NULL; n; n = n->next)
        count += read_service(n, arena, &(*out)[count]);
    state_json_done(&saved);
    return count;
}
