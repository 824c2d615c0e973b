/* `weft grpc-bootstrap`: the file by which gRPC programs of this host find the agent
 * (GRPC_XDS_BOOTSTRAP).
 *
 * Source:    gRFC A27, A29.
 */

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/config/settings.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/modules/grpc/agent/grpc_files.h"
#include "cmd/modules/grpc/agent/xds.h"
#include "cmd/modules/grpc/agent/xds_grpc.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/schema/identity.h"

#define FILE_BYTES (64u << 10)

/* Convert NAME or NAMESPACE/NAME to "NAMESPACE.NAME". */
static int read_service(const char *text, struct buf *out, struct err *err)
{
    struct str name = str_from(text), ns = STR("default");

    (void)str_cut(&name, '/', &ns); /* the namespace is optional */
    if (!identity_label_ok(name) || !identity_label_ok(ns))
        return err_set(err, ERR_INVALID, "\"%s\" is no service: write NAME or NAMESPACE/NAME",
                       text);
    buf_add(out, ns);
    buf_addc(out, '.');
    buf_add(out, name);
    return 0;
}

static void write_server(struct json_writer *w, struct str dir, const char *address)
{
    json_array(w, "xds_servers");
    json_object(w, NULL);
    if (address)
        json_cstr(w, "server_uri", address);
    else
        json_strf(w, "server_uri", "unix:%.*s" XDS_SOCKET, STR_ARG(dir));
    json_array(w, "channel_creds");
    json_object(w, NULL);
    json_cstr(w, "type", "insecure");
    json_end(w);
    json_end(w);
    json_strs(w, "server_features", (const struct str[]){STR_INIT("xds_v3")}, 1);
    json_end(w);
    json_end(w);
}

static void write_certificates(struct json_writer *w, struct str dir, struct str service)
{
    static const struct {
        const char *member, *file;
    } files[] = {
        {"certificate_file", "cert.pem"},
        {"private_key_file", "key.pem"},
        {"ca_certificate_file", "roots.pem"},
    };

    json_object(w, "certificate_providers");
    json_object(w, XDS_CERTIFICATES);
    json_cstr(w, "plugin_name", "file_watcher");
    json_object(w, "config");
    for (size_t i = 0; i < COUNT(files); i++)
        json_strf(w, files[i].member, "%.*s" XDS_FILES "/%.*s/%s", STR_ARG(dir), STR_ARG(service),
                  files[i].file);
    json_strf(w, "refresh_interval", "%ds", GRPC_FILES_REFRESH_S);
    json_end(w);
    json_end(w);
    json_end(w);
}

/* `dir` ends in '/'. Without a `service`, calls go through the agent and need no certificate. */
static int print(struct buf *out, struct str dir, const char *address, struct str service,
                 struct err *err)
{
    char host[HOST_NAME_MAX + 1] = "";
    struct json_writer w;
    struct arena arena;
    struct buf compact;
    struct node *root;
    int rc;

    (void)gethostname(host, sizeof(host) - 1); /* an empty name is valid too */
    buf_init(&compact, FILE_BYTES);
    w = json_writer(&compact);
    json_object(&w, NULL);
    write_server(&w, dir, address);
    json_object(&w, "node");
    json_cstr(&w, "id", host);
    json_str(&w, "cluster", service);
    json_object(&w, "locality");
    json_end(&w);
    json_end(&w);
    if (service.n)
        write_certificates(&w, dir, service);
    json_end(&w);

    arena_init(&arena);
    rc = json_read(buf_str(&compact), &arena, &root, err);
    if (rc == 0)
        json_write(root, 2, out);
    if (rc == 0 && !str_ends(buf_str(out), STR("\n")))
        buf_addc(out, '\n');
    arena_done(&arena);
    buf_done(&compact);
    return rc;
}

static int grpc_bootstrap_run(const struct args *args)
{
    const char *socket = args_path(args, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH),
               *slash = strrchr(socket, '/');
    const char *file = output_is_json(args) ? NULL : args_text(args, "output", NULL);
    struct buf out, service;
    struct err err = {0};
    int rc = 0;

    buf_init(&out, FILE_BYTES);
    buf_init(&service, FILE_BYTES);
    if (*socket != '/')
        rc =
            err_set(&err, ERR_INVALID, "%s: the agent's socket is given by its whole path", socket);
    else if (args->rest_count)
        rc = read_service(args->rest[0], &service, &err);
    if (rc == 0)
        rc = print(&out, (struct str){socket, (size_t)(slash - socket) + 1},
                   args_text(args, "address", NULL), buf_str(&service), &err);
    if (rc == 0 && file)
        rc = file_write(file, buf_str(&out), 0644, &err);
    else if (rc == 0)
        (void)fwrite(out.p, 1, out.n, stdout);
    buf_done(&out);
    buf_done(&service);
    return rc ? command_failed(&err) : EXIT_DONE;
}

static const struct flag bootstrap_flags[] = {
    {"output", 'o', FLAG_TEXT, "FILE", "Write to a file (default, and -o json: standard output)."},
    {"address", 0, FLAG_TEXT, "ADDRESS",
     "Reach the agent at xds of agent.ini, such as 127.0.0.1:15010 (default: its socket)."},
    {"socket", 's', FLAG_TEXT, "PATH",
     "The agent's socket, beside which xds.sock is (default /run/weft/agent.sock, or "
     "$WEFT_AGENT_SOCKET)."},
};

static const struct command command = {
    "grpc-bootstrap",
    "[flags] [SERVICE]",
    "Print the file by which gRPC programs of this host find the mesh.",
    "Programs read it from $GRPC_XDS_BOOTSTRAP and call xds:///HOST:PORT. SERVICE, NAME or "
    "NAMESPACE/NAME, is the service of this\n"
    "host that the program belongs to. With it, and direct_grpc = true in services.d, the program "
    "connects to other hosts itself:\n\n"
    "  weft grpc-bootstrap orders -o /etc/orders/xds.json",
    bootstrap_flags,
    COUNT(bootstrap_flags),
    0,
    1,
    grpc_bootstrap_run};

const struct cli_module grpc_cli = {
    .commands = &command,
    .command_count = 1,
    .follows = "agent setup",
    .group = "services",
    .credentials_folder = XDS_FILES,
};
