#include "cmd/agent/state/learned_servers.h"

#include "cmd/agent/disk/state_file.h"
#include "mesh/format/json_writer.h"

static const struct state_file file = {
    .name = "servers.json",
    .max_bytes = 8192,
    .if_unusable = "only the servers of the join are known until one of them answers",
    .if_unsaved = "after a restart, this host may not know all servers",
};

void learned_servers_read(const struct node *object, struct learned_servers *out)
{
    const struct node *list = node_get(object, STR("addresses"));

    *out = (struct learned_servers){.are_several = node_is_true(object, "several")};
    for (const struct node *n = list ? list->first : NULL; n && out->count < AGENT_SERVERS_MAX;
         n = n->next) {
        if (token_is_endpoint(n->text))
            str_fit(out->addresses[out->count++], TOKEN_ENDPOINT_MAX, n->text);
    }
    list = node_get(object, STR("store"));
    for (const struct node *n = list ? list->first : NULL;
         n && out->store_count < LEARNED_STORE_MAX; n = n->next) {
        struct addr *at = &out->store[out->store_count];

        out->store_count += addr_parse(n->text, at) && at->port;
    }
}

void learned_servers_load(struct state_dir *files, const char *host_id, struct learned_servers *out)
{
    struct state_json saved;
    const struct node *root = state_file_load(files, &file, &saved);

    learned_servers_read(str_eq(node_text(root, "hostId"), str_from(host_id)) ? root : NULL, out);
    state_json_done(&saved);
}

void learned_servers_save(struct state_dir *files, const char *host_id,
                          const struct learned_servers *l)
{
    char address[ADDR_TEXT_MAX];
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, file.max_bytes);
    json_object(&w, NULL);
    json_cstr(&w, "hostId", host_id);
    json_array(&w, "addresses");
    for (size_t i = 0; i < l->count; i++)
        json_cstr(&w, NULL, l->addresses[i]);
    json_end(&w);
    json_flag(&w, "several", l->are_several);
    if (l->store_count > 0) {
        json_array(&w, "store");
        for (size_t i = 0; i < l->store_count; i++)
            json_cstr(&w, NULL, addr_format(&l->store[i], address));
        json_end(&w);
    }
    json_end(&w);
    (void)state_file_update(files, &file, &text, NULL); /* it reports a failure itself */
    buf_done(&text);
}
