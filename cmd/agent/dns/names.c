#include "cmd/agent/dns/names.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <unistd.h>

#include "cmd/agent/dns/bypass.h"
#include "cmd/agent/dns/dns.h"
#include "cmd/agent/dns/instances.h"
#include "cmd/agent/dns/resolved.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/mem.h"
#include "mesh/compile/compile.h"
#include "mesh/format/dns.h"
#include "mesh/os/file.h"
#include "mesh/os/inherit.h"
#include "mesh/os/local_address.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/snapshot.h"

#define FILE_BYTES (1u << 20)
#define POLL_MS    5000 /* for changes without an event, such as a new interface */

enum { NOTE_CHANGE = 1, NOTE_LOOK = 2 };

struct names {
    struct agent_state *agent;
    struct task task;
    struct watch changes; /* of resolv.conf; fd -1: only polling is used */
    struct timer timer;
    struct dns_server *server;
    struct instances *instances;
    struct bypass *bypass;       /* NULL: capture is off */
    struct dns_resolv_conf conf; /* in force */
    struct problem *problem;
};

/* ---- resolv.conf ---- */

/* Without a search line the C library searches the domain of the host's own name. */
static void guess_search(struct dns_resolv_conf *c)
{
    char host[256] = "";
    const char *dot;

    if (c->search_count > 0 || gethostname(host, sizeof(host) - 1) || !(dot = strchr(host, '.')) ||
        !dot[1])
        return;
    (void)snprintf(c->search[0], sizeof(c->search[0]), "%s", dot + 1);
    c->search_count = 1;
}

/* A missing file counts as empty. After a failure, *out is that of an empty file too. */
static int read_file(const char *path, struct dns_resolv_conf *out, struct err *err)
{
    struct buf text;
    int rc;

    buf_init(&text, FILE_BYTES);
    rc = file_read(path, &text, err);
    if (rc)
        buf_clear(&text);
    dns_read_resolv_conf(buf_str(&text), out);
    buf_done(&text);
    return rc && err->code != ERR_MISSING ? -1 : 0;
}

/* Programs that use the socket of systemd-resolved send nothing to its address in resolv.conf, so
 * the agent also intercepts the nameservers behind it. One more port has no nameserver behind it;
 * see resolved.h. */
static int add_resolved(struct dns_resolv_conf *c, struct err *err)
{
    struct dns_resolv_conf behind;
    int rc = read_file(RESOLVED_CONF, &behind, err);

    for (size_t i = 0; i < behind.server_count && c->server_count < RESOLVED_SLOT; i++) {
        if (!addr_is_loopback(&behind.servers[i]))
            c->servers[c->server_count++] = behind.servers[i];
    }
    while (c->server_count <= RESOLVED_SLOT)
        c->servers[c->server_count++] = (struct addr){0};
    c->search_count = MIN(c->search_count, DNS_SEARCH_MAX - 1);
    (void)snprintf(c->search[c->search_count++], sizeof(c->search[0]), "%s", RESOLVED_DOMAIN);
    return rc;
}

/* Raises a problem if it fails. *out then has what could be read. */
static bool read_conf(struct names *n, struct dns_resolv_conf *out)
{
    struct err err;
    int rc = read_file(n->agent->settings.resolv_conf, out, &err);

    guess_search(out);
    if (rc == 0 && resolved_is_used(out))
        rc = add_resolved(out, &err);
    if (rc)
        problem_raise(&n->problem, PROBLEM_NAMESERVERS,
                      "%s, so changes of the nameservers are not followed, and mesh names may not "
                      "be found; correct that file, or set resolv_conf in agent.ini",
                      err.text);
    return rc == 0;
}

/* Watch the file, its folder, and the folder of a link's target. This is repeated after each
 * change, because the file may have been replaced. */
static void watch_conf(struct names *n)
{
    const uint32_t in_folder = IN_CREATE | IN_MOVED_TO | IN_DELETE | IN_CLOSE_WRITE | IN_ONLYDIR;
    const char *path = n->agent->settings.resolv_conf;
    char folder[PATH_MAX], target[PATH_MAX];

    if (n->changes.fd < 0)
        return;
    if (!realpath(path, target))
        target[0] = 0;
    /* A watch may fail, because the timer polls too. */
    (void)inotify_add_watch(n->changes.fd, RESOLVED_CONF,
                            IN_CLOSE_WRITE | IN_DELETE_SELF | IN_MOVE_SELF | IN_ATTRIB);
    (void)inotify_add_watch(n->changes.fd, path, IN_CLOSE_WRITE);
    (void)snprintf(folder, sizeof(folder), "%s", path);
    for (char *p = folder; p; p = p == folder ? target : NULL) {
        char *slash = strrchr(p, '/');

        if (!slash)
            continue;
        slash[slash == p] = 0;
        (void)inotify_add_watch(n->changes.fd, p, in_folder);
    }
}

static bool same_servers(const struct dns_resolv_conf *a, const struct dns_resolv_conf *b)
{
    bool same = a->server_count == b->server_count;

    for (size_t i = 0; i < a->server_count && same; i++)
        same = addr_eq(&a->servers[i], &b->servers[i]);
    return same;
}

/* Read resolv.conf again. Returns true if the capture rules must change. */
static bool refresh(struct names *n)
{
    struct addr before[DNS_SERVERS_MAX];
    struct dns_resolv_conf now;
    struct err err;
    bool changed;

    for (size_t i = 0; i < n->conf.server_count; i++)
        before[i] = dns_server_at(n->server, i);
    if (!read_conf(n, &now))
        return false; /* the known nameservers stay */
    changed = !same_servers(&now, &n->conf);
    if (dns_server_set_nameservers(n->server, now.servers, now.server_count, &err)) {
        if (changed)
            log_error("the new nameservers of %s are not taken, mesh names may not be found: %s",
                      n->agent->settings.resolv_conf, err.text);
        problem_raise(&n->problem, PROBLEM_NAMESERVERS,
                      "the nameservers of %s are not taken, so mesh names may not be found: %s; "
                      "correct that file, or set resolv_conf in agent.ini",
                      n->agent->settings.resolv_conf, err.text);
        return false;
    }
    problem_clear(&n->problem);
    for (size_t i = 0; i < now.server_count && !changed; i++) {
        struct addr at = dns_server_at(n->server, i);

        changed = !addr_eq(&at, &before[i]);
    }
    dns_server_set_search(n->server, &now);
    n->conf = now;
    return changed;
}

static void run(struct task *t, unsigned notes)
{
    struct names *n = CONTAINER(t, struct names, task);
    struct agent_state *a = n->agent;
    char events[4096];

    if (notes & NOTE_CHANGE) {
        while (read(n->changes.fd, events, sizeof(events)) > 0)
            ; /* the contents of the events do not matter */
        watch_conf(n);
    }
    timer_in(&n->timer, POLL_MS);
    if (refresh(n))
        agent_notify(a, AGENT_CAPTURE_CHANGED);
}

/* ---- the table ---- */

struct naming {
    struct dns_table *table;
    struct capture_plan plan; /* for the ranges of virtual addresses */
    bool has_ipv6;            /* a host without IPv6 gets no virtual IPv6 addresses */
};

static void add_name(void *arg, const struct compile_name *c)
{
    const struct naming *to = arg;
    struct addr addrs[2];
    size_t n = 0;

    if (c->ip4.family)
        addrs[n++] = c->ip4;
    if (c->ip6.family && to->has_ipv6)
        addrs[n++] = c->ip6;
    if (n == 0)
        return;
    /* This fails if an earlier entry has the name or the address. */
    (void)(c->is_external ? dns_table_add_shared : dns_table_add)(to->table, c->name,
                                                                  c->service_key, addrs, n);
    for (size_t i = 0; i < n; i++) {
        if (cidr_has(&to->plan.range4, &addrs[i]) || cidr_has(&to->plan.range6, &addrs[i]))
            (void)dns_table_add_reverse(to->table, &addrs[i], c->name);
    }
}

void names_apply(struct names *n)
{
    struct agent_state *a = n->agent;
    struct naming to = {.table = dns_table_new(),
                        .has_ipv6 = !a->capture || capture_has_ipv6(a->capture)};

    capture_plan_init(&to.plan);
    compile_other_names(&a->catalog, &a->self, add_name, &to);
    /* only the mesh has names in this range */
    (void)dns_table_add_range(to.table, &to.plan.range4);
    (void)dns_table_add_range(to.table, &to.plan.range6);
    dns_server_set_directory(n->server, a->snapshot ? a->snapshot->directory : NULL, to.has_ipv6);
    dns_server_apply(n->server, to.table);
    instances_follow(n->instances);
    if (n->bypass && a->capture)
        bypass_follow(n->bypass);
}

/* ---- interface ---- */

size_t names_plan(const struct names *n, struct capture_dns *out)
{
    size_t count = 0;

    for (size_t i = 0; i < n->conf.server_count && i < CAPTURE_DNS_MAX; i++) {
        if (n->conf.servers[i].family == 0)
            continue;
        out[count++] = (struct capture_dns){.server = n->conf.servers[i],
                                            .port = (uint16_t)(n->agent->settings.dns_port + i),
                                            .at = dns_server_at(n->server, i)};
    }
    return count;
}

size_t names_preview(const struct agent_settings *s, struct capture_dns *out)
{
    struct dns_resolv_conf conf;
    struct err ignored; /* an agent would go on with what it could read, too */
    size_t count = 0;

    if (read_file(s->resolv_conf, &conf, &ignored) == 0 && resolved_is_used(&conf))
        (void)add_resolved(&conf, &ignored);
    for (size_t i = 0; i < conf.server_count && i < CAPTURE_DNS_MAX; i++) {
        const struct addr *server = &conf.servers[i];

        if (server->family && !addr_is_link_local(server))
            out[count++] = (struct capture_dns){
                .server = *server,
                .port = (uint16_t)(s->dns_port + i),
                .at = local_address_exists(server) ? (struct addr){0} : *server};
    }
    return count;
}

void names_plan_bypasses(struct names *n, struct capture_plan *p)
{
    if (n->bypass)
        bypass_plan(n->bypass, p);
}

bool names_give(const struct names *n, struct str name, const struct addr *a)
{
    return dns_server_gives(n->server, name, a);
}

void names_stats(const struct names *n, struct dns_stats *out)
{
    dns_server_stats(n->server, out);
}

static void on_name_resolved(void *arg, struct str name, struct str key)
{
    const struct names *n = arg;

    (void)name; /* the key identifies the service */
    agent_subscribe(n->agent, key);
}

static enum dns_readiness prepare(void *arg, struct str key, struct search_wait *w)
{
    const struct names *n = arg;

    return n->bypass ? bypass_prepare(n->bypass, key, w) : DNS_READY;
}

static enum dns_finding find_targets(void *arg, struct str key, struct str port,
                                     struct search_wait *w, struct dns_targets *out)
{
    const struct names *n = arg;

    return instances_find(n->instances, key, port, w, out);
}

struct names *names_new(struct agent_state *a, struct err *err)
{
    struct names *n = MEM_NEW(struct names);
    struct dns_options o = {.loop = a->loop,
                            .port = a->settings.dns_port,
                            .mark = a->settings.marks.own,
                            .on_lookup = on_name_resolved,
                            .prepare = prepare,
                            .find_targets = find_targets,
                            .inherited = &a->inherited,
                            .arg = n};

    n->agent = a;
    n->instances = instances_new(a);
    n->bypass = a->capture ? bypass_new(a) : NULL;
    task_init(&n->task, a->loop, run);
    timer_init(&n->timer, &n->task, NOTE_LOOK);
    watch_init(&n->changes, &n->task, inotify_init1(IN_CLOEXEC | IN_NONBLOCK), NOTE_CHANGE, 0);
    (void)read_conf(n, &n->conf); /* the timer tries again */
    o.nameservers = n->conf.servers;
    o.nameserver_count = n->conf.server_count;
    n->server = dns_server_open(&o, err);
    if (!n->server) {
        names_free(n);
        return NULL;
    }
    dns_server_set_search(n->server, &n->conf);
    if (a->capture && resolved_is_used(&n->conf))
        resolved_configure_async(a->member.domain ? a->member.domain : "cluster.local",
                                 a->settings.dns_port);
    if (n->changes.fd >= 0)
        watch_want(&n->changes, true, false);
    watch_conf(n);
    timer_in(&n->timer, POLL_MS);
    return n;
}

void names_retire(struct names *n)
{
    timer_stop(&n->timer);
    watch_want(&n->changes, false, false);
    dns_server_retire(n->server);
}

bool names_are_idle(const struct names *n)
{
    return dns_server_is_idle(n->server);
}

void names_free(struct names *n)
{
    if (!n)
        return;
    problem_clear(&n->problem);
    timer_stop(&n->timer);
    watch_close(&n->changes);
    task_forget(&n->task);
    dns_server_close(n->server);
    instances_free(n->instances);
    bypass_free(n->bypass);
    mem_free(n);
}
