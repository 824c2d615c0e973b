/* services.d/NAME.ini becomes what stands on this host: services, gateways and listeners. The rows below say what each
 * key means.
 *
 *     [service reviews]
 *     port = 9080              where the application listens; captured
 *     service_port = 80        what clients address (default: port)
 *     protocol = http          http, tcp, ... (default: found out from the first bytes)
 *     version = v2             label version
 *     label.tier = backend     further labels; app defaults to the name
 *     address = 127.0.0.1      where the application is bound (default: the host's address)
 *     namespace = default
 *     account = reviews        of its identity (default: the name)
 *     metrics = 9100/metrics   a page of the application for Prometheus, shown among the agent's
 *     run_as = reviews         calls of this user's programs are the service's; unit and containers are alike
 *     instance = b             where the host has several of a service, each with its port
 *     weight = 10              share of the calls, among the endpoints of the service
 *     check = http /healthz    callers use it only while it is healthy
 *
 *     [gateway edge]           no application: opens the ports of Gateways whose selector matches
 *     label.istio = ingressgateway
 *
 *     [listener reviews]       for callers of this host, where nothing is captured
 *     bind = 127.0.0.1:9080
 *     service = reviews:9080   without it: HTTP to every service, by the Host header
 */
#include <string.h>

#include "cmd/agent/capture/capture.h"
#include "cmd/agent/config/caller_keys.h"
#include "cmd/agent/config/check_keys.h"
#include "cmd/agent/config/module.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/config/shared_ports.h"
#include "mesh/base/limits.h"
#include "mesh/document/settings.h"
#include "mesh/kinds/common.h"
#include "mesh/os/file.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/locality.h"
#include "mesh/schema/role.h"

/* Limit (Documents): Size of a file in services.d. If exceeded: An error that names the file. */
#define FILE_BYTES (256u << 10)

/* A section as it is written. */
struct service_settings {
    const struct node *node;
    uint16_t port, service_port;
    struct str protocol, version, ns, account;
    bool proxy_protocol, underscores_in_headers, relay;
    struct labels labels;
    struct addr address, listen;
    struct str metrics;
    struct caller_values callers;
    struct check_values check;
    struct str instance, locality;
    uint32_t weight;
    bool direct_grpc, default_caller, workload_api;
    struct labels jwts;
};

struct listener_settings {
    const struct node *node;
    struct addr bind;
    struct str service, protocol;
};

static int check_dns_label(struct str s, struct err *err)
{
    return identity_label_ok(s)
               ? 0
               : err_set(err, ERR_INVALID, "\"%.*s\" is not a DNS label", STR_ARG(s));
}

/* PORT, or PORT/PATH. */
static bool read_page(struct str s, uint16_t *port, struct str *path)
{
    struct str number = s;
    uint64_t value;

    *path = str_cut(&s, '/', &number) ? (struct str){number.p + number.n, s.n + 1} : STR("/metrics");
    if (!str_uint(number, 1, UINT16_MAX, &value))
        return false;
    *port = (uint16_t)value;
    return true;
}

static int check_page(struct str s, struct err *err)
{
    struct str path;
    uint16_t port;
    bool is_plain = read_page(s, &port, &path);

    for (size_t i = 0; is_plain && i < path.n; i++)
        is_plain = path.p[i] > ' ' && path.p[i] < 0x7f;
    return is_plain ? 0 : err_set(err, ERR_INVALID, "\"%.*s\" is not a port and a path, such as 9100/metrics", STR_ARG(s));
}

static const struct field_value roles[] = {{ROLE_EXCLUSIVE, 0, FIELD_BUILT, NULL, 0}, {ROLE_SHARED, 1, FIELD_BUILT, NULL, 0}, {.name = NULL}};

/* Rows of designated initialisers, which clang-format 14 cannot lay out (it even crashes). */
/* clang-format off */
#define COMMON_ROWS                                                                                \
    {"version", FIELD_STRING, SCHEMA_AT(service_settings, version),                                \
     .check = common_check_label_value, .meaning = "Value of the label version."},                 \
    {"label", FIELD_LABELS, SCHEMA_AT(service_settings, labels),                                   \
     .meaning = "Further labels. label.app defaults to NAME."},                                    \
    {"namespace", FIELD_STRING, SCHEMA_AT(service_settings, ns), SCHEMA_DEFAULT("default"),        \
     .check = check_dns_label, .meaning = "Namespace of the service."},                            \
    {"account", FIELD_STRING, SCHEMA_AT(service_settings, account), .check = check_dns_label,      \
     .meaning = "Last part of its identity. By default NAME."}

static const struct field service_rows[] = {
    {"port", FIELD_PORT, SCHEMA_AT(service_settings, port),
     .meaning = "Port on which the application listens. The agent captures it, unless listen is "
                "set, whose port is then the default. A program that only makes calls needs none "
                "if the service has run_as, unit or containers. "
                "Port 22 and the agent's own ports are refused."},
    {"service_port", FIELD_PORT, SCHEMA_AT(service_settings, service_port),
     .meaning = "Port that clients use. By default the same as port."},
    {"protocol", FIELD_WORD, SCHEMA_AT(service_settings, protocol), .values = common_protocols,
     .meaning = "Protocol of the application, in upper or lower case. All but HTTP and gRPC are "
                "relayed as opaque TCP. By default it is detected."},
    COMMON_ROWS,
    {"address", FIELD_IP, SCHEMA_AT(service_settings, address),
     .meaning = "Address to which the application is bound. By default the address of the host "
                "that was called, or loopback if it listens only there; 127.0.0.1 with listen."},
    {"listen", FIELD_ADDRESS, SCHEMA_AT(service_settings, listen),
     .meaning = "Address on which the agent listens, instead of capturing port."},
    {"metrics", FIELD_STRING, SCHEMA_AT(service_settings, metrics), .check = check_page,
     .meaning = "PORT/PATH of the application's metrics, which are merged with the agent's. The "
                "path defaults to /metrics."},
    {"run_as", FIELD_STRING, SCHEMA_AT(service_settings, callers.run_as),
     .meaning = "User whose programs call with the service's identity, by name or number."},
    {"unit", FIELD_STRING, SCHEMA_AT(service_settings, callers.unit),
     .meaning = "Systemd unit whose programs call with the service's identity. A template, such as "
                "worker@.service, stands for all its instances. If run_as is set too, both must match."},
    {"containers", FIELD_STRING, SCHEMA_AT(service_settings, callers.containers), .check = caller_check_containers,
     .meaning = "Containers on this host that call with the service's identity: names, addresses or blocks, separated by commas."},
    {"default_caller", FIELD_BOOL, SCHEMA_AT(service_settings, default_caller),
     .meaning = "true gives this service's identity to the programs that no service names, also "
                "to those of people; with false they never get it. If it is not set, all but people "
                "get it if the host began with only this service."},
    {"direct_grpc", FIELD_BOOL, SCHEMA_AT(service_settings, direct_grpc),
     .meaning = "Lets gRPC programs of the run_as user connect directly to other hosts. They get "
                "the service's certificate and key."},
    {"jwt", FIELD_LABELS, SCHEMA_AT(service_settings, jwts), .flags = FIELD_FREE_KEYS,
     .meaning = "Audience of a JWT that the agent keeps for the run_as user in "
                "/run/weft/jwt/NAMESPACE.NAME/KEY.jwt, or several as in `a, b`. The servers need service_jwt_issuer."},
    {"workload_api", FIELD_BOOL, SCHEMA_AT(service_settings, workload_api),
     .meaning = "Gives the service's certificate, key and JWTs to the run_as user by the SPIFFE "
                "Workload API, at /run/weft/workload/api.sock."},
    {"instance", FIELD_STRING, SCHEMA_AT(service_settings, instance), .check = check_dns_label,
     .meaning = "Name of this instance, where the host has several of the service. Each has its own port."},
    {"weight", FIELD_UINT32, SCHEMA_AT(service_settings, weight), .flags = FIELD_BOUNDED, .def = 1, SCHEMA_BOUNDS(1, 1000000),
     .meaning = "Load-balancing weight, relative to the other endpoints of the service."},
    {"locality", FIELD_STRING, SCHEMA_AT(service_settings, locality), .check = locality_check,
     .meaning = "REGION/ZONE/SUBZONE. By default that of agent.ini."},
    {"check", FIELD_STRING, SCHEMA_AT(service_settings, check.check),
     .meaning = "Health check: http [PORT]/PATH [expect \"TEXT\"], https likewise, tcp [PORT] [[send \"TEXT\"] expect \"TEXT\"], grpc [SERVICE], exec COMMAND, heartbeat TIME or unit NAME. "
                "Callers use the service only while it is healthy."},
    {"check_host", FIELD_STRING, SCHEMA_AT(service_settings, check.host),
     .meaning = "Host header of an http or https check. By default the name of the service's site, or else its address."},
    {"check_header", FIELD_LABELS, SCHEMA_AT(service_settings, check.headers), .flags = FIELD_FREE_KEYS,
     .meaning = "Further headers of an http or https check. For a service with a site, x-forwarded-proto is https by default."},
    {"check_interval", FIELD_DURATION, SCHEMA_AT(service_settings, check.interval_ns), .flags = FIELD_BOUNDED, .def = 1000000000,
     SCHEMA_BOUNDS(100000000, 3600000000000),
     .meaning = "Time between health checks, with up to 10% jitter. After a result that "
                "contradicts the current state, the next check runs after a quarter of it, but at "
                "least 250ms."},
    {"check_timeout", FIELD_DURATION, SCHEMA_AT(service_settings, check.timeout_ns), .flags = FIELD_BOUNDED, .def = 1000000000,
     SCHEMA_BOUNDS(10000000, 300000000000), .meaning = "Time that a health check may take."},
    {"check_delay", FIELD_DURATION, SCHEMA_AT(service_settings, check.delay_ns), .flags = FIELD_BOUNDED | FIELD_ZERO, .def = 0,
     SCHEMA_BOUNDS(0, 3600000000000), .meaning = "Time before the first health check."},
    {"check_failures", FIELD_UINT32, SCHEMA_AT(service_settings, check.failures), .flags = FIELD_BOUNDED, .def = 2, SCHEMA_BOUNDS(1, 1000),
     .meaning = "Consecutive failed checks that make the service unhealthy."},
    {"check_successes", FIELD_UINT32, SCHEMA_AT(service_settings, check.successes), .flags = FIELD_BOUNDED, .def = 1, SCHEMA_BOUNDS(1, 1000),
     .meaning = "Consecutive passed checks that make it healthy again."},
    {"check_role", FIELD_WORD, SCHEMA_AT(service_settings, check.role), .values = roles,
     .meaning = "The check selects a role, which one instance has at a time (exclusive) or several (shared). An instance that answers "
                "but fails the check is a standby, and TCP connections that were made to it by the service's name are closed. "
                "Services with different checks may have the same port, and then shared is the default."},
    {"check_closes_connections", FIELD_BOOL, SCHEMA_AT(service_settings, check.closes_connections),
     .meaning = "Closes connections, also those of HTTP, whenever an instance fails the check. That instance is unhealthy, unless the check selects a role."},
};

static const struct field gateway_rows[] = {
    COMMON_ROWS,
    {"address", FIELD_IP, SCHEMA_AT(service_settings, address),
     .meaning = "Address at which hosts of other networks reach the gateway. By default the "
                "host's."},
    {"relay", FIELD_BOOL, SCHEMA_AT(service_settings, relay),
     .meaning = "Hosts in the gateway's network reach other networks through it."},
    {"proxy_protocol", FIELD_BOOL, SCHEMA_AT(service_settings, proxy_protocol),
     .meaning = "Requires a PROXY protocol header (version 1 or 2) on every connection. It is "
                "taken only from the trustedProxies of the MeshConfig; other peers are refused."},
    {"underscores_in_headers", FIELD_BOOL, SCHEMA_AT(service_settings, underscores_in_headers),
     .meaning = "Forwards headers with '_' in their names, which many applications confuse with "
                "'-'. If it is not set, they are dropped only by a gateway with extensions."},
};

static const struct field group_rows[] = {
    {"namespace", FIELD_STRING, SCHEMA_AT(service_settings, ns), SCHEMA_DEFAULT("default"),
     .check = check_dns_label, .meaning = "Namespace of the WorkloadGroup."},
    {"version", FIELD_STRING, SCHEMA_AT(service_settings, version), .check = common_check_label_value, .meaning = "Value of the label version."},
    {"label", FIELD_LABELS, SCHEMA_AT(service_settings, labels),
     .meaning = "Further labels. They take precedence over those of the group."},
    {"address", FIELD_IP, SCHEMA_AT(service_settings, address),
     .meaning = "Address where the application listens. By default the host's, or loopback if "
                "it listens only there."},
    {"locality", FIELD_STRING, SCHEMA_AT(service_settings, locality), .check = locality_check,
     .meaning = "REGION/ZONE/SUBZONE. By default that of agent.ini, else the group's."},
};

static const struct field listener_rows[] = {
    {"bind", FIELD_ADDRESS, SCHEMA_AT(listener_settings, bind), .flags = FIELD_REQUIRED,
     .meaning = "Address for programs on this host."},
    {"service", FIELD_STRING, SCHEMA_AT(listener_settings, service),
     .meaning = "Service to connect to, HOST or HOST:PORT. Without it, HTTP to every service, by the Host header."},
    {"protocol", FIELD_STRING, SCHEMA_AT(listener_settings, protocol),
     .meaning = "http, the only protocol that works without service."},
};
/* clang-format on */

static SCHEMA(service_schema, "[service]", service_settings, service_rows);
static SCHEMA(gateway_schema, "[gateway]", service_settings, gateway_rows);
static SCHEMA(group_schema, "[group]", service_settings, group_rows);

static SCHEMA(listener_schema, "[listener]", listener_settings, listener_rows);

static const struct settings_type types[] = {
    {"service", &service_schema, true, "Registers an application on this host as the service NAME."},
    {"gateway", &gateway_schema, true,
     "Makes the host a gateway, which opens the ports of the Gateways that select its labels."},
    {"group", &group_schema, true,
     "Makes the host a workload of the WorkloadGroup NAME, which defines its ports, labels, account and health check."},
    {"listener", &listener_schema, true,
     "Opens an address for callers on this host, for use without capture."},
};

const struct settings_file services_ini = {
    "weft-services.d",
    "/etc/weft/services.d/NAME.ini",
    "services of this host, for the weft agent",
    "The agent reads every file of the folder that ends in .ini at start and on SIGHUP (systemctl "
    "reload\nweft-agent). A file with an error stops it at start; a reload with an error changes nothing.\n\n"
    "  [service reviews]\n  port = 9080\n  protocol = http\n  version = v1",
    types,
    COUNT(types),
};

struct reading {
    struct arena *arena;
    struct findings *findings;
    const struct agent_settings *settings;
    const struct addr *host;
    struct str file;
    struct local_set *out;
};

static void add_label(struct reading *r, struct labels *to, struct str key, struct str value)
{
    struct label *items = ARENA_ARRAY(r->arena, to->count + 1, struct label);

    for (size_t i = 0; i < to->count; i++)
        items[i] = to->items[i];
    items[to->count] = (struct label){key, value};
    to->items = items;
    to->count++;
}

bool agent_has_port(const struct agent_settings *s, uint16_t port)
{
    if (s->dns && port >= s->dns_port && port < s->dns_port + CAPTURE_DNS_MAX)
        return true; /* one for each nameserver */
    for (size_t i = 0; i < s->listener_count; i++) {
        if (port == s->listeners[i].port)
            return true;
    }
    return port == s->outbound.port || port == s->inbound.port || port == s->admin.port ||
           port == s->metrics.port || port == s->health.port;
}

#define REPORT(r, at, key, code, ...)                                                              \
    settings_report((r)->findings, (r)->file, (at), (key), (code), __VA_ARGS__)

/* A port of ours, or SSH's, is no place for anything else. */
static void check_port(struct reading *r, const struct settings_section *at, const char *key,
                       uint16_t port)
{
    if (port == 22)
        REPORT(r, at, key, FIND_VALUE, "%s %.*s: port 22 is never captured; SSH must stay reachable",
               at->type->name, STR_ARG(at->name));
    if (agent_has_port(r->settings, port))
        REPORT(r, at, key, FIND_CONFLICT, "%s %.*s: this port belongs to the agent itself",
               at->type->name, STR_ARG(at->name));
    if (strcmp(key, "port") == 0 && exclude_has_inbound(&r->settings->exclude, port))
        REPORT(r, at, key, FIND_CONFLICT, "%s %.*s: exclude_inbound_ports in agent.ini keeps this port from being captured",
               at->type->name, STR_ARG(at->name));
}

static bool overlaps(const struct addr *a, const struct addr *b)
{
    return a->port == b->port && (addr_is_any(a) || addr_is_any(b) || addr_eq(a, b));
}

/* Nobody has this address yet, and no application is there either. */
static void check_bind(struct reading *r, const struct settings_section *at, const char *key,
                       const struct addr *addr, bool may_share)
{
    const struct local_set *set = r->out;

    for (size_t i = 0; i < set->service_count; i++) {
        const struct local_service *o = &set->services[i];

        if ((o->listen.family && overlaps(&o->listen, addr) && !(may_share && addr_eq(&o->listen, addr))) ||
            (!o->is_gateway && overlaps(&o->app, addr)))
            REPORT(r, at, key, FIND_CONFLICT, "%s %.*s: service %.*s is at this address already",
                   at->type->name, STR_ARG(at->name), STR_ARG(o->name));
    }
    for (size_t i = 0; i < set->listener_count; i++) {
        if (overlaps(&set->listeners[i].bind, addr))
            REPORT(r, at, key, FIND_CONFLICT, "%s %.*s: listener %.*s has this address already",
                   at->type->name, STR_ARG(at->name), STR_ARG(set->listeners[i].name));
    }
}

static void check_listen(struct reading *r, const struct settings_section *at,
                         const struct local_service *s)
{
    if (overlaps(&s->listen, &s->app))
        REPORT(r, at, "listen", FIND_CONFLICT,
               "service %.*s: listen is the application's own address: give the application another "
               "port or bind it to 127.0.0.1",
               STR_ARG(s->name));
    if (addr_is_loopback(&s->listen) && !r->settings->standalone_dir)
        REPORT(r, at, "listen", FIND_VALUE,
               "service %.*s: no other host can reach what listens on a loopback address",
               STR_ARG(s->name));
    check_bind(r, at, "listen", &s->listen, s->check != NULL);
}

/* The server would refuse the whole service, including the instances that work. */
static void check_protocol(struct reading *r, const struct settings_section *at,
                           const struct local_service *s)
{
    for (size_t i = 0; i < r->out->service_count; i++) {
        const struct local_service *o = &r->out->services[i];

        if (o->is_gateway || !str_eq(o->name, s->name) || !str_eq(o->ns, s->ns) ||
            o->service_port != s->service_port || str_eq(o->protocol, s->protocol))
            continue;
        REPORT(r, at, s->protocol.n ? "protocol" : NULL, FIND_CONFLICT,
               "service %.*s: another instance declares %.*s for port %u; all instances on a host "
               "must declare the same protocol",
               STR_ARG(s->name), STR_ARG(o->protocol.n ? o->protocol : STR("no protocol")),
               s->service_port);
        return;
    }
}

/* What holds between keys, and between services. */
static void check(struct reading *r, const struct local_service *s,
                  const struct settings_section *at)
{
    const char *key = s->listen.family ? "listen" : "port";

    if (s->name.n && !identity_label_ok(s->name)) /* none was reported before */
        REPORT(r, at, NULL, FIND_VALUE,
               "\"%.*s\" is not a service name: lower case letters, digits and '-'",
               STR_ARG(s->name));
    if (s->is_gateway)
        return;
    if (s->port == 0 && !node_get(((const struct service_settings *)at->values)->node, STR("port")))
        REPORT(r, at, NULL, FIND_REQUIRED, "service %.*s: port is required, or listen", STR_ARG(s->name));
    check_port(r, at, key, s->port);
    if (s->listen.family)
        check_listen(r, at, s);
    for (size_t i = 0; i < r->out->service_count; i++) {
        const struct local_service *o = &r->out->services[i];

        if (str_eq(o->name, s->name) && str_eq(o->ns, s->ns) && str_eq(o->instance, s->instance))
            REPORT(r, at, NULL, FIND_DUPLICATE, "service %.*s is defined twice on this host. For a second instance, set `instance` to a name and "
                   "`port` to another port. To change the first, edit its file, or run weft service remove if weft service add made it", STR_ARG(s->name));
        else if (s->port && o->port == s->port && !r->file.n) /* a container, or a registration by Consul's API */
            REPORT(r, at, key, FIND_CONFLICT, "service %.*s: its port is another service's already",
                   STR_ARG(s->name));
        else if (s->port && o->port == s->port && shared_ports_obstacle(o, s))
            REPORT(r, at, key, FIND_CONFLICT, "service %.*s: its port is another service's already; %s",
                   STR_ARG(s->name), shared_ports_obstacle(o, s));
    }
    if (!r->settings->standalone_dir)
        check_protocol(r, at, s);
}

/* Where peers come in, and where the application is. */
static void place(struct reading *r, struct local_service *s)
{
    uint16_t app = s->port ? s->port : s->listen.port;

    if (s->listen.family) {
        if (!s->app.family)
            s->app = (struct addr){.family = 4, .ip = {127, 0, 0, 1}};
        s->port = s->listen.port;
    } else if (!s->app.family) {
        s->app = *r->host;
        s->finds_address = r->file.n > 0 && app != 0;
    }
    s->app.port = app;
    if (!s->service_port)
        s->service_port = s->port;
}

static enum underscores underscores_of(const struct service_settings *w)
{
    if (!node_get(w->node, STR("underscores_in_headers")))
        return UNDERSCORES_UNSET;
    return w->underscores_in_headers ? UNDERSCORES_PASSED : UNDERSCORES_DROPPED;
}

static bool has_port(const struct service_settings *w)
{
    return node_get(w->node, STR("port")) || node_get(w->node, STR("listen"));
}

static void check_container_names(struct reading *r, const struct settings_section *at,
                                  const struct local_service *s, struct str list)
{
    struct str item;

    if (r->settings->standalone_dir && caller_has_container_names(list))
        REPORT(r, at, "containers", FIND_VALUE, "service %.*s: a standalone agent knows containers only by address", STR_ARG(s->name));
    while (str_next(&list, ',', &item)) {
        for (size_t i = 0; i < r->out->service_count; i++) {
            const struct local_service *o = &r->out->services[i];

            if (caller_names_container(r->out->container_keys[i], str_trim(item)) &&
                !(str_eq(o->name, s->name) && str_eq(o->ns, s->ns)))
                REPORT(r, at, "containers", FIND_CONFLICT, "service %.*s: these containers are service %.*s already",
                       STR_ARG(s->name), STR_ARG(o->name));
        }
    }
}

static void read_default_caller(struct reading *r, const struct settings_section *at,
                                struct local_service *s)
{
    const struct service_settings *w = at->values;

    if (!node_get(w->node, STR("default_caller")))
        return;
    if (s->is_gateway)
        REPORT(r, at, "default_caller", FIND_VALUE, "service %.*s: default_caller needs a port", STR_ARG(s->name));
    for (size_t i = 0; w->default_caller && i < r->out->service_count; i++) {
        const struct local_service *o = &r->out->services[i];

        if (str_eq(labels_get(&o->labels, STR(DEFAULT_CALLER_LABEL)), STR("true")) &&
            !(str_eq(o->name, s->name) && str_eq(o->ns, s->ns)))
            REPORT(r, at, "default_caller", FIND_CONFLICT, "service %.*s: service %.*s is the default caller already",
                   STR_ARG(s->name), STR_ARG(o->name));
    }
    add_label(r, &s->labels, STR(DEFAULT_CALLER_LABEL), w->default_caller ? STR("true") : STR("false"));
}

static void read_service(struct reading *r, const struct settings_section *at)
{
    const struct service_settings *w = at->values;
    bool is_caller = w->callers.run_as.n || w->callers.unit.n || w->callers.containers.n;
    bool is_gateway = at->type->schema == &gateway_schema || (is_caller && !has_port(w)); /* nobody calls it, as with a gateway */
    struct local_service s = {.ns = w->ns,
                              .name = at->name,
                              .account = w->account.n ? w->account : at->name,
                              .port = w->port,
                              .service_port = w->service_port,
                              .protocol = arena_lower(r->arena, w->protocol),
                              .labels = w->labels,
                              .app = is_gateway ? (struct addr){0} : w->address,
                              .listen = w->listen,
                              .instance = w->instance,
                              .weight = w->weight == 1 ? 0 : w->weight, /* as agents of before register it */
                              .locality = w->locality.n ? w->locality : r->settings->locality,
                              .is_gateway = is_gateway,
                              .takes_proxy_header = w->proxy_protocol,
                              .underscores = underscores_of(w)};

    place(r, &s);
    if (is_gateway && w->address.family) {
        s.other_addresses = ARENA_NEW(r->arena, struct addr);
        s.other_addresses[s.other_address_count++] = w->address;
    }
    if (w->metrics.n && !read_page(w->metrics, &s.metrics_port, &s.metrics_path))
        s.metrics_port = 0; /* that was reported */
    if (w->version.n && labels_get(&s.labels, STR("version")).n)
        REPORT(r, at, "version", FIND_DUPLICATE_KEY,
               "version and label.version are the same label");
    else if (w->version.n)
        add_label(r, &s.labels, STR("version"), w->version);
    if (labels_get(&s.labels, STR("app")).n == 0)
        add_label(r, &s.labels, STR("app"), s.name);
    if (at->type->schema == &gateway_schema && !labels_have_key(&s.labels, STR(GATEWAY_NAME_LABEL)))
        add_label(r, &s.labels, STR(GATEWAY_NAME_LABEL), s.name);
    if (w->relay)
        add_label(r, &s.labels, STR(RELAY_LABEL), STR("true"));
    if (is_caller)
        add_label(r, &s.labels, STR(CALLERS_LABEL), STR("true"));
    if ((w->check.role.n || w->check.closes_connections) && !role_is_set(&s.labels))
        add_label(r, &s.labels, STR(ROLE_LABEL), w->check.role.n ? w->check.role : STR(ROLE_SHARED));
    else if (w->check.role.n)
        REPORT(r, at, "check_role", FIND_DUPLICATE_KEY, "check_role and label." ROLE_LABEL " are the same label");
    read_default_caller(r, at, &s);
    if (r->settings->network.n && labels_get(&s.labels, STR(NETWORK_LABEL)).n == 0)
        add_label(r, &s.labels, STR(NETWORK_LABEL), r->settings->network);
    if (r->out->service_count == LIMIT_SERVICES_PER_HOST) {
        REPORT(r, at, NULL, FIND_LIMIT,
               "too many services on this host: %.*s is one more than 256", STR_ARG(s.name));
        return;
    }
    if (at->type->schema == &service_schema)
        s.check = check_keys_read(&w->check, w->node, r->settings->exec_checks, r->file, at, r->arena, r->findings);
    check(r, &s, at);
    caller_key_read(&w->callers, r->file, at, r->arena, r->findings, &s.calls);
    caller_key_compare(&s, r->out->services, r->out->service_count, r->file, at, r->findings);
    s.connects = w->direct_grpc;
    s.jwts = w->jwts;
    s.has_workload_api = w->workload_api;
    for (size_t i = 0; agent_modules[i]; i++) {
        if (agent_modules[i]->check_service)
            agent_modules[i]->check_service(r->settings, r->out, &s, r->file, at, r->findings);
    }
    check_container_names(r, at, &s, w->callers.containers);
    r->out->container_keys[r->out->service_count] = w->callers.containers;
    if (r->file.n)
        r->out->files[r->out->service_count] = r->file;
    r->out->services[r->out->service_count++] = s;
}

/* HOST or HOST:PORT. */
static void read_target(struct reading *r, const struct settings_section *at, struct str text,
                        struct local_listener *l)
{
    struct str host = text, port;
    size_t colon = text.n;
    uint64_t value;
    struct err err;

    while (colon > 0 && text.p[colon - 1] != ':')
        colon--;
    if (colon > 0) {
        host = str_sub(text, 0, colon - 1);
        port = str_sub(text, colon, text.n);
        if (!str_uint(port, 1, 65535, &value)) {
            REPORT(r, at, "service", FIND_VALUE, /* not JSON output */
                   "service \"%.*s\": \"%.*s\" is not a port between 1 and 65535", STR_ARG(text),
                   STR_ARG(port));
            return;
        }
        l->port = (uint16_t)value;
    }
    if (common_check_host(host, &err))
        REPORT(r, at, "service", FIND_VALUE, "service: %s", err.text);
    l->service = host;
}

static void read_listener(struct reading *r, const struct settings_section *at)
{
    const struct listener_settings *w = at->values;
    struct local_listener l = {.name = at->name, .bind = w->bind};

    if (w->service.n)
        read_target(r, at, w->service, &l);
    if (l.name.n && !identity_label_ok(l.name))
        REPORT(r, at, NULL, FIND_VALUE,
               "\"%.*s\" is not a name: lower case letters, digits and '-'", STR_ARG(l.name));
    if (w->protocol.n && l.service.n)
        REPORT(r, at, "protocol", FIND_VALUE, "listener %.*s: the service says its protocol",
               STR_ARG(l.name));
    else if (w->protocol.n && !str_eq(w->protocol, STR("http")))
        REPORT(r, at, "protocol", FIND_VALUE,
               "listener %.*s: without service only http can be told apart, by its Host header",
               STR_ARG(l.name));
    if (r->out->listener_count == LIMIT_LISTENERS_PER_HOST) {
        REPORT(r, at, NULL, FIND_LIMIT,
               "too many listeners on this host: %.*s is one more than 1024", STR_ARG(l.name));
        return;
    }
    if (l.bind.family) {
        check_port(r, at, "bind", l.bind.port);
        check_bind(r, at, "bind", &l.bind, false);
    }
    for (size_t i = 0; i < r->out->listener_count; i++) {
        if (str_eq(r->out->listeners[i].name, l.name))
            REPORT(r, at, NULL, FIND_DUPLICATE, "listener %.*s is defined twice", STR_ARG(l.name));
    }
    r->out->listeners[r->out->listener_count++] = l;
}

static void read_group(struct reading *r, const struct settings_section *at)
{
    const struct service_settings *w = at->values;
    struct local_group g = {.ns = w->ns,
                            .name = at->name,
                            .labels = w->labels,
                            .locality = w->locality.n ? w->locality : r->settings->locality,
                            .app = w->address.family ? w->address : *r->host,
                            .finds_address = !w->address.family};

    g.app.port = 0;
    if (w->version.n)
        add_label(r, &g.labels, STR("version"), w->version);
    if (r->settings->standalone_dir)
        REPORT(r, at, NULL, FIND_VALUE, "group %.*s: there is no WorkloadGroup without a server; write a [service]", STR_ARG(g.name));
    for (size_t i = 0; i < r->out->group_count; i++) {
        if (str_eq(r->out->groups[i].name, g.name) && str_eq(r->out->groups[i].ns, g.ns))
            REPORT(r, at, NULL, FIND_DUPLICATE, "group %.*s is given twice", STR_ARG(g.name));
    }
    if (r->out->group_count == LIMIT_SERVICES_PER_HOST)
        REPORT(r, at, NULL, FIND_LIMIT, "too many groups on this host: %.*s is one more than 256", STR_ARG(g.name));
    else
        r->out->groups[r->out->group_count++] = g;
}

/* Another proxy has none of the agent's capture, checks and credentials. */
static void check_without_agent(struct reading *r, const struct settings_section *at)
{
    static const char *const needed[] = {"listen", "protocol"};
    static const char *const of_agents[] = {"check", "metrics", "run_as", "unit", "containers", "direct_grpc", "jwt", "workload_api"};
    const char *proxy = r->settings->other_proxy;
    const struct service_settings *w = at->values;

    if (at->type->schema == &group_schema)
        REPORT(r, at, NULL, FIND_VALUE, "group %.*s needs an agent; for %s write a [service]", STR_ARG(at->name), proxy);
    if (at->type->schema != &service_schema)
        return;
    for (size_t i = 0; i < COUNT(needed); i++) {
        if (!node_get(w->node, str_from(needed[i])))
            REPORT(r, at, NULL, FIND_REQUIRED, "service %.*s: %s is required for %s", STR_ARG(at->name), needed[i], proxy);
    }
    for (size_t i = 0; i < COUNT(of_agents); i++) {
        if (node_get(w->node, str_from(of_agents[i])))
            REPORT(r, at, of_agents[i], FIND_VALUE, "service %.*s: %s needs an agent, and does not work with %s", STR_ARG(at->name), of_agents[i], proxy);
    }
}

static void read_section(struct reading *r, const struct settings_section *at)
{
    if (r->settings->other_proxy)
        check_without_agent(r, at);
    if (at->type->schema == &group_schema)
        read_group(r, at);
    else if (at->type->schema == &listener_schema)
        read_listener(r, at);
    else
        read_service(r, at);
}

static struct finding *fail_file(struct reading *r, struct str file, const struct err *err)
{
    struct finding *x = findings_add(r->findings, FIND_PARSE, SEVERITY_ERROR, "%s", err->text);

    x->file = file;
    return x;
}

static void read_text(struct reading *r, struct str text)
{
    struct settings_section *sections = NULL;

    if (settings_parse(text, r->file, types, COUNT(types), r->arena, &sections, r->findings) == 0 || sections) /* all problems at once */
        for (const struct settings_section *s = sections; s; s = s->next)
            read_section(r, s);
}

static void read_file(struct reading *r, const char *dir, const char *name)
{
    struct buf text;
    struct err err;

    r->file = arena_printf(r->arena, "%s/%s", dir, name);
    buf_init(&text, FILE_BYTES);
    if (file_read_within(str_cstr(r->file), &text, &err))
        fail_file(r, r->file, &err);
    else
        read_text(r, buf_str(&text));
    buf_done(&text);
}

void services_warn_of_misnamed(struct str dir, struct findings *f)
{
    static const char *const suffixes[] = {".conf", ".cfg", ".INI", ".ini.txt", NULL};
    struct err ignored; /* reading the folder reports it */
    char **names;
    size_t count;

    if (file_list(str_cstr(dir), suffixes, &names, &count, &ignored))
        return;
    for (size_t i = 0; i < count; i++)
        findings_add(f, FIND_WARNING, SEVERITY_WARNING,
                     "%s/%s is not read: its name does not end in .ini", str_cstr(dir), names[i]);
    file_list_free(names, count);
}

/* `change`: one file is not as it is on the disk; or NULL. */
static void read_folder(struct reading *r, struct str dir, const struct services_change *change)
{
    static const char *const suffixes[] = {".ini", NULL};
    char **names = NULL;
    size_t count = 0;
    struct err err;

    if (!file_is_absent(str_cstr(dir)) && file_list(str_cstr(dir), suffixes, &names, &count, &err))
        fail_file(r, dir, &err);
    for (size_t i = 0; i < count; i++) {
        if (!change || !str_eq(str_from(names[i]), change->file))
            read_file(r, str_cstr(dir), names[i]);
    }
    file_list_free(names, count);
    if (!change || !change->text.n)
        return;
    r->file = change->said;
    read_text(r, change->text);
}

int services_read_changed(const char *config_dir, const struct agent_settings *settings, const struct addr *host,
                          const struct services_change *change, struct arena *a, struct local_set *out, struct findings *f)
{
    struct reading r = {.arena = a, .findings = f, .settings = settings, .host = host, .out = out};
    size_t before = f->errors;

    out->services = ARENA_ARRAY(a, LIMIT_SERVICES_PER_HOST, struct local_service);
    out->container_keys = ARENA_ARRAY(a, LIMIT_SERVICES_PER_HOST, struct str);
    out->files = ARENA_ARRAY(a, LIMIT_SERVICES_PER_HOST, struct str);
    out->listeners = ARENA_ARRAY(a, LIMIT_LISTENERS_PER_HOST, struct local_listener);
    out->groups = ARENA_ARRAY(a, LIMIT_SERVICES_PER_HOST, struct local_group);
    out->service_count = out->listener_count = out->group_count = 0;
    read_folder(&r, arena_printf(a, "%s/services.d", config_dir), NULL);
    services_warn_of_misnamed(arena_printf(a, "%s/services.d", config_dir), r.findings);
    if (!settings->standalone_dir)
        read_folder(&r, arena_printf(a, "%s/" SERVICES_ADDED, settings->state_dir), change);
    shared_ports_join(out->services, out->service_count, a);
    out->written_count = out->file_service_count = out->service_count;
    return f->errors == before ? 0 : -1;
}

int services_add(const struct agent_settings *settings, const struct addr *host, struct str text,
                 struct arena *a, struct local_set *set, struct err *err)
{
    struct findings f;
    struct reading r = {.arena = a, .findings = &f, .settings = settings, .host = host, .out = set};
    size_t before = set->service_count;
    struct buf why;

    findings_init(&f, a);
    read_text(&r, text);
    if (!f.first)
        return 0;
    set->service_count = before;
    buf_init(&why, ERR_TEXT_MAX);
    finding_print_text(f.first, &why);
    (void)err_set(err, ERR_INVALID, "%.*s", STR_ARG(buf_str(&why)));
    buf_done(&why);
    return -1;
}

int services_read(const char *config_dir, const struct agent_settings *settings,
                  const struct addr *host, struct arena *a, struct local_set *out,
                  struct findings *f)
{
    return services_read_changed(config_dir, settings, host, NULL, a, out, f);
}
