#include "cmd/host/services/discover.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cmd/agent/config/services.h"
#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/host/doctor/readable.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/port_holder.h"
#include "mesh/schema/identity.h"

/* Limit (Hosts): Listening sockets that `weft service discover` reads.
 * If exceeded: Further ones are not listed. */
#define LISTENERS_MAX 4096u

const struct flag services_dir_flags[3] = {
    JSON_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR",
     "Folder of agent.ini and services.d (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"state-dir", 0, FLAG_TEXT, "DIR",
     "Folder of the agent's state (default /var/lib/weft, or $WEFT_STATE_DIR)."},
};

/* services.d, read as the agent does. */
struct files {
    struct agent_settings settings;
    struct arena arena;
    struct findings findings;
    struct local_set local;
};

static int read_files(const struct args *a, struct files *x, struct err *err)
{
    const char *config = args_path(a, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR);
    /* Any address will do, because those of applications do not matter here. */
    struct addr host = {.family = 4, .ip = {192, 0, 2, 1}};
    char state[4096];

    (void)snprintf(state, sizeof(state), "%s/agent",
                   args_path(a, "state-dir", "WEFT_STATE_DIR", STATE_DIR));
    *x = (struct files){0};
    if (agent_settings_read(config, state, SOCKET_PATH, NULL, &x->settings, err))
        return -1;
    arena_init(&x->arena);
    findings_init(&x->findings, &x->arena);
    (void)services_read(config, &x->settings,
                        x->settings.address.family ? &x->settings.address : &host, &x->arena,
                        &x->local, &x->findings); /* problems are findings */
    return 0;
}

static void files_done(struct files *x)
{
    arena_done(&x->arena);
    agent_settings_done(&x->settings);
}

static void print_counts(const struct local_set *local)
{
    struct output_object o;
    struct json_writer *w = output_begin(&o);

    json_uint(w, "services", local->service_count);
    json_uint(w, "listeners", local->listener_count);
    output_end(&o);
}

int services_check_run(const struct args *a)
{
    struct files x;
    struct err err;
    int code = EXIT_DONE;

    if (read_files(a, &x, &err))
        return command_failed(&err);
    (void)command_findings(&x.findings, &err); /* the first error is left in `err` */
    /* --config-dir names a draft, which the agent does not read. */
    if (x.findings.errors ||
        (!args_has(a, "config-dir") &&
         readable_check(args_path(a, "config-dir", "WEFT_CONFIG_DIR", CONFIG_DIR),
                        x.settings.state_dir, &err)))
        code = command_failed(&err);
    else if (output_is_json(a))
        print_counts(&x.local);
    else
        printf("%zu services and gateways, %zu listeners: no mistakes\n", x.local.service_count,
               x.local.listener_count);
    files_done(&x);
    return code;
}

/* ---- listeners ---- */

static bool is_registered(const struct files *x, const struct addr *at)
{
    for (size_t i = 0; i < x->local.service_count; i++) {
        const struct local_service *s = &x->local.services[i];

        if (!s->is_gateway && (s->port == at->port || s->app.port == at->port))
            return true;
    }
    return false;
}

/* SSH with its tunnels, name resolution and weft's own ports are never proposed. */
static bool is_excluded(const struct files *x, const struct port_listener *l)
{
    return port_is_of_system(l->at.port) || agent_has_port(&x->settings, l->at.port) ||
           str_has_word(STR("ssh sshd sshd-session weft"), str_from(l->program));
}

/* Is it a port that the program will not keep? Its service would soon be unhealthy for good. An FTP
 * server has one during each transfer, and the others here pick theirs at each start. `lower`
 * are the sockets at lower ports. */
static bool is_temporary(const struct port_listener *lower, size_t count,
                         const struct port_listener *l)
{
    const struct str program = str_from(l->program);

    if (l->at.port < 1024)
        return false;
    for (size_t i = 0; i < count && str_contains(program, "ftpd"); i++) {
        if (strcmp(lower[i].program, l->program) == 0)
            return true;
    }
    return str_has_word(STR("containerd rpc.mountd rpc.statd"), program);
}

/* Does the section of a port need `address`? Without it, each call goes to the address that was
 * called. `sockets` are sorted, and begin with those of the port. */
static bool needs_address(const struct port_listener *sockets, size_t count)
{
    const struct addr *first = &sockets[0].at;

    for (size_t i = 1; i < count && sockets[i].at.port == first->port; i++) {
        if (!addr_is_loopback(&sockets[i].at) && !addr_eq(&sockets[i].at, first))
            return false;
    }
    return !addr_is_any(first);
}

/* Derive a name from the unit without its instance, or from the program: "web@1.service" gives
 * "web". A socket that systemd or inetd holds for another program is named after its port. */
static void print_name(const struct port_listener *l, struct buf *out)
{
    struct str from = str_from(*l->unit ? l->unit : l->program), rest = from;
    char name[64];
    size_t n = 0;

    if (str_ends(from, STR(".service")))
        from.n -= sizeof(".service") - 1;
    rest = from;
    if (str_cut(&rest, '@', &from) && !from.n)
        from = rest;
    for (size_t i = 0; i < from.n && n < sizeof(name) - 1; i++) {
        char c = from.p[i] >= 'A' && from.p[i] <= 'Z' ? (char)(from.p[i] + 32) : from.p[i];
        bool is_plain = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9');

        if (is_plain || (n > 0 && name[n - 1] != '-'))
            name[n++] = is_plain ? c : '-';
    }
    while (n > 0 && name[n - 1] == '-')
        n--;
    if (identity_label_ok((struct str){name, n}) &&
        !str_has_word(STR("systemd inetd inetutils-inetd xinetd"), str_from(l->program)))
        buf_add(out, (struct str){name, n});
    else
        buf_printf(out, "port-%u", l->at.port);
}

/* Return the protocol of a well-known port at which detection fails or is slow. */
static const char *protocol_at(uint16_t port)
{
    /* The server speaks first in FTP, SMTP, POP3, NNTP, IMAP, DICT, Subversion, Sieve, NATS, Munin
     * and VNC. */
    static const struct {
        uint16_t port;
        const char *protocol;
    } rows[] = {{21, "tcp"},   {25, "tcp"},   {110, "tcp"},    {119, "tcp"},
                {143, "tcp"},  {587, "tcp"},  {2628, "tcp"},   {3306, "mysql"},
                {3690, "tcp"}, {4190, "tcp"}, {4222, "tcp"},   {4949, "tcp"},
                {5432, "tcp"}, {5900, "tcp"}, {6379, "redis"}, {27017, "mongo"}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        if (rows[i].port == port)
            return rows[i].protocol;
    }
    return NULL;
}

/* Using a name twice would make two instances of one service. */
static bool is_taken(const struct files *x, struct str names, struct str name)
{
    bool is_known = str_has_word(names, name);

    for (size_t i = 0; i < x->local.service_count && !is_known; i++)
        is_known = str_eq(x->local.services[i].name, name) &&
                   str_eq(x->local.services[i].ns, STR("default"));
    return is_known;
}

static void print_section(const struct port_listener *l, struct str name, bool has_address)
{
    const char *protocol = protocol_at(l->at.port);
    char at[ADDR_TEXT_MAX];

    printf("# %s%s%s%s listens at %s\n", *l->program ? l->program : "a hidden program",
           *l->unit ? " (" : "", l->unit, *l->unit ? ")" : "", addr_format(&l->at, at));
    if (addr_is_loopback(&l->at))
        printf("# Only this host can call it now. This section lets other hosts call it too.\n");
    printf("[service %.*s]\nport = %u\n", STR_ARG(name), l->at.port);
    if (has_address)
        printf("address = %s\n", addr_format_ip(&l->at, at));
    if (protocol)
        printf("protocol = %s\n", protocol);
    printf("check = tcp\n\n");
}

static void write_item(struct json_writer *w, const struct port_listener *l, struct str name,
                       bool has_address)
{
    char at[ADDR_TEXT_MAX];

    json_object(w, NULL);
    json_str(w, "name", name);
    json_uint(w, "port", l->at.port);
    if (has_address)
        json_cstr(w, "address", addr_format_ip(&l->at, at));
    json_str_if(w, "protocol", str_from(protocol_at(l->at.port)));
    json_str_if(w, "program", str_from(l->program));
    json_str_if(w, "unit", str_from(l->unit));
    json_end(w);
}

/* `w` is NULL for text. */
static void propose(const struct files *x, const struct port_listener *l, bool has_address,
                    struct buf *names, struct json_writer *w)
{
    struct buf name;

    buf_init(&name, 256);
    print_name(l, &name);
    if (is_taken(x, buf_str(names), buf_str(&name)))
        buf_printf(&name, "-%u", l->at.port);
    buf_printf(names, " %.*s", STR_ARG(buf_str(&name)));
    if (w)
        write_item(w, l, buf_str(&name), has_address);
    else
        print_section(l, buf_str(&name), has_address);
    buf_done(&name);
}

/* By port; within a port, loopback comes last, so that the first socket is one that others call. */
static int compare_listeners(const void *one, const void *other)
{
    const struct addr *a = &((const struct port_listener *)one)->at;
    const struct addr *b = &((const struct port_listener *)other)->at;

    if (a->port != b->port)
        return a->port - b->port;
    if (addr_is_loopback(a) != addr_is_loopback(b))
        return addr_is_loopback(a) ? 1 : -1;
    return addr_order(a, b);
}

int discover_run(const struct args *a)
{
    struct json_writer *w = NULL;
    struct output_object o;
    struct port_listener *all;
    struct files x;
    struct buf names;
    struct err err;
    size_t count, proposed = 0;

    if (read_files(a, &x, &err))
        return command_failed(&err);
    if (x.findings.errors) {
        (void)command_findings(&x.findings, &err);
        fprintf(stderr, "weft: %s\nweft: services that cannot be read may be proposed again\n",
                err.text);
    }
    all = mem_array(LISTENERS_MAX, sizeof(*all));
    buf_init(&names, LIMIT_API_BODY_BYTES);
    count = port_listeners(all, LISTENERS_MAX);
    count = MIN(count, LISTENERS_MAX);
    qsort(all, count, sizeof(*all), compare_listeners);
    if (output_is_json(a)) {
        w = output_begin(&o);
        json_array(w, "items");
    }
    for (size_t i = 0; i < count; i++) {
        const struct port_listener *l = &all[i];

        if ((i > 0 && l->at.port == all[i - 1].at.port) || is_excluded(&x, l) ||
            is_temporary(all, i, l) || is_registered(&x, &l->at))
            continue;
        propose(&x, l, needs_address(l, count - i), &names, w);
        proposed++;
    }
    if (w) {
        json_end(w);
        output_end(&o);
    }
    if (proposed)
        fprintf(
            stderr,
            "%zu programs listen and are not registered.\nPut those that others shall call into "
            "/etc/weft/services.d/NAME.ini\n",
            proposed);
    else
        fprintf(stderr, "nothing listens that is not registered\n");
    buf_done(&names);
    mem_free(all);
    files_done(&x);
    return EXIT_DONE;
}
