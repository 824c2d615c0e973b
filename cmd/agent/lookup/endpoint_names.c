#include "cmd/agent/lookup/endpoint_names.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/dns/resolved.h"
#include "mesh/base/backoff.h"
#include "mesh/base/mem.h"
#include "mesh/format/dns.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/loop.h"
#include "mesh/os/problems.h"
#include "mesh/os/resolver.h"
#include "mesh/schema/model.h"
#include "proxy/rpc/destination.h"
#include "proxy/wire/forward_proxy.h"

#define FILE_BYTES    (16u << 20)
#define SAVE_MS       1000   /* after a change, so that several are saved together */
#define SAVE_AGAIN_MS 600000 /* an unchanged answer also extends the saved expiry */
#define RETRY_MS      1000
#define REFRESH_MS    60000 /* dnsRefreshRate, where there is no MeshConfig */

enum { NOTE_DUE = 1, NOTE_ANSWERED = 2, NOTE_SAVE = 4 };

struct endpoint_name {
    struct endpoint_names *all;
    struct name_addresses found;
    struct addr addrs[RESOLVER_ADDRS_MAX]; /* of `found` */
    char *name;
    bool is_wanted, has_changed;
    bool is_proxied;  /* of a collector behind a forward proxy: this host need not know the name */
    bool is_ordered;  /* some service uses the first address alone */
    bool is_relayed;  /* this host relays to a gateway of that name */
    int64_t asked_ms; /* when a client requested the name; 0: never */
    int64_t good_until_ms;
    struct backoff backoff;
    struct problem *problem;
    struct lookup *lookup; /* NULL: none is under way */
    struct task task;
    struct timer timer;
};

struct endpoint_names {
    struct loop *loop;
    const char *resolv_conf;
    struct resolver *resolver, *upstream; /* upstream: behind systemd-resolved */
    struct map found;                     /* name -> struct name_addresses * */
    int64_t refresh_ms;
    struct task task;
    bool needs_compile; /* after a first answer, or a change of a name that is_relayed */
    endpoint_names_fn *changed;
    endpoint_names_asked_fn *asked;
    bool (*is_own)(void *arg, struct str name, const struct addr *at);
    void *arg;
    struct state_dir *files;
    struct state_json stored; /* the file as it was at the start */
    struct map restored;      /* the set of its names that were used */
    struct timer save_timer;
    int64_t saved_ms;
    bool is_retired;
};

static struct endpoint_name *name_of(const struct map_entry *e)
{
    return CONTAINER(e->value, struct endpoint_name, found);
}

/* ---- on disk ---- */

static const struct state_file file = {
    .name = "endpoint-names.json",
    .max_bytes = FILE_BYTES,
    .if_unusable = "the stored addresses of endpoints' names are not usable, looking them up again",
    .if_unsaved = "addresses of endpoints' names are not kept for the next start",
};

/* {"db.example.com":{"until":MS SINCE 1970,"first":IP,"addresses":[IP...]}} */
static void write_name(const struct endpoint_name *n, int64_t until_ms, struct json_writer *w)
{
    char ip[ADDR_TEXT_MAX];

    json_key(w, str_from(n->name));
    json_object(w, NULL);
    json_int(w, "until", until_ms);
    json_cstr(w, "first", addr_format_ip(&n->found.first, ip));
    json_array(w, "addresses");
    for (size_t i = 0; i < n->found.count; i++)
        json_cstr(w, NULL, addr_format_ip(&n->addrs[i], ip));
    json_end(w);
    json_end(w);
}

static void save(struct endpoint_names *all)
{
    int64_t offset_ms = loop_wall_ms(all->loop) - loop_now_ms(all->loop);
    struct map_entry *e;
    struct buf text;
    struct json_writer w;

    if (all->is_retired)
        return;
    buf_init(&text, FILE_BYTES);
    w = json_writer(&text);
    json_object(&w, NULL);
    for (size_t at = 0; (e = map_each(&all->found, &at));) {
        if (name_of(e)->found.count && name_of(e)->is_wanted)
            write_name(name_of(e), name_of(e)->good_until_ms + offset_ms, &w);
    }
    json_end(&w);
    (void)state_file_save(all->files, &file, &text, NULL);
    buf_done(&text);
    all->saved_ms = loop_now_ms(all->loop);
}

static void save_soon(struct endpoint_names *all)
{
    if (all->save_timer.at_ms == 0)
        timer_in(&all->save_timer, SAVE_MS);
}

/* Restore the previous agent's answer, unless it has expired or this agent has had a newer one. */
static void restore(struct endpoint_name *n)
{
    const struct node *stored = n->all->stored.root
                                    ? node_get(n->all->stored.root, str_from(n->name))
                                    : NULL,
                      *list;
    int64_t now = loop_wall_ms(n->all->loop);
    uint64_t until;

    if (!stored || map_put(&n->all->restored, str_from(n->name), n->all))
        return;
    if (!str_uint(node_text(stored, "until"), 0, INT64_MAX, &until) || (int64_t)until <= now ||
        !addr_parse_ip(node_text(stored, "first"), &n->found.first))
        return;
    list = node_get(stored, STR("addresses"));
    for (const struct node *ip = list ? list->first : NULL; ip && n->found.count < COUNT(n->addrs);
         ip = ip->next) {
        if (addr_parse_ip(ip->text, &n->addrs[n->found.count]))
            n->found.count++;
    }
    n->found.is_awaited = n->found.count == 0;
    n->good_until_ms =
        loop_now_ms(n->all->loop) + MIN((int64_t)until - now, ENDPOINT_NAMES_KEEP_MS);
}

/* ---- answers ---- */

/* An address without a route, such as one of IPv6 on an IPv4 host, would fail its share of the
 * calls. This test sends nothing. */
static bool has_route(const struct addr *to)
{
    struct sockaddr_storage sa;
    struct addr at = *to;
    socklen_t n;
    int fd = socket(at.family == 6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    bool has;

    at.port = 1;
    n = addr_to_sockaddr(&at, &sa);
    has = fd >= 0 && connect(fd, (struct sockaddr *)&sa, n) == 0;
    if (fd >= 0)
        (void)close(fd);
    return has;
}

/* Store the usable addresses in `out`, sorted. Returns false if there are none. */
static bool pick(const struct resolver_answer *answer, struct addr *out, size_t *count,
                 struct addr *first)
{
    *count = 0;
    for (size_t i = 0; i < answer->count; i++) {
        struct addr at = answer->addrs[i];

        at.port = 0;
        if (!addr_is_virtual(&at) && has_route(&at))
            out[(*count)++] = at;
    }
    if (*count == 0)
        return false;
    *first = out[0];
    qsort(out, *count, sizeof(*out), addr_compare);
    return true;
}

static bool is_known(const struct endpoint_name *n, const struct addr *addrs, size_t count,
                     const struct addr *first)
{
    bool same = n->found.count == count && (!n->is_ordered || addr_eq(&n->found.first, first));

    for (size_t i = 0; same && i < count; i++)
        same = addr_eq(&n->addrs[i], &addrs[i]);
    return same;
}

/* Schedule one notification for all answers of this turn. */
static void notify_soon(struct endpoint_name *n)
{
    n->has_changed = true;
    n->all->needs_compile |= n->is_wanted && (n->found.is_awaited || n->is_relayed);
    n->found.is_awaited = false;
    task_wake(&n->all->task, NOTE_ANSWERED);
}

static void fail(struct endpoint_name *n, const char *why)
{
    int64_t now = loop_now_ms(n->all->loop), retry_ms;
    bool has_expired = n->found.count && now >= n->good_until_ms;

    if (n->backoff.failures == 0 && n->is_wanted) /* clients get the errors for their own names */
        log_warn("an endpoint's name cannot be looked up name=%s addresses=%zu: %s", n->name,
                 n->found.count, why);
    if (has_expired) {
        log_warn("an endpoint's name has had no answer for an hour, its addresses are used no more "
                 "name=%s",
                 n->name);
        n->found.count = 0;
    }
    if (n->is_wanted && !n->is_proxied)
        problem_raise(&n->problem, PROBLEM_NAME_LOOKUP,
                      "%s cannot be looked up, so %s: %s; check the name in its ServiceEntry, "
                      "WorkloadEntry or MeshNetworks, and the nameservers of this host",
                      n->name,
                      n->found.count ? "its last addresses stay in use" : "calls to it fail", why);
    if (has_expired || n->found.is_awaited)
        notify_soon(n);
    n->backoff.first_ms = RETRY_MS;
    n->backoff.max_ms = MAX(n->all->refresh_ms, RETRY_MS);
    if (n->found.count == 0)
        n->backoff.max_ms = MIN(n->backoff.max_ms, BACKOFF_OUTAGE_MS);
    retry_ms = backoff_next_ms(&n->backoff);
    timer_in(&n->timer, n->found.count ? MIN(retry_ms, n->good_until_ms - now) : retry_ms);
}

static void store_answer(struct endpoint_name *n, const struct resolver_answer *answer)
{
    struct addr addrs[RESOLVER_ADDRS_MAX], first;
    size_t count;

    if (!pick(answer, addrs, &count, &first)) {
        fail(n, "this host has no route to any of its addresses");
        return;
    }
    if (n->backoff.failures)
        log_info("an endpoint's name is looked up again name=%s addresses=%zu", n->name, count);
    problem_clear(&n->problem);
    backoff_reset(&n->backoff);
    n->good_until_ms = loop_now_ms(n->all->loop) + ENDPOINT_NAMES_KEEP_MS;
    timer_in(&n->timer, (int64_t)answer->ttl_s * 1000);
    if (!n->found.is_awaited && is_known(n, addrs, count, &first)) {
        if (loop_now_ms(n->all->loop) - n->all->saved_ms >= SAVE_AGAIN_MS)
            save_soon(n->all);
        return;
    }
    memcpy(n->addrs, addrs, count * sizeof(*addrs));
    n->found.count = count;
    n->found.first = first;
    notify_soon(n);
}

static void on_resolved(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct endpoint_name *n = arg;

    n->lookup = NULL;
    if (answer)
        store_answer(n, answer);
    else
        fail(n, err->text);
}

static void start_lookup(struct endpoint_name *n, struct resolver *r, resolver_fn *done)
{
    char host_port[512];

    /* Each cluster has a port of its own. */
    (void)snprintf(host_port, sizeof(host_port), "%s:1", n->name);
    n->lookup = resolver_find(r, host_port, done, n);
}

/* The answer of systemd-resolved counts unless it has come from this agent. */
static void on_stub_answer(void *arg, const struct resolver_answer *answer, const struct err *err)
{
    struct endpoint_name *n = arg;
    const struct endpoint_names *all = n->all;
    bool is_real = answer != NULL;

    for (size_t i = 0; is_real && i < answer->count; i++)
        is_real = !addr_is_virtual(&answer->addrs[i]) &&
                  !(all->is_own && all->is_own(all->arg, str_from(n->name), &answer->addrs[i]));
    if (is_real)
        on_resolved(n, answer, err);
    else
        start_lookup(n, all->upstream, on_resolved);
}

/* Return true if no document has the name and no client has requested it recently. */
static bool is_unused(const struct endpoint_name *n)
{
    return !n->is_wanted && loop_now_ms(n->all->loop) - n->asked_ms >= ENDPOINT_NAMES_ASKED_MS;
}

static void resolve(struct task *t, unsigned notes)
{
    struct endpoint_name *n = CONTAINER(t, struct endpoint_name, task);

    if (!(notes & NOTE_DUE) || n->lookup)
        return;
    if (is_unused(n)) {
        notify_soon(n);
        return;
    }
    start_lookup(n, n->all->resolver,
                 resolved_is_in_front(n->all->resolv_conf) ? on_stub_answer : on_resolved);
}

static void drop(struct endpoint_name *n)
{
    if (n->lookup)
        resolver_cancel(n->lookup);
    timer_stop(&n->timer);
    task_forget(&n->task);
    problem_clear(&n->problem);
    mem_free(n->name);
    mem_free(n);
}

/* Names from clients have the same restrictions as issuers (destination.h). */
static void notify_client(struct endpoint_names *all, struct map_entry *e)
{
    struct endpoint_name *n = name_of(e);
    struct addr open[RESOLVER_ADDRS_MAX];
    size_t count = 0;

    for (size_t i = 0; i < n->found.count; i++) {
        if (destination_is_allowed(&n->addrs[i]))
            open[count++] = n->addrs[i];
    }
    if (!is_unused(n)) {
        all->asked(all->arg, e->key, open, count);
        return;
    }
    all->asked(all->arg, e->key, NULL, 0);
    map_del(&all->found, e->key);
    drop(n);
}

static void notify_all(struct task *t, unsigned notes)
{
    struct endpoint_names *all = CONTAINER(t, struct endpoint_names, task);
    bool needs_compile = all->needs_compile;
    struct map_entry *e;

    if (notes & NOTE_SAVE)
        save(all);
    all->needs_compile = false;
    for (size_t at = 0; (e = map_each(&all->found, &at));) {
        struct endpoint_name *n = name_of(e);
        bool has_changed = n->has_changed;

        n->has_changed = false;
        if (has_changed && n->is_wanted)
            save_soon(all);
        if (has_changed && n->is_wanted && !needs_compile)
            all->changed(all->arg, e->key);
        if (has_changed && n->asked_ms)
            notify_client(all, e);
    }
    if (needs_compile) /* a compile covers all changes */
        all->changed(all->arg, STR_NONE);
}

/* ---- the set of names ---- */

static struct endpoint_name *find_or_add(struct endpoint_names *all, struct str name)
{
    struct name_addresses *known = map_get(&all->found, name);
    struct endpoint_name *n = known ? CONTAINER(known, struct endpoint_name, found) : NULL;

    if (n)
        return n;
    n = MEM_NEW(struct endpoint_name);
    n->all = all;
    n->name = str_dup(name);
    n->found = (struct name_addresses){.addrs = n->addrs, .is_awaited = true};
    task_init(&n->task, all->loop, resolve);
    timer_init(&n->timer, &n->task, NOTE_DUE);
    map_put(&all->found, name, &n->found);
    restore(n);
    task_wake(&n->task, NOTE_DUE); /* in the next turn, because the caller is about to compile */
    return n;
}

/* Evict the oldest name that a client requested. */
static void evict_oldest(struct endpoint_names *all)
{
    struct endpoint_name *oldest = NULL;
    struct map_entry *e;
    size_t count = 0;

    for (size_t at = 0; (e = map_each(&all->found, &at));) {
        struct endpoint_name *n = name_of(e);

        if (!n->asked_ms || n->is_wanted)
            continue;
        count++;
        if (!oldest || n->asked_ms < oldest->asked_ms)
            oldest = n;
    }
    if (count < ENDPOINT_NAMES_ASKED)
        return;
    oldest->asked_ms = -ENDPOINT_NAMES_ASKED_MS;
    notify_soon(oldest);
}

void endpoint_names_request(struct endpoint_names *all, struct str name)
{
    struct endpoint_name *n;
    struct err err;

    if (common_check_host(name, &err)) {
        all->asked(all->arg, name, &(struct addr){0}, 0); /* no addresses */
        return;
    }
    if (!map_get(&all->found, name))
        evict_oldest(all);
    n = find_or_add(all, name);
    n->asked_ms = loop_now_ms(all->loop);
    if (!n->found.is_awaited)
        notify_soon(n);
}

static bool is_collector(const struct mesh_config *mesh, struct str name)
{
    for (size_t i = 0; mesh && i < mesh->providers_count; i++) {
        const struct extension_provider *p = &mesh->providers[i];
        const struct collector *c = p->zipkin ? p->zipkin : p->otel ? p->otel : p->otel_log;
        struct str host = c ? c->service : STR_NONE, ns;

        (void)str_cut(&host, '/', &ns); /* NAMESPACE/HOST, or HOST alone */
        if (str_eq_nocase(host, name))
            return true;
    }
    return false;
}

static bool has_proxy(struct str name)
{
    struct forward_proxy proxy;
    struct arena a;
    struct err err;
    bool has;

    arena_init(&a);
    has = forward_proxy_for(name, true, &a, &proxy, &err) == 0 && proxy.name;
    arena_done(&a);
    return has;
}

void endpoint_names_update(struct endpoint_names *all, const struct catalog *c)
{
    const struct mesh_config *mesh = catalog_mesh_config(c);
    struct map_entry *e;

    all->refresh_ms = mesh ? mesh->dns_refresh_ns / 1000000 : REFRESH_MS;
    for (size_t at = 0; (e = map_each(&all->found, &at));)
        name_of(e)->is_wanted = name_of(e)->is_ordered = name_of(e)->is_relayed = false;
    for (size_t i = 0; i < c->workload_count; i++) {
        struct endpoint_name *n;

        if (!c->workloads[i]->dns_name.n)
            continue;
        n = find_or_add(all, c->workloads[i]->dns_name);
        n->is_wanted = true;
        n->is_proxied = is_collector(mesh, str_from(n->name)) && has_proxy(str_from(n->name));
        n->is_ordered |= c->workloads[i]->uses_first_address;
    }
    for (size_t i = 0; i < c->gateway_count; i++) {
        struct endpoint_name *n;

        if (!c->gateways[i].dns_name.n)
            continue;
        n = find_or_add(all, c->gateways[i].dns_name);
        n->is_wanted = n->is_relayed = true;
    }
    for (size_t at = 0; (e = map_each(&all->found, &at));) {
        struct endpoint_name *n = name_of(e);

        if (!n->is_wanted || n->is_proxied)
            problem_clear(&n->problem);
        if (n->is_wanted || n->asked_ms)
            continue;
        map_del(&all->found, e->key);
        drop(n);
    }
}

const struct map *endpoint_names_found(const struct endpoint_names *all)
{
    return &all->found;
}

/* ---- interface ---- */

void endpoint_names_retire(struct endpoint_names *all)
{
    all->is_retired = true;
}

struct endpoint_names *endpoint_names_new(const struct endpoint_names_options *o)
{
    struct endpoint_names *all = MEM_NEW(struct endpoint_names);

    all->loop = o->loop;
    all->files = o->files;
    all->resolv_conf = o->resolv_conf;
    all->resolver = resolver_new(o->loop, o->resolv_conf, o->mark);
    all->upstream = resolver_new(o->loop, RESOLVED_CONF, o->mark);
    all->refresh_ms = REFRESH_MS;
    all->changed = o->changed;
    all->asked = o->asked;
    all->is_own = o->is_own;
    all->arg = o->arg;
    map_init(&all->found);
    map_init(&all->restored);
    task_init(&all->task, o->loop, notify_all);
    timer_init(&all->save_timer, &all->task, NOTE_SAVE);
    (void)state_file_load(all->files, &file, &all->stored);
    return all;
}

void endpoint_names_free(struct endpoint_names *all)
{
    struct map_entry *e;

    if (!all)
        return;
    if (all->save_timer.at_ms)
        save(all);
    timer_stop(&all->save_timer);
    for (size_t at = 0; (e = map_each(&all->found, &at));)
        drop(name_of(e));
    map_done(&all->found);
    map_done(&all->restored);
    task_forget(&all->task);
    resolver_free(all->resolver);
    resolver_free(all->upstream);
    state_json_done(&all->stored);
    mem_free(all);
}
