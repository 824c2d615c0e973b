#include "cmd/server/server_commands.h"

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/cli/table.h"
#include "mesh/base/limits.h"

static void print_servers(const struct node *root)
{
    static const struct table_column columns[] = {{"NAME", "name"},       {"STATE", "state"},
                                                  {"WRITER", "writer"},   {"HOSTS", "sessions"},
                                                  {"VERSION", "version"}, {"ADDRESS", "advertise"},
                                                  {"ID", "id"},           {NULL, NULL}};

    table_print(root, node_get(root, STR("items")), columns);
}

int server_list(const struct args *a)
{
    return call_and_print(a, "GET", STR("/v1/servers"), STR_NONE, print_servers);
}

static void print_removal(const struct node *root)
{
    const struct node *warnings = node_get(root, STR("warnings"));
    const bool is_managed = node_is_true(root, "managed");
    const bool is_shared = node_is_true(root, "sharedRootKey");

    output_text(
        "server %.*s was removed%s; if it runs, it stops\n"
        "On that machine, run systemctl disable --now weft-server%s%s.\n"
        "If it stays a host, also delete its server.ini.\n"
        "It has known the keys of the store and of the %s. If it is not trusted any "
        "more, %srun:\n  weft server rotate-key\n  weft ca rotate --root --without-root-key\n",
        STR_ARG(node_text(root, "name")), is_managed ? " with its member of etcd" : "",
        is_managed ? " and systemctl stop weft-etcd" : "",
        is_shared ? "" : ", and save any ca/root.key",
        is_shared ? "certificate authority" : "issuer",
        is_managed ? "" : "take its access to etcd away, and ");
    if (node_is_true(root, "lastRootKey"))
        output_text(
            "warning: no other server has the root's key. Take ca/root.key from that "
            "machine, and run weft ca online FILE; a backup that it made has the key too\n");
    for (const struct node *n = warnings ? warnings->first : NULL; n; n = n->next)
        output_text("warning: %.*s\n", STR_ARG(n->text));
}

int server_remove(const struct args *a)
{
    struct buf path;
    int code;

    buf_init(&path, LIMIT_API_BODY_BYTES);
    buf_adds(&path, "/v1/servers/");
    call_escape(&path, str_from(a->rest[0]));
    if (args_has(a, "force"))
        buf_adds(&path, "?force=true");
    code = call_and_print(a, "DELETE", buf_str(&path), STR_NONE, print_removal);
    buf_done(&path);
    return code;
}
