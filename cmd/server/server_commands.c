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
    output_text(
        "server %.*s was removed; if it runs, it stops\n"
        "It has known the issuer's key and the key of the store. Save ca/root.key if it has "
        "that file, delete its state folder, and revoke its certificate for etcd. If the machine "
        "is not trusted any more, replace the "
        "issuer: weft ca rotate\n",
        STR_ARG(node_text(root, "name")));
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
