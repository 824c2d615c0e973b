#include "cmd/agent/state/unreachable_file.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "mesh/format/json_writer.h"
#include "proxy/proxy.h"
#include "proxy/upstream/health/found_holders.h"
#include "proxy/upstream/health/unreachable.h"

#define HOLDER_BYTES 1024

static const struct state_file file = {
    .name = "unreachable.json",
    .max_bytes = UNREACHABLE_HOSTS_MAX * (ADDR_TEXT_MAX + 4) + FOUND_HOLDERS_MAX * HOLDER_BYTES + 2,
    .if_unusable = "hosts that do not respond are found again by calls",
    .if_unsaved = "after a restart, hosts that do not respond are found again by calls",
    .is_array = true,
};

static void load_holder(struct agent_state *a, const struct node *n)
{
    struct found_holder h = {.cluster = node_text(n, "cluster")};
    const struct str listed = node_text(n, "listed");

    if (h.cluster.n > 0 && addr_parse(node_text(n, "found"), &h.found) &&
        (listed.n == 0 || addr_parse(listed, &h.listed)))
        found_holders_import(proxy_cluster_table(a->proxy), &h);
}

static void write_holder(void *arg, const struct found_holder *h)
{
    struct json_writer *w = arg;
    char at[ADDR_TEXT_MAX];

    json_object(w, NULL);
    json_str(w, "cluster", h->cluster);
    json_cstr(w, "found", addr_format(&h->found, at));
    if (h->listed.family)
        json_cstr(w, "listed", addr_format(&h->listed, at));
    json_end(w);
}

void unreachable_file_load(struct agent_state *a)
{
    struct state_json saved;
    const struct node *list = state_file_load(a->files, &file, &saved);
    struct addr host;

    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (addr_parse_ip(n->text, &host))
            unreachable_import(proxy_cluster_table(a->proxy), &host, loop_now_ms(a->loop));
        else
            load_holder(a, n);
    }
    state_json_done(&saved);
}

void unreachable_file_save(struct agent_state *a)
{
    struct unreachable_hosts hosts;
    char ip[ADDR_TEXT_MAX];
    unsigned changes;
    struct buf text;
    struct json_writer w = json_writer(&text);

    unreachable_export(proxy_cluster_table(a->proxy), loop_now_ms(a->loop), &hosts);
    buf_init(&text, file.max_bytes);
    json_array(&w, NULL);
    for (size_t i = 0; i < hosts.count; i++)
        json_cstr(&w, NULL, addr_format_ip(&hosts.items[i].ip, ip));
    changes = hosts.changes + found_holders_export(proxy_cluster_table(a->proxy), write_holder, &w);
    json_end(&w);
    if (changes != a->unreachable_changes && state_file_update(a->files, &file, &text, NULL) == 0)
        a->unreachable_changes = changes;
    buf_done(&text);
}
