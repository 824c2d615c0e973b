#include "cmd/agent/dns/names.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <unistd.h>

#include "cmd/agent/dns/bypass.h"
#include "cmd/agent/dns/dns_thread.h"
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

struct names {
    struct agent_state *agent;
    struct task task;
    struct watch changes; /* of resolv.conf; fd -1: only polling is used */
    struct dns_thread *thread;
    struct instances *instances;
    struct bypass *bypass;           /* NULL: capture is off */
    struct dns_resolv_conf conf;     /* in force */
    struct addr at[DNS_SERVERS_MAX]; /* see dns_server_at */
    struct directory *directory;     /* the server's; referenced, so that this thread frees it */
    bool is_retired;
    struct problem *problem;
};

/* The arguments and results of calls on the server's thread. */
struct conf_call {
    struct names *names;
    const struct dns_resolv_conf *conf;
    int rc;
    struct err err;
};

struct address_call {
    struct str name;
    const struct addr *address;
    bool is_given;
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
    /* A watch may fail, because names_check polls too. */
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

static bool same_search(const struct dns_resolv_conf *a, const struct dns_resolv_conf *b)
{
    bool same = a->search_count == b->search_count;

    for (size_t i = 0; i < a->search_count && same; i++)
        same = strcmp(a->search[i], b->search[i]) == 0;
    return same;
}

static void set_conf(struct dns_server *d, void *arg)
{
    struct conf_call *c = arg;

    c->rc = dns_server_set_nameservers(d, c->conf->servers, c->conf->server_count, &c->err);
    if (c->rc == 0)
        dns_server_set_search(d, c->conf);
    for (size_t i = 0; i < DNS_SERVERS_MAX; i++)
        c->names->at[i] = dns_server_at(d, i);
}

/* Read resolv.conf again. Returns true if the capture rules must change. */
static bool refresh(struct names *n, bool has_network_changed)
{
    struct addr before[DNS_SERVERS_MAX];
    struct dns_resolv_conf now;
    struct conf_call call = {.names = n, .conf = &now};
    bool changed;

    if (!read_conf(n, &now))
        return false; /* the known nameservers stay */
    changed = !same_servers(&now, &n->conf);
    if (!changed && !has_network_changed && !n->problem && same_search(&now, &n->conf))
        return false;
    memcpy(before, n->at, sizeof(before));
    dns_thread_call(n->thread, set_conf, &call);
    if (call.rc) {
        if (changed)
            log_error("the new nameservers of %s are not taken, mesh names may not be found: %s",
                      n->agent->settings.resolv_conf, call.err.text);
        problem_raise(&n->problem, PROBLEM_NAMESERVERS,
                      "the nameservers of %s are not taken, so mesh names may not be found: %s; "
                      "correct that file, or set resolv_conf in agent.ini",
                      n->agent->settings.resolv_conf, call.err.text);
        return false;
    }
    problem_clear(&n->problem);
    for (size_t i = 0; i < now.server_count && !changed; i++)
        changed = !addr_eq(&n->at[i], &before[i]);
    n->conf = now;
    return changed;
}

void names_check(struct names *n, bool has_network_changed)
{
    if (n && !n->is_retired && refresh(n, has_network_changed))
        agent_notify(n->agent, AGENT_CAPTURE_CHANGED);
}

static void on_conf_changed(struct task *t, unsigned notes)
{
    struct names *n = CONTAINER(t, struct names, task);
    char events[4096];

    (void)notes; /* there is one */
    while (read(n->changes.fd, events, sizeof(events)) > 0)
        ; /* the contents of the events do not matter */
    watch_conf(n);
    names_check(n, false);
}

/* ---- the table ---- */

struct naming {
    struct dns_table *table;
    struct directory *directory;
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

static void set_names(struct dns_server *d, void *arg)
{
    const struct naming *to = arg;

    dns_server_set_directory(d, to->directory, to->has_ipv6);
    dns_server_apply(d, to->table);
}

void names_apply(struct names *n)
{
    struct agent_state *a = n->agent;
    struct naming to = {.table = dns_table_new(),
                        .directory = a->snapshot ? a->snapshot->directory : NULL,
                        .has_ipv6 = !a->capture || capture_has_ipv6(a->capture)};

    capture_plan_init(&to.plan);
    compile_other_names(&a->catalog, &a->self, add_name, &to);
    /* only the mesh has names in this range */
    (void)dns_table_add_range(to.table, &to.plan.range4);
    (void)dns_table_add_range(to.table, &to.plan.range6);
    dns_thread_call(n->thread, set_names, &to);
    part_unref(n->directory);
    n->directory = to.directory ? part_ref(to.directory) : NULL;
    dns_thread_renew(n->thread);
    instances_follow(n->instances);
    if (n->bypass && a->capture)
        bypass_follow(n->bypass);
}

void names_follow_endpoints(struct names *n)
{
    if (n)
        dns_thread_renew(n->thread);
}

static void set_listings(struct dns_server *d, void *listings)
{
    dns_server_set_listings(d, listings);
}

void names_follow_listings(struct names *n)
{
    if (n->agent->settings.zone_domain.n)
        dns_thread_call(n->thread, set_listings, n->agent->listings);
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
                                            .at = n->at[i]};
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

static void find_address(struct dns_server *d, void *arg)
{
    struct address_call *c = arg;

    c->is_given = dns_server_gives(d, c->name, c->address);
}

bool names_give(const struct names *n, struct str name, const struct addr *a)
{
    struct address_call call = {name, a, false};

    dns_thread_call(n->thread, find_address, &call);
    return call.is_given;
}

bool names_are_alive(struct names *n)
{
    return !n || dns_thread_is_alive(n->thread);
}

void names_stats(const struct names *n, struct dns_stats *out)
{
    dns_server_stats(dns_thread_server(n->thread), out);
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

    return bypass_prepare(n->bypass, key, w);
}

static int64_t prepared_until_ms(void *arg, struct str key)
{
    const struct names *n = arg;

    return bypass_ready_until_ms(n->bypass, key);
}

static void on_bypass_changed(void *arg)
{
    const struct names *n = arg;

    dns_thread_renew(n->thread);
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
                            .prepare = a->capture ? prepare : NULL,
                            .find_targets = find_targets,
                            .settings = &a->settings,
                            .inherited = &a->inherited,
                            .arg = n};
    struct conf_call first = {.names = n, .conf = &n->conf};

    EACH_MODULE (m, a, open_zone)
        o.open_zone = o.open_zone ? o.open_zone : m->hooks->open_zone;
    n->agent = a;
    n->instances = instances_new(a);
    n->bypass = a->capture ? bypass_new(a, on_bypass_changed, n) : NULL;
    task_init(&n->task, a->loop, on_conf_changed);
    watch_init(&n->changes, &n->task, inotify_init1(IN_CLOEXEC | IN_NONBLOCK), 1, 0);
    (void)read_conf(n, &n->conf); /* names_check tries again */
    o.nameservers = n->conf.servers;
    o.nameserver_count = n->conf.server_count;
    n->thread = dns_thread_open(&(struct dns_thread_options){o, prepared_until_ms}, err);
    if (!n->thread) {
        names_free(n);
        return NULL;
    }
    dns_thread_call(n->thread, set_conf, &first); /* it has these nameservers already */
    names_follow_listings(n);
    if (n->changes.fd >= 0)
        watch_want(&n->changes, true, false);
    watch_conf(n);
    return n;
}

static void retire(struct dns_server *d, void *arg)
{
    (void)arg;
    dns_server_retire(d);
}

void names_retire(struct names *n)
{
    n->is_retired = true;
    watch_want(&n->changes, false, false);
    dns_thread_call(n->thread, retire, NULL);
}

static void find_idle(struct dns_server *d, void *arg)
{
    *(bool *)arg = dns_server_is_idle(d);
}

bool names_are_idle(const struct names *n)
{
    bool is_idle;

    dns_thread_call(n->thread, find_idle, &is_idle);
    return is_idle;
}

void names_free(struct names *n)
{
    if (!n)
        return;
    problem_clear(&n->problem);
    watch_close(&n->changes);
    task_forget(&n->task);
    dns_thread_close(n->thread);
    part_unref(n->directory);
    instances_free(n->instances);
    bypass_free(n->bypass);
    mem_free(n);
}
