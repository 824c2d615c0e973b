#include "cmd/agent/state/unreachable_file.h"

#include "cmd/agent/state/state.h"
#include "cmd/agent/state/state_file.h"
#include "mesh/format/json_writer.h"
#include "proxy/proxy.h"
#include "proxy/upstream/unreachable.h"

static const struct state_file file = {
    .name = "unreachable.json",
    .max_bytes = UNREACHABLE_HOSTS_MAX * (ADDR_TEXT_MAX + 4) + 2,
    .if_unusable = "hosts that do not respond are found again by calls",
    .if_unsaved = "after a restart, hosts that do not respond are found again by calls",
    .is_array = true,
};

void unreachable_file_load(struct agent_state *a)
{
    struct state_json saved;
    const struct node *list = state_file_load(a->files, &file, &saved);
    struct addr host;

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (addr_parse_ip(n->text, &host))
            unreachable_import(proxy_cluster_table(a->proxy), &host, loop_now_ms(a->loop));
    }
    state_json_done(&saved);
}

void unreachable_file_save(struct agent_state *a)
{
    struct unreachable_hosts hosts;
    char ip[ADDR_TEXT_MAX];
    struct buf text;
    struct json_writer w = json_writer(&text);

    unreachable_export(proxy_cluster_table(a->proxy), loop_now_ms(a->loop), &hosts);
    if (hosts.changes == a->unreachable_changes)
        return;
    buf_init(&text, file.max_bytes);
    json_array(&w, NULL);
    for (size_t i = 0; i < hosts.count; i++)
        json_cstr(&w, NULL, addr_format_ip(&hosts.items[i].ip, ip));
    json_end(&w);
    if (state_file_update(a->files, &file, &text, NULL) == 0)
        a->unreachable_changes = hosts.changes;
    buf_done(&text);
}
