#include "cmd/server/storage_commands.h"

#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/output.h"
#include "cmd/server/storage/member_output.h"
#include "cmd/server/storage/own_member.h"
#include "mesh/base/limits.h"
#include "mesh/format/json_writer.h"

static void print_moved_back(const struct node *storage)
{
    const struct node *stopped = node_get(storage, STR("stoppedServers"));

    output_text("this server goes on alone, without etcd\n");
    if (!stopped)
        return;
    for (const struct node *name = stopped->first; name; name = name->next)
        output_text("server %.*s stops\n", STR_ARG(name->text));
    if (node_is_true(storage, "rootKey"))
        output_text("the root's key is on this server\n");
    else
        output_text("root.key is not on this server: if one of the others has ca/root.key, save "
                    "that file before you delete its state folder\n");
}

static void print_moved(const struct node *storage)
{
    const struct node *failed = node_get(storage, STR("failedEndpoints"));

    for (const struct node *n = failed ? failed->first : NULL; n; n = n->next)
        fprintf(stderr,
                "warning: %.*s does not answer (%.*s): start that member, or repeat the command "
                "with the right --endpoints\n",
                STR_ARG(node_text(n, "endpoint")), STR_ARG(node_text(n, "detail")));
    if (str_eq(node_text(storage, "engine"), STR("sqlite")))
        print_moved_back(storage);
    else if (node_is_true(storage, "managed"))
        output_text("this server runs etcd, at %.*s\nadd a server: weft token create --server\n",
                    STR_ARG(node_text(storage, "endpoints")));
    else
        output_text("this server uses etcd at %.*s, prefix %.*s\n"
                    "add a server: weft token create --server\n",
                    STR_ARG(node_text(storage, "endpoints")),
                    STR_ARG(node_text(storage, "prefix")));
}

/* Without settings, an etcd that weft runs may have been meant. */
static void print_moved_by_default(const struct node *storage)
{
    print_moved(storage);
    if (str_eq(node_text(storage, "engine"), STR("etcd")) && !node_is_true(storage, "managed"))
        output_text("nothing was changed; to have weft run etcd instead: weft server move --to "
                    "sqlite, and then weft server move --to etcd\n");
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

int server_move(const struct args *a)
{
    struct buf body;
    struct json_writer w = json_writer(&body);
    bool has_settings = args_has(a, "endpoints") || args_has(a, "prefix") || args_has(a, "ca") ||
                        args_has(a, "cert") || args_has(a, "key");
    int code;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    json_object(&w, NULL);
    json_str_if(&w, "to", str_from(args_text(a, "to", "")));
    json_str_if(&w, "endpoints", str_from(args_text(a, "endpoints", "")));
    json_str_if(&w, "prefix", str_from(args_text(a, "prefix", "")));
    write_path(&w, a, "ca");
    write_path(&w, a, "cert");
    write_path(&w, a, "key");
    json_flag(&w, "force", args_has(a, "force"));
    json_end(&w);
    code = call_and_print(a, "POST", STR("/v1/storage/move"), buf_str(&body),
                          has_settings ? print_moved : print_moved_by_default);
    buf_done(&body);
    return code;
}

static void print_upgraded(const struct node *answer)
{
    struct str before = node_text(answer, "previousFormat"), now = node_text(answer, "format");

    if (str_eq(before, now))
        output_text(
            "nothing to do: the database has format %.*s, the newest that all servers support\n",
            STR_ARG(now));
    else
        output_text("the database now has format %.*s; older releases cannot open it\n",
                    STR_ARG(now));
}

int server_upgrade(const struct args *a)
{
    return call_and_print(a, "POST", STR("/v1/storage/upgrade"), STR_NONE, print_upgraded);
}

static void print_rotated(const struct node *storage)
{
    output_text("all servers have a new store.key, and etcd's values are sealed with it\n");
    if (node_is_true(storage, "managed"))
        output_text("etcd has a new authority, and accepts no former certificate\n");
}

int server_rotate_key(const struct args *a)
{
    return call_and_print(a, "POST", STR("/v1/storage/rotate-key"), STR_NONE, print_rotated);
}

int server_etcd(const struct args *a)
{
    pid_t parent = getppid();
    struct own_member member;
    struct err err;

    if (args_has(a, "child") && (prctl(PR_SET_PDEATHSIG, SIGKILL) || getppid() != parent))
        return EXIT_UNREACHABLE;
    own_member_init(&member, args_path(a, "state-dir", "WEFT_STATE_DIR", "/var/lib/weft"));
    /* A server that is the first process of a container would not reap the relay. */
    if (!args_has(a, "child") || parent != 1)
        member_output_relay(&member);
    if (own_member_exec(&member, false, &err))
        own_member_done(&member);
    return command_failed(&err);
}
