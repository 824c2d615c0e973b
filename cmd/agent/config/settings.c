/* What an agent is told (agent.ini, resolv.conf) and who it is (agent.json, written by join). */
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/capture/guard.h"
#include "cmd/agent/config/account_cache.h"
#include "cmd/agent/config/module.h"
#include "cmd/agent/config/settings.h"
#include "cmd/cli/command.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/document/settings.h"
#include "mesh/document/encode.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/common.h"
#include "mesh/os/file.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/locality.h"

/* Limit (Documents): Size of agent.ini. If exceeded: The file is refused. */
#define FILE_BYTES (1u << 20)

static const struct field_value capture_modes[] = {
    {.name = "auto", .value = CAPTURE_AUTO},         {.name = "on", .value = CAPTURE_AUTO},
    {.name = "nftables", .value = CAPTURE_NFTABLES}, {.name = "iptables", .value = CAPTURE_IPTABLES},
    {.name = "off", .value = CAPTURE_OFF},           {.name = NULL},
};

static const struct field_value outbound_captures[] = {
    {.name = "auto", .value = OUTBOUND_CAPTURE_AUTO},
    {.name = "all", .value = OUTBOUND_CAPTURE_ALL},
    {.name = "mesh", .value = OUTBOUND_CAPTURE_MESH},
    {.name = NULL},
};

static const struct field_value mesh_versions[] = {
    {.name = "auto", .value = MESH_TLS_AUTO}, {.name = "1.2", .value = MESH_TLS_12},
    {.name = "1.3", .value = MESH_TLS_13}, {.name = NULL}};

/* An item of container_services. A lone "*" stands for every namespace. */
static void split_service(struct str item, struct str *ns, struct str *name)
{
    *name = str_trim(item);
    if (!str_has(*name, '/') || !str_cut(name, '/', ns))
        *ns = str_eq(*name, STR("*")) ? STR("*") : STR("default");
}

static int check_container_services(struct str list, struct err *err)
{
    struct str item, ns, name;

    while (str_next(&list, ',', &item)) {
        split_service(item, &ns, &name);
        if (!str_eq(str_trim(item), STR("*")) &&
            !(identity_label_ok(ns) && (identity_label_ok(name) || str_eq(name, STR("*")))))
            return err_set(err, ERR_INVALID, "\"%.*s\" is not NAME, NAMESPACE/NAME, NAMESPACE/* or *",
                           STR_ARG(str_trim(item)));
    }
    return 0;
}

static int check_conntrack_max(struct str text, struct err *err)
{
    uint64_t number;

    if (str_eq(text, STR("auto")) || str_eq(text, STR("off")) || str_uint(text, 1, CONNTRACK_LIMIT_MAX, &number))
        return 0;
    return err_set(err, ERR_INVALID, "must be auto, off, or a number from 1 to %u", CONNTRACK_LIMIT_MAX);
}

bool agent_allows_container(const struct agent_settings *s, struct str ns, struct str name)
{
    struct str list = s->container_services, item, its_ns, its_name;

    while (str_next(&list, ',', &item)) {
        split_service(item, &its_ns, &its_name);
        if ((str_eq(its_ns, ns) || str_eq(its_ns, STR("*"))) &&
            (str_eq(its_name, name) || str_eq(its_name, STR("*"))))
            return true;
    }
    return false;
}

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */
static const struct field rows[] = {
    {"address", FIELD_IP, SCHEMA_AT(agent_settings, address),
     .meaning = "Address at which other hosts reach this one. By default it is detected."},
    {"locality", FIELD_STRING, SCHEMA_AT(agent_settings, locality), .check = locality_check,
     .meaning = "Location of this host, as region/zone/subzone, for localityLbSetting."},
    {"network", FIELD_STRING, SCHEMA_AT(agent_settings, network), .check = common_check_label_value,
     .meaning = "Name of the network of this host. Hosts of other networks are reached through their gateways."},
    {"workers", FIELD_UINT32, SCHEMA_HAS(agent_settings, workers), .flags = FIELD_BOUNDED, .def = 2,
     SCHEMA_BOUNDS(1, LIMIT_WORKERS), .meaning = "Number of proxy threads. If it is not set, concurrency of a ProxyConfig may set "
                "it."},
    {"connections_per_source", FIELD_UINT32, SCHEMA_AT(agent_settings, connections_per_source),
     .meaning = "Maximum number of connections to gateways from one address or IPv6 /64. 0 means "
                "half of the agent's capacity."},
    {"shed_load", FIELD_SWITCH, SCHEMA_AT(agent_settings, shed_load), .def = 1,
     .meaning = "Refuse requests before memory or CPU runs out."},
    {"exec_checks", FIELD_SWITCH, SCHEMA_AT(agent_settings, exec_checks),
     .meaning = "Health checks may run programs on this host, as the agent's user."},
    {"confine", FIELD_SWITCH, SCHEMA_AT(agent_settings, confine), .def = 1,
     .meaning = "The agent filters its system calls, and gives up the capabilities that it can do without."},
    {"capture", FIELD_ENUM, SCHEMA_HAS(agent_settings, capture), .values = capture_modes,
     .def = CAPTURE_AUTO,
     .meaning = "How connections are redirected. auto is nftables if the kernel supports it, else iptables."},
    {"mark_mask", FIELD_TEXT, SCHEMA_AT(agent_settings, mark_mask), SCHEMA_DEFAULT("auto"),
     .meaning = "The two bits of packet and connection marks that capture uses. auto is "
                "0x30000000, or 0x3000 on a host that has run 0.3.0."},
    {"conntrack_max", FIELD_STRING, SCHEMA_AT(agent_settings, conntrack_max), SCHEMA_DEFAULT("auto"), .check = check_conntrack_max,
     .meaning = "The number of entries to which the agent raises the kernel's limit for connection tracking. It never lowers "
                "the limit. auto is one entry for every 8 KiB of memory, and at most 262144. off leaves the limit alone."},
    {"drain_at_shutdown", FIELD_SWITCH, SCHEMA_AT(agent_settings, drain_at_shutdown), .def = 1,
     .meaning = "At a shutdown, services stop only after their callers have left. For this, a host with services gets a "
                "drop-in for all systemd services."},
    {"firewall_checks", FIELD_SWITCH, SCHEMA_AT(agent_settings, firewall_checks), .def = 1,
     .meaning = "Apply the host's firewall to the real addresses of calls by name and of calls to "
                "containers."},
    {"dns", FIELD_SWITCH, SCHEMA_HAS(agent_settings, dns), .def = 1,
     .meaning = "Answer queries for names of the mesh."},
    {"containers", FIELD_SWITCH, SCHEMA_AT(agent_settings, containers), .def = 1,
     .meaning = "Let containers on the bridges of this host call the mesh."},
    {"container_services", FIELD_STRING, SCHEMA_AT(agent_settings, container_services), .check = check_container_services,
     .meaning = "Services that containers may register with the label weft.service, separated by "
                "commas: NAME, NAMESPACE/NAME, NAMESPACE/* or *."},
    {"capture_outbound", FIELD_ENUM, SCHEMA_AT(agent_settings, outbound_capture), .values = outbound_captures,
     .meaning = "Outbound connections to capture: those to the mesh, or all. auto captures all if "
                "outboundTrafficPolicy is REGISTRY_ONLY or has an egressProxy."},
    {"confirm_within", FIELD_DURATION, SCHEMA_AT(agent_settings, confirm_within_ns), .flags = FIELD_BOUNDED, .def = 60000000000,
     SCHEMA_BOUNDS(1000000000, 3600000000000),
     .meaning = "Capturing all outbound connections is undone after this time, unless the server was reached or somebody ran weft agent confirm."},
    {"exclude_outbound_ports", FIELD_TEXT, SCHEMA_AT(agent_settings, exclude_texts.outbound_ports),
     .meaning = "Connections to these ports are not captured, such as 25, 6000-6010."},
    {"exclude_outbound_ranges", FIELD_TEXT, SCHEMA_AT(agent_settings, exclude_texts.outbound_ranges),
     .meaning = "Connections to these addresses are not captured, such as 10.0.0.0/8, fd00::1."},
    {"exclude_outbound_users", FIELD_TEXT, SCHEMA_AT(agent_settings, exclude_texts.outbound_users),
     .meaning = "Connections of these users' programs are not captured; names or numbers."},
    {"exclude_outbound_groups", FIELD_TEXT, SCHEMA_AT(agent_settings, exclude_texts.outbound_groups),
     .meaning = "Connections of these groups' programs are not captured; names or numbers."},
    {"exclude_inbound_ports", FIELD_TEXT, SCHEMA_AT(agent_settings, exclude_texts.inbound_ports),
     .meaning = "Ports of this host that are not captured, even if documents of the mesh name them."},
    {"mesh_tls", FIELD_ENUM, SCHEMA_AT(agent_settings, mesh_tls), .values = mesh_versions,
     .meaning = "Version of mutual TLS. auto uses 1.3 between agents with OpenSSL and on "
                "connections that are kept, and 1.2 on others. 1.2 applies to all outgoing "
                "connections, except to a host that requires 1.3. 1.3 allows no other version in "
                "either direction."},
    {"multiplex", FIELD_SWITCH, SCHEMA_AT(agent_settings, multiplex), .def = 1,
     .meaning = "Calls to and from other agents share connections on short paths without packet "
                "loss."},
    {"dns_port", FIELD_PORT, SCHEMA_AT(agent_settings, dns_port), .def = CAPTURE_DNS,
     .meaning = "Port that receives the queries to the first nameserver. Further nameservers use "
                "the following ports."},
    {"outbound", FIELD_ADDRESS, SCHEMA_AT(agent_settings, outbound),
     SCHEMA_DEFAULT("0.0.0.0:15001"),
     .meaning = "Address that receives redirected outbound connections. Its port is also opened "
                "on ::1."},
    {"inbound", FIELD_ADDRESS, SCHEMA_AT(agent_settings, inbound), SCHEMA_DEFAULT("0.0.0.0:15006"),
     .meaning = "Address that receives redirected inbound connections. Its port is also opened on "
                "::1."},
    {"admin", FIELD_ADDRESS, SCHEMA_AT(agent_settings, admin), SCHEMA_DEFAULT("127.0.0.1:15000"),
     .flags = FIELD_MAY_BE_OFF, .meaning = "Address of the status pages."},
    {"metrics", FIELD_ADDRESS, SCHEMA_AT(agent_settings, metrics),
     SCHEMA_DEFAULT("127.0.0.1:15020"), .flags = FIELD_MAY_BE_OFF, .meaning = "Address of the metrics and health pages."},
    {"health", FIELD_ADDRESS, SCHEMA_AT(agent_settings, health), SCHEMA_DEFAULT("0.0.0.0:15021"),
     .flags = FIELD_MAY_BE_OFF, .meaning = "Address that serves only the health pages, for load balancers."},
    {"page_hosts", FIELD_TEXT, SCHEMA_AT(agent_settings, page_hosts), SCHEMA_DEFAULT(""),
     .meaning = "Host names under which admin and metrics can be reached, besides IP addresses and localhost; separated by commas."},
    {"access_log", FIELD_TEXT, SCHEMA_AT(agent_settings, access_log), SCHEMA_DEFAULT(""),
     .flags = FIELD_MAY_BE_OFF,
     .meaning = "A file, - for standard output, journal, or off. The default is accessLogFile of "
                "MeshConfig, or else off. weft agent reload applies a change."},
    {"resolv_conf", FIELD_TEXT, SCHEMA_AT(agent_settings, resolv_conf),
     SCHEMA_DEFAULT("/etc/resolv.conf"), .meaning = "File that names the nameservers; read every 5 s."},
};
/* clang-format on */

/* Those rows, and then those of the modules, whose values follow struct agent_settings. */
static struct field all_rows[2 * COUNT(rows)];
static struct schema schema = {.name = "[agent]", .fields = all_rows, .count = COUNT(rows)};

/* Return where the values of a module begin, or for NULL where all end. */
static size_t offset_of(const struct agent_module *module)
{
    const size_t step = sizeof(max_align_t);
    size_t offset = sizeof(struct agent_settings);

    for (size_t i = 0;; i++) {
        offset = (offset + step - 1) / step * step;
        if (!agent_modules[i] || agent_modules[i] == module)
            return offset;
        offset += agent_modules[i]->settings ? agent_modules[i]->settings->size : 0;
    }
}

static void join_rows(void)
{
    memcpy(all_rows, rows, sizeof(rows));
    for (const struct agent_module *const *m = agent_modules; *m; m++) {
        for (size_t i = 0; (*m)->settings && i < (*m)->settings->count; i++) {
            struct field row = (*m)->settings->fields[i];

            assert(schema.count < COUNT(all_rows) && !row.count_offset && !row.default_offset);
            row.offset += offset_of(*m);
            row.has_offset += row.has_offset ? offset_of(*m) : 0;
            all_rows[schema.count++] = row;
        }
    }
    schema.size = offset_of(NULL);
}

static const struct settings_type agent_type = {"agent", &schema, false, NULL};

static const struct settings_file agent_file = {
    "weft-agent.ini",
    "/etc/weft/agent.ini",
    "settings of the weft agent",
    "weft agent run reads it at start. The file and every key are optional. With --standalone "
    "DIR it\nis DIR/agent.ini, and neither capture nor dns is on unless it says so.\n\n"
    "  [agent]\n  workers = 4\n  access_log = /var/log/weft/access.log",
    &agent_type,
    1,
};

const struct settings_file *agent_ini(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, join_rows); /* it cannot fail */
    return &agent_file;
}

void *agent_module_settings(const struct agent_settings *s, const struct agent_module *module)
{
    return s->values + offset_of(module);
}

void agent_settings_add_listener(struct agent_settings *s, const struct addr *at)
{
    assert(s->listener_count < schema.count - COUNT(rows));
    if (at->family)
        s->listeners[s->listener_count++] = *at;
}

/* *there is false only if the file is known to be absent. Fails if this user may not look. */
static int look_for(const char *path, bool *there, struct err *err)
{
    *there = !file_is_absent(path);
    if (access(path, F_OK) == 0 || errno != EACCES)
        return 0;
    return err_set(err, ERR_DENIED,
                   "user %u may not read %s: run this as root, or as the user that the folder belongs to",
                   (unsigned)geteuid(), path);
}

/* A missing file is an empty one: every key has a default. */
static int read_ini(const char *path, bool prints, struct arena *a, struct agent_settings *out, struct err *err)
{
    const struct settings_type *type = agent_ini()->types;
    struct settings_section *sections = NULL;
    void *defaults = arena_array(a, 1, schema.size);
    struct findings f;
    struct buf text;
    bool there;
    int rc = -1;

    schema_defaults(&schema, defaults);
    *out = *(const struct agent_settings *)defaults;
    out->values = defaults;
    if (look_for(path, &there, err))
        return -1;
    if (!there)
        return 0;
    buf_init(&text, FILE_BYTES);
    findings_init(&f, a);
    if (file_read(path, &text, err) == 0) {
        rc = settings_parse(buf_str(&text), arena_str(a, str_from(path)), type, 1, a,
                            &sections, &f);
        if (f.first && prints) /* warnings too */
            (void)command_findings(&f, rc ? err : &(struct err){0});
    }
    if (rc == 0 && sections) {
        *out = *(const struct agent_settings *)sections->values;
        out->values = sections->values;
        out->ignored = sections->ignored;
    }
    out->locality = arena_str(a, out->locality);
    out->network = arena_str(a, out->network);
    buf_done(&text);
    return rc;
}

/* What may stand in a Host header: a name such as web.example.com, without port or wildcard. */
static bool is_host_name(struct str s)
{
    struct str label;

    if (s.n == 0 || s.n > 253 || s.p[0] == '.' || s.p[s.n - 1] == '.')
        return false;
    while (str_next(&s, '.', &label)) {
        if (label.n == 0 || label.n > 63)
            return false;
        for (size_t i = 0; i < label.n; i++) {
            char c = label.p[i];

            if (!(c >= 'a' && c <= 'z') && !(c >= 'A' && c <= 'Z') && !(c >= '0' && c <= '9') && c != '-' && c != '_')
                return false;
        }
    }
    return true;
}

static int check_page_hosts(const struct agent_settings *s, const char *path, struct err *err)
{
    struct str list = str_from(s->page_hosts), name;

    while (str_next(&list, ',', &name)) {
        if (!is_host_name(str_trim(name)))
            return err_set(err, ERR_INVALID, "%s: page_hosts: \"%.*s\" is not a host name: write names such as web.example.com, separated by commas",
                           path, STR_ARG(str_trim(name)));
    }
    return 0;
}

bool agent_has_page_host(const struct agent_settings *s, struct str host)
{
    struct str list = str_from(s->page_hosts), name;

    while (str_next(&list, ',', &name)) {
        if (str_eq_nocase(str_trim(name), host))
            return true;
    }
    return false;
}

static int check_modules(struct agent_settings *s, const char *path, struct arena *a, struct err *err)
{
    s->listeners = ARENA_ARRAY(a, schema.count - COUNT(rows) + 1, struct addr);
    for (const struct agent_module *const *m = agent_modules; *m; m++) {
        if ((*m)->check_settings && (*m)->check_settings(s, err))
            return err_wrap(err, "%s", path);
    }
    return 0;
}

int agent_settings_parse(const char *config_dir, const char *state_dir, const char *socket,
                         const char *standalone_dir, struct agent_settings *out, struct err *err)
{
    struct agent_settings s = {0};
    const char *path;
    struct arena a;
    int rc;

    arena_init(&a);
    path = arena_printf(&a, "%s/agent.ini", config_dir).p;
    rc = read_ini(path, true, &a, &s, err);
    if (rc == 0)
        rc = check_page_hosts(&s, path, err);
    if (standalone_dir)
        s.standalone_dir = arena_str(&a, str_from(standalone_dir)).p;
    if (rc == 0)
        rc = check_modules(&s, path, &a, err);
    if (rc == 0 && strcmp(s.mark_mask, "auto") != 0 && capture_marks_parse(str_from(s.mark_mask), &s.marks, err))
        rc = err_wrap(err, "%s: mark_mask", path);
    s.node = NULL;
    if (rc == 0) {
        memcpy(s.values, &s, sizeof(s));
        s.as_read = node_copy(&a, encode_message(&schema, s.values, &a));
    }
    if (standalone_dir) {
        s.capture = s.has_capture ? s.capture : CAPTURE_OFF;
        s.dns = s.has_dns && s.dns;
    }
    s.config_dir = arena_str(&a, str_from(config_dir)).p;
    s.state_dir = arena_str(&a, str_from(state_dir)).p;
    s.socket_path = arena_str(&a, str_from(socket)).p;
    s.arena = a;
    if (rc)
        arena_done(&s.arena);
    else
        *out = s;
    return rc;
}

int agent_settings_complete(struct agent_settings *s, struct err *err)
{
    account_cache_open(s->state_dir);
    if (exclude_read(&s->exclude_texts, account_cache_user, account_cache_group, &s->arena, &s->exclude, err))
        return err_wrap(err, "%s/agent.ini", s->config_dir);
    if (s->capture == CAPTURE_OFF)
        s->marks = (struct capture_marks){0};
    else if (strcmp(s->mark_mask, "auto") == 0)
        s->marks = capture_marks(guard_default_mask(s->state_dir));
    return 0;
}

int agent_settings_read(const char *config_dir, const char *state_dir, const char *socket,
                        const char *standalone_dir, struct agent_settings *out, struct err *err)
{
    struct agent_settings s;

    if (agent_settings_parse(config_dir, state_dir, socket, standalone_dir, &s, err))
        return -1;
    if (agent_settings_complete(&s, err)) {
        agent_settings_done(&s);
        return -1;
    }
    *out = s;
    return 0;
}

bool agent_settings_confines(const char *config_dir)
{
    struct agent_settings s = {0};
    struct err ignored; /* the agent reports it */
    struct arena a;

    arena_init(&a);
    if (read_ini(arena_printf(&a, "%s/agent.ini", config_dir).p, false, &a, &s, &ignored))
        s.confine = true;
    arena_done(&a);
    return s.confine;
}

void agent_settings_compare(const struct agent_settings *running, const struct agent_settings *read,
                            char *keys, size_t bytes)
{
    struct buf list;

    buf_init(&list, bytes);
    for (size_t i = 0; i < schema.count; i++) {
        const struct node *x = node_get(running->as_read, str_from(all_rows[i].name)),
                          *y = node_get(read->as_read, str_from(all_rows[i].name));

        if (strcmp(all_rows[i].name, "access_log") != 0 && (x && y ? !node_eq(x, y) : x != y))
            buf_printf(&list, "%s%s", list.n ? ", " : "", all_rows[i].name);
    }
    str_fit(keys, bytes, buf_str(&list));
    buf_done(&list);
}

void agent_settings_done(struct agent_settings *s)
{
    arena_done(&s->arena);
    *s = (struct agent_settings){0};
}

/* ---- who this host is ---- */

struct str agent_member_namespace(const struct node *object)
{
    struct str ns = node_text(object, "namespace");

    return identity_label_ok(ns) ? ns : STR("default");
}

int agent_member_read(const char *state_dir, struct agent_member *out, struct err *err)
{
    struct buf text;
    struct arena a;
    struct node *root;
    const struct node *servers;
    char path[4096];
    bool there;
    int rc = -1;

    *out = (struct agent_member){0};
    (void)snprintf(path, sizeof(path), "%s/agent.json", state_dir);
    if (look_for(path, &there, err))
        return -1;
    if (!there)
        return err_set(err, ERR_MISSING,
                       "this host is no member of a mesh (%s is not there): weft join TOKEN", path);
    arena_init(&a);
    buf_init(&text, FILE_BYTES);
    if (file_read(path, &text, err) || json_read(buf_str(&text), &a, &root, err)) {
        (void)err_wrap(err, "%s", path);
        goto out;
    }
    out->host_id = str_dup(node_text(root, "hostId"));
    out->name = str_dup(node_text(root, "name"));
    out->ns = str_dup(agent_member_namespace(root));
    out->address = str_dup(node_text(root, "address"));
    out->trust_domain = str_dup(node_text(root, "trustDomain"));
    out->domain = str_dup(node_text(root, "domain"));
    out->root_namespace = str_dup(node_text(root, "rootNamespace"));
    out->common_services = str_dup(node_text(root, "commonServices"));
    servers = node_get(root, STR("servers"));
    for (const struct node *n = servers ? servers->first : NULL;
         n && out->server_count < AGENT_SERVERS_MAX; n = n->next)
        out->servers[out->server_count++] = str_dup(n->text);
    if (!*out->host_id || !*out->trust_domain || !out->server_count) {
        (void)err_set(err, ERR_INVALID, "%s is damaged: join this host again with a new token",
                      path);
        agent_member_done(out);
        goto out;
    }
    rc = 0;
out:
    buf_done(&text);
    arena_done(&a);
    return rc;
}

int agent_member_write(const char *state_dir, const struct agent_member *m, struct err *err)
{
    const struct {
        const char *name, *value;
    } members[] = {
        {"hostId",        m->host_id       },
        {"name",          m->name          },
        {"namespace",     m->ns            },
        {"address",       m->address       },
        {"trustDomain",   m->trust_domain  },
        {"domain",        m->domain        },
        {"rootNamespace", m->root_namespace}
    };
    struct json_writer w;
    struct buf b;
    char path[4096];
    int rc;

    buf_init(&b, FILE_BYTES);
    w = json_writer(&b);
    json_object(&w, NULL);
    for (size_t i = 0; i < COUNT(members); i++)
        json_str(&w, members[i].name, str_from(members[i].value));
    json_str_if(&w, "commonServices", str_from(m->common_services));
    json_array(&w, "servers");
    for (size_t i = 0; i < m->server_count; i++)
        json_cstr(&w, NULL, m->servers[i]);
    json_end(&w);
    json_end(&w);
    buf_addc(&b, '\n');
    (void)snprintf(path, sizeof(path), "%s/agent.json", state_dir);
    rc = file_write(path, buf_str(&b), 0644, err);
    buf_done(&b);
    return rc;
}

bool agent_member_is_outdated(const char *state_dir, const struct agent_member *m)
{
    struct agent_member now;
    struct err ignored;
    bool is_same;

    if (!m->host_id || agent_member_read(state_dir, &now, &ignored))
        return false;
    is_same = strcmp(now.host_id, m->host_id) == 0 && strcmp(now.address, m->address) == 0 &&
              now.server_count == m->server_count;
    for (size_t i = 0; is_same && i < now.server_count; i++)
        is_same = strcmp(now.servers[i], m->servers[i]) == 0;
    agent_member_done(&now);
    return !is_same;
}

void agent_member_done(struct agent_member *m)
{
    mem_free(m->host_id);
    mem_free(m->name);
    mem_free(m->ns);
    mem_free(m->address);
    mem_free(m->trust_domain);
    mem_free(m->domain);
    mem_free(m->root_namespace);
    mem_free(m->common_services);
    for (size_t i = 0; i < m->server_count; i++)
        mem_free(m->servers[i]);
    *m = (struct agent_member){0};
}
