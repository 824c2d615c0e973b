/* DIR/server.ini: written by `weft server init`, edited by people, read at start. */
#include "cmd/server/state/settings.h"

#include <pthread.h>
#include <stdio.h>

#include "cmd/server/state/module.h"
#include "mesh/base/bounded.h"
#include "cmd/common/exit_code.h"
#include "mesh/document/settings.h"
#include "mesh/os/file.h"
#include "mesh/os/server_account.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/service_name.h"
#include "pki/token.h"
#include "proxy/wire/http.h"
#include "store/records/registry.h"

/* Limit (Documents): Size of server.ini. If exceeded: The file is refused. */
#define SETTINGS_BYTES (1u << 20)
#define MINUTE         60000000000ll
#define HOUR           SERVER_HOUR_NS

static int check_common_services(struct str list, struct err *err)
{
    struct str one;

    while (str_next(&list, ',', &one)) {
        struct service_name name = service_name_read(str_trim(one));

        if (!service_name_ok(&name) || name.instance.n)
            return err_set(err, ERR_INVALID, "\"%.*s\" is not [NAMESPACE/]NAME", STR_ARG(str_trim(one)));
    }
    return 0;
}

int server_check_domain(struct str s, struct err *err)
{
    bool is_name = s.n > 0 && !str_ends(s, STR("."));

    for (struct str rest = s, label; is_name && str_next(&rest, '.', &label);)
        is_name = identity_label_ok(label);
    return is_name ? 0 : err_set(err, ERR_INVALID, "\"%.*s\" is not a DNS name in lower case", STR_ARG(s));
}

int server_check_namespace(struct str s, struct err *err)
{
    if (identity_label_ok(s))
        return 0;
    return err_set(err, ERR_INVALID, "\"%.*s\" is not a namespace: lower case letters, digits and '-' only", STR_ARG(s));
}

static int check_trust_domain(struct str s, struct err *err)
{
    return identity_trust_domain_ok(s)
               ? 0
               : err_set(err, ERR_INVALID,
                         "trust_domain \"%.*s\" is not one (SPIFFE: lower case letters, digits, "
                         ". - _)",
                         STR_ARG(s));
}

static int check_name(struct str s, struct err *err)
{
    if (registry_host_name_ok(s))
        return 0;
    return err_set(err, ERR_INVALID,
                   "name \"%.*s\": write lower-case letters, digits and '-', in parts separated by '.'",
                   STR_ARG(s));
}

static int check_link_advertise(struct str s, struct err *err)
{
    if (token_is_endpoint(s))
        return 0;
    return err_set(err, ERR_INVALID, "link_advertise \"%.*s\": write HOST:PORT", STR_ARG(s));
}

static const struct field_value confine_values[] = {
    {.name = "on", .value = SERVER_CONFINE_ON}, {.name = "off", .value = SERVER_CONFINE_OFF}, {.name = NULL}};

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */
static const struct field rows[] = {
    {"state_dir", FIELD_TEXT, SCHEMA_AT(server_settings, state_dir), .flags = FIELD_REQUIRED,
     .meaning = "Directory of the database (weft.db) and of the CA (ca/). weft server init sets "
                "it to /var/lib/weft."},
    {"socket", FIELD_TEXT, SCHEMA_AT(server_settings, socket_path), .flags = FIELD_REQUIRED,
     .meaning = "Unix socket of the API. weft server init sets it to /run/weft/api.sock. With that value, a server that has its own "
                "account listens at /run/weft-server/api.sock."},
    {"listen", FIELD_ADDRESS, SCHEMA_AT(server_settings, listen), .flags = FIELD_REQUIRED,
     .meaning = "Address of the TLS port, for agents and the API. weft server init sets it to "
                "[::]:15012, which includes IPv4."},
    {"metrics", FIELD_ADDRESS, SCHEMA_AT(server_settings, metrics), .flags = FIELD_MAY_BE_OFF,
     .meaning = "Address for a remote Prometheus, such as 0.0.0.0:15014. It serves HTTPS and "
                "requires the token in state_dir/metrics.token. By default off."},
    {"advertise", FIELD_TEXT, SCHEMA_AT(server_settings, advertise), .flags = FIELD_REQUIRED,
     .meaning = "Addresses at which hosts reach this server, as HOST:PORT[,HOST:PORT]. Join "
                "tokens and the server's certificate contain them."},
    {"name", FIELD_TEXT, SCHEMA_AT(server_settings, name), .check = check_name,
     .meaning = "Name of this server in weft status and weft server list. The default is the name of the machine."},
    {"link_listen", FIELD_ADDRESS, SCHEMA_AT(server_settings, link_listen),
     .meaning = "Address where the other servers of a mesh on etcd connect, by mutual TLS. The default is port 15013 at the address of listen."},
    {"link_advertise", FIELD_TEXT, SCHEMA_AT(server_settings, link_advertise), .check = check_link_advertise,
     .meaning = "HOST:PORT at which the other servers reach link_listen. The default is its port at the first host of advertise."},
    {"trust_domain", FIELD_TEXT, SCHEMA_AT(server_settings, trust_domain), .flags = FIELD_REQUIRED,
     .check = check_trust_domain, .meaning = "Trust domain of SPIFFE identities, usually cluster.local. It cannot be changed "
                "later."},
    {"domain", FIELD_TEXT, SCHEMA_AT(server_settings, domain), .flags = FIELD_REQUIRED, .check = server_check_domain,
     .meaning = "DNS suffix of service names, usually cluster.local, as in "
                "NAME.NAMESPACE.svc.DOMAIN. It cannot be changed later."},
    {"root_namespace", FIELD_TEXT, SCHEMA_AT(server_settings, root_namespace), .check = server_check_namespace,
     .flags = FIELD_REQUIRED, .meaning = "Namespace whose policies apply to the whole mesh, usually istio-system."},
    {"common_services", FIELD_TEXT, SCHEMA_AT(server_settings, common_services), .check = check_common_services,
     .meaning = "Services that every host may offer without a grant, such as an exporter of metrics: [NAMESPACE/]NAME, separated by commas."},
    {"keep_revisions", FIELD_UINT32, SCHEMA_AT(server_settings, keep_revisions), .flags = FIELD_BOUNDED, SCHEMA_BOUNDS(0, 100000000),
     .meaning = "Number of revisions of the configuration to keep, at about 12 KB each; 0 keeps "
                "all. The audit log still records older changes. weft server init sets it to "
                "1000."},
    {"keep_audit_rows", FIELD_UINT32, SCHEMA_AT(server_settings, keep_audit_rows), .flags = FIELD_BOUNDED, SCHEMA_BOUNDS(0, 1000000000),
     .meaning = "Number of rows of the audit log to keep, at about 400 bytes each; 0 keeps all. "
                "The remaining rows can still be verified. weft server init sets it to 60000."},
    {"log_audit", FIELD_BOOL, SCHEMA_AT(server_settings, logs_audit),
     .meaning = "Copy each row of the audit log to this server's log, which is the journal under systemd."},
    {"keep_traffic", FIELD_BOOL, SCHEMA_AT(server_settings, keeps_traffic), .def = 1,
     .meaning = "Keep eight days of traffic for weft status and the console. If false, the server "
                "collects it only while a console is open, and weft status does not judge it."},
    {"leaf_lifetime", FIELD_DURATION, SCHEMA_AT(server_settings, leaf_ns),
     .flags = FIELD_BOUNDED, .def = 72 * HOUR, SCHEMA_BOUNDS(MINUTE, 2160 * HOUR),
     .meaning = "Lifetime of certificates. They are renewed after a sixth of it, and backdated by "
                "10 minutes for hosts with slow clocks. weft server init sets it to 168h."},
    {"service_jwt_issuer", FIELD_TEXT, SCHEMA_AT(server_settings, service_jwt_issuer), .flags = FIELD_NOT_EMPTY,
     .meaning = "Issuer of the JWTs that services get with jwt.NAME: an https URL, at which you can publish the files of weft ca jwks. "
                "If it is not set, none are signed."},
    {"keep_backups", FIELD_UINT32, SCHEMA_AT(server_settings, keep_backups), .flags = FIELD_BOUNDED, SCHEMA_BOUNDS(0, 1000),
     .meaning = "Number of daily backups to keep in state_dir/backups, beside latest.backup. With 0 the server makes neither, or keeps 7 if backup_command is set. "
                "weft server init and weft server join set it to 7."},
    {"backup_command", FIELD_TEXT, SCHEMA_AT(server_settings, backup_command), .flags = FIELD_NOT_EMPTY,
     .meaning = "Shell command that copies each daily backup off this machine, and latest.backup after each change. It gets the file as $1 and as standard input, and runs "
                "as the server's user."},
    {"remote_backup", FIELD_BOOL, SCHEMA_AT(server_settings, has_remote_backup),
     .meaning = "The admin role may fetch a backup, and so all keys of the mesh, by the API."},
    {"confine", FIELD_ENUM, SCHEMA_AT(server_settings, confine), .values = confine_values,
     .meaning = "The server filters its system calls."},
    {"ca_passphrase_file", FIELD_TEXT, SCHEMA_AT(server_settings, ca_passphrase_file),
     .meaning = "File whose first line is the passphrase that encrypts the keys of the CA. Keys "
                "that are not encrypted yet are encrypted at the next start."},
    {"withdraw_after", FIELD_DURATION, SCHEMA_AT(server_settings, withdraw_ns),
     .flags = FIELD_BOUNDED, .def = SERVER_WITHDRAW_NS, SCHEMA_BOUNDS(MINUTE / 6, 87600 * HOUR),
     .meaning = "The endpoints of a host that has not been connected for this time are withdrawn."},
    {"remove_after", FIELD_DURATION, SCHEMA_AT(server_settings, remove_ns),
     .flags = FIELD_BOUNDED, .def = SERVER_REMOVE_NS, SCHEMA_BOUNDS(MINUTE, 87600 * HOUR),
     .meaning = "A host that has not been connected for this time is removed; it has to join again."},
    {"forget_after", FIELD_DURATION, SCHEMA_AT(server_settings, forget_ns),
     .flags = FIELD_BOUNDED, .def = SERVER_FORGET_NS, SCHEMA_BOUNDS(MINUTE / 60, 87600 * HOUR),
     .meaning = "A service that no host has offered for this time is no longer listed. A virtual address that no service has had for this time is released."},
    {"settings_serial", FIELD_UINT32, SCHEMA_AT(server_settings, serial),
     .meaning = "With the store on etcd, raise this number to change a setting that all servers share, or the metrics token."},
};
/* clang-format on */

static SCHEMA(schema, "[server]", server_settings, rows);

static struct settings_type types[SERVER_MODULES_MAX] = {
    {"server", &schema, false, NULL},
};

static struct settings_file file = {
    "weft-server.ini",
    "/etc/weft/server.ini",
    "settings of the weft server",
    "weft server init writes it; weft server run reads it at start. Restart the server after a "
    "change.",
    types,
    1,
};

static void add_sections_of_modules(void)
{
    for (const struct server_module *const *m = server_modules; *m; m++) {
        for (const struct settings_type *type = (*m)->sections; type && type->name; type++)
            NEXT_SLOT(types, file.type_count, COUNT(types)) = *type;
    }
}

const struct settings_file *server_ini(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, add_sections_of_modules); /* it cannot fail */
    return &file;
}

static uint64_t sum_text(struct str text)
{
    uint64_t sum = 0;
    struct str line;

    while (str_next(&text, '\n', &line)) {
        line = str_trim(line);
        if (line.n > 0 && line.p[0] != ';' && line.p[0] != '#')
            sum = sum * 31 + str_hash(line);
    }
    return sum;
}

bool server_settings_has_changed(const char *path, const struct server_settings *s)
{
    struct err unreadable;
    struct buf text;
    bool has;

    buf_init(&text, SETTINGS_BYTES);
    has = !file_read(path, &text, &unreadable) && sum_text(buf_str(&text)) != s->text_sum;
    buf_done(&text);
    return has;
}

/* A command that a comment cuts short could succeed without copying anything. */
static int check_backup_command(struct str text, const char *name, struct err *err)
{
    struct str line, key;
    size_t at;

    while (str_next(&text, '\n', &line)) {
        if (str_cut(&line, '=', &key) && str_eq(str_trim(key), STR("backup_command")) &&
            !str_starts(str_trim(line), STR("\"")) && (str_find(line, STR(" ;"), &at) || str_find(line, STR("\t;"), &at)))
            return err_set(err, ERR_INVALID, "%s: in backup_command, \" ;\" would begin a comment: join commands with &&, "
                           "and put a comment on a line of its own", name);
    }
    return 0;
}

int server_settings_parse(struct str text, const char *name, struct arena *a,
                          struct server_settings *out, struct err *err)
{
    struct settings_section *sections, *server;
    struct findings f;

    findings_init(&f, a);
    if (settings_parse(text, str_from(name), types, server_ini()->type_count, a, &sections, &f) == 0)
        SERVER_MODULES_CALL(check_settings, sections, str_from(name), &f);
    if (f.errors > 0)
        return command_findings(&f, err);
    if (check_backup_command(text, name, err))
        return -1;
    server = sections;
    while (server && server->type != types)
        server = server->next;
    if (!server)
        return err_set(err, ERR_INVALID, "%s has no section [server]", name);
    *out = *(const struct server_settings *)server->values;
    out->sections = sections;
    out->ignored = server->ignored;
    out->node = NULL;
    out->text_sum = sum_text(text);
    if (out->backup_command && out->keep_backups == 0)
        out->keep_backups = SERVER_KEEP_BACKUPS;
    return 0;
}

int server_settings_read(const char *path, struct arena *a, struct server_settings *out,
                         struct err *err)
{
    struct buf text;
    int rc;

    buf_init(&text, SETTINGS_BYTES);
    rc = file_read(path, &text, err)
             ? err_wrap(err, "the server was not set up here (weft server init)")
             : server_settings_parse(buf_str(&text), path, a, out, err);
    buf_done(&text);
    return rc;
}

static bool is_same(const char *a, const char *b)
{
    return str_eq(str_from(a), str_from(b));
}

int server_settings_check(const struct server_settings *s, struct arena *a, struct err *err)
{
    struct server_settings read = {0};
    struct buf b;
    int rc;

    buf_init(&b, SETTINGS_BYTES);
    settings_write(types, s, &b);
    rc = server_settings_parse(buf_str(&b), "server.ini", a, &read, err);
    buf_done(&b);
    if (rc)
        return -1;
    if (!is_same(s->state_dir, read.state_dir) || !is_same(s->socket_path, read.socket_path) ||
        !is_same(s->ca_passphrase_file, read.ca_passphrase_file))
        return err_set(err, ERR_INVALID, "a path cannot be written in server.ini: choose a plainer one");
    return 0;
}

int server_settings_write(const char *path, const struct server_settings *s, struct err *err)
{
    struct buf b;
    int rc;

    buf_init(&b, SETTINGS_BYTES);
    buf_adds(&b, "; weft server settings. Restart the server after a change.\n");
    settings_write(types, s, &b);
    for (const struct settings_section *x = s->sections; x; x = x->next) {
        struct settings_type titled = *x->type;
        char title[512];

        if (!titled.is_named)
            continue;
        (void)snprintf(title, sizeof(title), "%s %.*s", titled.name, STR_ARG(x->name));
        titled.name = title;
        buf_addc(&b, '\n');
        settings_write(&titled, x->values, &b);
    }
    rc = file_write(path, buf_str(&b), 0644, err);
    buf_done(&b);
    return rc;
}

struct addr server_link_listen(const struct server_settings *s)
{
    struct addr at = s->listen;

    at.port = SERVER_LINK_PORT;
    return s->link_listen.family ? s->link_listen : at;
}

const char *server_link_address(const struct server_settings *s, struct arena *a)
{
    struct str all = str_from(s->advertise), first = STR_NONE;

    if (s->link_advertise)
        return s->link_advertise;
    (void)str_next(&all, ',', &first);
    return arena_printf(a, "%.*s:%u", STR_ARG(http_host_only(str_trim(first))),
                        server_link_listen(s).port)
        .p;
}

const char *server_socket_path(const struct server_settings *s)
{
    return is_same(s->socket_path, SERVER_SHARED_SOCKET) ? server_account_listen_path() : s->socket_path;
}

const char *server_path(struct arena *a, const char *dir, const char *name)
{
    return arena_printf(a, "%s/%s", dir, name).p;
}
