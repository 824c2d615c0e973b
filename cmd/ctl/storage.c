/* weft server move and weft server upgrade. */
#include <limits.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"

static void print_moved(const struct node *storage)
{
    if (str_eq(node_text(storage, "engine"), STR("sqlite")))
        output_text("this server goes on alone, without etcd; the other servers stop\n");
    else
        output_text("this server uses etcd at %.*s, prefix %.*s\n"
                    "add a server: weft token create --server\n",
                    STR_ARG(node_text(storage, "endpoints")),
                    STR_ARG(node_text(storage, "prefix")));
}

/* The server has another working folder. */
static void write_path(struct json_writer *w, const struct args *a, const char *flag)
{
    const char *path = args_text(a, flag, "");
    char folder[PATH_MAX];

    if (path[0] && path[0] != '/' && call_server_socket(a, "socket") != call_remote &&
        getcwd(folder, sizeof(folder)))
        json_strf(w, flag, "%s/%s", folder, path);
    else
        json_str_if(w, flag, str_from(path));
}

static int run_move(const struct args *a)
{
    struct buf body;
    struct json_writer w = json_writer(&body);
    int code;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_str_if(&w, "to", str_from(args_text(a, "to", "")));
    json_str_if(&w, "endpoints", str_from(args_text(a, "endpoints", "")));
    json_str_if(&w, "prefix", str_from(args_text(a, "prefix", "")));
    write_path(&w, a, "ca");
    write_path(&w, a, "cert");
    write_path(&w, a, "key");
    json_end(&w);
    code = call_and_print(a, "POST", STR("/v1/storage/move"), buf_str(&body), print_moved);
    buf_done(&body);
    return code;
}

static void print_upgraded(const struct node *answer)
{
    struct str before = node_text(answer, "previousFormat"), now = node_text(answer, "format");

    if (str_eq(before, now))
        output_text("nothing to do: the rows have format %.*s, the newest of the oldest server\n",
                    STR_ARG(now));
    else
        output_text("the rows have format %.*s now; older servers no longer start\n", STR_ARG(now));
}

static int run_upgrade(const struct args *a)
{
    return call_and_print(a, "POST", STR("/v1/storage/upgrade"), STR_NONE, print_upgraded);
}

static const struct flag move_flags[] = {
    JSON_FLAG,
    {"to", 0, FLAG_TEXT, "etcd|sqlite", "Where the mesh's state is kept from now on."},
    {"endpoints", 0, FLAG_TEXT, "URL[,...]", "The members of etcd, as https://HOST:PORT."},
    {"ca", 0, FLAG_TEXT, "FILE", "The authorities that signed etcd's certificates."},
    {"cert", 0, FLAG_TEXT, "FILE", "This server's client certificate for etcd."},
    {"key", 0, FLAG_TEXT, "FILE", "The key of that certificate."},
    {"prefix", 0, FLAG_TEXT, "PATH", "An unused prefix of keys in etcd (default /weft)."},
    CALL_SOCKET_FLAG,
};

static const struct flag upgrade_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

const struct command storage_commands[] = {
    {"server move", "--to etcd|sqlite [flags]",
     "Move the mesh's state to etcd, for several servers, or back.",
     "The server keeps serving. It reads the three files at every connection to etcd, so its\n"
     "account must be able to. On a server that uses etcd already, the command changes the\n"
     "endpoints or files that are given. With --to sqlite the writer goes on alone, and the\n"
     "other servers stop.\n\n"
     "  weft server move --to etcd --endpoints https://10.0.0.5:2379,https://10.0.0.6:2379 \\\n"
     "      --ca /etc/weft/etcd-ca.pem --cert /etc/weft/etcd.pem --key /etc/weft/etcd.key\n"
     "  weft server move --to sqlite",
     move_flags, COUNT(move_flags), 0, 0, run_move},
    {"server upgrade", "[flags]", "End a rolling upgrade of the servers.",
     "Run it when all servers have the new version. It allows the newest format of rows that they\n"
     "all read. Until then a server can be downgraded; afterwards an older one may not start.",
     upgrade_flags, COUNT(upgrade_flags), 0, 0, run_upgrade},
};

const size_t storage_command_count = COUNT(storage_commands);
